//! The flags of `holdfast-jepsen faults`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Parser, ValueEnum, value_parser};

use super::kinds::{Fault, KILL_CYCLE, Placement, Workload, given_or_all, name, names};

/// The options of a run.
#[derive(Clone, Debug, Parser)]
#[command(about = None, args_override_self = true)]
#[non_exhaustive]
pub struct Options {
    /// The program holdfast, or a real etcd. By default, the workspace's program is built.
    #[arg(long, value_name = "PATH")]
    pub binary: Option<PathBuf>,
    /// The program from which a rolling upgrade begins.
    #[arg(long, value_name = "PATH")]
    pub earlier_binary: Option<PathBuf>,
    /// Builds the program of this commit, and begins rolling upgrades from it.
    #[arg(long, value_name = "COMMIT", conflicts_with = "earlier_binary")]
    pub earlier_commit: Option<String>,
    /// An upgrade does not go back. Use this if the earlier program cannot read the present files.
    #[arg(long)]
    pub one_way: bool,
    /// The sizes of cluster that rounds choose from. Sizes below 3 need --kills.
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "3,5")]
    #[arg(value_parser = value_parser!(u8).range(1..=9))]
    pub members: Vec<u8>,
    /// The faults that rounds choose from; by default all.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub faults: Vec<Fault>,
    /// Injects only one kind of fault in each round, so that the table shows the cost of each kind.
    #[arg(long)]
    pub alone: bool,
    /// Each round kills members this many times in quick succession, under the workload `ledger`.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    #[arg(conflicts_with_all = ["faults", "alone", "workloads", "seconds", "stock_clients"])]
    pub kills: Option<u32>,
    /// The workloads that rounds choose from; by default all but `ledger`.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub workloads: Vec<Workload>,
    /// The possible locations of a member's log; by default all.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub placements: Vec<Placement>,
    /// Runs these stock clients against all endpoints, and counts their failed calls. Faults then last
    /// four seconds longer. A client whose language is not installed is skipped.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub stock_clients: Vec<super::Language>,
    /// Whether clients and members use TLS.
    #[arg(long, default_value = "mixed")]
    pub tls: TlsUse,
    /// How the members are connected. Rounds with delay or loss always use the proxy.
    #[arg(long, default_value = "auto")]
    pub network: Network,
    /// No round begins after this time. The default is 10, unless --rounds is given.
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    pub minutes: Option<u32>,
    /// The largest number of rounds.
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    pub rounds: Option<u32>,
    /// The seconds for which a round injects faults. It goes on until it has tried each of its faults.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..=600))]
    pub seconds: u32,
    /// The seed of the first round; by default the id of this process. Later rounds count up.
    #[arg(long)]
    pub seed: Option<u64>,
    /// The folder for HTML pages, and for the data and logs of rounds. Failed rounds keep their files.
    #[arg(long, value_name = "DIR", default_value = "target/faults")]
    pub out: PathBuf,
    /// Writes a page for each round, and not only for failed ones.
    #[arg(long)]
    pub pages: bool,
    /// Goes on after a failed round.
    #[arg(long)]
    pub keep_going: bool,
    /// More flags for the members.
    #[arg(last = true)]
    pub flags: Vec<String>,
}

/// Whether rounds use TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TlsUse {
    /// All rounds do.
    Yes,
    /// No round does.
    No,
    /// The seed decides.
    Mixed,
}

/// How the members are connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Network {
    /// A TCP proxy, which needs no root.
    Proxy,
    /// Network namespaces with a router, which need root and the program `ip`.
    Namespaces,
    /// Namespaces if this machine allows them, and otherwise the proxy.
    Auto,
}

impl Options {
    /// Parses the flags that follow `faults` on the command line.
    pub fn from_flags(flags: impl IntoIterator<Item: Into<OsString>>) -> Result<Options, String> {
        let words = ["faults".into()].into_iter().chain(flags.into_iter().map(Into::into));
        let options = Options::try_parse_from::<_, OsString>(words).and_then(Options::checked);
        options.map_err(|error| error.to_string())
    }

