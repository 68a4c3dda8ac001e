//! Damage to data that are durable on a simulated disk.
//!
//! The disk marks each damaged sector until that sector is written again. So the simulator knows which
//! damage is left without asking the member.
//!
//! Worked example: [`Damage::Unreadable`] at byte 700 makes each read of the bytes 512 to 1,023 fail
//! with EIO, until that sector is written again.

use std::io;
use std::ops::Range;

use holdfast_core::store::Fault;
use holdfast_storage::disk::{BLOCK, FileName};
use holdfast_storage::engine::Engine;

use super::{EIO, File, SECTOR, SimDisk};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Damage {
    /// One bit flips.
    Bit,
    Zeroes,
    /// The block of 4 KiB has random bytes.
    Garbage,
    /// The whole file has random bytes.
    GarbageFile,
    /// The sector has the content of another one, as after a write to the wrong place.
    Misdirected,
    /// The block of 4 KiB has an earlier content, as after a write that the drive has dropped.
    Stale,
    /// Reads of the sector fail.
    Unreadable,
    /// The next read of the sector fails.
    UnreadableOnce,
    /// The file ends before the sector.
    Cut,
    Deleted,
}

impl Damage {
    pub const ALL: [Damage; 10] = [
        Damage::Bit,
        Damage::Zeroes,
        Damage::Garbage,
        Damage::GarbageFile,
        Damage::Misdirected,
        Damage::Stale,
        Damage::Unreadable,
        Damage::UnreadableOnce,
        Damage::Cut,
        Damage::Deleted,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    /// The sector has bytes that no member has ever written.
    Invented,
    /// The sector is wrong in another way, or is cut off.
    Wrong,
    Unreadable,
    UnreadableOnce,
}

impl super::State {
    /// Whether a file matches both predicates. Tests the contents first, because checkers ask after
    /// each turn, and parsing names is slow.
    fn has_file(
        &self,
        is_so: impl Fn(&File) -> bool,
        is_named: impl Fn(&FileName) -> bool,
    ) -> bool {
        self.files.values().any(&is_so)
            && self.names.iter().any(|(name, id)| is_so(&self.files[id]) && is_named(name))
    }
}

impl SimDisk {
    /// Damages a file at a byte that it has. [`Damage::Stale`] brings back zeroes.
    pub fn damage(&self, name: &FileName, at: usize, damage: Damage) {
        let mut state = self.lock();
        state.damaged.push(name.clone());
        state.replaced.remove(name);
        let mut rng = state.rng.fork(at as u64);
        let file = state.file(name).expect("the caller has listed the file");
        let (sector, len) = (at / SECTOR * SECTOR, file.bytes.len());
        let block = at / BLOCK * BLOCK..len.min(at / BLOCK * BLOCK + BLOCK);
        let (range, mark) = match damage {
            Damage::Bit => (at..at + 1, Mark::Invented),
            Damage::Garbage => (block, Mark::Invented),
            Damage::GarbageFile => (0..len, Mark::Invented),
            Damage::Zeroes | Damage::Misdirected => (sector..sector + SECTOR, Mark::Wrong),
            Damage::Stale => (block, Mark::Wrong),
            Damage::Unreadable => (at..at + 1, Mark::Unreadable),
            Damage::UnreadableOnce => (at..at + 1, Mark::UnreadableOnce),
            Damage::Cut | Damage::Deleted => (sector..len, Mark::Wrong),
        };
        file.mark(&range, mark);
        match damage {
            Damage::Bit => file.bytes[at] ^= 1 << rng.below(8),
            Damage::Zeroes | Damage::Stale => file.bytes[range].fill(0),
            Damage::Garbage | Damage::GarbageFile => {
                file.bytes[range].fill_with(|| rng.next() as u8)
            }
            Damage::Misdirected => {
                let from = rng.below((len / SECTOR) as u64) as usize * SECTOR;
                file.bytes.copy_within(from..from + SECTOR, sector);
            }
            Damage::Unreadable | Damage::UnreadableOnce => {}
            Damage::Cut => {
                file.bytes.truncate(sector);
                file.len_durable = file.bytes.len() as u64;
            }
            Damage::Deleted => {
                state.remove(name);
                state.unlinked.insert(name.clone());
            }
        }
    }

    /// Reverts the block that contains byte `at` to its content in `earlier`, an older version of
    /// the same file.
    pub fn bring_back(&self, name: &FileName, at: usize, earlier: &[u8]) {
        self.damage(name, at, Damage::Stale);
        let start = at / BLOCK * BLOCK;
        if let (Some(block), Ok(file)) = (earlier.get(start..start + BLOCK), self.lock().file(name))
        {
            file.put(start / SECTOR, block);
        }
    }

    /// The bytes of a file, also those that cannot be read.
    pub fn content(&self, name: &FileName) -> Vec<u8> {
        self.lock().file(name).map(|file| file.bytes.clone()).unwrap_or_default()
    }

    /// The process has ended, so it has no file open any more.
    pub fn close_files(&self) {
        self.lock().unlinked.clear();
    }

