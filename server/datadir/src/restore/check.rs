//! Verifies all files of a stopped member, and says what a start would do about their damage.
//!
//! The storage crate finds the damaged places. The verdict on the start comes from the code of a real
//! start, which runs on a disk that keeps all changes in memory.
//!
//! Law: no file is changed, and the files of a running member are refused.
//!
//! Worked example: an entry after the checkpoint of a lone member is damaged. The report names its
//! file and offset, quotes the refusal of the start, and names `util salvage`.

use std::fmt::{self, Write};
use std::path::Path;
use std::sync::Arc;

use holdfast_core::entry::EntryKind;
use holdfast_core::id::{Incarnation, Position};
use holdfast_core::limits::Limits;
use holdfast_core::machine;
use holdfast_core::store::{Cause, Fault, FaultKind, View};
use holdfast_core::time::Instant;
use holdfast_member::driver::recovery::{BootConfig, boot};
use holdfast_member::identity::{self, Hex};
use holdfast_member::restore::engine_options;
use holdfast_storage::engine::{EngineIdentity, Findings};
use holdfast_storage::wal::{LogInspection, RecoveryNote, WalOptions};

use super::salvage::log::inspect_log;
use super::stopped::MemberFiles;
use crate::datadir::cause::advised;
use crate::datadir::log::{check_id, check_mounted};
use crate::datadir::{interrupted, refuse_disowned};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No file has damage, and the member starts.
    Whole,
    /// A file has damage, but the member starts with all its data.
    Redundant,
    /// The member lacks data, or refuses to start.
    Lacking,
}

/// Checks the member at `path`. Returns the verdict and the report.
///
/// # Errors
/// The path has no data of Holdfast, the member runs, or the files cannot be opened.
pub fn check_member(path: &Path) -> Result<(Verdict, String), Cause> {
    let files = MemberFiles::open(path)?;
    interrupted::refuse(&files.folder).map_err(|cause| advised(cause, path))?;
    let (state, owner) = files.inspect()?;
    let (mark, members) = (state.mark(), machine::members(&state));
    let own = members.iter().find(|member| owner.is_some_and(|owner| owner.member == member.id));
    let mut log = inspect_log(&files, owner, mark.applied)?;
    let entries = std::mem::take(&mut log.entries);
    let last_readable = entries.keys().next_back().copied().unwrap_or_default();
    let knows_members =
        state.has_tables && entries.into_values().all(|one| one.kind == EntryKind::Normal);
    let has_peers = knows_members.then(|| members.len() != usize::from(own.is_some()));
    let mut text = format!("checked {}\n", files.folder.display());
    if let Some(EngineIdentity { cluster, member }) = owner {
        let _ = writeln!(text, "member {} of cluster {}", Hex(member.0), Hex(cluster.0));
    }
    if state.has_mark {
        let (revision, entry) = (mark.revision.0, mark.applied.index.0);
        let _ =
            writeln!(text, "the checkpoint has revision {revision}, and ends with entry {entry}");
    }
    let mut findings = state.into_findings();
    let start = Start::tried(&files, owner);
    if matches!(start, Start::Waits(IN_PLACE_OF_DISCARDED)) {
        (findings.index, findings.values) = Default::default();
    }
    if start.end_of_copy().is_some_and(|end| last_readable <= end.index) {
        // Only the end of the log is missing, and the start's recovery note already reports that.
        log = LogInspection::default();
    }
    let has_peers = has_peers.or(matches!(start, Start::Waits(_)).then_some(true));
    let id = owner.map_or("ID".to_owned(), |owner| Hex(owner.member.0).to_string());
    let advice = Advice { path, id: &id, has_peers };
    let count = list(&mut text, &findings, &log, has_peers, start.end_of_copy().is_some());
    let verdict = match start.lacks_data() || !findings.values.is_empty() {
        true => Verdict::Lacking,
        false if count > 0 => Verdict::Redundant,
        false => Verdict::Whole,
    };
    let _ = writeln!(text, "damaged places: {count}\n{start}");
    if verdict != Verdict::Whole {
        let _ = writeln!(text, "what to do: {}", advice.text(verdict, &start));
    }
    Ok((verdict, text))
}

