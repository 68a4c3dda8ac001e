//! The command `snapshot restore`: its flags, a progress bar, and the final message.

use std::io::{self, IsTerminal, Write};
use std::path::Path;

use holdfast_archive::inventory::Target;
use holdfast_archive::name::Timeline;
use holdfast_archive::time::Time;
use holdfast_core::id::Revision;
use holdfast_member::identity::Hex;
use holdfast_recovery::restore::{Order, Restored, Source, restore};
use holdfast_settings::config::Config;
use holdfast_settings::config::ids::InitialFlags;
use holdfast_settings::go_notation;
use holdfast_settings::log_options::Format;
use holdfast_telemetry::logging::report_step;

use super::Failure;
use super::command::Restore;

/// Makes the data directory and returns the final message.
pub fn run(flags: &Restore) -> Result<String, Failure> {
    let (from, bump_revision, config) = (source(flags)?, bump_revision(flags)?, config(flags)?);
    let order =
        Order { from, config: &config, skip_hash_check: flags.skip_hash_check, bump_revision };
    let mut bar = Bar::new();
    let restored = restore(&order, &mut |done, total| bar.show(done, total));
    bar.end();
    let text = report(&order, &restored?);
    // Scripts wait for this message of etcdutl.
    let data_dir = config.data_dir.to_string_lossy();
    report_step(Format::Console, "restored snapshot", &[("data-dir", &data_dir)]);
    Ok(text)
}

fn source(flags: &Restore) -> Result<Source<'_>, Failure> {
    match (&flags.from, &flags.filename[..]) {
        (Some(url), _) => {
            let (keys, timeline) = (flags.archive_keys.as_deref(), flags.timeline.map(Timeline));
            Ok(Source::Archive {
                url,
                keys,
                target: target(flags.to_revision, flags.to_time.as_deref())?,
                timeline,
            })
        }
        (None, [path]) => Ok(Source::Path(Path::new(path))),
        (None, _) => Err(Failure::of_line("snapshot restore requires exactly one argument")),
    }
}

/// The point of the archive to restore, as the flags name it.
pub(super) fn target(revision: Option<i64>, time: Option<&str>) -> Result<Target, Failure> {
    match (revision, time) {
        (Some(revision), _) => Ok(Target::Revision(Revision(revision))),
        (None, Some(text)) => Time::of_text(text).map(Target::Time).ok_or_else(|| {
            let in_utc = format!("{}Z", text.trim());
            Failure::of_line(match Time::of_text(&in_utc) {
                Some(_) => format!(
                    "--to-time {text:?} has no time zone: write {in_utc:?} for UTC, or add an \
                     offset such as +01:00"
                ),
                None => format!("--to-time {text:?} is no time: write it as 2026-12-24T08:00:00Z"),
            })
        }),
        (None, None) => Ok(Target::Newest),
    }
}

fn bump_revision(flags: &Restore) -> Result<Option<u64>, Failure> {
    match (flags.bump_revision, flags.mark_compacted) {
        (None | Some(0), true) => {
            Err(Failure::of_line("--mark-compacted disallowed if --bump-revision is 0"))
        }
        (Some(1..), false) => {
            Err(Failure::of_line("--mark-compacted required if --bump-revision > 0"))
        }
        (bump, _) => Ok(bump),
    }
}

fn config(flags: &Restore) -> Result<Config, Failure> {
    let initial = InitialFlags {
        name: &flags.name,
        peer_urls: &flags.initial_advertise_peer_urls,
        cluster: &flags.initial_cluster,
        token: &flags.initial_cluster_token,
    };
    let config = initial.config()?;
    let data_dir = flags.data_dir.clone().unwrap_or(config.data_dir);
    Ok(Config { data_dir, wal_dir: flags.wal_dir.clone(), ..config })
}

pub(super) fn report(order: &Order<'_>, restored: &Restored) -> String {
    let source = match order.from {
        Source::Path(path) => path.display().to_string(),
        Source::Archive { url, .. } => url.to_owned(),
    };
    let mut text = format!(
        "restored {source} into {}: revision {}, {} records\n",
        order.config.data_dir.display(),
        restored.revision.0,
        restored.records
    );
    if let Some(timeline) = restored.timeline {
        text += &format!("from timeline {}\n", timeline.0);
    }
    let revision = restored.revision.0.saturating_sub_unsigned(order.bump_revision.unwrap_or(0));
    let when = match restored.time {
        Some(time) => format!(" at {time}"),
        None => "; the source does not record the time".to_owned(),
    };
    text += &format!("the state is that of revision {revision}{when}\n");
    if restored.is_next_undated {
        text += UNDATED;
    }
    if let Some(Revision(first)) = restored.raised_to {
        text += &format!(
            "the cluster will go on at revision {first} or above, so that no client sees a revision twice; \
             if your clients need smaller revisions, restore with --bump-revision\n"
        );
    }
    for member in &restored.members {
        let urls = member.peer_urls.join(",");
        text += &format!("added member {} ({}) at {urls}\n", Hex::from(member.id), member.name);
    }
    text
}

const UNDATED: &str = "warning: the next change comes from an earlier release, and was dated when it \
                       was archived: it may be older than the wanted time\n";

/// A progress bar, shown only on a terminal.
pub(super) struct Bar {
    shown: Option<u64>,
    is_terminal: bool,
}

impl Bar {
    pub(super) fn new() -> Bar {
        Bar { shown: None, is_terminal: io::stderr().is_terminal() }
    }

    pub(super) fn show(&mut self, done: u64, total: u64) {
        let percent = done.saturating_mul(100) / total.max(1);
        if !self.is_terminal || self.shown == Some(percent) {
            return;
        }
        self.shown = Some(percent);
        let bar = "#".repeat((percent / 4) as usize);
        let (done, total) = (go_notation::size(done), go_notation::size(total));
        // The command goes on if the bar cannot be shown.
        let _ = write!(io::stderr(), "\r[{bar:25}] {percent:3} %  {done} of {total}   ");
    }

    pub(super) fn end(&mut self) {
        if self.shown.is_some() {
            let _ = writeln!(io::stderr());
        }
    }
}
