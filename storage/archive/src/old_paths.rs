//! Earlier paths of public items, so that programs that use these paths keep compiling.

pub mod segment {
    pub use crate::piece::{Dated, ENTRY_HEAD, Piece as Segment, fuzz_piece as fuzz_segment};
}
