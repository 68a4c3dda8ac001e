//! Verifies every block of the value files, and keeps each record that passes its own checksum.
//!
//! A damaged block is recorded as a [gap](crate::values::gaps), with its readable records as the
//! patch (the block's replacement). So scans continue past it.
//!
//! Law: every record that is missing lies in one of the lost ranges, unless a compaction has removed it.
//!
//! Worked example: a block has the records r40.0 to r52.0, and a bit of r45.0 has flipped. The patch has
//! the twelve other records, and the range from r44.1 up to r46.0 is lost.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use holdfast_core::id::RevSub;
use holdfast_core::store::{Fault, Mark, Record};

use super::{Findings, damage, is_missing, missing};
use crate::data_files::{DataFile, Kind};
use crate::disk::FileName;
use crate::state_files::manifest::Manifest;
use crate::values::Values;
use crate::values::block::Block;
use crate::values::damaged::successor;
use crate::values::gaps::{Gap, Patch};
use crate::values::sealed::{Sealed, Source};

/// The most bytes of records that are salvaged from damaged blocks. Further damaged blocks are lost
/// entirely.
const PATCH_BYTES_MAX: usize = 256 << 20;

/// The first position that can have a record. Revision 1 is the empty store.
const FIRST: RevSub = RevSub::new(2, 0);

/// The files that have records, and the lost ranges.
type Readable = (Vec<Arc<Sealed>>, Vec<Range<RevSub>>);

/// An opened file with its known blocks, and whether it may have lost further blocks.
type Opened = (Sealed, bool);

pub(super) fn of_manifest(
    source: &Source,
    manifest: &Manifest,
    findings: &mut Findings,
) -> Readable {
    let references = manifest.value_files.iter();
    let files = references.map(|one| open(source, one.file(Kind::Values), Some(one.crc), findings));
    verify(source, files.collect(), Some(manifest.mark), findings)
}

/// Reads the value files in the folder, for the state at `mark`. The folder may also have the files of
/// an interrupted checkpoint, which repeat records or have later ones.
pub(super) fn of_folder(
    source: &Source,
    files: &[(FileName, u64)],
    mark: Option<Mark>,
    findings: &mut Findings,
) -> Readable {
    let opened = Kind::Values.among(files).map(|file| open(source, file, None, findings));
    let mut files: Vec<Opened> =
        opened.filter(|(file, _)| !file.footer.blocks.is_empty()).collect();
    files.retain(|(file, _)| mark.is_none_or(|mark| file.last().main <= mark.revision));
    files.sort_by_key(|(file, _)| (std::cmp::Reverse(file.last()), file.first()));
    files.dedup_by(|(older, _), (kept, _)| older.last() >= kept.first());
    files.reverse();
    verify(source, files, mark, findings)
}

/// Opens a value file that may be damaged. `crc` is the expected checksum of its footer.
fn open(source: &Source, file: DataFile, crc: Option<u32>, findings: &mut Findings) -> Opened {
    let (disk, file) = (&*source.disk, Arc::new(file));
    let cause = match Sealed::open(disk, file.clone()) {
        Ok(sealed) if crc.is_none_or(|crc| crc == sealed.crc) => return (sealed, false),
        Ok(_) => "it is another file than the manifest names".to_owned(),
        Err(fault) => fault.cause,
    };
    let nothing = RevSub::default()..RevSub::default();
    let (sealed, _) = Sealed::without_footer(disk, file.clone(), crc.unwrap_or(0), nothing);
    let offset = sealed.footer.end_of_blocks();
    let is_short = crc != Some(sealed.footer.encode().1);
    if is_missing(disk, &file.name) {
        findings.values.push(missing(&file.name));
    } else if is_short {
        let cause = format!("the file is cut or damaged from here on ({cause})");
        findings.values.push(damage(&file.name, offset, cause));
    } else {
        findings.redundant.push(damage(&file.name, offset, cause));
    }
    (sealed, is_short)
}

fn verify(
    source: &Source,
    files: Vec<Opened>,
    mark: Option<Mark>,
    findings: &mut Findings,
) -> Readable {
    let mut walk = Walk { source, lost: Vec::new(), patch_bytes: 0 };
    let (mut sealed, mut next, mut is_open) = (Vec::new(), FIRST, false);
    for (file, is_short) in files {
        if file.footer.blocks.is_empty() || !sealed.is_empty() && file.first() < next {
            is_open = true;
            continue;
        }
        walk.lost.extend(is_open.then(|| next..file.first()));
        walk.blocks(&file, &mut findings.values);
        (next, is_open) = (successor(file.last()), is_short);
        sealed.push(Arc::new(file));
    }
    let end = mark.map_or(next.main, |mark| mark.revision).after();
    walk.lost.extend(is_open.then_some(next..end));
    (sealed, walk.lost)
}

