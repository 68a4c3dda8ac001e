//! Decides whether a member serves the console to browsers, and keeps web pages of other origins
//! away from it.
//!
//! Laws:
//!  1. Without `--enable-console`, a member serves the console only if all its client URLs are on
//!     loopback.
//!  2. Without TLS, the host of a request is an IP address, `localhost`, an advertised name, or on
//!     `--host-whitelist`. Any other name may belong to a foreign web page (DNS rebinding).
//!  3. An API request has the header `x-holdfast-console`. A browser sends that to another origin
//!     only if the server allows it, and the console never does.
//!  4. A web page runs only the member's scripts, and no script can turn text into markup.
//!
//! Worked example: `evil.example` resolves to 127.0.0.1. Its request for `/ui/` gets the status 421.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_http::access::Access;
use holdfast_settings::config::{Config, MemberUrl};
use http::{HeaderMap, HeaderValue, Method, Request, header};

use super::ROOT;
use crate::http::{Reply, Transport, Visitor};

const FIELDS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-frame-options", "DENY"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
];

pub(super) struct Policy {
    /// The URLs for the log.
    pub addresses: BTreeSet<String>,
    access: Access,
}

impl Policy {
    /// `None` if the member serves no console (law 1).
    pub(super) fn of(config: &Config) -> Option<Policy> {
        let http = &config.http.listen;
        let is_local = config.listen_client.iter().chain(http).all(MemberUrl::is_loopback);
        let served = if http.is_empty() { &config.listen_client } else { http };
        config.http.console.unwrap_or(is_local).then(|| Policy {
            addresses: served
                .iter()
                .filter(|url| !url.is_unix())
                .map(|url| address(url, config))
                .collect(),
            access: config.access(),
        })
    }

    /// Refuses a request for a foreign host (law 2).
    pub(super) fn refusal<B>(&self, request: &Request<B>) -> Option<Reply> {
        let is_plain = Visitor::transport(request) == Transport::Plain;
        is_plain.then(|| self.access.unknown_host(request)).flatten()
    }
}

/// The URL of the console at a listener. A browser cannot open the address 0.0.0.0.
fn address(url: &MemberUrl, config: &Config) -> String {
    if !url.host().parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()) {
        return format!("{url}{ROOT}");
    }
    let advertised = config.advertise_client.iter().find(|url| !url.is_unix());
    let host = advertised
        .and_then(|url| url.address().rsplit_once(':'))
        .map_or("localhost", |(host, _)| host);
    format!("{}://{host}:{}{ROOT}", if url.is_secure() { "https" } else { "http" }, url.port())
}

/// The header that each API request must have (law 3).
pub const MARK: &str = "x-holdfast-console";

/// Whether a request comes from the console's own web page (law 3). Most browsers also send
/// `Sec-Fetch-Site`, which must then be `same-origin`.
pub(super) fn is_from_own_page<B>(request: &Request<B>) -> bool {
    request.method() == Method::POST
        && request.headers().contains_key(MARK)
        && request.headers().get("sec-fetch-site").is_none_or(|site| site == "same-origin")
}

/// Whether an API request comes from a program other than a browser. Browsers send `Origin` with
/// every POST, even after DNS rebinding.
pub(super) fn is_from_program<B>(request: &Request<B>) -> bool {
    is_from_own_page(request) && !request.headers().contains_key(header::ORIGIN)
}

/// Adds the security headers that each answer has (law 4).
pub(super) fn protect(fields: &mut HeaderMap) {
    for (name, value) in FIELDS {
        fields.insert(name, HeaderValue::from_static(value));
    }
}
