//! Runs stock clients with all endpoints during an episode of faults, and counts what they notice. The
//! programs are called `endpoints`, and lie in `jepsen/clients`.
//!
//! A program prints `ready`, and then begins a call every 50 ms until its standard input ends. Its last line
//! has the numbers of calls and of failed calls. The one in Go adds those of its watches and silent watches.
//!
//! Each episode gets new processes, so that the watches begin evenly spread over the members. The counts
//! never fail a round: a killed member fails calls with any server.
//!
//! Worked example: a member with a full disk keeps its clients. A third of the watches then stay silent.

use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::ops::AddAssign;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use clap::ValueEnum;

use super::kinds::name;
use super::programs::output;

/// Faults last this much longer with stock clients, which need two seconds to detect a silent watch.
pub(super) const LONGER: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Language {
    Go,
    Java,
    Node,
    Python,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub calls: u64,
    pub failed: u64,
    pub watches: u64,
    pub silent: u64,
}

/// A running client. It ends when its standard input is closed, so also when this process is killed.
pub(super) struct StockClient {
    language: Language,
    child: Child,
    lines: BufReader<ChildStdout>,
}

impl Language {
    /// Builds the client in `folder`, which must be absolute. Returns the words of its command.
    pub(super) fn build(self, folder: &Path) -> Result<Vec<OsString>, String> {
        let home = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(name(&self));
        let built = folder.join(name(&self));
        let script = match self {
            Language::Go => r#"go build -buildvcs=false -o "$0" ./endpoints"#,
            Language::Java => {
                r#"mvn -q -B dependency:copy-dependencies -DoutputDirectory="$0" >&2 &&
                   javac -proc:none -cp "$0/*" -d "$0" Endpoints.java"#
            }
            Language::Node => "npm ci --ignore-scripts --no-audit --no-fund",
            Language::Python => {
                r#"python3 -m venv "$0" && "$0/bin/pip" install -r requirements.txt"#
            }
        };
        output(Command::new("sh").current_dir(&home).args(["-c", script]).arg(&built))?;
        Ok(match self {
            Language::Go => vec![built.into()],
            Language::Java => {
                let classes = format!("{0}:{0}/*", built.display());
                ["java", "-XX:TieredStopAtLevel=1", "-cp", &classes, "Endpoints"]
                    .map(Into::into)
                    .into()
            }
            Language::Node => vec!["node".into(), home.join("endpoints.js").into()],
            Language::Python => {
                vec![built.join("bin/python").into(), home.join("endpoints.py").into()]
            }
        })
    }
}

impl StockClient {
    /// Returns when the client works. `tls` is the folder of the certificates.
    pub(super) fn start(
        (language, words): (Language, &[OsString]),
        urls: &[String],
        tls: &Path,
    ) -> Result<StockClient, String> {
        let mut command = Command::new(&words[0]);
        // Without this variable, the library in Go logs each failed call.
        command.args(&words[1..]).args(urls).env("ETCD_CLIENT_DEBUG", "fatal");
        for (name, file) in [("CACERT", "ca.crt"), ("CERT", "own.crt"), ("KEY", "own.key")] {
            command.env(format!("ETCDCTL_{name}"), tls.join(file));
        }
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child =
            child.map_err(|cause| format!("the {language:?} client does not start: {cause}"))?;
        let lines = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut client = StockClient { language, child, lines };
        match client.line().trim() {
            "ready" => Ok(client),
            _ => Err(format!("the {language:?} client has not reached the cluster")),
        }
    }

    /// Lets the client begin no further call.
    pub(super) fn stop(&mut self) {
        drop(self.child.stdin.take());
    }

    pub(super) fn finish(mut self) -> Result<(Language, Counts), String> {
        let (line, language) = (self.line(), self.language);
        let counts = Counts::parse(&line);
        Ok((language, counts.ok_or(format!("the {language:?} client has ended with {line:?}"))?))
    }

    /// Reads a line from the client; empty if it has ended. The client has a timeout for each of
    /// its steps.
    fn line(&mut self) -> String {
        let mut line = String::new();
        drop(self.lines.read_line(&mut line));
        line
    }
}

impl Drop for StockClient {
    fn drop(&mut self) {
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

impl Counts {
    /// Parses the client's counts. Also `None` if the client has measured nothing.
    fn parse(line: &str) -> Option<Counts> {
        let numbers: Option<Vec<u64>> = line.split_whitespace().map(|it| it.parse().ok()).collect();
        match numbers?[..] {
            [calls @ (1..), failed] => Some(Counts { calls, failed, ..Counts::default() }),
            [calls @ (1..), failed, watches @ (1..), silent] => {
                Some(Counts { calls, failed, watches, silent })
            }
            _ => None,
        }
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
