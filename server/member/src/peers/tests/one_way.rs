//! Tests of two members of which only one can dial the other. Member 2 dials member 1.

use holdfast_core::fencing::admission::LogFacts;
use holdfast_core::fencing::standing::Standing;

use super::*;

/// An address that refuses dials, and one that is silent.
const UNDIALLABLE: [&str; 2] = ["http://refuses-later:1", "http://silent:1"];

/// Longer than a member needs to give up dialling.
const SETTLED: Duration = Duration::from_secs(8);

/// Lets member 1 serve a new connection. Returns the other end.
fn accept(pipes: &Pipes, one: &Rc<Peers>) -> DuplexStream {
    let (near, far) = tokio::io::duplex(1 << 16);
    serve(pipes, one, far);
    near
}

/// Member 2, whose first dial arrives at `end`, and the runtime for its further dials.
fn two_with(
    pipes: &Pipes,
    url: &str,
    end: DuplexStream,
    log: &Rc<Complaints>,
) -> (Rc<Peers>, Pipes) {
    let own = Pipes { ready: Rc::new(RefCell::new([end].into())), ..pipes.clone() };
    let two = peers(2, log);
    two.local.borrow_mut().urls = vec![url.to_owned()];
    two.update(&own, members(&[1, 2]));
    (two, own)
}

fn listed_urls(one: &Peers) -> Vec<String> {
    one.admission.borrow().membership().members[&TWO].peer_urls.clone()
}

/// A process of member 2 that only answers and sends pings.
struct Process {
    events: Rc<RefCell<Vec<LinkEvent>>>,
    task: tokio::task::JoinHandle<()>,
}

impl Process {
    fn call(pipes: &Pipes, one: &Rc<Peers>, run: u64, may_be_clone: Option<bool>) -> Process {
        Process::call_as(pipes, one, run, listed_urls(one), may_be_clone)
    }

    fn call_as(
        pipes: &Pipes,
        one: &Rc<Peers>,
        run: u64,
        urls: Vec<String>,
        may_be_clone: Option<bool>,
    ) -> Process {
        let standing = Standing { may_be_clone, ..one.admission.borrow().standing() };
        let hello = PeerHello { incarnation: Incarnation(run), ..local(2).hello };
        let own = LocalPeer { hello, urls, ..local(2) };
        let link =
            Link::open(Role::Dialer, own, LinkOptions { standing, ..LinkOptions::to(Some(ONE)) });
        Process::run(pipes, link, accept(pipes, one))
    }

    fn run(pipes: &Pipes, mut link: Link, mut stream: DuplexStream) -> Process {
        let (events, pipes) = (Rc::new(RefCell::new(Vec::new())), pipes.clone());
        let heard = events.clone();
        let task = tokio::task::spawn_local(async move {
            let mut bytes = [0; 4096];
            while stream.write_all(&link.take_output()).await.is_ok() {
                tokio::select! {
                    biased;
                    read = stream.read(&mut bytes) => match read {
                        Ok(read @ 1..) => link.receive(&bytes[..read], &mut heard.borrow_mut()),
                        _ => return,
                    },
                    () = pipes.sleep(RETRY * 5) => link.ping(),
                }
            }
        });
        Process { events, task }
    }

    async fn gets_messages(&self, pipes: &Pipes, one: &Peers) -> bool {
        one.send(TWO, chunk(1));
        pipes.sleep(RETRY / 10).await;
        self.events.take().iter().any(|event| matches!(event, LinkEvent::Message(_)))
    }

    fn refusal(&self) -> Option<Refusal> {
        match self.events.borrow().last() {
            Some(LinkEvent::Closed(LinkError::RefusedBy(why))) => Some(*why),
            _ => None,
        }
    }
}

