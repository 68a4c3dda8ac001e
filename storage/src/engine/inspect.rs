//! Verifies all files of a stopped member's state, and loads as much of the state as can be read.
//!
//! | damage | what is loaded |
//! |---|---|
//! | the superblock | the state of the newest manifest |
//! | the manifest | the same state, if the files in the folder give a manifest with the right checksum ([`manifest`]) |
//! | the key index | its intact pages and change files, and rows that are made from the records ([`index`]) |
//! | value files | every record that passes its checksum ([`values`]) |
//!
//! Leaves out the log (`wal::inspect`).
//!
//! Laws:
//!  1. Nothing is written to the disk.
//!  2. A row names the newest version of its key, unless the key is in [`Inspection::doubtful`].
//!  3. A scan skips the records that are lost. A lookup of such a record fails.
//!
//! Worked example: one block of a value file is zeroed, and it had the revisions 40 to 52. The
//! result has the whole key index, reports one damaged place, and lists these revisions as lost.

mod index;
mod manifest;
mod values;

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::api::key_range::KeyRange;
use holdfast_core::id::{Position, RevSub};
use holdfast_core::store::{
    Batch, Fault, FaultKind, Mark, Record, Row, Store, Table, View, VisitRow, VisitTable,
};

use super::open::{list, read_manifest, source};
use super::state::{State, forward_lookups};
use super::{EngineIdentity, EngineOptions};
use crate::disk::{BLOCK, Disk, FileName, read_bytes};
use crate::state_files::manifest::Manifest;
use crate::state_files::superblock::{COPIES, STRIDE, Superblock};
use crate::values::Values;
use index::Rows;

const CHECKING: &str = "cannot read a part of the data";

/// The damaged places in a data folder.
#[derive(Debug, Default)]
pub struct Findings {
    /// The damaged places whose content has a second copy in the folder.
    pub redundant: Vec<Fault>,
    /// The damage of the superblock, if no copy of it is valid.
    pub superblock: Vec<Fault>,
    /// Places in the manifest and in the key index.
    pub index: Vec<Fault>,
    /// Places in the value files.
    pub values: Vec<Fault>,
}

/// The readable part of a state. Changes to it stay in memory.
pub struct Inspection {
    /// The revisions whose records may be lost, in order.
    pub lost: Vec<Range<RevSub>>,
    /// The keys whose index rows may be outdated: a later change or deletion may be lost.
    pub doubtful: BTreeSet<Bytes>,
    /// Whether keys may be missing without a trace.
    pub may_lack_keys: bool,
    /// Whether leases, users, roles and members are complete and up to date.
    pub has_tables: bool,
    /// Whether the last applied entry is known. If not, the state reports entry 0 as applied.
    pub has_mark: bool,
    findings: Findings,
    state: State,
}

/// What the superblock says about a member.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    pub identity: EngineIdentity,
    /// The birth (random id) of the data directory.
    pub birth: u64,
    /// The last entry of the checkpoint.
    pub checkpoint: Position,
}

impl Summary {
    /// # Errors
    /// No copy is valid.
    pub fn read(disk: &dyn Disk) -> Result<Summary, Fault> {
        let (Superblock { identity, birth, meta, .. }, _) = Superblock::read(disk)?;
        Ok(Summary { identity, birth, checkpoint: meta.at })
    }
}

impl Inspection {
    /// Reads all files of the state.
    ///
    /// # Errors
    /// The folder cannot be listed, or its files are of a newer release.
    pub fn new(disk: Arc<dyn Disk>, options: &EngineOptions) -> Result<Inspection, Fault> {
        let (source, files) = (source(&disk, options), list(&*disk, CHECKING)?);
        let mut findings = Findings::default();
        let superblock = read_superblock(&*disk, &files, &mut findings)?;
        let manifest = find_manifest(&*disk, &files, superblock.as_ref(), &mut findings)?;
        let mark = manifest.as_ref().map(|manifest| manifest.mark);
        let mark = mark.or(superblock.as_ref().map(|superblock| superblock.mark));
        let (sealed, mut lost) = match &manifest {
            Some(manifest) => values::of_manifest(&source, manifest, &mut findings),
            None => values::of_folder(&source, &files, mark, &mut findings),
        };
        let values = Values::sealed(source, sealed);
        let newest = values.last().map_or(Mark::EMPTY.revision, |last| last.main);
        let known = mark.unwrap_or(Mark { revision: newest, ..Mark::EMPTY });
        if manifest.is_none() {
            lost.extend(values::missing_revisions(&values, known)?);
        }
        let lost = values::merged(lost);
        let mut rows = match &manifest {
            Some(manifest) => Rows::load(&*disk, &manifest.index, &mut findings.index)?,
            None => Rows::without_manifest(&*disk, &files, superblock.as_ref()),
        };
        // A compaction may have removed any record below its revision, including tombstones.
        let compacted = mark.map_or(newest.after(), |mark| RevSub { main: mark.compacted, sub: 0 });
        let complete_from = lost.last().map_or(compacted, |lost| lost.end.max(compacted));
        Ok(Inspection {
            doubtful: rows.complete(&values, complete_from)?,
            may_lack_keys: rows.lacks_keys() && (!lost.is_empty() || mark.is_none()),
            has_tables: rows.has_tables(),
            has_mark: mark.is_some(),
            findings,
            lost,
            state: State::new(rows.tree, values, known),
        })
    }

