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

use holdfast_client::exit::Exit;
use tokio::runtime::Runtime;

use super::archive::Archive;
use super::selection::{OPEN, Revisions, Selection};
use super::{cluster, is_json, refuse_flags};
use crate::ctl::client::Client;
use crate::ctl::flags::Flags;
use crate::ctl::{Session, say};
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
    let mut report = Report::new(flags.switch("yes"));
    let written = runtime.block_on(writer::carry_out(plan, &client, &selection, &mut report));
    report.is_finished = written.is_ok();
    say(if is_json { report.json() } else { report.text(flags.switch("keys")) }.as_bytes())?;
    written.and_then(|()| report.exit())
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
    match Revisions::parse(&String::from_utf8_lossy(revisions))? {
        // An open range would take in changes that were made after the operator has read the plan.
        open if open.last() == OPEN => {
            Err(Exit::bad_args("name the last revision to undo, as in 12-20"))
        }
        revisions => Selection::of(flags, keys, revisions),
    }
}
