//! Decodes any bytes as a log entry. See [`holdfast_fuzz::entry_codec`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::entry_codec);
