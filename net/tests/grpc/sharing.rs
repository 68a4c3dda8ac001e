//! Tests of connections that share their memory and their worker's time.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use holdfast_net::call::{Code, FromClient, GrpcStatus, Method, Reply, StreamId};
use holdfast_net::grpc::{Ceiling, GrpcOptions, Services, Streams, Taken, serve};

use super::world::*;

const POOL: usize = 1 << 20;
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const EVENT_BYTES: usize = 10 << 10;

/// Services that keep puts until they are released, and give watches events while they have room.
struct Keeper {
    streams: Rc<Streams>,
    /// The puts, each with the size of its message.
    puts: VecDeque<(StreamId, usize)>,
    event_bytes: usize,
}

impl Services for Keeper {
    fn handle(&mut self, event: FromClient) {
        match event {
            FromClient::Call(call) if call.method == Method::Put => {
                self.puts.push_back((call.stream, call.message.len()));
            }
            FromClient::Call(call) if call.method == Method::LeaseGrant => {}
            FromClient::Call(call) => self.send_events(call.stream),
            FromClient::Writable { stream } => self.send_events(stream),
            _ => {}
        }
    }

    fn batch_end(&mut self) {}
}

impl Keeper {
    fn send_events(&mut self, stream: StreamId) {
        while self.streams.room(stream) > 0 {
            self.event_bytes += EVENT_BYTES;
            let message = Bytes::from(vec![7; EVENT_BYTES]).into();
            if self.streams.reply(Reply::Message { stream, message, last: false }) != Taken::Yes {
                return;
            }
        }
    }

    fn release(&mut self) {
        for (stream, _) in self.puts.drain(..) {
            self.streams.reply(Reply::Message { stream, message: "ok".into(), last: true });
        }
    }

    fn sizes(&self) -> Vec<usize> {
        self.puts.iter().map(|(_, bytes)| *bytes).collect()
    }
}

/// Runs a test with a keeper that has no memory ceiling.
fn run_kept(test: impl AsyncFnOnce(Rc<RefCell<Keeper>>)) {
    run(async { test(keeper_below(&Ceiling::default())).await });
}

fn keeper_below(ceiling: &Ceiling) -> Rc<RefCell<Keeper>> {
    let streams =
        Rc::new(Streams::new(0, 1 << 20).sharing_memory(POOL, POOL).below(ceiling.clone()));
    Rc::new(RefCell::new(Keeper { streams, puts: VecDeque::new(), event_bytes: 0 }))
}

async fn connect(keeper: &Rc<RefCell<Keeper>>) -> SendRequest<Bytes> {
    client(serve_on(keeper, 256 << 10)).await
}

/// Serves a connection that buffers at most `pipe` bytes. Returns the client's end.
fn serve_on(keeper: &Rc<RefCell<Keeper>>, pipe: usize) -> tokio::io::DuplexStream {
    let (ours, socket) = tokio::io::duplex(pipe);
    let options = GrpcOptions::new(Rc::new(Clock(tokio::time::Instant::now())));
    let streams = keeper.borrow().streams.clone();
    tokio::task::spawn_local(serve(socket, Bytes::new(), keeper.clone(), streams, options));
    ours
}

/// Lets all tasks run until they wait. The clock of these tests only advances then.
async fn rest() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

/// Answers the held puts until `count` have come, and returns the most that were held at once.
async fn serve_all(keeper: &Rc<RefCell<Keeper>>, mut count: usize) -> usize {
    let mut most = 0;
    while count > 0 {
        rest().await;
        let kept = keeper.borrow().puts.len();
        assert!(kept > 0, "{count} puts never arrive");
        (most, count) = (most.max(kept), count - kept);
        keeper.borrow_mut().release();
    }
    most
}

async fn assert_codes(responses: Vec<h2::client::ResponseFuture>, code: i32) {
    for response in responses {
        assert_eq!(answer(response).await.code, code);
    }
}

