//! etcd's log and v2 store are read or refused. See [`holdfast_fuzz::etcd_log`].

#![cfg_attr(fuzzing, no_main)]

holdfast_fuzz::main!(holdfast_fuzz::etcd_log);
