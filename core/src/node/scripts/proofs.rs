//! Table-driven tests for the comparison of logs by their fingerprints (`fencing/proofs.rs`).
//!
//! n1 has the log 1@1 2@2 3@2. As the leader it has committed all of it, and as a follower 2@2.

use std::num::NonZeroU64;

use super::{OWN, leader, raft, take_entries};
use crate::entry::{Entry, EntryKind};
use crate::fencing::lineage::{Lineage, Point, Proof};
use crate::fencing::proofs::Relation::{self, Agrees, Conflicts, Contradicts};
use crate::id::{Index, MemberId, Position, Term};
use crate::message::{RaftKind, RaftMessage};
use crate::raft::Raft;

/// Three fingerprints: the one that n1's entries have, a different one, and an unknown one.
const SAME: u64 = 7;
const OTHER: u64 = 8;
const UNKNOWN: u64 = 0;

fn point(index: u64, term: u64, fingerprint: u64) -> Point {
    Point { at: Position::new(index, term), fingerprint: NonZeroU64::new(fingerprint) }
}

fn message(kind: RaftKind, term: u64) -> RaftMessage {
    RaftMessage::new(kind, MemberId(2), OWN, Term(term))
}

fn leader_and_follower() -> [Raft; 2] {
    let (mut leader, mut follower) = (leader(3), raft(3));
    assert!(leader.propose("x".into()));
    let entry =
        |index| Entry { at: Position::new(index, 2), kind: EntryKind::Normal, data: "x".into() };
    let (log, entries, commit) = (Position::new(1, 1), vec![entry(2), entry(3)], Index(2));
    follower.receive(RaftMessage { log, entries, commit, ..message(RaftKind::Append, 2) });
    [leader, follower].map(|mut raft| {
        take_entries(&mut raft);
        let points = vec![point(1, 1, SAME), point(2, 2, SAME), point(3, 2, SAME)];
        raft.set_lineage(Lineage::of(points), Index(3));
        raft
    })
}

#[test]
fn logs_contradict_if_an_uncommitted_entry_forks_or_the_leader_of_its_term_lacks_it() {
    let members = leader_and_follower();
    for (entry, expected) in [
        (point(3, 2, SAME), [Agrees; 2]),
        (point(3, 2, UNKNOWN), [Agrees; 2]),
        (point(3, 2, OTHER), [Contradicts(Index(3)); 2]),
        (point(1, 1, OTHER), [Contradicts(Index(1)); 2]),
        (point(1, 2, UNKNOWN), [Contradicts(Index(1)), Agrees]),
        (point(4, 2, SAME), [Contradicts(Index(4)), Agrees]),
        (point(3, 1, OTHER), [Agrees; 2]),
        (point(4, 1, OTHER), [Agrees; 2]),
        (point(4, 3, OTHER), [Agrees; 2]),
    ] {
        let proof = Some(Proof { committed: Point::default(), entry });
        let received = RaftMessage { proof, ..message(RaftKind::RequestVote, 4) };
        assert_eq!(
            members.each_ref().map(|it| Relation::of_message(it, &received)),
            expected,
            "{entry:?}"
        );
    }
}

#[test]
fn a_peer_with_a_different_committed_entry_does_not_count_for_a_quorum() {
    let members = leader_and_follower();
    let answer = |term| message(RaftKind::HeartbeatResponse, term);
    let vote = |reject| RaftMessage { reject, ..message(RaftKind::RequestVoteResponse, 2) };
    for (committed, sent, expected) in [
        (point(3, 2, SAME), vote(false), [Agrees; 2]),
        (point(3, 2, OTHER), answer(2), [Contradicts(Index(3)); 2]),
        (point(2, 1, OTHER), answer(2), [Contradicts(Index(2)); 2]),
        (point(3, 1, OTHER), vote(false), [Contradicts(Index(3)), Conflicts]),
        (point(4, 2, SAME), answer(2), [Contradicts(Index(4)), Agrees]),
        (point(4, 1, OTHER), answer(2), [Conflicts, Agrees]),
        (point(4, 3, OTHER), answer(3), [Agrees; 2]),
        (point(4, 1, OTHER), vote(false), [Conflicts; 2]),
        (point(4, 1, OTHER), vote(true), [Agrees; 2]),
        (point(4, 1, OTHER), message(RaftKind::RequestPreVoteResponse, 3), [Conflicts; 2]),
    ] {
        let proof = Some(Proof { committed, entry: Point::default() });
        let received = RaftMessage { proof, ..sent };
        assert_eq!(
            members.each_ref().map(|it| Relation::of_message(it, &received)),
            expected,
            "{received:?}"
        );
    }
}

#[test]
fn an_acknowledgement_beyond_the_leaders_log_contradicts_it_even_without_fingerprints() {
    let members = leader_and_follower();
    for (index, term, reject, for_leader) in [
        (3, 2, false, Agrees),
        (4, 2, false, Contradicts(Index(4))),
        (4, 2, true, Agrees),
        (4, 1, false, Agrees),
    ] {
        let log = Position::new(index, 0);
        let received = RaftMessage { log, reject, ..message(RaftKind::AppendResponse, term) };
        let relations = members.each_ref().map(|it| Relation::of_message(it, &received));
        assert_eq!(relations, [for_leader, Agrees], "{received:?}");
    }
}
