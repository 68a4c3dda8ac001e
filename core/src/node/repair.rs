//! Keeps a member in its cluster while its disk lacks data, and fetches that data from peers.
//!
//! | what is missing | meanwhile the member | the repair |
//! |---|---|---|
//! | entries at the end of the log | votes as if it had them, and is no candidate | `repair/log.rs` |
//! | a value that a command needs | applies nothing, and goes on with its log | the storage engine fetches the value; a snapshot is the last resort (`repair/state.rs`) |
//! | the whole state | applies nothing, goes on with its log, and is no candidate | `repair/state.rs` |
//! | any other value | goes on | the storage engine fetches it |
//!
//! Law: a leader that still has damage after half an election timeout transfers the leadership. The
//! next leader may have damage, too, so the pause between attempts doubles each time.
//!
//! Worked example: a transaction compares a value whose block is damaged. The turn stops applying.
//! A millisecond later a peer has sent the block's records, and the next turn continues.

mod fragments;
mod log;
mod state;

use std::collections::BTreeSet;
use std::time::Duration;

use super::NodeConfig;
use super::applier::Applier;
use super::checkpoints::Checkpoints;
use super::fact::Fact;
use super::members::Members;
use super::output::Output;
use super::proposer::Proposer;
use crate::api::status::Role;
use crate::id::{Index, MemberId, Position};
use crate::limits::Limits;
use crate::message::repair::Repair;
use crate::raft::Raft;
use crate::time::Instant;
pub use fragments::Fragments;
use log::LogRefill;
use state::StateHealth;

/// The index of the virtual tail (the last entry that may have been acknowledged) if it is unknown.
/// The member may then have acknowledged any entry up to the tail's term.
pub const UNKNOWN_END: Index = Index(u64::MAX);

/// Election timeouts until a member first reports that it waits, and between two such reports.
const FIRST_REPORT_TIMEOUTS: u32 = 3;
const REPORT_TIMEOUTS: u32 = 30;

/// Election timeouts between a damaged leader's first and second attempt to hand over.
const HAND_OVER_TIMEOUTS: u32 = 4;

/// What a starting member has lost.
#[derive(Clone, Debug, Default)]
pub struct Losses {
    /// The virtual tail: the last entry that the member may have acknowledged.
    pub tail: Option<Position>,
    /// The readable entries that are not part of its log.
    pub fragments: Fragments,
    /// The state at the checkpoint cannot be loaded, and the store is empty.
    pub lacks_state: bool,
    /// The member has removed that state itself, to make room for a snapshot.
    pub has_discarded_state: bool,
    /// The files are a copy of a data directory, and that is the only reason why `tail` is set.
    pub is_copy: bool,
}

#[derive(Debug)]
pub(super) struct Repairs {
    refill: LogRefill,
    health: StateHealth,
    /// The peers to which a snapshot is on its way.
    shipping: BTreeSet<MemberId>,
    /// When the next round of questions to the peers is due, and the number of rounds so far.
    next_round: Instant,
    rounds: usize,
    /// When the member next reports what it waits for. `None` while it waits for nothing.
    next_report: Option<Instant>,
    /// When a damaged leader next tries to hand over, and the following pause. `None` without damage.
    hand_over: Option<(Instant, Duration)>,
    /// The voters that this member has asked to take over. A voter with damage refuses silently.
    heirs: Vec<MemberId>,
    /// The member has started from a copy, and has had no leader since.
    is_copy: bool,
}

impl Repairs {
    pub(super) fn new(losses: Losses, checkpoint: Index) -> Repairs {
        Repairs {
            refill: LogRefill::new(losses.fragments, losses.tail.is_some()),
            health: StateHealth::at_start(losses.lacks_state, checkpoint),
            shipping: BTreeSet::new(),
            next_round: Instant(0),
            rounds: 0,
            next_report: None,
            hand_over: None,
            heirs: Vec::new(),
            is_copy: losses.is_copy,
        }
    }

    /// Whether this run has asked peers for a repair. If so, a snapshot need not come from a leader.
    pub(crate) fn has_asked(&self) -> bool {
        self.rounds > 0
    }

