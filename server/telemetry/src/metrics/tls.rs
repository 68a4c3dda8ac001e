//! Metrics of certificates. They are Holdfast's own, because etcd has none.
//!
//! Worked example: an alert on `holdfast_tls_files_unusable == 1` reports a failed rotation before
//! the old certificate expires.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use holdfast_member::telemetry::series::Exposition;
use holdfast_tls::Tallies;

/// Appends the series of each kind of connection that uses TLS.
pub(super) fn render(exposition: &mut Exposition<'_>, all: &[(&'static str, Arc<Tallies>)]) {
    if all.is_empty() {
        return;
    }
    let mut each = |name, help, kind, value: fn(&Tallies) -> i128| {
        let mut family = exposition.family(name, help, kind);
        for (endpoint, tallies) in all {
            family.labelled(&format!("{{endpoint=\"{endpoint}\"}}"), value(tallies));
        }
    };
    let help = "Connections whose TLS handshake came to nothing.";
    each("holdfast_tls_rejected_connections_total", help, "counter", |it| {
        it.rejected.load(Relaxed).into()
    });
    let help = "Times that changed certificates, keys or lists were taken.";
    each("holdfast_tls_reloads_total", help, "counter", |it| it.reloads.load(Relaxed).into());
    let help = "Times that changed files could not be used, and the old ones stayed in use.";
    each("holdfast_tls_reload_failures_total", help, "counter", |it| {
        it.failures.load(Relaxed).into()
    });
    let help = "Whether the files as they are now cannot be used.";
    each("holdfast_tls_files_unusable", help, "gauge", |it| it.is_stale.load(Relaxed).into());
    let help = "When the certificate in use or its authority ends, in seconds since 1970.";
    each("holdfast_tls_certificate_end_seconds", help, "gauge", |it| it.ends.load(Relaxed).into());
}
