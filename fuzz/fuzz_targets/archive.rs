//! A damaged object of an archive is read or refused. See [`holdfast_fuzz::archive`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::archive);
