//! A Kubernetes object becomes valid YAML. See [`holdfast_fuzz::kubernetes`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::kubernetes);
