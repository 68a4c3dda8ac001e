//! Small tools that know nothing of keys or consensus.

#[doc(hidden)]
pub mod ageing;
pub mod answer_memory;
pub mod arena;
pub mod ascending;
#[doc(hidden)]
pub mod fair_queue;
#[doc(hidden)]
pub mod loss_probe;
#[cfg(feature = "mutants")]
pub mod mutant;
pub mod rng;
pub mod time;
#[doc(hidden)]
pub mod varint;
