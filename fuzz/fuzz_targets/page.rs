//! Damaged tree pages are loaded or refused. See [`holdfast_fuzz::page`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::page);
