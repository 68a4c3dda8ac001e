//! Tests of peer connections that fall silent, break or are refused, with pipes in memory and a
//! simulated clock.

use std::collections::VecDeque;

use holdfast_core::api::membership::{Membership, PeerRefusal};
use holdfast_core::api::status::Status;
use holdfast_core::id::{ClusterId, Position};
use holdfast_core::node::fact::Fact;
use holdfast_net::peer::{LinkError, LinkOptions};
use tokio::io::DuplexStream;

use super::*;

mod limits;
mod one_way;

const ONE: MemberId = MemberId(1);
const TWO: MemberId = MemberId(2);

/// A runtime whose connections are pipes that a test has prepared. Nobody listens at `nowhere:1`.
#[derive(Clone)]
struct Pipes {
    start: tokio::time::Instant,
    ready: Rc<RefCell<VecDeque<DuplexStream>>>,
    dialled: Rc<RefCell<Vec<String>>>,
}

impl Runtime for Pipes {
    type Stream = DuplexStream;
    type Listener = ();

    fn now(&self) -> Instant {
        Instant(self.start.elapsed().as_nanos() as u64)
    }

    async fn listen(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    async fn accept(&self, (): &mut ()) -> io::Result<DuplexStream> {
        std::future::pending().await
    }

    async fn connect(&self, address: &str) -> io::Result<DuplexStream> {
        self.dialled.borrow_mut().push(address.to_owned());
        if address == "nowhere:1" {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let next = self.ready.borrow_mut().pop_front();
        match next {
            Some(stream) => Ok(stream),
            None if address == "refuses-later:1" => Err(io::ErrorKind::ConnectionRefused.into()),
            None => std::future::pending().await,
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        tokio::task::spawn_local(task);
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        tokio::time::sleep(duration)
    }
}

#[derive(Default)]
struct Complaints(RefCell<Vec<String>>);

impl Observer for Complaints {
    fn turned(&self, _: &Status, _: &[Fact]) {}
    fn synced(&self, _: u64, _: Duration) {}
    fn warn(&self, message: &str) {
        self.0.borrow_mut().push(message.to_string());
    }
    fn ready(&self, _: &[String]) {}
}

fn local(member: u64) -> LocalPeer {
    let (incarnation, last) = (Incarnation(member), Position::default());
    let hello =
        PeerHello { incarnation, last, birth: member, checks_terms: true, knows_raise: true };
    let urls = vec!["other:2380".to_string()];
    LocalPeer { cluster: ClusterId(9), member: MemberId(member), hello, urls }
}

fn peers(member: u64, complaints: &Rc<Complaints>) -> Rc<Peers> {
    let observer: Rc<dyn Observer> = complaints.clone();
    Peers::new(local(member), Vec::new(), Rc::new(|| ()), observer)
}

/// A membership with these members, each at `other:2380`.
fn members(ids: &[u64]) -> Membership {
    let members = ids.iter().map(|id| {
        let peer_urls = vec!["http://other:2380".to_string()];
        (MemberId(*id), Member { id: MemberId(*id), peer_urls, ..Member::default() })
    });
    Membership { members: members.collect(), ..Membership::default() }
}

/// Member 1 alone, after the removal of member 2.
fn two_removed() -> Membership {
    Membership { removed: [TWO].into(), ..members(&[1]) }
}

/// Members 1 and 2, with this URL for member 2.
fn two_at(url: &str) -> Membership {
    let mut known = members(&[1, 2]);
    known.members.get_mut(&TWO).expect("it was made so").peer_urls = vec![url.to_owned()];
    known
}

/// Member 1, which knows these members, and its warnings.
fn one_knowing(pipes: &Pipes, known: Membership) -> (Rc<Peers>, Rc<Complaints>) {
    let complaints = Rc::default();
    let one = peers(1, &complaints);
    one.update(pipes, known);
    (one, complaints)
}

/// As [`one_knowing`], with the far end of the pipe that its first dial gets.
fn one_dialling(pipes: &Pipes, known: Membership) -> (Rc<Peers>, DuplexStream) {
    let far = lay_pipe(pipes);
    (one_knowing(pipes, known).0, far)
}

/// The link with which member 2 answers a dial.
fn acceptor() -> Link {
    Link::open(Role::Acceptor, local(2), LinkOptions::to(None))
}

fn chunk(bytes: usize) -> Message {
    let data = vec![0; bytes].into();
    Message::Transfer(Transfer::Chunk { number: 1, file: 0, offset: 0, data })
}

/// Runs `test` on one thread, with a clock that jumps to the next timer when there is nothing else
/// to do.
fn on_pipes(test: impl AsyncFnOnce(Pipes)) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without I/O can be built");
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let start = tokio::time::Instant::now();
        test(Pipes { start, ready: Rc::default(), dialled: Rc::default() }).await;
    });
}

