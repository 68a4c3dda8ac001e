//! Tests of the limits for peers: each is reached, exceeded, and free again after its use.

use holdfast_net::peer::newcomer::Question;

use super::*;

/// Opens a connection to `one` that begins with these bytes. Returns it if it stays open.
async fn open(pipes: &Pipes, one: &Rc<Peers>, first: &[u8]) -> Option<DuplexStream> {
    let (mut near, far) = tokio::io::duplex(1 << 12);
    let served = serve(pipes, one, far);
    near.write_all(first).await.expect("it listens");
    pipes.sleep(RETRY / 10).await;
    (!served.is_finished()).then_some(near)
}

#[test]
fn each_connection_of_a_member_that_ends_makes_room_for_one_more() {
    for ids in [&[1, 2][..], &[1, 2, 3]] {
        on_pipes(async |pipes| {
            let (one, _) = one_knowing(&pipes, members(ids));
            let options = LinkOptions::to(Some(MemberId(1)));
            let hello = Link::open(Role::Dialer, local(2), options).take_output();
            let most = ACCEPTED_EACH * (ids.len() - 1);
            let fill = async || {
                let mut held = Vec::new();
                for _ in 0..=most {
                    held.extend(open(&pipes, &one, &hello).await);
                }
                held
            };
            let mut held = fill().await;
            assert_eq!(held.len(), most);
            for closed in [0, 1, most] {
                held.truncate(most - closed);
                pipes.sleep(RETRY).await;
                held.extend(fill().await);
                assert_eq!(held.len(), most, "after {closed} were closed");
            }
            held[0].write_all(&[0xff; 64]).await.expect("it listens");
            pipes.sleep(RETRY).await;
            assert_eq!(fill().await.len(), 1, "after one was damaged");
            pipes.sleep(3 * SILENCE).await;
            assert_eq!(fill().await.len(), most, "after all fell silent");
        });
    }
}

#[test]
fn a_queue_has_its_full_capacity_again_after_a_write_and_after_a_lost_connection() {
    on_pipes(async |pipes| {
        let (mut first, mut second) = (lay_pipe(&pipes), lay_pipe(&pipes));
        let (one, _) = one_knowing(&pipes, members(&[1, 2]));
        let zeros = bytes::Bytes::from(vec![0; QUEUE_BYTES_MAX]);
        let queued = || one.queues.borrow()[&TWO].messages.borrow().len();
        // A message weighs 128 bytes more than its data.
        let takes = |weight: usize| {
            let (data, before) = (zeros.slice(..weight - 128), queued());
            let chunk = Transfer::Chunk { number: 1, file: 0, offset: 0, data };
            one.send(TWO, Message::Transfer(chunk));
            queued() > before
        };
        assert!(!takes(128), "the peer is not connected");
        for far in [&mut first, &mut second] {
            greet(far).await;
            pipes.sleep(RETRY).await;
            // The write of this message gets stuck in the pipe, so the next ones stay in the queue.
            assert!(takes(1 << 17));
            pipes.sleep(RETRY).await;
            let weights = [QUEUE_BYTES_MAX - 200, 201, 200, 128];
            assert_eq!(weights.map(takes), [true, false, true, false]);
            pipes.sleep(SILENCE).await;
            assert_eq!(queued(), 0, "the connection is lost");
        }
    });
}

#[test]
fn an_unlisted_peer_needs_a_url_and_room_and_a_known_one_needs_neither() {
    // The state of a member that has just joined does not list the member itself.
    for ids in [&[1, 2][..], &[2]] {
        on_pipes(async |pipes| {
            let (one, mut known) = (peers(1, &Rc::default()), members(ids));
            one.update(&pipes, known.clone());
            let refusal = async |peer| speak_as(&pipes, &one, peer).await;
            let without_url = |id| LocalPeer { urls: Vec::new(), ..local(id) };
            assert_eq!(refusal(without_url(3)).await, Some(Refusal::Unknown));
            for id in 101..=116 {
                assert_eq!(refusal(local(id)).await, None);
            }
            assert_eq!(refusal(local(117)).await, Some(Refusal::Unknown));
            assert_eq!((refusal(without_url(2)).await, refusal(local(116)).await), (None, None));
            known.removed.insert(MemberId(101));
            one.update(&pipes, known);
            assert_eq!(refusal(local(117)).await, None);
            assert_eq!(refusal(local(118)).await, Some(Refusal::Unknown));
        });
    }
}

#[test]
fn a_turn_gets_only_the_first_sixteen_replacement_claims_for_this_cluster() {
    on_pipes(async |pipes| {
        let one = peers(1, &Rc::default());
        for (cluster, sent, kept) in [(8, 1, 0), (9, 17, 16), (9, 16, 16)] {
            for member in (2..).map(MemberId).take(sent) {
                let question = Question::Claim { cluster: ClusterId(cluster), member };
                assert!(open(&pipes, &one, &question.encode()).await.is_none());
            }
            let claims = (2..).map(|id| Claim { member: MemberId(id), has_certificate: false });
            assert_eq!(one.take_claims(), Vec::from_iter(claims.take(kept)));
        }
    });
}

#[test]
fn a_message_that_takes_a_minute_keeps_its_connection() {
    // The sender's socket buffer takes a small part of the message, or all of it at once.
    for buffer_bytes in [1 << 12, 1 << 21] {
        on_pipes(async |pipes| {
            let (one, two) = (peers(1, &Rc::default()), peers(2, &Rc::default()));
            let ((near, from_one), (to_two, far)) =
                (tokio::io::duplex(buffer_bytes), tokio::io::duplex(1 << 12));
            pipes.ready.borrow_mut().push_back(near);
            let (mut sent, mut answers) = tokio::io::split(from_one);
            let (mut answered, mut delivered) = tokio::io::split(to_two);
            pipes.spawn(async move { drop(tokio::io::copy(&mut answered, &mut answers).await) });
            pipes.spawn(async move {
                let mut bytes = [0; 1 << 11];
                while let Ok(read @ 1..) = sent.read(&mut bytes).await {
                    drop(delivered.write_all(&bytes[..read]).await);
                    tokio::time::sleep(Duration::from_millis(120)).await;
                }
            });
            one.update(&pipes, members(&[1, 2]));
            serve(&pipes, &two, far);
            pipes.sleep(Duration::from_secs(1)).await;

            one.send(TWO, chunk(1 << 20));
            pipes.sleep(Duration::from_secs(70)).await;
            assert_eq!(seen(&one), ["connected"], "{buffer_bytes}");
            let mut inbox = Vec::new();
            two.collect(&mut inbox);
            let notices =
                inbox.iter().filter(|it| matches!(it, DriverInput::Core(Input::Arriving { .. })));
            assert!(notices.count() > 400);
            assert!(inbox.iter().any(|it| matches!(it, DriverInput::Core(Input::Message { .. }))));
        });
    }
}
