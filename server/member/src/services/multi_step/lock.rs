//! Lock: each client writes the key `<name>/<lease in hexadecimal>`, and the client with the oldest
//! key has the lock.
//!
//! Law: if a wait fails, or its client stops waiting, the client's key is removed. A lock that is
//! held ends with its lease or with Unlock.
//!
//! As in etcd, a call that is cancelled before its first write is answered may leave its key. A late
//! deletion could remove the key of the client's next call, which may hold the lock by then.

use bytes::Bytes;
use holdfast_core::api::query::{Answer, AnswerBody, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{KeyRange, Range, Txn, TxnOp};
use holdfast_core::watch::WatchResponse;
use holdfast_net::call::GrpcStatus;
use holdfast_net::proto::v3lockpb as pb;
use holdfast_net::wire::Origin;

use super::queue_wait::{QueueWait, Seen};
use super::{
    Step, created_at, delete, done, fail, first_created, first_pair, grant, key_of, put, ranged,
    read, under,
};

#[derive(Debug)]
pub(super) struct Lock {
    wait: QueueWait,
    key: Bytes,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Grant,
    Try,
    Look,
    Watch,
    Check,
    /// The client's key is being removed. Then the call ends with this text.
    Release(&'static str),
}

impl Lock {
    pub(super) fn begin(message: &Bytes) -> Result<(Lock, Step), GrpcStatus> {
        let request: pb::LockRequest = read(message)?;
        let wait = QueueWait { prefix: under(&request.name), revision: 0 };
        let mut lock = Lock { wait, key: Bytes::new(), stage: Stage::Grant };
        let step = if request.lease == 0 { grant() } else { lock.acquire(request.lease) };
        Ok((lock, step))
    }

    fn acquire(&mut self, lease: i64) -> Step {
        self.stage = Stage::Try;
        self.key = key_of(&self.wait.prefix, lease);
        let own = TxnOp::Range(Range::of(KeyRange::single(self.key.clone())));
        let owner = TxnOp::Range(first_created(&self.wait.prefix));
        Step::Ask(Query::Txn(Txn {
            compares: vec![created_at(&self.key, 0)],
            success: vec![TxnOp::Put(put(self.key.clone(), Bytes::new(), lease)), owner.clone()],
            failure: vec![own, owner],
        }))
    }

    pub(super) fn answered(&mut self, origin: Origin, answer: &Answer) -> Step {
        match (&self.stage, &answer.body) {
            (Stage::Grant, AnswerBody::LeaseGrant { id, .. }) => self.acquire(id.0),
            (Stage::Try, AnswerBody::Txn(txn)) => {
                let own = first_pair(ranged(answer, 0)).filter(|_| !txn.succeeded);
                self.wait.revision =
                    own.map_or(answer.header.revision, |own| own.create_revision).0;
                let owner = first_pair(ranged(answer, 1));
                if owner.is_none_or(|owner| owner.create_revision.0 == self.wait.revision) {
                    return self.held(origin, answer);
                }
                self.stage = Stage::Look;
                self.wait.look()
            }
            (Stage::Look, _) => match QueueWait::found(answer) {
                Some(watch) => {
                    self.stage = Stage::Watch;
                    watch
                }
                None => {
                    self.stage = Stage::Check;
                    Step::Ask(Query::Range(Range::of(KeyRange::single(self.key.clone()))))
                }
            },
            (Stage::Check, _) => match first_pair(ranged(answer, 0)) {
                None => fail("mutex: session is expired"),
                Some(own) if own.create_revision.0 == self.wait.revision => {
                    self.held(origin, answer)
                }
                // Another call with this lease has recreated the key, so it is now last in the
                // lock's queue.
                Some(own) => {
                    (self.wait.revision, self.stage) = (own.create_revision.0, Stage::Look);
                    self.wait.look()
                }
            },
            (Stage::Release(text), _) => fail(text),
            (Stage::Grant | Stage::Try | Stage::Watch, _) => fail(Rejection::Corrupt.text()),
        }
    }

    pub(super) fn refused(&mut self, rejection: Rejection) -> Step {
        match self.stage {
            Stage::Grant | Stage::Try => fail(rejection.text()),
            Stage::Look | Stage::Watch | Stage::Check => self.release(rejection.text()),
            Stage::Release(text) => fail(text),
        }
    }

    pub(super) fn watched(&mut self, response: &WatchResponse) -> Step {
        match QueueWait::seen(response) {
            Seen::Nothing => Step::Wait,
            Seen::Deleted => {
                self.stage = Stage::Look;
                self.wait.look()
            }
            Seen::Lost(text) => self.release(text),
        }
    }

    pub(super) fn abandoned(&self) -> Option<Query> {
        let waits = matches!(self.stage, Stage::Look | Stage::Watch | Stage::Check);
        waits.then(|| delete(self.key.clone()))
    }

    pub(super) fn is_cleaning_up(&self) -> bool {
        matches!(self.stage, Stage::Release(_))
    }

    fn release(&mut self, text: &'static str) -> Step {
        self.stage = Stage::Release(text);
        Step::Ask(delete(self.key.clone()))
    }

    fn held(&self, origin: Origin, answer: &Answer) -> Step {
        let header = Some(origin.header(answer.header));
        done(&pb::LockResponse { header, key: self.key.clone() })
    }
}
