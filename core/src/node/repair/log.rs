//! Refills a log that ends before its virtual tail: the last entry that the member may have
//! acknowledged (`raft/older_copy.rs`).
//!
//! A leader sends the missing entries as ordinary appends. But there may be no leader, because
//! several members have damaged logs. So the member also asks its peers for entries, and joins
//! them with the readable rest of its own log ([`Fragments`]).
//!
//! Laws:
//!  1. A repair only adds entries to the end of the log. Each of them names the entry before it.
//!     Any such log is safe in elections, because the proof of leader completeness needs only log
//!     matching (thesis 3.6.3).
//!  2. The tail is lowered to the end of a leader's log, if that leader's term is at least this
//!     member's. Such a leader has every entry that is committed, or can still be.
//!  3. The tail is given up if no other voter may have acknowledged an entry beyond the end of this
//!     log. The missing entries then never had a majority. Members that a pending change makes
//!     voters count, too. Removed voters need not be asked: with three or more voters, each
//!     majority from before a removal includes another present voter, and with two, no command
//!     follows an unapplied removal in the log.
//!  4. A peer with a damaged log reports its own virtual tail. So the entries that it has lost
//!     still count as possibly acknowledged.
//!  5. The tail is lowered to a committed command that this run has proposed. A leader has appended
//!     that command after all acknowledgements of earlier runs. This law needs no answer from the
//!     leader, so it also works if the leader's answers are lost.
//!  6. While a request for entries is unanswered, the peer is asked only for the end of its log.
//!     The request is repeated when such an answer shows that the entries were lost in transit
//!     ([`LossProbe`]).
//!  7. If all voters have started from copies of their files, the tail is lowered to the end of the
//!     longest log. The operator has then replaced every disk that had later entries. A member
//!     without a state cannot lead, so its log does not count.
//!
//! An entry may also survive only in the checkpoint of a peer. That peer is asked for a snapshot.
//!
//! Worked example: n1, n2 and n3 had the entries 1 to 4, and each has lost a different entry. Each
//! asks the two others, gets its entry, and has a whole log again. Then they elect a leader.

use std::collections::{BTreeMap, BTreeSet};

use super::{Fragments, RepairHandler, Repairs, UNKNOWN_END};
use crate::api::status::Role;
use crate::id::{Index, MemberId, Position};
use crate::message::Message;
use crate::message::repair::{Fragment, LogAnswer, Repair};
use crate::node::fact::Fact;
use crate::node::output::Output;
use crate::raft::Raft;
use crate::support::loss_probe::LossProbe;

/// The overhead of one entry, which size limits add to the length of its data.
const ENTRY_BYTES: usize = 32;

/// The most bytes that one step of a repair appends, because the log's write queue is bounded.
const CONTINUED_BYTES: usize = 16 << 20;

/// The entries and the answers that a member has gathered for its log.
#[derive(Debug)]
pub(super) struct LogRefill {
    fragments: Fragments,
    /// The last answer of each peer, without its entries.
    answers: BTreeMap<MemberId, LogAnswer>,
    questions: BTreeMap<MemberId, Question>,
    /// The peers that have started from a copy of their data directory.
    pub copies: BTreeSet<MemberId>,
    /// Recovery has found that acknowledged entries may be missing, and the durable log still lacks
    /// them. Not set if only a leader has reported the loss, because that leader sends the entries.
    is_short: bool,
    /// The end of the log at the last attempt to continue it. `None` if there are new answers.
    tried_from: Option<Position>,
}

/// The last question to a peer for its entries (law 6).
#[derive(Debug, Default)]
struct Question {
    /// The first requested entry. `None` once the answer has arrived or counts as lost.
    from: Option<Index>,
    loss: LossProbe,
}

impl LogRefill {
    pub(super) fn new(fragments: Fragments, is_short: bool) -> LogRefill {
        let (answers, questions, copies) = Default::default();
        LogRefill { fragments, answers, questions, copies, is_short, tried_from: None }
    }
}

