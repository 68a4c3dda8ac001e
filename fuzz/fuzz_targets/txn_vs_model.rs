//! Compares the state machine with the simulator's reference model. See
//! [`holdfast_fuzz::txn_vs_model`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::txn_vs_model);
