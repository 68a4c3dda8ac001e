//! Earlier paths of public items, so that programs that use these paths keep compiling.

pub use crate::piece as segment;
