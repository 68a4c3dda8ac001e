//! What an undo has done or would do with each key, as text, as JSON and as an exit code.
//!
//! Law: the text lists every key that is left out. It lists the first ten of the other keys.
//!
//! Worked example: 599 keys come back, and one was written since. The exit code is 7.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_client::exit::Exit;
use holdfast_telemetry::monitor::key_text;

use crate::ctl::json::{Json, Object};
use crate::ctl::past::keys;
use crate::ctl::past::selection::Revisions;

const LISTED_KEYS: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    BroughtBack,
    Reverted,
    Deleted,
    AsBefore,
    WrittenSince,
    LeaseEnded,
    TooLarge,
}

/// The name of each outcome in JSON, and its heading in a plan and after the writing.
const WORDS: [(Outcome, &str, &str, &str); 7] = [
    (Outcome::BroughtBack, "brought_back", "To bring back", "Brought back"),
    (Outcome::Reverted, "reverted", "To give the earlier value", "Given the earlier value"),
    (
        Outcome::Deleted,
        "deleted",
        "To delete, as it did not exist before",
        "Deleted, as it did not exist before",
    ),
    (Outcome::AsBefore, "as_before", "Already as before", "Already as before"),
    (
        Outcome::WrittenSince,
        "written_since",
        "To leave out, as it was written since",
        "Left out, as it was written since",
    ),
    (
        Outcome::LeaseEnded,
        "lease_ended",
        "To leave out, as its lease has ended",
        "Left out, as its lease has ended",
    ),
    (
        Outcome::TooLarge,
        "too_large",
        "To leave out, as it exceeds --max-request-bytes",
        "Left out, as it exceeds --max-request-bytes",
    ),
];

#[derive(Default)]
pub(super) struct Report {
    /// Whether `--yes` is given. Without it, the report says what the undo would do.
    pub is_writing: bool,
    pub is_finished: bool,
    keys: BTreeMap<Outcome, Vec<Bytes>>,
    pub transactions: usize,
    /// The revisions that the undo has made.
    pub revisions: Vec<i64>,
    /// Revisions with the effect of a transaction whose answer was lost. Another client may have made them.
    pub doubtful_revisions: Vec<i64>,
    /// Later revisions whose changes are unknown.
    pub unknown: Revisions,
    /// Objects of Kubernetes whose earlier version has a `deletionTimestamp`.
    pub doomed_objects: usize,
}

impl Report {
    pub(super) fn new(is_writing: bool) -> Report {
        Report { is_writing, ..Report::default() }
    }

    pub(super) fn add(&mut self, key: &Bytes, outcome: Outcome) {
        self.keys.entry(outcome).or_default().push(key.clone());
    }

    pub(super) fn exit(&self) -> Result<(), Exit> {
        match (
            self.keys.range(..=Outcome::AsBefore).next(),
            self.keys.range(Outcome::WrittenSince..).next(),
        ) {
            (Some(_), None) => Ok(()),
            (Some(_), Some(_)) => Err(Exit::silent(Exit::SOME_UNDONE)),
            (None, _) => Err(Exit::silent(Exit::NONE_UNDONE)),
        }
    }

    pub(super) fn text(&self, lists_all: bool) -> String {
        let mut lines = Vec::new();
        for (outcome, _, planned, done) in WORDS {
            let Some(all) = self.keys.get(&outcome) else { continue };
            lines.push(format!(
                "{}: {}",
                if self.is_writing { done } else { planned },
                keys(all.len())
            ));
            let listed =
                if lists_all || outcome > Outcome::AsBefore { all.len() } else { LISTED_KEYS };
            lines.extend(all.iter().take(listed).map(|key| format!("  {}", key_text::text(key))));
            if all.len() > listed {
                lines.push(format!("  and {} more, which --keys lists", all.len() - listed));
            }
        }
        if !self.unknown.is_empty() {
            let unknown = &self.unknown;
            lines.push(format!("The revisions {unknown} are unknown. If a key was put and deleted again in them, it still comes back."));
        }
        if self.doomed_objects > 0 {
            let doomed = keys(self.doomed_objects);
            lines.push(format!("Kubernetes was already deleting {doomed}, and will do so again. To keep them, undo the earlier revisions, too."));
        }
        if self.transactions > 1 {
            lines.push(format!(
                "This undo is not atomic: it has {} transactions.",
                self.transactions
            ));
        }
        let (written, doubtful) = (set_of(&self.revisions), set_of(&self.doubtful_revisions));
        if !written.is_empty() {
            lines.push(format!("To reverse this run, undo {written}"));
        }
        if !doubtful.is_empty() {
            lines.push(format!("An answer was lost. This run has probably written revision {doubtful}, which `history` can show."));
        }
        lines.extend(self.conclusion().map(String::from));
        lines.join("\n") + "\n"
    }

    fn conclusion(&self) -> Option<&'static str> {
        Some(match (self.is_finished, self.is_writing) {
            (false, true) => {
                "The undo is not finished. The same command continues it, unless a compaction takes the changes."
            }
            (false, false) => "The plan is not complete. Nothing was changed.",
            _ if self.keys.range(..Outcome::AsBefore).next().is_none() => "Nothing was changed.",
            (true, false) => "Nothing was changed. Add --yes to do this.",
            (true, true) => return None,
        })
    }

    pub(super) fn json(&self) -> String {
        let head = Object::default()
            .add("is_plan", !self.is_writing)
            .add("is_finished", self.is_finished)
            .add("transactions", self.transactions)
            .add("revisions", set_of(&self.revisions).to_string())
            .add("doubtful_revisions", set_of(&self.doubtful_revisions).to_string())
            .add("unknown_revisions", self.unknown.to_string())
            .add("objects_being_deleted", self.doomed_objects);
        let all = WORDS.iter().fold(head, |object, (outcome, name, ..)| {
            let keys = self.keys.get(outcome).map_or(&[][..], Vec::as_slice);
            object.add(name, Json::array(keys, |key| Json::bytes(key)))
        });
        format!("{}\n", Json::from(all))
    }
}

fn set_of(revisions: &[i64]) -> Revisions {
    Revisions::of(revisions.iter().map(|revision| (*revision, *revision)))
}
