//! The typed configuration of an embedded member.
//!
//! A [`Config`] wraps the settings that the program reads from its flags. Most methods change them
//! directly. Addresses become URLs only at the start, because their scheme depends on TLS.
//!
//! Worked example: with `listen_clients(([127, 0, 0, 1], 2379))` and `client_tls(..)`, in either
//! order, the member listens on `https://127.0.0.1:2379`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_core::mvcc::compactor::AutoCompaction;
use holdfast_core::store::Fault;
use holdfast_host::start::Hosting;
use holdfast_settings::config::{
    ClusterState, Command, Config as Settings, InitialMember, Machine, MemberUrl,
};
use holdfast_storage::wal::WalOptions;
use holdfast_tls::{KeyFiles, TlsOptions};
use tempfile::TempDir;

use super::ports::{self, Reservation};
use crate::error::{ConfigError, Error};

/// The peer URL of a member that does not listen for peers. The member's id is derived from it.
const NO_PEER_URL: &str = "http://localhost:0";

/// The largest file of the log that can be configured.
const LOG_FILE_MIB_MAX: u64 = 1024;

/// The configuration of a [`Member`](crate::Member). It is checked when the member starts.
///
/// This is the member `a` of a cluster of three:
///
/// ```
/// use holdfast_server::{Config, Tls};
///
/// let config = Config::new("/var/lib/scheduler/holdfast")
///     .name("a")
///     .listen_peers(([0, 0, 0, 0], 2380))
///     .initial_member("a", ("a.example.com", 2380))
///     .initial_member("b", ("b.example.com", 2380))
///     .initial_member("c", ("c.example.com", 2380))
///     .peer_tls(Tls::new("a.crt", "a.key").trust("ca.crt"))
///     .quota_bytes(1 << 30);
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Config {
    settings: Box<Settings>,
    wal: WalOptions,
    /// Whether the data are removed at the end. Only such data go without syncs unasked.
    is_temporary: bool,
    demands_client_tls: bool,
    demands_peer_tls: bool,
    listen_clients: Option<SocketAddr>,
    listen_peers: Option<SocketAddr>,
    listen_metrics: Option<SocketAddr>,
    advertise_clients: Option<Address>,
    initial_members: Vec<(String, Address)>,
}

/// The host and the port at which others reach a member. Make it from a [`SocketAddr`], or from a
/// pair such as `("a.example.com", 2380)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    host: String,
    port: u16,
}

/// The certificate of a member, for clients or for peers. The member reads the files again when
/// they change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Tls {
    /// `None` for a certificate that the member makes.
    own: Option<KeyFiles>,
    authority: Option<PathBuf>,
}

/// A checked configuration, with the ports and the folder that it holds for its member.
pub(super) struct Prepared {
    pub settings: Box<Settings>,
    pub hosting: Hosting,
    _ports: Vec<Reservation>,
    _folder: Option<TempDir>,
}

impl Config {
    /// A member that keeps its data in `data_dir`. It is a cluster of its own, and listens nowhere.
    /// It answers a write only when the write is on the disk.
    pub fn new(data_dir: impl Into<PathBuf>) -> Config {
        let mut config = Config::from_flags::<&str>([]).expect("the defaults are valid");
        let settings = &mut config.settings;
        (settings.listen_client, settings.advertise_client) = Default::default();
        settings.listen_peer.clear();
        config.set_only_member(MemberUrl::parse(NO_PEER_URL).expect("it is a URL"));
        // A start waits for the first heartbeat, and the first start also writes a whole log file
        // and the full-disk reserve. So short heartbeats and small files speed it up.
        config.wal.reserve_bytes = 4 << 20;
        let config = config.heartbeat_interval(Duration::from_millis(20)).log_file_mib(2);
        config.memory_bytes(512 << 20).data_dir(data_dir)
    }

    /// A member for tests. Its data is in a temporary folder, which is removed when the member
    /// ends. It does not sync that folder. Its election timeout is 200 ms.
    pub fn temporary() -> Config {
        let mut config = Config::new("").log_file_mib(1);
        config.is_temporary = true;
        config.settings.edge_threads = Some(0);
        let config = config.heartbeat_interval(Duration::from_millis(10));
        config.election_timeout(Duration::from_millis(200))
    }

