//! A keepalive stream that the proxy opens to a member, to renew the leases of a client.
//!
//! The member goes on serving an open stream after its token has expired. A new stream with that
//! token would be refused.
//!
//! Worked example: the proxy renews the leases 7 and 8, and the client has no permission for 8. The
//! member answers for 7, and ends the stream with the refusal. The renewal of 8 fails with that
//! status, and so do all later renewals on this stream.

use std::cell::RefCell;
use std::collections::HashMap;
use std::convert::Infallible;
use std::rc::Rc;

use bytes::Bytes;
use holdfast_client::client::Queue;
use holdfast_client::link::Fault;
use holdfast_net::call::Method;
use holdfast_net::proto::etcdserverpb as pb;
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::calls::broken;
use super::upstream::Upstream;

const UNSENT_MAX: usize = 64;

#[derive(Default)]
struct State {
    unanswered: HashMap<i64, oneshot::Sender<pb::LeaseKeepAliveResponse>>,
    end: Option<Status>,
}

pub(super) struct RenewalCall {
    requests: mpsc::Sender<Bytes>,
    state: Rc<RefCell<State>>,
    /// The task that reads the member's answers. Dropping it ends the call.
    _listener: JoinSet<()>,
}

impl RenewalCall {
    pub(super) fn open(upstream: Rc<Upstream>, metadata: MetadataMap) -> RenewalCall {
        let (requests, queue) = mpsc::channel(UNSENT_MAX);
        let (state, mut listener) = (Rc::new(RefCell::new(State::default())), JoinSet::new());
        let shared = state.clone();
        listener.spawn_local(async move {
            let Err(status) = listen(&upstream, metadata, Queue(queue), &shared).await;
            shared.replace(State { end: Some(status), ..State::default() });
        });
        RenewalCall { requests, state, _listener: listener }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.borrow().end.is_some()
    }

    /// Renews a lease. Fails without sending if the member has not answered the previous renewal of
    /// this lease. The member may be frozen, and the caller can then open another call.
    pub(super) async fn renew(&self, id: i64) -> Result<pb::LeaseKeepAliveResponse, Status> {
        let room = self.requests.reserve().await;
        let (sender, answer) = oneshot::channel();
        let is_free = !self.state.borrow().unanswered.contains_key(&id);
        if is_free && !self.has_ended() {
            self.state.borrow_mut().unanswered.insert(id, sender);
            if let Ok(room) = room {
                room.send(pb::LeaseKeepAliveRequest { id }.encode_to_vec().into());
            }
            if let Ok(answer) = answer.await {
                return Ok(answer);
            }
        }
        let end = self.state.borrow().end.clone();
        Err(end.unwrap_or_else(|| Status::unavailable("the member does not answer")))
    }
}

async fn listen(
    upstream: &Upstream,
    metadata: MetadataMap,
    requests: Queue<Bytes>,
    state: &RefCell<State>,
) -> Result<Infallible, Status> {
    let link = upstream.link().await?;
    let answers = link.converse(Method::LeaseKeepAlive.path(), metadata, requests).await;
    let mut answers = answers.map_err(|fault| fault.status)?;
    loop {
        let answer = answers.message().await.map_err(|status| Fault::of(status).status)?;
        let answer = answer.ok_or_else(|| Status::unavailable("the member has ended the call"))?;
        let answer = pb::LeaseKeepAliveResponse::decode(answer).map_err(broken)?;
        if let Some(waiting) = state.borrow_mut().unanswered.remove(&answer.id) {
            // The client may have left.
            let _ = waiting.send(answer);
        }
    }
}
