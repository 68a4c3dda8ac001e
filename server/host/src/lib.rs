//! Starts and stops a member on a real machine.
//!
//! [`start`] takes the settings of `holdfast-settings`, opens the data directory with
//! `holdfast-datadir`, and runs a member of `holdfast-member` on real disks and sockets. It connects
//! `holdfast-http-api`, `holdfast-takeover` and `holdfast-telemetry` to that member.

pub mod discovery;
mod edge_threads;
mod event_loop;
mod features;
pub mod start;
