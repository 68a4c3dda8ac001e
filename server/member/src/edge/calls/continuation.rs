//! Continues the calls that wait: after a reply of the driver, a new state, a password job, or a deadline.
//!
//! Law: this handler never sees a cancelled call. Its constructor removes them, and the rest of the
//! edge has no other way to take a call out of its state.
//!
//! Worked example: the driver replies to a put that wants its previous value. The reply has the
//! value's position, so the call becomes a read of the snapshot that was published with the reply.

use holdfast_core::api::query::{Answer, AnswerBody, Answered, Header};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::response::{Body, Response};
use holdfast_core::id::{Index, LeaseId, RequestId};
use holdfast_core::mvcc::Pairs;
use holdfast_core::mvcc::resolve::{self, Resolved};
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_net::call::StreamId;

use super::Calls;
use super::intake::Intake;
use super::requests::{OpenRequest, RequestPurpose, TimeToLiveCall};
use super::waits::{Deferred, Until};
use crate::driver::DriverInput;
use crate::edge::inspection::Inspection;
use crate::edge::login::Checked;
use crate::edge::maintenance::compaction::AutoCompactor;
use crate::edge::reads::{PendingRead, Read, Source};
use crate::edge::watches::Watches;
use crate::edge::work::Lease;

pub(in crate::edge) struct Continuation<'a> {
    /// Puts a call into its next state.
    intake: Intake<'a>,
    /// Takes the watch requests that have waited for their tokens.
    watches: &'a mut Watches,
    /// The compactor and the inspection take the replies to their own requests.
    compactor: &'a mut AutoCompactor,
    inspection: &'a mut Inspection,
}

