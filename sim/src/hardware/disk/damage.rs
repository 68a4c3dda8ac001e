//! Damage to data that are durable on a simulated disk.
//!
//! Worked example: [`Damage::Unreadable`] at byte 700 makes each read of the bytes 512 to 1,023 fail
//! with EIO, until that sector is written again.

use holdfast_storage::disk::{BLOCK, FileName};

use super::{SECTOR, SimDisk};

/// A kind of damage at one place of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Damage {
    /// One bit flips.
    Bit,
    /// The sector is zeroed.
    Zeroes,
    /// The block of 4 KiB has random bytes.
    Garbage,
    /// The sector has the content of another one, as after a write to the wrong place.
    Misdirected,
    /// Reads of the sector fail.
    Unreadable,
    /// The file ends before the sector.
    Cut,
    /// The file is gone.
    Deleted,
}

impl Damage {
    /// The kinds that leave the file its length come first.
    pub(crate) const ALL: [Damage; 7] = [
        Damage::Bit,
        Damage::Zeroes,
        Damage::Garbage,
        Damage::Misdirected,
        Damage::Unreadable,
        Damage::Cut,
        Damage::Deleted,
    ];
}

impl SimDisk {
    /// Damages a file at a byte that it has.
    pub(crate) fn damage(&self, name: &FileName, at: usize, damage: Damage) {
        let mut state = self.lock();
        state.damaged.push(name.clone());
        let mut rng = state.rng.fork(at as u64);
        let file = state.file(name).expect("the caller has listed the file");
        let (sector, len) = (at / SECTOR, file.bytes.len());
        match damage {
            Damage::Bit => file.bytes[at] ^= 1 << rng.below(8),
            Damage::Zeroes => file.put(sector, &[0; SECTOR]),
            Damage::Garbage => {
                let block = file.bytes.iter_mut().skip(at / BLOCK * BLOCK).take(BLOCK);
                block.for_each(|byte| *byte = rng.below(256) as u8);
            }
            Damage::Misdirected => {
                let from = rng.below((len / SECTOR) as u64) as usize * SECTOR;
                file.bytes.copy_within(from..from + SECTOR, sector * SECTOR);
            }
            Damage::Unreadable => file.unreadable.push(sector),
            Damage::Cut => {
                file.bytes.truncate(sector * SECTOR);
                file.len_durable = file.bytes.len() as u64;
            }
            Damage::Deleted => state.remove(name),
        }
    }

    /// The bytes of a file, also those that cannot be read.
    pub(crate) fn content(&self, name: &FileName) -> Vec<u8> {
        self.lock().file(name).map(|file| file.bytes.clone()).unwrap_or_default()
    }
}
