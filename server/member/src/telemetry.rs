//! What a member reports about itself: facts, counters, spans and slow calls.
//!
//! The crate `holdfast-telemetry` writes these to the log, the metrics text and a collector of traces.

pub mod delays;
pub mod load;
pub mod notation;
pub mod observer;
pub mod prefix_usage;
pub mod series;
pub mod slow_log;
pub mod spans;
