//! Records up to which time the archive is complete while the cluster is idle.
//!
//! Laws:
//!  1. The leader reads its clock first, and asks for a read index afterwards. So a leader that was
//!     replaced without noticing it records nothing.
//!  2. A record is written only when the archive has every entry up to that read index.
//!  3. A record replaces all other records of its timeline. While these cannot be removed, new
//!     records are written less often.
//!
//! Worked example: the last put is archived at 10:00:00. A record follows every two seconds. From
//! 10:01:20 on, a record follows every ten seconds.

use holdfast_core::time::Instant;

use super::{Archiver, Order, Pace, Question, Seen, UnderWay};
use crate::inventory::Object;
use crate::name::{Content, Moment, Name};
use crate::time::Time;

/// If the archive has more completion records than this, their removal is failing (law 3).
const STORED_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Completion {
    claim: Option<Claim>,
    /// The records that the archive has, as far as the member knows.
    stored: Vec<Name>,
    /// When the last log object was written.
    idle_since: Instant,
    next: Instant,
    /// Whether a record is wanted, and the clock has not been read for it yet.
    is_wanted: bool,
}

/// A reading of the wall clock that is to become a completion record.
#[derive(Clone, Copy, Debug)]
struct Claim {
    time: Time,
    /// Whether the member has applied its log up to a read index that it requested after the reading.
    is_confirmed: bool,
}

impl Completion {
    /// Asks for a completion record whose time is not earlier than now.
    pub(super) fn renew(&mut self) {
        self.is_wanted = true;
    }

    /// Whether the archive has the completion record that `renew` has asked for.
    pub(super) fn is_renewed(&self) -> bool {
        !self.is_wanted && self.claim.is_none()
    }

    /// Postpones the next record after a log object was written. That object's entries already show
    /// up to which time the archive is complete.
    pub(super) fn postpone(&mut self, now: Instant, pace: &Pace) {
        (self.idle_since, self.next) = (now, now + pace.pause);
    }

    pub(super) fn set_stored(&mut self, records: &[Object]) {
        self.stored = records.iter().map(|record| record.name).collect();
    }
}

impl Archiver {
    /// Takes the answer to [`Question::ReadIndex`].
    pub fn confirmed(&mut self) {
        if let Some(claim) = &mut self.completion.claim {
            claim.is_confirmed = true;
        }
        if self.failures == 0 {
            self.next = Instant::default();
        }
    }

    /// Orders a record for a confirmed clock reading, or takes a new reading if one is due.
    pub(super) fn complete(&mut self, seen: &Seen) -> Option<Order> {
        let is_idle = self.has_base() && self.archived.at == seen.applied;
        let completion = &mut self.completion;
        match completion.claim {
            Some(Claim { is_confirmed: false, .. }) => None,
            Some(Claim { time, .. }) if is_idle => {
                let end = Moment { at: seen.applied, revision: seen.revision, time };
                let name = self.name(Content::Complete(end));
                let others = self.completion.stored.iter().filter(|other| **other != name);
                let replaces = others.copied().collect();
                self.under_way = Some(UnderWay::Complete(name));
                Some(Order::Complete { name, replaces })
            }
            Some(_) => {
                // The reading is dropped, because the next log object will show a later time anyway.
                (completion.claim, completion.is_wanted) = (None, self.stop.is_some());
                None
            }
            None => {
                if self.leads && is_idle && (completion.is_wanted || seen.now >= completion.next) {
                    completion.claim = Some(Claim { time: seen.time, is_confirmed: false });
                    completion.is_wanted = false;
                    self.questions.push(Question::ReadIndex);
                }
                None
            }
        }
    }

    pub(super) fn completed(&mut self, now: Instant, name: Name) {
        let (completion, pace) = (&mut self.completion, &self.pace);
        // Each record costs two requests, so a cluster that stays idle writes fewer.
        let pause = (now.since(completion.idle_since) / 8).clamp(pace.pause, pace.pause * 5);
        let pause = if completion.stored.len() > STORED_MAX { pace.clean } else { pause };
        (completion.claim, completion.next) = (None, now + pause);
        completion.stored = vec![name];
    }
}
