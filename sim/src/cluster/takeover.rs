//! The hooks that common simulator code needs for etcd members. `world/takeover.rs` runs these members.
//!
//! The code for faults and peers imports this file, and `world` imports that code. So this file
//! cannot be in `world/takeover`.

use std::time::Duration;

use holdfast_core::api::status::Status;
use holdfast_core::entry::Entry;
use holdfast_core::message::Message;

use super::Cluster;
use super::slot::Slot;

/// The work that an event leaves for the take-over.
#[expect(clippy::large_enum_variant, reason = "nearly all of them are messages")]
pub(crate) enum TakeoverWork {
    /// A member of Holdfast has sent a message to an etcd.
    Sent { from: usize, to: usize, message: Message },
    /// This entry was added to the committed log.
    Committed(Entry),
    /// A fault ends the process of an etcd.
    Crash { member: usize, lasts: Duration },
}

impl Slot {
    /// The status of a running member of either kind.
    pub(crate) fn status(&self) -> Option<Status> {
        self.process.as_ref().map(|process| process.driver.output.status).or(self.etcd_status)
    }
}

impl Cluster {
    /// Queues work for the take-over. Has no effect in other runs.
    pub(crate) fn leave_for_takeover(&mut self, work: impl FnOnce() -> TakeoverWork) {
        if let Some(waiting) = &mut self.takeover {
            waiting.push_back(work());
        }
    }

    /// Maps any number to a current member. A take-over replaces the members with the first numbers.
    pub(crate) fn present(&self, number: usize) -> usize {
        self.among(number, |slot| slot.started && !slot.over)
    }

    /// The member that a watching client uses. The simulated etcd serves no watches.
    pub(crate) fn for_watches(&self, wanted: usize) -> usize {
        let serves = |slot: &Slot| slot.process.as_ref().is_some_and(|it| !it.is_learner());
        self.in_use(self.among(wanted, serves))
    }

    fn among(&self, number: usize, fits: impl Fn(&Slot) -> bool) -> usize {
        let mut fitting = self.iter().filter(|slot| self.takeover.is_some() && fits(slot)).cycle();
        fitting.nth(number).map_or(number, |slot| slot.number)
    }
}
