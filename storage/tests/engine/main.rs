//! Compares the storage engine and its key index with simple models.
//!
//! The tests use random batches, checkpoints, crashes, and snapshots between members.

mod crash;
mod damage;
mod faulty_disk;
mod formats;
mod full;
mod import;
mod model;
#[cfg(feature = "mutants")]
mod mutants;
mod real;
mod repair;
mod rig;
mod transfer;
mod tree;
