//! Tests of the router. The first edge gets everything at once, and the further edge must give the
//! same results with what it finds in its mailbox.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::api::auth::TokenChange;
use holdfast_core::api::query::{AnswerBody, Query, Write};
use holdfast_core::api::request::{DeleteRange, Identity, KeyRange, Op, Put, RangeEnd};
use holdfast_core::api::response::{Body, Response};
use holdfast_core::api::status::Role;
use holdfast_core::entry::command::Command;
use holdfast_core::id::{LeaseId, Position, RequestId, Revision, Term};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{Applied, Machine};
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::View;
use holdfast_core::watch::{HubOptions, WatchCreate, WatchRequest, WatchStreamId};
use holdfast_net::call::StreamId;
use holdfast_storage::disk::MemoryDisk;
use holdfast_storage::engine::{Engine, EngineOptions};
use proptest::collection::vec;
use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

use super::*;
use crate::auth::{AuthOptions, Credential};
use crate::driver::DriverInput;
use crate::edge::tests::aids::{self, MEMBER};
use crate::edge::{Arrival, CallQuery, Helpers};

const NOW: Instant = Instant(1_000_000_000);

struct LocalMailbox {
    mailbox: RefCell<Mailbox>,
    wakes: Cell<usize>,
}

impl MailboxAccess for LocalMailbox {
    fn fill(&self, fill: &mut dyn FnMut(&mut Mailbox) -> bool) {
        let wake = fill(&mut self.mailbox.borrow_mut());
        self.wakes.set(self.wakes.get() + usize::from(wake));
    }
}

/// A member with two edges. The tests play the driver.
struct Rig {
    disk: Arc<MemoryDisk>,
    engine: Engine,
    machine: Machine,
    edges: [Edge; 2],
    further: Rc<LocalMailbox>,
    router: Router,
    inbox: Vec<DriverInput>,
    index: u64,
    status: Status,
}

fn config(edge: usize, bounds: MailboxBounds) -> EdgeConfig {
    EdgeConfig {
        sequence_base: RequestId::first_of(edge),
        hub: HubOptions { log_bytes: bounds.events_bytes_max, ..HubOptions::default() },
        auth: AuthOptions { tokens_max: bounds.tokens_max, ..AuthOptions::default() },
        ..aids::config(Limits::default())
    }
}

impl Rig {
    fn new(bounds: MailboxBounds) -> Rig {
        let disk = Arc::new(MemoryDisk::new());
        let mut engine = aids::engine(disk.clone(), &[MEMBER], EngineOptions::default());
        let machine = Machine::load(&Limits::default(), &engine);
        let edges = [0, 1].map(|number| {
            Edge::new(config(number, bounds), engine.publish(), Helpers::inline(number as u64))
        });
        let mailbox = Mailbox::new(MailboxBounds::of(&config(1, bounds)));
        let further = Rc::new(LocalMailbox { mailbox: RefCell::new(mailbox), wakes: Cell::new(0) });
        let router = Router::new(vec![further.clone()]);
        let (inbox, status) = (Vec::new(), Status::default());
        Rig { disk, engine, machine, edges, further, router, inbox, index: 0, status }
    }

    fn roomy() -> Rig {
        Rig::new(MailboxBounds { events_bytes_max: 1 << 20, tokens_max: 100 })
    }

    /// Does one turn: applies these commands, publishes the state, and replies.
    fn turn(&mut self, commands: Vec<(RequestId, Op)>, tokens: Vec<TokenChange>) {
        let (mut events, mut replies) = (Vec::new(), Vec::new());
        for (id, op) in commands {
            self.index += 1;
            let command = Command::new(id, Identity::default(), op);
            let (at, mut applied) = (Position::new(self.index, 1), Applied::default());
            let done = self.machine.apply(at, &command, &mut self.engine, &mut applied);
            done.expect("memory works");
            events.extend(applied.events);
            let body = applied.result.expect("nothing here is refused");
            let response = Response { revision: applied.revision, term: Term(1), body };
            replies.push(Reply { id, result: Ok(response) });
        }
        let snapshot = self.engine.publish();
        let publication = Publication { snapshot, events, tokens, restored: false };
        self.router.published(NOW, publication, &mut self.edges[0]);
        for reply in replies {
            self.router.replied(reply, &mut self.edges[0]);
        }
        self.end_turn(&[]);
    }

