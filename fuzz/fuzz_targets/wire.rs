//! Decodes any bytes from a client as requests. See [`holdfast_fuzz::wire`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::wire);
