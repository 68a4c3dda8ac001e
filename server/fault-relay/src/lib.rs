//! The faults that hurt clients of etcd. A real test cluster and a simulated one share this code.
//!
//! [`schedule`] draws faults from a seed. A [`relay`] stands between clients and members, and
//! disturbs their connections. The owner of the members kills and restarts them itself.

pub mod relay;
pub mod schedule;