    fn end_turn(&mut self, facts: &[Fact]) {
        self.status.applied.index.0 = self.index;
        self.router.turned(self.status, facts, &mut self.edges[0]);
    }

    /// A turn with a put that no edge has asked for.
    fn put(&mut self, key: usize) {
        self.turn(vec![(RequestId::default(), put(key))], Vec::new());
    }

    /// The further edge takes the content of its mailbox.
    fn look(&mut self) {
        let mut content = MailboxContent::default();
        self.further.mailbox.borrow_mut().take(&mut content);
        content.deliver(NOW, &mut self.edges[1]);
    }

    /// Asks a query at an edge. Returns the operations that the edge proposes.
    fn ask(&mut self, edge: usize, call: u64, query: Query) -> Vec<(RequestId, Op)> {
        let asked = CallQuery { call: StreamId(call), query, by: Credential::None };
        self.edges[edge].take_query(NOW, asked, Arrival::default(), &mut self.inbox);
        let ops = self.inbox.drain(..).map(aids::request).map(|request| match request.ask {
            holdfast_core::api::request::Ask::Propose(op) => (request.id, op),
            other => panic!("only writes are asked here, not {other:?}"),
        });
        ops.collect()
    }

    fn watch(&mut self, edge: usize) {
        let (id, keys) = (WatchStreamId(1), KeyRange { start: "k".into(), end: RangeEnd::Open });
        self.edges[edge].watches().0.open(id, NOW);
        let create = WatchCreate { id: 7, keys, prev_kv: true, ..WatchCreate::default() };
        let create = WatchRequest::Create(create);
        self.edges[edge].watch(NOW, id, create, &Credential::System).expect("nobody waits");
    }

    /// All events that an edge's watcher gets: the pairs, and the previous ones.
    fn told(&mut self, edge: usize) -> Vec<(Bytes, Option<Bytes>)> {
        let mut responses = Vec::new();
        for _ in 0..1000 {
            self.edges[edge].take_answers(NOW, &mut Vec::new());
            while let Some(stream) = self.edges[edge].next_watch() {
                self.edges[edge]
                    .poll_watch_within(stream, usize::MAX, &mut responses)
                    .expect("memory is readable");
            }
        }
        let events = responses.into_iter().flat_map(|response| response.events);
        events.map(|event| (event.kv, event.prev_kv)).collect()
    }
}

fn put(key: usize) -> Op {
    Op::Put(Put { key: format!("k{key}").into(), value: "value".into(), ..Put::default() })
}

proptest! {
    /// Both edges deliver the same events, whatever the mailbox has dropped, and whenever it is read.
    #[test]
    fn a_watcher_of_a_further_edge_gets_the_same_events_as_one_of_the_first_edge(
        steps in vec((0..6u8, 0..4usize, any::<bool>()), 1..60),
        events_bytes_max in 0..20_000usize,
    ) {
        let mut rig = Rig::new(MailboxBounds { events_bytes_max, tokens_max: 2 });
        rig.watch(0);
        rig.watch(1);
        for (kind, key, attentive) in steps {
            match kind {
                0 => rig.look(),
                1 => drop(rig.further.mailbox.borrow_mut().rest(attentive)),
                _ => {
                    let commands = (0..kind).map(|n| (RequestId::default(), put(key + usize::from(n))));
                    rig.turn(commands.collect(), vec![TokenChange::Cleared; key / 2]);
                }
            }
            let mailbox = rig.further.mailbox.borrow();
            prop_assert!(mailbox.events_bytes <= events_bytes_max && mailbox.tokens <= 2);
        }
        rig.look();
        let (first, further) = (rig.told(0), rig.told(1));
        prop_assert_eq!(first, further);
    }
}

