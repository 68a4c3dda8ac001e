//! What a member serves beside gRPC: the endpoints of [`http`], the console, [`metrics`],
//! [`traces`] and the lines of its log.
//!
//! Leaves out the start, which connects these to a member (`holdfast-host`).

pub mod edge_reports;
pub mod http;
pub mod logging;
pub mod metrics;
pub mod monitor;
pub mod traces;
