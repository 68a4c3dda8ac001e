//! etcdutl's commands and flags.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory, Parser, Subcommand};
use holdfast_settings::config::size;
use holdfast_settings::go_notation;

use super::{Failure, NAME};

/// A command line.
#[derive(Debug, Parser)]
#[command(name = NAME, about = "Commands for which no server needs to run", infer_subcommands = true)]
pub struct Line {
    /// The form of the output: fields, json, simple or table
    #[arg(short = 'w', long, global = true, default_value = "simple")]
    pub write_out: String,
    /// Has no effect: no command waits for a data directory that is in use
    #[arg(long, global = true, value_name = "DURATION", value_parser = go_notation::parse_duration)]
    timeout: Option<Duration>,
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// What to do. The aliases keep the abbreviations working that etcdutl has.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Verifies all files of a stopped Holdfast, and says what to do about damage. Changes no file
    #[command(after_help = CHECK_CODES)]
    Check {
        /// The data directory
        data_dir: Vec<OsString>,
    },
    /// Writes a script with which a shell completes commands
    #[command(alias = "c")]
    Completion {
        /// bash, zsh, fish or powershell
        shell: Option<String>,
    },
    /// Does nothing: a running member gives back space by itself
    Defrag {
        /// The data directory of a member that does not run
        #[arg(long)]
        data_dir: PathBuf,
        #[command(flatten)]
        _strays: Strays,
    },
    /// Shows the hash of the keys in a snapshot
    Hashkv {
        /// The snapshot, or the data directory of a stopped Holdfast
        filename: Vec<OsString>,
        /// The last revision to include; 0 for all
        #[arg(long, default_value_t = 0)]
        rev: i64,
    },
    /// Checks that a data directory can be used by a version
    Migrate(Migrate),
    /// The tasks of the Helm chart's pods. Unlike the other commands, they talk to running members
    #[command(subcommand)]
    Pod(super::pod::Task),
    /// Writes a snapshot of all that can be read from a damaged Holdfast, and lists what is lost
    #[command(after_help = SALVAGE_CODES)]
    Salvage(Salvage),
    /// Looks at snapshots, and restores them
    #[command(subcommand, alias = "s")]
    Snapshot(Snapshot),
    /// Shows the version of etcdutl that this stands for
    Version(Strays),
}

// etcdutl ignores the operands of a command that takes none.
#[derive(Debug, Args)]
pub struct Strays {
    #[arg(hide = true)]
    _words: Vec<OsString>,
}

const CHECK_CODES: &str = "Exit codes:
  0  no damage
  1  the files could not be checked
  2  damage, but the member starts with all its data
  3  the member lacks data, or refuses to start";

const SALVAGE_CODES: &str = "Exit codes:
  0  the snapshot has everything
  1  no snapshot was written, or the report could not be printed
  3  the snapshot was written, and something is lost";

/// `salvage`
#[derive(Debug, Args)]
pub struct Salvage {
    /// The data directory of a stopped member. No file in it is changed
    pub data_dir: Vec<OsString>,
    /// The snapshot, a new file outside of the data directory
    #[arg(short, long, value_name = "FILE", default_value = "salvaged.db")]
    pub output: PathBuf,
    /// Also keeps the keys whose last readable value may be outdated or deleted. They are still listed
    #[arg(long)]
    pub keep_doubtful: bool,
    /// Writes the snapshot even if the damage turns authentication off
    #[arg(long)]
    pub without_auth: bool,
}

/// `snapshot`
#[derive(Debug, Subcommand)]
pub enum Snapshot {
    /// Shows which moments an archive can restore
    List(Archive),
    /// Makes the data directory of a new member from a snapshot or an archive
    Restore(Box<Restore>),
    /// Shows hash, revision, number of keys and size of a snapshot
    Status {
        /// The snapshot, or the data directory of a stopped Holdfast
        filename: Vec<OsString>,
    },
    /// Checks an archive by restoring it into a temporary directory. No server is needed
    Verify(Verify),
}

/// Where an archive is.
#[derive(Debug, Args)]
pub struct Archive {
    /// The archive: the URL of the members' --archive-url
    #[arg(long, value_name = "URL")]
    pub from: String,
    /// The file with the secret key, if the archive is encrypted
    #[arg(long, value_name = "FILE")]
    pub archive_keys: Option<PathBuf>,
}

/// `snapshot verify`
#[derive(Debug, Args)]
pub struct Verify {
    #[command(flatten)]
    pub archive: Archive,
    /// Checks the whole archive, not only the part since the last snapshot but one
    #[arg(long)]
    pub all: bool,
    /// A directory with room for three copies of the data [default: that for temporary files]
    #[arg(long, value_name = "DIR")]
    pub work_dir: Option<PathBuf>,
}

