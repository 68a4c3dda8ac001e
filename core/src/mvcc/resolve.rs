//! Turns results of the state machine into answers for clients, by reading the values that they
//! name.
//!
//! The ranges inside a write transaction are evaluated here, too, and not while it is applied.
//!
//! Leaves out the header, which the edge and the session fill in, and the answers that need the
//! request again (keep-alive, time-to-live).
//!
//! Laws:
//!  1. All steps of an answer read the snapshot that was published with the result. The records
//!     that the result names still exist there, even if a later command of the same turn has
//!     compacted them, because nothing is physically removed before the publication.
//!  2. Nothing is refused here, since the state machine has already refused what it must. Only a
//!     transaction of plain ranges, which never reaches the state machine, can be refused here,
//!     once its branch is known.
//!  3. A step reads what its budget allows: one operation at a time, a long one in parts.
//!  4. Once an answer has kept as many pairs as its memory reservation allows, further ones are
//!     only measured.
//!
//! Worked example: `TxnDone { ops: [Range { below: r5.1, .. }] }` reads the published state as it
//! was strictly below r5.1, after the first change of that transaction.

use std::ops::ControlFlow;
use std::vec::IntoIter;

use bytes::Bytes;

use crate::api::pairs::{self, Pairs};
use crate::api::query::{AnswerBody, DeleteAnswer, OpAnswer, RangeAnswer, TxnAnswer};
use crate::api::request::{Compare, Txn, TxnOp};
use crate::api::response::{Body, DeleteDone, OpDone, TxnDone};
use crate::api::unread::Content;
use crate::id::{RevSub, Revision};
use crate::mvcc::comparison::Comparison;
use crate::mvcc::range::RangeScan;
use crate::mvcc::{Budget, ReadError, check_range, read_within, skipped};
use crate::store::{Fault, View};
use crate::support::answer_memory::{Hold, Sealed};

/// What is needed to turn a result of the state machine into the client's answer.
#[derive(Debug)]
pub enum Resolved {
    Complete(AnswerBody),
    /// Values must be read for the answer.
    Reading(Box<Resolution>),
    /// The body is no answer by itself (`Done`, `ReadIndex`, `LeaseKeepAlive`, `LeaseTimeToLive`,
    /// `LeasesByTimeLeft`, `TransferLeadership`).
    Nothing,
}

/// Begins to turn `body` into the client's answer. Reads nothing yet.
pub fn begin(body: Body) -> Resolved {
    let op = match body {
        Body::Put(done) if done.prev.is_none() => {
            return Resolved::Complete(AnswerBody::Put(None));
        }
        Body::DeleteRange(done) if done.prev.is_empty() => {
            let answer = deleted(done.deleted, Pairs::default());
            return Resolved::Complete(AnswerBody::DeleteRange(answer));
        }
        Body::Put(done) => OpDone::Put(Revision::EMPTY, done),
        Body::DeleteRange(done) => OpDone::DeleteRange(Revision::EMPTY, done),
        Body::Txn(done) => match written(&done) {
            Some(answer) => return Resolved::Complete(AnswerBody::Txn(answer)),
            None => OpDone::Txn(done),
        },
        Body::Compact => return Resolved::Complete(AnswerBody::Compact),
        Body::LeaseGrant { id, ttl } => {
            return Resolved::Complete(AnswerBody::LeaseGrant { id, ttl });
        }
        Body::LeaseRevoke => return Resolved::Complete(AnswerBody::LeaseRevoke),
        Body::Alarms(alarms) => return Resolved::Complete(AnswerBody::Alarms(alarms)),
        Body::Auth(reply) => return Resolved::Complete(AnswerBody::Auth(reply)),
        Body::MemberAdd { member, members } => {
            return Resolved::Complete(AnswerBody::MemberAdd { member, members });
        }
        Body::Members(members) => return Resolved::Complete(AnswerBody::Members(members)),
        Body::Done
        | Body::ReadIndex
        | Body::LeaseKeepAlive { .. }
        | Body::LeaseTimeToLive { .. }
        | Body::LeasesByTimeLeft(_)
        | Body::TransferLeadership => return Resolved::Nothing,
    };
    Resolved::Reading(Box::new(Resolution::of(Stage::Next(op))))
}

