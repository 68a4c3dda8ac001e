//! Compares etcd's hash of all keys and their old revisions with this member's.
//!
//! Laws:
//!  1. Two hashes are compared only if both sides are compacted at the same revision.
//!  2. If no key is live, etcd's hash depends on the progress of its compaction. Such a hash proves
//!     no difference, and is never served to etcd's corruption checks.
//!  3. For a large store, etcd is only asked for the hash of its second-to-last compaction. It has
//!     that hash in memory, or refuses the revision, and reads no data.
//!
//! Worked example: the hashes were equal at revision 900, and differ at 1,000. The member reports that
//! at once. Seven more hashes then show that revision 941 is the first that differs.

use std::ops::ControlFlow;

use holdfast_core::api::query::{AnswerBody, Query};
use holdfast_core::api::request::{KeyRange, RangeEnd};
use holdfast_core::id::Revision;
use holdfast_core::message::HashOutcome;
use holdfast_core::mvcc::Budget;
use holdfast_core::mvcc::hash::{Audience, HashKv, KvHash};
use holdfast_core::store::{Cause, FaultKind, View};
use holdfast_member::auth::Credential;
use holdfast_storage::snapshot::Snapshot;

use super::{Pair, postponed};

/// How many hashes that matched etcd's are kept to answer etcd's corruption checks.
const VERIFIED_MAX: usize = 16;

/// The compacted revision at the last round.
#[derive(Default)]
pub(super) struct Compactions(Revision);

impl Compactions {
    /// Compares the hashes of the second-to-last compaction, which etcd has in memory (law 3).
    pub(super) async fn compare(&mut self, pair: &Pair<'_>) -> Result<(), Cause> {
        let state = pair.state_behind_etcd().await?;
        let earlier = std::mem::replace(&mut self.0, state.mark().compacted);
        if earlier >= self.0 || !has_key_since(&state, earlier) {
            return Ok(());
        }
        let own =
            pair.takeover.query(Credential::System, Query::HashKv { revision: earlier.0 }).await;
        match (own.map(|answer| answer.body), pair.etcd_hash(earlier).await?) {
            (Ok(AnswerBody::HashKv(own)), HashOutcome::Hash(theirs)) if own == theirs => {
                pair.keys_are_equal(earlier)
            }
            (Ok(AnswerBody::HashKv(own)), HashOutcome::Hash(theirs))
                if own.compacted == theirs.compacted =>
            {
                pair.differs(earlier, "the hashes of its compaction differ");
            }
            _ => {}
        }
        Ok(())
    }
}

impl Pair<'_> {
    pub(super) async fn compare_hashes(&self) -> Result<(), Cause> {
        let state = self.state_behind_etcd().await?;
        let (revision, compacted) = (state.mark().revision, state.mark().compacted);
        // At the compacted revision, etcd returns its hash from before compacting, so ask for 0.
        let asked = if revision == compacted { Revision(0) } else { revision };
        let theirs = self.etcd_hash(asked).await?;
        match (self.confirmed(&state, revision, theirs).await?, has_key_since(&state, revision)) {
            (None, false) if compacted.0 > 0 => Err(postponed(
                "etcd's hash is not reliable for a store without older keys: write a key, or wait",
            )),
            (None, _) => {
                self.differs(revision, "the hashes of the keys differ");
                self.find_first(&state).await
            }
            (Some(equal), has_keys) => {
                let mut verified = self.takeover.verified.borrow_mut();
                if has_keys {
                    verified.push_front(equal);
                    verified.truncate(VERIFIED_MAX);
                }
                self.keys_are_equal(revision);
                Ok(())
            }
        }
    }

    /// Returns etcd's hash if this member computes the same one, or else `None`.
    async fn confirmed(
        &self,
        state: &Snapshot,
        revision: Revision,
        theirs: HashOutcome,
    ) -> Result<Option<KvHash>, Cause> {
        let theirs = match theirs {
            HashOutcome::Hash(it)
                if (it.revision, it.compacted) == (revision, state.mark().compacted) =>
            {
                it
            }
            _ => {
                return Err(postponed(
                    "a compaction came between the two hashes: wait for the next comparison",
                ));
            }
        };
        let state = state.clone();
        let own = self.takeover.apart(move |is_wanted| {
            let mut hash = HashKv::new(&state, revision.0).map_err(postponed)?;
            let unreadable = |why| {
                FaultKind::Unreadable(None)
                    .because(format!("this member cannot read its data: {why:?}"))
            };
            while is_wanted()
                && !hash.step(&state, &mut Budget::new(4096, 4 << 20)).map_err(unreadable)?
            {
            }
            Ok::<_, Cause>(hash.finish_for(Audience::Etcd))
        });
        Ok((own.await? == theirs).then_some(theirs))
    }

    /// Bisects the revisions since the last equal hash.
    async fn find_first(&self, state: &Snapshot) -> Result<(), Cause> {
        let (mut equal, mut different) = (state.mark().compacted.0.max(0), state.mark().revision.0);
        equal = equal.max(self.takeover.report(|report| report.equal_revision));
        while equal + 1 < different {
            let middle = Revision(equal.midpoint(different));
            let theirs = self.etcd_hash(middle).await?;
            match self.confirmed(state, middle, theirs).await? {
                Some(_) => equal = middle.0,
                None => different = middle.0,
            }
        }
        self.differs(Revision(different), "the hashes of the keys differ from here on");
        Ok(())
    }
}

/// Whether some key is known to have been live since `revision`. Only then is etcd's hash at that
/// revision certain to be comparable with Holdfast's. The reason: if one revision deletes a key and
/// puts it again, etcd's hash treats the key as deleted. The search gives up after 10,000 keys.
fn has_key_since(state: &dyn View, revision: Revision) -> bool {
    let all = KeyRange { start: Default::default(), end: RangeEnd::Open };
    let (mut is_found, mut rows) = (false, 0..10_000);
    state.scan(&all, &mut |_, row| {
        let is_first_change = row.modified.main == revision && row.modified.sub == 0;
        is_found = !row.is_tombstone() && (row.created < revision || is_first_change);
        if is_found || rows.next().is_none() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    is_found || rows.is_empty() && revision >= state.mark().revision && state.count(&all) > 0
}
