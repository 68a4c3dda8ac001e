//! The calls that wait: each state in which a call can be, and how it ends.
//!
//! A call can wait for these. Each line ends with the latest time at which the wait is over:
//!
//!  * the log entry that assigns its token ([`Until::TokenAssigned`]): after the request timeout.
//!    Then the token is checked by the state that this member has.
//!  * the next request for a read index ([`Calls::gather`]): when the next turn begins.
//!  * the driver's answer to its request ([`RequestPurpose`]): an election timeout after the
//!    deadline of the request.
//!  * the state from which the leader has answered about a lease ([`Until::LeaseApplied`]): at the
//!    deadline of that request.
//!  * the end of a compaction on this member ([`Until::Compacted`]): with the compaction, however
//!    long it takes.
//!  * another member to lead ([`Until::Leads`]): after the request timeout.
//!  * the hash of a password, or a signed token (`Jobs` in [`super::login`]): when the vault has
//!    done its work.
//!  * its turn to read, or the rest of a long read (`Reads` in [`super::reads`]): when the read is
//!    complete.
//!  * memory for its answer (`Reads` in [`super::reads`]): after the request timeout.
//!
//! [`Calls`] has the calls in the first six states. The last three keep their own lists, because
//! other threads work on them and must be told when a call is cancelled.
//!
//! Law 4 of the edge bounds the number of calls. The calls that wait for a token, and those with
//! passwords, also have lower bounds of their own ([`super::parked`], [`super::login`]).
//!
//! Laws:
//!  1. A call is in one state at a time. The code that takes it out of a state answers it, or puts
//!     it into its next state.
//!  2. Cancelled calls are removed from their states before any call continues, so no other code
//!     sees them ([`Edge::forget_cancelled`]). The request of a cancelled call stays, without a
//!     purpose, and still counts, because the driver works on it. A call that waits for an entry
//!     leaves an empty place until this entry is applied. A read that has begun is only marked,
//!     because another thread may have it. A login keeps its purpose: see law 4 of
//!     [`super::login`].
//!  3. The driver answers each request soon after its deadline (law 2 of the node). If it does not,
//!     the edge refuses the call an election timeout later.
//!  4. Calls that can continue at the same time do so in the order in which they began to wait.
//!  5. A write enters only the ring of requests. A read that is answered at once enters no list.
//!
//! Worked example: a client asks a follower for the keys of a lease, and the call waits for the
//! driver. The leader answers when it has applied entry 12. The follower has applied entry 10, so
//! the call waits again. It reads the keys when entry 12 is published.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::api::query::{Answer, AnswerBody, Header};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::{Index, LeaseId, MemberId, Revision};
use holdfast_core::store::View;
use holdfast_core::support::ascending::Ascending;
use holdfast_core::time::Instant;
use holdfast_core::watch::{WatchRequest, WatchStreamId};
use holdfast_net::call::StreamId;

use super::login::Checked;
use super::reads::{PendingRead, Read};
use super::work::Lease;
use super::{CallQuery, Edge};
use crate::auth::Credential;

/// The purpose of a request to the driver.
#[derive(Clone, Debug)]
pub(super) enum RequestPurpose {
    /// Answers the call with the body of the driver's answer.
    Write(StreamId),
    /// The read index of all these reads.
    Reads(Vec<PendingRead>),
    /// A renewal of this lease. The answer shows this revision, the newest one when the request
    /// arrived. A later one may already include the end of the lease. etcd reads the revision
    /// before the renewal, too.
    KeepAlive(StreamId, LeaseId, Revision),
    /// The remaining time of a lease.
    TimeToLive(TimeToLiveCall),
    /// The leases in the order of their remaining time, for this caller.
    Leases(StreamId, Credential),
    /// A token for a user whose password was right.
    Login(Box<Checked>),
    /// A compaction to this revision that is answered once this member has carried it out.
    Physical(StreamId, Revision),
    /// An automatic compaction.
    Compaction,
    /// A read index for the inspector.
    Inspection,
    /// The call was cancelled, so nobody needs the driver's answer.
    Cancelled,
}

impl RequestPurpose {
    /// The call that waits for the driver's answer. Reads share a request, so they have none here.
    pub(super) fn call(&self) -> Option<StreamId> {
        match self {
            RequestPurpose::Write(call)
            | RequestPurpose::Physical(call, _)
            | RequestPurpose::KeepAlive(call, ..)
            | RequestPurpose::Leases(call, _)
            | RequestPurpose::TimeToLive(TimeToLiveCall { call, .. }) => Some(*call),
            RequestPurpose::Login(checked) => Some(checked.call()),
            RequestPurpose::Reads(_)
            | RequestPurpose::Compaction
            | RequestPurpose::Inspection
            | RequestPurpose::Cancelled => None,
        }
    }

    /// Number of reads that share the request.
    fn reads(&self) -> usize {
        if let RequestPurpose::Reads(reads) = self { reads.len() } else { 0 }
    }
}

/// A query for a lease's remaining time. `keys` is the caller if it also wants the keys.
#[derive(Clone, Debug)]
pub(super) struct TimeToLiveCall {
    pub call: StreamId,
    pub id: LeaseId,
    pub keys: Option<Credential>,
}

