//! Measures where writes spend their time. It compares the log's last, durable, committed and
//! applied indexes after each turn of the driver, and needs no time stamps in requests.
//!
//! ```text
//!  command waits ─► entry is written ─► a majority has it ─► it is applied
//!         queue                  replication           apply
//!                        disk: on this member
//! ```
//!
//! The entries of one turn are one batch here. Laws: (1) a batch is observed once in each phase, or
//! in none if it was replaced or there were too many; (2) a slow batch counts for the phase that
//! took most of its time. If that is replication, but most of it was the wait for this member's own
//! disk, the batch counts for the disk.
//!
//! Worked example: a leader's disk takes 300 ms for a flush, its peers' take 1 ms. Commands that
//! came meanwhile wait 290 ms for the next entry: `holdfast_slow_writes_total{phase="queue"}`
//! counts it, and the phase `disk` shows the cause.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

use holdfast_core::api::status::Status;
use holdfast_core::id::Index;
use holdfast_core::time::Instant;
use holdfast_member::telemetry::observer::TurnTimes;
use holdfast_member::telemetry::series::{Counter, Exposition, Histogram};

/// Maximum number of batches under way that are measured.
const BATCHES_MAX: usize = 64;

/// A write is slow from this duration on. etcd warns of requests that take this long to apply.
const SLOW: Duration = Duration::from_millis(100);

/// Batches that take at least this long are kept, up to `KEPT_MAX` of them, to explain slow calls.
const KEPT_FROM: Duration = Duration::from_millis(10);
const KEPT_MAX: usize = 1024;
/// The longest expected delay between the turn that applies a write and the edge getting the reply.
const HANDOVER: Duration = Duration::from_millis(10);

const NAMES: [&str; 4] = ["queue", "disk", "replication", "apply"];

/// When the entries of one turn reached each phase.
#[derive(Debug, Default)]
struct Batch {
    last: Index,
    /// Since when a command has waited for these entries.
    asked: Instant,
    written: Instant,
    durable: Option<Instant>,
    committed: Option<Instant>,
    applied: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct Phases {
    /// Since when a command has been waiting to get into a log entry.
    waiting: Cell<Option<Instant>>,
    last: Cell<Index>,
    batches: RefCell<VecDeque<Batch>>,
    kept: RefCell<VecDeque<Batch>>,
    took: [Histogram; 4],
    slow: [Counter; 4],
}

impl Default for Phases {
    fn default() -> Phases {
        Phases {
            waiting: Cell::default(),
            last: Cell::default(),
            batches: RefCell::default(),
            kept: RefCell::default(),
            took: std::array::from_fn(|_| Histogram::exponential(0.0001, 2.0, 18)),
            slow: Default::default(),
        }
    }
}

impl Phases {
    /// Updates the measurements at the end of a turn.
    pub(crate) fn turned(&self, status: &Status, turn: &TurnTimes) {
        if turn.asked && self.waiting.get().is_none() {
            self.waiting.set(Some(turn.began));
        }
        let mut batches = self.batches.borrow_mut();
        let last = status.last.index;
        let before = self.last.replace(last);
        if last < before {
            batches.retain(|batch| batch.last <= last);
        }
        if last > before {
            let asked = self.waiting.take().unwrap_or(turn.began);

            if batches.len() == BATCHES_MAX {
                batches.pop_front();
            }
            batches.push_back(Batch { last, asked, written: turn.ended, ..Batch::default() });
        }
        if status.pending == 0 {
            self.waiting.set(None);
        }
        for batch in &mut *batches {
            let reached = |index: Index, now| (batch.last <= index).then_some(now);
            batch.durable = batch.durable.or(reached(turn.durable, turn.began));
            batch.committed = batch.committed.or(reached(status.commit, turn.began));
            batch.applied = batch.applied.or(reached(status.applied.index, turn.ended));
        }
        while let Some(batch) = batches.pop_front_if(|batch| batch.is_over()) {
            self.observe(&batch);
            if turn.ended.since(batch.asked) >= KEPT_FROM {
                let mut kept = self.kept.borrow_mut();
                kept.truncate(KEPT_MAX - 1);
                kept.push_front(batch);
            }
        }
    }

