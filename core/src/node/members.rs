//! Handles membership changes, and the end of a member that was removed.
//!
//! The member that a client asks checks the change as etcd does. The leader checks that a majority
//! works afterwards, and proposes one change at a time. A change takes effect when its entry is applied.
//!
//! Each change is a log entry of its own, and adds, promotes or removes at most one voter. Only
//! `--force-new-cluster` removes several voters at once. A new member asks the others for the
//! members that the cluster began with. It starts from that state, and receives the log or a
//! snapshot.
//!
//! A follower forwards a change to the leader as a proposal. The leader keeps it until no other
//! change is pending, because the crate `raft` would replace it by an empty entry. Only the leader
//! knows how much of the log a learner has. If the leader refuses a change, it tells the member
//! that has forwarded it.
//!
//! A leader that is to remove itself first hands over the leadership, and its successor proposes
//! the removal. If a new leader already has its own removal in the log, it resigns when it applies
//! that entry. Its followers begin an election as soon as they have applied the entry.
//!
//! A removed member runs on for some election timeouts before it halts. Until then it still votes
//! and acknowledges entries. Another member may not know yet that the removal is committed. That
//! member needs a majority of the old members, and the removed member may have to be part of it. So
//! the removed member halts earlier only if all voters have refused it as removed. If it has
//! applied its removal, it still runs for a second after that entry, as in etcd.
//!
//! Laws:
//!  1. The voters and learners of raft are exactly those in the replicated table.
//!  2. After a change the commit index is written to the log at once. Otherwise a restarted member
//!     could need the votes of members that have left.
//!  3. Messages from removed members are dropped. The only voter also drops messages from members
//!     that it does not know, because nobody else can have decided anything.
//!  4. If one of two voters is removed, the remaining voter applies that entry only when its own log has
//!     saved the commit index. If it restarts before that, it needs the removed member's vote.
//!  5. The removed one of two voters runs until the remaining voter has refused it, or for 300
//!     election timeouts. The remaining voter's machine may be rebooting.
//!
//! Price: if one of two voters is lost for good just as a third one gets its vote, the other two
//! may elect no leader. One of them may not know that the change is committed, and then needs a
//! majority of the former voters. No write is lost, and `--force-new-cluster` ends that state.
//! The same holds if the removed member of law 5 is stopped while the remaining voter needs its vote.
//!
//! Worked example: a client asks n2 to promote n4. n2 sends `Propose [promote n4]` to the leader
//! n1. n4 has 95 of n1's 100 entries, so n1 proposes the change. If n4 had only 80, n2 would get
//! `ChangeRefused`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::proposer::{IfLost, Proposer};
use super::requests::Requests;
use super::{Node, NodeConfig, NodeContext};
use crate::api::membership::{MemberChange, Membership, Started};
use crate::api::request::Op;
use crate::api::status::Role;
use crate::entry::command::Command;
use crate::entry::{Entry, EntryKind, codec};
use crate::fencing::disputes::{LINGER_TIMEOUTS_OF_TWO, reborn};
use crate::id::{Index, MemberId, Position, RequestId, Term, WalSeq};
use crate::limits::Limits;
use crate::machine::{self, Machine};
use crate::message::{ChangeRefused, Message, PeerHello};
use crate::node::fact::Fact;
use crate::node::output::{Effect, Output};
use crate::raft::Raft;
use crate::store::{Fault, Store, View};
use crate::time::Instant;

mod checks;
pub(super) mod health;
pub(super) mod replacements;

use checks::{ChangeError, Checks};

/// Time between two attempts to publish this member's birth (id of its data directory) and version.
/// A lost proposal of the cluster's version is also repeated after this time.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// Election timeouts for which a removed member keeps running, because its vote may be needed. A
/// follower that does not know that the removal is committed campaigns within two timeouts. Once
/// elected, it also needs its first entry acknowledged.
const LINGER_TIMEOUTS: u32 = 3;

/// How long a member keeps answering clients after applying its own removal, even if no other
/// member needs it any more. etcd does the same.
const LAST_ANSWERS: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct AskedChange {
    command: Command,
    change: MemberChange,
    deadline: Instant,
    origin: Origin,
    is_checked: bool,
}

/// The member that received a membership change from a client, and must answer it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    ThisMember,
    /// Another member, which has forwarded the change to the leader of this term (`None`: of any term).
    Other(Option<Term>),
}