/// Writes each damaged place with its consequence. Returns their number.
fn list(
    text: &mut String,
    data: &Findings,
    log: &LogInspection,
    has_peers: Option<bool>,
    is_copy: bool,
) -> usize {
    let either = |with_peers: &str, alone: &str| match has_peers {
        Some(true) => with_peers.to_owned(),
        Some(false) => alone.to_owned(),
        None => format!("in a cluster, {with_peers}; for a lone member, {alone}"),
    };
    let harmless = "a start goes on, because the member needs nothing that only this place has";
    let kinds = [
        (
            &data.superblock,
            "a start makes it anew, if the manifest and wal/end are whole".to_owned(),
        ),
        (&data.index, either("a start gets a snapshot from a peer", "a start is refused")),
        (
            &data.values,
            either(
                "the member gets these values from a peer, if it still needs them",
                "reads of these values fail, unless the member's archive has them",
            ),
        ),
        (
            &log.damaged,
            either(
                "a start gets lost entries from the peers, if the member still knows its vote",
                match is_copy {
                    true => {
                        "a start from this copy gives up all later entries, which `util salvage` can save"
                    }
                    false => {
                        "a start is refused if entries are lost, unless the member's archive has them"
                    }
                },
            ),
        ),
        (&data.redundant, harmless.to_owned()),
        (&log.redundant, harmless.to_owned()),
    ];
    for (findings, consequence) in &kinds {
        for Fault { place, cause, .. } in *findings {
            let _ = writeln!(text, "damage in {place}: {cause}\n  {consequence}");
        }
    }
    kinds.iter().map(|(findings, _)| findings.len()).sum()
}

const IN_PLACE_OF_DISCARDED: &str =
    "a snapshot. The member has removed its outdated state to make room for that";

/// The outcome of a start without an archive.
enum Start {
    /// The member has its state and its log, which ends with this entry.
    Succeeds(Position, Vec<RecoveryNote>),
    /// The member waits for its peers to send the data that the text names.
    Waits(&'static str),
    Refused(Cause),
}

impl Start {
    fn tried(files: &MemberFiles, owner: Option<EngineIdentity>) -> Start {
        let folder = &files.folder;
        let checked = refuse_disowned(folder);
        if let Err(why) =
            checked.and_then(|()| check_mounted(folder)).and_then(|()| check_id(folder))
        {
            return Start::Refused(why);
        }
        let Some(EngineIdentity { cluster, member }) = owner else {
            return Start::Refused(
                FaultKind::LostBirth.because("neither the superblock nor the log names the member"),
            );
        };
        let config = BootConfig {
            cluster,
            member,
            incarnation: Incarnation(1),
            boot_id: identity::boot_id(),
            limits: Limits::default(),
            seed: 0,
            genesis: Vec::new(),
            wal: WalOptions::default(),
            engine: engine_options(),
            force_new: false,
            raise: Default::default(),
            accepted_copy: None,
            archives: false,
            advertised: None,
        };
        match boot(Arc::new(files.disk()), &config, Instant(0)) {
            Err(fault) => Start::Refused(fault.into()),
            Ok(booted) if booted.engine.has_discarded_state() => {
                Start::Waits(IN_PLACE_OF_DISCARDED)
            }
            Ok(booted) if booted.node.lacks_state() => Start::Waits("a snapshot"),
            Ok(booted) if booted.node.virtual_tail().is_some() && !booted.node.is_copy() => {
                Start::Waits("the lost entries")
            }
            Ok(booted) => Start::Succeeds(booted.wal.last(), booted.notes),
        }
    }

    fn end_of_copy(&self) -> Option<Position> {
        let Start::Succeeds(last, notes) = self else { return None };
        notes.iter().any(|note| matches!(note, RecoveryNote::Copy { .. })).then_some(*last)
    }

    fn lacks_data(&self) -> bool {
        !matches!(self, Start::Succeeds(..))
    }
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Start::Succeeds(last, notes) => {
                let (term, index) = (last.term.0, last.index.0);
                write!(f, "a start succeeds, and the log ends in term {term} with entry {index}")?;
                let mut others =
                    notes.iter().filter(|note| !matches!(note, RecoveryNote::Damaged { .. }));
                others.try_for_each(|note| write!(f, "\n  it notes: {note}"))
            }
            Start::Waits(what) => write!(f, "a start succeeds, and waits until peers send {what}"),
            Start::Refused(why) => write!(f, "a start is refused: {}", why.text.trim_end()),
        }
    }
}

struct Advice<'a> {
    path: &'a Path,
    id: &'a str,
    /// Whether the member has peers. `None` if the member list is lost, or the log changes it.
    has_peers: Option<bool>,
}

impl Advice<'_> {
    fn text(&self, verdict: Verdict, start: &Start) -> String {
        if verdict == Verdict::Redundant {
            return "start the member. Replace its disk if damage appears again".to_owned();
        }
        let in_cluster = match start {
            Start::Refused(_) => {
                format!("move its files aside, and run `holdfast ctl member replace {}`", self.id)
            }
            _ => "start the member, and it repairs itself from its peers".to_owned(),
        };
        let alone = format!(
            "if the member has an archive, start it with the archive, which may have the lost entries \
             or values. Otherwise `holdfast util salvage {}` saves what can be read, and `holdfast \
             util snapshot restore` makes a new data directory from that file or from a backup",
            self.path.display()
        );
        match self.has_peers {
            Some(true) => format!("{in_cluster}. If no peer has the data: {alone}"),
            Some(false) => alone,
            None => format!("in a cluster, {in_cluster}. For a lone member: {alone}"),
        }
    }
}
