//! All bounds and periods that a user or the simulator can change, with their validation.

use std::time::Duration;

/// Bounds and periods. The defaults are etcd's where etcd has the same setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Heartbeat period and the length of one raft tick (`--heartbeat-interval`).
    pub heartbeat: Duration,
    /// Election timeout (`--election-timeout`); at least five heartbeats.
    pub election_timeout: Duration,
    /// How long a request may wait for consensus; etcd: 5 s plus two election timeouts.
    pub request_timeout: Duration,
    /// Largest log entry of several commands, in bytes. A larger command is an entry of its own.
    pub entry_bytes_max: usize,
    pub entry_commands_max: usize,
    /// Most log batches that are on their way to the disk at the same time.
    pub batches_in_flight_max: usize,
    /// The longest time that a leader collects commands between two log batches, provided that
    /// [`Limits::batches_in_flight_max`] allows another batch. If a batch commits sooner, the next
    /// one leaves after that commit, and is as large as possible. Otherwise several batches are in
    /// flight. Compared with always having three in flight, this gave 10 to 14 % more puts with 64
    /// clients, and 7 to 10 % more with 256.
    pub batch_spacing: Duration,
    /// A log batch with at least this many commands is large. The next batch waits until a large
    /// batch is committed and nearly as many new commands have arrived. After a smaller batch, it
    /// waits only for the leader's own disk.
    pub large_batch_commands: usize,
    /// Commands admitted and not yet answered, beyond which requests are refused.
    pub pending_commands_max: usize,
    /// Bytes of commands admitted and not yet proposed, beyond which requests are refused.
    pub queued_bytes_max: usize,
    /// The maximum bytes proposed in one turn, and the maximum committed bytes taken from Raft at
    /// once. A larger command goes alone. This keeps each log batch small.
    pub turn_bytes_max: usize,
    /// Bytes proposed and not yet committed, or committed and not yet applied, beyond which
    /// proposals wait.
    pub uncommitted_bytes_max: u64,
    /// The entries in flight to one follower fit into this many appends of `entry_bytes_max`. A
    /// follower with a stalled disk must keep them in memory.
    pub append_messages_in_flight_max: usize,
    /// Largest replicated request, in bytes as etcd counts them (`--max-request-bytes`).
    pub request_bytes_max: usize,
    /// Operations in one transaction (`--max-txn-ops`). With 0 only empty transactions pass.
    pub txn_ops_max: usize,
    /// Entries applied between two checkpoints (`--snapshot-count`). If a checkpoint must rewrite
    /// the whole index, the interval grows until logging the entries costs as much as that.
    pub checkpoint_entries: u64,
    /// A checkpoint follows once the applied entries, or the records that they store, reach this
    /// many bytes. These bytes stay in memory until then, and a restart replays them. If a
    /// checkpoint must rewrite the whole index, the threshold is at least the index size.
    pub checkpoint_bytes: u64,
    /// The maximum bytes of records that are in no checkpoint yet. At this limit a member applies
    /// no further entry until a checkpoint has freed them. Writers wait at three quarters of it.
    pub unsaved_bytes_max: u64,
    /// Values that stay unsaved for this long trigger a checkpoint. Log entries and events are dropped
    /// from memory within half of this time, and unused pieces of cached lists within a fifth.
    pub ageing_period: Duration,
    /// The minimum unsaved bytes for a checkpoint after `ageing_period`. Fewer wait longer.
    pub aged_unsaved_bytes: u64,
    /// A checkpoint frees unreadable records once they take this many bytes on disk, or a third of
    /// the stored bytes if that is more.
    pub garbage_bytes: u64,
    /// Caps `garbage_bytes` after a failed snapshot transfer, until a transfer succeeds. A snapshot
    /// includes the unreadable records, and the receiver may have a smaller disk.
    pub snapshot_garbage_bytes: Option<u64>,
    /// Entries before a checkpoint that the log keeps for slow followers
    /// (`--snapshot-catchup-entries`). A single member keeps none, nor does a member with a full
    /// disk.
    pub catchup_entries: u64,
    /// The log keeps fewer than `catchup_entries` old entries if it would otherwise take more than
    /// this many bytes on disk. `None` means no limit.
    pub catchup_bytes: Option<u64>,
    /// The maximum bytes of log that a leader keeps on disk for a follower that gets a snapshot.
    pub snapshot_log_bytes: u64,
    /// Time between the beginnings of two passes of the scrubber over all files (`--scrub-interval`).
    /// `None` if there are no passes.
    pub scrub_interval: Option<Duration>,
    /// Most bytes that the scrubber reads in a second (`--scrub-bytes-per-second`).
    pub scrub_bytes_per_second: u64,
    /// Bytes of log entries kept in memory for other members. Older entries are read from the disk.
    pub log_cache_bytes: usize,
    /// Keys that the state machine may process in one turn. A deletion counts as four keys, or eight if
    /// the key has a lease. Later turns apply the rest of an entry; only whole entries are published.
    /// With `apply_slice_bytes`, a turn takes about a millisecond (`benches/benches/slice.rs`).
    pub apply_slice_keys: usize,
    /// Bytes of keys and values that the state machine may process in one turn.
    pub apply_slice_bytes: usize,
    /// The most events of one entry that are passed to watchers directly. If there are more,
    /// watchers read them from the store.
    pub publication_events_max: usize,
    /// Steps of a physical compaction in one turn (`--compaction-batch-limit`). A step examines one
    /// deleted key, or one page of the index without deleted keys.
    pub compaction_batch: usize,
    /// The maximum number of expired leases whose revocation is proposed and not yet applied. One
    /// entry revokes many leases. More are proposed once half of the revocations are applied.
    pub lease_revoke_batch: usize,
    /// The interval at which the leader logs a lease's remaining time, so that the next leader does
    /// not restart the TTL. Leases with less time left are skipped. `None` means never.
    pub lease_checkpoint_interval: Option<Duration>,
    /// The maximum number of leases whose remaining time is logged in one command, and in one tick.
    pub lease_checkpoint_batch: usize,
    /// Bytes that may be stored before puts are refused (`--quota-backend-bytes`); `None` without a
    /// limit.
    pub quota_bytes: Option<u64>,
    /// A NOSPACE alarm stays until an operator clears it (`--sticky-nospace-alarm`).
    pub sticky_no_space: bool,
    /// Number of entries whose digests a member remembers, to compare them with other members'.
    pub audit_trail: usize,
    /// Keys that an edge reads in one turn of the driver, for all its calls and watches together.
    pub edge_slice_keys: usize,
    /// Bytes that an edge reads in one turn. With `edge_slice_keys` this is about a millisecond.
    /// More would delay heartbeats.
    pub edge_slice_bytes: usize,
    /// Bytes that all answers of a member may hold in memory, from reading their values to writing
    /// them to the socket (`--answer-memory-bytes`).
    pub answer_bytes_max: usize,
    /// The largest answer that is built as a whole. A longer one is sent in pieces of half this
    /// size, which are read as its client receives them.
    pub whole_answer_bytes_max: usize,
    /// Bytes of lists that each edge keeps for clients that ask for the same list again.
    pub list_cache_bytes: usize,
    /// Average bytes of a piece of a cached list. Changing a key invalidates one piece.
    pub list_piece_bytes: usize,
    /// Whether a change of members must leave a quorum of started and connected ones
    /// (`--strict-reconfig-check`).
    pub strict_reconfig_check: bool,
    /// The maximum number of learners (`--max-learners`).
    pub learners_max: u64,
    /// Whether a member that has lost its data returns by itself (`--auto-replace`).
    pub auto_replace: bool,
    /// Whether a leader hands over to a voter that is much nearer to a majority (`--leader-near-majority`).
    pub leader_near_majority: bool,
    /// The difference between the id of an auto-replaced member and that of its successor. All members
    /// must use the same value. Only the simulator changes it, because it numbers its members.
    pub successor_id_step: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            heartbeat: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1000),
            request_timeout: Duration::from_secs(7),
            entry_bytes_max: 1 << 20,
            entry_commands_max: 1024,
            batches_in_flight_max: 3,
            batch_spacing: Duration::from_millis(1),
            large_batch_commands: 16,
            pending_commands_max: 50_000,
            queued_bytes_max: 256 << 20,
            turn_bytes_max: 4 << 20,
            uncommitted_bytes_max: 256 << 20,
            append_messages_in_flight_max: 64,
            request_bytes_max: 1_572_864,
            txn_ops_max: 128,
            checkpoint_entries: 10_000,
            checkpoint_bytes: 64 << 20,
            unsaved_bytes_max: 1 << 30,
            ageing_period: Duration::from_secs(10),
            aged_unsaved_bytes: 2 << 20,
            garbage_bytes: 256 << 20,
            snapshot_garbage_bytes: None,
            catchup_entries: 5_000,
            catchup_bytes: None,
            snapshot_log_bytes: 4 << 30,
            scrub_interval: Some(Duration::from_secs(24 * 3600)),
            scrub_bytes_per_second: 8 << 20,
            log_cache_bytes: 32 << 20,
            apply_slice_keys: 4096,
            apply_slice_bytes: 4 << 20,
            publication_events_max: 4096,
            compaction_batch: 1000,
            lease_revoke_batch: 2048,
            lease_checkpoint_interval: Some(Duration::from_secs(300)),
            lease_checkpoint_batch: 1000,
            quota_bytes: None,
            sticky_no_space: false,
            audit_trail: 1 << 14,
            edge_slice_keys: 2048,
            edge_slice_bytes: 1 << 20,
            answer_bytes_max: 256 << 20,
            whole_answer_bytes_max: 4 << 20,
            list_cache_bytes: 64 << 20,
            list_piece_bytes: 16 << 10,
            strict_reconfig_check: true,
            learners_max: 1,
            auto_replace: false,
            leader_near_majority: true,
            successor_id_step: 0x9e37_79b9_7f4a_7c15,
        }
    }
}

