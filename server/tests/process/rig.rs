//! Starts a member of the built binary in a directory of its own, and has the helpers that most
//! tests use.
//!
//! Members have further edges, as on every machine with more than two cores, unless a test gives
//! other flags. A [`Server`] keeps a connection to its first edge open, so that a test's first
//! connection goes to another thread.
//!
//! Worked example: `Server::start("puts", &[]).await` makes an empty directory, starts a member on
//! free ports, and waits until it answers. Dropping the server ends the process. It also removes
//! the directory, unless the test has failed.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_jepsen::client;
use holdfast_jepsen::member::{Layout, Member};
use pb::KvClient;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::proto::etcdserverpb as pb;

/// The longest wait for a member, on a machine that is busy with other tests.
const START_MAX: Duration = Duration::from_secs(30);

/// A directory that is removed when it is dropped, unless the test has failed.
pub struct Scratch(pub PathBuf);

impl Scratch {
    pub fn new(name: &str) -> Scratch {
        let name = format!("holdfast-test-{name}-{}", std::process::id());
        let path = data_folder().join(name);
        drop(std::fs::remove_dir_all(&path));
        std::fs::create_dir_all(&path).expect("the target folder can be written");
        Scratch(path)
    }
}

/// The folder for data of members. It is in memory if there is enough, because the tests would
/// otherwise wait for the disk most of the time.
fn data_folder() -> &'static Path {
    const ROOM: u64 = 8 << 30;
    let memory = Path::new("/dev/shm");
    let stat = rustix::fs::statvfs(memory);
    match stat.is_ok_and(|stat| stat.f_bavail.saturating_mul(stat.f_frsize) >= ROOM) {
        true => memory,
        false => Path::new(env!("CARGO_TARGET_TMPDIR")),
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            drop(std::fs::remove_dir_all(&self.0));
        }
    }
}

/// The path of the binary under test.
pub fn binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_holdfast"))
}

/// The layout of a cluster whose members have two further edges.
pub fn layout_of(scratch: &Scratch, members: usize) -> Layout {
    let mut layout = Layout::local(binary(), &scratch.0, members).expect("ports are free");
    layout.flags.push("--experimental-edge-threads=2".to_owned());
    layout
}