    /// Refuses a cluster that is too small for its faults.
    pub fn checked(self) -> Result<Options, clap::Error> {
        if self.kills.is_none() && self.members.iter().any(|size| *size < 3) {
            let text = "invalid value for '--members <LIST>': sizes below 3 need --kills\n";
            return Err(clap::Error::raw(ErrorKind::InvalidValue, text));
        }
        Ok(self)
    }

    pub(super) fn faults(&self) -> Vec<Fault> {
        match self.kills {
            Some(_) => given_or_all(&KILL_CYCLE.map(|(fault, _)| fault)),
            None => given_or_all(&self.faults),
        }
    }

    pub(super) fn workloads(&self) -> Vec<Workload> {
        if self.kills.is_some() {
            return vec![Workload::Ledger];
        }
        let mut workloads = given_or_all(&self.workloads);
        workloads.retain(|it| *it != Workload::Ledger || self.workloads.contains(it));
        workloads
    }

    pub(super) fn placements(&self) -> Vec<Placement> {
        given_or_all(&self.placements)
    }

    /// The command that repeats the plan of one round.
    pub(super) fn repeat(&self, seed: u64) -> String {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let flags = [
            ("binary", path(&self.binary)),
            ("earlier-binary", path(&self.earlier_binary)),
            ("earlier-commit", self.earlier_commit.clone()),
            ("members", Some(Vec::from_iter(self.members.iter().map(u8::to_string)).join(","))),
            ("faults", Some(names(&self.faults))),
            ("workloads", Some(names(&self.workloads))),
            ("placements", Some(names(&self.placements))),
            ("stock-clients", Some(names(&self.stock_clients))),
            ("tls", (self.tls != TlsUse::Mixed).then(|| name(&self.tls))),
            ("network", (self.network != Network::Auto).then(|| name(&self.network))),
            ("seconds", self.kills.is_none().then(|| self.seconds.to_string())),
            ("kills", self.kills.map(|kills| kills.to_string())),
        ];
        let flags = flags.into_iter().filter_map(|(flag, value)| {
            let value = value.filter(|value| !value.is_empty())?;
            Some(format!(" --{flag} {}", shlex::try_quote(&value).ok()?))
        });
        let switches = [("alone", self.alone), ("one-way", self.one_way)];
        let switches =
            switches.iter().filter(|(_, is_on)| *is_on).map(|(is, _)| format!(" --{is}"));
        let flags = String::from_iter(flags.chain(switches));
        let more = shlex::try_join(self.flags.iter().map(String::as_str)).unwrap_or_default();
        let more = if more.is_empty() { more } else { format!(" -- {more}") };
        format!("cargo run -p holdfast-jepsen -- faults{flags} --seed {seed} --rounds 1{more}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_that_would_test_nothing_are_refused() {
        let lines = ["--rounds 0", "--minutes 0", "--seconds 0", "--members 3,2", "--faults fire"];
        let kills = ["--kills 0", "--kills 1 --members 0", "--kills 1 --members 10"];
        for line in lines.into_iter().chain(kills) {
            let refusal = Options::from_flags(line.split(' ')).expect_err(line);
            assert!(refusal.contains("invalid value"), "{refusal}");
        }
    }

    #[test]
    fn the_command_of_a_round_keeps_what_determines_its_plan() {
        let flags = ["--binary", "a b", "--faults", "kill,loss", "--alone", "--minutes", "5"];
        let command = Options::from_flags(flags).expect("they are valid").repeat(7);
        let end = "--binary 'a b' --members '3,5' --faults 'kill,loss' --seconds 20 --alone --seed 7 --rounds 1";
        assert!(command.ends_with(end), "{command}");
        let line = "--members 1 --kills 9 --seed 7 --rounds 1 -- --pre-vote";
        let command = Options::from_flags(line.split(' ')).expect("they are valid").repeat(7);
        assert!(command.ends_with(line), "{command}");
    }
}
