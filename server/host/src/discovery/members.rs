//! Derives the members of a new cluster from a domain's SRV records.
//!
//! [`initial_members`](holdfast_settings::config::initial_members) has the rules of `--initial-cluster`.
//!
//! Laws:
//!  1. A record describes this member if its host and port resolve to an advertised peer URL. That
//!     record gets the member's name. The other records are named by numbers until their members
//!     report their names.
//!  2. Every member derives the same URLs from the same records, whatever it can resolve. Otherwise
//!     the members would found clusters with different ids.
//!  3. If two records have the same host and port, the one for TLS counts.
//!
//! Worked example: `_etcd-server._tcp.example.com` names `a.example.com:2380` and
//! `b.example.com:2380`. The member `m2` advertises `http://10.0.0.2:2380`, which is the address of
//! `b.example.com`. It starts with `0=http://a.example.com:2380,m2=http://b.example.com:2380`.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use holdfast_core::store::Cause;
use holdfast_net::runtime::address::preferred_address;
use holdfast_net::runtime::aside::resolve;
use holdfast_settings::config::{MemberUrl, urls_text};
use tracing::{info, warn};

use super::clients::named;
use super::dns::Resolver;
use super::wrong;

/// A member as its flags describe it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Own<'a> {
    pub name: &'a str,
    /// `--initial-advertise-peer-urls`
    pub peer_urls: &'a [MemberUrl],
}

/// The value for `--initial-cluster`.
///
/// # Errors
/// DNS has no records for the cluster, or none of them names this member.
pub(crate) async fn listed(
    resolver: &Resolver,
    own: Own<'_>,
    domain: &str,
    service_name: &str,
) -> Result<String, Cause> {
    let mut places = Vec::new();
    for url in own.peer_urls {
        places.push((url, address(url).await));
    }
    let (mut parts, mut seen, mut failures) = (Vec::new(), BTreeSet::new(), Vec::new());
    let (mut is_found, mut number) = (false, 0);
    for (service, scheme) in [("etcd-server-ssl", "https"), ("etcd-server", "http")] {
        let found = resolver.services(&named(service, service_name), domain).await;
        let mut found = found.unwrap_or_else(|why| {
            failures.push(why.text);
            Vec::new()
        });
        // The order of the records is random, but every member must number them alike.
        found.sort_by(|left, right| (&left.host, left.port).cmp(&(&right.host, right.port)));
        for record in found {
            if !seen.insert(record.address()) {
                continue;
            }
            let url =
                MemberUrl::parse(&format!("{scheme}://{}", record.address())).map_err(wrong)?;
            let address = address(&url).await;
            let is_there = |(own, place): &(&MemberUrl, Option<SocketAddr>)| {
                own.address() == url.address() || (place.is_some() && *place == address)
            };
            match places.iter().find(|place| is_there(place)) {
                Some((advertised, _)) if advertised.is_secure() != url.is_secure() => {
                    failures.push(format!("{url} is advertised as {advertised}"));
                }
                Some(_) => {
                    is_found = true;
                    parts.push(format!("{}={url}", own.name));
                }
                None => {
                    while number.to_string() == own.name {
                        number += 1;
                    }
                    parts.push(format!("{number}={url}"));
                    number += 1;
                }
            }
        }
    }
    if !is_found {
        return Err(wrong(missing(own, &parts, &failures)));
    }
    let list = parts.join(",");
    info!(domain, initial_cluster = list, "got bootstrap from DNS for etcd-server");
    Ok(list)
}

/// The address of a URL's host. `None` if it cannot be resolved; the log reports this.
async fn address(url: &MemberUrl) -> Option<SocketAddr> {
    match resolve(url.address()).await {
        Ok(found) => preferred_address(&found),
        Err(error) => {
            warn!(url = url.as_str(), %error, "the address of a member's host is not known");
            None
        }
    }
}

fn missing(own: Own<'_>, parts: &[String], failures: &[String]) -> String {
    let mut text = format!(
        "cannot find local etcd member {:?} in SRV records: none leads to --initial-advertise-peer-urls={}",
        own.name,
        urls_text(own.peer_urls)
    );
    if !parts.is_empty() {
        text.push_str(&format!("; found {}", parts.join(",")));
    }
    failures.iter().for_each(|why| text.push_str(&format!("; {why}")));
    text
}
