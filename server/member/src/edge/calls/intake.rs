//! Puts a new call into its first state: a request to the driver, a read, a password job, or a
//! wait. A call that needs none of these is answered at once.
//!
//! This handler enforces the bounds on the number of calls (law 4 of the edge).
//!
//! Worked example: a put is identified and becomes a request. A linearizable range is gathered for
//! the next read index. A serializable range is read at once.

use holdfast_core::api::auth::AuthQuery;
use holdfast_core::api::query::{AnswerBody, Downgrade, Header, Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Identity, Op, TakeoverOp};
use holdfast_core::id::{Index, MemberId, Revision};
use holdfast_core::machine;
use holdfast_core::machine::guard::Act;
use holdfast_core::takeover::{Mixed, Rules};
use holdfast_core::time::Instant;
use holdfast_core::watch::{WatchRequest, WatchStreamId};
use holdfast_etcd_peer::report::SWITCH_TARGET;
use holdfast_net::call::StreamId;

use super::Calls;
use super::admission::{self, Decision};
use super::requests::{RequestPurpose, TimeToLiveCall};
use super::waits::{Deferred, Until};
use crate::auth::{Caller, Credential};
use crate::driver::DriverInput;
use crate::edge::access::Access;
use crate::edge::login::{Login, PasswordHandler};
use crate::edge::reads::{PendingRead, Read};
use crate::edge::state::MemberState;
use crate::edge::{Arrival, CallQuery, EdgeConfig, maintenance};

pub(in crate::edge) struct Intake<'a> {
    pub config: &'a EdgeConfig,
    pub state: &'a MemberState,
    pub access: &'a mut Access,
    pub calls: &'a mut Calls,
    /// How the query arrived. A call that had to wait first gets the default connection.
    pub arrival: Arrival,
}

