//! Decides what a turn does: whether it compacts, when it may propose, how much it applies, and
//! whether the node may work ahead between two turns.
//!
//! [`plan`] is a pure function. The turn and the node's deadline both use it, so the node never
//! wakes for work that its turn would not do.
//!
//! Laws:
//!  1. While an entry is partly applied, nothing is compacted.
//!  2. Compaction and applying alternate while both have work.
//!  3. A turn that writes to the log or sends messages leaves its committed entries to the next
//!     turn, at most once in a row. Applying takes longer than all else in a turn, and the disk and
//!     the other members can work in the meantime. A leader that has the only vote does not wait.
//!
//! Worked example: a follower gets an entry, and learns that the one before is committed. The turn
//! gives the new entry to the log. The next turn applies the committed one.
//!
//! Leaves out which commands make up an entry (`node/proposer/queue.rs`), and how much one turn
//! applies (`node/applier/results.rs`).

use crate::api::status::Role;
use crate::node::Node;
use crate::node::output::{Effect, Output};
use crate::time::Instant;

/// The parts of a node's state from which a turn is planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) struct TurnState {
    pub role: Role,
    /// There is a leader, and the connection to it is not lost. A proposal would be dropped otherwise.
    pub has_leader: bool,
    /// This member leads and has the only vote.
    pub leads_alone: bool,
    /// A snapshot from a peer is being installed, and consensus waits for that.
    pub is_installing: bool,
    /// The time of the next heartbeat, or of an earlier election or batch of reads.
    pub next_tick: Instant,
    /// This turn has reached the first entry of a term, a membership change, or an entry that it cannot
    /// apply. The work that follows from such an entry is done in the next turn.
    pub has_follow_up: bool,
    pub proposals: Proposals,
    pub entries: Entries,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) struct Proposals {
    /// There are commands, expired leases or an alarm to propose.
    pub are_waiting: bool,
    /// Some of the commands were forwarded by followers.
    pub are_forwarded: bool,
    /// The crate `raft` has dropped a proposal since the last tick.
    pub was_dropped: bool,
    /// The leader must first apply a change of the voters (`raft/membership.rs`), or end a hand-over.
    pub await_change: bool,
    /// A log batch is about to be written, and further commands can join it.
    pub can_join: bool,
    /// The maximum number of log batches is on its way to the disk.
    pub is_disk_busy: bool,
    /// The earliest time for the next log batch (`node/proposer/gathering.rs`).
    pub next_batch: Instant,
}

/// Entries of the log that are not applied yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) struct Entries {
    /// Committed entries wait to be applied, and need not wait for a checkpoint.
    pub are_committed: bool,
    /// The backlog of committed entries is so large, in bytes, that nothing more may be proposed.
    pub are_too_many: bool,
    /// An entry is partly applied.
    pub is_one_begun: bool,
    /// An uncommitted entry is on its way to the disk, and may be applied before its commit.
    pub is_one_ahead: bool,
    /// A physical compaction has more to remove.
    pub is_compaction_pending: bool,
    /// The previous turn did a step of the compaction.
    pub was_compacted: bool,
    /// The previous turn has left its committed entries to this turn.
    pub was_postponed: bool,
    /// This turn writes to the log or sends messages.
    pub has_orders: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) struct Plan {
    /// The turn does a step of the physical compaction.
    pub compacts: bool,
    /// The earliest time for the next proposal; [`Instant::NEVER`] while an event must come first.
    pub proposes_from: Instant,
    pub applies: Applies,
    /// The node may apply an uncommitted entry before the next turn.
    pub works_ahead: bool,
    /// The latest time for the next turn.
    pub next_turn: Instant,
}

/// How much of the committed entries a turn applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) enum Applies {
    Slice,
    /// A slice that stops at the end of the partly applied entry, because compaction waits for that end.
    EntryInPart,
    Nothing,
}