    /// Reads the flags of the program `holdfast`, which are etcd's, for settings that have no
    /// method here. The defaults are the program's, too: the member listens on `localhost:2379` and
    /// `localhost:2380`. The other methods override the flags. `--initial-cluster` needs `--name`
    /// among the flags.
    ///
    /// Variables such as `ETCD_NAME` are not read. The flags for the log, `--memory-mlock` and
    /// `--enable-pprof` concern the whole process, and have no effect on an embedded member.
    ///
    /// # Errors
    /// [`ConfigError::Flags`].
    pub fn from_flags<S: Into<String>>(
        flags: impl IntoIterator<Item = S>,
    ) -> Result<Config, Error> {
        let flags: Vec<String> = flags.into_iter().map(Into::into).collect();
        let host = || Err("an embedded member does not search for its address".to_owned());
        let machine = Machine { read: &|path| std::fs::read(path), host: &host };
        match Settings::parse_on(&flags, &[], &machine) {
            Ok(Command::Run(settings)) => Ok(Config::from(*settings)),
            Ok(Command::Help(text) | Command::Version(text)) => {
                Err(ConfigError::Flags(text).into())
            }
            Err(error) => Err(ConfigError::Flags(error.message).into()),
        }
    }

    /// The member's name, which is unique in its cluster. The default is `default`.
    pub fn name(mut self, name: impl Into<String>) -> Config {
        let name = name.into();
        if let [only] = &mut self.settings.initial_cluster[..] {
            only.name.clone_from(&name);
        }
        self.settings.name = name;
        self
    }

