//! Reads and checks the flags of `holdfast grpc-proxy start`.
//!
//! Law: a flag that has no effect here is accepted with a warning that gives the reason. If it
//! would limit who may connect, it is refused instead.
//!
//! Worked example: `--cert-file` and `--key-file` are for connections with clients. `--cert`,
//! `--key` and `--cacert` are for connections to members.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::options::{RECEIVE_MAX, SEND_MAX, pings};
use holdfast_net::grpc::{Http2Options, KeepaliveOptions};
use holdfast_net::runtime::address::resolvable;
use holdfast_settings::config::{MemberUrl, check_enforceable};
use holdfast_tls::files::certificates;
use holdfast_tls::names::{Allowed, Names};
use holdfast_tls::suites::Protocol;
use holdfast_tls::{Credentials, KeyFiles, Side, TlsOptions};

use super::confinement::Confinement;
use super::upstream;
use crate::ctl::client::Client;
use crate::ctl::flags::{Flag, Flags};
use crate::ctl::from_flags;
use crate::ctl::settings::bytes;

/// The flags of `etcd grpc-proxy start`.
pub(crate) const FLAGS: &[Flag] = &[
    Flag::text("listen-addr", "127.0.0.1:23790", "Address to listen on."),
    Flag::list("endpoints", "127.0.0.1:2379", "Members to connect to, comma-separated."),
    Flag::text("discovery-srv", "", "Domain whose SRV records name the members."),
    Flag::text("discovery-srv-name", "", "Suffix of the service's name in these records."),
    Flag::switch("insecure-discovery", "Use records of members without TLS, too."),
    Flag::span(
        "endpoints-auto-sync-interval",
        "0s",
        "How often to ask the members for their endpoints.",
    ),
    Flag::text("metrics-addr", "", "One more URL for /metrics and /health: http://host:port."),
    Flag::text(
        "advertise-client-url",
        "127.0.0.1:23790",
        "Address that clients are told when they ask for the members; empty tells them the members.",
    ),
    Flag::text("resolver-prefix", "", "Prefix below which proxies register; all of them are told."),
    Flag::number("resolver-ttl", "Seconds that a registration outlives its proxy.").by_default("0"),
    Flag::text("namespace", "", "Prefix of all keys, which clients do not see."),
    Flag::list(
        "namespace-allow",
        "",
        "Calls that may reach beyond --namespace: compaction, leases, maintenance, members, \
         snapshots, users.",
    ),
    Flag::switch(
        "cache-permissions",
        "Serve cached reads without asking a member, up to a second after a permission has ended.",
    ),
    Flag::number("max-send-bytes", "Largest request that is sent to a member.")
        .by_default("1572864"),
    Flag::number("max-recv-bytes", "Largest answer that is taken from a member.")
        .by_default("2147483647"),
    Flag::number("max-concurrent-streams", "Most open calls of a client's connection.")
        .by_default("4294967295"),
    Flag::span(
        "dial-keepalive-time",
        "0s",
        "How often to ask whether a member's connection lives.",
    ),
    Flag::span("dial-keepalive-timeout", "20s", "How long to wait for the answer."),
    Flag::switch("permit-without-stream", "Ask also while there is no call."),
    Flag::span("grpc-keepalive-min-time", "5s", "A client that pings more often is sent away."),
    Flag::span("grpc-keepalive-interval", "2h", "How often silent clients are pinged; 0 is never."),
    Flag::span("grpc-keepalive-timeout", "20s", "How long to wait for their answer."),
    Flag::text("cert", "", "Certificate to show to members; it must have no common name."),
    Flag::text("key", "", "Key of --cert."),
    Flag::text("cacert", "", "Certificates that members' must be signed by."),
    Flag::switch("insecure-skip-tls-verify", "Do not check members' certificates."),
    Flag::text("cert-file", "", "Certificate for clients. With it the proxy serves TLS alone."),
    Flag::text("key-file", "", "Key of --cert-file."),
    Flag::text(
        "trusted-ca-file",
        "",
        "Clients must show a certificate that one of these has signed.",
    ),
    Flag::text("client-crl-file", "", "Revoked certificates of clients."),
    Flag::switch("auto-tls", "Make a certificate for clients if there is no --cert-file."),
    Flag::number("self-signed-cert-validity", "Years that it is valid.").by_default("1"),
    Flag::text("data-dir", "default.proxy", "Where it is kept."),
    Flag::list(
        "listen-cipher-suites",
        "",
        "Cipher suites for clients with TLS 1.2, by Go's names.",
    ),
    Flag::text("tls-min-version", "TLS1.2", "TLS1.2 or TLS1.3, for clients."),
    Flag::text("tls-max-version", "", "TLS1.2 or TLS1.3, for clients; empty for the newest."),
    Flag::switch(
        "experimental-serializable-ordering",
        "A serializable read is never older than what the proxy has seen.",
    ),
    Flag::text(
        "experimental-leasing-prefix",
        "",
        "No effect: linearizable reads go to the members.",
    ),
    Flag::switch("experimental-enable-grpc-logging", "No effect: --debug shows what there is."),
    Flag::switch("enable-pprof", "Serve profiles below /debug/pprof/ on --listen-addr."),
    Flag::switch("debug", "Log more."),
];

