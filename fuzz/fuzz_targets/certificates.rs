//! Reads any bytes as keys and as a chain of certificates. See [`holdfast_fuzz::certificates`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::certificates);