fn seen(peers: &Peers) -> Vec<&'static str> {
    let mut inbox = Vec::new();
    peers.collect(&mut inbox);
    inbox
        .iter()
        .filter_map(|event| match event {
            DriverInput::Core(Input::Met(_) | Input::Routed { .. }) => None,
            DriverInput::Core(Input::Connected { .. }) => Some("connected"),
            DriverInput::Core(Input::Disconnected { .. }) => Some("disconnected"),
            DriverInput::Core(Input::Ended { .. }) => Some("ended"),
            _ => Some("other"),
        })
        .collect()
}

/// Prepares a pipe. The next dialler gets one end from `pipes`, and the caller gets the other.
fn lay_pipe(pipes: &Pipes) -> DuplexStream {
    let (near, far) = tokio::io::duplex(1 << 16);
    pipes.ready.borrow_mut().push_back(near);
    far
}

/// Makes `peers` serve a connection that it has accepted.
fn serve(pipes: &Pipes, peers: &Rc<Peers>, stream: DuplexStream) -> tokio::task::JoinHandle<()> {
    let (peers, pipes) = (peers.clone(), pipes.clone());
    tokio::task::spawn_local(async move { peers.listen_to(&pipes, stream).await })
}

/// Dials member 1 as `caller`, and sends the Hello.
async fn dial(pipes: &Pipes, one: &Rc<Peers>, caller: LocalPeer) -> (Link, DuplexStream) {
    let (mut near, far) = tokio::io::duplex(1 << 12);
    serve(pipes, one, far);
    let mut link = Link::open(Role::Dialer, caller, LinkOptions::to(Some(ONE)));
    write(&mut link, &mut near).await;
    (link, near)
}

async fn write(link: &mut Link, stream: &mut DuplexStream) {
    stream.write_all(&link.take_output()).await.expect("the other end listens");
}

/// Passes one read to the link, and returns the last event.
async fn read(link: &mut Link, stream: &mut DuplexStream) -> Option<LinkEvent> {
    let (mut bytes, mut events) = ([0; 512], Vec::new());
    let read = stream.read(&mut bytes).await.expect("the other end writes");
    link.receive(&bytes[..read], &mut events);
    events.pop()
}

/// Does member 2's part of the handshake.
async fn greet(far: &mut DuplexStream) -> Link {
    let mut link = acceptor();
    read(&mut link, far).await;
    write(&mut link, far).await;
    link
}

/// Refuses a dial as that of a removed member.
async fn refuse(far: &mut DuplexStream) {
    let mut link = acceptor();
    link.refuse(Refusal::Removed);
    write(&mut link, far).await;
}

#[test]
fn two_idle_members_stay_connected() {
    on_pipes(async |pipes| {
        let complaints = Rc::default();
        let (one, two) = (peers(1, &complaints), peers(2, &complaints));
        for acceptor in [two, one.clone()] {
            serve(&pipes, &acceptor, lay_pipe(&pipes));
        }
        one.update(&pipes, members(&[1, 2]));
        pipes.sleep(Duration::from_secs(60)).await;
        assert_eq!(seen(&one), ["connected"]);
        assert!(complaints.0.borrow().is_empty());
    });
}

#[test]
fn a_peer_that_falls_silent_after_the_handshake_is_given_up() {
    on_pipes(async |pipes| {
        let mut far = lay_pipe(&pipes);
        let (one, complaints) = one_knowing(&pipes, members(&[1, 2]));
        greet(&mut far).await;
        pipes.sleep(Duration::from_secs(4)).await;
        assert_eq!(seen(&one), ["connected"]);
        pipes.sleep(Duration::from_secs(4)).await;
        assert_eq!(seen(&one), ["disconnected"]);
        assert!(complaints.0.borrow()[0].contains("no sign of life"));
    });
}