    /// Whether the state has everything that the checkpoint had.
    pub fn is_whole(&self) -> bool {
        let has_keys = self.lost.is_empty() && self.doubtful.is_empty() && !self.may_lack_keys;
        has_keys && self.has_tables && self.has_mark
    }

    /// Replaces the state by an empty one, without members, as before the first log entry. Keeps
    /// the damage that was found.
    pub fn emptied(self) -> Inspection {
        let (state, findings) = (State::empty(self.state.values.source), self.findings);
        let (lost, doubtful, may_lack_keys) = Default::default();
        let (has_tables, has_mark) = (true, true);
        Inspection { lost, doubtful, may_lack_keys, has_tables, has_mark, findings, state }
    }

    pub fn into_findings(self) -> Findings {
        self.findings
    }

    pub fn is_lost(&self, at: RevSub) -> bool {
        let next = self.lost.partition_point(|lost| lost.end <= at);
        self.lost.get(next).is_some_and(|lost| lost.contains(&at))
    }
}

/// The superblock that a start would use.
fn read_superblock(
    disk: &dyn Disk,
    files: &[(FileName, u64)],
    findings: &mut Findings,
) -> Result<Option<Superblock>, Fault> {
    let file = Superblock::file();
    let superblock = match unless_newer(Superblock::read(disk))? {
        Ok((superblock, _)) => superblock,
        Err(fault) => {
            let exists = files.iter().any(|(name, _)| *name == file);
            findings.superblock.push(if exists { fault } else { missing(&file) });
            return Ok(None);
        }
    };
    let read = |copy: u64| read_bytes(disk, &file, copy * STRIDE, BLOCK);
    let is_blank = |copy| read(copy).is_ok_and(|bytes| bytes.iter().all(|byte| *byte == 0));
    // Skip a pair of copies that is all zeros: a new file has only one pair.
    for copy in (0..COPIES).filter(|copy| !is_blank(*copy) || !is_blank(copy ^ 1)) {
        if let Err(cause) = Superblock::read_copy(disk, copy) {
            findings.redundant.push(damage(&file, copy * STRIDE, cause));
        }
    }
    Ok(Some(superblock))
}

/// The manifest of the newest state.
fn find_manifest(
    disk: &dyn Disk,
    files: &[(FileName, u64)],
    superblock: Option<&Superblock>,
    findings: &mut Findings,
) -> Result<Option<Manifest>, Fault> {
    let Some(superblock) = superblock else {
        return Ok(manifest::newest(disk, files, Position::default()));
    };
    let fault = match unless_newer(read_manifest(disk, superblock))? {
        Ok(manifest) => return Ok(Some(manifest)),
        Err(fault) => fault,
    };
    if let Some(later) = manifest::newest(disk, files, superblock.mark.applied) {
        let cause = "its newest valid copy names an older state than another manifest has";
        findings.redundant.push(damaged(&Superblock::file(), cause));
        return Ok(Some(later));
    }
    let exists = files.iter().any(|(name, _)| name.to_string() == fault.place);
    findings.index.push(if exists { fault } else { Fault { cause: MISSING.into(), ..fault } });
    Ok(manifest::rebuilt(disk, files, superblock))
}

/// Returns a fault about a newer file format as the outer error, and any other fault as the inner one.
fn unless_newer<T>(read: Result<T, Fault>) -> Result<Result<T, Fault>, Fault> {
    match read {
        Err(fault) if fault.kind == FaultKind::NewerFormat => Err(fault),
        read => Ok(read),
    }
}

const MISSING: &str = "the file is missing";

fn missing(file: &FileName) -> Fault {
    damaged(file, MISSING)
}

fn is_missing(disk: &dyn Disk, file: &FileName) -> bool {
    disk.read(file, 0, &mut [0]).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
}

fn damage(file: &FileName, offset: u64, cause: impl std::fmt::Display) -> Fault {
    damaged(&format!("{file} at offset {offset}"), cause)
}

fn damaged(place: &impl ToString, cause: impl std::fmt::Display) -> Fault {
    Fault::of(FaultKind::DamagedState, CHECKING, place.to_string(), cause)
}

impl View for Inspection {
    forward_lookups!();

    fn record(&self, at: RevSub) -> Result<Record, Fault> {
        self.state.record(at)
    }

    fn records(
        &self,
        from: RevSub,
        visit: &mut dyn FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        self.state.records(from, visit)
    }
}

impl Store for Inspection {
    fn absorb(&mut self, batch: &mut Batch) {
        self.state.absorb(batch);
        // No checkpoint follows, so the journal need not keep the changes.
        self.state.journal.publish(0);
    }

    fn kept_bytes(&self) -> u64 {
        self.state.kept_bytes()
    }

    fn fault(&self) -> Option<Fault> {
        None
    }
}
