//! The tests of the core that are not golden scripts. Most of them compare the core with a simple
//! model, on random input.
//!
//! For a failure in `NAME.rs`, proptest saves the seed in `tests/proptest-regressions/NAME.txt`. It
//! tries the saved seeds first, so rename both files together.

mod auth;
mod codec;
mod hash;
mod lessor;
mod machine;
mod member;
mod models;
#[path = "../naive/mod.rs"]
mod naive;
mod reads;
#[path = "../state_hash/mod.rs"]
mod state_hash;
mod strategy;
mod watch;
