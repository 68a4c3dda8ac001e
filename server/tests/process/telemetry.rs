//! Tests of metrics, profiles, traces and the log of slow calls.

pub(crate) mod metrics;
mod profile;
mod slow_calls;
mod spans;
mod top;
