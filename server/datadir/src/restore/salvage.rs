//! Writes a snapshot of all that can be read from a damaged member, and lists what is lost.
//!
//! The storage crate loads the readable part of the checkpoint. [`replay`] applies the readable
//! entries of the log ([`log`]). The result is written in the format of `snapshot save`. A member
//! whose log still begins with the first entry needs no checkpoint.
//!
//! Laws:
//!  1. No file of the member is changed.
//!  2. A key is left out and listed if its newest value is lost, or if anything that can be read shows
//!     that its value may be outdated. The report names the losses that can have changed any key.
//!  3. Each revision that can be read from the snapshot has its original content. So the snapshot
//!     is compacted far enough that no readable revision needs a lost record.
//!  4. No snapshot is written that may turn authentication off, unless the operator accepts that.
//!
//! Memory holds the key index, the entries that are applied, and the names of *doubtful* keys,
//! whose values may be outdated.
//!
//! The log replaces a damaged checkpoint only if it has at most 512 MiB. Lost rows of the key index
//! are rebuilt from the value files. Such a key may be outdated if its last change is older than
//! the last compaction, which may have removed its deletion. A lease that only its keys still name
//! gets a TTL of one hour.
//!
//! Worked example: `a` was put at r40 and `b` at r41 and r90, and the records of r40 and r41 are lost.
//! The snapshot has `b`, and is compacted at r90. The report lists `a`, and the revisions 40 to 41.

pub(super) mod log;
mod replay;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::{ControlFlow, Range};
use std::path::Path;

use bytes::Bytes;
use holdfast_core::api::auth::ROOT;
use holdfast_core::api::key_range::{KeyRange, RangeEnd};
use holdfast_core::entry::codec;
use holdfast_core::id::{LeaseId, RevSub, Revision};
use holdfast_core::machine::takeover;
use holdfast_core::mvcc::Budget;
use holdfast_core::mvcc::kept::Kept;
use holdfast_core::store::{
    Batch, Cause, Change, FaultKind, Mark, Record, Row, Store, SystemError, View,
};
use holdfast_etcdfile::{Lease, Plan, RecordKey, State, Summed, Writer};
use holdfast_member::backup;
use holdfast_storage::disk::sync_name;
use holdfast_storage::engine::Inspection;

use super::stopped::MemberFiles;
use crate::datadir::cause::unfit;
use crate::datadir::link;
use log::ReadableLog;
use replay::{Doubt, Replayed, replay};

/// The TTL given to a lost lease that still has keys. It leaves the owner time to renew it.
const UNKNOWN_TTL_SECONDS: i64 = 3600;

pub struct Salvaged {
    /// The state of the snapshot. It also has the rows of the keys whose values are lost.
    state: Inspection,
    replayed: Replayed,
    keeps_doubtful: bool,
    /// The compacted revision of the member.
    was_compacted: Revision,
    /// The number of keys whose newest value is lost.
    lost_values: u64,
    invented_leases: usize,
    /// The snapshot has authentication off, and the member may have had it on.
    may_have_lost_auth: bool,
}

/// The risks that the operator accepts.
#[derive(Clone, Copy, Debug)]
pub struct Accepted {
    /// The snapshot also has the keys whose last readable value may be outdated.
    pub doubtful_keys: bool,
    /// The snapshot may have authentication off, although the member may have had it on.
    pub no_auth: bool,
}