/// Runs a command. Returns whether it succeeded, and its output in both streams.
pub fn run(tool: &str, args: &[&str]) -> (bool, String) {
    let output = Command::new(binary()).arg(tool).args(args).output().expect("the binary runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

/// Runs `holdfast util`, which must succeed.
pub fn util(args: &[&str]) -> String {
    let (succeeded, text) = run("util", args);
    assert!(succeeded, "{args:?}: {text}");
    text
}

/// Runs `holdfast ctl` on a member. It must succeed.
pub fn ctl(server: &Server, args: &[&str]) -> String {
    let url = server.layout.client_url(0);
    let (succeeded, text) = run("ctl", &[&["--endpoints", &url], args].concat());
    assert!(succeeded, "{args:?}: {text}");
    text
}

/// A member and its directory.
pub struct Server {
    pub layout: Layout,
    pub member: Option<Member>,
    /// The member's first connection.
    occupant: Option<Channel>,
    _scratch: Scratch,
}

impl Server {
    pub async fn start(name: &str, flags: &[&str]) -> Server {
        let mut server = Server::prepare(name, flags);
        server.restart().await;
        server
    }

    /// The layout of a member that has not been started.
    pub fn prepare(name: &str, flags: &[&str]) -> Server {
        let scratch = Scratch::new(name);
        let mut layout = layout_of(&scratch, 1);
        layout.flags.extend(flags.iter().map(|flag| flag.to_string()));
        Server { layout, member: None, occupant: None, _scratch: scratch }
    }

    /// Starts the member again, and waits until it answers.
    pub async fn restart(&mut self) {
        self.member = None;
        self.member = Some(Member::start(&self.layout, 0).expect("the binary runs"));
        self.answers().await;
    }

    /// Kills the member, as `kill -9` does.
    pub fn kill(&mut self) {
        self.member.take().expect("it runs").kill();
    }

    /// Asks the member to stop, and waits for its end. Its clients must be able to run meanwhile,
    /// because it waits for them.
    pub async fn stop(&mut self) {
        self.occupant = None;
        let mut member = self.member.take().expect("it runs");
        member.terminate();
        let start = Instant::now();
        while member.ended().is_none() {
            assert!(start.elapsed() < START_MAX, "it does not stop: {}", self.said());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Starts the member, which must refuse to start. Returns its log.
    pub fn refuses(&mut self) -> String {
        self.member = None;
        drop(std::fs::remove_file(self.layout.log(0)));
        let mut member = Member::start(&self.layout, 0).expect("the binary runs");
        let status = member.wait(START_MAX);
        let said = self.said();
        let status = status.unwrap_or_else(|| panic!("it goes on and on: {said}"));
        assert_eq!(status.code(), Some(1), "{said}");
        assert!(!said.contains("panicked"), "{said}");
        said
    }

    /// The member's log so far.
    pub fn said(&self) -> String {
        self.layout.last_lines(0, 10_000)
    }

    /// Waits until the log contains `text`, which may come later than the first answers. Returns
    /// the whole log.
    pub async fn says(&self, text: &str) -> String {
        says(&self.layout, 0, text).await
    }

    /// Waits for a log line that contains `text`, and returns it.
    pub async fn line(&self, text: &str) -> String {
        let said = self.says(text).await;
        said.lines().find(|line| line.contains(text)).unwrap_or_default().to_owned()
    }

    /// The paths of the log's segments, in the order of their names.
    pub fn segments(&self) -> Vec<PathBuf> {
        let folder = self.layout.member_dir(0).join("wal");
        let files = std::fs::read_dir(folder).expect("a member has a log");
        let mut files: Vec<PathBuf> = files.map(|file| file.expect("is read").path()).collect();
        files.retain(|file| file.extension().is_some_and(|extension| extension == "seg"));
        files.sort();
        files
    }

    pub async fn channel(&self) -> Channel {
        client::channel(&self.layout.client_url(0)).await.expect("it listens")
    }

    pub async fn kv(&self) -> KvClient {
        KvClient::new(self.channel().await)
    }

    /// Waits until the member answers.
    pub async fn answers(&mut self) {
        let start = Instant::now();
        loop {
            if let Ok(channel) = client::channel(&self.layout.client_url(0)).await {
                let mut kv = KvClient::new(channel.clone());
                if kv.range(get("ready")).await.is_ok() {
                    self.occupant = Some(channel);
                    return;
                }
            }
            let ended = self.member.as_mut().and_then(Member::ended);
            assert!(ended.is_none(), "it has ended: {ended:?}\n{}", self.said());
            assert!(start.elapsed() < START_MAX, "it does not answer\n{}", self.said());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// Waits until a member's log contains `text`. Returns the whole log.
pub async fn says(layout: &Layout, at: usize, text: &str) -> String {
    says_after(layout, at, 0, text).await
}

/// Waits until a member's log contains `text` after its first `seen` bytes. Returns the log after
/// them.
pub async fn says_after(layout: &Layout, at: usize, seen: usize, text: &str) -> String {
    let start = Instant::now();
    loop {
        let mut said = layout.last_lines(at, 10_000);
        said.drain(..seen);
        if said.contains(text) {
            return said;
        }
        assert!(start.elapsed() < START_MAX, "it does not say {text:?}: {said}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Asserts that a text contains all these parts.
pub fn has_all(said: &str, parts: &[&str]) {
    for part in parts {
        assert!(said.contains(part), "no {part:?} in {said}");
    }
}

/// The response to an HTTP/1.1 GET, with headers and body.
pub fn http_get(port: u16, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    stream.set_read_timeout(Some(START_MAX)).expect("a timeout above 0");
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers and closes");
    answer
}

/// A put of two texts.
pub fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    }
}

/// A linearizable read of one key.
pub fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

/// A linearizable read from `from` up to, not including, `to`.
pub fn range(from: &str, to: &str) -> pb::RangeRequest {
    pb::RangeRequest { range_end: to.to_owned().into(), ..get(from) }
}

/// A removal of one key.
pub fn delete(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() }
}

/// Asserts the code and the message of a refusal.
pub fn refused<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, text: &str) {
    let status = result.expect_err("it is refused");
    assert_eq!((status.code(), status.message()), (code, text));
}
