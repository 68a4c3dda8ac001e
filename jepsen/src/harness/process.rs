//! Starts, kills, pauses and continues the members of a cluster as real processes, and keeps their
//! logs.
//!
//! Not handled here: clients and checks. Only [`Layout::arguments`] makes command lines.
//!
//! Laws:
//! 1. No process outlives its [`Member`]. [`kill_all`] is for panics, after which nothing is
//!    dropped.
//! 2. A member keeps its directory, its ports and its log file when it is started again.
//! 3. The output of a member is appended to `<dir>/<name>.log` at once.
//!
//! Worked example: `Layout::local(binary, dir, 3)` describes three members on free ports.
//! `Member::start(&layout, 0)` starts the first, and `kill()` ends it like `kill -9`. Another
//! `Member::start(&layout, 0)` starts it again with the same directory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// The directories, ports and flags of a cluster's members.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The program.
    pub binary: PathBuf,
    /// The directory for the data directory and the log file of each member.
    pub dir: PathBuf,
    /// The client port and the peer port of each member.
    pub ports: Vec<(u16, u16)>,
    /// More flags, for every member.
    pub flags: Vec<String>,
}

impl Layout {
    /// Describes a cluster of `members` members on free ports of this machine.
    ///
    /// # Errors
    /// The directory cannot be created, or no port is free.
    pub fn local(binary: &Path, dir: &Path, members: usize) -> io::Result<Layout> {
        fs::create_dir_all(dir)?;
        let ports = (0..members).map(|_| Ok((free_port()?, free_port()?)));
        let ports = ports.collect::<io::Result<Vec<_>>>()?;
        let (binary, dir) = (fs::canonicalize(binary)?, fs::canonicalize(dir)?);
        Ok(Layout { binary, dir, ports, flags: Vec::new() })
    }

    /// The name of a member.
    pub fn name(&self, at: usize) -> String {
        format!("m{}", at + 1)
    }

    /// The data directory of a member.
    pub fn data_dir(&self, at: usize) -> PathBuf {
        self.dir.join(self.name(at))
    }

    /// The folder with a member's `wal` and `data`, unless it has taken over the data of etcd.
    pub fn member_dir(&self, at: usize) -> PathBuf {
        self.data_dir(at).join("member")
    }

    /// The path of a member's log file.
    pub fn log(&self, at: usize) -> PathBuf {
        self.dir.join(format!("{}.log", self.name(at)))
    }

    /// The client URL of a member.
    pub fn client_url(&self, at: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports[at].0)
    }

    fn peer_url(&self, at: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports[at].1)
    }

    /// The command line of a member.
    pub fn arguments(&self, at: usize) -> Vec<String> {
        let members = 0..self.ports.len();
        let cluster = members.map(|at| format!("{}={}", self.name(at), self.peer_url(at)));
        let cluster = cluster.collect::<Vec<_>>().join(",");
        let flags = [
            ("--name", self.name(at)),
            ("--data-dir", self.data_dir(at).display().to_string()),
            ("--listen-client-urls", self.client_url(at)),
            ("--advertise-client-urls", self.client_url(at)),
            ("--listen-peer-urls", self.peer_url(at)),
            ("--initial-advertise-peer-urls", self.peer_url(at)),
            ("--initial-cluster", cluster),
            ("--initial-cluster-state", "new".to_owned()),
            ("--initial-cluster-token", "kill".to_owned()),
        ];
        let flags = flags.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
        flags.chain(self.flags.iter().cloned()).collect()
    }

    /// The messages of a member's panics. Their backtraces may be longer than the last lines.
    pub fn panics(&self, at: usize) -> String {
        let text = fs::read(self.log(at)).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        let panics = lines.windows(2).filter(|pair| pair[0].contains("panicked"));
        panics.map(|pair| format!("{}\n{}\n", pair[0], pair[1])).collect()
    }

    /// The last lines of a member's log.
    pub fn last_lines(&self, at: usize, count: usize) -> String {
        let text = fs::read(self.log(at)).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }
}

/// A running member.
pub struct Member {
    child: Child,
    pid: Pid,
}

impl Member {
    /// Starts a member. Does not wait until it serves clients.
    ///
    /// # Errors
    /// The program cannot be started, or its log file cannot be written.
    pub fn start(layout: &Layout, at: usize) -> io::Result<Member> {
        Member::start_as(layout, at, Command::new(&layout.binary).args(layout.arguments(at)))
    }

    /// Like [`Member::start`], with another command.
    ///
    /// # Errors
    /// As for [`Member::start`].
    pub fn start_as(layout: &Layout, at: usize, command: &mut Command) -> io::Result<Member> {
        let log = File::options().create(true).append(true).open(layout.log(at))?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.current_dir(&layout.dir).spawn()?;
        let pid = Pid::from_child(&child);
        running().insert(pid.as_raw_nonzero().get());
        Ok(Member { child, pid })
    }

    /// The id of the process.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process like `kill -9`, and waits until it has ended.
    pub fn kill(mut self) {
        self.end();
    }

    /// Kills the process, and does not wait.
    pub fn signal_kill(&self) {
        self.signal(Signal::KILL);
    }

    /// Asks the process to end.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Stops the process until [`Member::resume`].
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Continues a stopped process.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// The exit status, if the process has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        // An error would mean that other code has waited for the child. There is no such code.
        self.child.try_wait().ok().flatten()
    }

    /// Waits at most `patience` for the end of the process.
    pub fn wait(&mut self, patience: Duration) -> Option<ExitStatus> {
        let start = Instant::now();
        while start.elapsed() < patience {
            if let Some(status) = self.ended() {
                return Some(status);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        None
    }

    fn signal(&self, signal: Signal) {
        // An error means that the process has already ended. The caller finds out with `ended`.
        let _ = kill_process(self.pid, signal);
    }

    fn end(&mut self) {
        // Both calls fail only if the child has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
        running().remove(&self.pid.as_raw_nonzero().get());
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.end();
    }
}

/// Kills all members that this process has started. A panic hook calls this, because an abort drops
/// nothing.
pub fn kill_all() {
    for pid in std::mem::take(&mut *running()) {
        if let Some(pid) = Pid::from_raw(pid) {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

fn running() -> std::sync::MutexGuard<'static, BTreeSet<i32>> {
    static RUNNING: Mutex<BTreeSet<i32>> = Mutex::new(BTreeSet::new());
    RUNNING.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Finds a free port. It lies below the ports that the kernel uses for outgoing connections,
/// because such a connection could take the port while its member is down.
fn free_port() -> io::Result<u16> {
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
