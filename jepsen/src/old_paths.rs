//! Earlier paths of public items, so that programs that use these paths keep compiling.

#![allow(missing_docs, reason = "each item has its documentation at its present path")]

pub use crate::kill::{history, verdict, worker};

pub mod member {
    pub use crate::harness::{Layout, Process as Member, kill_all};
}