/// The answer of a transaction that has only written, and needs no previous pairs. `None` for
/// others, for which values must be read.
fn written(done: &TxnDone) -> Option<TxnAnswer> {
    let mut ops = Vec::with_capacity(done.ops.len());
    for op in &done.ops {
        ops.push(match op {
            OpDone::Put(revision, done) if done.prev.is_none() => OpAnswer::Put(*revision, None),
            OpDone::DeleteRange(revision, done) if done.prev.is_empty() => {
                OpAnswer::DeleteRange(*revision, deleted(done.deleted, Pairs::default()))
            }
            _ => return None,
        });
    }
    Some(TxnAnswer { succeeded: done.succeeded, ops })
}

/// The client's answer for `body`, read in one step; `None` if [`begin`] returns `Nothing`.
pub fn resolve(view: &dyn View, body: Body) -> Result<Option<AnswerBody>, Fault> {
    match begin(body) {
        Resolved::Complete(body) => Ok(Some(body)),
        Resolved::Reading(reading) => reading.finish(view).map(Some).map_err(unrefusable),
        Resolved::Nothing => Ok(None),
    }
}

/// Evaluates a transaction of plain ranges on a snapshot, in one step. The header has the revision
/// of the snapshot.
pub fn read_txn(view: &dyn View, request: &Txn) -> Result<TxnAnswer, ReadError> {
    match Resolution::of_reads(request.clone()).finish(view)? {
        AnswerBody::Txn(answer) => Ok(answer),
        other => unreachable!("a transaction is answered by one, not by {other:?}"),
    }
}

/// An answer that is being read. All steps use the same snapshot (law 1).
#[derive(Debug)]
pub struct Resolution {
    /// The transactions that enclose the present operation, the innermost last.
    around: Vec<Branch>,
    stage: Stage,
    /// The memory reservation of the answer, unless the range in progress has it.
    hold: Option<Hold>,
}

#[derive(Debug)]
enum Stage {
    /// Find out which branch a transaction of plain ranges takes.
    Deciding {
        txn: Txn,
        compare: usize,
        comparison: Option<Comparison>,
    },
    Next(OpDone),
    Range(Revision, Box<RangeScan>),
    /// Read the previous pair of a put.
    Put(Revision, RevSub),
    /// Read the previous pairs of a delete. `kvs` contains those that were read.
    Delete {
        revision: Revision,
        done: DeleteDone,
        kvs: Pairs<3>,
    },
    /// Reserve memory for previous pairs, before anything else is read.
    Counting {
        answer: OpAnswer,
        len: usize,
        held: usize,
    },
    /// Add this answer to the enclosing transaction.
    Done(OpAnswer),
    Complete(AnswerBody),
}

/// A branch of a transaction, partly answered.
#[derive(Debug)]
struct Branch {
    succeeded: bool,
    rest: IntoIter<OpDone>,
    answers: Vec<OpAnswer>,
}

impl Resolution {
    pub fn of_reads(txn: Txn) -> Resolution {
        assert!(txn.is_read_only(), "any other transaction goes through the log");
        Resolution::of(Stage::Deciding { txn, compare: 0, comparison: None })
    }

    fn of(stage: Stage) -> Resolution {
        Resolution { around: Vec::new(), stage, hold: None }
    }

    pub fn with_memory(self, hold: Hold) -> Resolution {
        Resolution { hold: Some(hold), ..self }
    }

    /// The ticket of the answer's memory reservation, if the last step has stopped for lack of memory.
    pub fn starved(&self) -> Option<u64> {
        match &self.stage {
            Stage::Range(_, scan) => scan.starved(),
            _ => self.hold.as_ref()?.starved(),
        }
    }

