//! Earlier paths of public items, so that programs that use these paths keep compiling.

#![allow(missing_docs, reason = "each item has its documentation at its present path")]

pub mod twin {
    pub use holdfast_jepsen::twin::client::{self as side, schema};
    pub use holdfast_jepsen::twin::differences::{known, names, report, rules};
    pub use holdfast_jepsen::twin::script::{self as table, step};
    pub use holdfast_jepsen::twin::{FLAGS, Options, Twins, certificates, generate, run, shrink};
}

/// The module `compare` re-exports these items.
pub(crate) mod in_compare {
    pub mod etcd {
        pub use holdfast_jepsen::harness::{build_etcd as build, version};
    }
}
