//! The commands `snapshot list` and `snapshot verify`, which print and check the restore points of
//! an archive.
//!
//! `verify` restores a snapshot, and applies the log after it up to the next snapshot. Both states
//! must have the same data. So a lost or changed request is noticed.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_archive::catalog::Catalog;
use holdfast_archive::inventory::{Inventory, Object, Plan, Stretch, Target};
use holdfast_archive::name::Timeline;
use holdfast_core::id::Position;
use holdfast_core::limits::Limits;
use holdfast_core::mvcc::hash::hash_kv;
use holdfast_core::store::View;
use holdfast_etcdfile::State;
use holdfast_member::backup::state;
use holdfast_member::restore::replay::Until;
use holdfast_recovery::restore::archived::{Archived, RestoredState};
use holdfast_settings::go_notation;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use super::Failure;
use super::command::{Archive, Verify};
use super::restore::Bar;

/// Prints the points in time that can be restored. Fails if there are none.
pub fn list(flags: &Archive) -> Result<String, Failure> {
    let archived = Archived::open(&flags.from, flags.archive_keys.as_deref())?;
    let catalog = &archived.catalog;
    let snapshots: usize = catalog.timelines().map(|(_, inventory)| inventory.bases().len()).sum();
    if snapshots == 0 {
        let why = "there is no snapshot in the archive yet, so nothing can be restored";
        return Err(format!("{}: {why}", flags.from).into());
    }
    let (cluster, size) = (archived.cluster.0, go_notation::size(catalog.bytes()));
    let mut text = format!("cluster {cluster:x}: snapshots: {snapshots}, {size}\n");
    for (timeline, inventory) in catalog.timelines().filter(|(_, one)| one.last().is_some()) {
        text += &head(catalog, timeline);
        if inventory.is_empty() {
            text += "no snapshot yet\n";
        }
        for Stretch { first, last } in inventory.stretches() {
            let (from, to) = (first.revision.0, last.revision.0);
            text += &format!("revisions {from} to {to}, from {} to {}\n", first.time, last.time);
        }
    }
    Ok(text)
}

/// The heading for the lines of a timeline. Empty if there is only one timeline.
fn head(catalog: &Catalog, timeline: Timeline) -> String {
    let is_only = catalog.timelines().filter(|(_, one)| one.last().is_some()).count() == 1;
    if is_only { String::new() } else { format!("timeline {}:\n", timeline.0) }
}

/// Restores the archive into a directory that is removed afterwards.
pub fn verify(flags: &Verify) -> Result<String, Failure> {
    let archived = Archived::open(&flags.archive.from, flags.archive.archive_keys.as_deref())?;
    let timelines = archived.catalog.timelines().filter(|(_, inventory)| !inventory.is_empty());
    let newest =
        timelines.clone().max_by_key(|(_, inventory)| inventory.last().map(|end| end.time));
    // Checks the timeline that a restore would use. If that has no snapshot yet, checks the one before it.
    let restored = archived.catalog.newest_at(holdfast_member::archive::wall_clock());
    let restored = timelines.clone().find(|(timeline, _)| Some(*timeline) == restored);
    let newest = restored.or(newest).map(|(timeline, _)| timeline);
    let mut timelines = timelines.filter(|(one, _)| flags.all || Some(*one) == newest).peekable();
    if timelines.peek().is_none() {
        return Err("there is no snapshot in the archive yet".to_owned().into());
    }
    let work = WorkDir::new(flags.work_dir.clone().unwrap_or_else(std::env::temp_dir))?;
    let mut bar = Bar::new();
    let (mut text, mut gaps) = (String::new(), 0);
    for (timeline, inventory) in timelines {
        text += &head(&archived.catalog, timeline);
        let first = if flags.all { 0 } else { inventory.bases().len().saturating_sub(2) };
        let verified = work.verify(&archived, inventory, first, &mut text, &mut bar);
        if verified.is_err() && IS_INTERRUPTED.load(Ordering::Acquire) {
            // The check has failed because its files are being removed. The other thread ends the
            // process.
            std::thread::park();
        }
        gaps += verified?;
    }
    bar.end();
    match gaps {
        0 => Ok(text),
        _ => Err(format!(
            "the archive has gaps: {gaps}. All moments outside of them can be restored.\n{text}"
        )
        .into()),
    }
}

/// A directory for copies of the data.
struct WorkDir(PathBuf);

impl WorkDir {
    fn new(parent: PathBuf) -> Result<WorkDir, String> {
        let folder = parent.join(format!("holdfast-verify-{}", std::process::id()));
        fs::create_dir(&folder).map_err(|error| {
            format!("cannot make {}: {error}; choose another --work-dir", folder.display())
        })?;
        let interrupted = folder.clone();
        // An error is ignored: without this thread, the folder is left behind only after an interrupt.
        drop(std::thread::Builder::new().spawn(move || remove_when_interrupted(&interrupted)));
        Ok(WorkDir(folder))
    }

