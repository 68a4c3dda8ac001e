//! Sizes of the steps into which the engine divides background work.
//!
//! The sizes do not change the state that is loaded from the disk. The defaults are for real disks.
//! Tests choose small sizes, so that a small state takes many pieces, and ends both at and between
//! piece boundaries.
//!
//! Worked example: with pieces of 4 KiB, and two pieces in an operation, an index of four pages
//! takes two operations.

use crate::disk::BLOCK;
use crate::values::block::{BLOCK_BYTES_MAX, BLOCK_HEADER};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    /// Bytes that are written or read at a time: a multiple of the disk's block.
    pub piece_bytes: usize,
    /// The number of pieces in one write operation of a checkpoint, 1 to 64. With only one, the
    /// disk would wait for a busy driver to submit each piece: checkpoints then fell behind at 40
    /// MB per second and above.
    pub order_pieces: usize,
    /// A block of values is closed before it would exceed this size; at most 16 KiB.
    pub value_block_bytes: usize,
    /// The number of rows or records that one step of the search for readable records examines.
    pub step_items: usize,
    /// The bytes of records that one step of the search for readable records reads.
    pub step_bytes: usize,
    /// The largest total size of a key index's change files, in percent of its pages. Beyond it, a
    /// checkpoint writes all pages. At 12, the long-run write amplification is about nine, and a
    /// start takes at most about a third longer.
    pub changes_percent: u64,
    /// The fewest cache misses before the engine warms the cache in the background. A start also
    /// reads the files ahead if they have at least this many blocks.
    pub warming_misses: u64,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes {
            piece_bytes: 256 << 10,
            order_pieces: 4,
            value_block_bytes: BLOCK_BYTES_MAX,
            step_items: 20_000,
            step_bytes: 4 << 20,
            changes_percent: 12,
            warming_misses: 500,
        }
    }
}

impl Sizes {
    /// Checks that an engine can use these sizes.
    ///
    /// # Errors
    /// A sentence that names the invalid size and its valid values.
    pub fn validate(&self) -> Result<(), String> {
        let Sizes { piece_bytes, order_pieces, value_block_bytes, step_items, step_bytes, .. } =
            *self;
        if piece_bytes == 0 || !piece_bytes.is_multiple_of(BLOCK) {
            return Err(format!("piece_bytes must be whole blocks of {BLOCK}, not {piece_bytes}"));
        }
        if !(1..=64).contains(&order_pieces) {
            return Err(format!("order_pieces must be 1 to 64, not {order_pieces}"));
        }
        if !(BLOCK_HEADER..=BLOCK_BYTES_MAX).contains(&value_block_bytes) {
            let limits = format!("{BLOCK_HEADER} to {BLOCK_BYTES_MAX}");
            return Err(format!("value_block_bytes must be {limits}, not {value_block_bytes}"));
        }
        match step_items > 0 && step_bytes > 0 {
            true => Ok(()),
            false => Err("step_items and step_bytes must be at least 1".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_invalid_size() {
        let good = Sizes::default();
        assert_eq!(good.validate(), Ok(()));
        let refused = [
            (Sizes { piece_bytes: 5_000, ..good }, "piece_bytes"),
            (Sizes { order_pieces: 0, ..good }, "order_pieces"),
            (Sizes { value_block_bytes: 20_000, ..good }, "value_block_bytes"),
            (Sizes { step_items: 0, ..good }, "step_items"),
        ];
        for (sizes, name) in refused {
            let cause = sizes.validate().expect_err(name);
            assert!(cause.starts_with(name), "{cause}");
        }
    }
}