    /// Continues until the budget is spent or memory is missing. Returns true when the answer is
    /// complete. `view` must be the same in each call.
    pub fn step(&mut self, view: &dyn View, budget: &mut Budget) -> Result<bool, ReadError> {
        loop {
            let stage = std::mem::replace(&mut self.stage, Stage::Complete(AnswerBody::Compact));
            self.stage = self.advance(stage, view, budget)?;
            if let Stage::Complete(_) = self.stage {
                return Ok(true);
            }
            self.hold.as_ref().map_or(Ok(()), |hold| hold.check_length(0))?;
            if budget.is_spent() || self.starved().is_some() {
                return Ok(false);
            }
        }
    }

    /// The answer, after a step has returned true.
    pub fn into_answer(self) -> AnswerBody {
        let Stage::Complete(mut body) = self.stage else {
            unreachable!("step said that nothing is left, not {:?}", self.stage)
        };
        if let Some(hold) = self.hold {
            let held = &mut hold.seal();
            match &mut body {
                AnswerBody::Put(Some(prev)) => pairs::attach(prev, held),
                AnswerBody::DeleteRange(answer) => answer.prev_kvs.attach(held),
                AnswerBody::Txn(answer) => attach(answer, held),
                _ => {}
            }
        }
        body
    }

    fn finish(mut self, view: &dyn View) -> Result<AnswerBody, ReadError> {
        while !self.step(view, &mut Budget::unbounded())? {}
        Ok(self.into_answer())
    }

    fn advance(
        &mut self,
        stage: Stage,
        view: &dyn View,
        budget: &mut Budget,
    ) -> Result<Stage, ReadError> {
        Ok(match stage {
            Stage::Deciding { txn, compare, mut comparison } => {
                match holds(view, txn.compares.get(compare), &mut comparison, budget) {
                    Ok(None) => Stage::Deciding { txn, compare, comparison },
                    Ok(Some(true)) if compare < txn.compares.len() => {
                        Stage::Deciding { txn, compare: compare + 1, comparison: None }
                    }
                    Ok(Some(succeeded)) => begin_branch(view, txn, succeeded)?,
                    Err(fault) => self.fail(Stage::Deciding { txn, compare, comparison }, fault)?,
                }
            }
            Stage::Next(op) => {
                budget.spend(1, 0);
                self.start(view, op)
            }
            Stage::Range(revision, mut scan) => match scan.step(view, budget) {
                Ok(true) => Stage::Done(OpAnswer::Range(revision, self.keep(*scan))),
                Ok(false) => Stage::Range(revision, scan),
                Err(error) => self.fail(Stage::Range(revision, scan), error)?,
            },
            Stage::Put(revision, prev) if !budget.reaches(view, prev) => Stage::Put(revision, prev),
            Stage::Put(revision, prev) => {
                let kv =
                    view.record(prev).inspect_err(|_| self.stage = Stage::Put(revision, prev))?.kv;
                budget.spend(1, kv.len());
                self.previous_of_put(revision, prev, kv)
            }
            Stage::Delete { revision, done, kvs } => {
                self.previous_of_delete(revision, done, kvs, view, budget)?
            }
            Stage::Counting { answer, len, held } => match self.cover(held) {
                true => {
                    self.hold.iter_mut().for_each(|hold| hold.keep_part(len, held));
                    Stage::Done(answer)
                }
                false => Stage::Counting { answer, len, held },
            },
            Stage::Done(answer) => self.put_in(answer),
            Stage::Complete(body) => Stage::Complete(body),
        })
    }

    /// The next stage after a put's previous pair was read. If there is no memory to keep the pair,
    /// only its size is recorded (law 4).
    fn previous_of_put(&self, revision: Revision, at: RevSub, kv: Bytes) -> Stage {
        let len = kv.len();
        if self.around.is_empty() || len <= self.whole_bytes_left() {
            return Stage::Counting { answer: OpAnswer::Put(revision, Some(kv)), len, held: len };
        }
        let mut prev = Pairs::default();
        prev.count_only();
        prev.count(len);
        prev.leave_unread(Content::changes(vec![at], PUT_PREVIOUS_FIELD, None));
        let held = prev.held_bytes();
        Stage::Counting { answer: OpAnswer::UnreadPut(revision, prev), len, held }
    }