/// A request that the driver has not answered.
#[derive(Debug)]
pub(super) struct OpenRequest {
    /// The time until which the driver may work on it.
    pub deadline: Instant,
    pub purpose: RequestPurpose,
}

/// What a call waits for if it is not an answer of the driver, and what is needed to continue it.
#[derive(Debug)]
pub(super) enum Until {
    /// This member has applied the log entry that assigns the caller's token.
    TokenAssigned(Index, Unidentified),
    /// This member has applied as much as the leader had when it answered about the lease.
    LeaseApplied { applied: Index, call: StreamId, by: Credential, lease: Lease },
    /// This member has carried out the compaction to this revision. Then the call gets `result`.
    Compacted { revision: Revision, call: StreamId, result: Result<Header, Rejection> },
    /// The member `to` is the leader.
    Leads { to: MemberId, call: StreamId },
    /// This member has applied this entry. The call that waited for it was cancelled, and only its
    /// place is left.
    Cancelled(Index),
}

/// A query or a request for a watch whose caller cannot be identified yet.
#[derive(Debug)]
pub(super) enum Unidentified {
    Ask(Box<CallQuery>),
    Watch(WatchStreamId, WatchRequest, Credential),
}

/// How far this member is, as far as calls wait for it.
#[derive(Debug)]
pub(super) struct Progress {
    /// The last entry in the published state.
    pub applied: Index,
    /// The last compaction that was carried out.
    pub compacted: Revision,
    pub leader: Option<MemberId>,
}

impl Until {
    /// Whether the call can continue.
    pub(super) fn is_met(&self, progress: &Progress) -> bool {
        match self {
            Until::TokenAssigned(entry, _)
            | Until::LeaseApplied { applied: entry, .. }
            | Until::Cancelled(entry) => *entry <= progress.applied,
            Until::Compacted { revision, .. } => *revision <= progress.compacted,
            Until::Leads { to, .. } => progress.leader == Some(*to),
        }
    }

    /// The log entry, if this member must apply one.
    pub(super) fn entry(&self) -> Option<Index> {
        match self {
            Until::TokenAssigned(entry, _)
            | Until::LeaseApplied { applied: entry, .. }
            | Until::Cancelled(entry) => Some(*entry),
            Until::Compacted { .. } | Until::Leads { .. } => None,
        }
    }

    /// The call. A request for a watch is none.
    fn call(&self) -> Option<StreamId> {
        match self {
            Until::TokenAssigned(_, Unidentified::Ask(asked)) => Some(asked.call),
            Until::TokenAssigned(_, Unidentified::Watch(..)) | Until::Cancelled(_) => None,
            Until::LeaseApplied { call, .. }
            | Until::Compacted { call, .. }
            | Until::Leads { call, .. } => Some(*call),
        }
    }
}

/// A call that waits for something else than the driver's answer.
#[derive(Debug)]
struct Wait {
    deadline: Instant,
    until: Until,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Calls {
    /// The requests at the driver, by their numbers. Their deadlines ascend, too, because the clock
    /// of a member does not go back. One ordered queue for the deadlines of all calls would cost
    /// each request 50 to 90 ns; this list costs it 3 ns.
    requests: Ascending<OpenRequest>,
    /// Reads that wait for the request for a read index.
    gathered: Vec<PendingRead>,
    /// Number of reads whose read index is requested.
    indexing: usize,
    /// The other calls, in the order in which they began to wait.
    waits: Vec<Wait>,
}

impl Calls {
    /// Number of requests at the driver and of calls that wait for something else.
    pub(super) fn len(&self) -> usize {
        self.requests.len() + self.waits.len()
    }

    /// Number of reads that wait for a read index.
    pub(super) fn reads(&self) -> usize {
        self.gathered.len() + self.indexing
    }

    /// Adds a request to the driver. Its number must be higher than all before.
    pub(super) fn request(&mut self, number: u64, deadline: Instant, purpose: RequestPurpose) {
        self.indexing += purpose.reads();
        self.requests.push(number, OpenRequest { deadline, purpose });
    }

    /// The purpose of a request that the driver has not answered.
    pub(super) fn purpose(&self, number: u64) -> Option<&RequestPurpose> {
        self.requests.get(number).map(|request| &request.purpose)
    }

    /// Takes out a request that the driver has answered.
    pub(super) fn take_request(&mut self, number: u64) -> Option<OpenRequest> {
        let request = self.requests.remove(number)?;
        self.indexing -= request.purpose.reads();
        Some(request)
    }

    /// Takes out the oldest request if its deadline has passed by more than `grace`.
    pub(super) fn take_late_request(
        &mut self,
        now: Instant,
        grace: Duration,
    ) -> Option<OpenRequest> {
        let (number, _) =
            self.requests.first().filter(|(_, request)| request.deadline + grace <= now)?;
        self.take_request(number)
    }

    /// Adds a read that needs a read index.
    pub(super) fn gather(&mut self, read: PendingRead) {
        self.gathered.push(read);
    }

