//! What a member reports about itself: the lines of its log, [`metrics`], [`traces`], and the
//! recent load that the [`monitor`] keeps.
//!
//! Leaves out the HTTP endpoints (`holdfast-http-api`), and the start, which connects these parts to a
//! member (`holdfast-host`).

pub mod edge_reports;
pub mod logging;
pub mod metrics;
pub mod monitor;
pub mod traces;
