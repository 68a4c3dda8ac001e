//! The commands `history` and `undo`, which read the past changes of keys.
//!
//! The cluster (`cluster.rs`) and an archive (`archive.rs`) both give a sequence of [`Item`]s. `history`
//! prints them. `undo` makes a plan from them, or from a snapshot, and carries it out. etcdctl has
//! neither command.
//!
//! Law: a source gives its items in the order of the revisions. Each wanted revision with changes is in
//! one item, either as a change or as unknown.
//!
//! Worked example: a cluster is compacted at revision 40. Its history begins with "1 to 39 are unknown".
//! The change 40 follows, without the previous values.

mod archive;
mod cluster;
pub(super) mod history;
mod selection;
pub(super) mod undo;

use bytes::Bytes;
use holdfast_client::exit::Exit;
use holdfast_member::restore::replay::Origin;
use holdfast_net::proto::mvccpb::event::EventType;
use holdfast_net::proto::mvccpb::{Event, KeyValue};

use super::command_line::{Action, Command, leaf};
use super::flags::{Flag, Flags, Kind};
use super::print::{Format, Printer};

enum Item {
    Change(Change),
    Unknown(Unknown),
}

/// The selected keys of one revision.
struct Change {
    revision: i64,
    /// Only an archive knows it.
    origin: Option<Origin>,
    keys: Vec<KeyChange>,
}

struct KeyChange {
    key: Bytes,
    /// `None` if the key did not exist, or if the source has not given that version.
    before: Option<KeyValue>,
    /// `None` if the key was deleted.
    after: Option<KeyValue>,
}

impl KeyChange {
    fn of(event: Event) -> KeyChange {
        let (is_put, pair) =
            (event.r#type == i32::from(EventType::Put), event.kv.unwrap_or_default());
        KeyChange { key: pair.key.clone(), before: event.prev_kv, after: is_put.then_some(pair) }
    }

    /// Whether the key existed before, in a version that the source has not given.
    fn lacks_before(&self) -> bool {
        self.before.is_none() && self.after.as_ref().is_none_or(|after| after.version > 1)
    }
}

/// Revisions whose changes the source does not have.
struct Unknown {
    first: i64,
    /// [`selection::OPEN`] if all later revisions are unknown, too.
    last: i64,
    why: String,
}

/// Receives the items of a source. An error ends the reading.
type Visit<'a> = dyn FnMut(Item) -> Result<(), Exit> + 'a;

/// Whether `--write-out` asks for JSON, and not for text.
fn is_json(flags: &Flags) -> Result<bool, Exit> {
    match Printer::of(flags)? {
        Printer { format: Format::Json, hex: false, .. } => Ok(true),
        Printer { format: Format::Simple | Format::Table, hex: false, .. } => Ok(false),
        _ => Err(Exit::new(Exit::BAD_FEATURE, "this command prints text, or JSON with -w json")),
    }
}

/// Refuses the first of these flags that is given. `why` ends the sentence.
fn refuse_flags(flags: &Flags, names: &[&str], why: &str) -> Result<(), Exit> {
    let given = names.iter().find(|name| flags.changed(name));
    given.map_or(Ok(()), |name| Err(Exit::bad_args(format!("--{name} {why}"))))
}

/// A number of keys, such as `1 key`.
fn keys(count: usize) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}

pub(super) const HISTORY: Command = leaf(
    "history",
    "[options] [key]",
    "Shows who has changed keys, and when",
    &[
        PREFIX,
        NAMESPACE,
        Flag::text("revisions", "", "only these revisions, such as 12, 12-20 or 12-"),
        Flag::text("since", "", "only changes from this time on, such as 2h, 7d or 2026-12-24T08:00Z"),
        Flag::text("until", "", "only changes up to this time"),
        BY,
        Flag::switch("deletes", "only deleted keys"),
        Flag::switch("keys", "show each key of a revision"),
        Flag::switch("diff", "show how each value has changed"),
        Flag::switch("show-secrets", "show the values of Kubernetes' Secrets"),
        FROM,
        ARCHIVE_KEYS,
        TIMELINE,
        WORK_DIR,
    ],
    Action::History,
)
.details(
    "\
One line stands for one revision. Without a key, all keys are meant. The cluster knows the changes since its last
compaction. An archive (--from) also knows older changes, with their times and users. etcdctl does not have this command.",
);

pub(super) const UNDO: Command = leaf(
    "undo",
    "[options] <revisions> [key]",
    "Reverses the changes of some revisions, or brings keys back from a snapshot",
    &[
        Flag::switch("yes", "write the changes, and do not only show the plan"),
        PREFIX,
        NAMESPACE,
        BY,
        Flag::switch("keys", "list all keys that are written, and not only the first ten"),
        FROM,
        ARCHIVE_KEYS,
        TIMELINE,
        Flag::text("snapshot", "", "bring back the missing keys from this file; name no revisions"),
        Flag::switch("skip-hash-check", "accept a snapshot without a checksum"),
        WORK_DIR,
    ],
    Action::Undo,
)
.details(
    "\
The revisions look like 12, 12-20 or 12,15-20. A key that was written since stays as it is. A key whose lease has ended
is left out. After an interruption, the same command finishes the work.

The exit code is 0 if all keys are as before, 7 if some are, and 8 if none is or nothing was found. Without --yes, it
tells the same about the plan. etcdctl does not have this command.",
);

const PREFIX: Flag = Flag::switch("prefix", "all keys that start with the given one");
const NAMESPACE: Flag =
    Flag::text("namespace", "", "only this namespace of Kubernetes, and its objects");
const BY: Flag = Flag::text("by", "", "only the changes of this user");
const FROM: Flag =
    Flag::text("from", "", "read this archive: the URL of the members' --archive-url");
const ARCHIVE_KEYS: Flag =
    Flag::text("archive-keys", "", "the file with the secret key, if the archive is encrypted");
const TIMELINE: Flag = Flag::of("timeline", Kind::Decimal, "read this timeline of the archive");
const WORK_DIR: Flag = Flag::text(
    "work-dir",
    "",
    "a directory with room for three copies of the data (default: that for temporary files)",
);