struct Walk<'a> {
    source: &'a Source,
    lost: Vec<Range<RevSub>>,
    patch_bytes: usize,
}

impl Walk<'_> {
    /// Verifies the blocks of a file. Adjacent damaged blocks are reported together.
    fn blocks(&mut self, file: &Sealed, findings: &mut Vec<Fault>) {
        let (mut number, mut runs) = (0, Vec::<(Range<usize>, Fault)>::new());
        while number < file.footer.blocks.len() {
            let fault = match whole_blocks(file, self.source, number) {
                Ok(count) => {
                    number += count;
                    continue;
                }
                Err(fault) => fault,
            };
            let patch = Some(Patch::whole(self.remains(file, number)));
            let gap = Gap { fault: Fault::damage(fault.place.clone(), &fault.cause), patch };
            file.gaps.add(number, gap);
            match runs.last_mut().filter(|(run, _)| run.end == number) {
                Some((run, _)) => run.end += 1,
                None => runs.push((number..number + 1, fault)),
            }
            number += 1;
        }
        findings.extend(runs.into_iter().map(|(run, fault)| {
            let (first, end) = (file.revisions(run.start).start, file.revisions(run.end - 1).end);
            let (first, last) = (first.main.0, end.main.0 - i64::from(end.sub == 0));
            let blocks =
                format!("damaged blocks: {}, with the revisions {first} to {last}", run.len());
            Fault { cause: format!("{}; {blocks}", fault.cause), ..fault }
        }));
    }

    /// Returns the readable records of a damaged block, and notes the lost ranges between them.
    fn remains(&mut self, file: &Sealed, number: usize) -> Vec<Record> {
        let (wanted, has_room) = (file.revisions(number), self.patch_bytes < PATCH_BYTES_MAX);
        let found = if has_room { file.remains(&*self.source.disk, number) } else { vec![None] };
        let (mut records, mut next) = (Vec::new(), wanted.start);
        let mut is_open = !matches!(found.first(), Some(Some(first)) if first.at == next);
        for record in found {
            let Some(record) = record else {
                is_open = true;
                continue;
            };
            self.lost.extend(std::mem::take(&mut is_open).then_some(next..record.at));
            (next, self.patch_bytes) = (successor(record.at), self.patch_bytes + record.kv.len());
            records.push(record);
        }
        self.lost.extend(is_open.then_some(next..wanted.end));
        records
    }
}

/// The number of consecutive intact blocks in one read from `first` on. Fails if block `first` is
/// damaged.
fn whole_blocks(file: &Sealed, source: &Source, first: usize) -> Result<usize, Fault> {
    let blocks = file.blocks(source, first, source.piece_bytes)?;
    let is_whole = |block: &&Block| block.raw_records().all(|record| record.verify().is_ok());
    match blocks.iter().take_while(is_whole).count() {
        0 => Err(file.damaged_block(first, &"a record's checksum does not match")),
        count => Ok(count),
    }
}

/// The revisions that have no record, although no compaction has reached them.
pub(super) fn missing_revisions(values: &Values, mark: Mark) -> Result<Vec<Range<RevSub>>, Fault> {
    let kept = FIRST.max(mark.compacted.after());
    let (mut lost, mut next) = (Vec::new(), kept);
    let mut reach = |at: RevSub| {
        let follows = at == next || next.sub > 0 && at == next.main.after();
        lost.extend((!follows).then_some(next..at));
        next = successor(at);
    };
    values.scan(kept, &mut |record| {
        reach(record.at);
        ControlFlow::Continue(())
    })?;
    reach(mark.revision.after());
    Ok(lost)
}

/// Sorts ranges, and joins those that touch.
pub(super) fn merged(mut ranges: Vec<Range<RevSub>>) -> Vec<Range<RevSub>> {
    ranges.retain(|range| !range.is_empty());
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|later, kept| {
        let touches = later.start <= kept.end;
        if touches {
            kept.end = kept.end.max(later.end);
        }
        touches
    });
    ranges
}