#[test]
fn an_outage_does_not_count_as_a_round_trip() {
    on_pipes(async |pipes| {
        let (one, mut silent) = one_dialling(&pipes, members(&[1, 2]));
        let two = peers(2, &Rc::default());
        greet(&mut silent).await;
        pipes.sleep(Duration::from_secs(60)).await;
        serve(&pipes, &two, lay_pipe(&pipes));
        pipes.sleep(Duration::from_secs(3)).await;
        assert_eq!(seen(&one), ["connected", "disconnected", "connected"]);
        let mut sums = Vec::new();
        one.tallies(&mut |_, tally, _| sums.push(tally.round_trips.sum()));
        assert_eq!(sums, [0.0], "the clock of this test stands still while a task runs");
    });
}

#[test]
fn a_listener_that_never_greets_is_given_up_and_dialled_again() {
    on_pipes(async |pipes| {
        let (_silent, _next) = (lay_pipe(&pipes), lay_pipe(&pipes));
        let _one = one_knowing(&pipes, members(&[1, 2]));
        pipes.sleep(Duration::from_secs(4)).await;
        assert_eq!(pipes.ready.borrow().len(), 1);
        pipes.sleep(Duration::from_secs(4)).await;
        assert_eq!(pipes.ready.borrow().len(), 0);
    });
}

#[test]
fn a_full_pipe_without_a_reader_is_given_up() {
    on_pipes(async |pipes| {
        let (one, mut far) = one_dialling(&pipes, members(&[1, 2]));
        greet(&mut far).await;
        pipes.sleep(Duration::from_millis(10)).await;
        one.send(TWO, chunk(1 << 20));
        pipes.sleep(Duration::from_secs(4)).await;
        assert_eq!(seen(&one), ["connected"]);
        pipes.sleep(Duration::from_secs(2)).await;
        assert_eq!(seen(&one), ["disconnected"]);
    });
}

#[test]
fn unidentified_connections_time_out_and_are_limited_in_number() {
    on_pipes(async |pipes| {
        let (one, complaints) = one_knowing(&pipes, members(&[1, 2]));
        let mut held = Vec::new();
        for number in 0..STRANGERS_MAX + 1 {
            let (mut near, far) = tokio::io::duplex(64);
            serve(&pipes, &one, far);
            if number % 2 == 0 {
                // An incomplete greeting that trickles in byte by byte does not keep the connection open.
                let own = pipes.clone();
                tokio::task::spawn_local(async move {
                    for byte in [0xF5, b'H', b'F', b'P', 1, 1] {
                        let _ = near.write_all(&[byte]).await;
                        own.sleep(Duration::from_secs(2)).await;
                    }
                });
            } else {
                held.push(near);
            }
        }
        pipes.sleep(Duration::from_secs(1)).await;
        assert_eq!(one.strangers.get(), STRANGERS_MAX);
        assert!(complaints.0.borrow()[0].contains("one connection too many"));
        pipes.sleep(Duration::from_secs(5)).await;
        assert_eq!(one.strangers.get(), 0);
        // A member that identifies itself is counted separately.
        let _caller = dial(&pipes, &one, local(2)).await;
        pipes.sleep(Duration::from_secs(1)).await;
        assert_eq!((one.strangers.get(), one.accepted.get()), (0, 1));
        // The number of warnings is limited.
        assert!(complaints.0.borrow().len() <= 20, "{:?}", complaints.0.borrow());
    });
}

/// Connects as another member. Returns the reason if it is refused.
async fn speak_as(pipes: &Pipes, one: &Rc<Peers>, as_whom: LocalPeer) -> Option<Refusal> {
    let (mut link, mut near) = dial(pipes, one, as_whom).await;
    match read(&mut link, &mut near).await {
        Some(LinkEvent::Closed(LinkError::RefusedBy(why))) => Some(why),
        Some(LinkEvent::Opened { .. }) => None,
        other => panic!("an answer to a greeting: {other:?}"),
    }
}

