//! Tests watches against a simple model: one range, a list of all its events, and members that read
//! the list at their own pace.

use std::collections::BTreeMap;

use holdfast_core::support::rng::Rng;
use holdfast_net::call::StreamId;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::{Event, KeyValue};
use prost::Message;

use super::{SourceId, Step, Watches};

/// The messages that a client has received for one of its watches.
#[derive(Debug, Default)]
struct Heard {
    /// Every event from this revision on is expected; `None` until the watch was created.
    from: Option<i64>,
    events: Vec<i64>,
    has_ended: bool,
}

struct World {
    rng: Rng,
    watches: Watches,
    /// The revisions that have an event of the range.
    events: Vec<i64>,
    revision: i64,
    /// The proxy's watches, as the member sees them: the next revision that it will read, or 0 before
    /// it has created the watch.
    open: BTreeMap<SourceId, i64>,
    heard: BTreeMap<(StreamId, i64), Heard>,
    /// The progress that each client was last told for all its watches.
    progress: BTreeMap<StreamId, i64>,
    full: Vec<StreamId>,
}

impl World {
    fn new(seed: u64) -> World {
        World {
            rng: Rng::new(seed),
            watches: Watches::default(),
            events: Vec::new(),
            revision: 1,
            open: BTreeMap::new(),
            heard: BTreeMap::new(),
            progress: BTreeMap::new(),
            full: Vec::new(),
        }
    }

    fn act(&mut self) {
        let stream = StreamId(self.rng.below(4));
        match self.rng.below(20) {
            0..6 => self.write(),
            6..9 => self.create(stream),
            9 => {
                let id = self.rng.below(4) as i64;
                self.watches.cancel(stream, id);
            }
            10 if self.rng.chance(30) => {
                self.watches.leave(stream);
                self.heard.retain(|(of, _), _| *of != stream);
                self.full.retain(|full| *full != stream);
            }
            11 => {
                self.watches.fill(stream);
                self.full.push(stream);
            }
            12 => self.drain(),
            13 => self.watches.ask_progress(stream),
            // A client has read a key, which shows the newest revision.
            14 => self.watches.note(&header(self.revision)),
            15 => self.lose_connection(),
            _ => self.read(),
        }
        self.follow();
    }

    fn write(&mut self) {
        self.revision += 1;
        if self.rng.chance(70) {
            self.events.push(self.revision);
        }
    }

    fn create(&mut self, stream: StreamId) {
        let start_revision = match self.rng.below(3) {
            0 => 0,
            1 => self.revision + 1,
            _ => 1 + self.rng.below(self.revision as u64 + 2) as i64,
        };
        let known: Vec<i64> = self.ids(stream);
        let progress_notify = self.rng.chance(50);
        let request =
            pb::WatchCreateRequest { start_revision, progress_notify, ..Default::default() };
        // The answer to the permission check shows the newest revision.
        self.watches.note(&header(self.revision));
        self.watches.create(stream, None, request);
        let id = self.ids(stream).into_iter().find(|id| !known.contains(id));
        let id = id.expect("it has an id");
        let from = (start_revision > 0).then_some(start_revision);
        self.heard.insert((stream, id), Heard { from, ..Heard::default() });
    }

    fn ids(&self, stream: StreamId) -> Vec<i64> {
        self.watches.ids_of(stream).into_iter().map(|(_, id)| id).collect()
    }

    fn drain(&mut self) {
        for stream in std::mem::take(&mut self.full) {
            self.watches.drain(stream);
        }
    }

    fn lose_connection(&mut self) {
        let Some(id) = self.any_source() else { return };
        self.open.insert(id, 0);
    }

    fn any_source(&mut self) -> Option<SourceId> {
        let ids: Vec<SourceId> = self.open.keys().copied().collect();
        (!ids.is_empty()).then(|| ids[self.rng.below(ids.len() as u64) as usize])
    }

    /// A member sends its next answer for some source.
    fn read(&mut self) {
        let Some(id) = self.any_source() else { return };
        self.read_from(id);
    }

