//! Decides when to compact automatically (`--auto-compaction-mode`), by etcd's two rules.
//!
//! Every member keeps samples, but only the leader compacts. Leaves out proposing the compaction.
//!
//! Laws, of the periodic rule with a period p:
//!  1. The revision is sampled every tenth of min(p, 1 h). The oldest sample used is one such
//!     interval older than p.
//!  2. The first compaction comes after p, and later ones every min(p, 1 h). Each goes to the
//!     oldest sample.
//!  3. A failed compaction is repeated at the next sample. It counts as done if somebody else has
//!     compacted.
//!
//! Law of the revision rule, which keeps n revisions: every five minutes it compacts to the current
//! revision minus n.
//!
//! Worked example with a period of 10 h: there is a sample every 6 minutes, and 101 of them are
//! kept. The first compaction comes after 10 h, to the revision of the start, and the next one an
//! hour later.

use std::collections::VecDeque;
use std::time::Duration;

use crate::id::Revision;
use crate::time::Instant;

/// How many old revisions are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// The revisions of this duration, which is not zero.
    Periodic(Duration),
    /// This number of revisions, at least 1.
    Revisions(i64),
}

#[derive(Clone, Debug)]
pub struct Compactor {
    rule: AutoCompaction,
    samples: VecDeque<Revision>,
    next: Instant,
    last_success: Instant,
    /// The revision of the last successful compaction.
    last: Revision,
    /// Whether the first compaction of the periodic rule has begun.
    warm: bool,
    /// A compaction that was requested, and whose outcome is not known yet.
    asked: Option<Revision>,
}

impl Compactor {
    /// Starts sampling revisions. `revision` is the store's current one.
    pub fn new(rule: AutoCompaction, now: Instant, revision: Revision) -> Compactor {
        Compactor {
            rule,
            samples: VecDeque::from([revision]),
            next: now + pause(rule),
            last_success: now,
            last: Revision(0),
            warm: false,
            asked: None,
        }
    }

    pub fn deadline(&self) -> Instant {
        self.next
    }

    /// The revision to compact to, if it is time and this member leads. The caller reports the
    /// outcome to [`Compactor::done`].
    pub fn due(&mut self, now: Instant, revision: Revision, leads: bool) -> Option<Revision> {
        if now < self.next {
            return None;
        }
        self.next = now + pause(self.rule);
        let target = match self.rule {
            AutoCompaction::Periodic(period) => {
                let oldest = self.samples.front().copied();
                self.samples.push_back(revision);
                if self.samples.len() > samples_max(period) {
                    self.samples.pop_front();
                }
                let wait = if self.warm { period.min(HOUR) } else { period };
                let early = now.since(self.last_success) < wait;
                oldest.filter(|oldest| leads && !early && *oldest != self.last)?
            }
            AutoCompaction::Revisions(kept) => {
                let target = Revision(revision.0.saturating_sub(kept));
                if !leads || target.0 <= 0 || target == self.last {
                    return None;
                }
                target
            }
        };
        self.warm = true;
        self.asked = Some(target);
        Some(target)
    }

    /// Takes the outcome of the requested compaction. A compaction by another member also counts as
    /// a success.
    pub fn done(&mut self, now: Instant, success: bool) {
        if let Some(revision) = self.asked.take().filter(|_| success) {
            self.last = revision;
            self.last_success = now;
        }
    }
}

const HOUR: Duration = Duration::from_secs(3600);

/// etcd's interval of the revision rule.
const REVISION_PAUSE: Duration = Duration::from_secs(300);

fn pause(rule: AutoCompaction) -> Duration {
    match rule {
        AutoCompaction::Periodic(period) => period.min(HOUR) / 10,
        AutoCompaction::Revisions(_) => REVISION_PAUSE,
    }
}

/// The number of revision samples in a period, counting both its ends.
fn samples_max(period: Duration) -> usize {
    let pause = (period.min(HOUR) / 10).as_nanos().max(1);
    usize::try_from(period.as_nanos() / pause).unwrap_or(usize::MAX).saturating_add(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60_000_000_000;

    /// Returns the minute and the revision of each compaction. Ten revisions a minute are written,
    /// from r1 on.
    fn run(rule: AutoCompaction, minutes: u64, leads: impl Fn(u64) -> bool) -> Vec<(u64, i64)> {
        let revision = |minute: u64| Revision(1 + 10 * minute as i64);
        let mut compactor = Compactor::new(rule, Instant(0), revision(0));
        let mut done = Vec::new();
        for minute in 0..=minutes {
            let now = Instant(minute * MINUTE);
            if let Some(target) = compactor.due(now, revision(minute), leads(minute)) {
                done.push((minute, target.0));
                compactor.done(now, true);
            }
        }
        done
    }

    #[test]
    fn a_retention_of_an_hour_compacts_once_per_period() {
        let hour = AutoCompaction::Periodic(Duration::from_secs(3600));
        assert_eq!(run(hour, 180, |_| true), [(60, 1), (120, 541), (180, 1141)]);
    }

    #[test]
    fn a_retention_of_ten_hours_compacts_every_hour_after_the_first_period() {
        let ten_hours = AutoCompaction::Periodic(Duration::from_secs(36_000));
        assert_eq!(run(ten_hours, 720, |_| true), [(600, 1), (660, 541), (720, 1141)]);
    }

    #[test]
    fn the_revision_rule_keeps_its_revisions_and_only_a_leader_compacts() {
        let kept = AutoCompaction::Revisions(100);
        assert_eq!(run(kept, 21, |minute| minute > 6), [(10, 1), (15, 51), (20, 101)]);
        assert_eq!(run(AutoCompaction::Revisions(1000), 60, |_| true), []);
    }

    #[test]
    fn a_failed_compaction_is_retried_at_the_next_sample() {
        let rule = AutoCompaction::Periodic(Duration::from_secs(600));
        let mut compactor = Compactor::new(rule, Instant(0), Revision(1));
        let mut asked = Vec::new();
        for minute in 0..=13 {
            let now = Instant(minute * MINUTE);
            if let Some(revision) = compactor.due(now, Revision(1 + minute as i64), true) {
                asked.push((minute, revision.0));
                compactor.done(now, minute >= 12);
            }
        }
        assert_eq!(asked, [(10, 1), (11, 1), (12, 2)]);
    }
}
