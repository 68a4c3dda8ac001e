//! Decides from their content whether the objects of a timeline continue each other.
//!
//! A disk that is rolled back uses indexes and terms a second time, so those prove nothing. But an
//! entry with commands has its leader's clock and the random id of a process, and so occurs in one
//! history only. The *anchor* of a state is its last entry with commands.
//!
//! Laws:
//!  1. A log object continues a state only if both have the same anchor. A log object shows its
//!     anchor by its link field, or by the entries that it shares with the state.
//!  2. The name of a snapshot has the time of its anchor.
//!  3. A log object of format 1 has no link. But each process publishes its attributes before it serves
//!     clients. So a write by a new process without that entry shows that entries are missing.
//!
//! Worked example: entry 9 has the time 10:00. After a rollback, another entry 9 of the same term
//! has 10:05. The log object from entry 10 on links to 10:05, and does not continue the first entry 9.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::api::request::Op;
use holdfast_core::entry::Entry;
use holdfast_core::entry::command::Command;
use holdfast_core::id::{Incarnation, Index, MemberId};
use holdfast_core::takeover::Release;

use crate::log_object::{Anchor, Link, LogObject};
use crate::name::Moment;

/// Identifies the process that has proposed a command. The commands of etcd name only its release.
type Process = (Incarnation, Option<Release>);

/// Checks the entries that a restore applies to a snapshot.
#[derive(Debug)]
pub struct Chain {
    base: Moment,
    anchor: Option<Anchor>,
    /// The number of log objects that were joined without a link that proves their continuity (law 3).
    doubts: u64,
    /// For each member: its known processes, and the value of `doubts` at the member's last command.
    processes: BTreeMap<MemberId, (BTreeSet<Process>, u64)>,
}

impl Chain {
    /// Begins after the snapshot of this moment.
    pub fn new(base: Moment) -> Chain {
        Chain { base, anchor: None, doubts: 0, processes: BTreeMap::new() }
    }

    /// Continues the chain, which ends at index `last`, with `log_object`. Returns false if the log
    /// object belongs to another history.
    pub fn joins(&mut self, log_object: &LogObject, last: Index) -> bool {
        let known = log_object.entries.iter().rev().filter(|dated| dated.entry.at.index <= last);
        let linked = if let Link::To(anchor) = log_object.link { Some(anchor) } else { None };
        let theirs = known.filter_map(|dated| Anchor::of(&dated.entry)).next().or(linked);
        let ours = self.anchor;
        self.anchor = theirs.or(ours);
        match (ours, theirs) {
            (Some(ours), Some(theirs)) => ours == theirs,
            // Skip the time check: some writers of format 1 dated a snapshot by their own clock.
            _ if log_object.link == Link::Absent => {
                self.doubts += 1;
                true
            }
            (None, Some(Anchor { index, time: Some(time), .. })) => {
                index != self.base.at.index || time == self.base.time
            }
            _ => true,
        }
    }

    pub fn push(&mut self, entry: &Entry) {
        self.anchor = Anchor::of(entry).or(self.anchor);
    }

    /// Takes the next command. Returns whether it may belong to this history (law 3).
    pub fn admits(&mut self, command: &Command) -> bool {
        let is_write = matches!(command.op, Op::Put(_) | Op::DeleteRange(_) | Op::Txn(_));
        if !is_write && !matches!(command.op, Op::Publish { .. }) {
            return true;
        }
        let first = (BTreeSet::new(), self.doubts);
        let (known, doubts) = self.processes.entry(command.id.member).or_insert(first);
        let is_new = known.insert((command.id.incarnation, command.etcd));
        let is_doubtful = std::mem::replace(doubts, self.doubts) < self.doubts;
        !(is_write && is_new && is_doubtful)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::entry::{EntryKind, codec};
    use holdfast_core::id::{ClusterId, Position};

    use super::*;
    use crate::log_object::Dated;
    use crate::time::Time;

    fn entry(index: u64, time: u64) -> Entry {
        let data = codec::with_time(&codec::encode_entry(&[]), time);
        Entry { at: Position::new(index, 1), kind: EntryKind::Normal, data }
    }

    fn log_object(link: Link, entries: &[Entry]) -> LogObject {
        let before = Position::new(entries[0].at.index.0 - 1, 1);
        let dated = |entry: &Entry| Dated::new(entry.clone(), None, Time(0));
        LogObject {
            cluster: ClusterId(1),
            before,
            link,
            entries: entries.iter().map(dated).collect(),
        }
    }

    #[test]
    fn a_log_object_continues_only_the_entry_and_the_snapshot_of_its_history() {
        let after_snapshot = |index, time| {
            Chain::new(Moment {
                at: Position::new(index, 1),
                time: Time(time),
                ..Moment::default()
            })
        };
        for (time, is_same) in [(1000, true), (1005, false)] {
            let link = Link::To(Anchor::of(&entry(9, time)).expect("it has commands"));
            let linked = log_object(link, &[entry(10, 1010)]);
            assert_eq!(after_snapshot(9, 1000).joins(&linked, Index(9)), is_same);
            for next in [linked, log_object(Link::Absent, &[entry(9, time), entry(10, 1010)])] {
                let mut chain = after_snapshot(8, 900);
                chain.push(&entry(9, 1000));
                assert_eq!(chain.joins(&next, Index(9)), is_same, "{next:?}");
            }
        }
    }
}
