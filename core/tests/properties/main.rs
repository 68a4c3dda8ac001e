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

/// Asserts that a test fails for some of these random inputs under each of the planted bugs.
#[cfg(feature = "mutants")]
fn assert_noticed<S: proptest::strategy::Strategy>(bugs: &[u16], inputs: S, test: fn(S::Value)) {
    use holdfast_core::support::mutant;
    use proptest::test_runner::{Config, TestRunner};

    for &number in bugs {
        let config = Config { max_shrink_iters: 0, failure_persistence: None, ..<_>::default() };
        let outcome = TestRunner::new(config).run(&inputs, |input| {
            mutant::activate(number);
            test(input);
            Ok(())
        });
        mutant::activate(0);
        assert!(outcome.is_err(), "mutant {number} went unnoticed");
    }
}