    /// The directory for the member's data. The member makes it if it is missing, and keeps it.
    /// A relative path starts at the directory that is current when the member starts.
    ///
    /// The member syncs this directory, also after [`Config::temporary`]. Only
    /// [`Config::unsafe_no_fsync`] turns that off.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Config {
        (self.settings.data_dir, self.is_temporary) = (path.into(), false);
        self
    }

    /// A directory that a cluster removes at its end. Temporary data stay temporary.
    pub(super) fn data_dir_of_cluster(mut self, path: PathBuf) -> Config {
        self.settings.data_dir = path;
        self
    }

    pub(super) fn client_tls_options(&self) -> TlsOptions {
        self.settings.tls.clients.clone()
    }

    /// Serves etcd's API over gRPC and HTTP at this address. Port 0 means a free port, which
    /// [`Member::client_address`](crate::Member::client_address) tells.
    pub fn listen_clients(self, address: impl Into<SocketAddr>) -> Config {
        Config { listen_clients: Some(address.into()), ..self }
    }

    /// The client address that is published in the member list. The default is that of
    /// [`Config::listen_clients`], with the loopback address in place of `0.0.0.0`.
    pub fn advertise_clients(self, address: impl Into<Address>) -> Config {
        Config { advertise_clients: Some(address.into()), ..self }
    }

    pub(super) fn advertise_clients_by_default(mut self, address: SocketAddr) -> Config {
        self.advertise_clients.get_or_insert(address.into());
        self
    }

    /// Accepts the other members at this address. Port 0 means a free port. The cluster remembers
    /// the port of the first start, so a member with peers needs a fixed one.
    pub fn listen_peers(self, address: impl Into<SocketAddr>) -> Config {
        Config { listen_peers: Some(address.into()), ..self }
    }

    /// Serves `/metrics` and `/health` at this address, without TLS. Port 0 means a free port.
    pub fn listen_metrics(self, address: impl Into<SocketAddr>) -> Config {
        Config { listen_metrics: Some(address.into()), ..self }
    }

    /// Adds a member to the list that the cluster begins with, with the address at which its peers
    /// reach it. All members need the same list, which includes themselves. A member that has data
    /// takes its peers from the data.
    pub fn initial_member(
        mut self,
        name: impl Into<String>,
        address: impl Into<Address>,
    ) -> Config {
        self.initial_members.push((name.into(), address.into()));
        self
    }

    /// Whether a member without data founds its cluster, which is the default, or joins a running
    /// cluster to which it was added.
    pub fn cluster_state(mut self, state: ClusterState) -> Config {
        self.settings.initial_cluster_state = state;
        self
    }

    /// A text from which the ids of a new cluster are derived. It keeps clusters with the same
    /// addresses apart.
    pub fn cluster_token(mut self, token: impl Into<String>) -> Config {
        self.settings.initial_cluster_token = token.into();
        self
    }

    /// Uses TLS with clients of the network.
    pub fn client_tls(mut self, tls: Tls) -> Config {
        tls.apply(&mut self.settings.tls.clients);
        self.demands_client_tls = true;
        self
    }

    /// Uses TLS with the other members.
    pub fn peer_tls(mut self, tls: Tls) -> Config {
        tls.apply(&mut self.settings.tls.peers);
        self.demands_peer_tls = true;
        self
    }

    /// The time between two heartbeats of the leader. The default is 20 ms.
    pub fn heartbeat_interval(mut self, interval: Duration) -> Config {
        self.settings.limits.heartbeat = interval;
        self
    }

    /// How long a follower waits for its leader before it begins an election. The default is one
    /// second. The shortest lease is one and a half times as long, rounded up to seconds.
    pub fn election_timeout(mut self, timeout: Duration) -> Config {
        let limits = &mut self.settings.limits;
        limits.election_timeout = timeout;
        limits.request_timeout = timeout.saturating_mul(2).saturating_add(Duration::from_secs(5));
        self
    }

    /// The size of the data above which the cluster refuses puts. The default is four fifths of the
    /// file system.
    pub fn quota_bytes(mut self, bytes: u64) -> Config {
        // In the settings, 0 means the default.
        self.settings.quota_backend_bytes = i64::try_from(bytes.max(1)).unwrap_or(i64::MAX);
        self
    }

    /// The member's memory budget. A quarter is for cached values, a quarter for writes that are
    /// not in a checkpoint yet, and half for answers. The key index needs additional memory. The
    /// default is 512 MiB.
    pub fn memory_bytes(mut self, bytes: usize) -> Config {
        self.settings.memory_bytes = Some(bytes);
        self
    }

    /// Compacts old revisions automatically. By default the member keeps all of them.
    pub fn auto_compaction(mut self, keep: AutoCompaction) -> Config {
        self.settings.auto_compaction = Some(keep);
        self
    }

    /// The size of each write-ahead log file, from 1 to 1024 MiB. The default is 2 MiB. Small files
    /// make the first start quick, and large files suit many writes. In the program `holdfast`, the
    /// files grow from 4 to 64 MiB. A setting of exactly 64 MiB is reduced on a volume below 2 GiB.
    pub fn log_file_mib(mut self, mebibytes: u32) -> Config {
        self.wal.segment_bytes = u64::from(mebibytes) << 20;
        self.wal.first_segment_bytes = self.wal.segment_bytes;
        self
    }

    /// Never syncs the disk. A power failure can then lose acknowledged writes, or all data.
    pub fn unsafe_no_fsync(mut self) -> Config {
        self.settings.unsafe_no_fsync = true;
        self
    }

    /// Checks the configuration, and takes the ports and the temporary folder.
    pub(super) fn prepare(mut self, owns_process: bool) -> Result<Prepared, Error> {
        self.check_values()?;
        self.set_urls()?;
        self.check_schemes()?;
        // The program `holdfast` has already checked its flags by etcd's rules.
        if !owns_process {
            self.check_members()?;
        }
        let has_addresses = self.listen_clients.or(self.listen_peers).or(self.listen_metrics);
        let mut settings = self.settings;
        // The program `holdfast` binds its ports only after it has locked its data directory. Until
        // then, the process that it replaces may hold the ports.
        let reserves = !owns_process || has_addresses.is_some();
        let ports = if reserves { ports::reserve(&mut settings)? } else { Vec::new() };
        if self.is_temporary {
            (settings.unsafe_no_fsync, self.wal.reserve_bytes) = (true, 0);
        }
        let needs_folder = self.is_temporary && settings.data_dir.as_os_str().is_empty();
        let folder = needs_folder.then(temporary_folder).transpose()?;
        if let Some(folder) = &folder {
            settings.data_dir = folder.path().join("data");
        }
        if !owns_process {
            make_paths_absolute(&mut settings)?;
        }
        let hosting = Hosting { owns_process, wal: self.wal };
        Ok(Prepared { settings, hosting, _ports: ports, _folder: folder })
    }

    fn check_values(&self) -> Result<(), ConfigError> {
        let Settings { name, limits, memory_bytes, auto_compaction, .. } = &*self.settings;
        let keeps_nothing = matches!(
            auto_compaction,
            Some(AutoCompaction::Periodic(Duration::ZERO) | AutoCompaction::Revisions(..=0))
        );
        if name.is_empty() {
            Err(ConfigError::EmptyName)
        } else if self.settings.data_dir.as_os_str().is_empty() && !self.is_temporary {
            Err(ConfigError::EmptyDataDir)
        } else if limits.heartbeat.checked_mul(5).is_none() || limits.validate().is_err() {
            Err(ConfigError::Timing)
        } else if *memory_bytes == Some(0) {
            Err(ConfigError::OutOfRange("memory_bytes"))
        } else if keeps_nothing {
            Err(ConfigError::OutOfRange("auto_compaction"))
        } else if !(1..=LOG_FILE_MIB_MAX).contains(&(self.wal.segment_bytes >> 20)) {
            Err(ConfigError::OutOfRange("log_file_mib"))
        } else {
            Ok(())
        }
    }

    /// Turns the addresses into the URLs of the settings.
    fn set_urls(&mut self) -> Result<(), ConfigError> {
        let is_on = |tls: &TlsOptions| tls.own.is_some() || tls.auto;
        let (client_tls, peer_tls) =
            (is_on(&self.settings.tls.clients), is_on(&self.settings.tls.peers));
        if let Some(address) = self.listen_clients {
            self.settings.listen_client = vec![Address::from(address).url(client_tls)?];
            self.settings.advertise_client = vec![Address::reaching(address).url(client_tls)?];
        }
        if let Some(address) = &self.advertise_clients {
            self.settings.advertise_client = vec![address.url(client_tls)?];
        }
        if let Some(address) = self.listen_metrics {
            self.settings.listen_metrics = vec![Address::from(address).url(false)?];
        }
        if let Some(address) = self.listen_peers {
            self.settings.listen_peer = vec![Address::from(address).url(peer_tls)?];
            let advertised = &self.settings.initial_advertise_peer;
            let is_default = advertised.iter().all(|url| url.host() == "localhost");
            if self.settings.initial_cluster.len() == 1 && is_default {
                self.set_only_member(Address::reaching(address).url(peer_tls)?);
            }
        }
        let mut members = BTreeMap::<_, Vec<_>>::new();
        for (name, address) in &self.initial_members {
            members.entry(name.clone()).or_default().push(address.url(peer_tls)?);
        }
        if !members.is_empty() {
            members.values_mut().for_each(|urls| urls.sort());
            let settings = &mut self.settings;
            settings.initial_advertise_peer =
                members.get(&settings.name).cloned().unwrap_or_default();
            let members =
                members.into_iter().map(|(name, peer_urls)| InitialMember { name, peer_urls });
            (settings.initial_cluster, settings.initial_flaw) = (members.collect(), None);
        }
        Ok(())
    }

    /// Refuses a plaintext listen URL from the flags if `client_tls` or `peer_tls` demands TLS.
    fn check_schemes(&self) -> Result<(), ConfigError> {
        let Settings { listen_client, http, listen_peer, .. } = &*self.settings;
        let clients = listen_client.iter().chain(&http.listen).filter(|_| self.demands_client_tls);
        let peers = listen_peer.iter().filter(|_| self.demands_peer_tls);
        let plain = clients.chain(peers).find(|url| !url.is_secure());
        plain.map_or(Ok(()), |url| Err(ConfigError::UrlWithoutTls(url.to_string())))
    }

    fn set_only_member(&mut self, url: MemberUrl) {
        let name = self.settings.name.clone();
        self.settings.initial_advertise_peer = vec![url.clone()];
        self.settings.initial_cluster = vec![InitialMember { name, peer_urls: vec![url] }];
    }

    fn check_members(&self) -> Result<(), ConfigError> {
        let Settings { name, initial_cluster: members, .. } = &*self.settings;
        let mut seen = BTreeSet::new();
        let mut urls = members.iter().flat_map(|member| &member.peer_urls);
        // An invalid initial cluster in the flags is reported at the start, and only if the member
        // has no data.
        if self.settings.initial_flaw.is_some() {
            Ok(())
        } else if members.iter().any(|member| member.name.is_empty()) {
            Err(ConfigError::EmptyName)
        } else if members.iter().all(|member| member.name != *name) {
            Err(ConfigError::NotListed(name.clone()))
        } else if let Some(url) = urls.find(|url| !seen.insert(*url)) {
            Err(ConfigError::DuplicateUrl(url.to_string()))
        } else if members.len() > 1 && self.settings.listen_peer.is_empty() {
            Err(ConfigError::NoPeerListener)
        } else {
            Ok(())
        }
    }
}

