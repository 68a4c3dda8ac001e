//! The command `pod restore`, which runs before each start of each pod of a restored cluster.
//!
//! Laws:
//!  1. Only the first member restores, as a cluster of one. Members that each restored "the newest
//!     state" could get different states.
//!  2. It restores only during the installation, and only if all members are empty.
//!  3. The data directory gets the restored files at once, by a rename.
//!
//! Worked example: the first member loses its volume a week after the installation. The command does
//! nothing, and the member gets the present data from its peers.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use clap::{ArgAction, ArgGroup};
use holdfast_archive::name::Timeline;
use holdfast_host::start;
use holdfast_recovery::restore::{Order, Source, restore};
use holdfast_settings::config::{Command, Config};
use holdfast_storage::disk::rename_file;
use holdfast_telemetry::logging;

use super::upload::Inbox;
use crate::etcdutl::Failure;
use crate::etcdutl::restore::{report, target};

const OF_ARCHIVES: [&str; 4] = ["archive_keys", "to_revision", "to_time", "timeline"];

/// `pod restore`
#[derive(Debug, clap::Args)]
#[command(group = ArgGroup::new("source").required(true))]
pub struct Flags {
    /// Whether the cluster is being installed. With false, nothing is restored
    #[arg(long, action = ArgAction::Set, required = true)]
    installing: bool,
    /// The URL of the archive
    #[arg(long, value_name = "URL", group = "source")]
    from: Option<String>,
    /// A snapshot file of etcd or Holdfast
    #[arg(long, value_name = "FILE", group = "source", conflicts_with_all = OF_ARCHIVES)]
    snapshot: Option<PathBuf>,
    /// Waits for such a file from `pod upload`
    #[arg(long, group = "source", conflicts_with_all = OF_ARCHIVES)]
    upload: bool,
    /// Raises the revision by this number, and marks all earlier ones as compacted; 0 keeps the revision
    #[arg(long, value_name = "NUMBER")]
    bump_revision: Option<u64>,
    /// The file with the secret key, if the archive is encrypted
    #[arg(long, value_name = "FILE")]
    archive_keys: Option<PathBuf>,
    /// Restores the state right after this revision [default: the newest]
    #[arg(long, value_name = "REVISION")]
    to_revision: Option<i64>,
    /// Restores the state at this time, such as 2026-12-24T08:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "to_revision")]
    to_time: Option<String>,
    /// Restores this timeline of the archive [default: the newest one with the wanted moment]
    #[arg(long, value_name = "NUMBER")]
    timeline: Option<u32>,
    /// The flags with which the member starts. Its variables ETCD_* count, too
    #[arg(last = true, required = true)]
    member_flags: Vec<String>,
}

/// Runs the command, and returns the final message.
pub fn run(flags: &Flags) -> Result<String, Failure> {
    let skipped = |why: &str| Ok(format!("nothing is restored: {why}\n"));
    if !flags.installing {
        return skipped("the cluster is already installed");
    }
    let target = target(flags.to_revision, flags.to_time.as_deref())?;
    let mut config = member(&flags.member_flags)?;
    if config.initial_cluster.first().is_some_and(|first| first.name != config.name) {
        return skipped("this member gets its data from the first one");
    }
    let inbox = flags.upload.then(Inbox::open).transpose();
    let inbox = inbox.map_err(|error| format!("cannot make a temporary folder: {error}"))?;
    // The log says which peers have not answered.
    let log = logging::install(&config.log)?;
    let is_empty = start::is_cluster_empty(&config);
    log.flush(logging::FLUSH);
    if !is_empty.map_err(|fault| fault.to_string())? {
        return skipped("a member already has data");
    }
    let data_dir = config.data_dir.clone();
    let failed = |error| format!("cannot change {}: {error}", data_dir.display());
    config.data_dir.push("restoring");
    config.initial_cluster.truncate(1);
    remove(&config.data_dir).map_err(failed)?;
    let (keys, timeline) = (flags.archive_keys.as_deref(), flags.timeline.map(Timeline));
    let uploaded = inbox.as_ref().map(|inbox| inbox.receive(&config.name));
    let from = match (uploaded.as_ref().or(flags.snapshot.as_ref()), &flags.from) {
        (Some(file), _) => Source::Path(file),
        (None, Some(url)) => Source::Archive { url, keys, target, timeline },
        (None, None) => unreachable!("the flags require a source"),
    };
    let order =
        Order { from, config: &config, skip_hash_check: false, bump_revision: flags.bump_revision };
    let restored = restore(&order, &mut |_, _| ())?;
    move_member(&config.data_dir, &data_dir).map_err(failed)?;
    Ok(report(&order, &restored))
}

fn member(args: &[String]) -> Result<Config, Failure> {
    let env = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let parsed = Config::parse(args, &env.collect::<Vec<_>>());
    match parsed.map_err(|error| Failure::of_line(error.message))? {
        Command::Run(config) if config.wal_dir.is_none() => Ok(*config),
        _ => {
            Err(Failure::of_line("the member's flags must not have --wal-dir, --help or --version"))
        }
    }
}

/// Replaces the `member` without data in `to` by the one in `from`. Files that an earlier member has
/// moved aside are kept.
fn move_member(from: &Path, to: &Path) -> io::Result<()> {
    let member = to.join("member");
    for entry in member.exists().then(|| fs::read_dir(&member)).transpose()?.into_iter().flatten() {
        let name = entry?.file_name();
        if name == "lost" || name.to_string_lossy().starts_with("lost.older") {
            rename_file(&member.join(&name), &to.join(&name))?;
        }
    }
    remove(&member)?;
    rename_file(&from.join("member"), &member)?;
    remove(from)
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