    /// When each phase of a write ended. The write is matched to a kept batch that was written
    /// after `asked` and completed at about `replied`.
    pub(crate) fn ends_of_write(
        &self,
        asked: Instant,
        replied: Instant,
    ) -> Option<[(&'static str, Instant); 4]> {
        let kept = self.kept.borrow();
        let fits = |batch: &&Batch| {
            let done = batch.applied.max(batch.committed);
            batch.written >= asked
                && done.is_some_and(|done| done <= replied + HANDOVER && replied <= done + HANDOVER)
        };
        let batch = kept.iter().rev().find(fits)?;
        // If the peers were faster than this member's disk, the write has not waited for that disk.
        let disk = batch.durable.filter(|durable| Some(*durable) <= batch.committed);
        let ends = [batch.written, disk.unwrap_or(batch.written), batch.committed?, replied];
        Some(std::array::from_fn(|at| (NAMES[at], ends[at])))
    }

    fn observe(&self, batch: &Batch) {
        let [queue, disk, replication, apply] = batch.phases();
        for (histogram, took) in self.took.iter().zip([queue, disk, replication, apply]) {
            histogram.observe(took.as_secs_f64());
        }
        if queue + replication + apply < SLOW {
            return;
        }
        let own_disk = disk <= replication && disk > replication / 2;
        let slowest = match queue.max(replication).max(apply) {
            most if most == queue => 0,
            most if most == replication && own_disk => 1,
            most if most == replication => 2,
            _ => 3,
        };
        self.slow[slowest].add(1);
    }

    pub(crate) fn render(&self, exposition: &mut Exposition<'_>) {
        let help = "Where the entries of the log spend their time, by phase.";
        let mut family = exposition.histogram("holdfast_write_phase_seconds", help);
        for (name, took) in NAMES.iter().zip(&self.took) {
            family.labelled_buckets(&format!("phase=\"{name}\""), took);
        }
        let help =
            "Batches of entries that took 100 ms or more, by the phase that took the most of it.";
        let mut family = exposition.counter("holdfast_slow_writes_total", help);
        for (name, slow) in NAMES.iter().zip(&self.slow) {
            family.labelled(&format!("{{phase=\"{name}\"}}"), slow.get());
        }
    }
}

impl Batch {
    fn is_over(&self) -> bool {
        self.durable.is_some() && self.committed.is_some() && self.applied.is_some()
    }

    /// The duration of each phase. A sole voter applies an entry before it is durable, so its
    /// `apply` phase is zero.
    fn phases(&self) -> [Duration; 4] {
        let after = |end: Option<Instant>, start: Instant| end.unwrap_or(start).since(start);
        let committed = self.committed.unwrap_or(self.written);
        [
            self.written.since(self.asked),
            after(self.durable, self.written),
            after(self.committed, self.written),
            after(self.applied, committed),
        ]
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::Position;

    use super::*;

    /// Simulates a turn of one millisecond that ends with these log indexes.
    fn turn(
        phases: &Phases,
        began_ms: u64,
        asked: bool,
        [last, durable, commit, applied]: [u64; 4],
    ) {
        let status = Status {
            last: Position::new(last, 1),
            commit: Index(commit),
            applied: Position::new(applied, 1),
            pending: usize::from(last > applied || asked),
            ..Status::default()
        };
        let began = Instant(began_ms * 1_000_000);
        let ended = began + Duration::from_millis(1);
        let times = TurnTimes { began, ended, durable: Index(durable), asked, published: false };
        phases.turned(&status, &times);
    }

    fn took(phases: &Phases) -> [f64; 4] {
        phases.took.each_ref().map(|one| (one.sum() * 1000.0).round())
    }

    #[test]
    fn the_duration_of_each_phase_is_measured() {
        let phases = Phases::default();
        turn(&phases, 10, true, [0, 0, 0, 0]);
        turn(&phases, 14, true, [3, 0, 0, 0]);
        turn(&phases, 20, false, [3, 3, 0, 0]);
        turn(&phases, 30, false, [3, 3, 3, 0]);
        assert_eq!(took(&phases), [0.0; 4], "it is not over");
        turn(&phases, 34, false, [3, 3, 3, 3]);
        assert_eq!(took(&phases), [5.0, 5.0, 15.0, 5.0]);
        assert_eq!(phases.slow.each_ref().map(Counter::get), [0; 4]);
    }

    #[test]
    fn a_slow_write_is_blamed_on_one_phase() {
        // A command arrives at 0 ms. Each row has the times at which its entry was written,
        // durable, committed and applied.
        for (times, blamed) in [
            ([200, 201, 210, 215], 0),
            ([1, 299, 300, 301], 1),
            ([1, 10, 300, 301], 2),
            ([1, 600, 300, 301], 2),
            ([1, 2, 3, 300], 3),
        ] {
            let phases = Phases::default();
            turn(&phases, 0, true, [0; 4]);
            let mut ends: Vec<u64> = times.to_vec();
            ends.sort_unstable();
            for now in ends {
                turn(&phases, now, false, times.map(|end| u64::from(end <= now)));
            }
            let mut wanted = [0; 4];
            wanted[blamed] = 1;
            assert_eq!(phases.slow.each_ref().map(Counter::get), wanted, "{times:?}");
        }
    }

    #[test]
    fn replaced_batches_are_forgotten_and_unfinished_ones_are_bounded() {
        let phases = Phases::default();
        turn(&phases, 0, true, [9, 0, 0, 0]);
        turn(&phases, 1, false, [4, 4, 4, 4]);
        assert_eq!(phases.took[0].sum(), 0.0);
        for last in 5..1000 {
            turn(&phases, last, true, [last, 4, 4, 4]);
        }
        assert_eq!(phases.batches.borrow().len(), BATCHES_MAX);
    }
}
