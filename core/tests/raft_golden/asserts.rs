//! Tests of consensus that need assertions, in the simulated cluster of the golden scripts.

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Op, Put};
use holdfast_core::api::response::{Body, Response};
use holdfast_core::api::status::{Role, Status};
use holdfast_core::entry::{Entry, EntryKind};
use holdfast_core::id::{LeaseId, MemberId, Position, Revision, Term};
use holdfast_core::limits::Limits;
use holdfast_core::machine;
use holdfast_core::message::{Message, RaftKind, RaftMessage};
use holdfast_core::node::input::Input;
use holdfast_core::store::View;

use super::world::World;

struct Cluster(World);

impl Cluster {
    fn new(members: u64) -> Cluster {
        let mut world = World::new(members, 0, Limits::default(), false);
        world.run(Duration::from_secs(5));
        Cluster(world)
    }

    fn status(&self, id: MemberId) -> Status {
        let slot = &self.0.slots[&id];
        slot.node.as_ref().expect("nobody crashes here").status()
    }

    /// A member is isolated when its links to all others are cut.
    fn is_isolated(&self, id: MemberId) -> bool {
        let others = self.0.others(id);
        !others.is_empty() && others.iter().all(|other| self.0.is_cut(id, *other))
    }

    fn leader(&self) -> MemberId {
        let all = self.0.slots.keys().copied();
        let leads = |id: &MemberId| self.status(*id).role == Role::Leader && !self.is_isolated(*id);
        let leaders: Vec<MemberId> = all.filter(leads).collect();
        assert_eq!(leaders.len(), 1, "one leader: {leaders:?}");
        leaders[0]
    }

    fn follower(&self) -> MemberId {
        let others = self.0.others(self.leader());
        others.into_iter().find(|id| !self.is_isolated(*id)).expect("a cluster of several")
    }

    fn ask(&mut self, member: MemberId, ask: Ask) -> Result<Response, Rejection> {
        let id = self.0.ask(member, vec![ask])[0];
        for _ in 0..80 {
            if let Some(at) = self.0.answers.iter().position(|(answered, _)| *answered == id) {
                return self.0.answers.remove(at).1;
            }
            self.0.run(Duration::from_millis(100));
        }
        panic!("{id} was never answered");
    }

    fn put(&mut self, member: MemberId, key: &'static str) -> Result<Response, Rejection> {
        let put = Put { key: key.into(), value: "v".into(), ..Put::default() };
        self.ask(member, Ask::Propose(Op::Put(put)))
    }
}

#[test]
fn a_lone_member_leads_and_answers() {
    let mut cluster = Cluster::new(1);
    let response = cluster.put(MemberId(1), "a").expect("a lone member can put");
    assert_eq!(response.revision, Revision(2));
    assert!(cluster.ask(MemberId(1), Ask::ReadIndex).is_ok());
}

#[test]
fn a_member_that_is_about_to_stop_saves_what_a_start_would_have_to_replay() {
    let mut cluster = Cluster::new(1);
    let member = MemberId(1);
    cluster.put(member, "a").expect("a lone member can put");
    let put = cluster.status(member).commit;
    assert!(!cluster.status(member).has_saved(put));
    cluster.ask(member, Ask::TransferLeadership).expect("it is asked");
    cluster.0.run(Duration::from_secs(1));
    let saved = cluster.status(member);
    assert!(saved.has_saved(put) && saved.unsaved_bytes == 0, "{saved:?}");
}

#[test]
fn a_followers_put_is_applied_everywhere_and_read_anywhere() {
    let mut cluster = Cluster::new(3);
    let follower = cluster.follower();
    assert!(cluster.put(follower, "a").is_ok());
    assert!(cluster.ask(follower, Ask::ReadIndex).is_ok());
    cluster.0.run(Duration::from_secs(1));
    for slot in cluster.0.slots.values() {
        assert_eq!(slot.store.mark().revision, Revision(2));
    }
}

#[test]
fn an_isolated_leader_confirms_no_read_and_its_successor_takes_writes() {
    let mut cluster = Cluster::new(3);
    let old = cluster.leader();
    cluster.0.isolate(old);
    cluster.0.run(Duration::from_secs(5));
    let new = cluster.leader();
    assert_ne!(new, old);
    assert!(cluster.put(new, "a").is_ok());
    let stale = cluster.ask(old, Ask::ReadIndex);
    assert!(stale.is_err(), "{stale:?}");
    cluster.0.heal();
    cluster.0.run(Duration::from_secs(2));
    assert!(cluster.ask(old, Ask::ReadIndex).is_ok());
    assert_eq!(cluster.0.slots[&old].store.mark().revision, Revision(2));
}