/// `snapshot restore`
#[derive(Debug, Args)]
pub struct Restore {
    /// The snapshot, or the data directory of a stopped etcd or Holdfast
    pub filename: Vec<OsString>,
    /// Restores from an archive instead: the URL of the members' --archive-url
    #[arg(long, value_name = "URL", conflicts_with = "filename")]
    pub from: Option<String>,
    /// The file with the secret key, if the archive is encrypted
    #[arg(long, value_name = "FILE", requires = "from", conflicts_with = "filename")]
    pub archive_keys: Option<PathBuf>,
    /// Restores the state right after this revision [default: the newest]
    #[arg(long, value_name = "REVISION", requires = "from", conflicts_with = "filename")]
    pub to_revision: Option<i64>,
    /// Restores the state at this time, such as 2026-12-24T08:00:00Z
    #[arg(long, value_name = "TIME", requires = "from", conflicts_with_all = ["filename", "to_revision"])]
    pub to_time: Option<String>,
    /// Restores this timeline of the archive [default: the newest one with the wanted moment, unless two clusters wrote at the same time]
    #[arg(long, value_name = "NUMBER", requires = "from", conflicts_with = "filename")]
    pub timeline: Option<u32>,
    /// The new data directory [default: NAME.etcd]
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
    /// A directory of its own for the log
    #[arg(long)]
    pub wal_dir: Option<PathBuf>,
    /// The members of the new cluster
    #[arg(long, default_value = "default=http://localhost:2380")]
    pub initial_cluster: String,
    /// Tells clusters apart that begin with the same members
    #[arg(long, default_value = "etcd-cluster")]
    pub initial_cluster_token: String,
    /// Where the other members reach this one
    #[arg(long, default_value = "http://localhost:2380")]
    pub initial_advertise_peer_urls: String,
    /// The name of this member
    #[arg(long, default_value = "default")]
    pub name: String,
    /// Takes a file without a checksum, such as a copy of member/snap/db, the checkpoint of a Holdfast whose log is damaged, or an archive that mixes two histories
    #[arg(long)]
    pub skip_hash_check: bool,
    /// Has no effect: files are not mapped into memory
    #[arg(long, value_name = "BYTES", value_parser = |text: &str| go_notation::parse_uint(&size::expanded(text), 0))]
    pub initial_memory_map_size: Option<u64>,
    /// Adds this number to the revision, and needs --mark-compacted; 0 keeps the revision [default: the cluster goes on above
    /// every revision that clients may have seen]
    #[arg(long, value_name = "NUMBER")]
    pub bump_revision: Option<u64>,
    /// Compacts the store at the raised revision
    #[arg(long)]
    pub mark_compacted: bool,
}

/// `migrate`
#[derive(Debug, Args)]
pub struct Migrate {
    /// The data directory of a member that does not run
    #[arg(long)]
    pub data_dir: PathBuf,
    /// A version from 3.5 on, such as 3.6
    #[arg(long)]
    pub target_version: String,
    /// Has no effect: there is nothing that could fail
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    _strays: Strays,
}

/// The page of the whole tool.
pub fn help() -> String {
    Line::command().render_help().to_string()
}

/// The page that was asked for, or what is wrong with a command line, in etcdutl's words.
pub fn refusal(error: &clap::Error) -> Result<String, Failure> {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        Some(ContextValue::Strings(texts)) => texts.join(", "),
        _ => String::new(),
    };
    let sentence = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            return Ok(error.render().to_string());
        }
        ErrorKind::UnknownArgument => format!("unknown flag: {}", context(ContextKind::InvalidArg)),
        ErrorKind::InvalidSubcommand => {
            format!("unknown command {:?} for {NAME:?}", context(ContextKind::InvalidSubcommand))
        }
        ErrorKind::MissingRequiredArgument => {
            let flags = context(ContextKind::InvalidArg);
            let names = flags.split(", ").filter_map(|flag| {
                flag.trim_start_matches("--")
                    .split_whitespace()
                    .next()
                    .map(|name| format!("{name:?}"))
            });
            format!("required flag(s) {} not set", names.collect::<Vec<_>>().join(", "))
        }
        _ => {
            let text = error.render().to_string();
            text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
        }
    };
    Err(with_usage(sentence))
}

pub fn with_usage(sentence: String) -> Failure {
    format!("{sentence}\nRun '{NAME} --help' for usage.").into()
}
