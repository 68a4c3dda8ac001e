//! TLS configuration of a member: its certificates, the authorities that it trusts, and their
//! reload at run time.
//!
//! ```text
//!  flags → TlsOptions → Credentials ──► accept: a client's or a peer's handshake
//!              files ──────┘    └─────► dial: a connection to a peer
//! ```
//!
//! Each handshake checks the files for changes and reads changed ones. A thread does the same every
//! [`WATCH_EVERY`], so that revocations take effect and the log reports bad files even if nobody
//! connects. Neither runs on the driver's thread.
//!
//! TLS records and sockets are in [`holdfast_net::tls`].
//!
//! Laws: (1) unusable files never replace usable ones; the log and a metric report them; (2) a
//! change of files closes only those connections whose certificates it revokes; (3) TLS sessions are
//! never resumed, so each new connection is checked against the current files; (4) each certificate
//! with its key, the authorities and the revocation lists are reloaded independently, so one
//! unusable file does not delay the removal of an authority or a revocation.
//!
//! Worked example: a rotation writes the new certificate, then its key. A handshake in between
//! finds a certificate and a key that do not belong together. It uses the old ones, and the log
//! reports the problem once. The next handshake uses the new ones.

pub mod accept;
pub mod dial;
pub mod files;
mod handshake;
pub mod keys;
pub mod names;
pub mod pem;
mod remote;
mod revocation;
mod selfsigned;
pub mod suites;
pub mod verify;
mod x509;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdfast_core::store::{Cause, Fault, FaultKind};
use holdfast_net::runtime::thread::PeriodicThread;
use rustls::{ClientConfig, ServerConfig};
use tokio::sync::Semaphore;
use tracing::{info, warn};

use files::{Material, Revoked, Stamp};
use names::{Allowed, Names};
use revocation::OpenConnections;
use suites::Protocol;
use verify::Trusted;
#[cfg(feature = "test-aids")]
pub use x509::fuzz_certificates;

/// How often a thread checks the files, whether or not anybody connects.
pub(crate) const WATCH_EVERY: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Clients,
    Peers,
}

impl Side {
    /// The name of this kind of connection in etcd's log lines.
    pub fn name(self) -> &'static str {
        match self {
            Side::Clients => "client",
            Side::Peers => "peer",
        }
    }

    /// The flag `--NAME` for clients or `--peer-NAME` for members.
    pub fn flag(self, name: &str) -> String {
        match self {
            Side::Clients => format!("--{name}"),
            Side::Peers => format!("--peer-{name}"),
        }
    }

    fn crl_flag(self) -> String {
        format!("--{}-crl-file", self.name())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFiles {
    /// PEM, with the chain up to an authority that others trust.
    pub certificate: PathBuf,
    /// PEM.
    pub key: PathBuf,
}

/// The TLS flags for one kind of connection. The files are not read yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsOptions {
    pub side: Side,
    /// `--cert-file`, `--key-file`
    pub own: Option<KeyFiles>,
    /// The certificate that this member sends to members it connects to; `None` for the same as
    /// `own`.
    pub outgoing: Option<KeyFiles>,
    /// `--trusted-ca-file`
    pub trusted_ca: Option<PathBuf>,
    /// `--client-crl-file`, `--peer-crl-file`
    pub revoked: Option<PathBuf>,
    /// `--client-cert-auth`: clients must send a certificate. Its common name is their user name.
    pub cert_auth: bool,
    /// Which of the valid certificates are accepted, by their names.
    pub allowed: Allowed,
    /// Whether a certificate must be valid for the address that its holder connects from.
    pub checks_address: bool,
    /// `--auto-tls`
    pub auto: bool,
    /// `--self-signed-cert-validity`
    pub validity_years: u64,
    /// Versions and cipher suites.
    pub protocol: Protocol,
}

impl TlsOptions {
    /// Whether the flags name any file.
    pub fn is_given(&self) -> bool {
        self.own.is_some() || self.outgoing.is_some() || self.trusted_ca.is_some()
    }

    /// Whether others must send a certificate. `--trusted-ca-file` alone demands it, as in etcd.
    pub fn demands_certificate(&self) -> bool {
        self.cert_auth || self.trusted_ca.is_some()
    }
}

#[derive(Clone)]
struct Servers {
    any: Arc<ServerConfig>,
    /// The configuration for clients that can exchange keys with X25519 or P-256, alone or with ML-KEM.
    quick: Arc<ServerConfig>,
}

