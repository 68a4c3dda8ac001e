//! Maintenance.Snapshot: checks the caller's permission, then sends a [`Backup`] piece by piece.
//!
//! Laws:
//!  1. The pieces of a turn stay within the edge's budget for streams, and a full stream gets none.
//!  2. A backup keeps the files of its snapshot on disk. So its call ends if the member has
//!     compacted since the snapshot, and the client has read nothing for [`STALL_MAX`].
//!
//! Leaves out what a backup contains ([`crate::backup`]).

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::api::query::{Answered, Query};
use holdfast_core::id::Revision;
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_net::call::{Method, StreamId};
use holdfast_net::grpc::Taken;
use holdfast_net::proto::etcdserverpb::SnapshotRequest;
use holdfast_net::wire;

use super::calls::{CallState, OpenCalls};
use super::context::CallContext;
use super::long_messages::STALL_MAX;
use crate::auth::Caller;
use crate::backup::Backup;
use crate::telemetry::load::Subject;

#[derive(Default)]
pub(super) struct Backups {
    /// Maps each client's call to the internal call that checks its permission, and the reverse.
    checks: BTreeMap<StreamId, StreamId>,
    owners: BTreeMap<StreamId, StreamId>,
    sending: BTreeMap<StreamId, Sending>,
}

struct Sending {
    backup: Backup,
    /// The compacted revision of the backup's snapshot.
    compacted: Revision,
    /// When the backup's stream last had room.
    moved_at: Instant,
}

impl Backups {
    pub(super) fn begin(&mut self, caller: Caller, message: &Bytes, context: &mut CallContext) {
        let Caller { call: stream, by } = caller;
        if let Err(status) = wire::decode_request::<SnapshotRequest>(message) {
            return context.end(stream, status);
        }
        context.open(stream, Method::Snapshot, CallState::Backup(by.clone()));
        // A Defragment query serves as the check: it needs the same permission and has no effect.
        // It also waits until this member has applied the caller's login, and the entries that it has announced.
        let check = context.ask_internal(by, Query::Defragment);
        self.checks.insert(stream, check);
        self.owners.insert(check, stream);
    }

    /// The client's call for which the internal `call` checks the permission.
    pub(super) fn owner(&self, call: StreamId) -> Option<StreamId> {
        self.owners.get(&call).copied()
    }

    /// Handles the answer to a permission check, and begins the backup if it is permitted. Answers
    /// to other calls are returned to the caller.
    pub(super) fn answered(
        &mut self,
        call: StreamId,
        answered: Answered,
        context: &mut CallContext,
    ) -> Option<Answered> {
        let Some(stream) = self.owners.remove(&call) else { return Some(answered) };
        self.checks.remove(&stream);
        let edge = &context.edge;
        let (wake, patience) = (edge.thread_wake(), edge.repair_patience());
        match answered.and_then(|_| Backup::begin(edge.snapshot().clone(), wake, patience)) {
            Ok(backup) => {
                let (compacted, moved_at) = (edge.snapshot().mark().compacted, context.now());
                if let Some(CallState::Backup(by)) = context.calls.state_mut(stream) {
                    *by = context.edge.lasting(by);
                }
                self.sending.insert(stream, Sending { backup, compacted, moved_at });
                context.wake();
            }
            Err(rejection) => context.end(stream, wire::status_of(rejection)),
        }
        None
    }

    /// Whether a call has passed its check, and is being sent.
    pub(crate) fn is_sending(&self, stream: StreamId) -> bool {
        self.sending.contains_key(&stream)
    }

    /// Whether a piece can be sent without a turn of the driver.
    pub(super) fn is_ready(&self, calls: &OpenCalls) -> bool {
        self.sending.iter().any(|(stream, it)| it.backup.is_ready() && !calls.is_full(*stream))
    }

    /// The next time at which a piece can be made or sent, even if the driver has no turn.
    pub(super) fn deadline(&self, calls: &OpenCalls) -> Instant {
        let with_room = self.sending.iter().filter(|(stream, _)| !calls.is_full(**stream));
        with_room.map(|(_, it)| it.backup.deadline()).min().unwrap_or(Instant::NEVER)
    }

    /// Sends this turn's pieces of all backups.
    pub(super) fn send(&mut self, now: Instant, context: &mut CallContext) {
        self.sending.retain(|stream, Sending { backup, compacted, moved_at }| {
            if !context.calls.is_full(*stream) {
                *moved_at = now;
            } else if now.since(*moved_at) >= STALL_MAX
                && context.edge.snapshot().mark().compacted > *compacted
            {
                context.end_stalled(&[*stream]);
                return false;
            }
            backup.tick(now);
            send_pieces(*stream, backup, context)
        });
    }

    pub(super) fn forget(&mut self, stream: StreamId, context: &mut CallContext) {
        self.sending.remove(&stream);
        if let Some(check) = self.checks.remove(&stream) {
            self.owners.remove(&check);
            context.edge.cancel(check);
        }
    }
}

/// Sends this turn's pieces of one backup. Returns whether the call goes on.
fn send_pieces(stream: StreamId, backup: &mut Backup, context: &mut CallContext) -> bool {
    while !context.calls.is_full(stream) && !context.edge.stream_budget().is_spent() {
        match backup.next(context.edge.stream_budget()) {
            Ok(Some((message, last))) => {
                if let Some(CallState::Backup(by)) = context.calls.state_mut(stream) {
                    let (by, subject) = (by.clone(), Subject::Method(Method::Snapshot.path()));
                    context.count_sent((stream, &by), &subject, message.len());
                }
                if context.send(stream, message, last) == Taken::Gone || last {
                    context.calls.close(stream);
                    return false;
                }
            }
            Ok(None) => break,
            Err(rejection) => {
                context.end(stream, wire::status_of(rejection));
                return false;
            }
        }
    }
    true
}