#[test]
fn large_requests_wait_in_their_clients_and_others_overtake_them() {
    run_kept(async |keeper| {
        let mut sender = connect(&keeper).await;
        let large = vec![7; 600_000];
        let mut responses: Vec<_> = (0..20).map(|_| ask(&mut sender, PUT, &[], &large)).collect();
        rest().await;
        responses.push(ask(&mut sender, PUT, &[], b"small"));
        responses.push(ask(&mut sender, PUT, &[], &large[..100_000]));
        rest().await;
        assert_eq!(keeper.borrow().sizes(), [600_000, 600_000, 5]);
        keeper.borrow_mut().release();
        rest().await;
        assert!(keeper.borrow().sizes().contains(&100_000), "it has a flow of its own");
        assert_eq!(serve_all(&keeper, 19).await, 3);
        assert_codes(responses, 0).await;
        assert!(keeper.borrow().streams.delays().large_requests >= 18);
    });
}

#[test]
fn a_write_returns_its_memory_grant_when_its_long_answer_begins() {
    run_kept(async |keeper| {
        let mut sender = connect(&keeper).await;
        let _unread: Vec<_> = (0..4).map(|_| ask(&mut sender, PUT, &[], &[7; 600_000])).collect();
        for _ in 0..2 {
            rest().await;
            let puts = std::mem::take(&mut keeper.borrow_mut().puts);
            assert_eq!(puts.len(), 2);
            for (stream, _) in puts {
                let first = Reply::Part { stream, part: "a".into(), rest: 5 << 20, last: false };
                keeper.borrow().streams.reply(first);
            }
        }
    });
}

#[test]
fn a_client_that_stalls_or_leaves_loses_its_memory_grants() {
    run_kept(async |keeper| {
        let message = framed(&vec![7; 1_500_000]);
        for leaves in [false, true] {
            let (mut slow, mut other) = (connect(&keeper).await, connect(&keeper).await);
            let mut stalled = Some(open(&mut slow, PUT, &[]));
            let (_, send) = stalled.as_mut().expect("it was just opened");
            send.send_data(message.slice(..1_000), false).expect("the stream is open");
            rest().await;
            let response = ask(&mut other, PUT, &[], &message[5..]);
            rest().await;
            assert!(keeper.borrow().puts.is_empty());
            match leaves {
                true => drop((stalled.take(), slow)),
                false => tokio::time::sleep(Duration::from_secs(1)).await,
            }
            serve_all(&keeper, 1).await;
            assert_eq!(answer(response).await.code, 0);
            if let Some((response, mut send)) = stalled {
                send.send_data(message.slice(1_000..), true).expect("the stream is open");
                serve_all(&keeper, 1).await;
                assert_eq!(answer(response).await.code, 0, "a slow request is still served");
            }
        }
    });
}

#[test]
fn a_client_that_stalls_in_many_requests_leaves_most_memory_grants_to_others() {
    run_kept(async |keeper| {
        let message = framed(&vec![7; 300_000]);
        let (mut slow, mut other) = (connect(&keeper).await, connect(&keeper).await);
        let mut stalled: Vec<_> = (0..20).map(|_| open(&mut slow, PUT, &[])).collect();
        for (_, send) in &mut stalled {
            send.send_data(message.slice(..1_000), false).expect("the stream is open");
        }
        rest().await;
        for _ in 0..5 {
            let response = ask(&mut other, PUT, &[], &message[5..]);
            serve_all(&keeper, 1).await;
            assert_eq!(answer(response).await.code, 0);
        }
    });
}

#[test]
fn cancelled_large_requests_do_not_use_up_the_fair_share_of_their_connection() {
    run_kept(async |keeper| {
        let (mut flood, mut impatient) = (connect(&keeper).await, connect(&keeper).await);
        let large = vec![7; 100_000];
        let _flood: Vec<_> = (0..200).map(|_| ask(&mut flood, PUT, &[], &large)).collect();
        rest().await;
        for _ in 0..50 {
            let (_response, mut send) = open(&mut impatient, PUT, &[]);
            send.send_data(framed(&large).slice(..1_000), false).expect("the stream is open");
            rest().await;
            send.send_reset(h2::Reason::CANCEL);
        }
        let _last = ask(&mut impatient, PUT, &[], &large[1..]);
        for _ in 0..4 {
            rest().await;
            let (stream, _) = keeper.borrow_mut().puts.pop_front().expect("the pool is full");
            let message = "ok".into();
            keeper.borrow().streams.reply(Reply::Message { stream, message, last: true });
        }
        assert!(keeper.borrow().sizes().contains(&99_999));
    });
}