#[test]
fn one_connection_carries_large_messages_both_ways_and_both_logs_name_the_direction() {
    for url in UNDIALLABLE {
        on_pipes(async |pipes| {
            let ((one, of_one), of_two) = (one_knowing(&pipes, two_at(url)), Rc::default());
            let (two, _) = two_with(&pipes, url, accept(&pipes, &one), &of_two);
            pipes.sleep(SETTLED).await;
            one.send(TWO, chunk(4 << 20));
            two.send(ONE, chunk(4 << 20));
            pipes.sleep(SETTLED * 4).await;
            assert_eq!([seen(&one), seen(&two)], [["connected", "other"]; 2], "{url}");
            let route = |of: &Peers, peer| of.queues.borrow()[&peer].route.get();
            assert_eq!((route(&one, TWO), route(&two, ONE)), (Route::Usual, Route::Shared));
            let says =
                |log: &Complaints, text| matches!(&log.0.borrow()[..], [one] if one.contains(text));
            assert!(says(&of_one, "this member cannot dial the peer"), "{:?}", of_one.0);
            assert!(says(&of_two, "the peer cannot dial this member"), "{:?}", of_two.0);

            // From now on a dial would succeed.
            let _far = lay_pipe(&pipes);
            pipes.sleep(SETTLED).await;
            assert_eq!((seen(&one), seen(&two), pipes.ready.borrow().len()), (vec![], vec![], 1));
        });
    }
}

#[test]
fn a_caller_that_must_get_no_messages_is_logged_with_the_reason() {
    for (url, may_be_clone, reason) in [
        ("http://nowhere:1", None, "has not said"),
        ("http://nowhere:1", Some(true), "may be a clone"),
        ("https://nowhere:1", Some(false), "lacks TLS"),
    ] {
        on_pipes(async |pipes| {
            let (one, complaints) = one_knowing(&pipes, two_at(url));
            let caller = Process::call(&pipes, &one, 2, may_be_clone);
            pipes.sleep(SETTLED).await;
            assert!(!caller.gets_messages(&pipes, &one).await && seen(&one).is_empty());
            assert_eq!(one.queues.borrow()[&TWO].route.get(), Route::OnlyIn);
            let log = complaints.0.borrow();
            assert!(matches!(&log[..], [line] if line.contains(reason)), "{log:?}");
        });
    }
}

#[test]
fn a_caller_with_an_unlisted_url_gets_messages_only_after_a_member_update() {
    on_pipes(async |pipes| {
        let urls = vec!["http://nowhere:1".to_owned()];
        let (one, complaints) = one_knowing(&pipes, two_at(UNDIALLABLE[0]));
        let caller = Process::call_as(&pipes, &one, 2, urls.clone(), Some(false));
        pipes.sleep(SETTLED).await;
        assert!(!caller.gets_messages(&pipes, &one).await);
        assert!(complaints.0.borrow().iter().any(|line| line.contains("none of its listed URLs")));

        one.update(&pipes, two_at(&urls[0]));
        pipes.sleep(SETTLED).await;
        assert!(caller.gets_messages(&pipes, &one).await);
    });
}

#[test]
fn a_second_process_is_refused_beside_an_original_that_cannot_be_dialled() {
    on_pipes(async |pipes| {
        let (one, _) = one_knowing(&pipes, two_at(UNDIALLABLE[1]));
        let doubtful = Process::call(&pipes, &one, 30, Some(true));
        pipes.sleep(RETRY).await;
        let original = Process::call(&pipes, &one, 2, Some(false));
        for (wait, is_proven) in [(RETRY, false), (SETTLED, false), (SETTLED, true)] {
            pipes.sleep(wait).await;
            let clone = Process::call(&pipes, &one, 20, Some(false));
            pipes.sleep(RETRY).await;
            assert_eq!(clone.refusal(), Some(Refusal::Twin { is_proven }));
        }
        assert_eq!(doubtful.refusal(), Some(Refusal::Twin { is_proven: false }));
        assert!(original.gets_messages(&pipes, &one).await);
    });
}

