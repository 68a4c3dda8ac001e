//! Reads the TLS flags for clients and for peers.
//!
//! The files are read when the member starts, and again when they change.
//!
//! Laws: (1) a URL with `https` needs a certificate, which is given or generated; (2) a check of
//! certificates is enforced, or the member does not start; (3) an explicit `http` URL is exempt and
//! causes a warning, because a rolling move to TLS needs it.
//!
//! Worked example: with `--cert-file=a --key-file=b --trusted-ca-file=c`, clients must present
//! certificates. Their common names become user names only with `--client-cert-auth`.

use std::path::{Path, PathBuf};

use holdfast_tls::names::Allowed;
use holdfast_tls::suites::Protocol;
use holdfast_tls::{KeyFiles, Side, TlsOptions, TlsSettings};

use crate::config::scan::Values;
use crate::config::{Config, ConfigError, MemberUrl};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFlags {
    pub clients: TlsOptions,
    pub peers: TlsOptions,
    /// The default URLs to listen on that no flag has chosen, although flags check certificates there.
    unchosen: Vec<MemberUrl>,
}

pub(in crate::config) fn read(
    values: &Values,
    warnings: &mut Vec<String>,
) -> Result<TlsFlags, ConfigError> {
    let (oldest, newest) = (values.text("tls-min-version"), values.text("tls-max-version"));
    let protocol = Protocol::of(oldest, newest, &values.list("cipher-suites"), warnings);
    let protocol = protocol.map_err(ConfigError::unfit)?;
    let validity_years = values.count("self-signed-cert-validity");
    // As in etcd, the validity period is checked only if a certificate is generated.
    if validity_years == 0 && (values.switch("auto-tls") || values.switch("peer-auto-tls")) {
        return Err(ConfigError::unfit(
            "selfSignedCertValidity is invalid,it should be greater than 0: --self-signed-cert-validity is 0",
        ));
    }
    let path =
        |flag: &str| Some(values.text(flag)).filter(|text| !text.is_empty()).map(PathBuf::from);
    let [of_clients, of_peers] = allowed(values, warnings)?;
    let [own, own_of_peers, outgoing] = all_key_files(values, warnings)?;
    let clients = TlsOptions {
        side: Side::Clients,
        own,
        // A member never connects to clients.
        outgoing: None,
        trusted_ca: path("trusted-ca-file"),
        revoked: path("client-crl-file"),
        cert_auth: values.switch("client-cert-auth"),
        allowed: of_clients,
        checks_address: false,
        auto: values.switch("auto-tls"),
        validity_years,
        protocol: protocol.clone(),
    };
    let peers = TlsOptions {
        side: Side::Peers,
        own: own_of_peers,
        outgoing,
        trusted_ca: path("peer-trusted-ca-file"),
        revoked: path("peer-crl-file"),
        cert_auth: values.switch("peer-client-cert-auth"),
        allowed: of_peers,
        checks_address: !values.switch("peer-skip-client-san-verification"),
        auto: values.switch("peer-auto-tls"),
        validity_years,
        protocol,
    };
    // Metrics are often served without TLS while clients use TLS, so such URLs cause no warning.
    let mut metrics = values.urls("listen-metrics-urls");
    metrics.retain(MemberUrl::is_secure);
    if let Some(url) = metrics.first().filter(|_| clients.own.is_none() && !clients.auto) {
        return Err(ConfigError::unfit(format!(
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics \
             secure url {url}"
        )));
    }
    let (grpc, http) = (values.urls("listen-client-urls"), values.urls("listen-client-http-urls"));
    check(&clients, &[grpc, http, metrics].concat(), warnings)?;
    check(&peers, &values.urls("listen-peer-urls"), warnings)?;
    let unchosen = [&clients, &peers].into_iter().filter(|options| checks_certificates(options));
    let unchosen = unchosen.map(listen_flag).filter(|flag| !values.is_given(flag));
    let unchosen = unchosen.flat_map(|flag| values.urls(flag)).collect();
    Ok(TlsFlags { clients, peers, unchosen })
}

fn listen_flag(options: &TlsOptions) -> &'static str {
    match options.side {
        Side::Clients => "listen-client-urls",
        Side::Peers => "listen-peer-urls",
    }
}

