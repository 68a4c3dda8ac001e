//! Starts members and clients as processes of the built binary, for the tests in this folder.
//!
//! Laws: 1. everything that is started here ends with its test; 2. a wait gives up after a minute,
//! and shows the output so far. This limit is for tests that hang, and says nothing about
//! performance.
//!
//! Worked example: `Cluster::start("watch", 3)` has three members that serve clients.
//! `cluster.ctl(&["get", "a"], "")` runs the client against all of them and waits for its end.

use std::ffi::OsStr;
use std::fmt::{self, Debug, Formatter};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::ffi::OsStrExt;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use holdfast_jepsen::harness::{self, Folder};
use rustix::process::{Pid, Signal, kill_process};

const PATIENCE: Duration = Duration::from_secs(60);

/// A cluster of the test harness, with methods that run `holdfast ctl` against it.
pub(crate) struct Cluster {
    pub members: harness::Cluster,
}

impl Cluster {
    /// Starts the members, and waits until each serves clients.
    pub(crate) fn start(name: &str, size: usize) -> Cluster {
        Cluster::start_with(name, size, &[])
    }

    /// Like `start`, with further flags. A later flag replaces an earlier one.
    pub(crate) fn start_with(name: &str, size: usize, flags: &[String]) -> Cluster {
        let members = harness::Cluster::in_folder(CLIENT[0].as_ref(), folder(name), size);
        let mut members = members.expect("ports are free");
        members.layout.flags = ["--bcrypt-cost=4", "--edge-threads=1"].map(String::from).to_vec();
        members.layout.flags.extend_from_slice(flags);
        members.start_missing().expect("the binary runs");
        let mut cluster = Cluster { members };
        let health = ["--endpoints", &cluster.endpoints_from(0), "endpoint", "health"];
        let is_healthy = || (ctl(&health, b"").code == 0).then_some(());
        cluster.members.blocking_wait_until(0, is_healthy).expect("they serve");
        cluster
    }

    /// All endpoints, beginning with that of member `first`.
    pub(crate) fn endpoints_from(&self, first: usize) -> String {
        let addresses = self.members.client_addresses(first).into_iter();
        addresses.map(|address| format!("http://{address}")).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn kill(&mut self, at: usize) {
        self.members.kill(at).expect("it runs");
    }

    /// Kills the only member, and starts it again with these further flags.
    pub(crate) fn restart(&mut self, flags: &[String]) {
        self.kill(0);
        self.members.layout.flags.extend_from_slice(flags);
        self.members.start(0).expect("the binary runs");
        self.wait_for_leader();
    }

    /// Waits until the remaining members can commit again.
    pub(crate) fn wait_for_leader(&self) {
        self.poll(&["get", "ready"], "a leader", |ended| ended.code == 0);
    }

    /// Runs the client repeatedly until it prints `expected`.
    pub(crate) fn until(&self, args: &[&str], expected: &str) {
        self.poll(args, expected, |ended| ended.out == expected.as_bytes());
    }

    fn poll(&self, args: &[&str], what: &str, is_wanted: impl Fn(&Ended) -> bool) {
        let start = Instant::now();
        while let Some(ended) = Some(self.ctl(args, "")).filter(|ended| !is_wanted(ended)) {
            assert!(start.elapsed() < PATIENCE, "{what:?} is expected: {ended:?}");
        }
    }

    /// Runs the client with all endpoints, the last member's first, and waits for its end.
    pub(crate) fn ctl(&self, args: &[&str], input: &str) -> Ended {
        let endpoints = self.endpoints_from(self.members.size() - 1);
        ctl(&[&["--endpoints", &endpoints], args].concat(), input.as_bytes())
    }

    /// Like `ctl`, with the words of a line, and without input.
    pub(crate) fn run(&self, line: &str) -> Ended {
        self.ctl(&Vec::from_iter(line.split(' ')), "")
    }

    /// Starts the client with all endpoints, beginning with that of member `at`.
    pub(crate) fn start_ctl(&self, at: usize, args: &[&str]) -> Running {
        Running::start(&[&["--endpoints", &self.endpoints_from(at)], args].concat())
    }
}

/// A new folder. It is removed when it is dropped, unless the test has failed.
pub(crate) fn folder(name: &str) -> Folder {
    let folder = Folder::within(env!("CARGO_TARGET_TMPDIR").as_ref(), &format!("ctl-{name}"));
    folder.expect("the target folder can be written")
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Ended {
    pub code: i32,
    pub out: Vec<u8>,
    pub err: String,
}

impl Ended {
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.out).expect("it said text")
    }
}

impl Debug for Ended {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let said = String::from_utf8_lossy(&self.out);
        write!(out, "code {}\nout: {said:?}\nerr: {:?}", self.code, self.err)
    }
}

