//! Starts the servers of one side as an operator would: as processes with etcd's flags and real
//! folders.
//!
//! Dropping a cluster ends its processes and removes its data.

use std::fs::{self, File, OpenOptions};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::loadgen::{self, Tls};

/// How long servers may take until they answer, and until they end.
const READY: Duration = Duration::from_secs(120);
const END: Duration = Duration::from_secs(60);

/// The two sides of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// A real etcd.
    Etcd,
    /// Holdfast.
    Holdfast,
}

impl Side {
    /// The name in tables.
    pub fn name(self) -> &'static str {
        match self {
            Side::Etcd => "etcd",
            Side::Holdfast => "holdfast",
        }
    }
}

struct Member {
    name: String,
    client: SocketAddr,
    peer: SocketAddr,
    child: Option<Child>,
}

impl Member {
    fn signal(&self, signal: Signal) -> Result<(), String> {
        let Some(child) = &self.child else { return Ok(()) };
        let pid = Pid::from_raw(child.id().cast_signed()).ok_or("a process without a number")?;
        kill_process(pid, signal).map_err(|error| format!("kill: {error}"))
    }

    fn await_end(&mut self) -> Result<(), String> {
        let Some(child) = &mut self.child else { return Ok(()) };
        let begun = Instant::now();
        while !matches!(child.try_wait(), Ok(Some(_))) {
            if begun.elapsed() > END {
                return Err(format!("{} does not end after {END:?}", self.name));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        self.child = None;
        Ok(())
    }
}

/// A cluster of one side.
pub struct Cluster {
    side: Side,
    binary: PathBuf,
    folder: PathBuf,
    members: Vec<Member>,
    /// Further flags of each member, which override the usual ones.
    flags: Vec<String>,
    /// The certificates for clients and between members. `None`: no TLS.
    tls: Option<Tls>,
    /// Clients' addresses, the leader's first.
    endpoints: Vec<SocketAddr>,
}

impl Cluster {
    /// Starts `count` new members with empty folders below `data`, and waits until they answer.
    ///
    /// # Errors
    /// A binary that does not start, or servers that do not answer.
    pub fn start(side: Side, binary: &Path, data: &Path, count: usize) -> Result<Cluster, String> {
        Cluster::start_with(side, binary, (data, count), (Vec::new(), None))
    }

    /// Like [`Cluster::start`], with a quota of 64 GiB instead of 8 GiB.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_large(
        side: Side,
        binary: &Path,
        data: &Path,
        count: usize,
    ) -> Result<Cluster, String> {
        let flags = vec![format!("--quota-backend-bytes={}", 64_u64 << 30)];
        Cluster::start_with(side, binary, (data, count), (flags, None))
    }

    /// Like [`Cluster::start`], with further flags, and over TLS if there are certificates.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_with(
        side: Side,
        binary: &Path,
        (data, count): (&Path, usize),
        (mut flags, tls): (Vec<String>, Option<Tls>),
    ) -> Result<Cluster, String> {
        flags.extend(tls.iter().flat_map(Tls::flags));
        let mut cluster = Cluster::place(side, binary, (data, count), (flags, tls))?;
        cluster.restart()?;
        Ok(cluster)
    }

    /// Starts one member on the data that `restore` makes. `restore` gets the flags that name the
    /// member and its cluster.
    ///
    /// # Errors
    /// As [`Cluster::start`], and those of `restore`.
    pub fn restored(
        side: Side,
        binary: &Path,
        (data, flags): (&Path, Vec<String>),
        restore: &dyn Fn(&[String]) -> Result<(), String>,
    ) -> Result<Cluster, String> {
        let mut cluster = Cluster::place(side, binary, (data, 1), (flags, None))?;
        let member = &cluster.members[0];
        let (name, peer) = (member.name.clone(), format!("http://{}", member.peer));
        restore(&[
            format!("--data-dir={}", cluster.folder.join(&name).display()),
            format!("--initial-cluster={name}={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--name={name}"),
        ])?;
        cluster.restart()?;
        Ok(cluster)
    }