    /// The files with their lengths. Unlike a member's listing, this one cannot fail.
    pub fn files(&self) -> Vec<(FileName, usize)> {
        let state = self.lock();
        state.names.iter().map(|(name, id)| (name.clone(), state.files[id].bytes.len())).collect()
    }

    /// Whether a read has met an unreadable sector since the last call.
    pub fn take_failed_read(&self) -> bool {
        std::mem::take(&mut self.lock().has_failed_read)
    }

    /// Makes the sectors readable again that were set to fail once.
    pub fn end_transient_errors(&self) {
        for file in self.lock().files.values_mut() {
            file.marks.retain(|_, mark| *mark != Mark::UnreadableOnce);
        }
    }

    pub fn has_had_damage(&self) -> bool {
        !self.lock().damaged.is_empty()
    }

    /// Whether a file with log entries has ever been damaged.
    pub fn has_had_damaged_log(&self) -> bool {
        self.log_damages() > 0
    }

    /// How often a file with log entries has been damaged.
    pub fn log_damages(&self) -> usize {
        self.lock().damaged.iter().filter(|name| name.name().ends_with(".seg")).count()
    }

    /// Whether this disk has failed since the member started, and `fault` names that I/O error.
    pub fn explains(&self, fault: &Fault, failures_at_start: u64) -> bool {
        self.failures() > failures_at_start && fault.cause.contains("(os error 5)")
    }

    /// Whether lack of space on this full disk excuses a failed start. Only a first start and a start
    /// with damaged files need room.
    pub fn lacks_room_to_start(&self, fault: &Fault, is_damaged: bool) -> bool {
        // A repaired member's log may still have damaged entries below the checkpoint. The next
        // start replaces that log, which needs room.
        let replaces_log = fault.what == "cannot replace the damaged log" && self.has_damaged_log();
        fault.cause.contains("bytes are in use")
            && (is_damaged || replaces_log || !Engine::exists(self).unwrap_or(true))
    }

    /// Whether a file with log entries has a damaged sector now.
    pub fn has_damaged_log(&self) -> bool {
        self.lock().has_file(|file| !file.marks.is_empty(), |name| name.name().ends_with(".seg"))
    }

    /// Whether the running process may write to a file of the log that is cut or gone.
    pub fn has_lost_log_file(&self) -> bool {
        self.has_lost_file(|_, name| name.folder() == "wal")
    }

    /// Like [`SimDisk::has_lost_log_file`], until the process reports that it has repaired the loss.
    pub fn has_unrepaired_log_file(&self) -> bool {
        self.has_lost_file(|state, name| name.folder() == "wal" && !state.replaced.contains(name))
    }

    /// Records that the process has reported a repair at `place`. The report is trusted: a false
    /// one shows up when a later fault loses a write.
    pub fn note_repair(&self, place: &str) {
        let mut state = self.lock();
        let file = state.damaged.iter().find(|file| place.starts_with(&file.to_string())).cloned();
        state.replaced.extend(file);
    }

    fn has_lost_file(&self, counts: impl Fn(&super::State, &FileName) -> bool) -> bool {
        let state = self.lock();
        let is_cut = |file: &File| file.marks.keys().any(|at| at * SECTOR >= file.bytes.len());
        let counts = |name: &FileName| counts(&state, name);
        state.unlinked.iter().any(counts) || state.has_file(is_cut, counts)
    }

    /// Whether the running process may still use a value file that is gone.
    pub fn has_lost_value_file(&self) -> bool {
        self.lock().unlinked.iter().any(|name| name.name().ends_with(".values"))
    }

    pub fn is_whole(&self, name: &FileName) -> bool {
        self.lock().file(name).is_ok_and(|file| file.marks.is_empty())
    }

    /// Finds a file that damage has filled with invented bytes, and whose bytes at `offset` equal
    /// those of `data`.
    pub fn source_of_damage(&self, offset: u64, data: &[u8]) -> Option<FileName> {
        let state = self.lock();
        let has_it = |file: &File| {
            let invented = file.marks.iter().filter(|(_, mark)| **mark == Mark::Invented);
            invented.map(|(sector, _)| sector * SECTOR).any(|start| {
                let sent =
                    start.checked_sub(offset as usize).and_then(|at| data.get(at..at + SECTOR));
                sent.is_some() && sent == file.bytes.get(start..start + SECTOR)
            })
        };
        state.names.iter().find(|(_, id)| has_it(&state.files[id])).map(|(name, _)| name.clone())
    }
}

impl File {
    pub(super) fn mark(&mut self, bytes: &Range<usize>, mark: Mark) {
        self.marks.extend((bytes.start / SECTOR..bytes.end.div_ceil(SECTOR)).map(|at| (at, mark)));
    }

    /// The result of a read of these sectors.
    pub(super) fn check_readable(&mut self, sectors: Range<usize>) -> io::Result<()> {
        let is_once = |_: &usize, mark: &mut Mark| *mark == Mark::UnreadableOnce;
        let once = self.marks.extract_if(sectors.clone(), is_once).count();
        match once > 0 || self.marks.range(sectors).any(|(_, mark)| *mark == Mark::Unreadable) {
            true => Err(io::Error::from_raw_os_error(EIO)),
            false => Ok(()),
        }
    }
}