#[test]
fn a_watch_goes_on_beside_a_long_answer_of_its_connection() {
    run_kept(async |keeper| {
        let ours = serve_on(&keeper, 64 << 10);
        let mut windows = h2::client::Builder::new();
        windows.initial_window_size(1 << 30).initial_connection_window_size(1 << 20);
        let mut sender = client_with(&windows, ours).await;
        let list = ask(&mut sender, PUT, &[], b"list");
        rest().await;
        let (stream, _) = keeper.borrow_mut().puts.pop_front().expect("it has arrived");
        let message = Bytes::from(vec![7; 64 * POOL]).into();
        keeper.borrow().streams.reply(Reply::Message { stream, message, last: true });
        let (watch, _send) = open(&mut sender, WATCH, &[]);
        let mut list = list.await.expect("it is answered").into_body();
        let (mut listed, mut watch) = (0, std::pin::pin!(watch));
        let mut events = loop {
            tokio::select! {
                biased;
                head = &mut watch => break head.expect("it is answered").into_body(),
                data = next_data(&mut list) => listed += data.expect("the list is long").len(),
            }
        };
        let mut watched = 0;
        while listed < 32 * POOL && watched < 4 * POOL {
            tokio::select! {
                biased;
                data = next_data(&mut events) => watched += data.expect("it goes on").len(),
                data = next_data(&mut list) => listed += data.expect("the list is long").len(),
            }
        }
        assert!(watched >= 4 * POOL, "{watched} bytes of events beside {listed} of the list");
    });
}

#[test]
fn a_connection_is_read_however_many_of_its_writes_wait() {
    run_kept(async |keeper| {
        let mut flood = connect(&keeper).await;
        let value = vec![7; 15_000];
        let _puts: Vec<_> = (0..500).map(|_| ask(&mut flood, PUT, &[], &value)).collect();
        let _last = ask(&mut flood, PUT, &[], b"last");
        rest().await;
        assert_eq!(keeper.borrow().puts.len(), 501);
    });
}

#[test]
fn writes_that_fit_their_window_are_held_back_when_the_pool_is_full() {
    run_kept(async |keeper| {
        let mut flood = connect(&keeper).await;
        let value = vec![7; 50_000];
        let _puts: Vec<_> = (0..500).map(|_| ask(&mut flood, PUT, &[], &value)).collect();
        let _last = ask(&mut flood, PUT, &[], b"last");
        rest().await;
        let keeper = keeper.borrow();
        assert!(keeper.puts.len() * value.len() < 2 * POOL, "{} puts", keeper.puts.len());
        assert!(keeper.puts.iter().any(|(_, len)| *len < 10), "a short one passes");
    });
}

#[test]
fn a_connection_whose_calls_are_refused_pauses_and_others_do_not() {
    run_kept(async |keeper| {
        let (mut flood, mut quiet) = (connect(&keeper).await, connect(&keeper).await);
        let _puts: Vec<_> = (0..1_000).map(|_| ask(&mut flood, PUT, &[], b"flood")).collect();
        rest().await;
        let streams = keeper.borrow().streams.clone();
        keeper.borrow().puts.iter().for_each(|(stream, _)| streams.count_refusal(*stream));
        keeper.borrow_mut().release();
        rest().await;
        let _later = [ask(&mut flood, PUT, &[], b"again"), ask(&mut quiet, PUT, &[], b"q")];
        rest().await;
        assert_eq!((keeper.borrow().sizes(), streams.delays().backlogs), (vec![1], 1));
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(keeper.borrow().sizes(), [1, 5]);
    });
}

/// Granting a lease is enough to shorten the pause, because the first renewal may already be queued
/// behind the refused calls.
#[test]
fn a_connection_that_has_granted_a_lease_pauses_for_a_shorter_time() {
    run_kept(async |keeper| {
        let (mut plain, mut holder) = (connect(&keeper).await, connect(&keeper).await);
        let mut calls = vec![ask(&mut holder, "/etcdserverpb.Lease/LeaseGrant", &[], b"")];
        for sender in [&mut plain, &mut holder] {
            calls.extend((0..1_000).map(|_| ask(sender, PUT, &[], b"flood")));
        }
        rest().await;
        let streams = keeper.borrow().streams.clone();
        keeper.borrow().puts.iter().for_each(|(stream, _)| streams.count_refusal(*stream));
        keeper.borrow_mut().release();
        rest().await;
        calls.extend([ask(&mut plain, PUT, &[], b"again"), ask(&mut holder, PUT, &[], b"h")]);
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert_eq!((keeper.borrow().sizes(), streams.delays().backlogs), (vec![1], 2));
    });
}

