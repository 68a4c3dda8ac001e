//! Divides the reading of an archive into stages. Each stage restores one snapshot, and applies a part of the log.
//!
//! A stage ends at a gap. It also ends at a snapshot with fewer bytes than the log before it. Continuing from that
//! snapshot drops the deleted keys and the old values, and costs less than the log did.
//!
//! Worked example: a store of 1 GB has a snapshot for each day, and 300 MB of log a day. A stage has four days.

use holdfast_archive::inventory::{Inventory, Object, Plan};
use holdfast_archive::time::Time;

/// A log below this size is not worth another snapshot.
const LOG_BYTES_MIN: u64 = 64 << 20;

pub(super) struct Stage<'a> {
    pub plan: Plan,
    /// The snapshot of the next stage. This stage applies no entry after it.
    pub following: Option<&'a Object>,
    /// Whether this stage has all wanted changes.
    pub is_last: bool,
}

impl<'a> Stage<'a> {
    /// The stage that begins with `base`, if the changes up to the time `until` are wanted.
    pub(super) fn of(inventory: &'a Inventory, base: &Object, until: Time) -> Stage<'a> {
        let logs = inventory.between(base, None).logs;
        let end = logs.last().unwrap_or(base).name.end().at;
        let ends_stage = |later: &&Object| {
            let at = later.name.end().at;
            let passed = logs.iter().take_while(|log| log.name.end().at <= at);
            at > end || passed.map(|log| log.bytes).sum::<u64>() > later.bytes.max(LOG_BYTES_MIN)
        };
        let following = inventory.bases().iter().find(ends_stage);
        let mut plan = inventory.between(base, following);
        let is_late = |object: &Object| object.name.end().time > until;
        let is_last = plan.logs.last().is_some_and(is_late) && following.is_none_or(is_late);
        // The first late object may begin in time. Earlier ones only look late, if a clock was ahead.
        let in_time = plan.logs.iter().rposition(|log| !is_late(log));
        plan.logs.truncate(in_time.map_or(1, |at| at + 2));
        Stage { plan, following, is_last }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_archive::name::{Content, Moment, Name, Timeline};
    use holdfast_core::id::{Index, Position, Revision};

    use super::*;

    /// An entry's index is also its revision and its time.
    fn moment(index: u64) -> Moment {
        Moment { at: Position::new(index, 1), revision: Revision(index as i64), time: Time(index) }
    }

    #[test]
    fn a_stage_ends_at_a_smaller_snapshot_or_at_the_wanted_time() {
        let bases = [10, 25, 35].map(|index| Content::Base(moment(index)));
        let logs =
            [20, 30, 40].map(|last| Content::Log { first: Index(last - 9), end: moment(last) });
        let inventory = Inventory::new(bases.into_iter().chain(logs).map(|content| Object {
            name: Name { timeline: Timeline::FIRST, content },
            bytes: LOG_BYTES_MIN,
            written: Time(0),
        }));
        let stage = |until| {
            let stage = Stage::of(&inventory, &inventory.bases()[0], Time(until));
            assert_eq!(stage.following, inventory.bases().last());
            (stage.plan.logs.len(), stage.is_last)
        };
        assert_eq!([15, 22, 99].map(stage), [(1, true), (2, true), (3, false)]);
        assert_eq!(stage(37), (3, false), "the entries 36 and 37 belong to the next stage");
    }
}
