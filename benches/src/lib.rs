//! A load generator for etcd's API, and two programs that compare Holdfast with a real etcd: one
//! compares costs, the other one answers.

pub mod compare;
pub mod loadgen;
pub mod twin;

mod old_paths;
