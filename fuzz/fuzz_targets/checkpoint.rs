//! A damaged data folder is opened or refused. See [`holdfast_fuzz::checkpoint`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::checkpoint);
