//! The command `snapshot verify`, which checks the restore points of an archive. `archive/list.rs`
//! prints them.
//!
//! `verify` restores a snapshot, and applies the log after it up to the next snapshot. Both states
//! must have the same data. So a lost or changed request is noticed.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use holdfast_archive::catalog::Catalog;
use holdfast_archive::inventory::{Inventory, Object, Plan, Target};
use holdfast_archive::name::Timeline;
use holdfast_core::id::{Position, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::mvcc::hash::hash_kv;
use holdfast_core::store::View;
use holdfast_datadir::archive::keys::OTHER_KEYS;
use holdfast_datadir::restore::archived::{Archived, RestoredState};
use holdfast_etcdfile::State;
use holdfast_member::backup::state;
use holdfast_member::restore::replay::Until;
use holdfast_tls::secrets::hidden;
use serde_json::{Value, json};

use super::Failure;
use super::line::Line;
use crate::bar::Bar;
use crate::ctl::flags::Flags;
use crate::ctl::print::Format;
use crate::work_dir::WorkDir;

mod list;

pub(super) use list::list;

/// Checks the command line. Returns whether `--write-out` asks for JSON, and not for text.
fn is_json(line: &Line) -> Result<bool, Failure> {
    line.no_operand()?;
    line.require(&["from"])?;
    match line.own_form()? {
        form @ (Format::Simple | Format::Json) => Ok(form == Format::Json),
        _ => Err(Failure::of_line("this command prints text or JSON: use -w simple or -w json")),
    }
}

/// The heading for the lines of a timeline. Empty if there is only one timeline.
fn head(catalog: &Catalog, timeline: Timeline) -> String {
    let is_only = catalog.timelines().filter(|(_, one)| one.last().is_some()).count() == 1;
    if is_only { String::new() } else { format!("timeline {}:\n", timeline.0) }
}

/// What `verify` has found so far.
#[derive(Default)]
struct Report {
    text: String,
    snapshots: Vec<Value>,
    gaps: u32,
}

impl Report {
    /// Adds a whole snapshot, whose log leads to `revision`. `log` says more about that log.
    fn add(&mut self, base: &Object, revision: Revision, log: Result<String, String>) {
        let (timeline, name) = (base.name.timeline.0, base.name.to_string());
        self.gaps += u32::from(log.is_err());
        self.snapshots.push(json!({
            "timeline": timeline, "name": name, "lastRevision": revision.0, "gap": log.is_err(),
        }));
        let (Ok(log) | Err(log)) = log;
        self.text += &format!("{name}: whole\nthe log behind it{log}\n");
    }
}

/// Restores the archive into a directory that is removed afterwards.
pub(super) fn verify(line: &Line) -> Result<String, Failure> {
    let (is_json, mut report) = (is_json(line)?, Report::default());
    let verified = verify_timelines(&line.flags, &mut report);
    let Report { text, snapshots, gaps } = report;
    let has_gaps =
        format!("the archive has gaps: {gaps}. All moments outside of them can be restored.");
    if !is_json {
        verified?;
        return if gaps == 0 { Ok(text) } else { Err(format!("{has_gaps}\n{text}").into()) };
    }
    let error = verified.err().or((gaps > 0).then_some(has_gaps));
    let shown = error.as_deref().map(hidden);
    let json = json!({ "whole": error.is_none(), "error": shown, "snapshots": snapshots });
    let Some(error) = error else { return Ok(format!("{json}\n")) };
    // The exit code tells of the failure even if the standard output is closed.
    let _ = writeln!(std::io::stdout(), "{json}");
    Err(error.into())
}

fn verify_timelines(flags: &Flags, report: &mut Report) -> Result<(), String> {
    let archived = Archived::open(flags.text("from"), flags.path("archive-keys"))?;
    let is_whole = flags.switch("all");
    let catalog = &archived.catalog;
    let timelines = catalog.timelines().filter(|(_, inventory)| !inventory.is_empty());
    let newest =
        timelines.clone().max_by_key(|(_, inventory)| inventory.last().map(|end| end.time));
    // Checks the timelines that a restore may use. If the newest one has no snapshot yet, checks the
    // one before it.
    let restored = catalog.newest_at(holdfast_member::archive::wall_clock());
    let restored = timelines.clone().find(|(timeline, _)| Some(*timeline) == restored);
    let (newest, _) = restored.or(newest).ok_or("there is no snapshot in the archive yet")?;
    let rivals = catalog.rivals(newest, Target::Newest);
    let timelines = timelines.filter(|(one, _)| is_whole || *one == newest || rivals.contains(one));
    let work = WorkDir::new(flags.path("work-dir"))?;
    let mut bar = Bar::new();
    for (timeline, all) in timelines {
        report.text += &head(catalog, timeline);
        let readable = archived.readable(timeline);
        let is_hidden = readable.objects().count() < all.objects().count();
        if readable.is_empty() || (is_whole && is_hidden) {
            return Err(format!("objects of timeline {} are {OTHER_KEYS}", timeline.0));
        }
        let first = if is_whole { 0 } else { readable.bases().len().saturating_sub(2) };
        work.verify(&archived, &readable, first, report, &mut bar)?;
        // This fails if entries are missing after the last one that was applied.
        archived.plan(Target::Newest, Some(timeline))?;
    }
    bar.end();
    Ok(())
}

impl WorkDir {
    /// Restores the snapshots of a timeline from the index `first` on, and the log after them.
    fn verify(
        &self,
        archived: &Archived,
        inventory: &Inventory,
        first: usize,
        report: &mut Report,
        bar: &mut Bar,
    ) -> Result<(), String> {
        let bases = &inventory.bases()[first..];
        let mut restored = self.restore(archived, &bases[0], bar)?;
        for (place, base) in bases.iter().enumerate() {
            let next = bases.get(place + 1);
            let last = restored.apply_log(archived, inventory.between(base, next), next, bar)?;
            let revision = restored.state.store.mark().revision;
            let Some(next) = next else {
                report.add(base, revision, Ok(format!(": whole, up to revision {}", revision.0)));
                break;
            };
            let fresh = self.restore(archived, next, bar)?;
            let log = if last == next.name.end().at {
                restored.compare(&fresh).map_err(|why| format!("{}: {why}", next.name))?;
                Ok(": whole, and leads to the same data as the next snapshot".to_owned())
            } else {
                Err(format!(" ends with entry {last}, before the next snapshot"))
            };
            report.add(base, revision, log);
            restored = fresh;
        }
        Ok(())
    }

    fn restore(
        &self,
        archived: &Archived,
        base: &Object,
        bar: &mut Bar,
    ) -> Result<Restored, String> {
        let folder = self.path().join(base.name.end().to_string());
        let state = archived.restore(base, &folder, &mut |done, total| bar.show(done, total))?;
        Ok(Restored { state, folder })
    }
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
        Ok(self.state.apply_log(archived, &plan, until, (&Limits::default(), &mut show))?)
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