/// The settings that `holdfast-settings` has read from a command line, as in [`Config::from_flags`].
impl From<Settings> for Config {
    fn from(settings: Settings) -> Config {
        Config {
            settings: Box::new(settings),
            wal: WalOptions::default(),
            is_temporary: false,
            demands_client_tls: false,
            demands_peer_tls: false,
            listen_clients: None,
            listen_peers: None,
            listen_metrics: None,
            advertise_clients: None,
            initial_members: Vec::new(),
        }
    }
}

/// The embedding program may change its current directory. With relative paths, the member would
/// then write its next files to another place.
fn make_paths_absolute(settings: &mut Settings) -> Result<(), Fault> {
    let absolute = |path: &Path| {
        let refused =
            |error| Fault::system("cannot resolve a path", path.display().to_string(), error);
        std::path::absolute(path).map_err(refused)
    };
    let mut paths = vec![&mut settings.data_dir];
    paths.extend(&mut settings.wal_dir);
    for tls in [&mut settings.tls.clients, &mut settings.tls.peers] {
        let pairs = tls.own.iter_mut().chain(&mut tls.outgoing);
        paths.extend(pairs.flat_map(|files| [&mut files.certificate, &mut files.key]));
        paths.extend(tls.trusted_ca.iter_mut().chain(&mut tls.revoked));
    }
    // Skip the empty path of a TLS file. It causes an error later, when the file is read.
    for path in paths.into_iter().filter(|path| !path.as_os_str().is_empty()) {
        *path = absolute(path)?;
    }
    if let Some(archive) = settings.archive.as_mut().filter(|flags| !flags.url.contains("://")) {
        archive.url = absolute(Path::new(&archive.url))?.to_string_lossy().into_owned();
    }
    Ok(())
}

