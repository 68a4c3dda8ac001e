//! Metrics of certificates. They are Holdfast's own, because etcd has none.
//!
//! Worked example: an alert on `holdfast_tls_files_unusable == 1` reports a failed rotation before
//! the old certificate expires.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use holdfast_member::telemetry::series::Exposition;
use holdfast_tls::Tallies;

type Count = fn(&Tallies) -> u64;

/// Appends the series of each kind of connection that uses TLS.
pub(super) fn render(exposition: &mut Exposition<'_>, all: &[(&'static str, Arc<Tallies>)]) {
    if all.is_empty() {
        return;
    }
    let labels = |endpoint: &str| format!("{{endpoint=\"{endpoint}\"}}");
    let counters: [(&'static str, &str, Count); 3] = [
        (
            "holdfast_tls_rejected_connections_total",
            "Connections whose TLS handshake came to nothing.",
            |tallies| tallies.rejected.load(Relaxed),
        ),
        (
            "holdfast_tls_reloads_total",
            "Times that changed certificates, keys or lists were taken.",
            |tallies| tallies.reloads.load(Relaxed),
        ),
        (
            "holdfast_tls_reload_failures_total",
            "Times that changed files could not be used, and the old ones stayed in use.",
            |tallies| tallies.failures.load(Relaxed),
        ),
    ];
    for (name, help, value) in counters {
        let mut family = exposition.counter(name, help);
        all.iter().for_each(|(endpoint, tallies)| {
            family.labelled(&labels(endpoint), value(tallies));
        });
    }
    let help = "Whether the files as they are now cannot be used.";
    let mut family = exposition.gauge("holdfast_tls_files_unusable", help);
    for (endpoint, tallies) in all {
        family.labelled(&labels(endpoint), u64::from(tallies.is_stale.load(Relaxed)));
    }
    let help = "When the certificate in use or its authority ends, in seconds since 1970.";
    let mut family = exposition.gauge("holdfast_tls_certificate_end_seconds", help);
    for (endpoint, tallies) in all {
        family.labelled(&labels(endpoint), tallies.ends.load(Relaxed));
    }
}
