//! The server process around the core and the storage engine: the driver's loop, client sessions,
//! connections to other members, configuration, logs, metrics and health checks.

// Starting a member.
pub mod boot;
pub mod config;
pub mod datadir;
pub mod discovery;
pub mod identity;
pub mod join;
pub mod launch;
pub mod member;
pub mod process;
pub mod takeover;

// The driver's thread.
pub mod disk_driver;
pub mod driver;
pub mod peers;
pub mod router;
pub mod worker;

// Serving clients, and copying the data to backups and archives.
pub mod archive;
pub mod auth;
pub mod backup;
pub mod edge;
pub mod edge_threads;
pub mod edge_worker;
pub mod gateway;
pub mod multi_step;
mod reception;
pub mod session;
pub mod spans;
pub mod tls;

// Proxies between clients and a cluster.
pub mod proxy;

// Monitoring and administration.
pub mod http;
pub mod logging;
pub mod metrics;
pub mod observer;
pub mod probe;
mod secrets;
pub mod slow;
pub mod web;

// Interfaces to the clock, the network and the scheduler of tasks.
pub mod runtime;
pub mod socket;
pub mod tokio_runtime;

// The command line.
pub mod ctl;
pub mod program;
pub mod restore;
pub mod util;

#[cfg(test)]
mod scratch;
