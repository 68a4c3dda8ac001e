//! Gives any inputs to a node, including false messages from its peers. See
//! [`holdfast_fuzz::node_inputs`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::node_inputs);