/// Decides what the next turn does. The result depends only on `state`.
pub(in crate::node) fn plan(state: &TurnState) -> Plan {
    let entries = &state.entries;
    let is_compacting = entries.is_compaction_pending && !state.is_installing;
    let must_yield = entries.are_committed && (entries.was_compacted || entries.was_postponed);
    let is_postponed =
        entries.are_committed && entries.has_orders && !entries.was_postponed && !state.leads_alone;
    let proposes_from = proposes_from(state);
    Plan {
        compacts: is_compacting && !must_yield && !entries.is_one_begun,
        proposes_from,
        applies: match entries.is_compaction_pending && entries.is_one_begun {
            _ if is_postponed => Applies::Nothing,
            true => Applies::EntryInPart,
            false => Applies::Slice,
        },
        works_ahead: entries.is_one_ahead
            && state.leads_alone
            && !entries.are_committed
            && !entries.is_compaction_pending,
        next_turn: match is_compacting || entries.are_committed || state.has_follow_up {
            true => Instant(0),
            false if state.proposals.are_waiting => proposes_from.min(state.next_tick),
            false => state.next_tick,
        },
    }
}

/// The earliest time for the next proposal. A leader batches commands, and its own also wait while
/// its disk is busy. Forwarded ones do not: the other members can commit them without that disk.
fn proposes_from(state: &TurnState) -> Instant {
    let proposals = &state.proposals;
    let was_dropped = proposals.was_dropped && !proposals.are_forwarded;
    let is_disk_busy = proposals.is_disk_busy && !proposals.are_forwarded;
    let must_wait = state.is_installing || state.entries.are_too_many || was_dropped;
    match state.role {
        _ if must_wait || proposals.await_change => Instant::NEVER,
        Role::Leader if proposals.can_join => Instant(0),
        Role::Leader if is_disk_busy => Instant::NEVER,
        Role::Leader => proposals.next_batch,
        _ if state.has_leader => Instant(0),
        _ => Instant::NEVER,
    }
}

impl Node {
    /// The plan for the current turn. Only [`Plan::applies`] depends on the effects that `out` has so far.
    pub(in crate::node) fn plan(&self, out: Option<&Output>) -> Plan {
        plan(&self.turn_state(out))
    }