    fn read_from(&mut self, id: SourceId) {
        let at = self.open[&id];
        let mut answer = self::at(self.revision);
        let next = if at == 0 {
            let (_, request) = self.watches.restart(id).expect("it is open");
            answer.created = true;
            request.start_revision
        } else {
            let most = 1 + self.rng.below(3) as usize;
            let found = self.events.iter().filter(|event| **event >= at).take(most).copied();
            let found: Vec<i64> = found.collect();
            answer.events = found.iter().map(|revision| event(*revision)).collect();
            match found.last() {
                Some(last) => last + 1,
                // The member reports its progress, unless the watch starts later.
                None if at > self.revision + 1 => return,
                None => self.revision + 1,
            }
        };
        self.open.insert(id, next);
        self.watches.hear(id, answer);
        self.follow();
    }

    fn follow(&mut self) {
        while let Some(step) = self.watches.step() {
            match step {
                Step::Open(id) => assert!(self.open.insert(id, 0).is_none()),
                Step::Close(id) => assert!(self.open.remove(&id).is_some()),
                Step::AskProgress(_) => {}
                Step::LogOut(stream) => panic!("{stream:?} has no token"),
                Step::Tell(stream, message) => {
                    let bytes: Vec<u8> = message.pieces().flatten().copied().collect();
                    let answer = pb::WatchResponse::decode(&bytes[..]).expect("it is a response");
                    self.hear(stream, &answer);
                }
            }
        }
    }

    fn hear(&mut self, stream: StreamId, answer: &pb::WatchResponse) {
        let revision = answer.header.expect("each has a header").revision;
        if answer.watch_id == -1 {
            let before = self.progress.insert(stream, revision);
            assert!(before.is_none_or(|before| before <= revision), "progress never goes back");
            let of_client = self.heard.iter().filter(|((of, _), _)| *of == stream);
            for (_, heard) in of_client.filter(|(_, heard)| !heard.has_ended) {
                self.check(heard, revision);
            }
            return;
        }
        let Some(heard) = self.heard.get_mut(&(stream, answer.watch_id)) else { return };
        assert!(!heard.has_ended, "nothing comes after the end");
        if answer.created {
            heard.from.get_or_insert(revision + 1);
        }
        heard.has_ended = answer.canceled;
        let events = answer.events.iter().map(super::revision);
        heard.events.extend(events);
        if answer.events.is_empty() && !answer.created && !answer.canceled {
            let heard = &self.heard[&(stream, answer.watch_id)];
            self.check(heard, revision);
        }
    }

    /// Checks that a watch got each event up to a revision once and in order (law 1).
    fn check(&self, heard: &Heard, up_to: i64) {
        let Some(from) = heard.from else { return };
        let expected = self.events.iter().filter(|event| (from..=up_to).contains(*event));
        let sent = heard.events.iter().filter(|event| **event <= up_to);
        let (expected, sent): (Vec<&i64>, Vec<&i64>) = (expected.collect(), sent.collect());
        assert_eq!(sent, expected, "from {from} up to {up_to}");
    }
}

fn event(revision: i64) -> Event {
    let kv = KeyValue { mod_revision: revision, ..Default::default() };
    Event { kv: Some(kv), ..Default::default() }
}

#[test]
fn every_watch_hears_every_event_once_and_in_order() {
    let (mut watched, mut shared) = (0, 0);
    for seed in 0..300 {
        let mut world = World::new(seed);
        for _ in 0..200 {
            world.act();
        }
        world.drain();
        world.follow();
        // These writes give events to the watches that start at a future revision.
        (0..5).for_each(|_| world.write());
        for _ in 0..500 {
            let ids: Vec<SourceId> = world.open.keys().copied().collect();
            for id in ids {
                if world.open.contains_key(&id) {
                    world.read_from(id);
                }
            }
        }
        for heard in world.heard.values().filter(|heard| !heard.has_ended) {
            assert!(heard.from.is_some(), "seed {seed}: it was never told that it is there");
            world.check(heard, world.revision);
        }
        let (watches, sources) = world.watches.counts();
        assert_eq!(sources, world.open.len());
        assert!(sources <= 1, "seed {seed}: {watches} watches of one range have {sources} sources");
        watched += watches;
        shared += sources;
    }
    assert!(watched > 4 * shared, "{watched} watches, {shared} sources");
}