#[test]
fn a_lease_is_renewed_through_a_follower_and_expires_without_renewal() {
    let mut cluster = Cluster::new(3);
    let follower = cluster.follower();
    let id = LeaseId(77);
    let grant = cluster.ask(follower, Ask::Propose(Op::LeaseGrant { id, ttl: 3 }));
    assert!(grant.is_ok());
    for _ in 0..5 {
        cluster.0.run(Duration::from_secs(2));
        let renewed = cluster.ask(follower, Ask::LeaseKeepAlive { id }).expect("it lives");
        assert_eq!(renewed.body, Body::LeaseKeepAlive { ttl: 3 });
    }
    cluster.0.run(Duration::from_secs(5));
    let gone = cluster.ask(follower, Ask::LeaseKeepAlive { id }).expect("an answer, not an error");
    assert_eq!(gone.body, Body::LeaseKeepAlive { ttl: 0 });
    assert!(machine::leases(&cluster.0.slots[&follower].store).is_empty());
}

#[test]
fn a_message_with_a_forged_sender_is_ignored() {
    let mut cluster = Cluster::new(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let term = cluster.status(leader).term;
    let forged = RaftMessage::new(RaftKind::Heartbeat, leader, follower, Term(term.0 + 100));
    cluster.0.give(follower, Input::Message { from: follower, message: Message::Raft(forged) });
    cluster.0.run(Duration::from_secs(1));
    assert_eq!(cluster.status(leader).term, term);
}

/// A member that names no leader ends the streams that require one. So their clients move to the
/// remaining member.
#[test]
fn a_removed_member_that_only_waits_to_vote_names_no_leader() {
    let mut cluster = Cluster::new(2);
    cluster.0.run(Duration::from_secs(6));
    let (leader, id) = (cluster.leader(), cluster.follower());
    cluster.ask(leader, Ask::Propose(Op::Member(MemberChange::Remove { id }))).expect("it leaves");
    assert_eq!(cluster.status(id).leader, Some(leader));
    cluster.0.run(Duration::from_secs(4));
    assert_eq!(cluster.status(id).leader, None);
}

/// Puts a message from a peer into the receiver's inbox.
fn tell(world: &mut World, message: RaftMessage) {
    let (from, to) = (message.from, message.to);
    world.give(to, Input::Message { from, message: Message::Raft(message) });
}

#[test]
fn a_duplicate_read_index_request_confirms_no_later_reads() {
    let mut cluster = Cluster::new(3);
    let old = cluster.leader();
    let [asker, other] = cluster.0.others(old)[..] else { panic!("there are three members") };
    let term = cluster.status(old).term;
    let context: Vec<u8> = [asker.0, 1, 999].iter().flat_map(|part| part.to_be_bytes()).collect();
    let context = Bytes::from(context);
    let at = Position::default();
    let ask = RaftMessage {
        entries: vec![Entry { at, kind: EntryKind::Normal, data: context.clone() }],
        ..RaftMessage::new(RaftKind::ReadIndex, asker, old, Term(0))
    };
    tell(&mut cluster.0, ask.clone());
    cluster.0.run_until_idle();
    cluster.0.isolate(old);
    let read = cluster.0.ask(old, vec![Ask::ReadIndex])[0];
    tell(&mut cluster.0, ask);
    // A late answer to the first round: it was sent before the read arrived.
    let late = RaftMessage::new(RaftKind::HeartbeatResponse, other, old, term);
    tell(&mut cluster.0, RaftMessage { context, ..late });
    cluster.0.run_until_idle();
    let answered = cluster.0.answers.iter().any(|(id, _)| *id == read);
    assert!(!answered, "nobody has confirmed since the read came that {old} still leads");
}

#[test]
fn a_snapshot_is_shipped_in_the_term_that_its_sender_led() {
    let limits = Limits { checkpoint_entries: 3, catchup_entries: 1, ..Limits::default() };
    let mut cluster = Cluster(World::new(3, 0, limits, false));
    cluster.0.run(Duration::from_secs(5));
    let leader = cluster.leader();
    let [behind, other] = cluster.0.others(leader)[..] else { panic!("there are three members") };
    let term = cluster.status(leader).term;
    cluster.0.isolate(behind);
    for key in ["a", "b", "c", "d", "e"] {
        cluster.put(leader, key).expect("two of three are enough");
    }
    cluster.0.heal();
    cluster.0.slots.get_mut(&leader).expect("it is a member").disk.hold_ship = true;
    // Two messages arrive before the leader's next turn. The first makes it send a snapshot, the
    // second deposes it. The world asserts that the sender of a snapshot has led in the snapshot's
    // term.
    tell(&mut cluster.0, RaftMessage::new(RaftKind::HeartbeatResponse, behind, leader, term));
    let later = Term(term.0 + 1);
    tell(&mut cluster.0, RaftMessage::new(RaftKind::AppendResponse, other, leader, later));
    cluster.0.run_until_idle();
    assert_eq!(cluster.status(leader).role, Role::Follower);
    let ships = &cluster.0.slots[&leader].disk.held_ships;
    assert_eq!(ships.iter().map(|ship| ship.term).collect::<Vec<_>>(), [term]);
}
