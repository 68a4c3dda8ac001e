//! Imports the data of a source into the store of a new member. Each kind of source has one method.
//!
//! Worked example: revision 700 of an archive is wanted. The snapshot of revision 500 is restored
//! into a temporary folder, and the log is applied to it up to revision 700. That state is copied
//! into the new member's store, and its revision is raised by a billion.

use std::fs::{self, File};
use std::path::Path;

use holdfast_archive::name::Timeline;
use holdfast_archive::time::Time;
use holdfast_core::store::View;
use holdfast_member::restore::replay::ReplayError;
use holdfast_member::restore::{
    NewState, Progress, bump_revision, check, copy, database, import_snapshot,
};
use holdfast_settings::config::Config;
use holdfast_storage::engine::Import;

use super::log::{MembersAfter, Replay};
use super::source::ArchiveMoment;
use super::stopped::Stopped;
use crate::datadir::DataDir;
use crate::datadir::etcd_dir::EtcdDir;

/// The empty store of a new member, and the settings of the state that it gets.
pub(super) struct Importer<'a> {
    pub config: &'a Config,
    pub new_state: NewState<'a>,
    pub store: &'a mut Import,
    pub progress: &'a mut Progress<'a>,
}

/// The fields of [`super::Restored`] that depend on the source.
#[derive(Default)]
pub(super) struct Imported {
    pub records: u64,
    pub timeline: Option<Timeline>,
    pub raised: u64,
    pub time: Option<Time>,
    pub is_next_undated: bool,
}

impl Imported {
    fn new(records: u64, new_state: &NewState<'_>) -> Imported {
        Imported { records, raised: new_state.bump.unwrap_or(0), ..Imported::default() }
    }
}

impl Importer<'_> {
    pub(super) fn snapshot(self, file: &File) -> Result<Imported, String> {
        let records = import_snapshot(file, &self.new_state, self.store, self.progress)?;
        Ok(Imported::new(records, &self.new_state))
    }

    /// Imports a snapshot while another thread verifies its checksum. A wrong checksum explains any
    /// error of the import, so it is reported first.
    pub(super) fn unchecked_snapshot(self, file: &File, path: &Path) -> Result<Imported, String> {
        std::thread::scope(|scope| {
            let checking = std::thread::Builder::new().spawn_scoped(scope, || check(file, path));
            let imported = self.snapshot(file);
            match checking.ok().and_then(|thread| thread.join().ok()) {
                Some(checked) => checked.and(imported),
                None => check(file, path).and(imported),
            }
        })
    }

    /// Imports etcd's database, and applies the entries of etcd's log that the database lacks.
    pub(super) fn etcd(self, etcd: &EtcdDir) -> Result<Imported, String> {
        let Importer { config, new_state, store, progress } = self;
        // The revision rises only after the log, because conditions in the log name old revisions.
        let unraised = NewState { bump: None, ..new_state };
        let records = database::import(&etcd.database, &etcd.state, &unraised, store, progress)?;
        Replay { config, at: new_state.at, fate: MembersAfter::New }.run(etcd, store)?;
        bump_revision(&new_state, store)?;
        etcd.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
        Ok(Imported::new(records, &new_state))
    }

    pub(super) fn holdfast(self, stopped: &Stopped) -> Result<Imported, String> {
        let records = copy::import(&stopped.state, &self.new_state, self.store, self.progress)?;
        Ok(Imported { time: stopped.time, ..Imported::new(records, &self.new_state) })
    }

    /// Restores the moment in a temporary folder within `directory`, and copies that state.
    /// [`copy`] says why the copy is needed.
    pub(super) fn archive(
        self,
        moment: &ArchiveMoment,
        directory: &DataDir,
    ) -> Result<Imported, String> {
        let Importer { config, mut new_state, store, progress } = self;
        let ArchiveMoment { ref archived, ref plan, until, is_next_undated, is_strict } = *moment;
        let folder = directory.holdfast().join("past");
        let mut restored = archived.restore(&plan.base, &folder, progress)?;
        let replayed =
            restored.replay(archived, plan, (until, is_strict), (&config.limits, progress));
        let (_, time, forked_after) = replayed.map_err(|error| match error {
            ReplayError::EndsEarly { .. } => archived.refusal(&error.to_string()),
            ReplayError::Other(why) => why,
        })?;
        if let Some(revision) = forked_after.map(|revision| revision.0) {
            eprintln!(
                "Warning: the changes after revision {revision} belong to another history, as after \
                 a rollback of a disk. The result mixes both. To avoid that, restore with \
                 --to-revision {revision}."
            );
        }
        new_state.bump.get_or_insert_with(|| archived.raise(restored.store.mark().revision));
        let records = copy::import(&restored.store, &new_state, store, progress)?;
        drop(restored);
        fs::remove_dir_all(&folder)
            .map_err(|error| format!("cannot remove {}: {error}", folder.display()))?;
        let (timeline, time) = (Some(plan.base.name.timeline), Some(time));
        Ok(Imported { timeline, time, is_next_undated, ..Imported::new(records, &new_state) })
    }
}
