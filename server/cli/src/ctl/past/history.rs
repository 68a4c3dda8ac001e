//! The command `history`, which prints a line for each revision.
//!
//! Laws: 1. the output says what the source does not know; 2. keys, users and values cannot control
//! the terminal; 3. the values of Secrets are hidden unless `--show-secrets` is given.
//!
//! Worked example: a revision deletes two keys of one lease, and that lease is gone now. An archive knows
//! whether the lease has expired. The cluster does not, so the line names both possible reasons.

mod values;

use std::io::{self, Write};

use holdfast_client::exit::Exit;
use holdfast_kubernetes_yaml::Secrets;
use holdfast_member::restore::replay::Reason;
use holdfast_telemetry::monitor::key_text::text;
use tokio::runtime::Runtime;

use super::archive::Archive;
use super::cluster::{self, Feed, Leases};
use super::selection::{self, OPEN, Revisions, Selection};
use super::{Change, Item, KeyChange, Unknown, is_json, keys, refuse_flags};
use crate::ctl::client::Client;
use crate::ctl::flags::Flags;
use crate::ctl::json::{Json, Object};
use crate::ctl::{Session, complain, end_with_reader};

pub(in crate::ctl) fn run(mut session: Session, runtime: &Runtime) -> Result<(), Exit> {
    let client = runtime.block_on(Client::of(&mut session))?;
    let flags = &session.invocation.flags;
    let selection = select(flags, session.operands())?;
    let mut page = Page {
        selection: &selection,
        is_json: is_json(flags)?,
        has_origins: flags.changed("from"),
        has_keys: flags.switch("keys") || flags.switch("diff"),
        has_diffs: flags.switch("diff"),
        secrets: if flags.switch("show-secrets") { Secrets::Shown } else { Secrets::Hidden },
        has_heading: false,
        has_changes: false,
        lacks_users: false,
        write_error: None,
    };
    let read = match Archive::of(flags, &selection)? {
        Some(archive) => archive
            .read(&selection, selection.revisions.last(), &mut |item| page.print(&item, false))
            .map(drop),
        None => runtime.block_on(read_cluster(&client, &mut page)),
    };
    // A closed pipe ends the process only here, after the archive's work directory is removed.
    page.write_error.iter().for_each(end_with_reader);
    read.map(|()| page.end())
}

fn select(flags: &Flags, operands: &[Vec<u8>]) -> Result<Selection, Exit> {
    if !flags.changed("from") {
        let why =
            "needs an archive: add --from URL. A cluster keeps no times, but --revisions works";
        refuse_flags(flags, &["since", "until", "work-dir"], why)?;
    }
    let revisions = flags.changed("revisions").then(|| Revisions::parse(flags.text("revisions")));
    let mut selection = Selection::of(flags, operands, revisions.unwrap_or(Ok(Revisions::all()))?)?;
    let since = selection::time(flags, "since")?.unwrap_or(*selection.times.start());
    selection.times = since..=selection::time(flags, "until")?.unwrap_or(*selection.times.end());
    selection.only_deletes = flags.switch("deletes");
    selection.has_values = flags.switch("diff") || is_json(flags)?;
    match selection.times.is_empty() {
        true => Err(Exit::bad_args("--since is later than --until: swap them")),
        false => Ok(selection),
    }
}

async fn read_cluster(client: &Client, page: &mut Page<'_>) -> Result<(), Exit> {
    let revisions = &page.selection.revisions;
    let last = cluster::header(client, page.selection).await?.revision.min(revisions.last());
    let mut feed = Feed::new(client, page.selection, revisions.first(), true);
    let mut leases = Leases::default();
    while let Some(items) = feed.read(last).await? {
        for item in items {
            let may_be_lease = match &item {
                Item::Change(change) if change.revision > last => break,
                Item::Change(change) => may_be_end_of_lease(client, change, &mut leases).await?,
                Item::Unknown(_) => false,
            };
            page.print(&item, may_be_lease)?;
        }
    }
    Ok(())
}

/// Whether a change looks like the end of a lease: it deletes only keys of one lease, which is gone.
async fn may_be_end_of_lease(
    client: &Client,
    change: &Change,
    leases: &mut Leases,
) -> Result<bool, Exit> {
    let mut ids =
        change.keys.iter().filter_map(|key| key.before.as_ref()).map(|before| before.lease);
    let first = ids.next();
    if change.keys.iter().any(|key| key.after.is_some()) || ids.any(|id| Some(id) != first) {
        return Ok(false);
    }
    // The leases are unknown if the previous versions are compacted.
    let Some(lease) = first else { return Ok(true) };
    Ok(!leases.is_alive(client, lease).await?)
}

struct Page<'a> {
    selection: &'a Selection,
    is_json: bool,
    /// Whether the changes come from an archive. Only that has their times and users.
    has_origins: bool,
    has_keys: bool,
    has_diffs: bool,
    secrets: Secrets,
    has_heading: bool,
    has_changes: bool,
    /// Whether some change was made while authentication was off. The last line then explains `(unknown)`.
    lacks_users: bool,
    write_error: Option<io::Error>,
}