pub(super) fn temporary_folder() -> Result<TempDir, Fault> {
    TempDir::with_prefix("holdfast-").map_err(|error| {
        Fault::system(
            "cannot make a temporary folder",
            std::env::temp_dir().display().to_string(),
            error,
        )
    })
}

impl Address {
    /// An address at which this machine reaches a listener.
    fn reaching(listener: SocketAddr) -> Address {
        let ip = match listener.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        SocketAddr::new(ip, listener.port()).into()
    }

    fn url(&self, has_tls: bool) -> Result<MemberUrl, ConfigError> {
        let Address { host, port } = self;
        let scheme = if has_tls { "https" } else { "http" };
        let url = match host.parse::<Ipv6Addr>() {
            Ok(_) => format!("{scheme}://[{host}]:{port}"),
            Err(_) => format!("{scheme}://{host}:{port}"),
        };
        let url = MemberUrl::parse(&url).ok().filter(|_| !host.is_empty());
        url.ok_or_else(|| ConfigError::InvalidHost(host.clone()))
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Address {
        Address { host: address.ip().to_string(), port: address.port() }
    }
}

impl<S: Into<String>> From<(S, u16)> for Address {
    fn from((host, port): (S, u16)) -> Address {
        Address { host: host.into(), port }
    }
}

impl Tls {
    /// The member presents this certificate. Both files are in PEM format.
    pub fn new(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Tls {
        let own = KeyFiles { certificate: certificate.into(), key: key.into() };
        Tls { own: Some(own), authority: None }
    }

    /// The member makes its own certificate, and checks nobody else's. Connections are encrypted, but
    /// not authenticated. The member refuses to start if [`Tls::trust`] is added.
    pub fn self_signed() -> Tls {
        Tls { own: None, authority: None }
    }

    /// The other end must present a certificate that an authority in this PEM file has signed. The
    /// common name of a client's certificate is its user name.
    pub fn trust(self, authority: impl Into<PathBuf>) -> Tls {
        Tls { authority: Some(authority.into()), ..self }
    }

    fn apply(self, options: &mut TlsOptions) {
        (options.auto, options.cert_auth) = (self.own.is_none(), self.authority.is_some());
        (options.own, options.trusted_ca) = (self.own, self.authority);
    }
}
