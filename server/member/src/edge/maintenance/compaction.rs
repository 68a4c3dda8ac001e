//! Proposes automatic compactions, like a client's. The [`Compactor`] chooses the time and the
//! revision.

use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Identity, Op};
use holdfast_core::api::response::Response;
use holdfast_core::api::status::Role;
use holdfast_core::mvcc::compactor::Compactor;
use holdfast_core::store::View;
use holdfast_core::time::Instant;

use crate::driver::DriverInput;
use crate::edge::{Edge, RequestPurpose};

impl Edge {
    /// Proposes a compaction if one is due.
    pub(in crate::edge) fn compact_by_itself(&mut self, inbox: &mut Vec<DriverInput>) {
        let Some(rule) = self.config.auto_compaction else { return };
        let now = self.now;
        let revision = self.source.snapshot.mark().revision;
        let leads = self.status.role == Role::Leader;
        let compactor = self.compactor.get_or_insert_with(|| Compactor::new(rule, now, revision));
        if let Some(revision) = compactor.due(now, revision, leads) {
            let ask = Ask::Propose(Op::Compact { revision });
            self.send(Identity::SYSTEM, ask, RequestPurpose::Compaction, inbox);
        }
    }

    /// Takes the result of an automatic compaction. If another one has already compacted the
    /// revision, that is a success.
    pub(in crate::edge) fn compacted_by_itself(
        &mut self,
        now: Instant,
        result: &Result<Response, Rejection>,
    ) {
        if let Some(compactor) = &mut self.compactor {
            compactor.done(now, matches!(result, Ok(_) | Err(Rejection::Compacted)));
        }
    }
}
