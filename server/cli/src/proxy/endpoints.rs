//! Finds the members that a proxy connects to, from `--endpoints` or from a domain's SRV records.
//!
//! Laws:
//!  1. Records without TLS are used only with `--insecure-discovery`.
//!  2. Without that flag, and with a CA file, an endpoint is left out if no CA in the file has signed its
//!     certificate. An endpoint that cannot be reached stays in the list, since it can be up later.
//!
//! Worked example: `--discovery-srv example.com` finds `https://a.example.com:2379` and
//! `http://b.example.com:2379`. The second one is left out, and the log reports this.

use std::io;
use std::time::Duration;

use holdfast_client::secure::{ClientTls, Secure};
use holdfast_core::store::Fault;
use holdfast_host::discovery::clients::{Endpoint, endpoints};
use holdfast_host::discovery::dns::{Resolver, SrvRecord};
use rustls::CertificateError;
use tokio::time::timeout;
use tracing::{info, warn};

use super::fault;
use crate::ctl::complain;
use crate::ctl::flags::Flags;

/// How long the check of a member's certificate may take.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// The text in `--endpoints`, or the URL of a discovered endpoint.
    pub url: String,
    /// The member's SRV record, if it was discovered.
    pub record: Option<SrvRecord>,
}

/// The members that a proxy's flags name, at least one. `ca` is the name of the flag with the
/// trusted certificates.
///
/// # Errors
/// The flags name no member, there are no records, or no discovered endpoint can be used.
pub(crate) async fn of(flags: &Flags, ca: &str) -> Result<Vec<Target>, Fault> {
    let given = flags.list("endpoints").iter().map(|url| url.trim()).filter(|url| !url.is_empty());
    let given = given.map(|url| Target { url: url.to_owned(), record: None }).collect();
    let domain = flags.text("discovery-srv");
    if domain.is_empty() {
        return named(given);
    }
    let place = format!("--discovery-srv {domain}");
    let failed = |why: String| fault("cannot discover the cluster", &place, why);
    let resolver = Resolver::of_process().map_err(|why| failed(why.text))?;
    let found = endpoints(&resolver, domain, flags.text("discovery-srv-name")).await;
    let mut found = found.map_err(|why| failed(why.text))?;
    let urls: Vec<String> = found.iter().map(Endpoint::url).collect();
    info!(srv_server = domain, endpoints = urls.join(","), "discovered cluster from SRV");
    if !flags.switch("insecure-discovery") {
        let mut good = Vec::new();
        for endpoint in found {
            match refusal(&endpoint, flags.text(ca)).await {
                None => good.push(endpoint),
                Some(why) => {
                    warn!(endpoint = endpoint.url(), why, "a discovered endpoint is left out");
                }
            }
        }
        found = good;
    }
    let targets = found
        .into_iter()
        .map(|endpoint| Target { url: endpoint.url(), record: Some(endpoint.service) });
    let targets: Vec<Target> = targets.collect();
    match targets.is_empty() {
        false => Ok(targets),
        // Falls back only to explicit endpoints. The default would be a local member that nobody
        // has named.
        true if flags.changed("endpoints") => named(given),
        true => Err(failed(
            "none of the discovered endpoints can be used: give --endpoints, or let those without TLS be used \
             with --insecure-discovery"
                .to_owned(),
        )),
    }
}

fn named(given: Vec<Target>) -> Result<Vec<Target>, Fault> {
    if given.is_empty() {
        Err(fault("cannot use the endpoints", "--endpoints", "there are none"))
    } else {
        Ok(given)
    }
}

/// Why a discovered endpoint is left out; `None` if it is used.
async fn refusal(endpoint: &Endpoint, ca: &str) -> Option<String> {
    if !endpoint.is_secure {
        return Some("it is without TLS, and there is no --insecure-discovery".to_owned());
    }
    if ca.is_empty() {
        return None;
    }
    let report = |why: &str| complain(&format!("{why}\n"));
    let secure = Secure::new(ClientTls { cacert: ca.to_owned(), report, ..ClientTls::default() });
    let route = match secure.route(&endpoint.url()) {
        // The gateway connects without an HTTP proxy. etcd makes this check without one, too.
        Ok(route) => route.direct(),
        Err(exit) => return Some(exit.sentence().to_owned()),
    };
    let connected = timeout(PATIENCE, route.connect()).await;
    let error = connected.ok()?.err()?;
    wrong_certificate(&error)
}

/// Why a certificate is refused. A wrong host name does not count, because the name is checked
/// later, on each connection that is made for a client.
fn wrong_certificate(error: &io::Error) -> Option<String> {
    let cause = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    match cause {
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => None,
        rustls::Error::InvalidCertificate(_) => Some(cause.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_untrusted_or_expired_certificate_is_refused_but_not_a_wrong_name() {
        let refused = |error: CertificateError| {
            let error = rustls::Error::InvalidCertificate(error);
            wrong_certificate(&io::Error::new(io::ErrorKind::InvalidData, error)).is_some()
        };
        assert!(refused(CertificateError::UnknownIssuer) && refused(CertificateError::Expired));
        assert!(!refused(CertificateError::NotValidForName));
        assert_eq!(wrong_certificate(&io::ErrorKind::ConnectionRefused.into()), None);
    }
}
