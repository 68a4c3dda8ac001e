//! Finds the wanted moment in an archive, and imports its state into the store of a new member.
//!
//! Worked example: revision 700 of an archive is wanted. The snapshot of revision 500 is restored
//! into a temporary folder, and the log is applied to it up to revision 700. That state is copied
//! into the new member's store.

use std::fs;

use holdfast_archive::inventory::{Plan, Target};
use holdfast_archive::name::Timeline;
use holdfast_core::store::Cause;
use holdfast_member::restore::copy;
use holdfast_member::restore::replay::{ReplayError, Until};

use super::Order;
use super::archived::Archived;
use super::importer::{Imported, Importer};
use crate::datadir::DataDir;
use crate::datadir::cause::{failed, unfit};

/// A point in an archive's history, and the objects that are needed to restore it.
pub(super) struct ArchiveMoment {
    pub archived: Archived,
    pub plan: Plan,
    pub until: Until,
    /// See [`super::Restored::is_next_undated`].
    pub is_next_undated: bool,
    /// Whether log objects of another history are an error. Otherwise they cause a warning.
    pub is_strict: bool,
}

impl ArchiveMoment {
    pub(super) fn find(
        archived: Archived,
        target: Target,
        timeline: Option<Timeline>,
        order: &Order<'_>,
    ) -> Result<ArchiveMoment, Cause> {
        let plan = archived.plan(target, timeline)?;
        if order.config.initial_cluster.len() > 1 {
            require_revision(target, &plan)?;
            Archived::check_alike(&plan, target)?;
        }
        let (plan, until, is_next_undated) = match target {
            Target::Newest => (plan, Until::End, false),
            Target::Revision(revision) => (plan, Until::Revision(revision), false),
            Target::Time(time) => {
                let found = archived.locate(&plan, time)?;
                (found.plan, Until::Entry(found.last.index), found.is_next_undated)
            }
        };
        Ok(ArchiveMoment {
            archived,
            plan,
            until,
            is_next_undated,
            is_strict: !order.skip_hash_check,
        })
    }
}

/// Refuses any target but a revision. The archive may grow between the restores of two members, so
/// any other target could give them different states.
fn require_revision(target: Target, plan: &Plan) -> Result<(), Cause> {
    match target {
        Target::Revision(_) => Ok(()),
        Target::Newest | Target::Time(_) => Err(unfit(format!(
            "the members of a cluster must restore the same revision, and an archive may grow \
             meanwhile: name one with --to-revision; {}",
            plan.revision_advice()
        ))),
    }
}

impl Importer<'_> {
    /// Restores the moment in a temporary folder within `directory`, and copies that state.
    /// [`copy`] says why the copy is needed.
    pub(super) fn archive(
        self,
        moment: &ArchiveMoment,
        directory: &DataDir,
    ) -> Result<Imported, Cause> {
        let Importer { config, new_state, store, progress } = self;
        let ArchiveMoment { ref archived, ref plan, until, is_next_undated, is_strict } = *moment;
        let folder = directory.holdfast().join("past");
        let mut restored = archived.restore(&plan.base, &folder, progress)?;
        let replayed =
            restored.replay(archived, plan, (until, is_strict), (&config.limits, progress));
        let (_, time, forked_after) = replayed.map_err(|error| match error {
            ReplayError::Other(why) => why,
            ReplayError::Absent(why) => archived.refusal(why),
        })?;
        if let Some(revision) = forked_after.map(|revision| revision.0) {
            eprintln!(
                "Warning: the changes after revision {revision} belong to another history, as after \
                 a rollback of a disk. The result mixes both. To avoid that, restore with \
                 --to-revision {revision}."
            );
        }
        let records = copy::import(&restored.store, &new_state, store, progress)?;
        drop(restored);
        fs::remove_dir_all(&folder).map_err(|error| failed("remove", &folder, &error))?;
        let (timeline, time) = (Some(plan.base.name.timeline), Some(time));
        let archived = archived.catalog.newest_revision();
        Ok(Imported { records, timeline, archived, doubtful: 0, time, is_next_undated })
    }
}
