//! Earlier paths of public items, so that programs that use these paths keep compiling.

pub mod segment {
    #[cfg(feature = "test-aids")]
    pub use crate::piece::fuzz_piece as fuzz_segment;
    pub use crate::piece::{Dated, ENTRY_HEAD, Piece as Segment};
}
