//! Reads the URLs on which a member listens, those that it advertises, and the members that a new
//! cluster starts with.
//!
//! Laws: (1) a URL to listen on has an IP address or `localhost`, but no other host name, as in
//! etcd; (2) a member that listens on `0.0.0.0`, and is given no URLs to advertise, advertises the
//! address at which others reach this machine.
//!
//! Worked example: on a machine with the address 10.0.0.5, `--listen-peer-urls=http://0.0.0.0:2380`
//! alone advertises `http://10.0.0.5:2380`.

use std::net::{IpAddr, SocketAddr};

use super::cluster::{self, InitialMember};
use super::discovery::Discovery;
use crate::config::scan::Values;
use crate::config::{Config, ConfigError, Machine, MemberUrl};

pub(in crate::config) struct Places {
    pub listen_client: Vec<MemberUrl>,
    pub advertise_client: Vec<MemberUrl>,
    pub listen_peer: Vec<MemberUrl>,
    pub initial_advertise_peer: Vec<MemberUrl>,
    pub listen_metrics: Vec<MemberUrl>,
    /// The result of the search for this machine's own address; `None` if it was not needed.
    pub default_host: Option<Result<IpAddr, String>>,
}

pub(in crate::config) fn read(
    values: &Values,
    machine: &Machine<'_>,
) -> Result<Places, ConfigError> {
    let mut places = Places {
        listen_peer: bindable(values.urls("listen-peer-urls"))?,
        listen_client: bindable(values.urls("listen-client-urls"))?,
        listen_metrics: bindable(values.urls("listen-metrics-urls"))?,
        initial_advertise_peer: advertised(values, "initial-advertise-peer-urls")?,
        advertise_client: advertised(values, "advertise-client-urls")?,
        default_host: None,
    };
    // A configuration file may leave out the URLs to advertise.
    let must_advertise = values.is_given("listen-client-urls") && values.origin.is_none();
    if must_advertise && !values.is_given("advertise-client-urls") {
        return Err(ConfigError::unfit(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ));
    }
    places.find_host(values, machine);
    Ok(places)
}

impl Places {
    /// Advertises this machine's address by default if the member listens on 0.0.0.0 (law 2).
    fn find_host(&mut self, values: &Values, machine: &Machine<'_>) {
        for (flag, listen, advertise) in [
            ("initial-advertise-peer-urls", &self.listen_peer, &mut self.initial_advertise_peer),
            ("advertise-client-urls", &self.listen_client, &mut self.advertise_client),
        ] {
            let everywhere = listen.first().filter(|url| url.host() == "0.0.0.0");
            let Some(url) = everywhere.filter(|_| values.is_default(flag)) else { continue };
            let host = self.default_host.get_or_insert_with(machine.host);
            if let Ok(host) = host {
                let found = format!("http://{}", SocketAddr::new(*host, url.port()));
                *advertise =
                    vec![MemberUrl::parse(&found).expect("an address and a port make a URL")];
            }
        }
    }

    /// The members that a new cluster starts with, or what is wrong with the list.
    pub(crate) fn initial_cluster(
        &self,
        values: &Values,
        discovery: &Option<Discovery>,
    ) -> Result<Vec<InitialMember>, String> {
        let name = values.text("name");
        let detected = matches!(self.default_host, Some(Ok(_)));
        let listed = values.is_given("initial-cluster") || (name == "default" && !detected);
        let members = match listed && discovery.is_none() {
            true => cluster::parse(&values.list("initial-cluster"))?,
            false => {
                let peer_urls = self.initial_advertise_peer.clone();
                vec![InitialMember { name: name.to_owned(), peer_urls }]
            }
        };
        cluster::check(members, name)
    }

    /// Warns if peers are told a URL that only this machine can reach.
    pub(crate) fn warn(&self, values: &Values, warnings: &mut Vec<String>) {
        let everywhere = self.listen_peer.iter().any(|url| url.host() == "0.0.0.0");
        let is_local = self.initial_advertise_peer.iter().all(|url| url.host() == "localhost");
        if everywhere && is_local && values.is_default("initial-advertise-peer-urls") {
            warnings.push(
                "peers are told to use http://localhost:2380: \
                 set --initial-advertise-peer-urls to an address that they can reach"
                    .into(),
            );
        }
    }
}

impl Config {
    /// The source address for dialling peers: the first IP address in the advertised peer URLs that
    /// other machines can reach. `None` unless the feature gate SetMemberLocalAddr is on.
    pub fn local_address(&self) -> Option<IpAddr> {
        let hosts = self.initial_advertise_peer.iter().filter_map(|url| url.host().parse().ok());
        let mut addresses = hosts.map(|ip: IpAddr| ip.to_canonical());
        let found = addresses.find(|ip| !ip.is_loopback() && !ip.is_unspecified());
        found.filter(|_| self.feature_gates.is_on("SetMemberLocalAddr"))
    }
}

/// Refuses listen URLs that have a host name other than `localhost` (law 1).
pub(in crate::config) fn bindable(urls: Vec<MemberUrl>) -> Result<Vec<MemberUrl>, ConfigError> {
    match urls.iter().find(|url| !url.is_bindable()) {
        None => Ok(urls),
        Some(url) => Err(ConfigError::unfit(format!("expected IP in URL for binding ({url})"))),
    }
}

fn advertised(values: &Values, flag: &str) -> Result<Vec<MemberUrl>, ConfigError> {
    let urls = values.urls(flag);
    match urls.iter().find(|url| url.host().is_empty()) {
        None => Ok(urls),
        Some(url) => Err(ConfigError::unfit(format!(
            "--{flag} {:?} must be \"host:port\" (unexpected empty host ({url}))",
            values.list(flag).join(",")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use crate::config::sections::parse;

    #[test]
    fn the_local_address_is_the_first_that_other_machines_can_reach() {
        for (urls, is_on, expected) in [
            (
                "http://a:1,http://127.0.0.1:1,http://192.0.2.2:1,http://192.0.2.1:1",
                true,
                "192.0.2.1",
            ),
            ("http://0.0.0.0:1,http://[2001:db8::1]:1", true, "2001:db8::1"),
            ("http://localhost:1,http://[::1]:1", true, ""),
            ("http://192.0.2.1:1", false, ""),
        ] {
            let urls = format!("--initial-advertise-peer-urls={urls}");
            let gate = format!("--feature-gates=SetMemberLocalAddr={is_on}");
            let config = parse(&[&urls, &gate]).expect("is valid");
            assert_eq!(config.local_address(), expected.parse().ok(), "{urls}");
        }
    }
}