impl Repairs {
    /// The virtual tail that recovery has found, while the log ends before it.
    pub(crate) fn lost_tail(&self, raft: &Raft) -> Option<Position> {
        raft.missing().filter(|_| self.refill.is_short)
    }

    /// Lowers the virtual tail to a committed command that this run has proposed (law 5).
    pub(crate) fn own_command_committed(&self, at: Position, raft: &mut Raft) {
        if self.lost_tail(raft).is_some_and(|tail| tail.term <= at.term) {
            raft.lower_tail(at);
        }
    }
}

impl RepairHandler<'_> {
    pub(super) fn lost_tail(&self) -> Option<Position> {
        self.repairs.lost_tail(self.raft)
    }

    /// Asks all peers for the end of their logs. If there is no leader, asks for their entries, too.
    pub(super) fn ask_for_entries(&mut self, out: &mut Output) {
        if self.lost_tail().is_none() {
            return;
        }
        let first = self.raft.last().index.next();
        for peer in self.members.connected().collect::<Vec<_>>() {
            let from = self.repairs.refill.answers.get(&peer).map_or(Some(first), |told| told.next);
            self.ask_peer(peer, from.filter(|_| self.raft.leader().is_none()), out);
        }
    }

    fn ask_peer(&mut self, to: MemberId, from: Option<Index>, out: &mut Output) {
        let question = self.repairs.refill.questions.entry(to).or_default();
        let from = from.filter(|_| question.from.is_none());
        question.from = question.from.or(from);
        match from {
            Some(_) => question.loss.await_next(),
            None => question.loss.probed(),
        }
        let ask = Repair::AskEntries { number: self.config.incarnation.0, from };
        out.send(to, Message::Repair(ask));
    }

    /// Sends a peer the entries that are in memory: those of the log, and loose fragments.
    pub(super) fn tell_entries(
        &self,
        to: MemberId,
        number: u64,
        from: Option<Index>,
        out: &mut Output,
    ) {
        // During an install, the commit index is already the snapshot's, but the entries are the old ones.
        if self.raft.is_installing() {
            return;
        }
        let (fragments, next) = from.map(|from| self.entries_from(from)).unwrap_or_default();
        let last = self.raft.last();
        let answer = Box::new(LogAnswer {
            leads_in: (self.raft.role() == Role::Leader).then(|| self.raft.term()),
            last,
            tail: self.raft.virtual_tail().map_or(last, |tail| tail.max(last)),
            commit: self.raft.last_committed(),
            applied: self.applier.published().applied.index,
            from,
            fragments,
            next,
        });
        if self.repairs.is_copy(self.raft) {
            out.send(to, Message::Repair(Repair::IsCopy { number }));
        }
        out.send(to, Message::Repair(Repair::Entries { number, answer }));
    }

    /// As many entries as fit into a message, and the index to continue with.
    fn entries_from(&self, from: Index) -> (Vec<Fragment>, Option<Index>) {
        let mut own = self.raft.log().fragments(from).peekable();
        let mut loose = self.repairs.refill.fragments.from(from).cloned().peekable();
        let (mut taken, mut bytes) = (Vec::<Fragment>::new(), 0);
        loop {
            let index = |next: Option<&Fragment>| next.map(|fragment| fragment.entry.at.index);
            let Some(next) = index(own.peek()).into_iter().chain(index(loose.peek())).min() else {
                return (taken, None);
            };
            if bytes >= self.config.limits.entry_bytes_max {
                return (taken, Some(next));
            }
            let is_next = |fragment: &Fragment| fragment.entry.at.index == next;
            while let Some(fragment) = own.next_if(is_next).or_else(|| loose.next_if(is_next)) {
                bytes += fragment.entry.data.len() + ENTRY_BYTES;
                if taken.last().is_none_or(|last| last.entry.at != fragment.entry.at) {
                    taken.push(fragment);
                }
            }
        }
    }

    /// Takes a peer's answer to a question of this run.
    pub(super) fn take_entries(&mut self, peer: MemberId, mut answer: LogAnswer, out: &mut Output) {
        let Some(tail) = self.lost_tail() else { return };
        let (term, first) = (self.raft.term(), self.raft.last().index.next());
        if answer.leads_in.is_some_and(|leads_in| leads_in >= term) {
            self.raft.lower_tail(answer.last);
        }
        let refill = &mut self.repairs.refill;
        let question = refill.questions.entry(peer).or_default();
        let is_lost = answer.from.is_none() && question.loss.denied() && question.from.is_some();
        question.from.take_if(|from| is_lost || answer.from == Some(*from));
        for fragment in answer.fragments.drain(..) {
            let at = fragment.entry.at;
            let fits = fragment.prev_term <= at.term && (1..=term.0).contains(&at.term.0);
            if fits && at.index >= first && at.index <= tail.index {
                refill.fragments.add(fragment);
            }
        }
        // If a peer's log has changed, ask for all its entries again. But do not start over for a
        // repeated answer, or for a log that has only grown while it was being fetched.
        let still_counts = |before: &&LogAnswer| {
            let has_grown = before.last.term == answer.last.term && before.last < answer.last;
            let has_missed_nothing = before.next.is_some() || before.last.index >= tail.index;
            before.last == answer.last || has_grown && has_missed_nothing
        };
        let before = refill.answers.get(&peer).filter(still_counts);
        let wanted = before.map_or(Some(first), |before| before.next);
        let is_due = answer.from.is_some() && answer.from <= wanted;
        let goes_on = |next: &Index| *next <= tail.index;
        answer.next = if is_due { answer.next.filter(goes_on) } else { wanted };
        let next = answer.next.filter(|next| is_lost || Some(*next) > wanted);
        refill.answers.insert(peer, answer);
        refill.tried_from = None;
        if next.is_some() && self.raft.leader().is_none() {
            return self.ask_peer(peer, next, out);
        }
        self.refill_log(out);
    }

    /// Continues the log with the gathered entries, if that ends the repair.
    pub(super) fn refill_log(&mut self, out: &mut Output) {
        if let Some(tail) = self.lost_tail().filter(|_| !self.raft.is_installing()) {
            self.continue_log(tail);
            if let Some(longest) = self.longest_copy() {
                self.raft.lower_tail(longest);
            }
        }
        if self.repairs.refill.is_short && self.raft.virtual_tail().is_none() {
            self.repairs.refill = LogRefill::new(Fragments::default(), false);
            let how = format!("the log reaches {} again", self.raft.last());
            out.facts.push(Fact::Repaired { place: "wal".into(), how });
        }
    }

    /// Appends the gathered entries. Gives up `tail` if no voter has later entries (laws 1 and 3).
    fn continue_log(&mut self, tail: Position) {
        let LogRefill { fragments, answers, tried_from, .. } = &mut self.repairs.refill;
        let last = self.raft.last();
        let voters = self.raft.voters();
        let others = voters.iter().filter(|voter| **voter != self.config.member);
        let tails: Option<Vec<_>> = others.map(|voter| Some(answers.get(voter)?.tail)).collect();
        let of_others = tails.and_then(|tails| tails.into_iter().max());
        if self.raft.is_log_durable() && tried_from.replace(last) != Some(last) {
            let best = fragments.reachable(last).pop_last().unwrap_or(last);
            if best >= of_others.map_or(tail, |of_others| of_others.min(tail)) {
                let (mut entries, mut bytes) = (fragments.chain(last, best), 0);
                entries.retain(|entry| {
                    let fits = bytes < CONTINUED_BYTES;
                    bytes += entry.data.len() + ENTRY_BYTES;
                    fits
                });
                self.raft.continue_log(entries);
            }
        }
        answers.values().for_each(|answer| self.raft.advance_commit_to(answer.commit));
        let last = self.raft.last();
        let has_no_more =
            |voter: &MemberId| answers.get(voter).is_some_and(|told| told.tail <= last);
        let others = self.raft.possible_other_voters();
        let has_all = others.is_some_and(|others| others.iter().all(has_no_more));
        if has_all && !self.raft.lacks_state() {
            self.raft.lower_tail(last);
        }
    }

    /// The end of the longest log, if all voters have started from copies (law 7).
    fn longest_copy(&self) -> Option<Position> {
        let LogRefill { answers, copies, .. } = &self.repairs.refill;
        let others = self
            .raft
            .possible_other_voters()
            .filter(|_| self.repairs.is_copy(self.raft) && !self.raft.lacks_state())?;
        others.iter().try_fold(self.raft.last(), |longest, voter| {
            let told = answers.get(voter).filter(|_| copies.contains(voter))?;
            Some(if told.lacks_state() { longest } else { longest.max(told.last) })
        })
    }

    /// A peer whose state includes entries that no peer could send, and the last entry of that state.
    pub(super) fn peer_ahead(&self) -> Option<(MemberId, Index)> {
        let answers = &self.repairs.refill.answers;
        let has_ended = |(peer, answer): (&MemberId, &LogAnswer)| {
            answer.next.is_none() || !self.members.is_connected(*peer)
        };
        let is_stuck = self.lost_tail().is_some()
            && self.raft.leader().is_none()
            && answers.iter().all(has_ended);
        let last = self.raft.last().index;
        let is_ahead = |(peer, answer): &(&MemberId, &LogAnswer)| {
            is_stuck && answer.applied > last && self.members.is_connected(**peer)
        };
        let ahead: Vec<_> = answers.iter().filter(is_ahead).collect();
        let (peer, answer) = ahead.get(self.repairs.rounds % ahead.len().max(1))?;
        Some((**peer, answer.applied))
    }

    /// Tells the operator which entries this member's log still lacks.
    pub(crate) fn entries_in_question(&self) -> Option<String> {
        let (tail, last) = (self.lost_tail()?, self.raft.last());
        let fragments = &self.repairs.refill.fragments;
        let first = fragments.reachable(last).pop_last().unwrap_or(last).index.next();
        let behind = fragments.from(first.next()).next().map(|fragment| fragment.entry.at.index);
        let entries = match behind.map_or(tail.index, |behind| Index(behind.0 - 1)).max(first) {
            UNKNOWN_END => {
                format!("the entries from {first} on, up to the end of term {}", tail.term.0)
            }
            end => format!("the entries {first} to {end}"),
        };
        if self.repairs.is_copy(self.raft) {
            return Some(format!(
                "this member has started from a copy that lacks {entries}, and no member has sent them yet. \
                 Start all members: they give these entries up if all of them are copies. {}",
                self.forced_start_advice()
            ));
        }
        Some(format!(
            "this member has lost log entries that it may have acknowledged, and no member has sent \
             them yet. A copy of a running member can look the same. In question are {entries}. Start all members. If none has these entries, restore \
             a backup, or run `util salvage`, which also saves later entries. {}",
            self.forced_start_advice()
        ))
    }

    /// Tells the operator where to run `--force-new-cluster`. Names a member only if all voters
    /// have answered, because a silent voter may have a longer log.
    fn forced_start_advice(&self) -> String {
        let (own, answers) = (self.config.member, &self.repairs.refill.answers);
        let others = self.raft.possible_other_voters().filter(|_| !self.raft.lacks_state());
        if !others.is_some_and(|others| others.iter().all(|voter| answers.contains_key(voter))) {
            let Position { term, index } = self.raft.last();
            return format!(
                "Or use --force-new-cluster on the member with the longest log. Not all members have \
                 answered, so compare the logs first, by term and then by entry. This log ends in term \
                 {} with entry {index}. `util check` shows the end of a stopped member's intact log",
                term.0
            );
        }
        let of_peers = answers.iter().map(|(peer, told)| (told.last, *peer));
        let (end, longest) = of_peers.fold((self.raft.last(), own), Ord::max);
        format!(
            "Or give up all entries after {end} with --force-new-cluster on member {longest}, which \
             has the longest log"
        )
    }
}
