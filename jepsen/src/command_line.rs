//! The command line of the program `holdfast-jepsen`.
//!
//! Law: arguments are refused if nothing would be tested with them.
//!
//! Worked example: `kill --binary b --minutes 0` is refused, because no round would begin.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use clap::{Args, Parser};

use crate::{faults, kill, twin};

/// Tests of real processes from the outside.
#[derive(Debug, Parser)]
#[command(name = "holdfast-jepsen")]
pub enum Command {
    /// Kills members at random while clients write, and checks that no acknowledged write is lost.
    ///
    /// The test also fails if nothing was tested.
    Kill(Kill),
    /// Sends the same requests to a real etcd and to Holdfast, and compares the answers.
    Twin(twin::Options),
    /// Injects faults of many kinds while clients work, and checks what the clients have seen.
    Faults(faults::Options),
}

/// The flags of the kill test.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub struct Kill {
    /// The program holdfast.
    #[arg(long, value_name = "PATH")]
    binary: PathBuf,
    /// Number of members.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    members: u8,
    /// Number of rounds.
    #[arg(long, default_value_t = 1_000, value_parser = count())]
    rounds: u64,
    /// Number of acknowledged writes that the test should reach.
    #[arg(long, default_value_t = 200_000, value_parser = count())]
    writes: u64,
    /// Kill all members in every round whose number is a multiple of this.
    #[arg(long, default_value_t = 50, value_parser = count())]
    all_every: u64,
    /// Seed of all random choices; by default the id of this process.
    #[arg(long)]
    seed: Option<u64>,
    /// Folder for data and logs. It must not hold members of an earlier run. The default is a
    /// temporary folder, which is removed after a success.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// No round begins after this time.
    #[arg(long, default_value_t = 120, value_parser = count())]
    minutes: u64,
    /// More flags for the members.
    #[arg(last = true)]
    flags: Vec<String>,
}

impl Kill {
    /// Returns the options, and whether the directory is the default one, which is temporary.
    pub fn into_options(self) -> (kill::Options, bool) {
        let Kill { binary, members, rounds, writes, all_every, seed, dir, minutes, flags } = self;
        let (id, is_temporary) = (std::process::id(), dir.is_none());
        let options = kill::Options {
            binary,
            dir: dir.unwrap_or_else(|| std::env::temp_dir().join(format!("holdfast-kill-{id}"))),
            members: members.into(),
            rounds,
            writes,
            all_every,
            seed: seed.unwrap_or(id.into()),
            time: Duration::from_secs(60 * minutes),
            flags,
        };
        (options, is_temporary)
    }
}

/// Accepts numbers from 1 on. Sums and products of the accepted numbers do not overflow.
fn count() -> RangedU64ValueParser {
    clap::value_parser!(u64).range(1..=1_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<(kill::Options, bool), String> {
        match Command::try_parse_from(
            ["holdfast-jepsen"].into_iter().chain(line.split_whitespace()),
        ) {
            Ok(Command::Kill(flags)) => Ok(flags.into_options()),
            Ok(other) => panic!("{line}: {other:?}"),
            Err(refusal) => Err(refusal.to_string()),
        }
    }

    #[test]
    fn a_run_that_would_test_nothing_is_refused() {
        for flag in ["--minutes", "--rounds", "--writes", "--members", "--all-every"] {
            let refused = parsed(&format!("kill --binary b {flag} 0")).expect_err("is refused");
            assert!(refused.contains(&format!("invalid value '0' for '{flag} ")), "{refused}");
            assert!(refused.contains("0 is not in 1..="), "{refused}");
        }
        assert!(parsed("kill --binary b --members 10").is_err());
        assert!(parsed("kill --minutes 1").is_err(), "no program");
        assert!(parsed("").is_err() && parsed("--binary b").is_err(), "no test");
    }

    #[test]
    fn the_flags_of_the_kill_test_are_parsed_into_its_options() {
        let line = "kill --binary b --minutes 2 --rounds 7 --seed 0 --dir d -- --pre-vote=false";
        let (options, temporary) = parsed(line).expect("all is there");
        assert_eq!((options.time, options.rounds), (Duration::from_secs(120), 7));
        assert_eq!((options.seed, &options.flags[..]), (0, &["--pre-vote=false".to_owned()][..]));
        assert!(!temporary && parsed("kill --binary b").is_ok_and(|(_, temporary)| temporary));
    }
}