    /// The transfer of a snapshot to a peer has begun or ended.
    pub(crate) fn set_shipping(&mut self, to: MemberId, is_shipping: bool) {
        match is_shipping {
            true => self.shipping.insert(to),
            false => self.shipping.remove(&to),
        };
    }

    pub(super) fn is_copy(&self, raft: &Raft) -> bool {
        self.is_copy && raft.leader().is_none()
    }

    /// Whether some values cannot be read, or the state cannot be used.
    pub(super) fn has_damage(&self) -> bool {
        self.hand_over.is_some() || self.health != StateHealth::Usable
    }

    /// The storage engine has found damage, or has repaired some.
    pub(crate) fn damage_changed(&mut self, now: Instant, is_unrepaired: bool, limits: &Limits) {
        self.health.retry();
        let timeout = limits.election_timeout;
        let first = (now + timeout / 2, timeout * HAND_OVER_TIMEOUTS);
        self.hand_over = is_unrepaired.then(|| self.hand_over.unwrap_or(first));
    }
}

/// The repairs, with the parts of the node that they read or change.
pub(super) struct RepairHandler<'a> {
    pub config: &'a NodeConfig,
    pub members: &'a Members,
    pub is_fenced: bool,
    pub may_save_state: bool,
    pub repairs: &'a mut Repairs,
    pub raft: &'a mut Raft,
    pub applier: &'a mut Applier,
    pub proposer: &'a mut Proposer,
    pub checkpoints: &'a mut Checkpoints,
}

impl RepairHandler<'_> {
    pub(super) fn receive(&mut self, from: MemberId, message: Repair, out: &mut Output) {
        match message {
            Repair::AskEntries { number, from: index } => {
                self.tell_entries(from, number, index, out)
            }
            Repair::Entries { number, answer } if number == self.config.incarnation.0 => {
                self.take_entries(from, *answer, out);
            }
            Repair::AskState { least } => self.offer_state(from, least, out),
            Repair::IsCopy { number } if number == self.config.incarnation.0 => {
                self.repairs.refill.copies.insert(from);
            }
            // The driver passes records to the storage engine.
            Repair::Entries { .. }
            | Repair::IsCopy { .. }
            | Repair::AskRecords { .. }
            | Repair::Records { .. } => {}
        }
    }

    pub(super) fn tick(&mut self, now: Instant, out: &mut Output) {
        self.repairs.is_copy = self.repairs.is_copy(self.raft);
        if self.is_fenced {
            return;
        }
        self.repairs.health.retry();
        self.refill_log(out);
        self.hand_over_if_damaged(now, out);
        let wanted_state = self.wanted_state(now);
        if self.lost_tail().is_none() && wanted_state.is_none() {
            self.repairs.next_report = None;
            return;
        }
        let timeout = self.config.limits.election_timeout;
        if now >= self.repairs.next_round {
            self.repairs.next_round = now + timeout / 2;
            self.repairs.rounds += 1;
            self.ask_for_entries(out);
            self.ask_for_state(wanted_state, out);
        }
        let due = self.repairs.next_report.get_or_insert(now + timeout * FIRST_REPORT_TIMEOUTS);
        if now >= *due {
            *due = now + timeout * REPORT_TIMEOUTS;
            let waits = [self.entries_in_question(), self.repairs.health.waits_for()];
            out.facts.extend(waits.into_iter().flatten().map(|what| Fact::Unrepaired { what }));
        }
    }

    fn hand_over_if_damaged(&mut self, now: Instant, out: &mut Output) {
        let Some((at, pause)) = self.repairs.hand_over else { return };
        if now < at || self.raft.role() != Role::Leader {
            return;
        }
        self.proposer.propose_gathered(self.raft);
        if let Some(to) = self.raft.hand_over(Index(0), &self.repairs.heirs) {
            if self.repairs.heirs.contains(&to) {
                self.repairs.heirs.clear();
            }
            self.repairs.heirs.push(to);
            self.repairs.hand_over = Some((now + pause, pause * 2));
            let what = format!("this leader has damaged data, and hands over to {to}");
            out.facts.push(Fact::Unrepaired { what });
        }
    }
}
