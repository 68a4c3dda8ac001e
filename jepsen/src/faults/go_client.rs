//! Runs etcd's Go client with all endpoints during an episode of faults, and counts what the client
//! notices. The program is `jepsen/clients/go/endpoints`.
//!
//! Each episode gets a new process, so that its watches begin evenly spread over the members. The counts
//! never fail a round: a killed member fails calls with any server.
//!
//! Worked example: a member with a full disk keeps its clients. A third of the watches then stay silent.

use std::io::{BufRead, BufReader};
use std::ops::AddAssign;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

/// Faults last this much longer with the Go client, which needs two seconds to detect a silent watch.
pub(super) const LONGER: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub calls: u64,
    pub failed: u64,
    pub watches: u64,
    pub silent: u64,
}

/// A running client. It ends when its standard input is closed, so also when this process is killed.
pub(super) struct GoClient {
    child: Child,
    lines: BufReader<ChildStdout>,
}

/// The command that builds the program in a folder, and the path of the result.
pub(super) fn build_in(folder: &Path) -> (Command, PathBuf) {
    let (mut go, program) = (Command::new("go"), folder.join("go-client"));
    go.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/clients/go"));
    go.args(["build", "-buildvcs=false", "-o"]).arg(&program).arg("./endpoints");
    (go, program)
}

impl GoClient {
    /// Returns when the client has watches on all members. `tls` is the folder of the certificates.
    pub fn start(program: &Path, urls: &[String], tls: &Path) -> Result<GoClient, String> {
        let mut command = Command::new(program);
        // Without this variable, the client library logs each failed call.
        command.args(urls).env("ETCD_CLIENT_DEBUG", "fatal");
        for (name, file) in [("CACERT", "ca.crt"), ("CERT", "own.crt"), ("KEY", "own.key")] {
            command.env(format!("ETCDCTL_{name}"), tls.join(file));
        }
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|cause| format!("the Go client does not start: {cause}"))?;
        let lines = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut client = GoClient { child, lines };
        match client.line().trim() {
            "ready" => Ok(client),
            _ => Err("the Go client has not reached all members".to_owned()),
        }
    }

    pub fn finish(mut self) -> Result<Counts, String> {
        drop(self.child.stdin.take());
        let line = self.line();
        Counts::parse(&line).ok_or_else(|| format!("the Go client has ended with {line:?}"))
    }

    /// Reads a line from the client; empty if it has ended. The client has a timeout for each of
    /// its steps.
    fn line(&mut self) -> String {
        let mut line = String::new();
        drop(self.lines.read_line(&mut line));
        line
    }
}

impl Drop for GoClient {
    fn drop(&mut self) {
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

impl Counts {
    /// Parses the client's counts. Also `None` if the client has measured nothing.
    fn parse(line: &str) -> Option<Counts> {
        let numbers: Option<Vec<u64>> = line.split_whitespace().map(|it| it.parse().ok()).collect();
        let [calls, failed, watches, silent] = numbers?[..] else { return None };
        (calls > 0 && watches > 0).then_some(Counts { calls, failed, watches, silent })
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.calls += other.calls;
        self.failed += other.failed;
        self.watches += other.watches;
        self.silent += other.silent;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_has_measured_nothing_gives_no_counts() {
        let counts = Counts { calls: 36, failed: 8, watches: 12, silent: 5 };
        assert_eq!(Counts::parse("36 8 12 5\n"), Some(counts));
        for line in ["", "ready", "0 0 12 0", "36 0 0 0", "36 8 12", "36 8 12 5 1"] {
            assert_eq!(Counts::parse(line), None, "{line}");
        }
    }
}