/// The configurations for handshakes, made from the files.
#[derive(Clone)]
struct Ready {
    /// `None` if this member has no certificate.
    server: Option<Servers>,
    /// `None` for clients' connections, since this member never connects to clients.
    client: Option<Arc<ClientConfig>>,
    /// The names in this member's own certificate.
    names: Option<Names>,
    /// When a trusted certificate next expires or becomes valid, in seconds since 1970. At that
    /// time, the log reports the trusted certificates that are not valid.
    trust_changes: i64,
    /// When the first certificate ends that this member needs.
    ends: Option<i64>,
}

/// The last known state of the files.
struct State {
    /// The metadata by which changes of the files are detected. Empty while a file is so new that a
    /// further change might not show.
    seen: Vec<Stamp>,
    /// The certificates and keys in use.
    material: Material,
    /// Whether the trusted certificates come from a file that ends within a PEM block.
    is_trust_cut: bool,
    revoked: Revoked,
    ready: Ready,
    /// Why the current files cannot be used. The log reports each reason once.
    trouble: Option<String>,
    /// Whether the log has warned that the certificate expires.
    told_of_end: bool,
}

impl State {
    /// Reloads each usable part independently: certificates with keys, authorities, revocation
    /// lists (law 4). Returns whether any part has changed, and the errors of the unusable ones.
    fn read(&mut self, options: &TlsOptions) -> (bool, Vec<String>) {
        let Material { own, outgoing, trusted, .. } = &mut self.material;
        let (mut has_changed, mut results) = (false, Vec::new());
        for (files, prefix, known) in
            [(&options.own, "", own), (&options.outgoing, "client-", outgoing)]
        {
            let Some(files) = files else { continue };
            let flags =
                ["cert", "key"].map(|name| options.side.flag(&format!("{prefix}{name}-file")));
            let read = verify::read_identity(files, &flags, known.as_ref(), &options.protocol);
            results.push(read.map(|read| has_changed |= known.replace(read) != *known));
        }
        if let Some(path) = &options.trusted_ca {
            let flag = options.side.flag("trusted-ca-file");
            let read = files::authorities(path, &flag, self.is_trust_cut);
            results.push(read.and_then(|(found, is_cut)| {
                if trusted.as_ref() != Some(&found) {
                    Trusted::from(&found, &flag)?;
                    (*trusted, has_changed) = (Some(found), true);
                }
                self.is_trust_cut = is_cut;
                Ok(())
            }));
        }
        if let Some(path) = options.revoked.as_ref().filter(|_| options.demands_certificate()) {
            let before = self.revoked.serials.clone();
            results.push(self.revoked.read(path, &options.side.crl_flag()));
            has_changed |= self.revoked.serials != before;
        }
        (has_changed, results.into_iter().filter_map(|result| Some(result.err()?.text)).collect())
    }
}

/// Counters of one kind of connection, for metrics.
#[derive(Debug, Default)]
pub struct Tallies {
    pub rejected: AtomicU64,
    /// Times that changed files were loaded.
    pub reloads: AtomicU64,
    /// Times that changed files could not be used.
    pub failures: AtomicU64,
    /// Whether the current files cannot be used.
    pub is_stale: AtomicBool,
    /// When the certificate expires, in seconds since 1970; 0 without one.
    pub ends: AtomicI64,
}

pub trait TlsSettings {
    /// The options of one kind of connection, and the hosts on which the member listens for it.
    /// `None` if that kind needs no TLS.
    fn wanted(&self, side: Side) -> Option<(&TlsOptions, Vec<String>)>;

    /// The data directory, which keeps the certificates of `--auto-tls`.
    fn data_dir(&self) -> &Path;
}

/// A member's certificates and keys. Either part is `None` if no URL or flag needs it.
#[derive(Clone, Default)]
pub struct MemberTls {
    /// For clients: `--listen-client-urls`, `--listen-client-http-urls` and
    /// `--listen-metrics-urls`.
    pub clients: Option<Arc<Credentials>>,
    pub peers: Option<Arc<Credentials>>,
}

impl MemberTls {
    /// Reads the files that the flags name, or makes them for `--auto-tls`, and then watches them.
    ///
    /// # Errors
    /// See [`Credentials::open`].
    pub fn open(config: &impl TlsSettings) -> Result<MemberTls, Fault> {
        let fault = |cause: Cause| cause.at("cannot prepare TLS", "the command line");
        let open = |side| {
            let Some((options, hosts)) = config.wanted(side) else { return Ok(None) };
            Credentials::open(options.clone(), config.data_dir(), &hosts).map(Some).map_err(fault)
        };
        let (clients, peers) = (open(Side::Clients)?, open(Side::Peers)?);
        let all: Vec<_> = clients.iter().chain(&peers).collect();
        Credentials::watch_all(&all).map_err(|error| fault(FaultKind::Setting.because(error)))?;
        Ok(MemberTls { clients, peers })
    }

