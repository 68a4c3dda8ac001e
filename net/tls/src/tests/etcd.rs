//! Asks real etcd and etcdctl for their verdicts, if `TEST_ETCD_FOLDER` names their folder.
//!
//! Law: a verdict is never taken from a timeout. A program that does not answer fails the test.
//!
//! Worked example: [`Etcd::start`] runs a member with the files `a.crt`, `a.key` and `ca.crt`.
//! [`Member::accepts`] then asks it for `/version` with a client's certificate.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_jepsen::harness::{Process, free_port};
use rustls::{ClientConnection, ServerConnection};

const PATIENCE: Duration = Duration::from_secs(60);

pub(super) struct Etcd<'a> {
    programs: PathBuf,
    folder: &'a Path,
}

pub(super) struct Member {
    _process: Process,
    port: u16,
}

impl Etcd<'_> {
    pub(super) fn given(folder: &Path) -> Option<Etcd<'_>> {
        Some(Etcd { programs: std::env::var_os("TEST_ETCD_FOLDER")?.into(), folder })
    }

    fn run(&self, program: &str, arguments: &str) -> Process {
        let mut command = Command::new(self.programs.join(program));
        command.args(arguments.split(' ')).current_dir(self.folder).env_clear();
        Process::spawn(&mut command, &self.folder.join("log")).expect("the program is there")
    }

    /// `None` if etcd ends instead of serving.
    pub(super) fn start(&self) -> Option<Member> {
        let [port, peer_port] = [(); 2].map(|()| free_port().expect("a port is free"));
        let url = format!("https://127.0.0.1:{port}");
        let arguments = format!(
            "--listen-client-urls={url} --advertise-client-urls={url} \
             --listen-peer-urls=http://127.0.0.1:{peer_port} \
             --cert-file=a.crt --key-file=a.key --trusted-ca-file=ca.crt"
        );
        let log = self.folder.join("log");
        std::fs::write(&log, "").expect("the folder can be written");
        let mut process = self.run("etcd", &arguments);
        let serves = wait(|| {
            let log = std::fs::read_to_string(&log).unwrap_or_default();
            let serves = log.contains("serving client traffic securely").then_some(true);
            serves.or(process.ended().map(|_| false))
        });
        serves.then_some(Member { _process: process, port })
    }

    /// Whether etcdctl finishes a handshake with this server. etcdctl uses the name of a unix
    /// socket as the host name, so no name server is needed.
    pub(crate) fn ctl_accepts(
        &self,
        mut server: ServerConnection,
        host: &str,
        trusted: &str,
    ) -> bool {
        let path = self.folder.join(format!("{host}:1"));
        let listener = UnixListener::bind(&path).expect("the name is free");
        listener.set_nonblocking(true).expect("it is a socket");
        let _ctl =
            self.run("etcdctl", &format!("--endpoints=unixs://{host}:1 --cacert={trusted} get k"));
        let (mut stream, _) = wait(|| listener.accept().ok());
        std::fs::remove_file(path).expect("it was made");
        stream.set_read_timeout(Some(PATIENCE)).expect("it is a socket");
        verdict(server.complete_io(&mut stream).map(drop))
    }
}

impl Member {
    pub(super) fn accepts(&self, mut client: ClientConnection) -> bool {
        let mut socket = TcpStream::connect(("127.0.0.1", self.port)).expect("the member listens");
        socket.set_read_timeout(Some(PATIENCE)).expect("it is a socket");
        let mut stream = rustls::Stream::new(&mut client, &mut socket);
        let sent = stream.write_all(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n");
        verdict(sent.and_then(|()| stream.read_exact(&mut [0; 8])))
    }
}

fn verdict(result: std::io::Result<()>) -> bool {
    let is_late = |kind| matches!(kind, ErrorKind::WouldBlock | ErrorKind::TimedOut);
    assert!(!result.as_ref().is_err_and(|error| is_late(error.kind())), "etcd does not answer");
    result.is_ok()
}

fn wait<T>(mut look: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < end, "etcd neither serves nor ends");
        std::thread::sleep(Duration::from_millis(5));
    }
}
