//! A load generator for etcd's API, and a program that compares the costs of Holdfast and of a real
//! etcd.

pub mod compare;
pub mod loadgen;