/// Writes the snapshot of the member at `path` to the new file `output`.
///
/// # Errors
/// The path has no data of Holdfast, the member runs, nothing can be read, `output` cannot be made, or
/// law 4 forbids the snapshot.
pub fn salvage_member(path: &Path, output: &Path, accepted: Accepted) -> Result<Salvaged, Cause> {
    let files = MemberFiles::open(path)?;
    let unwritable = |why: Cause| {
        let file = output.display();
        why.kind.because(format!("cannot write {file}: {why}: name another file with --output"))
    };
    let folder = folder_for(output, [path, &files.folder, &link::place(&files.folder)]);
    let folder = folder.map_err(unwritable)?;
    let file = tempfile::NamedTempFile::new_in(folder).map_err(|error| unwritable(error.into()))?;
    let (mut state, owner) = files.inspect()?;
    let whole =
        if state.is_whole() { None } else { ReadableLog::whole(&files, owner, state.mark())? };
    let log = match whole {
        Some(log) => {
            state = state.emptied();
            // If the log begins with an entry of etcd, then etcd founded the cluster.
            if log
                .entries
                .values()
                .next()
                .is_some_and(|first| codec::original_of(&first.data).is_some())
            {
                state.absorb(&mut takeover::genesis());
            }
            log
        }
        None => ReadableLog::read(&files, owner, state.mark().applied)?,
    };
    if !state.has_mark && state.mark().revision == Revision::EMPTY && log.entries.is_empty() {
        return Err(FaultKind::DamagedState.because(format!(
            "nothing can be read in {}: restore a backup",
            files.folder.display()
        )));
    }
    let replayed = replay(&mut state, log)?;
    let (salvaged, tables) = Salvaged::select(state, replayed, accepted.doubtful_keys)?;
    if salvaged.may_have_lost_auth && !accepted.no_auth {
        return Err(unfit(format!(
            "no snapshot was written: the lost data of {} may have turned authentication on, and anybody \
             could read a cluster that is restored without them. Salvage another member, or repeat this command with \
             --without-auth. If you use authentication, keep clients away from the restored cluster until you \
             have added its users and run `auth enable`",
            path.display()
        )));
    }
    write_snapshot(&salvaged.state, &tables, file.as_file()).map_err(unwritable)?;
    file.persist_noclobber(output).map_err(|error| unwritable(error.error.into()))?;
    sync_name(output).map_err(|error| unwritable(error.into()))?;
    Ok(salvaged)
}

/// The folder of `output`, which must be a new file outside of the member's folders (law 1).
fn folder_for<'a>(output: &'a Path, member: [&Path; 3]) -> Result<&'a Path, Cause> {
    if output.symlink_metadata().is_ok() {
        return Err(unfit("it exists already"));
    }
    let folder =
        output.parent().filter(|one| !one.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let real = fs::canonicalize(folder)?;
    match member
        .iter()
        .filter_map(|one| fs::canonicalize(one).ok())
        .any(|one| real.starts_with(one))
    {
        true => Err(unfit("it would lie in the member's directory, which must not change")),
        false => Ok(folder),
    }
}

impl Salvaged {
    /// Removes the keys that may be outdated (law 2) and the incomplete revisions (law 3) from the state.
    fn select(
        mut state: Inspection,
        replayed: Replayed,
        keeps_doubtful: bool,
    ) -> Result<(Salvaged, State), Cause> {
        let mark = state.mark();
        let has_history = replayed.doubts.is_empty()
            && replayed.renumbered_after.is_none()
            && !state.may_lack_keys;
        let compacted = if has_history { complete_from(&state)? } else { mark.revision };
        state.absorb(&mut Batch::new(Mark { compacted, ..mark }));
        for key in replayed.doubts.keys() {
            let is_lost = state.row(key).is_some_and(|row| state.is_lost(row.modified));
            if is_lost || !keeps_doubtful {
                let mut batch = Batch::new(state.mark());
                batch.push(Change::Forget { key: key.clone() });
                state.absorb(&mut batch);
            }
        }
        let (mut tables, mut leases, mut lost_values) =
            (backup::state::of(&state), BTreeSet::new(), 0);
        each_key(&state, &mut |_, row| match state.is_lost(row.modified) {
            true => lost_values += 1,
            false => leases.extend(Some(row.lease.0).filter(|_| row.lease != LeaseId::NONE)),
        });
        tables.leases.iter().for_each(|lease| _ = leases.remove(&lease.id));
        let invent = |id: &i64| Lease { id: *id, ttl: UNKNOWN_TTL_SECONDS, ..Default::default() };
        tables.leases.extend(leases.iter().map(invent));
        // Turn authentication off if the root user is lost, or nobody could manage the cluster.
        let has_root = tables.users.iter().any(|user| user.name == ROOT.as_bytes());
        // Lost entries may have added that user and enabled it, and nothing else shows that.
        let has_lost_entries = !replayed.lost.is_empty() || replayed.lost_after.is_some();
        let may_have_had_auth = tables.auth_enabled || !state.has_tables || has_lost_entries;
        tables.auth_enabled &= has_root;
        let salvaged = Salvaged {
            state,
            replayed,
            keeps_doubtful,
            was_compacted: mark.compacted,
            lost_values,
            invented_leases: leases.len(),
            may_have_lost_auth: may_have_had_auth && !tables.auth_enabled,
        };
        Ok((salvaged, tables))
    }

