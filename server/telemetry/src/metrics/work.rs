//! Metrics of the work that the driver's turns have done: changes applied, commits, checkpoints,
//! compactions, late heartbeats, promotions.
//!
//! Durations come from the times of the turns, so the clock is not read for them. Laws: (1) changes
//! are counted on every member that applies them; changes that are published without events are not
//! counted; (2) each turn that publishes a new state counts as a commit. etcd's backend commits in
//! batches.
//!
//! Worked example: a turn of 3 ms applies 200 puts and publishes them. `etcd_mvcc_put_total` goes
//! up by 200, and `etcd_disk_backend_commit_duration_seconds` has one more in the bucket up to 4
//! ms.

use std::cell::Cell;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::response::Event;
use holdfast_core::api::status::{Role, Status};
use holdfast_core::node::fact::Fact;
use holdfast_core::time::Instant;
use holdfast_member::telemetry::observer::TurnTimes;
use holdfast_member::telemetry::series::{Counter, Exposition, Histogram};
use holdfast_member::telemetry::slow_log::SlowOptions;

/// The counters and histograms that each turn of the driver updates.
#[derive(Debug)]
pub(super) struct Work {
    puts: Counter,
    deletes: Counter,
    put_bytes: Counter,
    pub wal_fsync: Histogram,
    commits: Histogram,
    slow_commits: Counter,
    /// The duration above which a commit is slow: `--warning-apply-duration`.
    slow: Duration,
    /// When the last turn began.
    turned: Cell<Instant>,
    late_heartbeats: Counter,
    /// Since when a checkpoint is being saved, and since when a compaction is under way.
    saving: Cell<Option<Instant>>,
    compacting: Cell<Option<Instant>>,
    checkpoints: Histogram,
    compactions: Histogram,
    compacted: Counter,
    last_compaction: Cell<u64>,
    promoted: Counter,
    not_promoted: Counter,
}

impl Default for Work {
    fn default() -> Work {
        Work {
            puts: Counter::default(),
            deletes: Counter::default(),
            put_bytes: Counter::default(),
            wal_fsync: Histogram::exponential(0.001, 2.0, 14),
            commits: Histogram::exponential(0.001, 2.0, 14),
            slow_commits: Counter::default(),
            slow: SlowOptions::default().apply,
            turned: Cell::default(),
            late_heartbeats: Counter::default(),
            saving: Cell::default(),
            compacting: Cell::default(),
            checkpoints: Histogram::exponential(0.001, 2.0, 14),
            compactions: Histogram::exponential(100.0, 2.0, 14),
            compacted: Counter::default(),
            last_compaction: Cell::default(),
            promoted: Counter::default(),
            not_promoted: Counter::default(),
        }
    }
}

impl Work {
    /// `slow` is the threshold for slow commits.
    pub(crate) fn new(slow: Duration) -> Work {
        Work { slow, ..Work::default() }
    }

    pub(super) fn applied(&self, events: &[Event]) {
        for event in events {
            match event.delete {
                true => self.deletes.add(1),
                false => {
                    self.puts.add(1);
                    self.put_bytes.add(event.kv.len() as u64);
                }
            }
        }
    }

    /// Counts an event that the core has reported in a turn. Call it before [`Work::measure`] for
    /// that turn.
    pub(crate) fn count_fact(&self, role: Role, fact: &Fact) {
        match fact {
            Fact::Compacted { revision, before } => {
                self.compacted.add(u64::try_from(revision.0 - before.0.max(0)).unwrap_or(0));
                self.compacting.set(Some(self.turned.get()));
            }
            Fact::CompactionFinished { .. } => {
                if let Some(since) = self.compacting.take() {
                    let took = self.turned.get().since(since);
                    self.compactions.observe(took.as_secs_f64() * 1000.0);
                }
                let now = SystemTime::now().duration_since(UNIX_EPOCH);
                self.last_compaction.set(now.map_or(0, |now| now.as_secs()));
            }
            Fact::MembersChanged { change: MemberChange::Promote { .. }, .. }
                if role == Role::Leader =>
            {
                self.promoted.add(1);
            }
            Fact::ChangeRefused { change: MemberChange::Promote { .. }, .. } => {
                self.not_promoted.add(1);
            }
            _ => {}
        }
    }

    /// Records the end of a turn. `heartbeat` is the heartbeat interval if a peer is connected. A leader
    /// is late if its last turn began more than two intervals before this one. Returns how late it is.
    pub(super) fn measure(
        &self,
        status: &Status,
        turn: &TurnTimes,
        heartbeat: Option<Duration>,
    ) -> Option<Duration> {
        let pause = turn.began.since(self.turned.replace(turn.began));
        let heartbeat = heartbeat.filter(|_| status.role == Role::Leader);
        let late = heartbeat.and_then(|heartbeat| pause.checked_sub(heartbeat * 2));
        let late = late.filter(|late| !late.is_zero());
        self.late_heartbeats.add(u64::from(late.is_some()));
        if turn.published {
            let took = turn.ended.since(turn.began);
            self.commits.observe(took.as_secs_f64());
            self.slow_commits.add(u64::from(took > self.slow));
        }
        match (status.saving, self.saving.get()) {
            (true, None) => self.saving.set(Some(turn.began)),
            (false, Some(since)) => {
                self.saving.set(None);
                self.checkpoints.observe(turn.began.since(since).as_secs_f64());
            }
            _ => {}
        }
        late
    }

