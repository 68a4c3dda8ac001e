//! Tables for rules that need a whole node, but no cluster. The node is n1, one of three voters.

use std::time::Duration;

use super::{config, leader};
use crate::api::advice::Finding;
use crate::api::membership::PeerRefusal;
use crate::api::response::Member;
use crate::entry::HardState;
use crate::history::{Contents, Introduction, Standing};
use crate::id::{Index, MemberId, Position, Revision, Term, WalSeq};
use crate::machine::{self, Machine};
use crate::message::repair::Repair;
use crate::message::{Message, PeerHello, SnapshotMeta};
use crate::mvcc::memory_store::MemoryStore;
use crate::node::fact::Fact;
use crate::node::input::Input;
use crate::node::output::{Effect, Output};
use crate::node::{Node, Recovered};
use crate::raft::Boot;
use crate::store::{Batch, Mark, Store};
use crate::time::Instant;

const PEER: MemberId = MemberId(2);

struct World {
    node: Node,
    store: MemoryStore,
    now: Instant,
}

fn snapshot(index: u64) -> SnapshotMeta {
    let voters = (1..=3).map(MemberId).collect();
    SnapshotMeta { at: Position::new(index, 1), voters, learners: Vec::new() }
}

impl World {
    fn new(revision: Revision) -> World {
        let (mut store, checkpoint, now) = (MemoryStore::default(), snapshot(1), Instant(0));
        let member = |id| Member { id: MemberId(id), ..Member::default() };
        store.absorb(&mut machine::genesis(&[1, 2, 3].map(member)));
        store.absorb(&mut Batch::new(Mark { applied: checkpoint.at, revision, ..Mark::EMPTY }));
        let hard_state = HardState { term: Term(1), vote: None, commit: Index(1) };
        let boot =
            Boot { checkpoint, hard_state, entries: vec![], last_seq: WalSeq(0), force_new: false };
        let node =
            Node::start(config(), Recovered::intact(boot), &store, now).expect("it is valid");
        World { node, store, now }
    }

    fn give(&mut self, input: Input) -> Vec<Fact> {
        let mut out = Output::default();
        self.node.step(self.now, input, &mut self.store, &mut out);
        out.facts
    }

    fn begin_install(&mut self) -> SnapshotMeta {
        let meta = snapshot(9);
        self.give(Input::Staged { from: PEER, term: Term(1), meta: meta.clone() });
        self.give(Input::Drained);
        assert!(self.node.is_installing());
        meta
    }
}

#[test]
fn a_blocked_member_asks_for_a_state_after_two_timeouts_if_it_can_take_one() {
    let patience = config().limits.election_timeout * 2;
    for (member, waited, asks) in [
        ("follows", patience - Duration::from_nanos(1), false),
        ("follows", patience, true),
        ("leads", patience, false),
        ("installs", patience, false),
        ("is cut off", patience, false),
    ] {
        let (mut world, mut out) = (World::new(Revision(5)), Output::default());
        world.give(Input::Connected { peer: PEER, hello: PeerHello::default() });
        match member {
            "leads" => world.node.raft = leader(3),
            "installs" => drop(world.begin_install()),
            "is cut off" => drop(world.give(Input::Disconnected { peer: PEER })),
            _ => {}
        }
        world.node.set_blocked(world.now, Position::new(2, 1), true);
        world.node.tend_repairs(world.now + waited, &mut out);
        let asked = out.effects.into_iter().find_map(|effect| match effect {
            Effect::Send { to, message: Message::Repair(Repair::AskState { least }) } => {
                Some((to, least))
            }
            _ => None,
        });
        assert_eq!(asked, asks.then_some((PEER, Index(3))), "it {member} for {waited:?}");
    }
}

#[test]
fn the_compaction_of_a_snapshot_is_reported_once_when_it_is_finished() {
    for (has_sender_finished, expected) in [(true, [1, 0, 0]), (false, [0, 1, 0])] {
        let (mut world, compacted) = (World::new(Revision::EMPTY), Revision(4));
        let meta = world.begin_install();
        let mark = Mark { applied: meta.at, revision: Revision(6), compacted };
        world.store.absorb(&mut Batch::new(mark));
        if has_sender_finished {
            Machine::load(&config().limits, &world.store).compact_slice(&mut world.store);
        }
        let is_report = |fact: &Fact| matches!(fact, Fact::CompactionFinished { revision } if *revision == compacted);
        let inputs = [Input::Installed { meta }, Input::Drained, Input::Drained];
        let reports = inputs.map(|input| world.give(input).into_iter().filter(is_report).count());
        assert_eq!(reports, expected);
    }
}

#[test]
fn a_listed_peer_of_another_history_is_reported_if_only_one_side_has_keys() {
    let recent = config().limits.election_timeout * 4;
    for (revision, contents, finding) in [
        (Revision(2), Some(Contents::Nothing), Some(Finding::PeersAreEmpty)),
        (Revision(2), Some(Contents::Entries), Some(Finding::PeersAreEmpty)),
        (Revision(2), Some(Contents::Keys), None),
        (Revision(2), None, None),
        (Revision::EMPTY, Some(Contents::Nothing), None),
        (Revision::EMPTY, Some(Contents::Entries), None),
        (Revision::EMPTY, Some(Contents::Keys), Some(Finding::Empty)),
        (Revision::EMPTY, None, None),
    ] {
        for (peer, why, age, counts) in [
            (PEER, PeerRefusal::OtherHistory, recent - Duration::from_nanos(1), true),
            (PEER, PeerRefusal::OtherHistory, recent, false),
            (PEER, PeerRefusal::Reborn, Duration::ZERO, true),
            (PEER, PeerRefusal::Unknown, Duration::ZERO, false),
            (MemberId(9), PeerRefusal::OtherHistory, Duration::ZERO, false),
        ] {
            let mut world = World::new(revision);
            let standing = Some(Standing { contents, ..Standing::default() });
            world.give(Input::Met(Introduction { peer, birth: 7, standing }));
            world.give(Input::Refused { peer, why });
            world.now = world.now + age;
            let found = world.give(Input::Drained).into_iter().find_map(|fact| match fact {
                Fact::Found(found) => Some((found.finding, found.peers)),
                _ => None,
            });
            let expected = finding.filter(|_| counts).map(|finding| (finding, vec![peer]));
            assert_eq!(found, expected, "{revision} {contents:?} {peer} {why:?} {age:?}");
        }
    }
}
