//! Lets a leader revoke expired leases no faster than its etcds apply the revocations.
//!
//! An etcd flushes its database for each revocation, and its clients wait behind all committed entries.
//! Its acknowledgements do not show what it has applied. So the host asks the etcds, and reports their
//! answers as `Input::EtcdsCaughtUp`.
//!
//! Law: at most [`WINDOW`] revocations follow each report. If no report arrives within an election
//! timeout, the leader goes on without it. So leases still expire while an etcd hangs.
//!
//! Worked example: 40 leases end together. The leader proposes 16, 16 and 8 revocations, and waits for a
//! report in between.

use std::time::Duration;

use crate::time::Instant;

const WINDOW: usize = 16;

#[derive(Debug, Default)]
pub(in crate::node) struct Pace {
    used: usize,
    opened_at: Instant,
}

impl Pace {
    /// The number of revocations that may be proposed now.
    pub(crate) fn room(&self, is_beside_etcd: bool) -> usize {
        if is_beside_etcd { WINDOW - self.used } else { usize::MAX }
    }

    pub(crate) fn count_one(&mut self, is_beside_etcd: bool) {
        self.used += usize::from(is_beside_etcd);
    }

    pub(crate) fn open_window(&mut self, now: Instant) {
        (self.used, self.opened_at) = (0, now);
    }

    pub(crate) fn tick(&mut self, now: Instant, election_timeout: Duration) {
        if self.used == 0 || now >= self.opened_at + election_timeout {
            self.open_window(now);
        }
    }
}