/// Whether any setting limits who may connect.
fn checks_certificates(options: &TlsOptions) -> bool {
    options.demands_certificate() || options.revoked.is_some() || options.allowed != Allowed::All
}

/// Checks that a listener with TLS enforces the settings that limit who may connect.
///
/// # Errors
/// The listener would admit everybody.
pub fn check_enforceable(options: &TlsOptions) -> Result<(), String> {
    let [auto, cert, key, ca] = ["auto-tls", "cert-file", "key-file", "trusted-ca-file"]
        .map(|flag| options.side.flag(flag));
    let side = options.side.name();
    if !checks_certificates(options) {
        Ok(())
    } else if options.auto && options.own.is_none() {
        Err(format!(
            "{auto} admits every {side}, but other settings check {side} certificates: give {cert} \
             and {key} instead, or remove those settings"
        ))
    } else if !options.demands_certificate() {
        Err(format!(
            "no {side} is asked for a certificate, so a list of revoked certificates or of allowed \
             names keeps nobody out: set {ca}, or remove the list"
        ))
    } else {
        Ok(())
    }
}

impl Config {
    /// Checks that the member enforces its checks of certificates (law 2). Parsing does not do this,
    /// because a program that embeds a member may add URLs and certificates afterwards.
    ///
    /// # Errors
    /// A port would admit everybody.
    pub fn check_tls(&self) -> Result<(), String> {
        let TlsFlags { clients, peers, unchosen } = &self.tls;
        for (options, urls) in [(clients, &self.listen_client), (peers, &self.listen_peer)] {
            if let Some(url) = urls.iter().find(|url| unchosen.contains(url)) {
                let (side, flag) = (options.side.name(), listen_flag(options));
                return Err(format!(
                    "settings check {side} certificates, but the default URL {url} admits every \
                     {side}: set --{flag} to an https URL, or to an http URL to serve without them"
                ));
            }
            if self.wanted(options.side).is_some() {
                check_enforceable(options)?;
            }
        }
        Ok(())
    }
}

/// The names that the certificates of clients and of peers may have. As in etcd, an empty flag is a
/// list with one empty name.
fn allowed(values: &Values, warnings: &mut Vec<String>) -> Result<[Allowed; 2], ConfigError> {
    let of_flag = |flag: &str| {
        let names = values.list(flag);
        (
            format!("--{flag}"),
            if names.is_empty() && values.is_given(flag) { vec![""] } else { names },
        )
    };
    let of_key = values.client_common_names.iter().map(String::as_str).collect();
    let lists = [
        ("client-transport-security.allowed-cn".to_owned(), of_key),
        of_flag("client-cert-allowed-hostname"),
        of_flag("peer-cert-allowed-cn"),
        of_flag("peer-cert-allowed-hostname"),
    ];
    for (setting, names) in &lists {
        if !names.is_empty() && names.iter().all(|name| name.is_empty()) {
            warnings.push(format!("{setting} has only an empty name, so it allows no certificate: give names, or remove it"));
        }
    }
    let both = |at: usize| Allowed::of(&lists[at].1, &lists[at + 1].1).map_err(ConfigError::unfit);
    Ok([both(0)?, both(2)?])
}

/// The key pairs for serving clients, for serving peers, and for dialling peers. An incomplete pair
/// is an error if etcd would read the pair, and otherwise a warning.
fn all_key_files(
    values: &Values,
    warnings: &mut Vec<String>,
) -> Result<[Option<KeyFiles>; 3], ConfigError> {
    let mut pair = |cert, key, is_read: bool| match key_files(values, cert, key) {
        Err(_) if !is_read => {
            warnings.push(format!("--{cert} and --{key} have no effect: only one of them is set"));
            Ok(None)
        }
        files => files,
    };
    let has_tls = |flag| values.urls(flag).iter().any(MemberUrl::is_secure);
    let listeners = ["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"];
    let clients = pair("cert-file", "key-file", listeners.into_iter().any(has_tls))?;
    let peers = pair("peer-cert-file", "peer-key-file", true)?;
    let outgoing = pair("peer-client-cert-file", "peer-client-key-file", peers.is_some())?;
    Ok([clients, peers, outgoing])
}

