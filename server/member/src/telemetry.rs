//! What a member reports about itself: facts, counters, spans and slow calls.
//!
//! The crate `holdfast-pages` writes these to the log, the metrics text and a collector of traces.

#[doc(hidden)]
pub mod delays;
#[doc(hidden)]
pub mod load;
pub mod notation;
pub mod observer;
#[doc(hidden)]
pub mod prefix_usage;
#[doc(hidden)]
pub mod series;
pub mod slow_log;
pub mod spans;