    /// Continues to read the previous pairs of a delete. Those beyond the memory reservation are
    /// only measured (law 4).
    fn previous_of_delete(
        &mut self,
        revision: Revision,
        done: DeleteDone,
        mut kvs: Pairs<DELETE_PREVIOUS_FIELD>,
        view: &dyn View,
        budget: &mut Budget,
    ) -> Result<Stage, ReadError> {
        if self.cover(size_of_val(&done.prev[..]) + kvs.held_bytes())
            && let Err(fault) = read_previous(view, &done.prev[kvs.len()..], &mut kvs, budget)
        {
            return self.fail(Stage::Delete { revision, done, kvs }, fault);
        }
        self.hold.as_ref().map_or(Ok(()), |hold| hold.check_length(kvs.encoded_len()))?;
        if kvs.encoded_len() > self.whole_bytes_left() {
            kvs.count_only();
        }
        if kvs.len() < done.prev.len() {
            return Ok(Stage::Delete { revision, done, kvs });
        }
        kvs.finish();
        if kvs.is_counting() {
            kvs.leave_unread(Content::changes(done.prev, DELETE_PREVIOUS_FIELD, None));
        }
        let (len, held) = (kvs.encoded_len(), kvs.held_bytes());
        let answer = OpAnswer::DeleteRange(revision, deleted(done.deleted, kvs));
        Ok(Stage::Counting { answer, len, held })
    }

    fn whole_bytes_left(&self) -> usize {
        self.hold.as_ref().map_or(usize::MAX, Hold::whole_bytes_left)
    }

    /// Keeps the stage whose step has failed, so that the step can be repeated after a repair.
    fn fail(&mut self, stage: Stage, error: impl Into<ReadError>) -> Result<Stage, ReadError> {
        self.stage = stage;
        Err(error.into())
    }

    /// Reserves `used` bytes for the present operation. Returns whether that has succeeded.
    fn cover(&mut self, used: usize) -> bool {
        self.hold.as_mut().is_none_or(|hold| hold.cover(used))
    }

    /// Takes the answer of a complete range, and keeps its memory reserved while later ranges are read.
    fn keep(&mut self, scan: RangeScan) -> RangeAnswer {
        let (answer, mut hold) = scan.into_parts();
        if let Some(hold) = &mut hold {
            hold.keep_part(answer.kvs.encoded_len(), answer.kvs.held_bytes());
        }
        self.hold = hold;
        answer
    }

    fn start(&mut self, view: &dyn View, op: OpDone) -> Stage {
        match op {
            OpDone::Range { revision, below, range } => {
                let scan = RangeScan::within(view, &range, below);
                Stage::Range(revision, Box::new(scan.with_memory(self.hold.take())))
            }
            OpDone::Put(revision, done) => match done.prev {
                Some(prev) => Stage::Put(revision, prev),
                None => Stage::Done(OpAnswer::Put(revision, None)),
            },
            OpDone::DeleteRange(revision, done) => {
                Stage::Delete { revision, done, kvs: Pairs::default() }
            }
            OpDone::Txn(TxnDone { succeeded, ops }) => {
                let answers = Vec::with_capacity(ops.len());
                self.around.push(Branch { succeeded, rest: ops.into_iter(), answers });
                self.go_on()
            }
        }
    }

    /// Adds an answer to the enclosing transaction, and continues with that transaction.
    fn put_in(&mut self, answer: OpAnswer) -> Stage {
        match self.around.last_mut() {
            Some(branch) => {
                branch.answers.push(answer);
                self.go_on()
            }
            None => Stage::Complete(match answer {
                OpAnswer::Range(_, answer) => AnswerBody::Range(answer),
                OpAnswer::Put(_, prev) => AnswerBody::Put(prev),
                OpAnswer::UnreadPut(..) => unreachable!("a single put keeps its previous pair"),
                OpAnswer::DeleteRange(_, answer) => AnswerBody::DeleteRange(answer),
                OpAnswer::Txn(answer) => AnswerBody::Txn(answer),
            }),
        }
    }

