//! Converts any JSON from a client of the gateway. See [`holdfast_fuzz::json`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::json);
