//! Numbers the requests of an edge to the driver, and keeps each one's purpose until its reply.
//!
//! Laws:
//!  1. Requests reach the driver in the order of their numbers, because the node expects that. A
//!     request that arises while no inbox is at hand is *deferred*, and precedes all later ones.
//!  2. Linearizable reads that arrive in one turn share one request for a read index.
//!  3. The driver answers each request soon after its deadline (law 2 of the node). If it does not,
//!     the edge gives the request up an election timeout later.
//!
//! Worked example: two reads and a put arrive. The put becomes request 7 at once. The reads become
//! request 8 when the turn begins.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::query::Write;
use holdfast_core::api::request::{Ask, Identity, Op, Request};
use holdfast_core::id::{LeaseId, RequestId, Revision};
use holdfast_core::node::input::Input;
use holdfast_core::support::ascending::Ascending;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_net::call::StreamId;

use crate::auth::Credential;
use crate::driver::DriverInput;
use crate::edge::EdgeConfig;
use crate::edge::login::Checked;
use crate::edge::reads::PendingRead;
use crate::telemetry::load::ConsensusTimes;

#[derive(Clone, Debug)]
pub(in crate::edge) enum RequestPurpose {
    /// Answers the call with the body of the driver's answer.
    Write(StreamId),
    /// The request asks for one read index for all these reads.
    Reads(Vec<PendingRead>),
    /// A renewal of this lease. The answer carries the given revision, the newest when the request
    /// arrived, because a later one may already include the lease's end. etcd also reads the
    /// revision before it renews.
    KeepAlive(StreamId, LeaseId, Revision),
    TimeToLive(TimeToLiveCall),
    /// The leases in the order of their remaining time, for this caller.
    Leases(StreamId, Credential),
    /// A token for a user whose password was right.
    Login(Box<Checked>),
    /// A compaction to this revision that is answered once this member has carried it out.
    Physical(StreamId, Revision),
    Compaction,
    /// A read index for the inspector.
    Inspection,
    /// The call was cancelled, so nobody needs the driver's answer.
    Cancelled,
}

impl RequestPurpose {
    /// The call that waits for the driver's answer. `None` for reads, which share one request.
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

    fn reads(&self) -> usize {
        if let RequestPurpose::Reads(reads) = self { reads.len() } else { 0 }
    }
}

/// A query for a lease's remaining time. `keys` has the caller's credential if keys are wanted.
#[derive(Clone, Debug)]
pub(in crate::edge) struct TimeToLiveCall {
    pub call: StreamId,
    pub id: LeaseId,
    pub keys: Option<Credential>,
}

#[derive(Debug)]
pub(super) struct OpenRequest {
    /// The time until which the driver may work on it.
    pub deadline: Instant,
    pub purpose: RequestPurpose,
}

/// The requests that the driver has not answered, and the reads that wait for the next read index.
pub(in crate::edge) struct Requests {
    last: RequestId,
    /// The requests by number. This is also deadline order, because a member's clock is monotonic.
    /// So this list costs 3 ns per request, whereas one ordered queue for the deadlines of all
    /// calls would cost 50 to 90 ns.
    open: Ascending<OpenRequest>,
    /// Inputs for the driver that arose while no inbox was available.
    deferred: Vec<DriverInput>,
    /// Reads for which no read index has been requested yet.
    gathered: Vec<PendingRead>,
    /// Number of reads whose read index is requested.
    indexing: usize,
    indexes: IndexCounts,
    /// A direct-mapped cache of the timings of recent replies. In the rare case that two open calls
    /// share a slot, the slow-call report of the earlier one lacks its timings.
    times: Vec<Option<(StreamId, ConsensusTimes)>>,
    lease_ids: Rng,
    timeout: Duration,
    /// How long after its deadline a request is given up (law 3).
    grace: Duration,
    now: Instant,
}

