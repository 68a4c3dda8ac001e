//! Ends the open streams whose clients have lost their access.
//!
//! Laws:
//!  1. When authentication is enabled, each stream without a user ends with `Unavailable`. Clients
//!     retry after that code, and log in first.
//!     So does a stream that may outlast its token, when its user is deleted.
//!  2. A snapshot ends when its user loses the role root.
//!
//! Leaves out the permissions of watchers, which the edge checks for each state. Each renewal, and
//! each step of a multi-step call, has a check of its own.
//!
//! Worked example: an anonymous client observes an election, and root runs `auth enable`. The call
//! ends before the next value of the leader. The client logs in, and observes again.

use holdfast_core::api::rejection::Rejection;
use holdfast_core::machine::guard::Act;
use holdfast_net::call::{Code, GrpcStatus, StreamId};
use holdfast_net::wire;

use super::EdgeServices;
use super::calls::CallState;
use crate::auth::Credential;

impl EdgeServices {
    /// Call it before any answer or event of a new state is sent.
    pub(super) fn end_unpermitted(&mut self) {
        for (watch, progress) in self.context.edge.take_watches_without_login() {
            let watch = StreamId(watch.0);
            // The end of a call drops its unsent long messages, so the report would be wrong.
            let is_true = self.method_of(watch).is_some() && !self.context.long.has(watch);
            if let Some(progress) = progress.filter(|_| is_true) {
                let term = self.view().status().term;
                let message = self.context.codec.encode_watch(term, &progress);
                self.context.send(watch, message, false);
            }
            let stream = self.multi_step.owner_of_watch(watch).unwrap_or(watch);
            if self.method_of(stream).is_some() {
                self.end(stream, login_needed());
            }
        }
        let state = self.view().auth_state();
        let before = std::mem::replace(&mut self.auth_state, state);
        if before == state {
            return;
        }
        let gone = self.context.edge.take_gone_users();
        for (stream, by) in self.callers_of_streams() {
            if state.enabled && !before.enabled && by == Credential::None || by.is_among(&gone) {
                self.end(stream, login_needed());
            } else if self.backups.is_sending(stream)
                && self.context.edge.permit(&by, Act::Admin).is_err()
            {
                let denied = wire::status_of(Rejection::PermissionDenied);
                self.end(stream, if before.enabled { denied } else { login_needed() });
            }
        }
    }

    /// The streams that need a user, other than watches.
    fn callers_of_streams(&self) -> Vec<(StreamId, Credential)> {
        let streams = self.context.calls.iter().filter(|(_, call)| call.method.is_stream());
        let callers = streams.filter_map(|(stream, call)| match &call.state {
            CallState::Renewals(renewals) => Some((stream, renewals.by.clone())),
            CallState::Backup(by) => Some((stream, by.clone())),
            _ => Some((stream, self.multi_step.credential(stream)?.clone())),
        });
        callers.collect()
    }
}

fn login_needed() -> GrpcStatus {
    let message = "etcdserver: access has changed: log in, and call again".into();
    GrpcStatus { code: Code::Unavailable, message }
}