impl<'a> Continuation<'a> {
    /// Removes the cancelled calls, and returns the handler for the others.
    pub(crate) fn new(
        intake: Intake<'a>,
        watches: &'a mut Watches,
        compactor: &'a mut AutoCompactor,
        inspection: &'a mut Inspection,
    ) -> Continuation<'a> {
        intake.calls.remove_cancelled(&mut *intake.access.vault);
        Continuation { intake, watches, compactor, inspection }
    }

    /// Sends the deferred requests and the admitted writes, continues the calls whose password jobs
    /// are done, and asks one read index for all gathered reads.
    pub(crate) fn flush(&mut self, inbox: &mut Vec<DriverInput>) {
        let intake = &mut self.intake;
        intake.calls.requests.send_deferred(inbox);
        let now = intake.state.now();
        intake.calls.observe(now, &intake.state.status());
        while let Some((write, charge)) = intake.calls.admission.next(now) {
            intake.calls.send_write(write, charge, inbox);
        }
        let mut done = Vec::new();
        intake.access.vault.reap(now, &mut done);
        for (number, done) in done {
            if let Some((caller, op)) = intake.passwords().finish(number, done, inbox) {
                intake.write(caller, op, inbox);
            }
        }
        intake.calls.requests.send_gathered(inbox);
    }

    pub(crate) fn replied(&mut self, id: RequestId, result: Result<Response, Rejection>) {
        let request = self.intake.calls.requests.take(id.sequence);
        let Some(OpenRequest { deadline, purpose }) = request else { return };
        let state = self.intake.state;
        self.intake.calls.admission.ended(state.now(), id.sequence, result.is_ok());
        match (purpose, result) {
            (RequestPurpose::Write(call), Ok(response)) => self.answer_write(call, response),
            (RequestPurpose::Reads(reads), Ok(_)) => {
                self.intake.calls.requests.count_index(deadline);
                reads.into_iter().for_each(|pending| self.intake.read(pending));
            }
            (RequestPurpose::Physical(call, revision), Ok(response)) => {
                let result = Ok(header_of(&response));
                self.wait(Instant::NEVER, Until::Compacted { revision, call, result });
            }
            // As in etcd, the refusal is sent only after the earlier compactions have been carried out.
            (RequestPurpose::Physical(call, _), Err(Rejection::Compacted)) => {
                let revision = state.snapshot().mark().compacted;
                let result = Err(Rejection::Compacted);
                self.wait(Instant::NEVER, Until::Compacted { revision, call, result });
            }
            (RequestPurpose::KeepAlive(call, id, revision), Ok(response)) => {
                self.answer_renewal(call, id, Response { revision, ..response });
            }
            (RequestPurpose::TimeToLive(asked), Ok(response)) => {
                self.answer_time_to_live(asked, deadline, response);
            }
            (RequestPurpose::Leases(call, by), Ok(Response { body, .. })) => {
                let order = if let Body::LeasesByTimeLeft(order) = body { order } else { None };
                self.intake.read(PendingRead { call, by, read: Read::Leases(order) });
            }
            (RequestPurpose::Login(checked), result) => self.logged_in(*checked, result),
            (RequestPurpose::Compaction, result) => self.compactor.replied(state.now(), &result),
            (RequestPurpose::Inspection, result) => {
                self.inspection.confirmed(state.now(), result.is_ok());
            }
            (RequestPurpose::Cancelled, _) => {}
            (purpose, Err(rejection)) => self.intake.calls.refuse(purpose, rejection),
        }
    }

    /// Answers the gathered reads of single keys, before a new snapshot replaces the one in which
    /// their permissions were checked.
    pub(crate) fn answer_points(&mut self) {
        let Calls { reads, answers, .. } = self.intake.calls;
        reads.answer_points(self.intake.state.source(), answers);
    }

    /// Continues the calls for which the member's state is new enough.
    pub(crate) fn resume_ready(&mut self) {
        for until in self.intake.calls.waits.take_ready(self.intake.state) {
            self.resume(until);
        }
    }

    /// Ends the waits that have taken too long, continues the reads under way, and moves the
    /// complete answers to `out`.
    pub(crate) fn take_answers(&mut self, now: Instant, out: &mut Vec<(StreamId, Answered)>) {
        self.expire(now);
        let Calls { reads, answers, .. } = self.intake.calls;
        reads.work(self.intake.state.source(), self.intake.access, answers);
        reads.exchange_loads(&mut self.watches.hub, self.intake.state.source());
        answers.take(out);
    }

    fn expire(&mut self, now: Instant) {
        while let Some(call) = self.intake.calls.admission.take_late(now) {
            self.intake.calls.answers.refuse(call, Rejection::TooManyRequests);
        }
        while let Some((number, request)) = self.intake.calls.requests.take_late(now) {
            self.intake.calls.admission.ended(now, number, false);
            match request.purpose {
                RequestPurpose::Inspection => {
                    self.inspection.confirmed(self.intake.state.now(), false);
                }
                purpose => self.intake.calls.refuse(purpose, Rejection::Timeout),
            }
        }
        for until in self.intake.calls.waits.take_late(now) {
            let answers = &mut self.intake.calls.answers;
            match until {
                Until::Cancelled(_) => {}
                Until::Applied(_, call) => self.dispatch(call),
                Until::LeaseApplied { call, .. } | Until::Compacted { call, .. } => {
                    answers.refuse(call, Rejection::Timeout);
                }
                Until::Leads { call, .. } => answers.refuse(call, Rejection::TimeoutLeaderTransfer),
            }
        }
    }

    /// Lets a call wait for a state, or continues it if the member has reached that state.
    fn wait(&mut self, deadline: Instant, until: Until) {
        match until.is_met(self.intake.state) {
            true => self.resume(until),
            false => self.intake.calls.waits.push(deadline, until),
        }
    }

    fn resume(&mut self, until: Until) {
        let answers = &mut self.intake.calls.answers;
        match until {
            Until::Cancelled(_) => {}
            Until::Applied(_, call) => self.dispatch(call),
            Until::LeaseApplied { call, by, lease, .. } => {
                self.intake.read(PendingRead { call, by, read: Read::LeaseKeys(lease) });
            }
            Until::Compacted { call, result, .. } => {
                answers
                    .push(call, result.map(|header| Answer { header, body: AnswerBody::Compact }));
            }
            Until::Leads { call, .. } => {
                answers.answer(call, Header::default(), AnswerBody::MoveLeader);
            }
        }
    }

    /// Begins a call that has waited for a log entry, whether the entry came or the
    /// wait timed out.
    fn dispatch(&mut self, call: Deferred) {
        let intake = &mut self.intake;
        match call {
            Deferred::Ask(asked, message_bytes) => {
                let mut inbox = intake.calls.requests.lend_deferred();
                intake.arrival.message_bytes = message_bytes;
                intake.dispatch(*asked, &mut inbox);
                intake.arrival.message_bytes = 0;
                intake.calls.requests.return_deferred(inbox);
            }
            Deferred::Watch(stream, request, by) => {
                self.watches.request(stream, request, &by, intake.access, intake.state.snapshot());
            }
        }
    }

    fn logged_in(&mut self, checked: Checked, result: Result<Response, Rejection>) {
        let call = checked.call();
        if checked.is_cancelled {
            // The login may start another wait below. Cancelling it again removes it from that wait.
            self.intake.calls.cancel(call);
        }
        if let Some(response) = self.intake.passwords().logged_in(checked, result) {
            self.answer_write(call, response);
        }
    }

    fn answer_write(&mut self, call: StreamId, response: Response) {
        let Calls { reads, answers, .. } = self.intake.calls;
        let header = header_of(&response);
        match resolve::begin(response.body) {
            Resolved::Complete(body) => answers.answer(call, header, body),
            // Only requests of the member itself have no body, and nobody reads their answers.
            Resolved::Nothing => answers.answer(call, header, AnswerBody::Compact),
            Resolved::Reading(resolution) => {
                let source = Source { header, snapshot: self.intake.state.snapshot().clone() };
                reads.resolve(call, source, *resolution, answers);
            }
        }
    }

    fn answer_renewal(&mut self, call: StreamId, id: LeaseId, response: Response) {
        let ttl = match response.body {
            Body::LeaseKeepAlive { ttl } => ttl,
            _ => 0,
        };
        let body = AnswerBody::LeaseKeepAlive { id, ttl };
        self.intake.calls.answers.answer(call, header_of(&response), body);
    }

    fn answer_time_to_live(
        &mut self,
        asked: TimeToLiveCall,
        deadline: Instant,
        response: Response,
    ) {
        let TimeToLiveCall { call, id, keys } = asked;
        let (ttl, granted, applied) = match response.body {
            Body::LeaseTimeToLive { ttl, granted, applied } => (ttl, granted, applied),
            _ => (-1, 0, Index(0)),
        };
        if let Some(by) = keys.filter(|_| ttl >= 0) {
            let lease = Lease { id, ttl, granted };
            return self.wait(deadline, Until::LeaseApplied { applied, call, by, lease });
        }
        let body = AnswerBody::LeaseTimeToLive { id, ttl, granted, keys: Pairs::default() };
        self.intake.calls.answers.answer(call, header_of(&response), body);
    }
}

fn header_of(response: &Response) -> Header {
    Header { revision: response.revision, term: response.term }
}
