//! Handles any bytes from another member. See [`holdfast_fuzz::peer_frame`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::peer_frame);
