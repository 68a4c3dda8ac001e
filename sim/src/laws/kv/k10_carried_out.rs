//! K10: a physical compaction is always answered, but not before the member has done it.
//!
//! A compaction immediately removes the index rows of keys that were deleted at or below the
//! compacted revision. Their records stay on the disk until a checkpoint frees them, but nobody can
//! read them.
//!
//! The refusal of an already compacted revision must also wait until that compaction is done.
//!
//! The checker examines the state from which the member's edge reads when it sends the answer. It
//! ignores seeds over HTTP/2, where the shipped services send the answer and hide that moment.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use holdfast_core::api::query::{Query, Write};
use holdfast_core::id::Revision;
use holdfast_core::store::View;

use crate::clients::history::OpId;
use crate::laws::state_comparison::all_keys;
use crate::laws::{Checker, Scene, Seen, Verdict};

/// The member and the revision of each physical compaction that is in the log and has no answer
/// yet.
#[derive(Default)]
pub(in crate::laws) struct CarriedOut(BTreeMap<OpId, (usize, Revision)>);

impl Checker for CarriedOut {
    const ID: &'static str = "K10";

    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict {
        match seen {
            Seen::Replied { op } if scene.swarm.transport.is_none() => {
                let record = scene.history.record(*op);
                if let Query::Write(Write::Compact { revision, physical: true }) = record.query {
                    self.0.insert(*op, (record.member, Revision(revision)));
                }
            }
            Seen::Stopped { member } => self.0.retain(|_, (asked, _)| asked != member),
            Seen::CarriedOut { op, view } => {
                let Some((member, revision)) = self.0.remove(op) else {
                    return Err(format!("request {} is carried out, and was not decided", op.0));
                };
                scene.compared();
                return is_carried_out(*view, revision).map_err(|what| {
                    format!("member {member} says that it has compacted to {revision}, and {what}")
                });
            }
            Seen::CompactedBefore { op, view } => {
                let record = scene.history.record(*op);
                if let Query::Write(Write::Compact { revision, .. }) = record.query
                    && scene.model.skipped_to(Revision(revision)).is_none()
                {
                    let (member, revision) = (record.member, Revision(revision));
                    scene.compared();
                    return is_carried_out(*view, revision).map_err(|what| {
                        format!("member {member} says that {revision} is compacted, and {what}")
                    });
                }
            }
            Seen::Settled => {
                if let Some((op, (member, revision))) = self.0.first_key_value() {
                    return Err(format!(
                        "request {} of member {member} to compact to {revision} is decided and never answered",
                        op.0
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn is_carried_out(view: &dyn View, revision: Revision) -> Verdict {
    let compacted = view.mark().compacted;
    if compacted < revision {
        return Err(format!("reads go back to {compacted}"));
    }
    let mut left = None;
    view.scan(&all_keys(), &mut |key, row| {
        if !row.is_tombstone() || row.modified.main > revision {
            return ControlFlow::Continue(());
        }
        let key = String::from_utf8_lossy(key);
        left = Some(format!("still has {key:?}, deleted at {}", row.modified));
        ControlFlow::Break(())
    });
    left.map_or(Ok(()), Err)
}
