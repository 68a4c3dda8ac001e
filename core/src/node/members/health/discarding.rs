//! Brings back a member that is left behind, and has no room for two states.
//!
//! A member with a full disk misses the deletes that would free its disk. So the leader sends it a
//! snapshot once the leader's data are an eighth smaller than the member's. If a snapshot fits only
//! in place of the member's state, the member asks the leader whether it may *discard* that state.
//!
//! Leaves out the files (`storage/src/engine/discard.rs`), and whether the snapshot would fit
//! (`server/member/src/driver/room.rs`).
//!
//! Laws:
//!  1. The leader permits the discard only if a majority of the voters, not counting that member,
//!     confirm that they have an intact state that includes the member's. Each of them compares the
//!     log fingerprints.
//!  2. At most one member lacks its state at a time. The leader checks this by the members' reports, and
//!     by its own last permission. A member that asks to discard confirms nothing for another member.
//!  3. A member does not ask, confirm or permit while it knows of a broken assumption, differing
//!     data or the alarm CORRUPT.
//!  4. The log stays, and with it the term, the vote and the last entry. So the member votes as before.
//!
//! Worked example: n3 has 90 MB up to 500@2, and 10 MB are free. An operator deletes all but 15 MB. The
//! leader n1 offers its snapshot, and n3 asks. n1 and n2 have applied 500@2 with the same fingerprint,
//! so n1 permits the step. n3 removes its files, and takes the next offer.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::withdrawal::Trouble;
use crate::fencing::lineage::Point;
use crate::id::{Index, MemberId, Term};
use crate::message::{HealthNote, Message};
use crate::node::Node;
use crate::node::fact::Fact;
use crate::node::output::{Effect, Output};
use crate::store::Store;
use crate::time::Instant;

/// Election timeouts for which a member asks to discard its state after a snapshot did not fit. After
/// permitting that, the leader waits equally long for the report that the state is gone (law 2).
const REQUEST_TIMEOUTS: u32 = 2;

#[derive(Debug, Default)]
pub(in crate::node) struct Discarding {
    own: Option<OwnRequest>,
    survey: Option<Survey>,
    /// The member that got this leader's last permission, until it works again.
    permitted: Option<MemberId>,
    /// The peers that have reported a full disk since the last tick, and the bytes of their records.
    full_peers: BTreeMap<MemberId, u64>,
    /// A snapshot would help a peer with a full disk if this leader first reclaimed its dead records.
    pub wants_reclaim: bool,
}

/// This member's request to discard its state.
#[derive(Clone, Copy, Debug)]
struct OwnRequest {
    number: u64,
    state: Point,
    until: Instant,
    is_permitted: bool,
}

/// The leader's poll of the voters about one request to discard a state.
#[derive(Debug)]
struct Survey {
    /// The asking member, and the number of its request.
    request: (MemberId, u64),
    state: Point,
    term: Term,
    number: u64,
    whole: BTreeSet<MemberId>,
    /// The leader ignores other requests until this time.
    until: Instant,
}

impl Discarding {
    pub(super) fn permit(&mut self, number: u64) {
        if let Some(own) = self.own.as_mut().filter(|own| own.number == number) {
            own.is_permitted = true;
        }
    }

    pub(super) fn note_full_peer(&mut self, peer: MemberId, kept_bytes: u64) {
        self.full_peers.insert(peer, kept_bytes);
    }
}

impl Node {
    /// Notes that a snapshot did not fit. `fits_in_place` says that it would if the state were deleted.
    pub(in crate::node) fn snapshot_lacks_room(&mut self, now: Instant, fits_in_place: bool) {
        self.health.no_room_at = Some(self.raft.last().index);
        let until = now + self.config.limits.election_timeout * REQUEST_TIMEOUTS;
        let state = self.raft.point(self.applier.published().applied.index);
        let own = &mut self.health.discarding.own;
        *own = state.filter(|_| fits_in_place).map(|state| match *own {
            Some(own) if own.state == state => OwnRequest { until, ..own },
            _ => OwnRequest { number: now.0, state, until, is_permitted: false },
        });
    }

    /// Once per heartbeat: a member repeats its request to discard its state, and a leader sends
    /// its snapshot to each full peer whose state it would shrink.
    pub(in crate::node) fn tick_discarding(
        &mut self,
        now: Instant,
        store: &impl Store,
        out: &mut Output,
    ) {
        self.health.discarding.own.take_if(|own| now >= own.until);
        let is_over = |id: &mut MemberId| self.raft.matched(*id).is_none() || self.raft.works(*id);
        self.health.discarding.permitted.take_if(is_over);
        if let (Some(OwnRequest { number, state, .. }), Some(leader)) =
            (self.health.discarding.own, self.raft.leader())
            && leader != self.config.member
            && self.is_undisputed()
        {
            out.send(leader, Message::Health(HealthNote::AskToDiscard { number, state }));
        }
        self.health.discarding.wants_reclaim = false;
        for (peer, kept_bytes) in std::mem::take(&mut self.health.discarding.full_peers) {
            let is_left_behind = !self.raft.keeps_up(peer) && !self.raft.is_new_leader();
            let helpful_bytes = kept_bytes - kept_bytes / 8;
            match self.raft.matched(peer).filter(|_| is_left_behind && !self.is_mixed()) {
                Some(matched) if store.kept_bytes() < helpful_bytes => {
                    self.repair_handler().offer_state(peer, matched.next(), out);
                }
                Some(_) if self.machine.stored_bytes() < helpful_bytes => {
                    self.health.discarding.wants_reclaim = true;
                }
                _ => {}
            }
        }
    }

