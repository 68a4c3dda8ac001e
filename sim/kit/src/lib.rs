//! Runs your async code against three real Holdfast members, on simulated time, network and disks.
//!
//! Call [`simulate`] from a plain `#[test]`. Each seed brings other faults. A failure names its seed,
//! the fewest faults that cause it, and the command that repeats it. `docs/TESTING.md` in Holdfast's
//! repository is the guide.
//!
//! Your code may use tokio's tasks, timers and channels. A seed repeats only if each `select!` has
//! `biased;`, and if the code uses no other clock, thread or source of random numbers.

#![warn(missing_docs)]

mod cluster;
#[cfg(feature = "etcd-client")]
mod etcd_options;
mod failure;
mod run;
mod seeds;
mod world;

pub use cluster::{Cluster, Process};
#[cfg(feature = "etcd-client")]
pub use etcd_client;
pub use holdfast_server::{
    Bytes, Changes, Client, Compare, Delete, Deleted, Entry, Error, Event, EventKind, Get, Keys,
    Leadership, Lease, LeaseId, Listing, Lock, Observer, Op, OpResult, Put, Rejection, Relation,
    Revision, Session, SortBy, Txn, TxnResult, Watch, WatchOptions, Written,
};
pub use seeds::simulate;