impl Requests {
    pub(super) fn new(config: &EdgeConfig) -> Requests {
        let (member, incarnation) = (config.member, config.incarnation);
        Requests {
            last: RequestId { member, incarnation, sequence: config.sequence_base },
            open: Ascending::default(),
            deferred: Vec::new(),
            gathered: Vec::new(),
            indexing: 0,
            indexes: IndexCounts::default(),
            times: Vec::new(),
            lease_ids: Rng::new(config.seed),
            timeout: config.limits.request_timeout,
            grace: config.limits.election_timeout,
            now: Instant(0),
        }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    /// Adds a request to `inbox`, after the deferred inputs (law 1).
    pub(crate) fn send(
        &mut self,
        identity: Identity,
        ask: Ask,
        purpose: RequestPurpose,
        inbox: &mut Vec<DriverInput>,
    ) {
        self.send_deferred(inbox);
        self.last.sequence += 1;
        let deadline = self.now + self.timeout;
        self.indexing += purpose.reads();
        self.open.push(self.last.sequence, OpenRequest { deadline, purpose });
        let request = Request { id: self.last, identity, ask, deadline };
        inbox.push(DriverInput::Core(Input::Request(request)));
    }

    /// Sends a request whose reply nobody waits for.
    pub(crate) fn send_unawaited(
        &mut self,
        identity: Identity,
        ask: Ask,
        inbox: &mut Vec<DriverInput>,
    ) {
        self.send(identity, ask, RequestPurpose::Reads(Vec::new()), inbox);
    }

    /// Keeps an input for the driver until an inbox is available.
    pub(crate) fn defer(&mut self, input: DriverInput) {
        self.deferred.push(input);
    }

    /// Hands out the deferred inputs for use as an inbox. [`Requests::return_deferred`] must follow.
    pub(crate) fn lend_deferred(&mut self) -> Vec<DriverInput> {
        std::mem::take(&mut self.deferred)
    }

    /// Takes back the inbox of [`Requests::lend_deferred`], with the inputs that were added.
    pub(crate) fn return_deferred(&mut self, inbox: Vec<DriverInput>) {
        self.deferred = inbox;
    }

    pub(super) fn send_deferred(&mut self, inbox: &mut Vec<DriverInput>) {
        inbox.append(&mut self.deferred);
    }

    /// Adds a read that needs a read index.
    pub(super) fn gather(&mut self, read: PendingRead) {
        self.gathered.push(read);
    }

    /// Asks one read index for all gathered reads (law 2).
    pub(super) fn send_gathered(&mut self, inbox: &mut Vec<DriverInput>) {
        let reads = std::mem::take(&mut self.gathered);
        if !reads.is_empty() {
            self.send(Identity::default(), Ask::ReadIndex, RequestPurpose::Reads(reads), inbox);
        }
    }

    /// Converts a write into an operation. Chooses lease ids and raises short TTLs before the proposal.
    pub(super) fn op(&mut self, write: Write, config: &EdgeConfig) -> Op {
        match write {
            Write::Put(put) => Op::Put(put),
            Write::DeleteRange(delete) => Op::DeleteRange(delete),
            Write::Compact { revision, .. } => Op::Compact { revision: Revision(revision) },
            Write::LeaseGrant { id, ttl } => {
                let chosen = LeaseId((self.lease_ids.next() >> 1).max(1) as i64);
                let id = if id == LeaseId::NONE { chosen } else { id };
                Op::LeaseGrant { id, ttl: ttl.max(config.limits.lease_ttl_min()) }
            }
            Write::LeaseRevoke { id } => Op::LeaseRevoke { id },
            Write::AlarmList => Op::AlarmList,
            Write::Alarm(op) => Op::Alarm(op),
            Write::MemberAdd { peer_urls, is_learner } => Op::Member(MemberChange::Add {
                id: (config.member_id)(&peer_urls),
                peer_urls,
                is_learner,
                learners_max: config.limits.learners_max,
            }),
            Write::MemberChange(change) => Op::Member(change),
        }
    }

    pub(super) fn take(&mut self, number: u64) -> Option<OpenRequest> {
        let request = self.open.remove(number)?;
        self.indexing -= request.purpose.reads();
        self.note_times(&request);
        Some(request)
    }

    fn note_times(&mut self, request: &OpenRequest) {
        let asked = Instant(request.deadline.0.saturating_sub(self.timeout.as_nanos() as u64));
        let times = ConsensusTimes { asked, replied: self.now };
        let reads =
            if let RequestPurpose::Reads(reads) = &request.purpose { &reads[..] } else { &[] };
        for call in reads.iter().map(|read| read.call).chain(request.purpose.call()) {
            let place = call.place() % TIMES_MAX;
            if self.times.len() <= place {
                self.times.resize(place + 1, None);
            }
            self.times[place] = Some((call, times));
        }
    }

    /// The timings of a call's last answered request.
    pub(crate) fn times_of(&self, call: StreamId) -> Option<ConsensusTimes> {
        let (noted, times) = (*self.times.get(call.place() % TIMES_MAX)?)?;
        (noted == call).then_some(times)
    }

    /// Takes out the oldest request with its number, if it is to be given up (law 3).
    pub(super) fn take_late(&mut self, now: Instant) -> Option<(u64, OpenRequest)> {
        let is_late = |request: &OpenRequest| request.deadline + self.grace <= now;
        let (number, _) = self.open.first().filter(|(_, request)| is_late(request))?;
        Some((number, self.take(number)?))
    }

    /// Counts a confirmed read index. Its latency is derived from the request's `deadline`.
    pub(super) fn count_index(&mut self, deadline: Instant) {
        let took = (self.now + self.timeout).since(deadline);
        self.indexes.good += 1;
        self.indexes.took += took;
        self.indexes.slow += u64::from(took > SLOW_INDEX);
    }

    pub(super) fn count_failed_index(&mut self) {
        self.indexes.failed += 1;
    }

    /// Removes cancelled calls. Their requests stay, because the driver works on them.
    pub(super) fn forget(&mut self, cancelled: &BTreeSet<StreamId>) {
        self.gathered.retain(|read| !cancelled.contains(&read.call));
        self.indexing = 0;
        for OpenRequest { purpose, .. } in self.open.values_mut() {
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

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn reads(&self) -> usize {
        self.gathered.len() + self.indexing
    }

    /// Whether reads or inputs wait for the next turn of the driver.
    pub(super) fn has_unsent(&self) -> bool {
        !self.gathered.is_empty() || !self.deferred.is_empty()
    }

    pub(crate) fn call_of(&self, id: RequestId) -> Option<StreamId> {
        self.open.get(id.sequence)?.purpose.call()
    }

    pub(crate) fn last(&self) -> RequestId {
        self.last
    }

    pub(crate) fn indexes(&self) -> IndexCounts {
        self.indexes
    }
}

/// Counters of read indexes. All reads that arrive together share one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexCounts {
    /// Number of confirmed read indexes.
    pub good: u64,
    pub took: Duration,
    /// Number of confirmed read indexes that took longer than [`SLOW_INDEX`].
    pub slow: u64,
    pub failed: u64,
}

/// The most calls whose consensus timings are kept.
const TIMES_MAX: usize = 1 << 14;

/// The time after which etcd repeats the request for a read index.
const SLOW_INDEX: Duration = Duration::from_millis(500);

impl IndexCounts {
    pub(in crate::edge) fn with(self, other: IndexCounts) -> IndexCounts {
        IndexCounts {
            good: self.good + other.good,
            took: self.took + other.took,
            slow: self.slow + other.slow,
            failed: self.failed + other.failed,
        }
    }
}
