//! Table-driven tests for rules that need a whole node, but no cluster. The node is n1, one of
//! three voters.

use std::time::Duration;

use super::{config, leader};
use crate::api::membership::{Advertised, PeerRefusal};
use crate::api::response::Member;
use crate::fencing::advice::{self, Finding, Remedy};
use crate::fencing::standing::{Contents, Introduction, Standing};
use crate::id::{Index, MemberId, Position, Revision, Term};
use crate::machine::{self, Machine};
use crate::message::repair::Repair;
use crate::message::{Message, PeerHello, RaftKind, RaftMessage, Route, SnapshotMeta};
use crate::mvcc::memory_store::MemoryStore;
use crate::node::fact::Fact;
use crate::node::input::Input;
use crate::node::output::{Effect, Output};
use crate::node::{Node, NodeConfig, Recovered};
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
        World::with(revision, config())
    }

    /// n1 has started under another name and URL than the listed ones.
    fn renamed() -> World {
        let advertised = Advertised { name: "new".into(), peer_urls: vec!["http://new".into()] };
        World::with(Revision(2), NodeConfig { advertised: Some(advertised), ..config() })
    }

    fn with(revision: Revision, config: NodeConfig) -> World {
        let (mut store, checkpoint, now) = (MemoryStore::default(), snapshot(1), Instant(0));
        let member = |id| Member {
            id: MemberId(id),
            name: format!("m{id}"),
            peer_urls: vec![format!("http://m{id}")],
            ..Member::default()
        };
        store.absorb(&mut machine::genesis(&[1, 2, 3].map(member)));
        store.absorb(&mut Batch::new(Mark { applied: checkpoint.at, revision, ..Mark::EMPTY }));
        let node = Node::start(config, Recovered::intact(super::boot(3)), &store, now)
            .expect("it is valid");
        World { node, store, now }
    }

    fn give(&mut self, input: Input) -> Vec<Fact> {
        let mut out = Output::default();
        self.node.step(self.now, input, &mut self.store, &mut out);
        out.facts
    }

    /// Lets time pass, and repeats these inputs with each heartbeat. Returns the reports.
    fn wait(&mut self, seconds: u64, inputs: impl Fn() -> Vec<Input>) -> Vec<(Finding, Remedy)> {
        let (end, mut reports) = (self.now + Duration::from_secs(seconds), Vec::new());
        while self.now < end {
            self.now = self.now + config().limits.heartbeat;
            for input in inputs().into_iter().chain([Input::Drained]) {
                reports.extend(self.give(input).into_iter().filter_map(|fact| match fact {
                    Fact::Found(found) => Some((found.finding, found.remedy)),
                    _ => None,
                }));
            }
        }
        assert!(reports.iter().all(|(finding, remedy)| finding.remedies().contains(remedy)));
        reports
    }

    fn meet(&mut self, peer: MemberId) {
        self.give(Input::Met(Introduction { peer, birth: 7, standing: None }));
        self.give(Input::Connected { peer, hello: PeerHello::default() });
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
fn a_member_blocked_by_damage_asks_for_a_snapshot_after_two_timeouts_if_it_can_use_one() {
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
        world.node.repairs.set_blocked(world.now, Position::new(2, 1), true);
        world.node.repair_handler().tick(world.now + waited, &mut out);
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

/// A heartbeat from the leader `from`, with commit index 0.
fn heartbeat(from: MemberId, term: u64) -> Input {
    let message = RaftMessage::new(RaftKind::Heartbeat, from, MemberId(1), Term(term));
    Input::Message { from, message: Message::Raft(message) }
}

#[test]
fn a_renamed_member_is_fenced_only_after_it_has_met_a_peer() {
    let mut world = World::renamed();
    world.meet(MemberId(9));
    assert_eq!(world.wait(20, Vec::new), [(Finding::NoLeader, advice::START_OTHERS)]);
    world.meet(PEER);
    let unfenced = [(Finding::NoLeader, advice::RENAME_BACK)];
    assert_eq!(world.wait(5, Vec::new), unfenced, "the peer needs time to dial");
    assert_eq!(world.wait(5, Vec::new), [(Finding::Elsewhere, advice::RENAME_BACK)]);
    assert!(world.node.status().offers_rescue);
    world.meet(MemberId(3));
    assert_eq!(world.wait(1, Vec::new), [(Finding::Elsewhere, advice::UPDATE_URLS)]);
    world.give(Input::Refused { peer: PEER, why: PeerRefusal::Twin });
    assert_eq!(world.wait(1, Vec::new), [(Finding::Elsewhere, advice::STOP_COPY)]);
}

#[test]
fn a_follower_that_catches_up_for_long_reports_no_lack_of_a_leader() {
    let mut world = World::new(Revision(2));
    world.meet(PEER);
    assert_eq!(world.wait(60, || vec![heartbeat(PEER, 2)]), []);
    let leaders_fail = (3..20).flat_map(|term| world.wait(1, || vec![heartbeat(PEER, term)]));
    assert_eq!(Vec::from_iter(leaders_fail), [(Finding::NoLeader, advice::START_OTHERS)]);
}

#[test]
fn the_advice_about_empty_peers_discards_data_only_when_the_majority_is_known() {
    let empty = |peer| {
        let standing = Some(Standing { contents: Some(Contents::Nothing), ..Standing::default() });
        let why = PeerRefusal::OtherHistory;
        vec![Input::Met(Introduction { peer, birth: 7, standing }), Input::Refused { peer, why }]
    };
    let (mut world, third) = (World::new(Revision(2)), MemberId(3));
    assert_eq!(world.wait(5, || empty(PEER)), [(Finding::PeersAreEmpty, advice::START_OTHERS)]);
    let led = world.wait(5, || empty(PEER).into_iter().chain([heartbeat(third, 2)]).collect());
    assert_eq!(led, [(Finding::PeersAreEmpty, advice::REPLACE_PEERS)]);
    let outvoted = world.wait(5, || [PEER, third].into_iter().flat_map(empty).collect());
    assert_eq!(outvoted, [(Finding::PeersAreEmpty, advice::REBUILD)]);
}

#[test]
fn a_voter_counts_as_connected_only_if_messages_travel_both_ways() {
    for (route, expected) in [
        (Route::Usual, "2 of 3 voters are connected"),
        (Route::Shared, "2 of 3 voters are connected"),
        (Route::OnlyOut, "1 of 3 voters are connected; 2 cannot dial this member"),
        (Route::OnlyIn, "1 of 3 voters are connected; this member cannot dial 2"),
    ] {
        let mut world = World::new(Revision(5));
        if route != Route::OnlyIn {
            world.give(Input::Connected { peer: PEER, hello: PeerHello::default() });
        }
        world.give(Input::Routed { peer: PEER, route });
        let seen = (0..1_000).find_map(|_| {
            world.now = world.now + config().limits.heartbeat;
            world.give(Input::Drained).into_iter().find_map(|fact| match fact {
                Fact::Found(found) => Some(found.seen),
                _ => None,
            })
        });
        assert_eq!(seen.as_deref(), Some(expected));
    }
}

#[test]
fn only_a_message_on_a_connection_that_the_peer_dialed_ends_the_suspicion_of_a_clone() {
    for (route, stays) in [(Route::Shared, true), (Route::Usual, false), (Route::OnlyIn, false)] {
        let mut world = World::new(Revision(5));
        world.give(Input::Routed { peer: PEER, route });
        world.give(Input::Refused { peer: MemberId(3), why: PeerRefusal::Twin });
        let message = Message::Repair(Repair::AskState { least: Index(1) });
        world.give(Input::Message { from: PEER, message });
        world.give(Input::Drained);
        assert_eq!(world.node.log_facts().listed_urls.is_some(), stays, "{route:?}");
    }
}
