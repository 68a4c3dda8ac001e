//! Prepares the start from a copy of a running member, or from a backup that was unpacked over newer files.
//!
//! Such files look like a log that has lost entries. FORMAT.md says what tells the cases apart.
//!
//! Laws:
//!  1. Without evidence of a copy nothing happens here, and a loss is repaired or refused
//!     ([`damaged`](super::damaged)). The operator's `--accept-copy` counts as evidence.
//!  2. The member keeps the highest term and vote of any file. The latest entry that any file names
//!     becomes its *virtual tail*: the last entry that it may have acknowledged and lost.
//!  3. Only a sole voter gives that tail up here. In a cluster, all voters must report a copy first
//!     (`core/src/node/repair/log.rs`).
//!  4. If the files name entries that the new log lacks, the files are kept aside before any is removed.
//!
//! Worked example: the backup ends with 25@2, and a leftover segment has 60@3 to 70@3. A lone member keeps
//! the files in `leftover.<id>`, and starts in term 3 with a log that ends at 25@2.

use holdfast_core::api::membership::MemberChange;
use holdfast_core::id::{Index, Position};
use holdfast_core::store::{Fault, FaultKind};
use holdfast_storage::disk::FileName;
use holdfast_storage::engine::{CopiedStates, EngineIdentity, EngineOptions, KnownPeers};
use holdfast_storage::wal::{CopiedLog, RecoveryNote, Salvage};

use super::damaged::{Opening, changes_of_members};

const STARTING: &str = "cannot start from this copy";

#[derive(Clone, Copy, Debug)]
pub(super) struct CopyFlags {
    /// `--accept-copy`.
    pub token: Option<u32>,
    /// Whether the member has an archive, which may have the values that the copy lacks.
    pub archives: bool,
}

/// The kind of copy that the files are known to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    /// A backup that was unpacked over later files. Its log must reach the batch that its `wal/end` names.
    PutBack,
    /// The copy of a running member. Its log may lack the batch that its `wal/end` names.
    Running,
    /// A copy that the operator has confirmed with `--accept-copy`.
    Accepted,
}

