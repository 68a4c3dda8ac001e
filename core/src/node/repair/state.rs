//! Replaces an unusable state with the snapshot of a peer. This is the last resort.
//!
//! The state cannot be used if its key index is lost, or if the next command needs a damaged value
//! that no peer sends. Any peer may send the snapshot, because it contains only committed entries.
//!
//! Laws:
//!  1. If the log has the snapshot's last entry, the log stays. Its later entries may be
//!     acknowledged.
//!  2. Such a snapshot is installed only when its last entry is durable in the log, because at
//!     startup the log must reach the checkpoint.
//!  3. Nothing is applied, compacted or saved while the state is lost or being replaced.
//!
//! Worked example: the page file of n2 is gone, and its log has the entries 81 to 95. n2 votes and
//! acknowledges entries as before. n3 sends its checkpoint at 90. n2 applies the entries from 91 on.

use super::{RepairHandler, Repairs};
use crate::api::status::Role;
use crate::id::{Index, MemberId, Position};
use crate::message::Message;
use crate::message::repair::Repair;
use crate::node::applier::StagedSnapshot;
use crate::node::output::{Effect, Output};
use crate::raft::Raft;
use crate::raft::duties::Condition;
use crate::time::Instant;

/// Election timeouts for which a command waits for a damaged value before a snapshot is asked for.
const PATIENCE_TIMEOUTS: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StateHealth {
    Usable,
    /// The entry `at` needs a damaged value. `is_due` says that it is to be tried again.
    Blocked {
        at: Position,
        since: Instant,
        is_due: bool,
    },
    /// The state is lost, and the store is empty. The log needs a state that includes the entry `least`.
    Lost {
        least: Index,
    },
    /// The member has removed its files, and needs a state that includes the entry `least`.
    Discarded {
        least: Index,
    },
    /// A snapshot is being installed.
    Replacing,
}

impl StateHealth {
    pub(super) fn at_start(is_lost: bool, checkpoint: Index) -> StateHealth {
        if is_lost {
            StateHealth::Lost { least: checkpoint.max(Index(1)) }
        } else {
            StateHealth::Usable
        }
    }

    /// Lets the next turn try a blocked entry again.
    pub(super) fn retry(&mut self) {
        if let StateHealth::Blocked { is_due, .. } = self {
            *is_due = true;
        }
    }

    /// The entry that a snapshot must include to be of help, if one is needed.
    fn least(self) -> Option<Index> {
        match self {
            // The blocked entry may be partly applied. The engine then accepts only later snapshots.
            StateHealth::Blocked { at, .. } => Some(at.index.next()),
            StateHealth::Lost { least } | StateHealth::Discarded { least } => Some(least),
            StateHealth::Usable | StateHealth::Replacing => None,
        }
    }

    /// Tells the operator why the member applies no entries; `None` if it waits for nothing.
    pub(super) fn waits_for(self) -> Option<String> {
        let what = match self {
            StateHealth::Blocked { at, .. } => format!("the entry {at} needs a damaged value"),
            StateHealth::Lost { .. } => "the state on this disk is damaged".into(),
            StateHealth::Usable | StateHealth::Discarded { .. } | StateHealth::Replacing => {
                return None;
            }
        };
        Some(format!(
            "{what}, so this member applies no entries until another member has sent its data. \
             Start all members. If none has the data, \
             restore a backup, or run `util salvage`"
        ))
    }
}

impl Repairs {
    /// Whether the next entry needs a damaged value, and is not to be tried again yet.
    pub(crate) fn is_blocked(&self) -> bool {
        matches!(self.health, StateHealth::Blocked { is_due: false, .. })
    }

    /// Whether this member needs a snapshot, which may then supersede its unapplied committed entries.
    pub(crate) fn needs_state(&self) -> bool {
        self.health.least().is_some()
    }

    /// Notes whether the entry at `at` has stopped at a damaged value.
    pub(crate) fn set_blocked(&mut self, now: Instant, at: Position, is_blocked: bool) {
        self.health = match self.health {
            _ if !is_blocked => StateHealth::Usable,
            StateHealth::Blocked { since, .. } => StateHealth::Blocked { at, since, is_due: false },
            _ => StateHealth::Blocked { at, since: now, is_due: false },
        };
    }