    /// Restores the snapshots of a timeline from the index `first` on, and the log after them.
    /// Returns the number of gaps.
    fn verify(
        &self,
        archived: &Archived,
        inventory: &Inventory,
        first: usize,
        text: &mut String,
        bar: &mut Bar,
    ) -> Result<u32, String> {
        let bases = &inventory.bases()[first..];
        let mut restored = self.restore(archived, &bases[0], bar)?;
        let mut gaps = 0;
        for (place, base) in bases.iter().enumerate() {
            *text += &format!("{}: whole\n", base.name);
            let next = bases.get(place + 1);
            let last = restored.apply_log(archived, inventory.between(base, next), next, bar)?;
            let Some(next) = next else {
                // This fails if entries are missing after the last one that was applied.
                inventory.plan(Target::Newest)?;
                let revision = restored.state.store.mark().revision.0;
                *text += &format!("the log behind it: whole, up to revision {revision}\n");
                break;
            };
            let fresh = self.restore(archived, next, bar)?;
            if last == next.name.end().at {
                restored.compare(&fresh).map_err(|why| format!("{}: {why}", next.name))?;
                *text +=
                    "the log behind it: whole, and leads to the same data as the next snapshot\n";
            } else {
                gaps += 1;
                *text += &format!(
                    "the log behind it ends with entry {last}, before the next snapshot\n"
                );
            }
            restored = fresh;
        }
        Ok(gaps)
    }

    fn restore(
        &self,
        archived: &Archived,
        base: &Object,
        bar: &mut Bar,
    ) -> Result<Restored, String> {
        let folder = self.0.join(base.name.end().to_string());
        let state = archived.restore(base, &folder, &mut |done, total| bar.show(done, total))?;
        Ok(Restored { state, folder })
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        // If this fails, the files stay in a directory for temporary files.
        let _ = fs::remove_dir_all(&self.0);
    }
}

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Removes the copies at Ctrl-C or SIGTERM, because they may have gigabytes. Then ends the process.
fn remove_when_interrupted(folder: &Path) {
    let Ok(runtime) = Builder::new_current_thread().enable_all().build() else { return };
    let number = runtime.block_on(async {
        let (interrupt, terminate) = (SignalKind::interrupt(), SignalKind::terminate());
        let (Ok(mut interrupts), Ok(mut terminations)) = (signal(interrupt), signal(terminate))
        else {
            return std::future::pending().await;
        };
        tokio::select! {
            _ = interrupts.recv() => interrupt.as_raw_value(),
            _ = terminations.recv() => terminate.as_raw_value(),
        }
    });
    IS_INTERRUPTED.store(true, Ordering::Release);
    // The other thread may add a file meanwhile, so one attempt may not be enough.
    let is_removed = || fs::remove_dir_all(folder).is_ok() || !folder.exists();
    let _ = (0..100).any(|_| is_removed());
    std::process::exit(128 + number)
}

struct Restored {
    state: RestoredState,
    folder: PathBuf,
}

impl Restored {
    /// Applies the log up to the next snapshot, or to the end.
    fn apply_log(
        &mut self,
        archived: &Archived,
        plan: Plan,
        next: Option<&Object>,
        bar: &mut Bar,
    ) -> Result<Position, String> {
        let until = next.map_or(Until::End, |next| Until::Entry(next.name.end().at.index));
        let mut show = |done, total| bar.show(done, total);
        self.state.apply_log(archived, &plan, until, (&Limits::default(), &mut show))
    }

    fn compare(&self, other: &Restored) -> Result<(), String> {
        let hash = |one: &Restored| {
            hash_kv(&one.state.store, 0)
                .map_err(|error| format!("its data cannot be read: {error:?}"))
        };
        let tables = |one: &Restored| {
            let State { leases, users, roles, auth_enabled, auth_revision, .. } =
                state::of(&one.state.store);
            (leases, users, roles, auth_enabled, auth_revision)
        };
        match (hash(self)? == hash(other)?, tables(self) == tables(other)) {
            (true, true) => Ok(()),
            (false, _) => Err("the log before it leads to other keys".to_owned()),
            (_, false) => Err("the log before it leads to other leases, users or roles".to_owned()),
        }
    }
}

impl Drop for Restored {
    fn drop(&mut self) {
        // If this fails, `WorkDir` removes the files at the end.
        let _ = fs::remove_dir_all(&self.folder);
    }
}
