//! Imports the data of a source into the store of a new member. Each kind of source has one method.
//! The method for an archive is in `moment.rs`.

use std::fs::File;
use std::path::Path;

use holdfast_archive::name::Timeline;
use holdfast_archive::time::Time;
use holdfast_core::id::Revision;
use holdfast_core::store::Cause;
use holdfast_member::restore::{
    NewState, Progress, bump_revision, check, copy, database, import_snapshot,
};
use holdfast_settings::config::Config;
use holdfast_storage::engine::Import;

use super::log::{MembersAfter, Replay};
use super::stopped::Stopped;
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
    /// The highest revision of the archive, or 0.
    pub archived: Revision,
    /// See [`Stopped::doubtful`].
    pub doubtful: u64,
    pub time: Option<Time>,
    pub is_next_undated: bool,
}

impl Imported {
    fn new(records: u64) -> Imported {
        Imported { records, ..Imported::default() }
    }
}

impl Importer<'_> {
    pub(super) fn snapshot(self, file: &File) -> Result<Imported, Cause> {
        let records = import_snapshot(file, &self.new_state, self.store, self.progress)?;
        Ok(Imported::new(records))
    }

    /// Imports a snapshot while another thread verifies its checksum. A wrong checksum explains any
    /// error of the import, so it is reported first.
    pub(super) fn unchecked_snapshot(self, file: &File, path: &Path) -> Result<Imported, Cause> {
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
    pub(super) fn etcd(self, etcd: &EtcdDir) -> Result<Imported, Cause> {
        let Importer { config, new_state, store, progress } = self;
        // The revision is raised only after the log is applied, because conditions in the log name
        // old revisions.
        let unraised = NewState { bump: None, ..new_state };
        let records = database::import(&etcd.database, &etcd.state, &unraised, store, progress)?;
        Replay { config, at: new_state.at, fate: MembersAfter::New }.run(etcd, store)?;
        bump_revision(&new_state, store)?;
        etcd.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
        Ok(Imported::new(records))
    }

    pub(super) fn holdfast(self, stopped: &Stopped) -> Result<Imported, Cause> {
        let records = copy::import(&stopped.state, &self.new_state, self.store, self.progress)?;
        Ok(Imported { time: stopped.time, doubtful: stopped.doubtful, ..Imported::new(records) })
    }
}
