//! Small tools that know nothing of keys or consensus.

pub mod arena;
pub mod ascending;
#[cfg(feature = "mutants")]
pub mod mutant;
pub mod rng;
