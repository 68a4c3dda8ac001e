//! Stamps each entry of commands with the leader's wall-clock time, for the archive. Apart from
//! the raise after a restore (`raiser.rs`), no decision of the node depends on that clock.
//!
//! Laws:
//!  1. Only the leader stamps an entry, when it appends the entry. So the time lies between the
//!     arrival of the entry's requests and their answers, and is the same on every member.
//!  2. A leader whose clock is clearly behind the last applied entry appends an entry with only a
//!     time. A restore then knows from when on the clock was right again, even if no client writes.
//!
//! Worked example: the clock jumps from 10:00 to next year, and a put gets that time. The clock
//! returns at 10:05, and the next tick appends an entry with 10:05. A restore to 10:06 has the put.

use bytes::Bytes;

use crate::api::status::Role;
use crate::entry::codec;
use crate::raft::Raft;
use crate::time::SKEW_MS_MAX;

/// The last reading of this member's wall clock. Times are milliseconds since 1970.
#[derive(Debug, Default)]
pub(in crate::node) struct Dater {
    /// The wall clock, if the node is given one.
    now: Option<u64>,
    /// The time of the last applied entry that has one.
    applied: Option<u64>,
}

impl Dater {
    pub(crate) fn set(&mut self, now: u64) {
        self.now = Some(now);
    }

    /// The time for an entry that this member proposes now (law 1).
    pub(crate) fn time(&self, raft: &Raft) -> Option<u64> {
        self.now.filter(|_| raft.role() == Role::Leader)
    }

    /// Returns the entry `data`, with a timestamp added if this member leads.
    pub(crate) fn dated(&self, data: &Bytes, raft: &Raft) -> Bytes {
        self.time(raft).map_or_else(|| data.clone(), |time| codec::with_time(data, time))
    }

    pub(crate) fn applied(&mut self, data: &[u8]) {
        self.applied = codec::time_of(data).or(self.applied);
    }

    /// Proposes an entry with only a time if the clock has gone back (law 2). Called once per heartbeat.
    pub(crate) fn tick(&mut self, raft: &mut Raft) {
        let Some((now, applied)) = self.time(raft).zip(self.applied) else { return };
        if applied.saturating_sub(now) > SKEW_MS_MAX
            && raft.propose(codec::with_time(&codec::encode_entry(&[]), now))
        {
            self.applied = None;
        }
    }
}