    /// The next operation of the innermost branch, or its end.
    fn go_on(&mut self) -> Stage {
        let branch = self.around.last_mut().expect("the caller has just seen it, or pushed it");
        if let Some(op) = branch.rest.next() {
            return Stage::Next(op);
        }
        let branch = self.around.pop().expect("there is a last branch");
        let answer = TxnAnswer { succeeded: branch.succeeded, ops: branch.answers };
        Stage::Done(OpAnswer::Txn(answer))
    }
}

/// Continues a compare. Returns whether it holds, once that is known. `compare` is `None` after the
/// last compare, and the result is then true.
fn holds(
    view: &dyn View,
    compare: Option<&Compare>,
    comparison: &mut Option<Comparison>,
    budget: &mut Budget,
) -> Result<Option<bool>, Fault> {
    let Some(compare) = compare else { return Ok(Some(true)) };
    comparison.get_or_insert_with(|| Comparison::new(compare)).step(view, compare, budget)
}

/// Checks the branch that a transaction of plain ranges takes, and begins it.
fn begin_branch(view: &dyn View, txn: Txn, succeeded: bool) -> Result<Stage, ReadError> {
    let revision = view.mark().revision;
    let branch = if succeeded { txn.success } else { txn.failure };
    for op in &branch {
        if let TxnOp::Range(range) = op {
            check_range(view, range)?;
            skipped::check(view, range.revision)?;
        }
    }
    let reads = branch.into_iter().map(|op| match op {
        TxnOp::Range(range) => OpDone::Range { revision, below: revision.after(), range },
        TxnOp::Put(_) | TxnOp::DeleteRange(_) | TxnOp::Txn(_) => {
            unreachable!("of_reads takes plain ranges only")
        }
    });
    Ok(Stage::Next(OpDone::Txn(TxnDone { succeeded, ops: reads.collect() })))
}

/// Gives all pairs their shares of the answer's memory reservation.
fn attach(answer: &mut TxnAnswer, held: &mut Sealed) {
    for op in &mut answer.ops {
        match op {
            OpAnswer::Range(_, range) => range.kvs.attach(held),
            OpAnswer::Txn(inner) => attach(inner, held),
            OpAnswer::UnreadPut(_, prev) => prev.attach(held),
            OpAnswer::Put(_, prev) => prev.iter_mut().for_each(|prev| pairs::attach(prev, held)),
            OpAnswer::DeleteRange(_, delete) => delete.prev_kvs.attach(held),
        }
    }
}

fn deleted(count: u64, prev_kvs: Pairs<3>) -> DeleteAnswer {
    DeleteAnswer { deleted: count as i64, prev_kvs }
}

/// The numbers of the fields `prev_kv` in a PutResponse, and `prev_kvs` in a DeleteRangeResponse.
const PUT_PREVIOUS_FIELD: u8 = 2;
const DELETE_PREVIOUS_FIELD: u8 = 3;

/// The maximum number of a delete's previous pairs that are read from the disk at the same time.
const PREVIOUS_TOGETHER: usize = 128;

/// Reads the pairs at `rest`, until the budget is spent.
fn read_previous(
    view: &dyn View,
    rest: &[RevSub],
    kvs: &mut Pairs<3>,
    budget: &mut Budget,
) -> Result<(), Fault> {
    let piece = &rest[..rest.len().min(budget.keys()).min(PREVIOUS_TOGETHER)];
    let mut more = rest.len();
    if budget.may_wait() {
        view.prefetch(piece);
    }
    read_within(view, piece, budget, &mut |pair, budget| {
        // Size the chunks on the assumption that the remaining pairs are about as long.
        kvs.expect(pair.len().saturating_mul(more));
        more -= 1;
        kvs.push(pair);
        budget.spend(1, pair.len());
        if budget.is_spent() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })
}

/// Converts the error into a fault. A range inside a write transaction is never refused here, since
/// its revision is not checked again.
fn unrefusable(error: ReadError) -> Fault {
    match error {
        ReadError::Fault(fault) => fault,
        ReadError::Rejection(rejection) => {
            Fault::new("cannot resolve a range", "transaction", rejection)
        }
    }
}
