//! Decides which members *work*, which means that they can acknowledge a put. Also pauses the entries
//! for a member that would drop them.
//!
//! A connection proves nothing, because a fenced member or one with a full disk stays connected.
//! The checks of membership changes, replacements, handovers and alarms all ask [`Raft::works`].
//!
//! Leaves out the quorums of elections, commits and reads. The crate `raft` counts every voter that
//! answers, so a full voter still acknowledges deletes.
//!
//! Laws:
//!  1. A peer works if it reports no trouble other than catching up, and if it *keeps up*. It has then
//!     answered within the last election timeout. Within half a request timeout, it has also acknowledged
//!     new entries, or has answered that it has all committed ones. Only the leader knows that.
//!  2. A peer's report is valid for an election timeout, or until its connection ends.
//!  3. A leader sends a peer no entries while the peer reports that it drops them. The crate would
//!     send them again for each answer to a heartbeat, and each linearizable read causes a heartbeat.
//!
//! Worked example: n3 is fenced, and answers nothing. After its next report it no longer counts as
//! working.

use std::collections::BTreeMap;

use super::Raft;
use crate::api::status::Role;
use crate::api::withdrawal::Trouble;
use crate::id::{Index, MemberId, Term};

/// What this member knows about which members work. Times are counted in ticks, so a pause of this
/// process does not make a peer look slow.
#[derive(Debug, Default)]
pub(super) struct Fitness {
    ticks: usize,
    /// The last term in which this member has led, and its first tick as the leader.
    led_since: (Term, usize),
    kept_up: BTreeMap<MemberId, KeptUp>,
    troubles: BTreeMap<MemberId, (Trouble, usize)>,
    /// For each peer that drops entries, the tick at which it last reported that.
    paused: BTreeMap<MemberId, usize>,
}

/// The ticks of a peer's last answers in one term.
#[derive(Debug)]
struct KeptUp {
    term: Term,
    answered: usize,
    acknowledged: usize,
}

impl Raft {
    /// Whether a member can acknowledge a put (law 1).
    pub(crate) fn works(&self, member: MemberId) -> bool {
        matches!(self.trouble(member), None | Some(Trouble::CatchesUp)) && self.keeps_up(member)
    }

    pub(crate) fn keeps_up(&self, member: MemberId) -> bool {
        let last = self.fitness.kept_up.get(&member);
        member == self.raw.id()
            || last.is_some_and(|last| last.term == self.term() && self.role() == Role::Leader)
    }

    /// The trouble that a member has reported. It may be this member.
    pub(crate) fn trouble(&self, member: MemberId) -> Option<Trouble> {
        self.fitness.troubles.get(&member).map(|(trouble, _)| *trouble)
    }

    pub(crate) fn has_working_majority(&self) -> bool {
        let voters = self.voters();
        voters.iter().filter(|voter| self.works(**voter)).count() > voters.len() / 2
    }

    /// Whether this member has led for less than an election timeout. Peers may then not have had
    /// time to catch up.
    pub(crate) fn is_new_leader(&self) -> bool {
        let (term, since) = self.fitness.led_since;
        term != self.term() || self.fitness.ticks - since < self.election_ticks
    }

    /// The reason why a member does not work, for a log message.
    pub(crate) fn why_idle(&self, member: MemberId) -> String {
        let why = self.trouble(member).map_or("acknowledges no entries", Trouble::words);
        format!("{member} {why}")
    }

    /// Records a member's trouble. `None` clears it.
    pub(crate) fn set_trouble(&mut self, member: MemberId, trouble: Option<Trouble>) {
        let Fitness { troubles, ticks, .. } = &mut self.fitness;
        match trouble.filter(|_| self.raw.progress(member).is_some()) {
            Some(trouble) => troubles.insert(member, (trouble, *ticks)),
            None => troubles.remove(&member),
        };
    }

    /// Pauses or resumes the entries for a peer (law 3).
    pub(crate) fn set_paused(&mut self, peer: MemberId, is_paused: bool) {
        if is_paused && self.matched(peer).is_some() {
            self.fitness.paused.insert(peer, self.fitness.ticks);
            self.raw.pause(peer);
        } else if self.fitness.paused.remove(&peer).is_some() && self.role() == Role::Leader {
            self.raw.resume(peer);
        }
    }

    /// Records a peer's answer in this leader's term. `before` is the peer's previous match index.
    pub(super) fn note_answer(&mut self, peer: MemberId, before: Index) {
        let least = before.next().min(self.commit()).max(Index(1));
        let (term, now) = (self.term(), self.fitness.ticks);
        if self.matched(peer) >= Some(least) {
            self.fitness.kept_up.insert(peer, KeptUp { term, answered: now, acknowledged: now });
        } else if let Some(last) = self.fitness.kept_up.get_mut(&peer) {
            last.answered = now;
        }
    }

    pub(super) fn forget_fitness(&mut self, peer: MemberId) {
        self.fitness.kept_up.remove(&peer);
        self.fitness.troubles.remove(&peer);
    }

    /// Forgets the answers and the reports that are too old (laws 1 and 2).
    pub(super) fn tick_fitness(&mut self) {
        let (term, leads, timeout) =
            (self.term(), self.role() == Role::Leader, self.election_ticks);
        let fitness = &mut self.fitness;
        fitness.ticks += 1;
        let now = fitness.ticks;
        if leads && fitness.led_since.0 != term {
            fitness.led_since = (term, now);
        }
        let slowest = self.slow_disks.batch_ticks_max().max(timeout);
        fitness
            .kept_up
            .retain(|_, it| now - it.answered <= timeout && now - it.acknowledged <= slowest);
        fitness.troubles.retain(|_, (_, at)| now - *at <= timeout);
        let outdated = fitness.paused.iter().filter(|(_, at)| now - **at > timeout);
        for peer in outdated.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            self.set_paused(peer, false);
        }
    }
}
