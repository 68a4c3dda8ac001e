//! Handles any bytes from an HTTP/2 client. See [`holdfast_fuzz::http2`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::http2);
