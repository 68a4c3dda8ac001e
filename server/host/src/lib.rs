//! A member on a real machine: its configuration, its folders, its start and stop, HTTP/1, logs and
//! metrics.
//!
//! [`config`] reads flags, variables and files. [`start`] opens the [`datadir`] and runs a member of
//! `holdfast-member` on real disks and sockets. [`restore`] makes a data directory from a backup.

pub mod archive;
mod border;
pub mod config;
pub mod datadir;
pub mod discovery;
pub mod disk_backend;
pub mod edge_threads;
pub mod go_notation;
pub mod http;
pub mod logging;
pub mod metrics;
mod monitor;
mod old_paths;
pub mod restore;
#[cfg(test)]
mod scratch;
pub mod start;
pub mod traces;
