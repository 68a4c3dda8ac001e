//! The command `snapshot restore`: its flags and its final message.

use holdfast_archive::inventory::Target;
use holdfast_archive::name::Timeline;
use holdfast_archive::time::Time;
use holdfast_core::id::Revision;
use holdfast_datadir::restore::{Order, Restored, Source, restore};
use holdfast_member::identity::Hex;
use holdfast_settings::config::ids::InitialFlags;
use holdfast_settings::config::{Config, size};
use holdfast_settings::go_notation;
use holdfast_settings::log_options::Format;
use holdfast_telemetry::logging::report_step;

use super::Failure;
use super::line::{Line, with_usage};
use crate::bar::Bar;
use crate::ctl::flags::{Flags, invalid};

/// The flags that choose what is restored from an archive.
pub(super) const OF_ARCHIVES: [&str; 5] =
    ["from", "archive-keys", "to-revision", "to-time", "timeline"];

/// Makes the data directory and returns the final message.
pub(super) fn run(line: &Line) -> Result<String, Failure> {
    let (flags, unused) = (&line.flags, "initial-memory-map-size");
    if line.has(unused) {
        let size = go_notation::parse_uint(&size::expanded(flags.text(unused)), 0);
        size.map_err(|why| with_usage(invalid(unused, flags.text(unused), why)))?;
    }
    let (from, bump_revision, config) = (source(line)?, bump_revision(flags)?, config(flags)?);
    let skip_hash_check = flags.switch("skip-hash-check");
    let order = Order { from, config: &config, skip_hash_check, bump_revision };
    let mut bar = Bar::new();
    let restored = restore(&order, &mut |done, total| bar.show(done, total));
    bar.end();
    let text = report(&order, &restored?);
    // Scripts wait for this message of etcdutl.
    let data_dir = config.data_dir.to_string_lossy();
    report_step(Format::Console, "restored snapshot", &[("data-dir", &data_dir)]);
    Ok(text)
}

fn source(line: &Line) -> Result<Source<'_>, Failure> {
    if !line.operands.is_empty() {
        line.exclude(&OF_ARCHIVES, "<filename>")?;
    } else if OF_ARCHIVES.iter().any(|name| line.has(name)) {
        return archive(line);
    }
    line.one_operand("snapshot restore").map(Source::Path)
}

/// The archive, and the point in it that the flags name.
pub(super) fn archive(line: &Line) -> Result<Source<'_>, Failure> {
    let flags = &line.flags;
    let revision = flags.decimal("to-revision").map_err(with_usage)?;
    let timeline = flags.decimal("timeline").map_err(with_usage)?.map(Timeline);
    if revision.is_some() {
        line.exclude(&["to-time"], "--to-revision")?;
    }
    line.require(&["from"])?;
    let target = target(revision, line.has("to-time").then(|| flags.text("to-time")))?;
    Ok(Source::Archive {
        url: flags.text("from"),
        keys: flags.path("archive-keys"),
        target,
        timeline,
    })
}

fn target(revision: Option<i64>, time: Option<&str>) -> Result<Target, Failure> {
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

fn bump_revision(flags: &Flags) -> Result<Option<u64>, Failure> {
    let bump = flags.changed("bump-revision").then(|| flags.count("bump-revision"));
    match (bump, flags.switch("mark-compacted")) {
        (None | Some(0), true) => {
            Err(Failure::of_line("--mark-compacted disallowed if --bump-revision is 0"))
        }
        (Some(1..), false) => {
            Err(Failure::of_line("--mark-compacted required if --bump-revision > 0"))
        }
        (bump, _) => Ok(bump),
    }
}

fn config(flags: &Flags) -> Result<Config, Failure> {
    let initial = InitialFlags {
        name: flags.text("name"),
        peer_urls: flags.text("initial-advertise-peer-urls"),
        cluster: flags.text("initial-cluster"),
        token: flags.text("initial-cluster-token"),
    };
    let config = initial.config()?;
    let data_dir = flags.path("data-dir").map_or(config.data_dir, Into::into);
    Ok(Config { data_dir, wal_dir: flags.path("wal-dir").map(Into::into), ..config })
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
