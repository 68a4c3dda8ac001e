//! Finds the addresses of a cluster through DNS or through another cluster.
//!
//! The members that are found take the place of `--initial-cluster`.
//!
//! Worked example: `_etcd-client-ssl._tcp.example.com` has the records `0 0 2379 a.example.com` and
//! `0 0 2379 b.example.com`. Clients of `example.com` then use `https://a.example.com:2379` and
//! `https://b.example.com:2379`.

#[cfg(feature = "dns")]
pub mod clients;
#[cfg(feature = "dns")]
pub mod dns;
#[cfg(feature = "dns")]
pub(crate) mod members;
pub(crate) mod service;

use futures_util::future::LocalBoxFuture;
use holdfast_core::store::{Cause, Fault};
use holdfast_settings::config::{Config, Discovery, MemberUrl, ids, initial_members};

use crate::start::join::wrong;

/// The configuration of a new member with the initial cluster from discovery; `None` if no
/// discovery is configured.
///
/// # Errors
/// The members cannot be found, or this member is not among them.
pub(crate) fn completed(config: &Config) -> LocalBoxFuture<'_, Result<Option<Config>, Fault>> {
    Box::pin(async move {
        let Some(discovery) = &config.discovery else { return Ok(None) };
        let place = match discovery {
            Discovery::Records { domain, .. } => domain.clone(),
            Discovery::Service(service) => service.endpoints.join(","),
        };
        let found = find(config, discovery).await;
        found.map(Some).map_err(|cause| cause.at("cannot discover the cluster", place))
    })
}

async fn find(config: &Config, discovery: &Discovery) -> Result<Config, Cause> {
    let mut found = config.clone();
    let list = match discovery {
        #[cfg(feature = "dns")]
        Discovery::Records { domain, name } => {
            let own =
                members::Own { name: &config.name, peer_urls: &config.initial_advertise_peer };
            members::listed(&dns::Resolver::of_process()?, own, domain, name).await?
        }
        #[cfg(not(feature = "dns"))]
        Discovery::Records { .. } => return Err(wrong(crate::features::missing("dns"))),
        Discovery::Service(service) => {
            found.initial_cluster_token.clone_from(&service.token);
            let (id, _) = ids::of(&found);
            let urls = config.initial_advertise_peer.iter().map(MemberUrl::as_str);
            let own: Vec<String> = urls.map(|url| format!("{}={url}", config.name)).collect();
            service::join(service, id, own.join(",")).await?
        }
    };
    found.initial_cluster = initial_members(&list, &config.name).map_err(wrong)?;
    Ok(found)
}