/// The flags without an effect, and the reasons.
const IDLE: [(&str, &str); 2] = [
    (
        "experimental-leasing-prefix",
        "linearizable reads go to the members, because the proxy does not hear of writes \
         that go past it",
    ),
    ("experimental-enable-grpc-logging", "--debug shows what there is"),
];

/// The values that need a check or an adjustment. All others are read from the flags.
pub(super) struct Options {
    /// `--listen-addr`
    pub address: String,
    /// `--metrics-addr`
    pub metrics: Option<MemberUrl>,
    /// `--resolver-prefix` and `--resolver-ttl`
    pub resolver: Option<(String, i64)>,
    /// `--namespace-allow`
    pub confinement: Confinement,
    /// The limits and intervals of clients' connections.
    pub connections: Http2Options,
    pub warnings: Vec<String>,
    /// The TLS options for connections with clients; `None` without TLS.
    tls: Option<TlsOptions>,
    keepalive: Option<(Duration, Duration)>,
    sizes: (usize, usize),
}

impl Options {
    /// Reads the flags.
    ///
    /// # Errors
    /// The flags do not fit together. The message is etcd's, if etcd has one.
    pub(super) fn of(flags: &Flags) -> Result<Options, String> {
        let mut warnings = Vec::new();
        for (flag, instead) in IDLE.iter().filter(|(flag, _)| flags.changed(flag)) {
            warnings.push(format!("--{flag} is accepted and has no effect: {instead}"));
        }
        let (prefix, ttl) = (flags.text("resolver-prefix"), flags.number("resolver-ttl"));
        let resolver = match (prefix, ttl) {
            ("", ..=0) => None,
            ("", _) => {
                return Err(format!(
                    "invalid resolver-prefix {prefix:?}: --resolver-ttl needs one"
                ));
            }
            (_, ..=0) => {
                return Err(format!("invalid resolver-ttl {ttl}: --resolver-prefix needs seconds"));
            }
            _ if flags.text("advertise-client-url").is_empty() => {
                return Err(
                    "invalid advertise-client-url \"\": --resolver-prefix needs one".to_owned()
                );
            }
            _ => Some((prefix.to_owned(), ttl)),
        };
        check_certificate(flags.text("cert"))?;
        let metrics = Some(flags.text("metrics-addr")).filter(|url| !url.is_empty());
        let metrics = metrics.map(MemberUrl::parse).transpose();
        let metrics = metrics.map_err(|why| format!("--metrics-addr: {why}"))?;
        let tls = tls(flags, &mut warnings)?;
        if tls.is_none() && metrics.as_ref().is_some_and(MemberUrl::is_secure) {
            return Err("--metrics-addr has https: give --cert-file and --key-file, too".to_owned());
        }
        Ok(Options {
            address: resolvable(flags.text("listen-addr"), "0.0.0.0"),
            metrics,
            resolver,
            confinement: Confinement::new(flags.bytes("namespace"), flags.list("namespace-allow"))?,
            connections: connections(flags)?,
            warnings,
            tls,
            keepalive: pings((
                flags.span("dial-keepalive-time"),
                flags.span("dial-keepalive-timeout"),
            )),
            sizes: (send_max(flags), bytes(flags.number("max-recv-bytes"), RECEIVE_MAX)),
        })
    }

