//! Drops messages from peers that would make the crate `raft` panic.
//!
//! The crate panics at messages that its own code never sends, because it takes them for a bug.
//! Raft tolerates lost messages, so these can be dropped.
//!
//! Leaves out two checks. The codec for messages between members checks that the entries of an
//! Append are consecutive and that their terms do not decrease. [`crate::node`] decides whose
//! proposals count.
//!
//! Laws: a message that passes
//!  1. has a term, except Propose and ReadIndex, which have none;
//!  2. has all indexes and terms below 2^62;
//!  3. names no index beyond the end of this log as committed (a heartbeat) or as confirmed (an
//!     acknowledgement);
//!  4. has exactly one entry if it is about a read index, at least one if it is a proposal;
//!  5. if it is an Append, has only entries with terms from 1 up to the leader's. The same holds for the
//!     entry before them, if there is one: the crate uses term 0 for every entry that a log does not have;
//!  6. asks for no snapshot, which is the leader's decision, and has no priority in elections;
//!  7. if it is a heartbeat, names no entry of a later term than its own;
//!  8. if it is an announcement, names an entry of its own term.
//!
//! Worked example: two heartbeats are dropped. One has term 0. The other one commits entry 9, but
//! this log ends at 8.

use crate::id::Index;
use crate::message::{Extension, RaftKind, RaftMessage};

/// No term or index gets this large: a million entries a second would take 146,000 years.
const NUMBERS_END: u64 = 1 << 62;

/// Whether a message is safe to pass to the crate. `last` is the end of this member's log.
pub(super) fn is_sound(message: &RaftMessage, last: Index) -> bool {
    let is_within = match message.kind {
        RaftKind::Heartbeat => message.commit <= last,
        RaftKind::AppendResponse => message.reject || message.log.index <= last,
        _ => true,
    };
    is_within && is_possible(message)
}

/// Whether a correct member could have sent a message. If not, the message is evidence against its
/// sender (`fencing/proofs.rs`). Skips law 3 (indexes within this log), which a delay or a loss of
/// entries can break.
pub(crate) fn is_possible(message: &RaftMessage) -> bool {
    let said = match message.kind {
        RaftKind::Heartbeat => message.lost_entry().is_none_or(|lost| lost.term <= message.term),
        RaftKind::Append => attaches(message),
        RaftKind::Durable => message.log.term == message.term,
        RaftKind::ReadIndex | RaftKind::ReadIndexResponse => message.entries.len() == 1,
        RaftKind::Propose => !message.entries.is_empty(),
        _ => true,
    };
    said && (message.term.0 == 0) == message.kind.is_forwarded()
        && message.request_snapshot.0 == 0
        && message.priority == 0
        && numbers(message).all(|number| number < NUMBERS_END)
}

/// Whether an Append names only terms from 1 up to its leader's (law 5).
fn attaches(message: &RaftMessage) -> bool {
    let terms = 1..=message.term.0;
    (message.log.index.0 == 0 && message.log.term.0 == 0 || terms.contains(&message.log.term.0))
        && message.entries.iter().all(|entry| terms.contains(&entry.at.term.0))
}

fn numbers(message: &RaftMessage) -> impl Iterator<Item = u64> {
    let RaftMessage { term, log, commit, commit_term, reject_hint, .. } = message;
    let own = [term.0, log.index.0, log.term.0, commit.0, commit_term.0, reject_hint.0];
    let added = match message.extension.as_deref() {
        Some(Extension::LostEntry(at)) => [at.index.0, at.term.0],
        Some(Extension::SenderTerm(term)) => [term.0, 0],
        None => [0, 0],
    };
    own.into_iter()
        .chain(added)
        .chain(message.entries.iter().flat_map(|entry| [entry.at.index.0, entry.at.term.0]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{Entry, EntryKind};
    use crate::id::{MemberId, Position, Term};

    fn message(kind: RaftKind) -> RaftMessage {
        RaftMessage::new(kind, MemberId(2), MemberId(1), Term(3))
    }

    fn entry(index: u64, term: u64) -> Entry {
        Entry { at: Position::new(index, term), kind: EntryKind::Normal, data: "x".into() }
    }

    #[test]
    fn validation_drops_messages_that_no_correct_member_sends() {
        let last = Index(8);
        let append = RaftMessage {
            log: Position::new(8, 2),
            entries: vec![entry(9, 3)],
            ..message(RaftKind::Append)
        };
        let heartbeat = RaftMessage { commit: Index(8), ..message(RaftKind::Heartbeat) };
        let read = RaftMessage {
            term: Term(0),
            entries: vec![entry(0, 0)],
            ..message(RaftKind::ReadIndex)
        };
        for good in [&append, &heartbeat, &read] {
            assert!(is_sound(good, last), "{good:?}");
        }
        let lost = |index, term| Some(Box::new(Extension::LostEntry(Position::new(index, term))));
        for (law, bad) in [
            (1, RaftMessage { term: Term(0), ..heartbeat.clone() }),
            (1, RaftMessage { term: Term(3), ..read.clone() }),
            (2, RaftMessage { term: Term(NUMBERS_END), ..heartbeat.clone() }),
            (2, RaftMessage { extension: lost(NUMBERS_END, 3), ..heartbeat.clone() }),
            (3, RaftMessage { commit: Index(9), ..heartbeat.clone() }),
            (3, RaftMessage { log: Position::new(9, 3), ..message(RaftKind::AppendResponse) }),
            (4, RaftMessage { entries: Vec::new(), ..read }),
            (4, RaftMessage { term: Term(0), ..message(RaftKind::Propose) }),
            (5, RaftMessage { entries: vec![entry(9, 0)], ..append.clone() }),
            (5, RaftMessage { entries: vec![entry(9, 4)], ..append.clone() }),
            (5, RaftMessage { log: Position::new(8, 0), ..append }),
            (6, RaftMessage { priority: 1, ..heartbeat.clone() }),
            (6, RaftMessage { request_snapshot: Index(1), ..heartbeat.clone() }),
            (8, RaftMessage { log: Position::new(8, 2), ..message(RaftKind::Durable) }),
            (7, RaftMessage { extension: lost(8, 4), ..heartbeat }),
        ] {
            assert!(!is_sound(&bad, last), "law {law}: {bad:?}");
        }
    }
}