impl Page<'_> {
    fn print(&mut self, item: &Item, may_be_lease: bool) -> Result<(), Exit> {
        let mut lines = match item {
            Item::Unknown(unknown)
                if self.selection.revisions.overlaps(unknown.first, unknown.last) =>
            {
                self.unknown(unknown)
            }
            Item::Unknown(_) => return Ok(()),
            Item::Change(change) => {
                self.lacks_users |= user(change) == UNKNOWN;
                if !self.selection.has_change(change.revision, change.origin.as_ref()) {
                    return Ok(());
                }
                self.has_changes = true;
                if self.is_json {
                    self.json(change, may_be_lease)
                } else {
                    self.text(change, may_be_lease)
                }
            }
        };
        if !self.is_json && !std::mem::replace(&mut self.has_heading, true) {
            lines.insert_str(0, &self.row(["REVISION", "TIME", "USER", "CHANGE"]));
        }
        io::stdout().write_all(lines.as_bytes()).map_err(|error| {
            Exit::new(Exit::IO, format!("writing the answer: {}", self.write_error.insert(error)))
        })
    }

    fn end(&self) {
        if !self.has_changes {
            complain(&format!("No change was found for {}.\n", self.selection.describe()));
        }
        if !self.has_origins {
            complain("A cluster keeps no times and no users. An archive does: add --from URL.\n");
        } else if self.lacks_users {
            complain("The users are unknown for the time in which authentication was off.\n");
        }
    }

    fn row(&self, [revision, time, user, change]: [&str; 4]) -> String {
        match self.has_origins {
            true => format!("{revision:<15} {time:<24}  {user:<13} {change}\n"),
            false => format!("{revision:<15} {change}\n"),
        }
    }

    fn unknown(&self, &Unknown { first, last, ref why }: &Unknown) -> String {
        if !self.is_json {
            return format!("{:<15} unknown: {why}\n", Revisions::of([(first, last)]));
        }
        let last = (last != OPEN).then_some(last);
        let unknown =
            Object::default().add("first", first).add("last", last).add("why", why.as_str());
        format!("{}\n", Json::from(Object::default().add("unknown", unknown)))
    }

    fn text(&self, change: &Change, may_be_lease: bool) -> String {
        let time = change.origin.as_ref().map(|origin| origin.time.to_string()).unwrap_or_default();
        let reason = match change.origin.as_ref().map(|origin| origin.reason) {
            Some(Reason::LeaseExpired(lease)) => format!(" (lease {:016x} has expired)", lease.0),
            Some(Reason::LeaseRevoked(lease)) => format!(" (lease {:016x} was revoked)", lease.0),
            Some(Reason::Raise) => " (put again by a forced start)".to_owned(),
            None if may_be_lease => " (by a client, or by the end of a lease)".to_owned(),
            Some(Reason::Write) | None => String::new(),
        };
        let summary = summary(&change.keys) + &reason;
        let mut lines = self.row([&change.revision.to_string(), &time, &user(change), &summary]);
        for key in change.keys.iter().filter(|_| self.has_keys) {
            if change.keys.len() > 1 {
                lines += &format!("  {} {}\n", verb(key), text(&key.key));
            }
            if self.has_diffs {
                lines.extend(
                    values::difference(key, self.secrets)
                        .lines()
                        .map(|line| format!("    {line}\n")),
                );
            }
        }
        lines
    }

    fn json(&self, change: &Change, may_be_lease: bool) -> String {
        let origin = change.origin.as_ref();
        let (reason, lease) = match origin.map(|origin| origin.reason) {
            Some(Reason::LeaseExpired(lease)) => ("lease-expired", lease.0),
            Some(Reason::LeaseRevoked(lease)) => ("lease-revoked", lease.0),
            Some(Reason::Raise) => ("forced-start", 0),
            None if may_be_lease => ("client-or-lease", 0),
            Some(Reason::Write) | None => ("client", 0),
        };
        let user = origin
            .filter(|origin| !origin.user.is_empty())
            .map(|origin| String::from_utf8_lossy(&origin.user));
        let key = |key: &KeyChange| {
            let diff = self.has_diffs.then(|| values::difference(key, self.secrets));
            values::json(key, self.secrets).opt("diff", diff)
        };
        let line = Object::default()
            .add("revision", change.revision)
            .add("time", origin.map(|origin| origin.time.to_string()))
            .add("user", user)
            .add("reason", reason)
            .opt("lease", lease)
            .add("keys", Json::array(&change.keys, key));
        format!("{}\n", Json::from(line))
    }
}

const UNKNOWN: &str = "(unknown)";

fn user(change: &Change) -> String {
    match &change.origin {
        Some(origin) if !origin.user.is_empty() => text(&origin.user),
        Some(origin) if matches!(origin.reason, Reason::LeaseExpired(_) | Reason::Raise) => {
            "(cluster)".to_owned()
        }
        _ => UNKNOWN.to_owned(),
    }
}

fn verb(key: &KeyChange) -> &'static str {
    if key.after.is_some() { "put" } else { "deleted" }
}

/// What a revision has done, such as `deleted 601 keys below /app/`.
fn summary(changes: &[KeyChange]) -> String {
    let puts = changes.iter().filter(|key| key.after.is_some()).count();
    let what = match (changes, puts, changes.len() - puts) {
        ([only], ..) => return format!("{} {}", verb(only), text(&only.key)),
        (_, puts, 0) => format!("put {}", keys(puts)),
        (_, 0, deletes) => format!("deleted {}", keys(deletes)),
        (_, puts, deletes) => format!("put {} and deleted {}", keys(puts), keys(deletes)),
    };
    let common = changes.iter().fold(&changes[0].key[..], |common, change| {
        &common[..common.iter().zip(&change.key).take_while(|(one, other)| one == other).count()]
    });
    match common.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => format!("{what} below {}", text(&common[..=slash])),
        None => what,
    }
}