#[derive(Debug)]
struct ProposedChange {
    asked: AskedChange,
    term: Term,
    /// The leader of `term`.
    to: Option<MemberId>,
}

pub(super) struct ChangeContext<'a, S> {
    pub now: Instant,
    pub config: &'a NodeConfig,
    pub machine: &'a mut Machine,
    pub store: &'a S,
    pub raft: &'a mut Raft,
    pub proposer: &'a mut Proposer,
    pub requests: &'a mut Requests,
}

#[derive(Debug, Default)]
pub(super) struct Members {
    /// The birth (id of the data directory) and version that this member publishes, if it does.
    start: Option<Started>,
    changes: VecDeque<AskedChange>,
    /// Proposed changes that are not answered yet. If the leader loses one, it is proposed again,
    /// by the rules of [`super::proposer::in_flight`].
    proposed: Vec<ProposedChange>,
    /// When this member has applied the first entry of the latest term.
    term_begun: Instant,
    removed: BTreeSet<MemberId>,
    /// All known members, if this one is the only voter.
    members_if_only_voter: Option<BTreeSet<MemberId>>,
    /// The other voter, if this member is one of two.
    only_other_voter: Option<MemberId>,
    /// The entry of `--force-new-cluster`, until it is applied. Until then messages from all others
    /// are dropped.
    force_new_entry: Option<Index>,
    /// The connected members, and since when.
    connected: BTreeMap<MemberId, Instant>,
    /// The last Hello of each member that has connected since this process started.
    greetings: BTreeMap<MemberId, PeerHello>,
    /// The term in which the last connection to each member was lost.
    lost_in: BTreeMap<MemberId, Term>,
    /// When this member halts, because it was removed.
    leaving: Option<Instant>,
    removed_at: Option<Instant>,
    /// This member was removed, and runs beyond `LINGER_TIMEOUTS` only to vote (law 5).
    only_votes: bool,
    /// The replicated table has this member's current birth (id of its data directory) and version.
    is_start_published: bool,
    next_publication: Instant,
    /// The versions of the members may have changed, so the cluster's version must be checked.
    must_check_version: bool,
    is_changed: bool,
    /// The commit index must be written to the log (law 2).
    save_commit: bool,
    /// Entries that `--force-new-cluster` has added or changed, until they are written.
    forced: Vec<Entry>,
    /// The log batch with the `forced` entries. They count as committed, so the node handles no
    /// `Ready` before this batch is durable. Otherwise clients could see the new cluster, and a
    /// power failure could bring back the old one.
    forced_in: Option<WalSeq>,
}

enum Offer {
    Made,
    Later,
    Refused(ChangeError),
}

impl Members {
    /// Loads the members from the state. `next` is the number of the node's first log batch.
    pub(super) fn load(
        config: &NodeConfig,
        view: &dyn View,
        forced: Vec<Entry>,
        next: WalSeq,
    ) -> Members {
        let start = config.started;
        let forced_in = (!forced.is_empty()).then_some(next);
        let last_change = forced.iter().rfind(|entry| entry.kind == EntryKind::ConfChange);
        let force_new_entry = last_change.map(|entry| entry.at.index);
        let mut members =
            Members { start, forced, forced_in, force_new_entry, ..Members::default() };
        members.set_membership(config.member, machine::membership(view));
        members
    }

    fn set_membership(&mut self, own: MemberId, known: Membership) {
        let voters: Vec<MemberId> = known.voters().map(|voter| voter.id).collect();
        let is_one_of_two = voters.len() == 2 && voters.contains(&own);
        self.only_other_voter = voters.iter().copied().find(|id| is_one_of_two && *id != own);
        self.members_if_only_voter = (voters == [own]).then(|| known.members.into_keys().collect());
        self.removed = known.removed;
    }

    /// Whether entries of `--force-new-cluster` are not durable yet.
    pub(super) fn is_forcing(&self, synced: WalSeq) -> bool {
        self.forced_in.is_some_and(|seq| seq > synced)
    }

    /// Notes that a peer has connected. Returns whether the peer has restarted in this term, in
    /// which case it cannot still be the leader.
    pub(super) fn connect(
        &mut self,
        peer: MemberId,
        now: Instant,
        hello: &PeerHello,
        term: Term,
    ) -> bool {
        self.connected.insert(peer, now);
        let before = self.greetings.insert(peer, *hello);
        let is_new = before.is_some_and(|before| before.incarnation != hello.incarnation);
        is_new && self.lost_in.get(&peer) == Some(&term)
    }