    /// Whether a snapshot up to `at` would help this member's repair, even if the member has not
    /// asked for it.
    pub(crate) fn wants_snapshot(&self, at: Position, raft: &Raft) -> bool {
        let is_short = self.lost_tail(raft).is_some() && at.index > raft.last().index;
        let helps = self.health.least().map_or(is_short, |least| at.index >= least);
        helps && !raft.is_installing() && raft.role() != Role::Leader
    }

    pub(crate) fn is_replacing_state(&self) -> bool {
        matches!(self.health, StateHealth::Replacing)
    }

    /// Waits for a snapshot, because the state up to `applied` was discarded (`health/discarding.rs`).
    pub(crate) fn await_state_after(&mut self, applied: Index, raft: &mut Raft) {
        self.health = StateHealth::Discarded { least: applied.next() };
        raft.set(Condition::LacksState, true);
    }

    /// Ends the repair after a snapshot has replaced the state.
    pub(crate) fn state_is_usable(&mut self, raft: &mut Raft) {
        self.health = StateHealth::Usable;
        raft.set(Condition::MissesChange, false);
        raft.set(Condition::LacksState, false);
        raft.set(Condition::ReplacesState, false);
    }
}

impl RepairHandler<'_> {
    /// The peer to ask for a snapshot now, and the entry that the snapshot must include. The peer is
    /// `None` if none is connected.
    pub(super) fn wanted_state(&self, now: Instant) -> Option<(Option<MemberId>, Index)> {
        let patience = self.config.limits.election_timeout * PATIENCE_TIMEOUTS;
        let health = self.repairs.health;
        let is_early =
            matches!(health, StateHealth::Blocked { since, .. } if now.since(since) < patience);
        let Some(least) = health.least().filter(|_| !is_early) else {
            return self.peer_ahead().map(|(peer, applied)| (Some(peer), applied));
        };
        let peers: Vec<MemberId> = self.members.connected().collect();
        Some((peers.get(self.repairs.rounds % peers.len().max(1)).copied(), least))
    }

    pub(super) fn ask_for_state(
        &self,
        wanted: Option<(Option<MemberId>, Index)>,
        out: &mut Output,
    ) {
        let is_busy = self.raft.role() == Role::Leader || self.raft.is_installing();
        if let Some((Some(to), least)) = wanted.filter(|_| !is_busy) {
            out.send(to, Message::Repair(Repair::AskState { least }));
        }
    }

    /// Sends a peer the checkpoint. If that is too old, makes a newer one for the peer's next request.
    pub(crate) fn offer_state(&mut self, to: MemberId, least: Index, out: &mut Output) {
        let is_known = self.raft.voters().contains(&to) || self.raft.learners().contains(&to);
        let is_busy = !self.may_save_state || self.raft.is_installing();
        if !is_known || is_busy || self.repairs.shipping.contains(&to) {
            return;
        }
        let meta = self.raft.log().checkpoint().clone();
        if meta.at.index >= least && (meta.voters.contains(&to) || meta.learners.contains(&to)) {
            self.repairs.set_shipping(to, true);
            self.checkpoints.receivers.offered(to, meta.at.index);
            out.effects.push(Effect::Ship { to, meta, term: self.raft.term() });
        } else if self.applier.published().applied.index >= least {
            self.checkpoints.want();
        }
    }

    /// Begins to install a snapshot for which [`Repairs::wants_snapshot`] holds. Returns false if
    /// the snapshot's last entry is not durable in the log yet (law 2).
    pub(crate) fn replace_state(&mut self, snapshot: StagedSnapshot, out: &mut Output) -> bool {
        let StagedSnapshot { from, term, meta } = snapshot.clone();
        if self.raft.has_entry(meta.at) {
            if !self.raft.commit_if_durable(meta.at) {
                self.applier.stage(snapshot);
                return false;
            }
            out.effects.push(Effect::Replace { meta });
        } else if !self.raft.staged_by_any_member(from, term, &meta) {
            out.effects.push(Effect::Discard { at: meta.at });
            return true;
        }
        self.repairs.health = StateHealth::Replacing;
        self.raft.set(Condition::ReplacesState, true);
        true
    }
}
