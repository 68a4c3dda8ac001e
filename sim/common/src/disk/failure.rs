//! A simulated disk that fails writes and flushes, fakes a flush, or garbles a write at a power cut.
//!
//! Worked example: after [`Failure::Flush`], the next synced write reaches the medium in part, and ends
//! with EIO. The unsynced sectors of its file are old or new. A second flush would succeed, and would
//! bring none of them back.

use std::io;

use holdfast_storage::disk::{DiskOp, FileName};

use super::damage::Mark;
use super::{EIO, Loss, SECTOR, SimDisk, State};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failure {
    /// The next write fails.
    Write,
    /// The next flush fails.
    Flush,
    /// All writes fail, and no file can be created.
    AllWrites,
    AllFlushes,
    /// All writes outside the log fail, as with a log on a disk of its own.
    AllWritesOfState,
    /// The next flush reports success without making its write durable, so a power cut loses it.
    FakedFlush,
    /// A power cut leaves garbage in the sectors that are being written.
    GarbledWrite,
}

#[derive(Default)]
pub(super) struct Failures {
    armed: Option<Failure>,
    /// How often a failure has had an effect.
    effects: u64,
    /// The write whose flush was faked.
    faked: Vec<Faked>,
}

/// A part of a write that has not reached the medium.
struct Faked {
    /// The number of the file, which a rename does not change.
    file: u64,
    offset: usize,
    old: Vec<u8>,
    new: Vec<u8>,
}

impl SimDisk {
    /// Sets how the disk fails from now on. The write of an earlier faked flush becomes durable.
    pub fn set_failure(&self, failure: Option<Failure>) {
        let failures = &mut self.lock().failures;
        (failures.armed, failures.faked) = (failure, Vec::new());
    }

    /// How often a failure has had an effect.
    pub fn failures(&self) -> u64 {
        self.lock().failures.effects
    }

    pub fn has_faked_flush(&self) -> bool {
        !self.lock().failures.faked.is_empty()
    }

    /// Loses the write whose flush was faked. The caller must cut the power at once.
    pub fn admit_faked_flush(&self) {
        self.lock().lose_faked_flush();
    }
}

impl State {
    /// Makes an operation fail, or saves the old data that a write with a faked flush overwrites.
    pub(super) fn fail_or_fake(&mut self, op: &DiskOp) -> io::Result<()> {
        let Some(failure) = self.failures.armed else { return Ok(()) };
        let (file, parts, sync) = match op {
            DiskOp::Write { file, parts, sync } => (file, &parts[..], *sync),
            DiskOp::Create { file, .. } => (file, &[][..], true),
            _ => return Ok(()),
        };
        let fails = match failure {
            Failure::Write | Failure::AllWrites => true,
            Failure::Flush | Failure::AllFlushes => sync,
            Failure::AllWritesOfState => file.folder() != "wal",
            Failure::FakedFlush if sync && !parts.is_empty() => {
                parts.iter().for_each(|(offset, part)| self.fake(file, *offset as usize, part));
                self.failures.armed = None;
                false
            }
            Failure::FakedFlush | Failure::GarbledWrite => false,
        };
        if !fails {
            return Ok(());
        }
        self.failures.effects += 1;
        self.failures.armed.take_if(|_| matches!(failure, Failure::Write | Failure::Flush));
        self.tear_write(file, parts.iter(), &mut Loss::default());
        if let (true, Some(id)) = (sync, self.names.get(file)) {
            let file = self.files.get_mut(id).expect("every name has its file");
            file.lose_unsynced(&mut self.rng, &mut Loss::default());
        }
        Err(io::Error::from_raw_os_error(EIO))
    }

    fn fake(&mut self, name: &FileName, offset: usize, new: &[u8]) {
        let Some(&file) = self.names.get(name) else { return };
        let mut old = self.files[&file].bytes.get(offset..).unwrap_or_default().to_vec();
        old.resize(new.len(), 0);
        self.failures.faked.push(Faked { file, offset, old, new: new.to_vec() });
    }

    /// Undoes the write whose flush was faked, except where a later write has replaced it.
    fn lose_faked_flush(&mut self) {
        for Faked { file: id, offset, old, new } in std::mem::take(&mut self.failures.faked) {
            let (range, file) = (offset..offset + new.len(), self.files.get_mut(&id));
            if let Some(file) = file.filter(|file| file.bytes.get(range.clone()) == Some(&new)) {
                file.put(offset / SECTOR, &old);
                file.mark(&range, Mark::Wrong);
                let names = self.names.iter().filter(|(_, named)| **named == id);
                self.damaged.extend(names.map(|(name, _)| name.clone()));
                self.failures.effects += 1;
            }
        }
    }

    /// Garbles a write in progress at a power cut, if that failure is set. Returns whether it did.
    pub(super) fn garble(&mut self, op: &DiskOp) -> bool {
        let (DiskOp::Write { file: name, parts, .. }, Some(Failure::GarbledWrite)) =
            (op, self.failures.armed)
        else {
            return false;
        };
        let mut rng = self.rng.fork(self.step);
        let Ok(file) = self.file(name) else { return false };
        for (offset, part) in parts {
            for (nth, sector) in part.chunks(SECTOR).enumerate() {
                let bytes = match rng.below(3) {
                    0 => continue,
                    1 => sector.to_vec(),
                    _ => sector.iter().map(|_| rng.next() as u8).collect(),
                };
                let start = *offset as usize + nth * SECTOR;
                file.write(start / SECTOR, &bytes, None);
                if bytes != sector {
                    file.mark(&(start..start + SECTOR), Mark::Wrong);
                }
            }
        }
        self.failures.effects += 1;
        true
    }
}
