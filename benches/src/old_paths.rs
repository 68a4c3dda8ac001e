//! Earlier paths of public items, so that programs that use these paths keep compiling.

#![allow(missing_docs, reason = "each item has its documentation at its present path")]

/// The module `compare` re-exports these items.
pub(crate) mod in_compare {
    pub mod etcd {
        pub use holdfast_jepsen::harness::{build_etcd as build, version};
    }
}