    /// Discards the state if that is permitted. Called at the end of a turn, so that the state does not
    /// change before the driver acts.
    pub(in crate::node) fn discard_if_permitted(&mut self, out: &mut Output) {
        let Some(own) = self.health.discarding.own.take_if(|own| own.is_permitted) else { return };
        let is_at_rest = !self.applier.has_committed() && !self.raft.is_installing();
        if is_at_rest && self.applier.published().applied == own.state.at && self.is_undisputed() {
            out.effects.push(Effect::DiscardState);
        }
    }

    pub(in crate::node) fn state_discarded(&mut self, out: &mut Output) {
        let at = self.applier.published().applied;
        self.await_state_after(at.index);
        out.facts.push(Fact::StateDiscarded { at });
    }

    /// Waits for a snapshot after the state up to `applied` was discarded. The disk counts as full
    /// meanwhile, because further entries would take the space that the snapshot needs.
    pub(in crate::node) fn await_state_after(&mut self, applied: Index) {
        self.repairs.await_state_after(applied, &mut self.raft);
        self.space.awaits_snapshot = true;
    }

    /// Asks the voters about a peer's request to discard its state, unless another request is open
    /// (law 2).
    pub(super) fn take_discard_request(
        &mut self,
        now: Instant,
        request: (MemberId, u64),
        state: Point,
        out: &mut Output,
    ) {
        let is_busy = self.health.discarding.survey.as_ref().is_some_and(|it| now < it.until);
        if is_busy || self.raft.matched(request.0).is_none() || !self.may_permit(request.0, state) {
            return;
        }
        let (term, number, own) = (self.raft.term(), now.0, self.config.member);
        let until = now + self.config.limits.election_timeout / 2;
        let survey = Survey { request, state, term, number, whole: BTreeSet::new(), until };
        self.health.discarding.survey = Some(survey);
        for voter in self.raft.voters().into_iter().filter(|id| ![own, request.0].contains(id)) {
            out.send(voter, Message::Health(HealthNote::AskWhole { number, state }));
        }
        self.count_whole_voter(now, own, number, out);
    }

    /// Takes a voter's confirmation, and permits the request if it completes a majority (law 1).
    pub(super) fn count_whole_voter(
        &mut self,
        now: Instant,
        voter: MemberId,
        number: u64,
        out: &mut Output,
    ) {
        let term = self.raft.term();
        let is_open = |it: &mut Survey| (it.term, it.number) == (term, number) && now < it.until;
        let Some(mut survey) = self.health.discarding.survey.take_if(is_open) else { return };
        let (voters, (member, number)) = (self.raft.voters(), survey.request);
        survey.whole.extend(voters.iter().find(|id| **id == voter && voter != member));
        let whole = voters.iter().filter(|id| survey.whole.contains(id) && self.raft.works(**id));
        if whole.count() > voters.len() / 2 && self.may_permit(member, survey.state) {
            survey.until = now + self.config.limits.election_timeout * REQUEST_TIMEOUTS;
            survey.whole.clear();
            self.health.discarding.permitted = Some(member);
            out.send(member, Message::Health(HealthNote::MayDiscard { number }));
        }
        self.health.discarding.survey = Some(survey);
    }

    fn may_permit(&self, member: MemberId, state: Point) -> bool {
        // The last permitted member blocks others while it reports no trouble: it may still discard
        // its state.
        let is_silent = |id: &MemberId| *id != member && self.raft.trouble(*id).is_none();
        let mut members = self.raft.voters().into_iter().chain(self.raft.learners());
        self.has_whole(state)
            && !self.raft.change_pending()
            && !self.health.discarding.permitted.as_ref().is_some_and(is_silent)
            && members.all(|id| self.raft.trouble(id) != Some(Trouble::LacksState))
    }

    /// Whether this member has an intact state that includes the entry `state`, and plans to keep it.
    pub(super) fn has_whole(&self, state: Point) -> bool {
        state.fingerprint.is_some()
            && self.raft.point(state.at.index) == Some(state)
            && self.applier.published().applied.index >= state.at.index
            && self.raft.trouble(self.config.member).is_none()
            && self.health.discarding.own.is_none()
            && !self.repairs.has_damage()
            && self.is_undisputed()
    }

    /// Whether nothing casts doubt on this member's data (law 3). Missing acknowledged entries
    /// count as a doubt.
    pub(in crate::node) fn is_undisputed(&self) -> bool {
        self.fencing.findings.present().is_none()
            && !self.auditor.knows_difference()
            && !self.machine.raised().corrupt
            && self.virtual_tail().is_none()
            && !self.lacks_state()
            && !self.members.is_leaving()
    }
}
