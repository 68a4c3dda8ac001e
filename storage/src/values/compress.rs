//! Compresses blocks of values with LZ4, where that pays.
//!
//! A block is stored compressed if that saves a third of it. If it does not, compression backs off:
//! the next blocks are stored without an attempt, twice as many after each failure, up to
//! [`SKIPPED_MAX`]. So encrypted or random values cost almost nothing.
//!
//! Law: expanding never takes more memory than [`RECORD_BYTES_MAX`], whatever a file says.
//!
//! Worked example: the blocks 0, 2 and 5 are tried and do not shrink. Block 10 does, so block 11 is
//! tried, too.

/// The most bytes of records in a compressed block.
const RECORD_BYTES_MAX: usize = 16 << 20;

/// The most blocks that are stored without trying to compress them, after a block that compressed badly.
const SKIPPED_MAX: u32 = 64;

#[derive(Debug, Default)]
pub(super) struct Compressor {
    /// How many more blocks are stored without trying to compress them. `skipped` is the length of
    /// this backoff.
    left: u32,
    skipped: u32,
    compressed: Vec<u8>,
}

impl Compressor {
    /// Compresses a block's records. `None` if they are to be stored uncompressed.
    pub(super) fn compress(&mut self, records: &[u8]) -> Option<&[u8]> {
        if self.left > 0 || records.len() > RECORD_BYTES_MAX {
            self.left = self.left.saturating_sub(1);
            return None;
        }
        let room = lz4_flex::block::get_maximum_output_size(records.len());
        self.compressed.resize(room.max(self.compressed.len()), 0);
        let len = lz4_flex::block::compress_into(records, &mut self.compressed);
        let len = len.expect("the buffer has the largest possible size");
        if len * 3 > records.len() * 2 {
            self.skipped = (self.skipped * 2).clamp(1, SKIPPED_MAX);
            self.left = self.skipped;
            return None;
        }
        self.skipped = 0;
        Some(&self.compressed[..len])
    }
}

/// Decompresses `compressed`, which must give `len` bytes, and appends them to `out`.
pub(super) fn expand(compressed: &[u8], len: usize, out: &mut Vec<u8>) -> Result<(), &'static str> {
    if len > RECORD_BYTES_MAX {
        return Err("the block is too large to be a compressed one");
    }
    let start = out.len();
    out.reserve_exact(len);
    out.resize(start + len, 0);
    match lz4_flex::block::decompress_into(compressed, &mut out[start..]) {
        Ok(expanded) if expanded == len => Ok(()),
        _ => Err("the block cannot be decompressed"),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::support::rng::Rng;
    use proptest::collection::vec;
    use proptest::prelude::{any, prop_assert, proptest};

    use super::*;

    #[test]
    fn compression_is_tried_less_often_while_it_does_not_pay() {
        let mut rng = Rng::new(1);
        let noise: Vec<u8> = (0..1000).map(|_| rng.next() as u8).collect();
        let mut compressor = Compressor::default();
        let mut is_stored = |records: &[u8]| compressor.compress(records).is_some();
        assert!((0..6).all(|_| !is_stored(&noise)));
        let stored: Vec<bool> = (0..6).map(|_| is_stored(&[7; 1000])).collect();
        assert_eq!(stored, [false, false, false, false, true, true]);
    }

    proptest! {
        #[test]
        fn compressed_records_round_trip_and_damaged_input_is_handled_safely(
            part in vec(any::<u8>(), 1..50),
            damage in (0..1000usize, any::<u8>(), 0..3000usize),
        ) {
            let records = part.repeat(2000 / part.len());
            let mut compressed = Compressor::default().compress(&records).expect("it repeats").to_vec();
            let mut out = Vec::new();
            prop_assert!(expand(&compressed, records.len(), &mut out).is_ok() && out == records);
            prop_assert!(expand(&compressed, records.len() + 1, &mut Vec::new()).is_err());
            prop_assert!(expand(&compressed, usize::MAX, &mut Vec::new()).is_err());
            let at = damage.0 % compressed.len();
            compressed[at] = damage.1;
            let mut out = Vec::new();
            prop_assert!(expand(&compressed, damage.2, &mut out).is_err() || out.len() == damage.2);
        }
    }
}
