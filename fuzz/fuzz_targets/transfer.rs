//! Transfers a snapshot over a link that loses and damages messages. See
//! [`holdfast_fuzz::transfer`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::transfer);