#[test]
fn a_clone_that_calls_first_gives_way_to_an_original_that_answers_a_dial_late() {
    on_pipes(async |pipes| {
        let far = lay_pipe(&pipes);
        let (one, _) = one_knowing(&pipes, two_at("http://other:2380"));
        let clone = Process::call(&pipes, &one, 20, Some(false));
        pipes.sleep(SILENCE / 2).await;
        assert!(!clone.gets_messages(&pipes, &one).await);
        let original = Process::run(&pipes, acceptor(), far);
        pipes.sleep(SETTLED).await;
        assert_eq!(clone.refusal(), Some(Refusal::Twin { is_proven: false }));
        assert!(original.gets_messages(&pipes, &one).await);
    });
}

#[test]
fn a_caller_counts_as_ended_only_if_it_closes_its_connection_and_does_not_redial() {
    for url in UNDIALLABLE {
        on_pipes(async |pipes| {
            let (one, _) = one_knowing(&pipes, two_at(url));
            let first = Process::call(&pipes, &one, 2, Some(false));
            pipes.sleep(SETTLED).await;
            first.task.abort();
            pipes.sleep(RETRY / 2).await;
            let second = Process::call(&pipes, &one, 2, Some(false));
            pipes.sleep(RETRY).await;
            assert_eq!(seen(&one), ["connected", "disconnected", "connected"]);
            assert!(second.gets_messages(&pipes, &one).await);
            second.task.abort();
            pipes.sleep(RETRY / 2).await;
            let clone = Process::call(&pipes, &one, 20, Some(true));
            pipes.sleep(RETRY / 2 + RETRY / 10).await;
            assert_eq!(seen(&one), ["disconnected", "ended"]);
            clone.task.abort();

            let standing = one.admission.borrow().standing();
            let own = LocalPeer { urls: listed_urls(&one), ..local(2) };
            let options = LinkOptions { standing, ..LinkOptions::to(Some(ONE)) };
            let mut link = Link::open(Role::Dialer, own, options);
            let mut silent = accept(&pipes, &one);
            silent.write_all(&link.take_output()).await.expect("it listens");
            pipes.sleep(SETTLED * 2).await;
            assert_eq!(seen(&one), ["connected", "disconnected"]);
        });
    }
}

#[test]
fn a_removed_peer_loses_the_connection_that_carries_both_directions() {
    on_pipes(async |pipes| {
        let (one, _) = one_knowing(&pipes, two_at(UNDIALLABLE[0]));
        let caller = Process::call(&pipes, &one, 2, Some(false));
        pipes.sleep(SETTLED).await;
        one.update(&pipes, two_removed());
        pipes.sleep(SETTLED).await;
        assert_eq!(seen(&one), ["connected", "disconnected"]);
        assert!(caller.task.is_finished());
    });
}

#[test]
fn a_process_that_may_be_a_clone_takes_no_further_message_and_tells_its_peer() {
    on_pipes(async |pipes| {
        let (one, complaints) = one_knowing(&pipes, two_at(UNDIALLABLE[0]));
        let (two, own) = two_with(&pipes, UNDIALLABLE[0], accept(&pipes, &one), &Rc::default());
        for is_in_doubt in [true, false] {
            pipes.sleep(SETTLED).await;
            assert_eq!(one.is_connected(TWO), is_in_doubt);
            drop(seen(&two));
            own.ready.borrow_mut().push_back(accept(&pipes, &one));
            let mut facts = LogFacts::default();
            facts.listed_urls = is_in_doubt.then(Vec::new);
            two.set_log_facts(&facts);
            one.send(TWO, chunk(1));
            pipes.sleep(SILENCE / 2).await;
            assert_eq!(seen(&two), ["disconnected", "connected"]);
        }
        assert!(one.is_connected(TWO));
        assert!(complaints.0.borrow().iter().any(|line| line.contains("may be a clone")));
    });
}
