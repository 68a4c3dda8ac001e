//! The settings of a member, from etcd's flags, variables and configuration files.
//!
//! [`config`] reads and checks them. [`go_notation`] reads and writes values as Go does, also for the
//! command-line tools.

pub mod archive_url;
pub mod config;
pub mod disk_backend;
pub mod go_notation;
pub mod log_options;
