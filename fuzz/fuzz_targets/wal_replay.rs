//! A damaged log is recovered or refused. See [`holdfast_fuzz::wal_replay`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::wal_replay);
