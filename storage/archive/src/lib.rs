//! The archive of a cluster: snapshots and the log between them, which restore every past state.
//!
//! | module | content |
//! |---|---|
//! | [`name`] | the names of the objects |
//! | [`log_object`] | the format of a log object |
//! | `chain` | whether objects continue each other |
//! | [`inventory`] | which objects of a timeline restore a moment, and which are no longer needed |
//! | [`catalog`] | all timelines, and which one has a moment |
//! | [`archiver`] | when a member writes which object |
//!
//! The snapshots are database files of etcd. Leaves out where objects are kept, encryption, and how
//! a restore applies entries.

pub mod archiver;
mod backlog;
pub mod catalog;
pub mod chain;
pub mod inventory;
pub mod log_object;
pub mod name;
pub mod time;