impl Limits {
    /// The largest client command in the log, in bytes. The edge checks the size as etcd counts it.
    /// This limit adds room for Holdfast's longer encoding, and for the command's user.
    pub(crate) fn command_bytes_max(&self) -> usize {
        let overhead = self.txn_ops_max.saturating_mul(64).saturating_add(1024);
        self.request_bytes_max.saturating_add(overhead)
    }

    /// Largest message that a client may send, in bytes: as in etcd, 512 KiB more than a request.
    /// Answers to watchers are split at the same size.
    pub fn message_bytes_max(&self) -> usize {
        self.request_bytes_max.saturating_add(512 << 10)
    }

    /// When this many bytes of committed entries wait to be applied, a member adds no entries to
    /// its log. Such entries stay in memory until they are applied.
    pub(crate) fn unapplied_bytes_max(&self) -> u64 {
        self.uncommitted_bytes_max.min(self.unsaved_bytes_max.div_ceil(2))
    }

    /// Bytes of forwarded proposals that a leader buffers while it proposes nothing. It drops
    /// further ones. The floor of 16 MiB leaves room for the proposals of several turns.
    pub(crate) fn gathered_bytes_max(&self) -> usize {
        let unsaved = usize::try_from(self.unsaved_bytes_max).unwrap_or(usize::MAX);
        self.queued_bytes_max.min(unsaved.max(16 << 20))
    }