#[test]
fn a_refused_source_ends_all_its_watches() {
    let mut watches = Watches::default();
    for stream in [1, 2] {
        watches.create(StreamId(stream), None, from(0));
    }
    let source = steps(&mut watches).0[0];
    let cancel_reason = "etcdserver: permission denied".to_owned();
    let ended = pb::WatchResponse { canceled: true, cancel_reason, ..at(10) };
    watches.hear(source, pb::WatchResponse { created: true, watch_id: -1, ..ended.clone() });
    assert_eq!(steps(&mut watches).1, [(1, ended.clone()), (2, ended)]);
    assert_eq!(watches.counts(), (0, 0));
}

fn knowing(revision: i64) -> Watches {
    let mut watches = Watches::default();
    watches.note(&header(revision));
    watches
}

fn from(start_revision: i64) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { start_revision, ..Default::default() }
}

/// The empty answer of a member that is at `revision`.
fn at(revision: i64) -> pb::WatchResponse {
    pb::WatchResponse { header: Some(header(revision)), ..Default::default() }
}

fn header(revision: i64) -> pb::ResponseHeader {
    pb::ResponseHeader { revision, ..Default::default() }
}

/// Takes all steps. Returns the sources that were opened, and the messages to clients.
fn steps(watches: &mut Watches) -> (Vec<SourceId>, Vec<(u64, pb::WatchResponse)>) {
    let (mut opened, mut sent) = (Vec::new(), Vec::new());
    while let Some(step) = watches.step() {
        match step {
            Step::Open(id) => opened.push(id),
            Step::Tell(stream, message) => {
                let message = message.as_slice().expect("it is small").to_vec();
                sent.push((stream.0, pb::WatchResponse::decode(&message[..]).expect("is one")));
            }
            Step::Close(_) | Step::AskProgress(_) => {}
            Step::LogOut(stream) => panic!("{stream:?} is logged out"),
        }
    }
    (opened, sent)
}

#[test]
fn an_invalid_token_ends_the_calls_of_its_watches() {
    let mut watches = Watches::default();
    for (stream, token) in [(1, "old"), (2, "other")] {
        watches.create(StreamId(stream), Some(token.to_owned()), from(0));
    }
    let sources = steps(&mut watches).0;
    sources.iter().for_each(|id| watches.hear(*id, pb::WatchResponse { created: true, ..at(10) }));
    steps(&mut watches);
    let cancel_reason = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    let cancel_reason = cancel_reason.to_owned();
    let refusal = pb::WatchResponse { created: true, canceled: true, cancel_reason, ..at(10) };
    watches.hear(sources[0], refusal);
    assert!(matches!(watches.step(), Some(Step::Close(id)) if id == sources[0]));
    assert!(matches!(watches.step(), Some(Step::LogOut(StreamId(1)))));
    assert_eq!(watches.counts(), (1, 1), "the watch with the other token goes on");
}

#[test]
fn a_compaction_ends_only_watches_that_miss_something() {
    let mut watches = Watches::default();
    watches.create(StreamId(1), None, from(2));
    let source = steps(&mut watches).0[0];
    watches.hear(source, pb::WatchResponse { created: true, ..at(10) });
    watches.hear(source, at(10));
    watches.note(&header(500));
    watches.create(StreamId(2), None, from(0));
    assert!(steps(&mut watches).0.is_empty(), "it is shared");
    // The connection breaks. Meanwhile, revisions after 10 were compacted.
    watches.hear(source, pb::WatchResponse { created: true, ..at(600) });
    watches.hear(source, pb::WatchResponse { canceled: true, compact_revision: 400, ..at(600) });
    let (opened, sent) = steps(&mut watches);
    let sent: Vec<_> =
        sent.iter().map(|(stream, answer)| (*stream, answer.compact_revision)).collect();
    assert_eq!(sent, [(1, 400)]);
    let request = watches.restart(opened[0]).expect("it goes on").1;
    assert_eq!(request.start_revision, 501);
    for answers in [1, 0] {
        watches.cancel(StreamId(1), 0);
        assert_eq!(steps(&mut watches).1.len(), answers, "an ended watch can be cancelled once");
    }
}

