//! Earlier paths of public items, so that programs that use these paths keep compiling.

pub use crate::harness::process as member;
pub use crate::kill::{history, verdict, worker};
