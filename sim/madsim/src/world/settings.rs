//! The settings of a seed that only this world has, and the command lines of its members.

use std::net::{IpAddr, Ipv4Addr};

use holdfast_settings::config::Config;
use holdfast_sim::config::{RngPurpose, SeedConfig};
pub(crate) use holdfast_sim_host::address;
use holdfast_sim_host::{CLIENT_PORT, PEER_PORT};

use crate::certificates::Certificates;

pub(crate) struct Settings {
    /// Whether peers use TLS, with certificates on both ends.
    pub peer_tls: bool,
    pub client_tls: bool,
    pub auto_replace: bool,
    /// The certificates, if anybody uses TLS.
    pub certificates: Option<Certificates>,
}

/// How a member without data finds its cluster.
#[derive(Default)]
pub(crate) struct InitialCluster {
    /// The hosts in `--initial-cluster`.
    pub hosts: Vec<usize>,
    /// Whether `--initial-cluster-state` is `new`.
    pub is_new: bool,
}

pub(crate) const CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1));

impl Settings {
    pub(crate) fn draw(config: &SeedConfig) -> Settings {
        let mut rng = RngPurpose::Transport.rng(config.seed).fork(50);
        let (peer_tls, client_tls) = (rng.chance(30), rng.chance(30));
        let hosts = (0..config.work.places).map(address);
        let certificates = (peer_tls || client_tls).then(|| Certificates::for_addresses(hosts));
        Settings { peer_tls, client_tls, auto_replace: rng.chance(35), certificates }
    }

    pub(crate) fn peer_url(&self, host: usize) -> String {
        format!("{}://{}:{PEER_PORT}", scheme(self.peer_tls), address(host))
    }

    /// The configuration of a member, read from a command line as the server reads it.
    pub(crate) fn config(&self, host: usize, initial: &InitialCluster) -> Config {
        self.config_with(host, initial, Vec::new())
    }

    /// As [`Settings::config`], with further flags.
    pub(crate) fn config_with(
        &self,
        host: usize,
        initial: &InitialCluster,
        mut flags: Vec<String>,
    ) -> Config {
        let peer_url = self.peer_url(host);
        let client_url = format!("{}://{}:{CLIENT_PORT}", scheme(self.client_tls), address(host));
        let listed = initial.hosts.iter().map(|host| format!("h{host}={}", self.peer_url(*host)));
        flags.extend([
            format!("--initial-cluster={}", Vec::from_iter(listed).join(",")),
            format!("--initial-cluster-state={}", if initial.is_new { "new" } else { "existing" }),
            format!("--auto-replace={}", self.auto_replace),
        ]);
        if let Some(Certificates { folder, .. }) = &self.certificates {
            let file =
                |flag: &str, name| format!("--{flag}={}", folder.path().join(name).display());
            if self.client_tls {
                flags.extend([file("cert-file", "member.crt"), file("key-file", "member.key")]);
            }
            if self.peer_tls {
                flags.push(file("peer-cert-file", "member.crt"));
                flags.push(file("peer-key-file", "member.key"));
                flags.push(file("peer-trusted-ca-file", "ca.crt"));
            }
        }
        holdfast_sim_host::config(&format!("h{host}"), &peer_url, &client_url, flags)
    }
}

fn scheme(has_tls: bool) -> &'static str {
    if has_tls { "https" } else { "http" }
}

impl std::fmt::Display for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let all = [
            (self.peer_tls, "TLS for peers"),
            (self.client_tls, "TLS for clients"),
            (self.auto_replace, "automatic replacement"),
        ];
        all.iter().filter(|(is_on, _)| *is_on).try_for_each(|(_, name)| write!(f, ", {name}"))
    }
}