    /// The counters of both kinds of connections, with their names.
    pub fn tallies(&self) -> Vec<(&'static str, Arc<Tallies>)> {
        let both = self.clients.iter().chain(&self.peers);
        both.map(|one| (one.options.side.name(), one.tallies.clone())).collect()
    }
}

/// Certificates, keys and trusted authorities for one kind of connection. They are reloaded when
/// their files change.
pub struct Credentials {
    options: TlsOptions,
    /// Whether certificates of other members are accepted unchecked: `--peer-auto-tls`.
    trusts_all: bool,
    state: Mutex<State>,
    /// `None` without a revocation list.
    connections: Option<OpenConnections>,
    /// Limits how many handshakes use the CPU at once, so that a core stays free for the driver's thread.
    hands: Semaphore,
    tallies: Arc<Tallies>,
    /// Limits the log lines about rejected connections.
    complaints: accept::LogLimit,
    /// The thread of [`Credentials::watch`].
    watcher: Mutex<Option<Arc<PeriodicThread>>>,
}

impl Credentials {
    /// Reads the files. With `--auto-tls`, first makes a certificate for `hosts` below `data_dir`
    /// if there is none.
    ///
    /// # Errors
    /// A file is missing or unusable. The message names the file and what it must hold.
    pub fn open(
        mut options: TlsOptions,
        data_dir: &Path,
        hosts: &[String],
    ) -> Result<Arc<Credentials>, Cause> {
        let trusts_all = options.auto && options.own.is_none();
        if trusts_all {
            let directory = data_dir.join("fixtures").join(options.side.name());
            let made = selfsigned::provide(&directory, hosts, options.validity_years)?;
            let outgoing = None;
            let (cert_auth, trusted_ca, checks_address) = (false, None, false);
            options = TlsOptions {
                own: Some(made),
                outgoing,
                trusted_ca,
                cert_auth,
                checks_address,
                ..options
            };
        }
        let seen = settled(files::stamps(&options));
        let mut material = Material::read(&options)?;
        let lists = material.revoked.take().filter(|_| options.demands_certificate());
        let revoked = Revoked::of(lists.unwrap_or_default(), &options.side.crl_flag())?;
        let ready = Ready::from(&material, &revoked.serials, &options, trusts_all)?;
        tell_of_trust(&options, &material);
        let is_cut =
            |path: &PathBuf| files::authorities(path, "", true).is_ok_and(|(_, is_cut)| is_cut);
        let is_trust_cut = options.trusted_ca.as_ref().is_some_and(is_cut);
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let connections =
            options.revoked.is_some().then(|| OpenConnections::new(revoked.serials.clone()));
        let state = State {
            seen,
            material,
            is_trust_cut,
            revoked,
            ready,
            trouble: None,
            told_of_end: false,
        };
        let credentials = Credentials {
            options,
            trusts_all,
            state: Mutex::new(state),
            connections,
            hands: Semaphore::new((cores / 2).max(1)),
            tallies: Arc::default(),
            complaints: accept::LogLimit::default(),
            watcher: Mutex::default(),
        };
        credentials.look();
        Ok(Arc::new(credentials))
    }

    /// Starts a thread that checks the files regularly. So the log and the metrics report a failed
    /// rotation before anybody connects. The thread ends when the credentials are dropped.
    pub fn watch(self: &Arc<Credentials>) -> std::io::Result<()> {
        Credentials::watch_all(&[self])
    }

    /// Like `watch`, with one thread for all these credentials.
    fn watch_all(all: &[&Arc<Credentials>]) -> std::io::Result<()> {
        if all.is_empty() {
            return Ok(());
        }
        let watched: Vec<_> = all.iter().map(|credentials| Arc::downgrade(credentials)).collect();
        let watcher = Arc::new(PeriodicThread::spawn("holdfast-tls", WATCH_EVERY, move || {
            for credentials in watched.iter().filter_map(std::sync::Weak::upgrade) {
                credentials.look();
            }
        })?);
        for credentials in all {
            *credentials.watcher.lock().unwrap_or_else(PoisonError::into_inner) =
                Some(watcher.clone());
        }
        Ok(())
    }

