//! The commands of `holdfast ctl`, with one module for each subject.

pub(crate) mod auth;
pub mod check;
pub mod cluster;
pub mod compare;
pub mod kv;
pub mod lease;
pub mod lock;
pub mod maintenance;
pub mod member;
pub mod mirror;
pub(super) mod replace;
pub(super) mod takeover;
pub(super) mod top;
pub mod txn;
pub mod watch;
