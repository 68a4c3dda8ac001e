//! An answer of an object store or a proxy is accepted or refused. See [`holdfast_fuzz::s3`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::s3);