    /// The options from the flags. With `--auto-tls`, they name the files that were made.
    pub fn options(&self) -> &TlsOptions {
        &self.options
    }

    /// Reads the files again if they have changed. Also retries files that were unusable the last
    /// time (law 1), since a disk error can be temporary.
    fn look(&self) -> Ready {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = files::stamps(&self.options);
        if seen != state.seen || state.trouble.is_some() {
            state.seen = settled(seen);
            self.read_again(&mut state);
        }
        if state.ready.trust_changes <= unix_now() {
            state.ready.trust_changes = verify::trust_changes(&state.material);
            tell_of_trust(&self.options, &state.material);
        }
        self.tell_of_end(&mut state);
        state.ready.clone()
    }

    fn read_again(&self, state: &mut State) {
        let side = self.options.side.name();
        let (has_changed, mut errors) = state.read(&self.options);
        if has_changed {
            let closed = self.connections.as_ref().map(|open| open.revoke(&state.revoked.serials));
            if let Some(count @ 1..) = closed {
                warn!(endpoint = side, count, "closed connections whose certificates are revoked");
            }
            match Ready::from(
                &state.material,
                &state.revoked.serials,
                &self.options,
                self.trusts_all,
            ) {
                Ok(ready) => {
                    state.told_of_end &= state.ready.names == ready.names;
                    state.ready = ready;
                    tell_of_trust(&self.options, &state.material);
                    self.tallies.reloads.fetch_add(1, Ordering::Relaxed);
                    info!(endpoint = side, "TLS files have changed; new connections go by them");
                }
                Err(why) => errors.push(why.text),
            }
        }
        let trouble = (!errors.is_empty()).then(|| errors.join("; "));
        self.tallies.is_stale.store(trouble.is_some(), Ordering::Relaxed);
        match &trouble {
            _ if trouble == state.trouble => {}
            Some(why) => {
                self.tallies.failures.fetch_add(1, Ordering::Relaxed);
                warn!(
                    endpoint = side,
                    error = why,
                    "some TLS files have changed and cannot be used; for these, those from before stay in use"
                );
            }
            None if has_changed => {}
            None => info!(endpoint = side, "all TLS files can be used again"),
        }
        state.trouble = trouble;
    }

    /// Warns once for each certificate when a tenth of its validity is left.
    fn tell_of_end(&self, state: &mut State) {
        let Some(names) = &state.ready.names else { return };
        self.tallies.ends.store(state.ready.ends.unwrap_or(names.ends), Ordering::Relaxed);
        let now = unix_now();
        if state.told_of_end || now < names.ends - (names.ends - names.begins) / 10 {
            return;
        }
        let certificate = self.options.own.as_ref().map(|files| files.certificate.display());
        let certificate = certificate.map(|path| path.to_string()).unwrap_or_default();
        warn!(
            endpoint = self.options.side.name(),
            certificate,
            seconds_left = names.ends - now,
            "the certificate ends soon, or has ended: put a new one in its place, and it will be taken"
        );
        state.told_of_end = true;
    }
}

/// Returns `stamps`, or an empty list if a file has only just changed. The files are then read
/// again at the next check.
fn settled(stamps: Vec<Stamp>) -> Vec<Stamp> {
    if stamps.iter().any(Stamp::is_fresh) { Vec::new() } else { stamps }
}

/// Warns about damaged certificates, and about trusted ones that are expired or not yet valid. A
/// client that is refused because of them is not told the cause.
fn tell_of_trust(options: &TlsOptions, material: &Material) {
    let chains = options.own.iter().chain(&options.outgoing).map(|files| &files.certificate);
    for path in chains.chain(&options.trusted_ca) {
        let (file, count) = (path.display(), files::damaged_blocks(path));
        if count > 0 {
            warn!(%file, count, "a file has damaged PEM blocks; they are skipped");
        }
    }
    let trusted = material.trusted.iter().flatten().filter_map(|der| Names::of(der).ok());
    let count = trusted.filter(|names| !(names.begins..=names.ends).contains(&unix_now())).count();
    if count > 0 {
        let (endpoint, flag) = (options.side.name(), options.side.flag("trusted-ca-file"));
        warn!(
            endpoint,
            count,
            "{flag} has certificates that are not valid now: who is signed by them is refused"
        );
    }
}

/// Seconds since 1970, as certificates count them.
fn unix_now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}

pub mod secrets;
#[cfg(test)]
mod tests;
