//! A damaged database of bbolt is read or refused. See [`holdfast_fuzz::bolt`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::bolt);
