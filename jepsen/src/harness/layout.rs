//! The names, ports, directories, log files and flags of a cluster's members. Nothing runs here.
//!
//! A member is named by its index `at`. Member 0 is called `m1`. It has the data directory
//! `<dir>/m1` and the log file `<dir>/m1.log`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::{fs, io};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

impl Scheme {
    pub fn url(self, port: u16) -> String {
        match self {
            Scheme::Http => format!("http://127.0.0.1:{port}"),
            Scheme::Https => format!("https://127.0.0.1:{port}"),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Layout {
    pub binary: PathBuf,
    /// The directory for the data directory and the log file of each member.
    pub dir: PathBuf,
    /// The client port and the peer port of each member.
    pub ports: Vec<(u16, u16)>,
    /// Extra flags for every member.
    pub flags: Vec<String>,
}

impl Layout {
    /// Describes a cluster of `members` members on free ports of this machine.
    ///
    /// # Errors
    /// The directory cannot be created, or no port is free.
    pub fn local(binary: &Path, dir: &Path, members: usize) -> io::Result<Layout> {
        fs::create_dir_all(dir)?;
        let ports = free_ports(members)?;
        let (binary, dir) = (fs::canonicalize(binary)?, fs::canonicalize(dir)?);
        Ok(Layout { binary, dir, ports, flags: Vec::new() })
    }

    pub fn name(&self, at: usize) -> String {
        format!("m{}", at + 1)
    }

    pub fn data_dir(&self, at: usize) -> PathBuf {
        self.dir.join(self.name(at))
    }

    /// The folder `member`. It has `wal` and `data`, unless the member has taken over etcd's data.
    pub fn member_dir(&self, at: usize) -> PathBuf {
        self.data_dir(at).join("member")
    }

    pub fn log(&self, at: usize) -> PathBuf {
        self.dir.join(format!("{}.log", self.name(at)))
    }

    pub fn client_address(&self, at: usize) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.ports[at].0).into()
    }

    /// The client URL of a member without TLS.
    pub fn client_url(&self, at: usize) -> String {
        Scheme::Http.url(self.ports[at].0)
    }

    /// The arguments of a member without TLS.
    pub fn arguments(&self, at: usize) -> Vec<String> {
        self.arguments_with(Scheme::Http, at)
    }

    pub(super) fn arguments_with(&self, scheme: Scheme, at: usize) -> Vec<String> {
        let (client, peer) = (scheme.url(self.ports[at].0), scheme.url(self.ports[at].1));
        let mut arguments = self.identity(scheme, at);
        arguments.extend(words([
            ("--listen-client-urls", client.clone()),
            ("--advertise-client-urls", client),
            ("--listen-peer-urls", peer),
            ("--initial-cluster-state", "new".to_owned()),
        ]));
        arguments.extend_from_slice(&self.flags);
        arguments
    }

    pub(super) fn identity(&self, scheme: Scheme, at: usize) -> Vec<String> {
        let all: Vec<usize> = (0..self.ports.len()).collect();
        words([
            ("--name", self.name(at)),
            ("--data-dir", self.data_dir(at).display().to_string()),
            ("--initial-advertise-peer-urls", scheme.url(self.ports[at].1)),
            ("--initial-cluster", self.initial_cluster(scheme, &all)),
            ("--initial-cluster-token", "kill".to_owned()),
        ])
    }

    pub(super) fn initial_cluster(&self, scheme: Scheme, members: &[usize]) -> String {
        let entry = |&at: &usize| format!("{}={}", self.name(at), scheme.url(self.ports[at].1));
        members.iter().map(entry).collect::<Vec<_>>().join(",")
    }

    /// The whole log of a member. It is empty before the member's first start.
    pub fn log_text(&self, at: usize) -> String {
        String::from_utf8_lossy(&fs::read(self.log(at)).unwrap_or_default()).into_owned()
    }

    /// The messages of a member's panics. A long backtrace may push them out of the log's last lines.
    pub fn panics(&self, at: usize) -> String {
        let text = self.log_text(at);
        let lines: Vec<&str> = text.lines().collect();
        let panics = lines.windows(2).filter(|pair| pair[0].contains("panicked"));
        panics.map(|pair| format!("{}\n{}\n", pair[0], pair[1])).collect()
    }

    pub fn last_lines(&self, at: usize, count: usize) -> String {
        let text = self.log_text(at);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }
}

fn words<const N: usize>(flags: [(&str, String); N]) -> Vec<String> {
    flags.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect()
}

pub(super) fn free_ports(members: usize) -> io::Result<Vec<(u16, u16)>> {
    (0..members).map(|_| Ok((free_port()?, free_port()?))).collect()
}

/// Finds a free port below the kernel's ephemeral range. Within that range, an outgoing connection
/// could take the port while its member is down.
pub fn free_port() -> io::Result<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 20_000;
    let start = std::process::id().wrapping_mul(97) % COUNT;
    for _ in 0..COUNT {
        let next = u32::from(NEXT.fetch_add(1, Ordering::Relaxed));
        let port = (FIRST + (start + next) % COUNT) as u16;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return Ok(port);
        }
    }
    Err(io::Error::new(io::ErrorKind::AddrInUse, "no port from 10000 to 29999 is free"))
}