fn key_files(values: &Values, cert: &str, key: &str) -> Result<Option<KeyFiles>, ConfigError> {
    match (values.text(cert), values.text(key)) {
        ("", "") => Ok(None),
        (certificate, secret) if !certificate.is_empty() && !secret.is_empty() => {
            Ok(Some(KeyFiles { certificate: certificate.into(), key: secret.into() }))
        }
        (certificate, secret) => Err(ConfigError::unfit(format!(
            "KeyFile and CertFile must both be present[key: {secret}, cert: {certificate}]: \
             give both --{cert} and --{key}"
        ))),
    }
}

/// Refuses an `https` URL without a certificate (law 1), and warns of unused TLS flags (law 3).
fn check(
    options: &TlsOptions,
    urls: &[MemberUrl],
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    let side = options.side.name();
    if options.auto && options.own.is_some() {
        warnings.push(format!("ignoring {side} auto TLS since certs given"));
    }
    for url in urls {
        if url.is_secure() && options.own.is_none() && !options.auto {
            let [cert, key] = ["cert-file", "key-file"].map(|flag| options.side.flag(flag));
            return Err(ConfigError::unfit(format!(
                "TLS key/cert ({cert}, {key}) must be provided for {side} url {url} with HTTPS scheme"
            )));
        }
        if !url.is_secure() && options.own.is_some() {
            warnings.push(format!(
                "scheme is http or unix while key and cert files are present; ignoring key and cert files: {url}"
            ));
        }
        if !url.is_secure() && options.cert_auth {
            let flag = options.side.flag("client-cert-auth");
            warnings.push(format!(
                "scheme is http or unix while {flag} is enabled; ignoring client cert auth for this URL: {url}"
            ));
        } else if !url.is_secure() && checks_certificates(options) {
            warnings
                .push(format!("{url} has no TLS, so it admits every {side} without a certificate"));
        }
    }
    Ok(())
}

impl TlsSettings for Config {
    fn wanted(&self, side: Side) -> Option<(&TlsOptions, Vec<String>)> {
        let has_tls = |urls: &[MemberUrl]| urls.iter().any(MemberUrl::is_secure);
        let (options, urls, is_needed) = match side {
            Side::Clients => {
                let urls = [&self.listen_client[..], &self.http.listen, &self.listen_metrics];
                (&self.tls.clients, urls.concat(), false)
            }
            Side::Peers => {
                let initial = self.initial_cluster.iter().any(|member| has_tls(&member.peer_urls));
                (&self.tls.peers, self.listen_peer.clone(), initial || self.tls.peers.is_given())
            }
        };
        let hosts = urls.iter().map(|url| url.host().to_owned()).collect();
        (is_needed || has_tls(&urls)).then_some((options, hosts))
    }

