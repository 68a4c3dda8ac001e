//! Sends the spans of calls to a collector of OpenTelemetry (`--enable-distributed-tracing`).

pub mod exporter;
pub mod otlp;
