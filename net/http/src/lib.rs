//! The parts of HTTP that the HTTP endpoints, the take-over, the archive and the tools share.
//!
//! Leaves out the HTTP endpoints themselves (`holdfast-http-api`), and HTTP/2 (`holdfast-net`).

pub mod access;
pub mod activity;
pub mod body;
pub mod client;
pub mod reply;
pub mod takeover;