    fn data_dir(&self) -> &Path {
        &self.data_dir
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::sections::parse;
    use crate::config::tests::systems::KUBEADM;

    #[test]
    fn kubeadm_s_tls_flags_configure_clients_and_peers() {
        let TlsFlags { clients, peers, .. } = parse(KUBEADM).expect("is valid").tls;
        let files = |certificate: &str, key: &str| {
            Some(KeyFiles { certificate: certificate.into(), key: key.into() })
        };
        assert_eq!(clients.own, files("/pki/server.crt", "/pki/server.key"));
        assert_eq!(peers.own, files("/pki/peer.crt", "/pki/peer.key"));
        assert_eq!(clients.trusted_ca, Some("/pki/ca.crt".into()));
        assert!(clients.cert_auth && !clients.checks_address);
        assert!(peers.cert_auth && peers.checks_address);
    }

    #[test]
    fn invalid_or_incomplete_tls_flags_are_refused() {
        let client = "--advertise-client-urls=https://a:1";
        for (args, why) in [
            (
                &["--listen-client-urls=https://127.0.0.1:1", client][..],
                "TLS key/cert (--cert-file, --key-file) must be provided for client url \
                 https://127.0.0.1:1 with HTTPS scheme",
            ),
            (
                &["--listen-client-http-urls=https://127.0.0.1:1"],
                "TLS key/cert (--cert-file, --key-file) must be provided for client url \
                 https://127.0.0.1:1 with HTTPS scheme",
            ),
            (
                &["--listen-metrics-urls=https://127.0.0.1:1"],
                "client TLS key/cert (--cert-file, --key-file) must be provided for metrics \
                 secure url https://127.0.0.1:1",
            ),
            (
                &["--listen-peer-urls=https://127.0.0.1:1"],
                "TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for peer url \
                 https://127.0.0.1:1 with HTTPS scheme",
            ),
            (
                &["--peer-key-file=k"],
                "KeyFile and CertFile must both be present[key: k, cert: ]: \
                 give both --peer-cert-file and --peer-key-file",
            ),
            (
                &["--peer-cert-allowed-cn=a", "--peer-cert-allowed-hostname=b"],
                "AllowedCNs and AllowedHostnames are mutually exclusive (cns=[\"a\"], hostnames=[\"b\"])",
            ),
            (
                &["--self-signed-cert-validity=0", "--peer-auto-tls"],
                "selfSignedCertValidity is invalid,it should be greater than 0: \
                 --self-signed-cert-validity is 0",
            ),
            (
                &["--tls-min-version=TLS1.0"],
                "unexpected TLS version \"TLS1.0\": use TLS1.2 or TLS1.3",
            ),
        ] {
            assert_eq!(parse(args), Err(format!("failed to verify flags: {why}")), "{args:?}");
        }
    }

    #[test]
    fn unused_tls_flags_cause_a_warning() {
        let warnings = |args: &[&str]| parse(args).expect("is valid").warnings;
        let both = ["--cert-file=c", "--key-file=k"];
        let said = warnings(&both);
        assert_eq!(said.len(), 1);
        assert!(said[0].contains("ignoring key and cert files: http://localhost:2379"), "{said:?}");
        let said = warnings(&["--peer-client-cert-auth"]);
        assert!(said[0].contains("while --peer-client-cert-auth is enabled"), "{said:?}");
        let https = "--listen-client-urls=https://localhost:1";
        let ours = ["--advertise-client-urls=https://localhost:1", https, "--auto-tls"];
        assert!(warnings(&ours).is_empty());
        let said = warnings(&[&ours[..], &both].concat());
        assert_eq!(said, ["ignoring client auto TLS since certs given"]);
    }

    #[test]
    fn a_check_of_certificates_is_enforced_or_prevents_the_start() {
        let client = "--advertise-client-urls=https://a:1 --listen-client-urls=https://127.0.0.1:1";
        let own = format!("{client} --cert-file=c --key-file=k");
        let peer = "--listen-peer-urls=https://127.0.0.1:2";
        let own_peer = format!("{peer} --peer-cert-file=c --peer-key-file=k");
        for (urls, flags, why) in [
            (client, "--auto-tls --client-cert-auth", "--auto-tls admits every client"),
            (client, "--auto-tls --trusted-ca-file=c", "--auto-tls admits every client"),
            (peer, "--peer-auto-tls --peer-cert-allowed-cn=a", "--peer-auto-tls admits every peer"),
            (&own, "--client-crl-file=l", "set --trusted-ca-file"),
            (&own, "--client-cert-allowed-hostname=a", "set --trusted-ca-file"),
            (&own_peer, "--peer-crl-file=l", "set --peer-trusted-ca-file"),
            (&own_peer, "--peer-cert-allowed-hostname=a", "set --peer-trusted-ca-file"),
            ("", "--client-cert-auth", "set --listen-client-urls"),
            (&own, "--peer-trusted-ca-file=c", "set --listen-peer-urls"),
            (&own, "--auto-tls --trusted-ca-file=c --client-crl-file=l", ""),
            (&own_peer, "--peer-client-cert-auth --peer-cert-allowed-cn=a", ""),
            ("--listen-peer-urls=http://localhost:2380", "--peer-trusted-ca-file=c", ""),
        ] {
            let args: Vec<&str> = urls.split_whitespace().chain(flags.split(' ')).collect();
            let found = parse(&args).expect("is valid").check_tls().err().unwrap_or_default();
            assert!(found.contains(why) && found.is_empty() == why.is_empty(), "{args:?}: {found}");
        }
    }
}
