//! Earlier paths of public items, so that programs that use these paths keep compiling.

#![allow(missing_docs, reason = "each item has its documentation at its present path")]

pub mod segment {
    pub use crate::piece::{Dated, ENTRY_HEAD, Piece as Segment, fuzz_piece as fuzz_segment};
}