    /// Like [`Cluster::start`], with TLS for clients and between members. All show a certificate.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_secure(
        side: Side,
        binary: &Path,
        (data, count): (&Path, usize),
        tls: Tls,
    ) -> Result<Cluster, String> {
        Cluster::start_with(side, binary, (data, count), (Vec::new(), Some(tls)))
    }

    /// Chooses folders and addresses. Nothing runs yet.
    fn place(
        side: Side,
        binary: &Path,
        (data, count): (&Path, usize),
        (flags, tls): (Vec<String>, Option<Tls>),
    ) -> Result<Cluster, String> {
        let folder = data.join(side.name());
        if folder.exists() {
            fs::remove_dir_all(&folder).map_err(|error| in_file(&folder, &error))?;
        }
        fs::create_dir_all(&folder).map_err(|error| in_file(&folder, &error))?;
        let addresses = free_addresses(2 * count)?;
        let members = addresses.chunks(2).enumerate().map(|(nth, pair)| Member {
            name: format!("m{}", nth + 1),
            client: pair[0],
            peer: pair[1],
            child: None,
        });
        Ok(Cluster {
            side,
            binary: binary.to_owned(),
            folder,
            members: members.collect(),
            flags,
            tls,
            endpoints: Vec::new(),
        })
    }

    /// Starts the processes that do not run, on the existing data. Returns the time from the first
    /// start until each server has answered a linearizable read.
    ///
    /// # Errors
    /// A binary that does not start, or servers that do not answer.
    pub fn restart(&mut self) -> Result<Duration, String> {
        let begun = Instant::now();
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let peer = |member: &Member| format!("{}={scheme}://{}", member.name, member.peer);
        let peers = self.members.iter().map(peer).collect::<Vec<_>>().join(",");
        for member in self.members.iter_mut().filter(|member| member.child.is_none()) {
            member.child =
                Some(spawn((&self.binary, &self.folder), (&*member, scheme), &peers, &self.flags)?);
        }
        for member in &self.members {
            let ready = loadgen::wait_ready(member.client, self.tls.as_ref(), READY);
            ready.map_err(|what| format!("{} {}: {what}", self.side.name(), member.name))?;
        }
        let took = begun.elapsed();
        self.check_alive()?;
        self.find_leader()?;
        Ok(took)
    }

    /// Clients' addresses, the leader's first.
    pub fn endpoints(&self) -> &[SocketAddr] {
        &self.endpoints
    }

    /// The certificates for clients. `None`: no TLS.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// The folder with the data.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The servers' processes.
    pub fn pids(&self) -> Vec<u32> {
        self.members.iter().filter_map(|member| Some(member.child.as_ref()?.id())).collect()
    }

    /// Checks that every server still runs.
    ///
    /// # Errors
    /// A server has ended. The text has its name, its exit status and its last message.
    pub fn check_alive(&mut self) -> Result<(), String> {
        for member in &mut self.members {
            let Some(child) = &mut member.child else { continue };
            if let Ok(Some(status)) = child.try_wait() {
                let (side, name) = (self.side.name(), &member.name);
                let words = last_words(&self.folder.join(format!("{name}.log")));
                return Err(format!("{side} {name} died: {status}; {words}"));
            }
        }
        Ok(())
    }

    /// Halts the processes with SIGSTOP, until [`Cluster::go_on`].
    ///
    /// # Errors
    /// A process that has ended.
    pub fn halt(&self) -> Result<(), String> {
        self.signal(Signal::STOP)
    }

    /// Lets halted processes go on.
    ///
    /// # Errors
    /// A process that has ended.
    pub fn go_on(&self) -> Result<(), String> {
        self.signal(Signal::CONT)
    }

    fn signal(&self, signal: Signal) -> Result<(), String> {
        self.members.iter().try_for_each(|member| member.signal(signal))
    }

    fn leader(&self) -> Option<usize> {
        let leader = self.endpoints.first()?;
        self.members.iter().position(|member| member.client == *leader)
    }

    /// Sends a signal to the member that led when [`Cluster::find_leader`] last looked.
    ///
    /// # Errors
    /// Its process has ended.
    pub fn signal_leader(&self, signal: Signal) -> Result<(), String> {
        let leader = self.leader().ok_or("no member leads")?;
        self.members[leader].signal(signal)
    }

    /// Waits until the process of that member has ended. [`Cluster::restart`] starts it again.
    ///
    /// # Errors
    /// It does not end.
    pub fn await_leader_end(&mut self) -> Result<(), String> {
        let leader = self.leader().ok_or("no member leads")?;
        self.members[leader].await_end()
    }

    /// Ends the processes with a signal. TERM lets them shut down, KILL does not.
    ///
    /// # Errors
    /// A process that does not end.
    pub fn stop(&mut self, signal: Signal) -> Result<(), String> {
        self.signal(signal)?;
        self.members.iter_mut().try_for_each(Member::await_end)
    }

    /// Puts the leader's address first.
    ///
    /// # Errors
    /// A member does not answer, or none leads.
    pub fn find_leader(&mut self) -> Result<(), String> {
        self.endpoints = self.members.iter().map(|member| member.client).collect();
        for nth in 0..self.endpoints.len() {
            let (member, leader) = loadgen::leader_of(self.endpoints[nth], self.tls.as_ref())?;
            if member == leader {
                self.endpoints.rotate_left(nth);
                return Ok(());
            }
        }
        Err(format!("no member of {} says that it leads", self.side.name()))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.members.iter_mut().filter_map(|member| member.child.as_mut()) {
            // Errors do not matter: the server may have ended by itself.
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = fs::remove_dir_all(&self.folder);
    }
}

fn spawn(
    (binary, folder): (&Path, &Path),
    (member, scheme): (&Member, &str),
    peers: &str,
    flags: &[String],
) -> Result<Child, String> {
    let url = |address: SocketAddr| format!("{scheme}://{address}");
    let (client, peer) = (url(member.client), url(member.peer));
    let log = folder.join(format!("{}.log", member.name));
    let log = OpenOptions::new().create(true).append(true).open(&log);
    let log: File = log.map_err(|error| in_file(folder, &error))?;
    Command::new(binary)
        .arg("--data-dir")
        .arg(folder.join(&member.name))
        .args(["--name", &member.name, "--log-level", "error"])
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster", peers])
        .args(["--quota-backend-bytes", "8589934592"])
        .args(flags)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log)
        .spawn()
        .map_err(|error| in_file(binary, &error))
}

/// Addresses with free ports.
fn free_addresses(count: usize) -> Result<Vec<SocketAddr>, String> {
    let free = |_| TcpListener::bind("127.0.0.1:0");
    // All ports are open at the same time, so no two addresses are the same.
    let held: Result<Vec<_>, _> = (0..count).map(free).collect();
    let held = held.map_err(|error| format!("no free port: {error}"))?;
    let addresses: Result<Vec<_>, _> = held.iter().map(TcpListener::local_addr).collect();
    addresses.map_err(|error| format!("no free port: {error}"))
}

fn last_words(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    match text.lines().rev().find(|line| !line.trim().is_empty()) {
        Some(line) => format!("its last words: {}", line.chars().take(300).collect::<String>()),
        None => "it said nothing".to_owned(),
    }
}

fn in_file(path: &Path, error: &std::io::Error) -> String {
    format!("{}: {error}", path.display())
}