/// Three cases: the calls have waited; the server was paused before it read them; the server has
/// already ended them.
#[test]
fn twenty_thousand_calls_may_be_cancelled_at_once() {
    run(async {
        for (before, after, are_answered) in [(1, 1_000, false), (1_000, 1, false), (1, 1, true)] {
            let keeper = keeper_below(&Ceiling::default());
            let mut sender = connect(&keeper).await;
            rest().await;
            tokio::time::sleep(Duration::from_millis(before)).await;
            let puts: Vec<_> = (0..20_000).map(|_| ask(&mut sender, PUT, &[], b"v")).collect();
            tokio::time::sleep(Duration::from_millis(after)).await;
            assert_eq!(keeper.borrow().puts.len(), 20_000);
            drop(puts);
            let streams = keeper.borrow().streams.clone();
            for (stream, _) in keeper.borrow_mut().puts.drain(..).filter(|_| are_answered) {
                let status = GrpcStatus { code: Code::DeadlineExceeded, message: String::new() };
                streams.reply(Reply::End { stream, status });
            }
            rest().await;
            let response = ask(&mut sender, PUT, &[], b"later");
            rest().await;
            keeper.borrow_mut().release();
            assert_eq!(answer(response).await.code, 0);
        }
    });
}

#[test]
fn watches_that_nobody_reads_share_one_pool_and_go_on_when_they_are_read() {
    run_kept(async |keeper| {
        let mut watches = Vec::new();
        for _ in 0..50 {
            let mut sender = connect(&keeper).await;
            let (response, send) = open(&mut sender, WATCH, &[]);
            watches.push((response.await.expect("it is answered").into_body(), send, sender));
            rest().await;
        }
        // Each client has taken one window, and its stream holds at most one more event.
        let given = keeper.borrow().event_bytes;
        assert!(given < 2 * POOL + 50 * (65_535 + EVENT_BYTES), "{given} bytes");
        assert!(keeper.borrow().streams.delays().slow_readers >= 48);
        for (body, ..) in watches.iter_mut().rev().take(5) {
            let mut read = 0;
            while read < 2 * POOL {
                read += next_data(body).await.expect("the watch goes on").len();
            }
        }
    });
}

#[test]
fn thousands_of_large_requests_get_narrow_windows_and_wait_in_their_client() {
    run(async {
        let ceiling = Ceiling::new(usize::MAX);
        let keeper = keeper_below(&ceiling);
        let mut sender = connect(&keeper).await;
        let (large, mut responses) = (vec![7; 100_000], Vec::new());
        for _ in 0..20 {
            responses.extend((0..50).map(|_| ask(&mut sender, PUT, &[], &large)));
            rest().await;
        }
        // With the usual window of 64 KiB for each request, the server would hold 62 MiB.
        assert!(ceiling.used() < 16 << 20, "{} bytes", ceiling.used());
        responses.push(ask(&mut sender, PUT, &[], &large[..5_000]));
        serve_all(&keeper, 1001).await;
        assert_codes(responses, 0).await;
        let response = ask(&mut sender, PUT, &[], &large[..60_000]);
        assert_eq!((serve_all(&keeper, 1).await, answer(response).await.code), (1, 0));
        assert_eq!(ceiling.used(), 0);
    });
}

