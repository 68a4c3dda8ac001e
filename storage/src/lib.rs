//! Stores a member's log and state on its disk.
//!
//! This crate contains the write-ahead log, the key index, value files, checkpoints and recovery.
//! The log and the engine are state machines that return [`disk::DiskOp`]s. A [`disk::Disk`]
//! performs these.
//!
//! Apart from the log and the superblock, every file is written once, then only read, and finally
//! deleted. So readers, snapshots and transfers need no copies. `storage/FORMAT.md` defines all
//! files.
//!
//! Law: the modules below are listed in groups. A module imports only from its own group and from
//! groups further down, and never in a circle.

// Helpers for the tests of all crates.
#[cfg(feature = "test-aids")]
pub mod test_aids;

// The log and the engine, which the driver calls.
pub mod engine;
pub mod wal;

// The long operations of the engine, and the sizes of their steps.
mod checkpoint;
mod repair;
mod sizes;
mod transfer;

// The files that describe a state, and the state itself.
pub mod snapshot;
mod state_files;

// The content of a state: the key index and the values.
pub mod tree;
mod values;

// Types that the modules above share.
mod data_files;
mod event;
mod numbers;

pub mod disk;

// The system calls that the process may make.
pub mod seccomp;