fn command(program: &[&str], args: &[impl AsRef<[u8]>]) -> Command {
    let mut command = Command::new(program[0]);
    command.args(&program[1..]).args(args.iter().map(|arg| OsStr::from_bytes(arg.as_ref())));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

const CLIENT: [&str; 2] = [env!("CARGO_BIN_EXE_holdfast"), "ctl"];

/// The client's command. `timeout` ends it with code 124 after a minute.
const CLIENT_IN_TIME: [&str; 4] = ["timeout", "60", CLIENT[0], CLIENT[1]];

/// Runs the client with arguments of any bytes, and waits for its end.
pub(crate) fn ctl(args: &[impl AsRef<[u8]>], input: &[u8]) -> Ended {
    finish(command(&CLIENT_IN_TIME, args), input)
}

/// Runs the binary with the words of a line.
pub(crate) fn holdfast(line: &str) -> Ended {
    finish(command(&CLIENT_IN_TIME[..3], &Vec::from_iter(line.split(' '))), b"")
}

/// Like [`ctl`], with a variable in its environment.
pub(crate) fn ctl_with(variable: (&str, &[u8]), args: &[&str]) -> Ended {
    let mut command = command(&CLIENT_IN_TIME, args);
    command.env(variable.0, OsStr::from_bytes(variable.1));
    finish(command, b"")
}

/// Like [`ctl`], with these variables in place of all others that name or exclude an HTTP proxy.
pub(crate) fn ctl_with_proxy(variables: &[(&str, &str)], args: &[&str]) -> Ended {
    let mut command = command(&CLIENT_IN_TIME, args);
    for name in ["HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"] {
        command.env_remove(name);
    }
    command.envs(variables.iter().copied());
    finish(command, b"")
}

fn finish(mut command: Command, input: &[u8]) -> Ended {
    let mut child = command.spawn().expect("the binary runs");
    // Fails if the command reads no input and has ended already.
    let _ = child.stdin.take().expect("it was asked for").write_all(input);
    let output = child.wait_with_output().expect("it ends");
    let err = String::from_utf8_lossy(&output.stderr).into_owned();
    Ended { code: output.status.code().unwrap_or(-1), out: output.stdout, err }
}

/// A client that runs until it is told to end.
pub(crate) struct Running {
    child: Child,
    pub input: Option<ChildStdin>,
    lines: Receiver<String>,
    said: Vec<String>,
}

impl Running {
    pub(crate) fn start(args: &[&str]) -> Running {
        Running::of(&CLIENT, args)
    }

    /// Starts another program, which in turn starts the client.
    pub(crate) fn of(program: &[&str], args: &[&str]) -> Running {
        let mut child = command(program, args).spawn().expect("the binary runs");
        let out = BufReader::new(child.stdout.take().expect("it was asked for"));
        let (send, lines) = channel();
        let mut all = out.lines().map_while(Result::ok);
        std::thread::spawn(move || all.try_for_each(|line| send.send(line)));
        Running { input: child.stdin.take(), child, lines, said: Vec::new() }
    }

    /// The next line that the client prints.
    pub(crate) fn line(&mut self) -> String {
        let Ok(line) = self.lines.recv_timeout(PATIENCE) else {
            let _ = self.child.kill();
            let err = self.errors();
            panic!("nothing follows {:?}: {err}", self.said)
        };
        self.said.push(line.clone());
        line
    }

    /// The standard error of a client that has ended.
    fn errors(&mut self) -> String {
        let stderr = self.child.stderr.take().expect("it was asked for");
        std::io::read_to_string(stderr).expect("it said text")
    }

    pub(crate) fn lines(&mut self, count: usize) -> Vec<String> {
        (0..count).map(|_| self.line()).collect()
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("it can be waited for").is_some()
    }

    pub(crate) fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    pub(crate) fn signal(&self, signal: Signal) {
        // Fails only if the client has ended already.
        let _ = kill_process(Pid::from_child(&self.child), signal);
    }

    /// Waits for the client's end. Returns the rest of its output.
    pub(crate) fn end(mut self) -> Ended {
        drop(self.input.take());
        let start = Instant::now();
        let status = loop {
            if let Some(status) = self.child.try_wait().expect("it can be waited for") {
                break status;
            }
            assert!(start.elapsed() < PATIENCE, "it does not end after {:?}", self.said);
            std::thread::sleep(Duration::from_millis(5));
        };
        let err = self.errors();
        let out = self.lines.iter().map(|line| line + "\n").collect::<String>().into_bytes();
        Ended { code: status.code().unwrap_or(-1), out, err }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Both calls fail only if the client has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