#[test]
fn above_the_memory_ceiling_only_the_connections_that_fill_it_are_refused() {
    run(async {
        let ceiling = Ceiling::new(4 << 20);
        let keeper = keeper_below(&ceiling);
        let (begun, mut floods) = (framed(&[7; 60_000]).slice(..59_000), Vec::new());
        for _ in 0..20 {
            let mut sender = connect(&keeper).await;
            for _ in 0..100 {
                let (response, mut send) = open(&mut sender, PUT, &[]);
                send.send_data(begun.clone(), false).expect("the stream is open");
                floods.push((response, send));
                rest().await;
            }
        }
        // All requests together would take 112 MiB.
        assert!(ceiling.used() < 8 << 20, "{} bytes", ceiling.used());
        let refusal = answer(floods.pop().expect("there are many").0).await;
        assert_eq!((refusal.code, &refusal.message[..]), (2, "etcdserver: too many requests"));
        let response = ask(&mut connect(&keeper).await, PUT, &[], b"small");
        assert_eq!((serve_all(&keeper, 1).await, answer(response).await.code), (1, 0));
    });
}

#[test]
fn a_client_that_does_not_read_is_reset_only_when_memory_is_scarce() {
    run(async {
        for (bytes, stalled) in [(usize::MAX, 0), (2 << 20, 1)] {
            let ceiling = Ceiling::new(bytes);
            let keeper = keeper_below(&ceiling);
            let (response, _send) = open(&mut connect(&keeper).await, WATCH, &[]);
            let _unread = response.await.expect("it is answered");
            tokio::time::sleep(Duration::from_secs(25)).await;
            assert_eq!(keeper.borrow().streams.delays().stalled, stalled);
            assert_eq!(ceiling.used() == 0, stalled == 1);
        }
    });
}

#[test]
fn watches_behind_a_full_socket_are_reset_only_above_the_memory_ceiling() {
    run(async {
        for (bytes, stalled) in [(usize::MAX, 0), (128 << 10, 100)] {
            let ceiling = Ceiling::new(bytes);
            let keeper = keeper_below(&ceiling);
            let ours = serve_on(&keeper, 64 << 10);
            let mut client = h2::client::Builder::new();
            client.initial_window_size(1 << 30).initial_connection_window_size(1 << 30);
            let (_unread, writer) = tokio::io::split(ours);
            let (_silent, never_readable) = tokio::io::duplex(1);
            let mut sender = client_with(&client, tokio::io::join(never_readable, writer)).await;
            let _watches: Vec<_> = (0..100).map(|_| open(&mut sender, WATCH, &[])).collect();
            tokio::time::sleep(Duration::from_secs(25)).await;
            assert_eq!(keeper.borrow().streams.delays().stalled, stalled);
        }
    });
}

#[test]
fn a_client_that_repeats_refused_calls_is_slowed_down_and_keeps_its_connection() {
    run(async {
        let keeper = keeper_below(&Ceiling::new(64 << 10));
        let mut sender = connect(&keeper).await;
        let kept: Vec<_> = (0..100).map(|_| ask(&mut sender, PUT, &[], b"kept")).collect();
        rest().await;
        for _ in 0..300 {
            let refused: Vec<_> = (0..100).map(|_| ask(&mut sender, PUT, &[], b"more")).collect();
            assert_codes(refused, 2).await;
        }
        assert!(keeper.borrow().streams.delays().backlogs > 0);
        keeper.borrow_mut().release();
        assert_codes(kept, 0).await;
    });
}

#[test]
fn unfinished_header_blocks_count_against_the_memory_ceiling() {
    run(async {
        let ceiling = Ceiling::new(1 << 20);
        let (keeper, mut sockets) = (keeper_below(&ceiling), Vec::new());
        let frame = |kind: u8| [&[0, 0x40, 0, kind, 0, 0, 0, 0, 1][..], &[0; 0x4000]].concat();
        let (settings, headers, continuation) = ([0, 0, 0, 4, 0, 0, 0, 0, 0], frame(1), frame(9));
        for _ in 0..100 {
            let mut ours = serve_on(&keeper, 256 << 10);
            let first = [&holdfast_net::sniff::PREFACE[..], &settings, &headers].concat();
            for bytes in std::iter::once(&first).chain([&continuation; 7]) {
                // Write errors are ignored, because the server ends some of these connections.
                drop(tokio::io::AsyncWriteExt::write_all(&mut ours, bytes).await);
                rest().await;
            }
            sockets.push(ours);
        }
        // All header blocks together would take 12.5 MiB.
        assert!((1 << 20..2 << 20).contains(&ceiling.used()), "{} bytes", ceiling.used());
    });
}