    /// What to do if the present leader fails and loses proposals.
    pub(super) fn if_lost(&self, raft: &Raft) -> IfLost {
        let greeting = raft.leader().and_then(|leader| self.greetings.get(&leader));
        let can_repeat = match raft.role() {
            Role::Leader => !raft.is_alone(),
            _ => greeting.is_some_and(|hello| hello.checks_terms),
        };
        if can_repeat { IfLost::ProposeAgain } else { IfLost::GiveUp }
    }

    pub(super) fn disconnect(&mut self, peer: MemberId, term: Term) {
        self.connected.remove(&peer);
        self.lost_in.insert(peer, term);
    }

    /// The connected peers that were not removed.
    pub(super) fn connected(&self) -> impl Iterator<Item = MemberId> {
        self.connected.keys().copied().filter(|peer| !self.is_removed(*peer))
    }

    pub(super) fn is_removed(&self, peer: MemberId) -> bool {
        self.removed.contains(&peer)
    }

    pub(super) fn is_connected(&self, peer: MemberId) -> bool {
        self.connected.contains_key(&peer)
    }

    /// Whether a peer has connected over Holdfast's protocol in this run. An etcd sends no incarnation.
    pub(super) fn is_of_holdfast(&self, peer: MemberId) -> bool {
        self.greetings.get(&peer).is_some_and(|hello| hello.incarnation.0 != 0)
    }

    /// Whether messages to a peer would be dropped. A node that was never told of any connection
    /// assumes that messages arrive.
    pub(super) fn is_lost(&self, peer: MemberId) -> bool {
        let was_told = !self.greetings.is_empty() || !self.lost_in.is_empty();
        was_told && !self.is_connected(peer)
    }

    pub(super) fn is_ignored(&self, peer: MemberId) -> bool {
        let stranger =
            self.members_if_only_voter.as_ref().is_some_and(|known| !known.contains(&peer));
        stranger || self.force_new_entry.is_some() || self.removed.contains(&peer)
    }

    /// Whether this member has the only vote, or will have it when the entry of
    /// `--force-new-cluster` is applied.
    pub(super) fn is_alone(&self) -> bool {
        self.members_if_only_voter.is_some() || self.force_new_entry.is_some()
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }

    pub(super) fn drop_late(&mut self, now: Instant, requests: &Requests) {
        self.changes.retain(|waiting| match waiting.origin {
            Origin::Other(_) => waiting.deadline > now,
            Origin::ThisMember => requests.is_open(waiting.command.id.sequence),
        });
        self.proposed.retain(|change| requests.owes(change.asked.command.id));
    }

    /// This member has applied the first entry of `term`. Changes that earlier leaders have lost
    /// are proposed again. They are checked again, too, because a member may have failed since.
    pub(super) fn term_begun(&mut self, now: Instant, term: Term, requests: &Requests) {
        self.term_begun = now;
        let is_lost = |change: &mut ProposedChange| change.term < term;
        for ProposedChange { asked, .. } in self.proposed.extract_if(.., is_lost) {
            if requests.owes(asked.command.id) {
                self.changes.push_back(asked);
            }
        }
        let own = self.changes.iter_mut().filter(|asked| asked.origin == Origin::ThisMember);
        own.for_each(|asked| asked.is_checked = false);
    }

    /// Whether a refusal by `from` answers the latest attempt at this change. A refusal is stale if
    /// the change was lost, and is being proposed to another leader.
    pub(super) fn is_refusal_valid(&self, id: RequestId, from: MemberId) -> bool {
        let proposed = self.proposed.iter().find(|change| change.asked.command.id == id);
        let is_waiting = self.changes.iter().any(|asked| asked.command.id == id);
        !is_waiting && proposed.is_none_or(|change| change.to == Some(from))
    }

    /// The commit index must be written to the log (law 2).
    pub(super) fn save_commit(&mut self) {
        self.save_commit = true;
    }

    pub(super) fn admit_change(&mut self, deadline: Instant, command: Command) {
        self.keep_change(deadline, command, Origin::ThisMember);
    }

