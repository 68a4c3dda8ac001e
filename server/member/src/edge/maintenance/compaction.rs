//! Proposes automatic compactions, like a client's. The [`Compactor`] chooses the time and the
//! revision.

use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Ask, Identity, Op};
use holdfast_core::api::response::Response;
use holdfast_core::mvcc::compactor::{AutoCompaction, Compactor};
use holdfast_core::store::View;
use holdfast_core::time::Instant;

use crate::driver::DriverInput;
use crate::edge::calls::{RequestPurpose, Requests};
use crate::edge::state::MemberState;

/// The automatic compaction of an edge. It does nothing unless a rule is configured.
pub(in crate::edge) struct AutoCompactor {
    rule: Option<AutoCompaction>,
    /// Exists from the first turn on if there is a rule.
    compactor: Option<Compactor>,
}

impl AutoCompactor {
    pub(crate) fn new(rule: Option<AutoCompaction>) -> AutoCompactor {
        AutoCompactor { rule, compactor: None }
    }

    pub(crate) fn run(
        &mut self,
        state: &MemberState,
        requests: &mut Requests,
        inbox: &mut Vec<DriverInput>,
    ) {
        let Some(rule) = self.rule else { return };
        let (now, revision) = (state.now(), state.snapshot().mark().revision);
        let compactor = self.compactor.get_or_insert_with(|| Compactor::new(rule, now, revision));
        if let Some(revision) = compactor.due(now, revision, state.is_leader()) {
            let ask = Ask::Propose(Op::Compact { revision });
            requests.send(Identity::SYSTEM, ask, RequestPurpose::Compaction, inbox);
        }
    }

    /// Takes the result of an automatic compaction. A revision that is compacted already counts as
    /// a success.
    pub(crate) fn replied(&mut self, now: Instant, result: &Result<Response, Rejection>) {
        if let Some(compactor) = &mut self.compactor {
            compactor.done(now, matches!(result, Ok(_) | Err(Rejection::Compacted)));
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.compactor.as_ref().map_or(Instant::NEVER, Compactor::deadline)
    }
}