impl Opening<'_> {
    /// If the files are a copy whose log needs rebuilding, writes `data/new-log` for that rebuild.
    pub(super) fn prepare_copy(
        &mut self,
        options: &EngineOptions,
        flags: CopyFlags,
    ) -> Result<Option<RecoveryNote>, Fault> {
        let (disk, (identity, log_options)) = (self.disk, self.log);
        if let Some(file) = self.find(Salvage::unfinished_file()) {
            let note = self.resume_copy(file)?;
            return self.list_files().map(|()| note);
        }
        let Some(log) = CopiedLog::find(&**disk, identity) else { return Ok(None) };
        let Some((mut states, evidence)) = self.evidence(&log, flags)? else { return Ok(None) };
        if states.lacking.is_some() && evidence == Evidence::PutBack || !self.may_be_damage() {
            return Ok(None);
        }
        self.complete_state(&mut states, options, flags)?;
        let after = states.checkpoint().at;
        let note = |last, tail, aside| Some(RecoveryNote::Copy { last, tail, aside });
        let whole = log.end_if_whole(log_options, after);
        if let Some(last) = whole.filter(|last| *last >= states.newest) {
            states.save_choice()?;
            let is_told = evidence == Evidence::Accepted || log.is_moved && !log.is_stopped;
            return Ok(note(last, None, None).filter(|_| is_told));
        }
        let rest = log.rest(after, states.newest)?;
        let is_explained = match evidence {
            Evidence::Accepted => true,
            Evidence::Running
                if rest.lacks_start && !self.has_peers(states.checkpoint(), states.birth()) =>
            {
                false
            }
            Evidence::Running => !rest.is_damaged,
            Evidence::PutBack => !rest.is_damaged && rest.has_witnessed && rest.left.tail.is_some(),
        };
        if !is_explained {
            return Ok(None);
        }
        let (last, tail) = (rest.left.entries.last().map_or(after, |it| it.at), rest.left.tail);
        let aside = tail.map(|tail| keep_aside(self, &log, &states, tail)).transpose()?;
        states.save_choice()?;
        self.with_tail(rest.left, &states)?.save(&**disk, after)?;
        states.forget_others()?;
        self.list_files()?;
        Ok(note(last, tail, aside))
    }

    /// Looks for evidence of a copy (law 1). This runs at each start, so the states are read only
    /// if a copy is plausible.
    fn evidence(
        &self,
        log: &CopiedLog<'_>,
        flags: CopyFlags,
    ) -> Result<Option<(CopiedStates, Evidence)>, Fault> {
        let is_accepted = flags.token == Some(log.token());
        let is_evident = is_accepted || log.is_moved || log.has_later_segment()?;
        let is_possible = is_evident || CopiedStates::are_several(&self.files);
        let Some(states) = is_possible.then(|| self.states()).flatten() else { return Ok(None) };
        // Only a member with peers can have received a state that lies beyond its log.
        let is_beyond = states.newest > states.checkpoint().at && states.newest.index > log.last();
        let evidence = match is_evident || states.newest.term > log.term {
            _ if is_accepted => Evidence::Accepted,
            true if !log.is_stopped => Evidence::Running,
            true => Evidence::PutBack,
            false if is_beyond && !self.has_peers(states.checkpoint(), states.birth()) => {
                Evidence::PutBack
            }
            false => return Ok(None),
        };
        Ok(Some((states, evidence)))
    }

    fn states(&self) -> Option<CopiedStates> {
        let owner = EngineIdentity { cluster: self.log.0.cluster, member: self.log.0.member };
        CopiedStates::find(self.disk, owner, &self.files)
    }

    /// Finishes the steps of an interrupted start, if `file` is the new log of a copy.
    fn resume_copy(&self, file: &(FileName, u64)) -> Result<Option<RecoveryNote>, Fault> {
        let Some(states) = self.states() else { return Ok(None) };
        let after = states.checkpoint().at;
        let left = self.load(file, after)?;
        let Some(left) = left.filter(|left| left.is_copy) else { return Ok(None) };
        states.forget_others()?;
        let last = left.entries.last().map_or(after, |entry| entry.at);
        Ok(Some(RecoveryNote::Copy { last, tail: left.tail, aside: Some("leftover.*".into()) }))
    }

    /// Falls back to a state that has all its files. If there is none, fails unless a peer or an
    /// archive can supply the data.
    fn complete_state(
        &mut self,
        states: &mut CopiedStates,
        options: &EngineOptions,
        flags: CopyFlags,
    ) -> Result<(), Fault> {
        if states.lacking.is_some() {
            states.choose_complete_state(options);
        }
        let Some(file) = &states.lacking else { return Ok(()) };
        if flags.archives || !self.is_forced && self.has_peers(states.checkpoint(), states.birth())
        {
            return Ok(());
        }
        let cause = "the file is missing or incomplete. This directory is a copy of a running member, which \
                     has probably replaced the file while it was copied";
        Err(Fault::of(FaultKind::IncompleteCopy, STARTING, file.to_string(), cause))
    }

    /// Drops the record of lost entries for a sole voter or a forced start (law 3). Entries that
    /// the original had lost before it was copied still count as lost.
    fn with_tail(&self, mut left: Salvage, states: &CopiedStates) -> Result<Salvage, Fault> {
        let earlier = self.earlier_loss(states.checkpoint().at, left.hard_state.term)?;
        left.is_copy = earlier.as_ref().is_none_or(|earlier| earlier.is_copy);
        if left.is_copy && (self.is_forced || self.is_only_voter(&left, states)) {
            left.tail = None;
        } else if let Some(earlier) = earlier {
            left.tail = left.tail.max(earlier.tail);
            earlier.fragments.from(Index(0)).for_each(|it| left.fragments.add(it.clone()));
        }
        Ok(left)
    }

    /// `data/peers` may be newer than the log, and then shows members that were added since.
    fn is_only_voter(&self, left: &Salvage, states: &CopiedStates) -> bool {
        let checkpoint = states.checkpoint();
        let (mut voters, mut learners) = (checkpoint.voters.clone(), checkpoint.learners.clone());
        for change in changes_of_members(left.entries.iter()) {
            match change {
                MemberChange::Add { id, is_learner: true, .. } => learners.push(id),
                MemberChange::Add { id, .. } | MemberChange::Promote { id } => voters.push(id),
                MemberChange::ForceNew { id } => voters = vec![id],
                _ => {}
            }
        }
        let known = KnownPeers::recall(&**self.disk, states.birth());
        voters.retain(|id| !known.removed.contains(id));
        voters == [self.log.0.member] && known.births.keys().all(|id| learners.contains(id))
    }

    /// Adds the advice to use `--accept-copy` to the refusal of a log (law 1).
    pub(super) fn offer_to_accept(&self, mut fault: Fault) -> Fault {
        if let Some(log) = CopiedLog::find(&**self.disk, self.log.0) {
            fault.cause += &format!(
                ". Either the disk has lost a part of the log, or this directory is a copy of a running \
                 member. To start a copy, add `--accept-copy={:08x}` to the member's flags. That gives up the \
                 first missing entry and all later ones",
                log.token()
            );
        }
        fault
    }
}

/// Keeps the leftover files in a folder (law 4). A repeated start derives the same folder name, but
/// a later rollback derives a different one.
fn keep_aside(
    opening: &Opening<'_>,
    log: &CopiedLog<'_>,
    states: &CopiedStates,
    tail: Position,
) -> Result<String, Fault> {
    let id = log.token() ^ (tail.index.0 as u32) ^ (tail.term.0 as u32).reverse_bits();
    let folder = format!("leftover.{id:08x}");
    let segments = log.segments()?.into_iter().map(|(file, _)| file);
    let files: Vec<_> = states.sealed_files().chain(segments).collect();
    let kept = opening.disk.keep_aside(&folder, &files);
    kept.map_err(|error| Fault::disk("cannot keep the leftover files", &folder, error))?;
    Ok(folder)
}