    /// Keeps a change that a follower has forwarded to the leader of this term.
    pub(super) fn forwarded_change(
        &mut self,
        now: Instant,
        entry: &Entry,
        term: Option<Term>,
        limits: &Limits,
    ) {
        if self.changes.len() >= limits.pending_commands_max {
            return;
        }
        if let Ok(command) = codec::decode_change(&entry.data) {
            self.keep_change(now + limits.request_timeout, command, Origin::Other(term));
        }
    }

    fn keep_change(&mut self, deadline: Instant, command: Command, origin: Origin) {
        let Op::Member(change) = &command.op else { return };
        // Only `--force-new-cluster` on the command line may make a member the only one.
        if matches!(change, MemberChange::ForceNew { .. }) {
            return;
        }
        // The member that has forwarded a change has also checked it.
        let (change, is_checked) = (change.clone(), origin != Origin::ThisMember);
        self.changes.push_back(AskedChange { command, change, deadline, origin, is_checked });
    }

    /// Checks the waiting changes, and proposes them as far as that is possible.
    pub(super) fn propose_changes(
        &mut self,
        context: &mut ChangeContext<'_, impl Store>,
        out: &mut Output,
    ) {
        while let Some(mut next) = self.changes.pop_front() {
            let term = context.raft.term();
            if matches!(next.origin, Origin::Other(Some(asked)) if asked != term) {
                continue; // the forwarding member will retry
            }
            // A client without permission must learn only that it lacks permission. So its change
            // skips the checks, and is refused when it is applied.
            let is_permitted = context.machine.rules().refuses_before_log()
                || context.machine.permits(&next.command, context.store);
            let is_term_new =
                context.now.since(self.term_begun) <= context.config.limits.election_timeout;
            let checked = match next.is_checked || !is_permitted {
                true => Ok(()),
                false => self.check_change(&next.change, context),
            };
            next.is_checked = true;
            let offer = match checked {
                Err(error) => Offer::Refused(error),
                Ok(()) if is_blocked(context.raft, context.proposer) => Offer::Later,
                Ok(()) if is_term_new && self.awaits_learner(&next.change, context.raft) => {
                    Offer::Later
                }
                Ok(()) if is_permitted => offer_permitted(&next, context),
                Ok(()) => offer(&next, context),
            };
            match offer {
                Offer::Made if next.origin == Origin::ThisMember => {
                    if self.if_lost(context.raft) == IfLost::ProposeAgain {
                        let to = context.raft.leader();
                        self.proposed.push(ProposedChange { asked: next, term, to });
                    }
                }
                Offer::Made => {}
                Offer::Later => return self.changes.push_front(next),
                Offer::Refused(error) => refuse(next, error, context.requests, out),
            }
        }
    }

    /// Whether this member leads, and does not yet know the progress of the learner that the change
    /// promotes.
    fn awaits_learner(&self, change: &MemberChange, raft: &Raft) -> bool {
        let MemberChange::Promote { id } = change else { return false };
        self.is_connected(*id) && raft.awaits_first_answer(*id)
    }

    /// etcd's checks for `--strict-reconfig-check`, made by the member that a client asks.
    fn check_change(
        &self,
        change: &MemberChange,
        context: &ChangeContext<'_, impl Store>,
    ) -> Result<(), ChangeError> {
        if !context.config.limits.strict_reconfig_check {
            return Ok(());
        }
        let known = machine::membership(context.store);
        let (own, connected) = (context.config.member, &self.connected);
        let check = Checks { known: &known, own, connected, now: context.now };
        match change {
            MemberChange::Add { is_learner: true, .. } => check.add_learner(),
            MemberChange::Add { is_learner: false, .. } => check.add_voter(),
            MemberChange::Remove { id } => check.remove(*id),
            MemberChange::Promote { .. }
            | MemberChange::Update { .. }
            | MemberChange::ForceNew { .. }
            | MemberChange::BeginHistory(_) => Ok(()),
        }
    }

