//! Asks a member whether a client may open a watch, or get a cached read.
//!
//! The proxy sends a transaction with the client's token, whose unused branch reads the range. A
//! member checks the permissions of both branches, and runs only the empty one. So the check costs
//! the same for a range of any size. For a watch the answer is linearizable, and has the revision
//! after which a watch of new events starts.
//!
//! Law: a member decides on each new watch, even if an equal watch is open.
//!
//! Worked example: a client without a login has read `secret`, and the answer is cached. An operator
//! enables authentication at a member. The client's next read is refused.

use bytes::Bytes;
use holdfast_client::watches::{COMPACTED, NO_LEADER};
use holdfast_core::api::rejection::Rejection;
use holdfast_net::call::{self, Call, Method};
use holdfast_net::proto::etcdserverpb as pb;
use prost::Message;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::calls::{Proxy, header_of, metadata};
use super::watching::{ASK_EVERY, ELECTION_MAX, PAUSE, is_final};

impl Proxy {
    /// The reason for refusing a watch, in a member's words. `None` if the watch is permitted.
    ///
    /// # Errors
    /// The client's call must end.
    pub(super) async fn reason_to_refuse(
        &self,
        given: &call::Metadata,
        mut ask: pb::WatchCreateRequest,
    ) -> Result<Option<String>, Status> {
        if ask.start_revision < 0 {
            return Ok(Some(COMPACTED.to_owned()));
        }
        self.space.watch(&mut ask);
        let key = if ask.key.is_empty() { Bytes::from_static(b"\0") } else { ask.key };
        let is_empty = !matches!(&ask.range_end[..], b"" | b"\0") && ask.range_end <= key;
        let range = pb::RangeRequest { key, range_end: ask.range_end, ..Default::default() };
        match self.check_permission(given, range).await {
            Ok(()) => Ok(is_empty.then(|| "mvcc: watcher range is empty".to_owned())),
            Err(status) if is_refusal(status.code()) => Ok(Some(format!(
                "rpc error: code = {:?} desc = {}",
                status.code(),
                status.message()
            ))),
            Err(status) => Err(status),
        }
    }

    /// Checks the permission for a serializable read. Like that read, the check needs no leader.
    pub(super) async fn check_read(
        &self,
        call: &Call,
        ask: &pb::RangeRequest,
    ) -> Result<(), Status> {
        let question = self.space.request(Method::Txn, in_unused_branch(ask.clone()))?;
        self.upstream.ask(Method::Txn, &metadata(&call.metadata)?, question).await.map(drop)
    }

    /// Asks one member after the other, until one decides.
    async fn check_permission(
        &self,
        given: &call::Metadata,
        range: pb::RangeRequest,
    ) -> Result<(), Status> {
        let whole = pb::RangeRequest { count_only: true, ..range.clone() }.encode_to_vec();
        let (mut method, mut question) = (Method::Txn, in_unused_branch(range));
        self.upstream.check(&question)?;
        let metadata = metadata(&call::Metadata { require_leader: true, ..given.clone() })?;
        let (began, known) = (Instant::now(), self.watches.borrow().header().revision);
        loop {
            // A frozen member must not delay the watch. The timeout grows, so that a slow member
            // can still answer.
            let limit = ASK_EVERY + began.elapsed();
            match self.upstream.ask_within(limit, method, metadata.clone(), question.clone()).await
            {
                Ok(answer) => {
                    self.watches.borrow_mut().note_linearizable(&header_of(&answer)?, known);
                    return Ok(());
                }
                // `--max-txn-ops=0` refuses every transaction, so a range is used to check the
                // permission.
                Err(status) if status.message() == Rejection::TooManyOps.text() => {
                    (method, question) = (Method::Range, whole.clone().into());
                }
                // Retries, because an error from a busy member would end the client's other watches, too.
                Err(status) if status.message() == Rejection::TooManyRequests.text() => {
                    sleep(PAUSE).await
                }
                Err(status) if is_final(&status) => return Err(status),
                _ if given.require_leader && began.elapsed() > ELECTION_MAX => {
                    return Err(Status::unavailable(NO_LEADER));
                }
                _ => sleep(PAUSE).await,
            }
        }
    }
}

fn in_unused_branch(range: pb::RangeRequest) -> Bytes {
    let unused = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range)) };
    pb::TxnRequest { failure: vec![unused], ..Default::default() }.encode_to_vec().into()
}

/// Whether a member has refused the caller: for a missing permission, a bad token, or a missing login.
pub(super) fn is_refusal(code: Code) -> bool {
    matches!(code, Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument)
}
