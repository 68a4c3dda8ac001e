//! The command `undo`, which gives keys the values that they had before some changes.
//!
//! It makes a plan from the cluster's history, an archive or a snapshot (`sources.rs`). It then compares
//! the plan with the cluster, and with `--yes` writes it (`writer.rs`).
//!
//! Laws:
//!  1. A key is written only if no other change of it follows the selected ones.
//!  2. The command keeps no state of its own. A second run finds that the first one has written some
//!     keys since, and leaves them by law 1. With a snapshot, it finds only that they exist.
//!
//! Worked example: revision 9 deletes `a` and `b`, and revision 12 puts `b`. `undo 9 --yes` puts `a`, lists
//! `b`, and has the exit code 7.

mod kinship;
mod plan;
mod report;
mod sources;
mod writer;

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use holdfast_client::exit::Exit;
use holdfast_host::start::supervisor::Signals;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::archive::Archive;
use super::selection::{OPEN, Revisions, Selection};
use super::{cluster, is_json, refuse_flags};
use crate::ctl::client::Client;
use crate::ctl::flags::Flags;
use crate::ctl::{Session, complain, say};
use report::Report;

pub(in crate::ctl) fn run(mut session: Session, runtime: &Runtime) -> Result<(), Exit> {
    let client = runtime.block_on(Client::of(&mut session))?;
    let flags = &session.invocation.flags;
    let (selection, is_json) = (select(flags, session.operands())?, is_json(flags)?);
    let archive = Archive::of(flags, &selection)?;
    let header = runtime.block_on(cluster::header(&client, &selection))?;
    if selection.revisions.last() > header.revision {
        return Err(Exit::error(format!(
            "the cluster's newest revision is {}: check the revisions and --endpoints",
            header.revision
        )));
    }
    let plan = match (archive, flags.path("snapshot")) {
        (Some(archive), _) => sources::archive(&archive, (&client, runtime), &selection, &header)?,
        (None, Some(path)) => {
            runtime.block_on(sources::snapshot(path, flags, &client, &selection))?
        }
        (None, None) => runtime.block_on(sources::cluster(&client, &selection))?,
    };
    if plan.keys.is_empty() {
        complain(&format!("Nothing to undo was found for {}.\n", selection.describe()));
    }
    let mut report = Report::new(flags.switch("yes"));
    let written = runtime.block_on(until_interrupted(async |is_stopped| {
        writer::carry_out(plan, (&client, is_stopped), &selection, &mut report).await
    }));
    report.is_finished = written.is_ok();
    say(if is_json { report.json() } else { report.text(flags.switch("keys")) }.as_bytes())?;
    written.and_then(|()| report.exit())
}

/// At Ctrl-C or SIGTERM, tells `work` to stop, and gives it a moment. So the report has its last transaction.
async fn until_interrupted(
    work: impl AsyncFnOnce(&Cell<bool>) -> Result<(), Exit>,
) -> Result<(), Exit> {
    let (mut signals, is_stopped) = (Signals::listen().map_err(Exit::error)?, Cell::new(false));
    let mut work = pin!(work(&is_stopped));
    let number = tokio::select! {
        done = &mut work => return done,
        number = signals.next() => number,
    };
    is_stopped.set(true);
    let _ = timeout(Duration::from_secs(2), work).await;
    Err(Exit::silent(128 + number))
}

fn select(flags: &Flags, operands: &[Vec<u8>]) -> Result<Selection, Exit> {
    if operands.iter().any(Vec::is_empty) {
        return Err(Exit::bad_args("an operand is empty: is a variable not set?"));
    }
    if flags.changed("snapshot") {
        refuse_flags(flags, &["from", "by"], "cannot be used with --snapshot")?;
        if flags.path("snapshot").is_none() || (operands.is_empty() && !flags.changed("namespace"))
        {
            return Err(Exit::bad_args(
                "name a file and the keys, as in: undo --snapshot backup.db --prefix /app/",
            ));
        }
        return Selection::of(flags, operands, Revisions::default());
    }
    refuse_flags(flags, &["skip-hash-check"], "needs --snapshot")?;
    if !flags.changed("from") {
        refuse_flags(flags, &["work-dir"], "needs --from or --snapshot")?;
    }
    let Some((revisions, keys)) = operands.split_first() else {
        return Err(Exit::bad_args("name the revisions to undo: `history` lists them"));
    };
    let parsed = Revisions::parse(&String::from_utf8_lossy(revisions));
    match parsed.map_err(|exit| Exit::bad_args(format!("{}, before the key", exit.sentence())))? {
        // A range without an end, such as `12-`, would also undo writes that follow the shown plan.
        open if open.last() == OPEN => {
            Err(Exit::bad_args("name the last revision to undo, as in 12-20"))
        }
        revisions => Selection::of(flags, keys, revisions),
    }
}