    /// Whether the snapshot has everything that the member had.
    pub fn is_complete(&self) -> bool {
        let Salvaged { state, replayed, .. } = self;
        let has_keys = self.lost_values == 0 && replayed.doubts.is_empty() && !state.may_lack_keys;
        let has_log = replayed.lost.is_empty() && replayed.lost_after.is_none();
        has_keys && has_log && state.has_tables && state.mark().compacted == self.was_compacted
    }

    /// Writes the report. Keys are quoted, and all bytes but printable ASCII are escaped.
    pub fn report(&self, output: &Path, out: &mut dyn Write) -> io::Result<()> {
        let all = KeyRange { start: Bytes::new(), end: RangeEnd::Open };
        let (keys, revision) =
            (self.state.count(&all) - self.lost_values, self.state.mark().revision);
        writeln!(out, "wrote {}: revision {}, {keys} keys", output.display(), revision.0)?;
        if self.is_complete() {
            return writeln!(out, "nothing is lost");
        }
        let listed = self.list_keys(out)?;
        self.list_losses(out)?;
        writeln!(out, "keys that are left out: {listed}")?;
        if !self.replayed.doubts.is_empty() && !self.keeps_doubtful {
            writeln!(out, "--keep-doubtful keeps the last readable values of doubtful keys")?;
        }
        writeln!(
            out,
            "restore with: holdfast util snapshot restore {} --data-dir NEW_DIR",
            output.display()
        )
    }

    /// Lists the keys that are left out, and returns their number.
    fn list_keys(&self, out: &mut dyn Write) -> io::Result<u64> {
        let (mut written, mut listed) = (Ok(()), self.lost_values);
        each_key(&self.state, &mut |key, row| {
            if written.is_ok() && self.state.is_lost(row.modified) {
                let (key, revision) = (key.escape_ascii(), row.modified.main.0);
                written = writeln!(
                    out,
                    "lost key \"{key}\": its value of revision {revision} is damaged"
                );
            }
        });
        written?;
        for (key, doubt) in &self.replayed.doubts {
            let is_kept = self.state.row(key).is_some_and(|row| !row.is_tombstone());
            let fate = if is_kept { "kept doubtful" } else { "lost doubtful" };
            listed += u64::from(!is_kept);
            write!(out, "{fate} key \"{}\": ", key.escape_ascii())?;
            match doubt {
                Doubt::Index => writeln!(out, "it may have been changed or deleted later")?,
                Doubt::Entry(at) => writeln!(out, "entry {} of the log may have changed it", at.0)?,
            }
        }
        Ok(listed)
    }