    /// The table of members has changed, by the entry at `at` or by a snapshot.
    pub(super) fn table_changed(
        &mut self,
        node: &NodeContext<'_>,
        at: Position,
        view: &dyn View,
        raft: &mut Raft,
    ) {
        let known = machine::membership(view);
        let ids = |learner: bool| {
            let members = known.members.values().filter(move |one| one.is_learner == learner);
            members.map(|member| member.id).collect::<Vec<_>>()
        };
        let counted = (raft.voters(), raft.learners());
        assert_eq!(counted, (ids(false), ids(true)), "law 1 of the members");
        if known.removed.contains(&node.member) {
            self.removed_at.get_or_insert(node.now);
            if self.only_other_voter.is_some() {
                let linger = node.limits.election_timeout * LINGER_TIMEOUTS_OF_TWO;
                self.leaving.get_or_insert(node.now + linger);
            }
            self.leave(node);
            if raft.role() == Role::Leader {
                raft.resign(at.index);
            }
        }
        self.force_new_entry.take_if(|from| *from <= at.index);
        self.set_membership(node.member, known);
        self.is_changed = true;
        self.must_check_version = true;
    }

    /// Schedules the halt of this member, after an applied entry or a peer has reported its
    /// removal. The delay lets it answer the client that asked for the removal, and learn that the
    /// removal is committed.
    pub(super) fn leave(&mut self, node: &NodeContext<'_>) {
        let linger = node.limits.election_timeout * LINGER_TIMEOUTS;
        self.leaving.get_or_insert(node.now + linger);
    }

    /// Sets `only_votes` once a removed member has run for `LINGER_TIMEOUTS`.
    pub(super) fn linger(&mut self, node: &NodeContext<'_>) {
        let usual = node.limits.election_timeout * LINGER_TIMEOUTS;
        self.only_votes = self.removed_at.is_some_and(|at| node.now.since(at) >= usual);
    }

    /// Whether this member must name no leader, so that its clients move to another member.
    pub(super) fn only_votes(&self) -> bool {
        self.only_votes
    }

    /// Lets this removed member halt early: all voters know of its removal, so none needs its vote.
    pub(super) fn leave_early(&mut self, now: Instant) {
        let end = self.removed_at.map_or(now, |at| at + LAST_ANSWERS);
        self.leaving = self.leaving.map(|until| until.min(end));
    }

    /// A snapshot has replaced the state, and perhaps what this member has published about itself.
    pub(super) fn state_replaced(&mut self) {
        self.is_start_published = false;
        self.proposed.clear();
    }

    /// Once per heartbeat: publishes this member's birth (id of its data directory) and version, if
    /// the replicated table does not have them.
    pub(super) fn publish_start(
        &mut self,
        node: &NodeContext<'_>,
        view: &dyn View,
        proposer: &mut Proposer,
        raft: &mut Raft,
    ) -> Result<(), Fault> {
        let Some(own) = self.start else { return Ok(()) };
        let is_idle = raft.is_installing() || !raft.is_member();
        if is_idle || node.now < self.next_publication || node.leader.is_none() {
            return Ok(());
        }
        self.next_publication = node.now + TELL_EVERY;
        let member = node.member;
        if !self.is_start_published {
            match machine::started(view).get(&member) {
                Some(known) if known.birth != own.birth => return Err(reborn(member)),
                Some(known) if known.version == own.version => self.is_start_published = true,
                _ => proposer.propose_unqueued(Op::Started { member, started: own }, raft),
            }
        }
        self.must_check_version = true;
        Ok(())
    }

    /// On the leader, raises the cluster version to the lowest version among the started members. It does
    /// not wait for all members, because clients of a new cluster ask for the version first.
    pub(super) fn decide_version(
        &mut self,
        view: &dyn View,
        proposer: &mut Proposer,
        raft: &mut Raft,
    ) {
        let leads = raft.role() == Role::Leader && !raft.is_installing();
        if !std::mem::take(&mut self.must_check_version) || !leads {
            return;
        }
        let least = machine::started(view).into_values().map(|started| started.version).min();
        let decided = machine::cluster_version(view);
        if let Some(version) = least.filter(|least| decided.is_none_or(|known| known < *least)) {
            proposer.propose_unqueued(Op::ClusterVersion(version), raft);
        }
    }

    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.is_changed)
    }

    /// Entries for a log batch that belongs to no `Ready`: it saves the commit index (law 2) or the
    /// forced entries. `None` if no such batch is needed.
    pub(super) fn take_batch(&mut self, is_installing: bool) -> Option<Vec<Entry>> {
        let forced = std::mem::take(&mut self.forced);
        let save = std::mem::take(&mut self.save_commit) && !is_installing;
        (save || !forced.is_empty()).then_some(forced)
    }

    pub(super) fn has_left(&self, now: Instant) -> bool {
        self.leaving.is_some_and(|until| until <= now)
    }
}