    /// Most puts with `ignore_value` in an entry of several commands. Each may store a value of the
    /// largest size, and together they stay within a quarter of [`Limits::unsaved_bytes_max`].
    pub(crate) fn entry_kept_values_max(&self) -> u64 {
        (self.unsaved_bytes_max / 4 / self.request_bytes_max as u64).max(1)
    }

    /// Refuses values that cannot work, with an explanation for the operator.
    pub fn validate(&self) -> Result<(), String> {
        if self.heartbeat < Duration::from_millis(1) {
            return Err("--heartbeat-interval must be at least 1 ms".into());
        }
        if self.election_timeout < self.heartbeat * 5 {
            return Err(format!(
                "--election-timeout[{}ms] should be at least as 5 times as --heartbeat-interval[{}ms]",
                self.election_timeout.as_millis(),
                self.heartbeat.as_millis()
            ));
        }
        if self.election_timeout > Duration::from_secs(50) {
            return Err(format!(
                "--election-timeout[{}ms] is too long, and should be set less than 50000ms",
                self.election_timeout.as_millis()
            ));
        }
        let positive = [
            ("commands in an entry", self.entry_commands_max),
            ("bytes in an entry", self.entry_bytes_max),
            ("batches in flight", self.batches_in_flight_max),
            ("pending commands", self.pending_commands_max),
            ("queued bytes", self.queued_bytes_max),
            ("bytes in a turn", self.turn_bytes_max),
            ("append messages in flight", self.append_messages_in_flight_max),
            ("--max-request-bytes", self.request_bytes_max),
            ("keys applied in a turn", self.apply_slice_keys),
            ("bytes applied in a turn", self.apply_slice_bytes),
            ("events in a publication", self.publication_events_max),
            ("--compaction-batch-limit", self.compaction_batch),
            ("leases revoked at a time", self.lease_revoke_batch),
            ("leases noted at a time", self.lease_checkpoint_batch),
            ("remembered digests", self.audit_trail),
            ("keys read in a turn", self.edge_slice_keys),
            ("bytes read in a turn", self.edge_slice_bytes),
            ("--answer-memory-bytes", self.answer_bytes_max),
            ("bytes in a piece of a list", self.list_piece_bytes),
        ];
        match positive.iter().find(|(_, value)| *value == 0) {
            Some((name, _)) => Err(format!("{name} must be at least 1")),
            None if self.uncommitted_bytes_max == 0 => {
                Err("uncommitted bytes must be at least 1".into())
            }
            None if self.checkpoint_bytes == 0 => {
                Err("bytes between checkpoints must be at least 1".into())
            }
            None if self.scrub_bytes_per_second == 0 => {
                Err("--scrub-bytes-per-second must be at least 1".into())
            }
            None if self.unsaved_bytes_max == 0 => Err("unsaved bytes must be at least 1".into()),
            None if self.checkpoint_entries == 0 => {
                Err("--snapshot-count must be at least 1".into())
            }
            None => Ok(()),
        }
    }

    /// Raft ticks in one election timeout; at least 5 by [`Limits::validate`].
    pub fn election_ticks(&self) -> usize {
        (self.election_timeout.as_nanos() / self.heartbeat.as_nanos()) as usize
    }

    /// Shortest lease, in seconds: one and a half election timeouts, rounded down to ticks and up
    /// to seconds (etcd's rule; 2 with the defaults).
    pub fn lease_ttl_min(&self) -> i64 {
        let ticks = self.election_ticks() as u128 * 3 / 2;
        (ticks * self.heartbeat.as_nanos()).div_ceil(1_000_000_000) as i64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_lease_ttl_is_the_same_as_in_etcd() {
        for (heartbeat, election, shortest) in
            [(100, 1000, 2), (100, 700, 1), (1000, 5000, 7), (500, 5000, 8), (10, 50, 1)]
        {
            let limits = Limits {
                heartbeat: Duration::from_millis(heartbeat),
                election_timeout: Duration::from_millis(election),
                ..Limits::default()
            };
            assert_eq!(limits.lease_ttl_min(), shortest, "{heartbeat} and {election} ms");
        }
    }
}