#[test]
fn new_events_do_not_wait_for_a_watch_of_past_events() {
    let mut watches = Watches::default();
    watches.create(StreamId(1), None, from(1));
    let history = steps(&mut watches).0[0];
    watches.hear(history, pb::WatchResponse { created: true, ..at(1000) });
    watches.create(StreamId(2), None, from(0));
    let opened = steps(&mut watches).0;
    assert_eq!(opened.len(), 1, "it gets a source of its own");
    watches.hear(opened[0], pb::WatchResponse { created: true, ..at(1000) });
    watches.hear(opened[0], pb::WatchResponse { events: vec![event(1001)], ..at(1001) });
    let sent = steps(&mut watches).1;
    assert!(
        sent.iter().any(|(stream, answer)| *stream == 2 && answer.events.len() == 1),
        "{sent:?}"
    );
    watches.hear(history, at(1001));
    assert_eq!(watches.counts(), (2, 1), "both have heard everything");
}

#[test]
fn a_progress_request_is_repeated_until_a_member_has_caught_up() {
    let mut watches = knowing(10);
    watches.create(StreamId(1), None, from(0));
    let source = steps(&mut watches).0[0];
    watches.hear(source, pb::WatchResponse { created: true, ..at(10) });
    watches.note(&header(20));
    watches.ask_progress(StreamId(1));
    steps(&mut watches);
    watches.hear(source, at(15));
    assert_eq!(steps(&mut watches).1, [], "the client has seen revision 20 elsewhere");
    watches.ask_again(StreamId(1));
    assert!(matches!(watches.step(), Some(Step::AskProgress(asked)) if asked == source));
    watches.hear(source, at(20));
    let sent = steps(&mut watches).1;
    let revision = sent[0].1.header.expect("there is one").revision;
    assert_eq!((sent.len(), sent[0].1.watch_id, revision), (1, -1, 20));
    watches.ask_again(StreamId(1));
    assert!(watches.step().is_none(), "it was answered");
}

#[test]
fn a_watch_cancelled_at_once_is_reported_as_created_and_then_cancelled() {
    let mut watches = knowing(7);
    watches.create(StreamId(1), None, from(0));
    watches.cancel(StreamId(1), 0);
    let sent = steps(&mut watches).1;
    let sent: Vec<_> = sent.iter().map(|(_, answer)| (answer.created, answer.canceled)).collect();
    assert_eq!(sent, [(true, false), (false, true)]);
}

#[test]
fn a_new_watch_gets_the_events_of_a_cluster_that_was_restored() {
    let mut watches = knowing(100);
    watches.create(StreamId(1), None, from(0));
    let before = steps(&mut watches).0[0];
    watches.restart(before);
    watches.hear(before, pb::WatchResponse { created: true, ..at(20) });
    watches.note_linearizable(&header(20), 100);
    watches.create(StreamId(2), None, from(0));
    let (opened, sent) = steps(&mut watches);
    assert_eq!(sent, [(2, pb::WatchResponse { created: true, ..at(20) })]);
    let request = watches.restart(opened[0]).expect("it is open").1;
    assert_eq!(request.start_revision, 20, "a start at 21 would get no progress");
    watches.hear(opened[0], pb::WatchResponse { events: vec![event(20), event(21)], ..at(21) });
    let Some(Step::Tell(StreamId(2), message)) = watches.step() else { panic!("it is told") };
    let bytes: Vec<u8> = message.pieces().flatten().copied().collect();
    assert_eq!(pb::WatchResponse::decode(&bytes[..]).expect("is one").events, [event(21)]);
}