    /// Takes out the reads that need a read index.
    pub(super) fn take_gathered(&mut self) -> Vec<PendingRead> {
        std::mem::take(&mut self.gathered)
    }

    /// Lets a call wait.
    pub(super) fn wait(&mut self, deadline: Instant, until: Until) {
        self.waits.push(Wait { deadline, until });
    }

    /// What calls wait for, except for the driver's answers, in the order in which they began to
    /// wait.
    pub(super) fn waits(&self) -> impl ExactSizeIterator<Item = &Until> {
        self.waits.iter().map(|wait| &wait.until)
    }

    /// Takes out the calls that can continue.
    pub(super) fn take_ready(&mut self, progress: &Progress) -> Vec<Until> {
        let ready = self.waits.extract_if(.., |wait| wait.until.is_met(progress));
        ready.map(|wait| wait.until).collect()
    }

    /// Takes out the calls that have waited too long for something else than the driver.
    pub(super) fn take_late(&mut self, now: Instant) -> Vec<Until> {
        let late = self.waits.extract_if(.., |wait| wait.deadline <= now);
        late.map(|wait| wait.until).collect()
    }

    /// When the next call has waited too long. Requests are not included, because the driver
    /// normally answers them in time.
    pub(super) fn deadline(&self) -> Instant {
        if !self.gathered.is_empty() {
            return Instant(0);
        }
        self.waits.iter().map(|wait| wait.deadline).min().unwrap_or(Instant::NEVER)
    }

    /// Removes these calls (law 2).
    pub(super) fn forget(&mut self, cancelled: &BTreeSet<StreamId>) {
        self.gathered.retain(|read| !cancelled.contains(&read.call));
        self.waits.retain_mut(|Wait { until, .. }| {
            let is_cancelled = until.call().is_some_and(|call| cancelled.contains(&call));
            match until.entry() {
                Some(entry) if is_cancelled => *until = Until::Cancelled(entry),
                _ => return !is_cancelled,
            }
            true
        });
        self.indexing = 0;
        for OpenRequest { purpose, .. } in self.requests.values_mut() {
            let is_cancelled = purpose.call().is_some_and(|call| cancelled.contains(&call));
            match purpose {
                RequestPurpose::Reads(reads) => {
                    reads.retain(|read| !cancelled.contains(&read.call));
                    self.indexing += reads.len();
                }
                RequestPurpose::Login(checked) => checked.is_cancelled |= is_cancelled,
                _ if is_cancelled => *purpose = RequestPurpose::Cancelled,
                _ => {}
            }
        }
    }
}

impl Edge {
    /// Removes the calls that were cancelled since the last time, in one pass for all of them.
    /// Every function that continues calls begins with this.
    pub(super) fn forget_cancelled(&mut self) {
        if self.cancelled.is_empty() {
            return;
        }
        let cancelled = std::mem::take(&mut self.cancelled);
        self.calls.forget(&cancelled);
        self.jobs.forget(&cancelled, &mut *self.access.vault);
        self.reads.forget(&cancelled);
    }

    /// Lets a call wait, or continues it if it has what it would wait for.
    pub(super) fn wait(&mut self, deadline: Instant, until: Until) {
        match until.is_met(&self.progress()) {
            true => self.resume(until),
            false => self.calls.wait(deadline, until),
        }
    }

    fn progress(&self) -> Progress {
        let applied = self.source.snapshot.mark().applied.index;
        Progress { applied, compacted: self.compacted, leader: self.status.leader }
    }

    /// Continues the calls that have what they waited for.
    pub(super) fn continue_ready(&mut self) {
        for until in self.calls.take_ready(&self.progress()) {
            self.resume(until);
        }
    }

    fn resume(&mut self, until: Until) {
        let (call, answer) = match until {
            Until::Cancelled(_) => return,
            Until::TokenAssigned(_, unidentified) => return self.take_up(unidentified),
            Until::LeaseApplied { call, by, lease, .. } => {
                return self.read(PendingRead { call, by, read: Read::LeaseKeys(lease) });
            }
            Until::Compacted { call, result, .. } => {
                (call, result.map(|header| Answer { header, body: AnswerBody::Compact }))
            }
            Until::Leads { call, .. } => {
                (call, Ok(Answer { header: Header::default(), body: AnswerBody::MoveLeader }))
            }
        };
        self.reads.answers.push((call, answer));
    }

    /// Ends the waits that have taken too long.
    pub(super) fn expire(&mut self, now: Instant) {
        let grace = self.config.limits.election_timeout;
        while let Some(request) = self.calls.take_late_request(now, grace) {
            self.refuse(request.purpose, Rejection::Timeout);
        }
        for until in self.calls.take_late(now) {
            let (call, rejection) = match until {
                Until::Cancelled(_) => continue,
                Until::TokenAssigned(_, unidentified) => {
                    self.take_up(unidentified);
                    continue;
                }
                Until::LeaseApplied { call, .. } | Until::Compacted { call, .. } => {
                    (call, Rejection::Timeout)
                }
                Until::Leads { call, .. } => (call, Rejection::TimeoutLeaderTransfer),
            };
            self.reads.answers.push((call, Err(rejection)));
        }
    }
}