    pub(super) fn render(&self, exposition: &mut Exposition<'_>) {
        let mut count =
            |name, help, counter: &Counter| exposition.counter(name, help).value(counter.get());
        count("etcd_mvcc_put_total", "Puts applied by this member.", &self.puts);
        count("etcd_mvcc_delete_total", "Keys deleted by this member.", &self.deletes);
        count("etcd_server_slow_apply_total", "Turns that took long.", &self.slow_commits);
        let help = "Heartbeats that left a whole interval late.";
        count("etcd_server_heartbeat_send_failures_total", help, &self.late_heartbeats);
        let help = "Revisions that compactions have passed.";
        count("etcd_debugging_mvcc_db_compaction_keys_total", help, &self.compacted);
        let help = "Learners that got their vote while this member led.";
        count("etcd_server_learner_promote_successes", help, &self.promoted);
        let reason = format!("{{Reason=\"{}\"}}", Rejection::LearnerNotReady.text());
        exposition
            .counter("etcd_server_learner_promote_failures", "Learners that were not ready.")
            .labelled(&reason, self.not_promoted.get());
        exposition
            .gauge("etcd_debugging_mvcc_total_put_size_in_bytes", "Bytes of the pairs put.")
            .value(self.put_bytes.get());
        exposition
            .gauge("etcd_debugging_mvcc_db_compaction_last", "Its end, in seconds since 1970.")
            .value(self.last_compaction.get());
        let help = "Turns that applied changes and published the new state.";
        exposition
            .histogram("etcd_disk_backend_commit_duration_seconds", help)
            .buckets(&self.commits);
        exposition
            .histogram(
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                "From the decision to compact until all is removed.",
            )
            .buckets(&self.compactions);
        exposition
            .histogram("etcd_debugging_snap_save_total_duration_seconds", "Checkpoints.")
            .buckets(&self.checkpoints);
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::id::{Index, MemberId, Position, Revision};

    use super::*;

    fn turn(began_ms: u64, ended_ms: u64, published: bool) -> TurnTimes {
        let [began, ended] = [began_ms, ended_ms].map(|ms| Instant(ms * 1_000_000));
        TurnTimes { began, ended, asked: false, durable: Index(0), published }
    }

    fn value(work: &Work, series: &str) -> f64 {
        let mut text = String::new();
        work.render(&mut Exposition::new(&mut text));
        let line = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        line.unwrap_or_else(|| panic!("no {series} in\n{text}")).parse().expect("a number")
    }

    #[test]
    fn durations_are_measured_from_the_times_of_turns() {
        let (work, heartbeat) = (Work::default(), Some(Duration::from_millis(100)));
        let status = |saving| Status { role: Role::Leader, saving, ..Status::default() };
        work.measure(&status(false), &turn(10, 13, true), heartbeat);
        work.measure(&status(true), &turn(200, 350, true), heartbeat);
        work.count_fact(
            Role::Leader,
            &Fact::Compacted { revision: Revision(9), before: Revision(-1) },
        );
        work.measure(&status(true), &turn(500, 501, false), heartbeat);
        work.measure(&status(true), &turn(700, 701, false), None);
        work.count_fact(Role::Leader, &Fact::CompactionFinished { revision: Revision(9) });
        work.measure(&status(false), &turn(800, 801, false), heartbeat);
        for (series, wanted) in [
            ("etcd_disk_backend_commit_duration_seconds_count", 2.0),
            ("etcd_disk_backend_commit_duration_seconds_bucket{le=\"0.004\"}", 1.0),
            ("etcd_server_slow_apply_total", 1.0),
            ("etcd_server_heartbeat_send_failures_total", 1.0),
            ("etcd_debugging_snap_save_total_duration_seconds_sum", 0.6),
            ("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_sum", 500.0),
            ("etcd_debugging_mvcc_db_compaction_keys_total", 9.0),
        ] {
            assert_eq!(value(&work, series), wanted, "{series}");
        }
        assert!(value(&work, "etcd_debugging_mvcc_db_compaction_last") > 1.5e9);
    }

    #[test]
    fn only_the_leader_counts_promotions() {
        let work = Work::default();
        let change = MemberChange::Promote { id: MemberId(2) };
        let done = Fact::MembersChanged { at: Position::new(1, 1), change: change.clone() };
        work.count_fact(Role::Leader, &done);
        work.count_fact(Role::Follower, &done);
        work.count_fact(Role::Leader, &Fact::ChangeRefused { change, reason: "80 of 100".into() });
        assert_eq!(value(&work, "etcd_server_learner_promote_successes"), 1.0);
        let failures = "etcd_server_learner_promote_failures{Reason=\"etcdserver: can only promote a \
                        learner member which is in sync with leader\"}";
        assert_eq!(value(&work, failures), 1.0);
    }
}