    /// The options for the connections to members that carry clients' calls. They use the
    /// certificates of `client`.
    pub(crate) fn upstream(&self, flags: &Flags, client: &Client) -> upstream::Options {
        upstream::Options {
            secure: client.settings.secure.clone(),
            keepalive: self.keepalive,
            keepalive_idle: flags.switch("permit-without-stream"),
            send_max: self.sizes.0,
            receive_max: self.sizes.1,
        }
    }

    /// The certificate for clients; `None` without TLS.
    ///
    /// # Errors
    /// A file cannot be used.
    pub(super) fn credentials(&self, data_dir: &Path) -> Result<Option<Arc<Credentials>>, String> {
        let Some(tls) = &self.tls else { return Ok(None) };
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let credentials = Credentials::open(tls.clone(), data_dir, &[host])?;
        credentials.watch().map_err(|error| error.to_string())?;
        Ok(Some(credentials))
    }
}

/// A client for the proxy's own calls to the members.
///
/// # Errors
/// A file for TLS cannot be used.
pub(super) async fn client(flags: &Flags, urls: &[String]) -> Result<Client, String> {
    let files = ["cert", "key", "cacert"];
    let files = files.map(|name| [format!("--{name}=").as_bytes(), flags.bytes(name)].concat());
    let skips = flags.switch("insecure-skip-tls-verify");
    // `--insecure-skip-tls-verify` alone switches TLS on, as in etcd.
    let switches =
        [format!("--insecure-skip-tls-verify={skips}"), format!("--insecure-transport={}", !skips)];
    let others = switches.into_iter().chain([format!("--endpoints={}", urls.join(","))]);
    from_flags::client(files.into_iter().chain(others.map(String::into_bytes)).collect()).await
}

/// Refuses a certificate with a common name. Members would take it as a user name, and treat every
/// client of the proxy as this user.
fn check_certificate(path: &str) -> Result<(), String> {
    if path.is_empty() {
        return Ok(());
    }
    let found = certificates(Path::new(path), "--cert")?;
    let names = found.first().map(|first| Names::of(first)).transpose()?;
    match names.map(|names| names.common_name).filter(|name| !name.is_empty()) {
        None => Ok(()),
        Some(name) => Err(format!(
            "cert has non empty Common Name ({name}): {path}: members would take all clients for the user {name}; use \
             a certificate without a common name"
        )),
    }
}

fn tls(flags: &Flags, warnings: &mut Vec<String>) -> Result<Option<TlsOptions>, String> {
    let path =
        |name: &str| Some(flags.text(name)).filter(|text| !text.is_empty()).map(PathBuf::from);
    let own = match (path("cert-file"), path("key-file")) {
        (Some(certificate), Some(key)) => Some(KeyFiles { certificate, key }),
        (None, None) => None,
        _ => return Err("give both --cert-file and --key-file".to_owned()),
    };
    let auto = flags.switch("auto-tls") && own.is_none();
    let years = flags.number("self-signed-cert-validity");
    let validity_years = u64::try_from(years).ok().filter(|years| *years > 0 || !auto);
    let validity_years =
        validity_years.ok_or("selfSignedCertValidity is invalid,it should be greater than 0")?;
    if own.is_none() && !auto {
        let check =
            ["trusted-ca-file", "client-crl-file"].into_iter().find(|it| path(it).is_some());
        return check
            .map_or(Ok(None), |it| Err(format!("--{it} needs --cert-file and --key-file")));
    }
    let (oldest, newest) = (flags.text("tls-min-version"), flags.text("tls-max-version"));
    let suites = flags.list("listen-cipher-suites").join(",");
    let options = TlsOptions {
        side: Side::Clients,
        own,
        outgoing: None,
        trusted_ca: path("trusted-ca-file"),
        revoked: path("client-crl-file"),
        // The proxy does not take common names as user names.
        cert_auth: false,
        allowed: Allowed::parse("", "")?,
        checks_address: false,
        auto,
        validity_years,
        protocol: Protocol::parse(oldest, newest, &suites, warnings)?,
    };
    check_enforceable(&options)?;
    Ok(Some(options))
}