impl Node {
    /// The index of the next committed entry, if it removes one of two voters, and so must wait
    /// until the commit index is durable (law 4).
    pub(super) fn unsaved_removal(&self) -> Option<Index> {
        let removal = Op::Member(MemberChange::Remove { id: self.members.only_other_voter? });
        let entry = self.applier.first().filter(|entry| entry.kind != EntryKind::Normal)?;
        let is_unsaved = entry.at.index > self.appends.durable_commit();
        (is_unsaved && codec::decode_change(&entry.data).ok()?.op == removal)
            .then_some(entry.at.index)
    }
}

/// Proposes a change whose caller is authorised, after the leader's own checks. A leader that is to
/// be removed hands over first.
fn offer_permitted(waiting: &AskedChange, context: &mut ChangeContext<'_, impl Store>) -> Offer {
    let raft = &mut *context.raft;
    if raft.role() == Role::Leader {
        if let MemberChange::Promote { id } = waiting.change
            && let Err(error) = checks::promotion(id, context.config, raft, context.store)
        {
            return Offer::Refused(error);
        }
        if context.config.limits.strict_reconfig_check
            && let Err(error) = checks::working_majority(&waiting.change, raft)
        {
            return if raft.is_new_leader() { Offer::Later } else { Offer::Refused(error) };
        }
        let own = MemberChange::Remove { id: context.config.member };
        if waiting.change == own && raft.voters().len() > 1 {
            if !raft.is_handing_over() {
                context.proposer.propose_gathered(raft);
                raft.abdicate(Index(0));
            }
            return Offer::Later;
        }
    }
    offer(waiting, context)
}

fn is_blocked(raft: &Raft, proposer: &Proposer) -> bool {
    let is_raft_busy = match raft.role() {
        Role::Leader => raft.change_pending(),
        _ => raft.leader().is_none(),
    };
    raft.is_installing() || proposer.was_dropped() || is_raft_busy
}

fn offer(waiting: &AskedChange, context: &mut ChangeContext<'_, impl Store>) -> Offer {
    match context.proposer.propose_change(&waiting.command, context.raft) {
        true => Offer::Made,
        false => Offer::Later,
    }
}

/// Answers the client of a refused change, or the member that has forwarded it.
fn refuse(waiting: AskedChange, error: ChangeError, requests: &mut Requests, out: &mut Output) {
    let ChangeError { rejection: why, reason } = error;
    out.facts.push(Fact::ChangeRefused { change: waiting.change, reason });
    let RequestId { member: to, sequence, incarnation } = waiting.command.id;
    match waiting.origin {
        Origin::ThisMember => requests.answer(waiting.command.id, Err(why)),
        // The change came from an etcd, whose protocol has no message for a refusal.
        Origin::Other(_) if to == MemberId(0) => {}
        Origin::Other(_) => {
            let message = Message::ChangeRefused(ChangeRefused { sequence, incarnation, why });
            out.effects.push(Effect::Send { to, message });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::response::Member;
    use crate::entry::EntryKind;
    use crate::mvcc::memory_store::MemoryStore;

    fn members(ids: &[u64], forced: Vec<Entry>) -> Members {
        let member = |id: &u64| Member { id: MemberId(*id), ..Member::default() };
        let mut store = MemoryStore::default();
        store.absorb(&mut machine::genesis(&ids.iter().map(member).collect::<Vec<_>>()));
        let config = super::super::scripts::config();
        Members::load(&config, &store, forced, WalSeq(1))
    }

    #[test]
    fn a_lone_voter_ignores_messages_from_unknown_members() {
        let at = Position::new(1, 1);
        let forced = vec![Entry { at, kind: EntryKind::ConfChange, data: "".into() }];
        for (ids, forced, peer, heard) in [
            (&[1][..], Vec::new(), 2, false),
            // After a long absence, a member may know none of the others.
            (&[1, 2], Vec::new(), 3, true),
            // A joining member starts with the cluster's initial members, and is not one of them.
            (&[2], Vec::new(), 3, true),
            (&[1, 2], forced, 2, false),
        ] {
            let members = members(ids, forced);
            assert_eq!(!members.is_ignored(MemberId(peer)), heard, "{ids:?} hear {peer}");
        }
    }
}
