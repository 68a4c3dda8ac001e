//! Bytes from a member of etcd are translated or refused. See [`holdfast_fuzz::etcd_peer`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::etcd_peer);
