//! What a member serves beside gRPC: the endpoints of [`http`], the JSON gateway and the console.
//!
//! Leaves out the text of the metrics (`holdfast-telemetry`), and the start, which connects the
//! endpoints to a member (`holdfast-host`).

pub mod http;