#[test]
fn removed_peers_and_peers_that_lost_data_are_refused_and_unlisted_ones_accepted() {
    on_pipes(async |pipes| {
        let mut known = members(&[1, 2]);
        known.removed.insert(MemberId(3));
        known.births.insert(MemberId(2), 2);
        let (one, _) = one_knowing(&pipes, known.clone());
        assert_eq!(speak_as(&pipes, &one, local(3)).await, Some(Refusal::Removed));
        let mut reborn = local(2);
        reborn.hello.birth = 77;
        assert_eq!(speak_as(&pipes, &one, reborn).await, Some(Refusal::OtherBirth));
        assert_eq!(speak_as(&pipes, &one, local(2)).await, None);
        // A peer that the state does not list is dialled at the URLs that it names.
        let before = pipes.ready.borrow().len();
        let _far = lay_pipe(&pipes);
        assert_eq!(speak_as(&pipes, &one, local(4)).await, None);
        pipes.sleep(Duration::from_millis(300)).await;
        assert_eq!(pipes.ready.borrow().len(), before);
        // The peer's birth (id of its data directory) is remembered, although the state does not
        // have it yet.
        let mut reborn = local(4);
        reborn.hello.birth = 78;
        assert_eq!(speak_as(&pipes, &one, reborn).await, Some(Refusal::OtherBirth));
        known.removed.insert(MemberId(4));
        one.update(&pipes, known);
        assert_eq!(speak_as(&pipes, &one, local(4)).await, Some(Refusal::Removed));
    });
}

#[test]
fn a_removed_peer_that_only_pings_is_told_that_it_was_removed() {
    on_pipes(async |pipes| {
        let (one, _) = one_knowing(&pipes, members(&[1, 2]));
        let (mut link, mut near) = dial(&pipes, &one, local(2)).await;
        assert!(matches!(read(&mut link, &mut near).await, Some(LinkEvent::Opened { .. })));
        one.update(&pipes, two_removed());
        link.ping();
        write(&mut link, &mut near).await;
        let last = read(&mut link, &mut near).await;
        let refusal =
            matches!(last, Some(LinkEvent::Closed(LinkError::RefusedBy(Refusal::Removed))));
        assert!(refusal, "{last:?}");
    });
}

#[test]
fn a_peer_has_ended_when_both_connections_are_closed_and_its_port_refuses() {
    on_pipes(async |pipes| {
        let (one, mut far) = one_dialling(&pipes, two_at("http://refuses-later:1"));
        greet(&mut far).await;
        let (_, near) = dial(&pipes, &one, local(2)).await;
        pipes.sleep(RETRY).await;
        assert_eq!(seen(&one), ["connected"]);
        drop(far);
        pipes.sleep(Duration::from_millis(10)).await;
        assert_eq!(seen(&one), ["disconnected"], "the peer can still send on its own connection");
        drop(near);
        pipes.sleep(Duration::from_millis(90)).await;
        assert_eq!(seen(&one), ["ended"]);
    });
}

#[test]
fn a_peer_that_has_dialled_is_dialled_at_once() {
    on_pipes(async |pipes| {
        let (one, _) = one_knowing(&pipes, two_at("http://nowhere:1"));
        pipes.sleep(RETRY / 10).await;
        let before = pipes.dialled.borrow().len();
        assert_eq!(speak_as(&pipes, &one, local(2)).await, None);
        pipes.sleep(RETRY / 10).await;
        assert!(pipes.dialled.borrow().len() > before);
    });
}

#[test]
fn a_dialler_tells_the_other_end_why_it_refuses_it() {
    on_pipes(async |pipes| {
        let mut known = members(&[1, 2]);
        known.births.insert(MemberId(2), 77);
        let (_one, mut far) = one_dialling(&pipes, known);
        let mut link = greet(&mut far).await;
        let refused = LinkEvent::Closed(LinkError::RefusedBy(Refusal::OtherBirth));
        assert_eq!(read(&mut link, &mut far).await, Some(refused));
    });
}

