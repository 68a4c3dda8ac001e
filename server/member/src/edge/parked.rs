//! Calls that wait because the log entry that their token names is not applied on this member yet.
//!
//! Laws:
//!  1. A call waits no longer than the request timeout. Then its token is checked by the state that
//!     this member has.
//!  2. The requests of one watch stream keep their order: if one waits, the later ones wait behind
//!     it.
//!  3. The number of waiting calls is bounded, because each may hold as much memory as a request.
//!     Further calls are checked at once.
//!
//! Worked example: a client logs in on member 1 and sends a call to member 3, which is behind.
//! Member 3 takes up the call when it has applied the login.

use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Index;
use holdfast_core::machine::guard::Act;
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_core::watch::{WatchRequest, WatchStreamId};
use holdfast_net::wire;

use super::calls::Unidentified;
use super::{CallQuery, Edge, Until};
use crate::auth::Credential;

impl Edge {
    /// Takes a request of a watch stream's client. A new watcher needs the permission to read its
    /// keys.
    ///
    /// # Errors
    /// The request would have to wait behind others, and too many wait already. The stream has to
    /// end.
    pub fn watch(
        &mut self,
        now: Instant,
        stream: WatchStreamId,
        request: WatchRequest,
        by: &Credential,
    ) -> Result<(), Rejection> {
        self.tick(now);
        let behind = self.calls.waits().find_map(|until| match until {
            Until::TokenAssigned(index, Unidentified::Watch(waiting, ..)) if *waiting == stream => {
                Some(*index)
            }
            _ => None,
        });
        match behind.or_else(|| self.must_wait(by)) {
            Some(_) if self.parked_count() >= self.config.auth.waiting_max => {
                return Err(Rejection::TooManyRequests);
            }
            Some(index) => self.park_until(index, Unidentified::Watch(stream, request, by.clone())),
            None => self.watch_now(stream, request, by),
        }
        Ok(())
    }

    /// Lets the query wait if necessary. Otherwise returns it.
    pub(super) fn park(&mut self, asked: CallQuery) -> Option<CallQuery> {
        match self.must_wait(&asked.by) {
            Some(index) => {
                self.park_until(index, Unidentified::Ask(Box::new(asked)));
                None
            }
            None => Some(asked),
        }
    }

    /// Continues a call whose token is assigned, or was not assigned in time (law 1).
    pub(super) fn take_up(&mut self, unidentified: Unidentified) {
        match unidentified {
            Unidentified::Ask(asked) => {
                let mut outgoing = std::mem::take(&mut self.outgoing);
                self.ask_now(*asked, &mut outgoing);
                self.outgoing = outgoing;
            }
            Unidentified::Watch(stream, request, by) => self.watch_now(stream, request, &by),
        }
    }

    /// Number of calls and watch requests that wait for a token.
    fn parked_count(&self) -> usize {
        self.calls.waits().filter(|until| matches!(until, Until::TokenAssigned(..))).count()
    }

    fn must_wait(&self, by: &Credential) -> Option<Index> {
        let applied = self.source.snapshot.mark().applied.index;
        let index = self.access.waits_for(by).filter(|index| *index > applied)?;
        (self.parked_count() < self.config.auth.waiting_max).then_some(index)
    }

    fn park_until(&mut self, index: Index, unidentified: Unidentified) {
        let deadline = self.now + self.config.limits.request_timeout;
        self.calls.wait(deadline, Until::TokenAssigned(index, unidentified));
    }

    /// As in etcd, a negative start revision is refused before the permission is checked, and
    /// everything else after.
    fn watch_now(&mut self, stream: WatchStreamId, request: WatchRequest, by: &Credential) {
        let permitted = match &request {
            WatchRequest::Create(create) if create.start >= 0 => {
                self.access.permit(&self.source.snapshot, by, Act::Range(&create.keys))
            }
            _ => Ok(()),
        };
        match permitted {
            Ok(()) => self.hub.request(stream, request, &self.source.snapshot),
            Err(rejection) => {
                self.hub.refuse(stream, &rendered(rejection), &self.source.snapshot);
            }
        }
    }
}

/// A status as gRPC for Go prints it: the text that etcd sends to a watcher.
fn rendered(rejection: Rejection) -> String {
    let status = wire::status_of(rejection);
    format!("rpc error: code = {:?} desc = {}", status.code, status.message)
}
