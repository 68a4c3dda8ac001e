//! The endpoints for clients in a domain's SRV records.
//!
//! This module does not connect to them. Law: endpoints with TLS come first, as in etcd.
//!
//! Worked example: `endpoints(&resolver, "example.com", "prod")` asks for the services
//! `etcd-client-ssl-prod` and `etcd-client-prod` of `example.com`.

use holdfast_core::store::Cause;

use super::dns::{Resolver, SrvRecord};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub service: SrvRecord,
    pub is_secure: bool,
}

impl Endpoint {
    /// `https://host:port` or `http://host:port`
    pub fn url(&self) -> String {
        let scheme = if self.is_secure { "https" } else { "http" };
        format!("{scheme}://{}", self.service.address())
    }
}

/// The endpoints for clients of `domain`, at least one. `name` is the value of
/// `--discovery-srv-name`, which may be empty.
///
/// # Errors
/// There are no records of either kind. The message is etcd's, with the reasons.
pub async fn endpoints(
    resolver: &Resolver,
    domain: &str,
    name: &str,
) -> Result<Vec<Endpoint>, Cause> {
    let [secure, plain] = ["etcd-client-ssl", "etcd-client"].map(|service| named(service, name));
    let (secure, plain) =
        (resolver.services(&secure, domain).await, resolver.services(&plain, domain).await);
    if let (Err(secure), Err(plain)) = (&secure, &plain) {
        return Err(secure.kind.because(format!("dns lookup errors: {secure} and {plain}")));
    }
    let all = [(secure, true), (plain, false)].into_iter().flat_map(|(services, is_secure)| {
        let services = services.unwrap_or_default().into_iter();
        services.map(move |service| Endpoint { service, is_secure })
    });
    Ok(all.collect())
}

/// The name of a service, followed by the value of `--discovery-srv-name` if there is one.
pub fn named(service: &str, name: &str) -> String {
    if name.is_empty() { service.to_owned() } else { format!("{service}-{name}") }
}