fn connections(flags: &Flags) -> Result<Http2Options, String> {
    let (interval, timeout) =
        (flags.span("grpc-keepalive-interval"), flags.span("grpc-keepalive-timeout"));
    let has_pings = !interval.is_zero() && !timeout.is_zero();
    let interval = interval.max(Duration::from_secs(1));
    let streams = u32::try_from(size(flags, "max-concurrent-streams")?).ok();
    let defaults = Http2Options::default();
    let keepalive_min = flags.span("grpc-keepalive-min-time");
    Ok(Http2Options {
        // This limit is above `--max-send-bytes`. So `Upstream` sees requests that are too large,
        // and refuses them with the message of etcd's client.
        recv_bytes_max: send_max(flags).max(RECEIVE_MIN) + (512 << 10),
        concurrent_streams_max: streams.filter(|most| *most > 0).unwrap_or(u32::MAX),
        keepalive: has_pings.then_some(KeepaliveOptions { interval, timeout }),
        keepalive_min: if keepalive_min.is_zero() { defaults.keepalive_min } else { keepalive_min },
        ..defaults
    })
}

/// The largest message that gRPC for Go accepts by default.
const RECEIVE_MIN: usize = 4 << 20;

fn send_max(flags: &Flags) -> usize {
    bytes(flags.number("max-send-bytes"), SEND_MAX)
}

fn size(flags: &Flags, name: &str) -> Result<usize, String> {
    let given = flags.number(name);
    usize::try_from(given).map_err(|_| format!("--{name} must not be negative: {given}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(words: &[&str]) -> Result<Options, String> {
        let mut flags = Flags::new(FLAGS.to_vec());
        let words: Vec<Vec<u8>> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
        flags.parse(&words).expect("these are flags");
        Options::of(&flags)
    }

    #[test]
    fn flags_that_do_not_fit_are_refused() {
        for (words, why) in [
            (&["--resolver-prefix=/p"][..], "invalid resolver-ttl 0"),
            (&["--resolver-ttl=5"], "invalid resolver-prefix \"\""),
            (
                &["--resolver-prefix=/p", "--resolver-ttl=5", "--advertise-client-url="],
                "invalid advertise-client-url",
            ),
            (&["--namespace-allow=users"], "needs --namespace"),
            (&["--namespace=a", "--namespace-allow=all"], "has \"all\": choose from compaction,"),
            (&["--cert-file=c"], "both --cert-file and --key-file"),
            (&["--trusted-ca-file=c"], "needs --cert-file"),
            (&["--client-crl-file=l"], "needs --cert-file"),
            (&["--auto-tls", "--trusted-ca-file=c"], "admits every client"),
            (&["--cert-file=c", "--key-file=k", "--client-crl-file=l"], "set --trusted-ca-file"),
            (&["--auto-tls", "--self-signed-cert-validity=0"], "greater than 0"),
            (&["--metrics-addr=https://127.0.0.1:1"], "give --cert-file"),
            (&["--metrics-addr=127.0.0.1:1"], "URL scheme must be"),
            (&["--max-concurrent-streams=-1"], "must not be negative"),
            (&["--cert=/nowhere"], "--cert /nowhere: cannot be read"),
        ] {
            let error = parsed(words).err().expect("it is refused");
            assert!(error.contains(why), "{words:?}: {error}");
        }
    }

    #[test]
    fn a_limit_of_zero_means_the_default_of_etcds_client() {
        let sizes = parsed(&["--max-send-bytes=0", "--max-recv-bytes=-1"]);
        assert_eq!(sizes.expect("they are taken").sizes, (SEND_MAX, RECEIVE_MAX));
        let pings = parsed(&["--dial-keepalive-time=1s", "--dial-keepalive-timeout=0"]);
        let expected = (Duration::from_secs(10), Duration::from_secs(20));
        assert_eq!(pings.expect("they are taken").keepalive, Some(expected));
    }

    #[test]
    fn flags_without_an_effect_cause_a_warning() {
        assert!(parsed(&[]).expect("defaults fit").warnings.is_empty());
        let options = parsed(&["--enable-pprof", "--experimental-leasing-prefix=/l"]);
        let warnings = options.expect("they are taken").warnings;
        let leasing = "--experimental-leasing-prefix is accepted and has no effect";
        assert!(warnings.len() == 1 && warnings[0].starts_with(leasing), "{warnings:?}");
    }
}