/// An answer is read from the state of its own turn, because a later state may lack the data that
/// the answer refers to.
#[test]
fn an_answer_is_read_from_the_state_of_its_own_turn() {
    let mut rig = Rig::roomy();
    rig.put(1);
    rig.look();
    let delete = DeleteRange { keys: KeyRange::single("k1"), prev_kv: true };
    let asked = rig.ask(1, 5, Query::Write(Write::DeleteRange(delete)));
    assert_eq!(asked[0].0.sequence, RequestId::first_of(1) + 1);
    rig.turn(asked, Vec::new());
    rig.turn(vec![(RequestId::default(), Op::Compact { revision: Revision(3) })], Vec::new());
    while rig.machine.compaction_pending() {
        rig.machine.compact_slice(&mut rig.engine);
        rig.turn(Vec::new(), Vec::new());
    }
    rig.look();
    let mut answers = Vec::new();
    rig.edges[1].take_answers(NOW, &mut answers);
    let [(StreamId(5), Ok(answer))] = &answers[..] else { panic!("one answer, not {answers:?}") };
    let AnswerBody::DeleteRange(deleted) = &answer.body else { panic!("not {answer:?}") };
    assert_eq!((deleted.deleted, deleted.prev_kvs.len()), (1, 1));
}

#[test]
fn an_edge_is_woken_once_and_only_for_results_that_it_needs() {
    let mut rig = Rig::roomy();
    let wakes = |rig: &Rig| rig.further.wakes.get();
    rig.put(1);
    assert_eq!(wakes(&rig), 0, "nobody watches there");
    assert!(!rig.further.mailbox.borrow().is_empty(), "but the state is there");
    rig.look();
    assert!(rig.further.mailbox.borrow_mut().rest(true));
    for _ in 0..3 {
        rig.put(1);
        assert_eq!(wakes(&rig), 1, "somebody watches");
    }
    assert!(!rig.further.mailbox.borrow_mut().rest(false), "it was woken and has not looked");
    rig.look();
    assert!(rig.further.mailbox.borrow_mut().rest(false));
    rig.end_turn(&[]);
    assert!(rig.further.mailbox.borrow().is_empty(), "a turn without news opens no box");
    rig.status.role = Role::Leader;
    rig.end_turn(&[]);
    assert_eq!((wakes(&rig), rig.further.mailbox.borrow().is_empty()), (2, false), "it leads");
    rig.look();
    rig.end_turn(&[Fact::CompactionFinished { revision: Revision(1) }]);
    assert_eq!(wakes(&rig), 3, "somebody may wait for it");
    rig.look();
    for _ in 0..STATES_UNSEEN_MAX {
        assert_eq!(wakes(&rig), 3);
        rig.put(1);
    }
    assert_eq!(wakes(&rig), 4, "it keeps an old state for too long");
    assert_eq!(rig.further.mailbox.borrow().content.items.len(), 1, "the others are one");
    let asked = rig.ask(1, 1, Query::Write(Write::LeaseGrant { id: LeaseId(3), ttl: 9 }));
    rig.look();
    rig.turn(asked, Vec::new());
    assert_eq!(wakes(&rig), 5, "an answer");
    rig.look();
    rig.turn(Vec::new(), vec![TokenChange::Cleared]);
    assert_eq!(wakes(&rig), 6, "the time of tokens runs");
}

#[test]
fn an_idle_edge_is_woken_for_a_checkpoint_and_lets_go_of_the_old_files() {
    let mut rig = Rig::roomy();
    rig.put(1);
    aids::checkpoint(&mut rig.engine, &*rig.disk, Reclaim::Nothing);
    assert_eq!(rig.further.wakes.get(), 0);
    rig.turn(Vec::new(), Vec::new());
    assert_eq!(rig.further.wakes.get(), 1);
    rig.look();
    assert!(rig.edges[1].snapshot().has_files_of(&rig.engine.snapshot()));
    rig.put(1);
    assert_eq!(rig.further.wakes.get(), 1, "this state has the same files");
}

/// Edges that all read their mailboxes before and after each step of the router.
#[derive(Default)]
struct Eager {
    edges: RefCell<Vec<(SharedMailbox, Edge)>>,
    /// The revision and the term that an edge saw at each read, in the order of time.
    served: RefCell<Vec<(Revision, Term)>>,
}

impl Eager {
    fn look(&self) {
        for (mailbox, edge) in self.edges.borrow_mut().iter_mut() {
            let mut content = MailboxContent::default();
            mailbox.take(&mut content);
            content.deliver(NOW, edge);
            self.served.borrow_mut().push((edge.snapshot().mark().revision, edge.status().term));
        }
    }
}

impl MailboxAccess for (Rc<Eager>, usize) {
    fn fill(&self, fill: &mut dyn FnMut(&mut Mailbox) -> bool) {
        self.0.look();
        self.0.edges.borrow()[self.1].0.with(fill);
        self.0.look();
    }
}

