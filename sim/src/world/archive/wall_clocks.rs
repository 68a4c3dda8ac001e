//! The wall clocks of the members and of the object store.
//!
//! In most seeds each member's clock is a little behind the true time. In some, clocks also jump
//! far ahead and return: one member's clock, or all clocks together with that of the store.
//!
//! Leaves out clocks that jump behind the true time.
//!
//! Worked example: m1 is 200 ms behind, and jumps by a year from second 10 to second 14. At second
//! 12 it shows a year and 11.8 s after the start of the run.

use std::ops::Range;
use std::time::Duration;

use holdfast_archive::time::Time;
use holdfast_core::support::rng::Rng;

use crate::hardware::clock::Moment;

/// The most milliseconds by which a clock is behind.
pub(super) const BEHIND_MAX: u64 = 600;

/// The smallest jump, in milliseconds.
pub(super) const JUMP_MIN: u64 = 2 * 60 * 60 * 1000;

#[derive(Clone, Debug)]
pub(super) struct WallClocks {
    /// The true time at the start of the run.
    pub epoch: Time,
    /// How far each member's clock is behind. Further members reuse the values cyclically.
    behind: [u64; 7],
    pub jump: Option<Jump>,
}

/// A period in which clocks are far ahead.
#[derive(Clone, Debug)]
pub(super) struct Jump {
    pub during: Range<Moment>,
    by: u64,
    /// The only member whose clock jumps. `None`: all clocks jump, also that of the store.
    member: Option<usize>,
}

impl WallClocks {
    /// Draws the clocks of a run whose faults end after `chaos`.
    pub(super) fn new(mut rng: Rng, chaos: Duration) -> WallClocks {
        let most = if rng.chance(70) { BEHIND_MAX } else { 0 };
        let behind = std::array::from_fn(|_| rng.between(0, most));
        let end = Moment(0).after(chaos).0;
        let from = rng.below(end);
        let jump = rng.chance(35).then(|| Jump {
            during: Moment(from)..Moment(rng.between(from, end.min(from + end / 2))),
            by: if rng.chance(50) { JUMP_MIN } else { 365 * Time::DAY },
            member: rng.chance(40).then(|| rng.below(3) as usize),
        });
        WallClocks { epoch: Time(1_000_000_000_000), behind, jump }
    }

    /// Clocks that all show the true time.
    pub(super) fn exact(epoch: Time) -> WallClocks {
        WallClocks { epoch, behind: [0; 7], jump: None }
    }

    /// The true time.
    pub(super) fn at(&self, now: Moment) -> Time {
        Time(self.epoch.0 + now.0 / 1_000_000)
    }

    pub(super) fn of_member(&self, member: usize, now: Moment) -> Time {
        let jump = self.jump.as_ref().filter(|jump| jump.during.contains(&now));
        let jump = jump.filter(|jump| jump.member.is_none_or(|only| only == member));
        let behind = self.behind[member % self.behind.len()];
        Time(self.at(now).0 - behind + jump.map_or(0, |jump| jump.by))
    }

    /// The time on the store's clock at a true time.
    pub(crate) fn of_store(&self, time: Time) -> Time {
        let jump = self.jump.as_ref().filter(|jump| jump.member.is_none());
        let is_on =
            |jump: &&Jump| (self.at(jump.during.start)..self.at(jump.during.end)).contains(&time);
        Time(time.0 + jump.filter(is_on).map_or(0, |jump| jump.by))
    }
}