    fn turn_state(&self, out: Option<&Output>) -> TurnState {
        let limits = &self.config.limits;
        let is_order = |effect: &Effect| matches!(effect, Effect::Append(_) | Effect::Send { .. });
        let mut proposals = self.proposer.state(&self.appends, &self.raft, limits);
        proposals.are_waiting |= self.space.is_alarm_wanted()
            || (self.leases.is_overdue && self.leases.may_expire(limits, self.brakes()));
        let may_apply = !self.must_not_apply();
        TurnState {
            role: self.raft.role(),
            has_leader: self.raft.leader().is_some_and(|leader| {
                leader == self.config.member || !self.members.is_lost(leader)
            }),
            leads_alone: self.raft.leads_alone(),
            is_installing: self.raft.is_installing() || self.repairs.is_replacing_state(),
            next_tick: self
                .next_tick
                .min(self.leadership.next_campaign())
                .min(self.reads.deadline()),
            has_follow_up: self.last_turn.has_follow_up,
            proposals,
            entries: Entries {
                are_committed: self.applier.has_committed() && may_apply,
                are_too_many: self.has_too_many_entries(),
                is_one_begun: self.applier.is_within_entry(),
                is_one_ahead: self.is_one_ahead() && may_apply,
                // Compaction waits for the end of a blocked entry, and must not cause turns meanwhile.
                is_compaction_pending: self.machine.compaction_pending()
                    && self.fencing.fence().is_none()
                    && (may_apply || !(self.repairs.needs_state() || self.applier.awaits_value)),
                was_compacted: self.last_turn.has_compacted,
                was_postponed: self.last_turn.has_postponed,
                has_orders: out.is_some_and(|out| out.effects.iter().any(is_order)),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Instant = Instant(900);
    const BATCH: Instant = Instant(300);

    /// A leader among several members with nothing to do.
    const IDLE: TurnState = TurnState {
        role: Role::Leader,
        has_leader: true,
        leads_alone: false,
        is_installing: false,
        next_tick: TICK,
        has_follow_up: false,
        proposals: Proposals {
            are_waiting: false,
            are_forwarded: false,
            was_dropped: false,
            await_change: false,
            can_join: false,
            is_disk_busy: false,
            next_batch: BATCH,
        },
        entries: Entries {
            are_committed: false,
            are_too_many: false,
            is_one_begun: false,
            is_one_ahead: false,
            is_compaction_pending: false,
            was_compacted: false,
            was_postponed: false,
            has_orders: false,
        },
    };

    fn with(change: impl Fn(&mut TurnState)) -> TurnState {
        let mut state = IDLE;
        change(&mut state);
        state
    }

    #[test]
    fn the_plan_delays_proposals_until_a_batch_may_leave() {
        let waiting = |change: &dyn Fn(&mut TurnState)| {
            let plan = plan(&with(|state| {
                state.proposals.are_waiting = true;
                change(state);
            }));
            (plan.proposes_from, plan.next_turn)
        };
        let never = (Instant::NEVER, TICK);
        let at_once = (Instant(0), Instant(0));
        assert_eq!(plan(&IDLE).next_turn, TICK, "nothing waits");
        assert_eq!(waiting(&|_| ()), (BATCH, BATCH));
        assert_eq!(waiting(&|state| state.proposals.can_join = true), at_once);
        assert_eq!(waiting(&|state| state.proposals.is_disk_busy = true), never);
        assert_eq!(waiting(&|state| state.proposals.was_dropped = true), never);
        assert_eq!(waiting(&|state| state.is_installing = true), never);
        let follower = |state: &mut TurnState| state.role = Role::Follower;
        assert_eq!(waiting(&follower), at_once, "the leader decides about batches");
        assert_eq!(
            waiting(&|state| (state.role, state.has_leader) = (Role::Candidate, false)),
            never
        );
        let forwarded = |state: &mut TurnState| {
            let proposals = &mut state.proposals;
            (proposals.are_forwarded, proposals.is_disk_busy) = (true, true);
            proposals.was_dropped = true;
        };
        assert_eq!(waiting(&forwarded), (BATCH, BATCH), "others can commit these");
        let full = |state: &mut TurnState| state.entries.are_too_many = true;
        assert_eq!(waiting(&full).0, Instant::NEVER);
    }

    /// Each row: flags of the entries, whether the member is the only voter, whether the turn
    /// compacts, and how much it applies.
    #[test]
    fn compaction_and_applying_alternate() {
        use Applies::{EntryInPart, Nothing, Slice};
        let rows: [(&str, bool, bool, Applies); 14] = [
            ("", false, false, Slice),
            ("compaction", false, true, Slice),
            ("compaction compacted", false, true, Slice),
            ("committed compaction", false, true, Slice),
            ("committed compaction compacted", false, false, Slice),
            ("committed compaction postponed", false, false, Slice),
            ("committed compaction begun", false, false, EntryInPart),
            ("committed begun", false, false, Slice),
            ("committed orders", false, false, Nothing),
            ("committed orders postponed", false, false, Slice),
            ("committed orders", true, false, Slice),
            ("committed compaction begun orders", false, false, Nothing),
            ("orders", false, false, Slice),
            ("compaction orders", false, true, Slice),
        ];
        for (words, leads_alone, compacts, applies) in rows {
            let has = |word: &str| words.split(' ').any(|one| one == word);
            let state = with(|state| {
                state.leads_alone = leads_alone;
                state.entries = Entries {
                    are_committed: has("committed"),
                    is_one_begun: has("begun"),
                    is_compaction_pending: has("compaction"),
                    was_compacted: has("compacted"),
                    was_postponed: has("postponed"),
                    has_orders: has("orders"),
                    ..state.entries
                };
            });
            let plan = plan(&state);
            assert_eq!((plan.compacts, plan.applies), (compacts, applies), "{words}");
            let has_work = has("committed") || has("compaction");
            assert_eq!(plan.next_turn, if has_work { Instant(0) } else { TICK }, "{words}");
        }
    }

    #[test]
    fn only_an_idle_lone_leader_applies_an_entry_before_its_commit() {
        let ahead = |change: &dyn Fn(&mut TurnState)| {
            plan(&with(|state| {
                (state.leads_alone, state.entries.is_one_ahead) = (true, true);
                change(state);
            }))
            .works_ahead
        };
        assert!(ahead(&|_| ()));
        assert!(!ahead(&|state| state.leads_alone = false));
        assert!(!ahead(&|state| state.entries.is_one_ahead = false));
        assert!(!ahead(&|state| state.entries.are_committed = true));
        assert!(!ahead(&|state| state.entries.is_compaction_pending = true));
    }
}