    fn list_losses(&self, out: &mut dyn Write) -> io::Result<()> {
        let Salvaged { state, replayed, .. } = self;
        for range in &state.lost {
            let (first, last) = (range.start.main.0, last_revision(range).0);
            writeln!(out, "lost revisions {first} to {last}, wholly or in part")?;
        }
        if state.may_lack_keys {
            writeln!(
                out,
                "the key index is damaged, too: keys of lost revisions may be missing unlisted"
            )?;
        }
        for (first, last) in &replayed.lost {
            writeln!(out, "lost log entries {} to {}: {ANY_KEY}", first.0, last.0)?;
        }
        if let Some((last, revision)) = replayed.lost_after {
            let (last, revision) = (last.0, revision.0);
            writeln!(
                out,
                "lost all log entries after {last} and revisions after {revision}, if there were any: {ANY_KEY}"
            )?;
        }
        if let Some(revision) = replayed.renumbered_after {
            writeln!(
                out,
                "changes after revision {} may have other revisions and versions than before",
                revision.0
            )?;
        }
        if state.mark().compacted > self.was_compacted {
            writeln!(out, "lost the history before revision {}", state.mark().compacted.0)?;
        }
        if !state.has_tables {
            writeln!(out, "leases, users and roles may be missing or outdated: check them")?;
        }
        if self.may_have_lost_auth {
            writeln!(out, "authentication is OFF")?;
        }
        if self.invented_leases > 0 {
            let count = self.invented_leases;
            writeln!(
                out,
                "leases that have lost their TTL, and get {UNKNOWN_TTL_SECONDS} seconds: {count}"
            )?;
        }
        Ok(())
    }
}

const ANY_KEY: &str = "they may also have created, changed or deleted keys that are not listed";

fn each_key(state: &Inspection, visit: &mut dyn FnMut(&[u8], &Row)) {
    state.scan(&KeyRange { start: Bytes::new(), end: RangeEnd::Open }, &mut |key, row| {
        if !row.is_tombstone() {
            visit(key, row);
        }
        ControlFlow::Continue(())
    });
}

fn last_revision(range: &Range<RevSub>) -> Revision {
    Revision(range.end.main.0 - i64::from(range.end.sub == 0))
}

/// The lowest revision at which to compact so that no read needs a lost record (law 3).
fn complete_from(state: &Inspection) -> Result<Revision, Cause> {
    let mark = state.mark();
    let Some(last) = state.lost.last() else { return Ok(mark.compacted) };
    let mut from = mark.compacted.max(last_revision(last));
    state.records(from.after(), &mut |record| {
        if record.prev.is_some_and(|prev| state.is_lost(prev)) {
            from = record.at.main;
        }
        ControlFlow::Continue(())
    })?;
    Ok(from.min(mark.revision))
}

/// Writes the state's readable records as an etcd database, followed by its checksum.
fn write_snapshot(state: &Inspection, tables: &State, file: &File) -> Result<(), Cause> {
    let failed = |error: holdfast_bolt::WriteError| match &error {
        holdfast_bolt::WriteError::Sink(cause) => {
            FaultKind::Disk(SystemError::of(cause)).because(error)
        }
        _ => FaultKind::Other.because(error),
    };
    let mut plan = Plan::new(tables).map_err(failed)?;
    each_record(state, &mut |key, record| plan.record(key, record.kv.len()).map_err(failed))?;
    let sink = Summed::new(BufWriter::with_capacity(1 << 20, file));
    let mut writer = Writer::new(plan.finish().map_err(failed)?, sink).map_err(failed)?;
    each_record(state, &mut |key, record| writer.record(key, &record.kv).map_err(failed))?;
    writer.finish().map_err(failed)?.finish()?.flush()?;
    Ok(file.sync_all()?)
}

type VisitRecord<'v> = dyn FnMut(RecordKey, &Record) -> Result<(), Cause> + 'v;

fn each_record(state: &Inspection, visit: &mut VisitRecord<'_>) -> Result<(), Cause> {
    let (mark, mut visited) = (state.mark(), Ok(()));
    let mut kept = Kept::new(mark.compacted, mark.compacted, mark.revision).with_deletions();
    let read = kept.each(state, &mut Budget::unbounded(), &mut |record| {
        let (main, sub) = (record.at.main.0, i64::from(record.at.sub));
        visited = visit(RecordKey { main, sub, deleted: record.tombstone }, record);
        if visited.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    read.map_err(|fault| {
        Cause::from(fault).under("the member's disk has failed during the salvage")
    })?;
    visited
}