#[test]
fn a_peer_that_refuses_after_its_hello_is_never_active_and_is_logged_once() {
    on_pipes(async |pipes| {
        let attempts = [lay_pipe(&pipes), lay_pipe(&pipes)];
        let (one, complaints) = one_knowing(&pipes, members(&[1, 2]));
        for mut far in attempts {
            greet(&mut far).await;
            pipes.sleep(RETRY / 10).await;
            assert!(one.is_connected(MemberId(2)));
            assert!(!one.queues.borrow()[&MemberId(2)].is_active.get());
            refuse(&mut far).await;
            pipes.sleep(RETRY / 10).await;
        }
        assert_eq!(complaints.0.borrow().len(), 1, "{:?}", complaints.0.borrow());
    });
}

#[test]
fn a_member_is_dialled_at_its_last_address_if_its_listed_url_fails() {
    on_pipes(async |pipes| {
        let (one, mut far) = one_dialling(&pipes, members(&[1, 2]));
        greet(&mut far).await;
        pipes.sleep(Duration::from_secs(1)).await;
        // An operator enters a URL that does not work, or not yet. The connection that works goes
        // on.
        one.update(&pipes, two_at("http://nowhere:1"));
        pipes.sleep(Duration::from_secs(1)).await;
        assert_eq!(seen(&one), ["connected"]);
        drop(far);
        let mut next = lay_pipe(&pipes);
        greet(&mut next).await;
        pipes.sleep(Duration::from_secs(1)).await;
        assert_eq!(seen(&one), ["disconnected", "connected"]);
        assert_eq!(*pipes.dialled.borrow(), ["other:2380", "other:2380"]);
        one.update(&pipes, two_removed());
        pipes.sleep(Duration::from_secs(1)).await;
        assert_eq!((seen(&one), one.connected()), (vec!["disconnected"], 0));
    });
}

#[test]
fn a_member_is_dialled_at_the_url_that_it_advertises() {
    on_pipes(async |pipes| {
        // The state is from before the peer moved, like that of a member that has just been added.
        let (one, _) = one_knowing(&pipes, two_at("http://nowhere:1"));
        pipes.sleep(Duration::from_secs(1)).await;
        assert_eq!(seen(&one).len(), 0);
        let mut far = lay_pipe(&pipes);
        assert_eq!(speak_as(&pipes, &one, local(2)).await, None);
        greet(&mut far).await;
        pipes.sleep(Duration::from_secs(1)).await;
        assert_eq!(seen(&one), ["connected"]);
        assert_eq!(pipes.dialled.borrow().last().map(String::as_str), Some("other:2380"));
    });
}

#[test]
fn the_core_learns_which_peer_has_refused_this_member_as_removed() {
    on_pipes(async |pipes| {
        let (one, mut far) = one_dialling(&pipes, members(&[1, 2]));
        read(&mut acceptor(), &mut far).await;
        refuse(&mut far).await;
        pipes.sleep(Duration::from_secs(1)).await;
        let mut inbox = Vec::new();
        one.collect(&mut inbox);
        let [DriverInput::Core(Input::Refused { peer, why })] = inbox[..] else {
            panic!("{inbox:?}")
        };
        assert_eq!((peer, why), (MemberId(2), PeerRefusal::Removed));
    });
}

#[test]
fn the_address_of_a_clone_stays_refused_if_another_peer_detected_the_clone_first() {
    on_pipes(async |pipes| {
        let (one, _) = one_knowing(&pipes, members(&[1, 2]));
        one.admission.borrow_mut().set_reached(MemberId(2), Some(Incarnation(2)));
        let clone = |run, url: &str| {
            let hello = PeerHello { incarnation: Incarnation(run), ..local(2).hello };
            LocalPeer { hello, urls: vec![url.to_owned()], ..local(2) }
        };
        let refused = |is_proven| Some(Refusal::Twin { is_proven });
        assert_eq!(speak_as(&pipes, &one, clone(20, "http://clone:2380")).await, refused(false));
        (0..2).for_each(|_| one.admission.borrow_mut().note_answer(MemberId(2)));
        assert_eq!(speak_as(&pipes, &one, clone(20, "http://other:2380")).await, refused(true));

        one.admission.borrow_mut().set_reached(MemberId(2), None);
        assert_eq!(speak_as(&pipes, &one, clone(21, "http://clone:2380")).await, refused(true));
        assert_eq!(speak_as(&pipes, &one, clone(22, "http://moved:2380")).await, None);
    });
}
