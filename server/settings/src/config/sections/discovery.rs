//! Reads the flags of discovery, such as `--discovery-srv` and `--discovery-token`. They tell a new
//! member how to find the other members of its cluster.
//!
//! Laws, which are etcd's: (1) only one of `--initial-cluster`, `--discovery-srv` and
//! `--discovery-endpoints` can be given; (2) a token needs endpoints, and endpoints need a token.
//!
//! The configuration file has two keys without a flag below `discovery-config.client`. `auth.token`
//! counts only without `auth.username`. `secure.server-name` switches TLS on, and the certificate
//! must be for that name. An attempt to connect gets at least 20 s, and a dial
//! timeout of 0 means no limit.
//!
//! Worked example: `--discovery-srv example.com` asks DNS for `_etcd-server._tcp.example.com`, so
//! `--initial-cluster` is not needed.

use std::time::Duration;

use holdfast_core::api::auth::Secret;

use crate::config::scan::Values;
use crate::config::{ConfigError, period};

/// How a new member finds the other members of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// SRV records in DNS name the members.
    Records {
        /// `--discovery-srv`
        domain: String,
        /// `--discovery-srv-name`; may be empty.
        name: String,
    },
    /// The members register with another cluster.
    Service(Box<DiscoveryService>),
}

/// The cluster that serves as the discovery service, and how to connect to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryService {
    /// `--discovery-endpoints`; at least one.
    pub endpoints: Vec<String>,
    /// `--discovery-token`: identifies the new cluster.
    pub token: String,
    pub dial_timeout: Duration,
    pub request_timeout: Duration,
    pub keepalive_time: Duration,
    pub keepalive_timeout: Duration,
    pub insecure_transport: bool,
    /// `--discovery-insecure-skip-tls-verify`
    pub skip_verify: bool,
    /// `--discovery-cert`, `--discovery-key`, `--discovery-cacert`; may be empty.
    pub files: [String; 3],
    /// The key `discovery-config.client.secure.server-name`; may be empty.
    pub server_name: String,
    /// `--discovery-user`; may be empty.
    pub user: String,
    /// `--discovery-password`. If there is no user, this holds the token from the configuration key
    /// `discovery-config.client.auth.token`. May be empty.
    pub password: Secret,
}

pub(in crate::config) fn read(values: &Values) -> Result<Option<Discovery>, ConfigError> {
    for flag in ["discovery-endpoints", "discovery-fallback"] {
        if values.is_given(flag) && values.list(flag).is_empty() {
            return Err(ConfigError::usage(format!("invalid value \"\" for flag -{flag}")));
        }
    }
    if values.text("discovery-fallback") != "exit" {
        return Err(ConfigError::unfit(format!(
            "--discovery-fallback {:?}: only exit is left, since etcd 3.6 has no proxy for the v2 API",
            values.text("discovery-fallback")
        )));
    }
    let text = |flag: &str| values.text(flag).trim().to_owned();
    let (domain, token) = (text("discovery-srv"), text("discovery-token"));
    let endpoints = values.list("discovery-endpoints");
    let by_service = !matches!(endpoints[..], [] | [""]);
    // Only one way to find the members may be given (law 1). An empty list counts as not given.
    let is_listed =
        values.is_given("initial-cluster") && !values.list("initial-cluster").is_empty();
    let ways = [is_listed, !domain.is_empty(), by_service];
    if ways.into_iter().filter(|given| *given).count() > 1 {
        return Err(ConfigError::unfit(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
             \"discovery-endpoints\" or \"discovery-srv\"",
        ));
    }
    if token.is_empty() == by_service {
        return Err(ConfigError::unfit(
            "both --discovery-token and --discovery-endpoints must be set, or none of them",
        ));
    }
    if by_service {
        return service(values, token, &endpoints).map(Box::new).map(Discovery::Service).map(Some);
    }
    let name = text("discovery-srv-name");
    Ok((!domain.is_empty()).then_some(Discovery::Records { domain, name }))
}

fn service(
    values: &Values,
    token: String,
    endpoints: &[&str],
) -> Result<DiscoveryService, ConfigError> {
    let endpoints: Vec<String> = endpoints.iter().map(|one| one.trim().to_owned()).collect();
    if endpoints.iter().any(String::is_empty) {
        return Err(ConfigError::unfit("--discovery-endpoints must not contain empty endpoints"));
    }
    if values.text("initial-cluster-state") == "existing" {
        return Err(ConfigError::unfit(
            "--discovery-endpoints is for new clusters: a member that joins an existing one needs --initial-cluster",
        ));
    }
    let text = |flag: &str| values.text(flag).to_owned();
    let user = text("discovery-user");
    let secret = match user.is_empty() {
        true => values.discovery_auth_token.as_str(),
        false => values.text("discovery-password"),
    };
    Ok(DiscoveryService {
        endpoints,
        token,
        dial_timeout: period(values, "discovery-dial-timeout")?,
        request_timeout: period(values, "discovery-request-timeout")?,
        keepalive_time: period(values, "discovery-keepalive-time")?,
        keepalive_timeout: period(values, "discovery-keepalive-timeout")?,
        insecure_transport: values.switch("discovery-insecure-transport"),
        skip_verify: values.switch("discovery-insecure-skip-tls-verify"),
        files: ["discovery-cert", "discovery-key", "discovery-cacert"].map(text),
        server_name: values.discovery_server_name.clone(),
        user,
        password: Secret::from(secret),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::sections::parse;

    #[test]
    fn discovery_flags_need_no_initial_cluster() {
        let config = parse(&["--name=m1", "--discovery-srv=a.test", "--discovery-srv-name=prod"]);
        let records = Discovery::Records { domain: "a.test".into(), name: "prod".into() };
        assert_eq!(config.expect("is valid").discovery, Some(records));
        let flags = ["--discovery-token=t", "--discovery-endpoints=http://a:1, b:2"];
        let found = parse(&flags).expect("is valid").discovery;
        let Some(Discovery::Service(service)) = found else { panic!("{found:?}") };
        assert_eq!((service.token.as_str(), service.endpoints.len()), ("t", 2));
        assert_eq!(service.request_timeout, Duration::from_secs(5));
        assert_eq!(parse(&["--discovery-fallback=exit"]).expect("is valid").discovery, None);
    }

    #[test]
    fn conflicting_discovery_flags_are_refused() {
        let (srv, endpoints) = ("--discovery-srv=a.test", "--discovery-endpoints=a:1");
        let token = "--discovery-token=t";
        for (args, why) in [
            (&[srv, "--initial-cluster=default=http://a:1"][..], "multiple discovery or bootstrap"),
            (&[srv, token, endpoints], "multiple discovery or bootstrap"),
            (&[token], "both --discovery-token and --discovery-endpoints"),
            (&[endpoints], "both --discovery-token and --discovery-endpoints"),
            (&[token, "--discovery-endpoints=a:1,,b:2"], "must not contain empty endpoints"),
            (&[token, endpoints, "--initial-cluster-state=existing"], "is for new clusters"),
            (&["--discovery-fallback=proxy"], "only exit is left"),
        ] {
            let error = parse(args).expect_err("it is refused");
            assert!(error.contains(why), "{args:?}: {error}");
        }
    }
}
