//! The scrubber: reads the files of the state from the medium. So it finds damage before a client
//! needs the data, and before another member loses the same data.
//!
//! The driver begins a pass, and gives it a budget of bytes in each period. A file in which a
//! reader has found damage is read at once, outside of this budget.
//!
//! Laws:
//!  1. One disk operation runs at a time, and reads one piece.
//!  2. The scrubber holds only the file that it reads. It skips files that a checkpoint has replaced.
//!
//! Price: a running pass changed the 99th percentile of puts by 1.03x. That is the median of twelve
//! pairs of runs (0.6x to 1.7x), with 2,000 puts a second for three seconds on a member with 200
//! MB.
//!
//! Worked example: the pieces have 256 KiB, and a period allows 4 MiB. Sixteen operations run one
//! after the other. Then the scrubber waits for the next period.

use std::collections::{BTreeSet, VecDeque};

use super::{Context, Outcome, Work};
use crate::disk::FileName;
use crate::state_files::checked::{CheckedReader, StateFile};

#[derive(Default)]
pub(super) struct Scrubber {
    /// The files that the pass has not begun yet.
    queue: VecDeque<FileName>,
    /// The file that the regular pass is reading. `examining` is a damaged file that is read
    /// urgently. Each is `None` while a disk operation holds it.
    passing: Option<Box<Reading>>,
    examining: Option<Box<Reading>>,
    is_busy: bool,
    /// The bytes that the pass may read in this period, and those that it has read.
    budget: u64,
    bytes: u64,
    /// The damaged value files that were read to their end.
    examined: BTreeSet<FileName>,
}

pub(super) struct Reading {
    name: FileName,
    reader: CheckedReader,
    offset: u64,
    len: u64,
    is_urgent: bool,
}

impl Scrubber {
    pub(super) fn begin(&mut self, context: &Context<'_>, work: &mut Work) {
        self.queue = context.files.iter().map(|file| file.file().name.clone()).collect();
        self.bytes = 0;
        let (superblock, pair) = (context.superblock.0.clone(), context.superblock.1);
        let disk = context.state.values().source.disk.clone();
        work.run(move || {
            Outcome::Superblock(superblock.sequence, superblock.check(&*disk, pair).err())
        });
    }

    /// Sets the budget. Returns the total bytes that the pass has read, if it is over.
    pub(super) fn allow(&mut self, bytes: u64) -> Option<u64> {
        self.budget = bytes;
        (self.queue.is_empty() && self.passing.is_none() && !self.is_busy).then_some(self.bytes)
    }

    pub(super) fn has_examined(&self, file: &FileName) -> bool {
        self.examined.contains(file)
    }

    /// Takes the reader back from a disk operation that has read a piece of its file.
    pub(super) fn read(&mut self, reading: Box<Reading>) {
        self.is_busy = false;
        match (reading.offset < reading.len, reading.is_urgent) {
            (true, true) => self.examining = Some(reading),
            (true, false) => self.passing = Some(reading),
            (false, true) => drop(self.examined.insert(reading.name)),
            (false, false) => {}
        }
    }

    /// Reads the next piece, either of a `damaged` value file or of the regular pass.
    pub(super) fn advance(
        &mut self,
        damaged: BTreeSet<&FileName>,
        context: &Context<'_>,
        work: &mut Work,
    ) {
        self.examined.retain(|name| damaged.contains(name));
        self.examining.take_if(|reading| !damaged.contains(&reading.name));
        self.passing.take_if(|reading| find(&reading.name, context).is_none());
        if self.is_busy {
            return;
        }
        let urgent = damaged.into_iter().find(|name| !self.examined.contains(*name));
        let urgent = self.examining.take().or_else(|| Reading::new(urgent?, true, context));
        let piece = context.state.values().source.piece_bytes as u64;
        let Some(mut reading) = urgent.or_else(|| self.next_of_pass(piece, context)) else {
            return;
        };
        self.is_busy = true;
        work.run(move || {
            let end = reading.len.min(reading.offset + piece);
            // Ignore the result: `CheckedReader` itself reports damage to the engine.
            drop(reading.reader.read(reading.offset..end));
            reading.offset = end;
            Outcome::Scrubbed(reading)
        });
    }

    fn next_of_pass(&mut self, piece: u64, context: &Context<'_>) -> Option<Box<Reading>> {
        while self.budget > 0 && self.passing.is_none() {
            self.passing = Reading::new(&self.queue.pop_front()?, false, context);
        }
        let reading = self.passing.take_if(|_| self.budget > 0)?;
        let bytes = piece.min(reading.len - reading.offset);
        (self.budget, self.bytes) = (self.budget.saturating_sub(bytes), self.bytes + bytes);
        Some(reading)
    }
}

impl Reading {
    fn new(name: &FileName, is_urgent: bool, context: &Context<'_>) -> Option<Box<Reading>> {
        let file = find(name, context)?;
        let (len, source) = (file.file().len, context.state.values().source.clone());
        let len = match file {
            // The rest of the file is already recorded as damaged.
            StateFile::Values(file) if file.has_lost_its_end() => 0,
            _ => len,
        };
        let reader = CheckedReader::new(file.clone(), source);
        Some(Box::new(Reading { name: name.clone(), reader, offset: 0, len, is_urgent }))
    }
}

fn find<'a>(name: &FileName, context: &Context<'a>) -> Option<&'a StateFile> {
    context.files.iter().find(|file| file.file().name == *name)
}