impl Intake<'_> {
    /// Takes a query. It waits if this member has not applied an entry that it needs.
    pub(crate) fn ask(&mut self, asked: CallQuery, inbox: &mut Vec<DriverInput>) {
        // A backup or a hash at the leader must include all acknowledged writes. A follower may already
        // have acknowledged those that the leader has announced. A backup begins with a Defragment query.
        let is_of_all_data =
            matches!(asked.query, Query::Defragment | Query::Hash | Query::HashKv { .. });
        let announced = is_of_all_data.then(|| self.state.status().announced);
        match self.awaited_entry(self.access.waits_for(&asked.by).max(announced)) {
            Some(entry) => {
                let call = Deferred::Ask(Box::new(asked), self.arrival.message_bytes);
                self.calls.waits.defer(self.state.now(), entry, call);
            }
            None => self.dispatch(asked, inbox),
        }
    }

    /// Keeps a request of a watch stream if it must wait for its token. Otherwise returns it.
    ///
    /// # Errors
    /// The request would have to wait behind others, and too many wait already.
    pub(crate) fn hold_watch(
        &mut self,
        stream: WatchStreamId,
        request: WatchRequest,
        by: &Credential,
    ) -> Result<Option<WatchRequest>, Rejection> {
        let earlier = self.calls.waits.entry_of_stream(stream);
        let entry = earlier.or_else(|| self.awaited_entry(self.access.waits_for(by)));
        let Some(entry) = entry else { return Ok(Some(request)) };
        if !self.calls.waits.can_defer() {
            return Err(Rejection::TooManyRequests);
        }
        let call = Deferred::Watch(stream, request, by.clone());
        self.calls.waits.defer(self.state.now(), entry, call);
        Ok(None)
    }

    /// The entry that a call needs, unless it is applied, or the call may not wait.
    fn awaited_entry(&self, needed: Option<Index>) -> Option<Index> {
        let entry = needed.filter(|entry| *entry > self.state.applied())?;
        let may_wait = self.state.status().refusal().is_none();
        (may_wait && self.calls.waits.can_defer()).then_some(entry)
    }

    /// Takes a query whose caller can be identified.
    pub(super) fn dispatch(&mut self, asked: CallQuery, inbox: &mut Vec<DriverInput>) {
        let CallQuery { call, query, by } = asked;
        if let Some(why) = self.state.status().refusal()
            && !self.is_always_served(&query, &by)
        {
            return self.calls.answers.refuse(call, why);
        }
        let reading = |read| PendingRead { call, by: by.clone(), read };
        let (purpose, ask) = match query {
            Query::Range(range) => {
                let local = range.serializable;
                return self.take_read(reading(Read::Range(range)), local);
            }
            Query::RangePiece(range) => return self.take_read(reading(Read::Piece(range)), true),
            Query::Txn(txn) if txn.is_read_only() => {
                let local = txn.is_serializable();
                return self.take_read(reading(Read::Txn(txn)), local);
            }
            Query::MemberList { linearizable } => {
                return self.take_read(reading(Read::Members), !linearizable);
            }
            Query::Downgrade(asked) => return self.downgrade(Caller { call, by }, asked, inbox),
            // Only the leader knows the remaining times of leases. Other members list the leases in
            // the order of their state.
            Query::LeaseLeases if self.state.is_leader() => {
                (RequestPurpose::Leases(call, by.clone()), Ask::LeasesByTimeLeft)
            }
            Query::LeaseLeases => return self.take_read(reading(Read::Leases(None)), true),
            Query::Status => return self.answer_status(call, &by),
            Query::HashKv { revision } => {
                return self
                    .take_read(reading(Read::HashKv(revision, self.state.audience())), true);
            }
            Query::Hash => return self.take_read(reading(Read::Hash), true),
            Query::Defragment => return self.answer_defragment(call, &by),
            Query::MoveLeader { to } => return self.move_leader(Caller { call, by }, to, inbox),
            Query::LeaseKeepAlive { id } => {
                if !self.may(call, &by, Act::LeaseKeepAlive(id)) {
                    return;
                }
                let revision = self.state.source().header.revision;
                (RequestPurpose::KeepAlive(call, id, revision), Ask::LeaseKeepAlive { id })
            }
            Query::LeaseTimeToLive { id, keys } => {
                if !self.may(call, &by, Act::Identified) {
                    return;
                }
                let keys = keys.then_some(by.clone());
                (
                    RequestPurpose::TimeToLive(TimeToLiveCall { call, id, keys }),
                    Ask::LeaseTimeToLive { id },
                )
            }
            Query::Auth(query) => return self.dispatch_auth(Caller { call, by }, query, inbox),
            Query::Write(Write::Compact { revision, physical: true }) => {
                let revision = Revision(revision);
                (RequestPurpose::Physical(call, revision), Ask::Propose(Op::Compact { revision }))
            }
            Query::Txn(txn) => return self.write(Caller { call, by }, Op::Txn(txn), inbox),
            Query::Write(write) => {
                let op = self.calls.requests.op(write, self.config);
                return self.write(Caller { call, by }, op, inbox);
            }
        };
        self.pass_to_driver(&by, purpose, ask, inbox);
    }

    /// Whether a member that refuses its clients still answers a query.
    fn is_always_served(&mut self, query: &Query, by: &Credential) -> bool {
        let offers_rescue = self.state.status().offers_rescue;
        match query {
            // The liveness probe reads with this credential. A failed probe would get the process killed.
            _ if *by == Credential::System => true,
            Query::Status => true,
            // The Snapshot call uses this query to check its permission.
            Query::Defragment => offers_rescue,
            // Only admins may log in. Other users must try another member, because their passwords
            // may be outdated here.
            Query::Auth(AuthQuery::Authenticate { name, .. }) => {
                offers_rescue && self.access.is_admin(self.state.snapshot(), name)
            }
            _ => false,
        }
    }

    fn dispatch_auth(&mut self, caller: Caller, query: AuthQuery, inbox: &mut Vec<DriverInput>) {
        match query {
            AuthQuery::Op(op) => self.write(caller, Op::Auth(op), inbox),
            AuthQuery::Authenticate { name, password } => {
                let read = Read::Login(Login::new(caller.call, name, password, self.deadline()));
                // A login needs no credential, and may come with an expired token.
                self.take_read(
                    PendingRead { call: caller.call, by: Credential::None, read },
                    self.state.status().offers_rescue,
                );
            }
            AuthQuery::UserAdd { name, password } => {
                self.passwords().add_user(caller, name, password);
            }
            AuthQuery::UserChangePassword { name, password } => {
                self.passwords().change_password(caller, name, password);
            }
        }
    }

    /// Passes a write to the driver, now or when it is admitted. The caller's permission is checked
    /// when the write is applied.
    pub(super) fn write(&mut self, caller: Caller, op: Op, inbox: &mut Vec<DriverInput>) {
        let Caller { call, by } = caller;
        let Some(cost) = admission::cost(&op, self.state.snapshot()) else {
            return self.pass_to_driver(&by, RequestPurpose::Write(call), Ask::Propose(op), inbox);
        };
        let identity = match self.identify_if_room(&by, true, inbox) {
            Ok(identity) => identity,
            Err(rejection) => return self.calls.answers.refuse(call, rejection),
        };
        let (connection, message_bytes) =
            (self.arrival.connection, self.arrival.message_bytes as u64);
        let cost = cost.max(message_bytes);
        let write = admission::Write { call, connection, identity, op, cost, message_bytes };
        let now = self.state.now();
        match self.calls.admission.decide(now, write) {
            Decision::Send(write, charge) => self.calls.send_write(write, charge, inbox),
            Decision::Wait => {}
            Decision::Refuse => self.calls.answers.refuse(call, Rejection::TooManyRequests),
        }
    }

    /// Passes a write to the driver without admission, even if the edge has too many calls.
    pub(crate) fn write_at_once(&mut self, asked: CallQuery, inbox: &mut Vec<DriverInput>) {
        let op = match asked.query {
            Query::Txn(txn) => Op::Txn(txn),
            Query::Write(write) => self.calls.requests.op(write, self.config),
            _ => return self.ask(asked, inbox),
        };
        let purpose = RequestPurpose::Write(asked.call);
        match self.access.identify(&asked.by) {
            Ok(identity) => self.calls.requests.send(identity, Ask::Propose(op), purpose, inbox),
            Err(rejection) => self.calls.refuse(purpose, rejection),
        }
    }

    fn pass_to_driver(
        &mut self,
        by: &Credential,
        purpose: RequestPurpose,
        ask: Ask,
        inbox: &mut Vec<DriverInput>,
    ) {
        // A renewal is exempt from the bound on reads, because a flood of reads must not let a
        // lease expire.
        let may_read = !matches!(ask, Ask::LeaseKeepAlive { .. });
        match self.identify_if_room(by, may_read, inbox) {
            Ok(identity) => self.calls.requests.send(identity, ask, purpose, inbox),
            Err(rejection) => self.calls.refuse(purpose, rejection),
        }
    }

    /// Identifies the caller of a new request to the driver. Refuses the call if too many are open.
    fn identify_if_room(
        &mut self,
        by: &Credential,
        may_read: bool,
        inbox: &[DriverInput],
    ) -> Result<Identity, Rejection> {
        let most = self.config.limits.pending_commands_max;
        let reads = if may_read { self.calls.reads.len() } else { 0 };
        if self.calls.len().max(reads).max(inbox.len()) >= most {
            return Err(Rejection::TooManyRequests);
        }
        self.access.identify(by)
    }

    /// Takes a read. A `local` read uses the newest snapshot. Others are gathered for a read index.
    fn take_read(&mut self, pending: PendingRead, local: bool) {
        let reads = self.calls.requests.reads() + self.calls.reads.len();
        if reads >= self.config.limits.pending_commands_max {
            self.calls.answers.refuse(pending.call, Rejection::TooManyRequests);
        } else if local {
            self.read(pending);
        } else {
            self.calls.requests.gather(pending);
        }
    }

    /// Begins a read for which the newest snapshot is new enough.
    pub(super) fn read(&mut self, pending: PendingRead) {
        let Calls { reads, answers, .. } = self.calls;
        match pending.read {
            Read::Login(login) => self.passwords().check_password(login),
            _ => reads.read(pending, self.state.source(), self.access, answers),
        }
    }

    /// Asks the node to hand over the leadership. The call is answered once the other member leads.
    /// It is refused if that takes longer than a request may. (In etcd a caller without a deadline
    /// waits for ever.)
    fn move_leader(&mut self, caller: Caller, to: MemberId, inbox: &mut Vec<DriverInput>) {
        let Caller { call, by } = caller;
        if !self.may(call, &by, Act::Admin) {
            return;
        }
        if let Err(rejection) = maintenance::check_transferee(self.state, to) {
            return self.calls.answers.refuse(call, rejection);
        }
        if self.calls.len() >= self.config.limits.pending_commands_max {
            return self.calls.answers.refuse(call, Rejection::TooManyRequests);
        }
        self.calls.requests.send_unawaited(Identity::SYSTEM, Ask::MoveLeader { to }, inbox);
        let (deadline, until) = (self.deadline(), Until::Leads { to, call });
        match until.is_met(self.state) {
            true => self.calls.answers.answer(call, Header::default(), AnswerBody::MoveLeader),
            false => self.calls.waits.push(deadline, until),
        }
    }

    fn answer_status(&mut self, call: StreamId, by: &Credential) {
        if self.may(call, by, Act::Identified) {
            let body = AnswerBody::Status(maintenance::status(self.state, self.config));
            self.calls.answers.answer(call, self.state.source().header, body);
        }
    }

    /// Takes a Downgrade call. During a takeover from etcd, a special target orders the switch to
    /// Holdfast's own log.
    fn downgrade(&mut self, caller: Caller, asked: Downgrade, inbox: &mut Vec<DriverInput>) {
        let (Caller { call, by }, view) = (caller, self.state.snapshot());
        match (asked, Rules::of(view)) {
            (Downgrade::Enable(target), Rules::Etcd(_)) if target == SWITCH_TARGET => {
                if self.may(call, &by, Act::Admin) {
                    let members = machine::membership(view).members.into_keys().collect();
                    let switch = Ask::Propose(Op::Takeover(TakeoverOp::Switch { members }));
                    self.pass_to_driver(&by, RequestPurpose::Write(call), switch, inbox);
                }
            }
            // A downgrade that etcd has begun can be cancelled only at a member of etcd.
            (Downgrade::Cancel, Rules::Etcd(Mixed { downgrade: Some(_), .. })) => {
                self.calls.answers.refuse(call, Rejection::DowngradeUnsupported);
            }
            (asked, _) => {
                self.take_read(PendingRead { call, by, read: Read::Downgrade(asked) }, false)
            }
        }
    }

    /// Answers a defragmentation. There is nothing to do: the member frees space by itself, and
    /// without a pause.
    fn answer_defragment(&mut self, call: StreamId, by: &Credential) {
        if self.may(call, by, Act::Admin) {
            self.calls.answers.answer(call, Header::default(), AnswerBody::Defragment);
        }
    }

    /// Checks the permission for an act that bypasses the log, and refuses the call if it is denied.
    fn may(&mut self, call: StreamId, by: &Credential, act: Act<'_>) -> bool {
        let permitted = self.access.permit(self.state.snapshot(), by, act);
        permitted.map_err(|rejection| self.calls.answers.refuse(call, rejection)).is_ok()
    }

    fn deadline(&self) -> Instant {
        self.state.now() + self.config.limits.request_timeout
    }

    pub(super) fn passwords(&mut self) -> PasswordHandler<'_> {
        let Calls { passwords: jobs, requests, answers, .. } = self.calls;
        PasswordHandler { state: self.state, access: self.access, jobs, requests, answers }
    }
}
