//! Serves `/debug/vars`, with those of etcd's variables that any process has.
//!
//! Of Go's memory counters there is only `Sys`, the bytes that the process has from the system.
//!
//! Worked example:
//! `{"cmdline": ["holdfast"], "file_descriptor_limit": 20000, "memstats": {"Sys":73400320}}`, with
//! one variable on each line.

use holdfast_telemetry::metrics::resident_bytes;
use http::StatusCode;
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};

use super::{Reply, typed};

pub(super) fn page() -> Reply {
    let arguments = holdfast_tls::secrets::command_line(std::env::args_os());
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let variables = [
        ("cmdline", Value::from_iter(arguments)),
        ("file_descriptor_limit", files.into()),
        ("memstats", json!({ "Sys": resident_bytes().unwrap_or_default() })),
    ];
    let lines = variables.map(|(name, value)| format!("\"{name}\": {value}"));
    typed(
        StatusCode::OK,
        "application/json; charset=utf-8",
        format!("{{\n{}\n}}\n", lines.join(",\n")),
    )
}
