//! The open calls of an edge: each state in which a call can be, and how it ends.
//!
//! The list shows what a call can wait for, the part that holds the call meanwhile, and when the
//! wait ends at the latest:
//!
//!  * a log entry that it needs before it begins ([`Waits`]): after the request timeout. Such a call
//!    is *deferred*.
//!  * its admission among the writes of all clients ([`Admission`]): after the request timeout.
//!  * the next request for a read index ([`Requests`]): when the next turn begins.
//!  * the driver's answer to its request ([`Requests`]): an election timeout after the deadline of
//!    the request.
//!  * the state from which the leader has answered about a lease ([`Waits`]): at the deadline of
//!    that request.
//!  * the end of a compaction on this member ([`Waits`]): with the compaction, however long it
//!    takes.
//!  * another member to lead ([`Waits`]): after the request timeout.
//!  * the hash of a password, or a signed token ([`PasswordJobs`]): when that is computed.
//!  * its turn to read, or the rest of a long read ([`Reads`]): when the read is complete.
//!  * memory for its answer ([`Reads`]): after the request timeout.
//!
//! Two handlers move calls between these parts. [`Intake`] puts a new call into its first state.
//! [`Continuation`] takes waiting calls out of their states.
//!
//! Law 4 of the edge bounds the number of calls. The deferred calls, and those with
//! passwords, also have lower bounds of their own ([`waits`], [`super::login`]).
//!
//! Laws:
//!  1. A call is in one state at a time. The code that takes it out of a state answers it, or puts
//!     it into its next state.
//!  2. No cancelled call continues, because a [`Continuation`] removes the cancelled calls when it
//!     is made. The request of a cancelled call stays and still counts, because the driver works on
//!     it. A call that waits for an entry leaves a placeholder until this entry is applied. A read
//!     that has begun is only marked, because another thread may have it. A login that was proposed
//!     may be proposed again: see law 4 of [`super::login`].
//!  3. A write that is admitted at once enters no ordered map. A read that is answered at once
//!     enters no list.
//!
//! Worked example: a client asks a follower for the keys of a lease, and the call waits for the
//! driver. The leader answers when it has applied entry 12. The follower has applied entry 10, so
//! the call waits again. It reads the keys when entry 12 is published.

mod admission;
mod answers;
mod continuation;
mod intake;
mod requests;
mod waits;

use std::collections::BTreeSet;

use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::Ask;
use holdfast_core::api::status::Status;
use holdfast_core::time::Instant;
use holdfast_core::watch::WatchStreamId;
use holdfast_net::call::StreamId;

use super::EdgeConfig;
use super::login::PasswordJobs;
use super::readers::Readers;
use super::reads::Reads;
use crate::auth::vault::Vault;
use crate::driver::DriverInput;
use crate::telemetry::delays::Delays;
pub use admission::WriteMemory;
use admission::{Admission, Charge, Write};
pub(super) use answers::Answers;
pub(super) use continuation::Continuation;
pub(super) use intake::Intake;
pub use requests::IndexCounts;
pub(super) use requests::{RequestPurpose, Requests};
use waits::Waits;

/// All calls of an edge, from their queries until their answers are taken.
pub(super) struct Calls {
    /// The requests to the driver, both for calls and for the edge's own work.
    pub requests: Requests,
    admission: Admission,
    waits: Waits,
    passwords: PasswordJobs,
    pub reads: Reads,
    answers: Answers,
    /// Cancelled calls that are not yet removed from the other fields.
    cancelled: BTreeSet<StreamId>,
}

impl Calls {
    pub(super) fn new(config: &EdgeConfig, readers: Box<dyn Readers>) -> Calls {
        Calls {
            requests: Requests::new(config),
            admission: Admission::new(&config.limits, &config.writes),
            waits: Waits::new(config),
            passwords: PasswordJobs::new(&config.auth),
            reads: Reads::new(config, readers),
            answers: Answers::default(),
            cancelled: BTreeSet::new(),
        }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        self.requests.tick(now);
        self.reads.tick(now);
    }

    /// Notes that a call is cancelled. Its removal comes later, because a connection can end with
    /// thousands of calls.
    pub(super) fn cancel(&mut self, call: StreamId) {
        self.cancelled.insert(call);
    }

    /// The next time at which a call has work, even if the driver has none. The deadlines of
    /// requests are not included, because the driver normally answers them in time.
    pub(super) fn deadline(&self) -> Instant {
        if self.reads.is_busy() || self.requests.has_unsent() {
            return Instant(0);
        }
        self.reads.deadline().min(self.waits.deadline()).min(self.admission.deadline())
    }

    pub(super) fn observe(&mut self, now: Instant, status: &Status) {
        self.admission.observe(now, status);
    }

    /// Whether a call waits for an entry to be applied, or a write waits for admission.
    pub(crate) fn awaits_state(&self) -> bool {
        self.waits.awaits_entry() || self.admission.has_waiting()
    }

    pub(crate) fn holds_watch_request(&self, stream: WatchStreamId) -> bool {
        self.waits.entry_of_stream(stream).is_some()
    }

    pub(super) fn delays(&self) -> Delays {
        self.admission.delays()
    }

    pub(crate) fn take_overloaded(&mut self, call: StreamId) -> bool {
        self.answers.take_overloaded(call)
    }

    pub(crate) fn answers_len(&self) -> usize {
        self.answers.len()
    }

    /// Number of requests at the driver and of calls that wait for a state.
    pub(super) fn len(&self) -> usize {
        self.requests.len() + self.waits.len()
    }

    #[cfg(test)]
    pub(super) fn cancelled(&self) -> &BTreeSet<StreamId> {
        &self.cancelled
    }

    /// Removes the cancelled calls from all parts, in one pass for all of them (law 2).
    fn remove_cancelled(&mut self, vault: &mut dyn Vault) {
        if self.cancelled.is_empty() {
            return;
        }
        let cancelled = std::mem::take(&mut self.cancelled);
        self.requests.forget(&cancelled);
        self.admission.forget(&cancelled);
        self.waits.forget(&cancelled);
        self.passwords.forget(&cancelled, vault);
        self.answers.forget(&cancelled);
        self.reads.forget(&cancelled);
    }

    /// Passes an admitted write to the driver.
    fn send_write(&mut self, write: Write, charge: Charge, inbox: &mut Vec<DriverInput>) {
        let Write { call, identity, op, .. } = write;
        self.requests.send(identity, Ask::Propose(op), RequestPurpose::Write(call), inbox);
        self.admission.sent(self.requests.last().sequence, charge);
    }

    /// Refuses the calls that wait, or would wait, for a request with this purpose.
    fn refuse(&mut self, purpose: RequestPurpose, rejection: Rejection) {
        if let Some(call) = purpose.call() {
            self.answers.refuse(call, rejection);
        } else if let RequestPurpose::Reads(reads) = purpose
            && !reads.is_empty()
        {
            self.requests.count_failed_index();
            reads.into_iter().for_each(|read| self.answers.refuse(read.call, rejection));
        }
    }
}
