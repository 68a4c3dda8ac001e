//! Small tools that know nothing of keys or consensus.

pub(crate) mod ageing;
pub mod answer_memory;
pub mod arena;
pub mod ascending;
pub mod fair_queue;
pub mod loss_probe;
#[cfg(feature = "mutants")]
pub mod mutant;
pub mod rng;
pub mod time;
pub mod varint;
