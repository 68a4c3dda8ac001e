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

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use holdfast_datadir::restore::{Order, Source, restore};
use holdfast_host::start;
use holdfast_settings::config::{Command, Config};
use holdfast_settings::go_notation;
use holdfast_storage::disk::rename_file;
use holdfast_telemetry::logging;

use super::upload::Inbox;
use crate::ctl::flags::invalid;
use crate::etcdutl::Failure;
use crate::etcdutl::line::{Line, with_usage};
use crate::etcdutl::restore::{OF_ARCHIVES, archive, report};

/// Runs the command, and returns the final message.
pub(crate) fn run(line: &Line) -> Result<String, Failure> {
    let (flags, installing) = (&line.flags, line.flags.text("installing"));
    line.require(&["installing"])?;
    let is_installing = go_notation::parse_bool(installing)
        .map_err(|why| with_usage(invalid("installing", installing, why)))?;
    check_source(line)?;
    super::end_at_sigterm()?;
    let skipped = |why: &str| Ok(format!("nothing is restored: {why}\n"));
    if !is_installing {
        return skipped("the cluster is already installed");
    }
    let archive = line.has("from").then(|| archive(line)).transpose()?;
    let mut config = member(&line.operands)?;
    if config.initial_cluster.first().is_some_and(|first| first.name != config.name) {
        return skipped("this member gets its data from the first one");
    }
    let inbox = flags.switch("upload").then(Inbox::open).transpose();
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
    let uploaded = inbox.as_ref().map(|inbox| inbox.receive(&config.name));
    let file = uploaded.as_deref().or(flags.path("snapshot"));
    let from = file.map(Source::Path).or(archive).expect("the flags have a source");
    let bump_revision = line.has("bump-revision").then(|| flags.count("bump-revision"));
    let order = Order { from, config: &config, skip_hash_check: false, bump_revision };
    let restored = restore(&order, &mut |_, _| ())?;
    move_member(&config.data_dir, &data_dir).map_err(failed)?;
    Ok(report(&order, &restored))
}

/// Checks that the line has exactly one source, and the member's flags.
fn check_source(line: &Line) -> Result<(), Failure> {
    match ["upload", "snapshot"].into_iter().find(|name| line.has(name)) {
        Some(name) => line.exclude(&OF_ARCHIVES, &format!("--{name}"))?,
        None => line.require(&["from"])?,
    }
    if line.has("upload") {
        line.exclude(&["snapshot"], "--upload")?;
    }
    if line.operands.is_empty() {
        return Err(with_usage("the member's flags are required after --".to_owned()));
    }
    Ok(())
}

fn member(args: &[OsString]) -> Result<Config, Failure> {
    let args = args.iter().map(|arg| arg.clone().into_string()).collect::<Result<Vec<_>, _>>();
    let args = args.map_err(|_| with_usage("a flag of the member is not UTF-8".to_owned()))?;
    let env = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let parsed = Config::parse(&args, &env.collect::<Vec<_>>());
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
