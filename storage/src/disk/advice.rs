//! Tells the system which parts of files will be read soon, unless it has them in its cache anyway.
//!
//! The advice lets the device read many blocks of a range request in parallel. For a block in the system's
//! cache, the advice wastes a system call. So some parts are sampled, to see whether they are cached.
//!
//! Law: after a sample that is not in the system's cache, the next [`ADVISED_AFTER_MISS`] parts get advice.
//!
//! Worked example: a list reads 500 blocks from the system's cache. It takes 32 samples, and gives no advice.

use std::io::IoSliceMut;
use std::num::NonZeroU64;
use std::os::fd::OwnedFd;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use rustix::fs::{Advice, fadvise};
use rustix::io::{ReadWriteFlags, preadv2};

const SAMPLE_DISTANCE: u64 = 16;
const ADVISED_AFTER_MISS: u64 = 1024;

/// Longer reads always get read-ahead advice: one cached byte says little about the rest.
const SAMPLED_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct Adviser {
    parts: AtomicU64,
    /// Reads are numbered. Those before this number get read-ahead advice.
    advised_until: AtomicU64,
}

impl Adviser {
    pub(super) fn expect_read(&self, fd: &OwnedFd, offset: u64, len: usize) {
        // On a system without non-blocking reads this fails too, so the part counts as not cached.
        let is_cached = || {
            let (mut byte, last) = ([0], offset + (len as u64).saturating_sub(1));
            preadv2(fd, &mut [IoSliceMut::new(&mut byte)], last, ReadWriteFlags::NOWAIT).is_ok()
        };
        if len > SAMPLED_BYTES_MAX || self.needs_advice(is_cached) {
            // This is only advice. The read reports any error.
            let _ = fadvise(fd, offset, NonZeroU64::new(len as u64), Advice::WillNeed);
        }
    }

    fn needs_advice(&self, is_cached: impl FnOnce() -> bool) -> bool {
        let number = self.parts.fetch_add(1, Relaxed);
        if number.is_multiple_of(SAMPLE_DISTANCE) && !is_cached() {
            self.advised_until.store(number + ADVISED_AFTER_MISS, Relaxed);
        }
        number < self.advised_until.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_parts_soon_after_a_cache_miss_get_advice() {
        let advised = |parts: u64, is_cached: fn(u64) -> bool| {
            let adviser = Adviser::default();
            (0..parts).filter(|number| adviser.needs_advice(|| is_cached(*number))).count()
        };
        for parts in [5_000, 50_000] {
            assert_eq!(advised(parts, |_| true), 0);
            assert_eq!(advised(parts, |_| false) as u64, parts);
            assert_eq!(advised(parts, |number| !(100..120).contains(&number)), 1024);
        }
    }
}