#[test]
fn between_any_two_steps_of_the_router_no_edge_is_behind_another() {
    let (mut rig, eager) = (Rig::roomy(), Rc::new(Eager::default()));
    let bounds = MailboxBounds { events_bytes_max: 1 << 20, tokens_max: 100 };
    for number in 1..=3 {
        let edge = Edge::new(config(number, bounds), rig.engine.snapshot(), Helpers::inline(1));
        eager.edges.borrow_mut().push((SharedMailbox::new(bounds), edge));
    }
    let access = |place| -> Rc<dyn MailboxAccess> { Rc::new((eager.clone(), place)) };
    rig.router = Router::new((0..3).map(access).collect());
    for round in 1..=6 {
        rig.status.term = Term(round);
        if round > 3 {
            rig.router.begin_turn(rig.status);
        }
        match round % 3 {
            0 => rig.end_turn(&[]),
            _ => rig.put(1),
        }
        let newest = (rig.engine.mark().revision, Term(round));
        assert_eq!(eager.served.borrow().last(), Some(&newest));
    }
    for pair in eager.served.borrow().windows(2) {
        assert!(pair[0].0 <= pair[1].0 && pair[0].1 <= pair[1].1, "{pair:?}");
    }
}

/// Waiting states are merged, but never across an answer.
#[test]
fn the_states_in_a_mailbox_are_bounded_by_the_number_of_its_answers() {
    let mut rig = Rig::new(MailboxBounds { events_bytes_max: 10_000, tokens_max: 3 });
    assert!(rig.further.mailbox.borrow_mut().rest(true));
    let grant = |call| Query::Write(Write::LeaseGrant { id: LeaseId(1 + call as i64), ttl: 9 });
    for asked in [0, 1, 2].map(|call| rig.ask(1, call, grant(call))) {
        (0..50).for_each(|key| rig.put(key));
        rig.turn(asked, vec![TokenChange::Cleared]);
    }
    (0..50).for_each(|key| rig.put(key));
    let mailbox = rig.further.mailbox.borrow();
    let states = mailbox.content.items.iter().filter(|item| !matches!(item, Item::Reply(_)));
    // Some of the last states still have their events and are not merged.
    assert!(states.count() <= 4 + 10_000 / STATE_BYTES, "{}", mailbox.content.items.len());
}

#[test]
fn an_overflow_of_token_changes_invalidates_all_earlier_tokens() {
    let mut rig = Rig::new(MailboxBounds { events_bytes_max: 10_000, tokens_max: 3 });
    for _ in 0..4 {
        rig.turn(Vec::new(), vec![TokenChange::Cleared]);
    }
    {
        let mailbox = rig.further.mailbox.borrow();
        let [Item::Bare(state)] = &mailbox.content.items[..] else { panic!("they are one state") };
        assert!(state.restored && state.tokens.len() == 1, "who has just logged in has a token");
    }
    rig.turn(Vec::new(), vec![TokenChange::Cleared]);
    let mailbox = rig.further.mailbox.borrow();
    let [Item::Bare(state)] = &mailbox.content.items[..] else { panic!("they are one state") };
    assert!(state.restored && state.tokens.len() == 2, "what came afterwards counts");
}

#[test]
fn a_reply_for_an_unknown_edge_is_dropped() {
    let mut rig = Rig::roomy();
    let [unknown, further] = [9, 1]
        .map(|edge| RequestId { sequence: RequestId::first_of(edge) + 1, ..RequestId::default() });
    for id in [unknown, further] {
        rig.router
            .replied(Reply { id, result: Ok(aids::response(Body::ReadIndex)) }, &mut rig.edges[0]);
    }
    rig.end_turn(&[]);
    let mailbox = rig.further.mailbox.borrow();
    let [Item::Reply(reply)] = &mailbox.content.items[..] else { panic!("one reply is passed on") };
    assert_eq!(reply.id, further);
}

#[test]
fn a_new_connection_goes_to_the_edge_with_the_fewest_connections() {
    assert_eq!(least_loaded([3, 1, 1]), 1);
    assert_eq!(least_loaded([0, 0]), 0);
    assert_eq!(least_loaded([]), 0);
}
