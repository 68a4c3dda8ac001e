//! Decides when a member stops because of what its peers say.
//!
//! A peer can be wrong: it may come from before a restore, or from a cluster that an operator has
//! given up. So a member weighs all peers that have contacted it lately.
//!
//! Leaves out which peers this member accepts ([`Admission`](crate::fencing::admission::Admission)).
//!
//! Laws:
//!  1. A member that leads, or hears a leader, has a majority on its side, so no refusal by a peer stops
//!     it. But a refused leader resigns if its log contains its own removal (`raft/membership.rs`).
//!  2. A member stops if a majority of its voters has another history. If exactly half of them were
//!     restored and this member was not, it stops, too.
//!  3. A member stops as removed if the voters that report its removal leave no majority. It
//!     believes fewer peers only if they share its past, and only after three election timeouts
//!     without a leader. One of two voters waits much longer before it believes a learner, because
//!     the other voter may need its vote.
//!  4. A member that began without data stops at once if a peer knows it by another birth (random
//!     id of the data directory), unless its own log has its present birth. It must not vote before
//!     a majority has answered.
//!  5. A sole voter stops at once if a peer has a later configuration of the same history. No such
//!     change is possible without the sole voter, so its disk must be an old copy.
//!  6. Empty members never outvote a reachable member with data. Once a peer has shown committed
//!     entries, a member with an empty log votes for no candidate with an empty log. With
//!     `--auto-replace` it first waits to hear from all voters. A peer without keys does not count
//!     towards the majority of law 2 against a member with keys. That peer is fenced instead.
//!
//! Laws 4 (lost data) and 5 (old copy) also stop a member that leads alone.
//!
//! A member also stops when one peer knows it by another birth, if it has founded its cluster, has
//! the only vote, and has never removed a member.
//!
//! A member that stops as an old copy (law 5) marks its data directory, and does not start from it
//! again (`server/member/src/driver/recovery/old_copy.rs`). **Until the first peer reaches it, such
//! a member serves clients as a cluster of its own.** Nothing on its disk shows that there are
//! other members. `docs/FENCED.md` describes this window.
//!
//! Worked example: n1 and n2 were restored, and n3 returns with its old data. n1 counts one voter
//! of another history, and goes on. n3 counts two, and stops.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::auth::AuthOp;
use crate::api::membership::{MemberChange, Membership, PeerRefusal};
use crate::api::request::Op;
use crate::api::response::Member;
use crate::api::status::Role;
use crate::entry::{EntryKind, codec};
use crate::fencing::admission::{LogFacts, OwnView};
use crate::fencing::advice::{Case, Finding};
use crate::fencing::marker::History;
use crate::fencing::standing::{Contents, Introduction, ListedMember};
use crate::id::{Index, MemberId, Revision};
use crate::machine;
use crate::message::{Message, RaftKind};
use crate::raft::duties::Condition;
use crate::raft::{Boot, NodeContext, Raft};
use crate::store::{Fault, FaultKind, Mark, View};
use crate::time::Instant;

/// A peer's handshake or refusal counts for this many election timeouts. Peers that refuse each
/// other keep redialling.
const RECENT_TIMEOUTS: u32 = 4;

/// Election timeouts for which a member waits for a leader, before it believes a minority of peers
/// that report its removal.
const DOUBT_TIMEOUTS: u32 = 3;

/// Election timeouts for which a removed member runs on if it was one of two voters (`node/members.rs`, law 5).
pub(crate) const LINGER_TIMEOUTS_OF_TWO: u32 = 300;

/// Maximum number of remembered peers that the state does not list.
const STRANGERS_MAX: usize = 64;

#[derive(Debug, Default)]
struct Contact {
    intro: Option<Introduction>,
    introduced_at: Instant,
    refusal: Option<(PeerRefusal, Instant)>,
    /// The peer has sent a message that only voters send, while this member had the only vote.
    acts_as_voter: bool,
    /// The last contact with the same id but another data directory. It is kept because an empty
    /// process and one with keys may both use the id.
    displaced: Option<Box<Contact>>,
}

impl Contact {
    fn contents(&self) -> Option<Contents> {
        self.intro.as_ref()?.contents()
    }
}

/// A peer's disagreement with this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dispute {
    /// The peer has another history.
    Foreign { is_restored: bool },
    /// The peer has another history and no keys, so it cannot outvote this member (law 6).
    Empty,
    /// The peer says that this member was removed.
    Removed { is_trusted: bool },
}

/// A report of this member's removal, from a peer that shares this member's history.
const TRUSTED: Dispute = Dispute::Removed { is_trusted: true };

/// A decision that this member must stop.
pub(crate) enum Verdict {
    Halt(Fault),
    /// The member was removed, and halts after a grace period.
    Leave,
}

/// What each peer has last said about this member and its history.
#[derive(Debug)]
pub(crate) struct Disputes {
    own: OwnView,
    contacts: BTreeMap<MemberId, Contact>,
    /// Peers that were forced to start without this member, but whom the majority did not follow.
    overruled: BTreeSet<MemberId>,
    /// Whether to re-evaluate: a peer has made contact, or a heartbeat has passed.
    is_due: bool,
    /// When the last message of a leader has arrived.
    led_at: Option<Instant>,
    /// When a trusted peer began to report this member's removal. Reset when a leader is heard.
    doubted_since: Option<Instant>,
    /// The checkpoint and the commit index at the start.
    checkpoint: Index,
    committed: Index,
    /// The index of this member's last `--force-new-cluster` entry in the log, or 0.
    forced: Index,
    /// The index of the last entry that enables authentication, in the log at startup; or 0.
    auth_enabled: Index,
    /// The newest revision that the data directory had at the start.
    found: Revision,
    /// This member's entry in the member list at startup, according to the state and the log.
    listed: Option<Member>,
    /// A peer has shown committed entries.
    has_met_data: bool,
}

impl Disputes {
    /// Reads the state and the log of a starting member. `birth` (id of the data directory) is 0 if
    /// the member publishes none.
    pub(crate) fn load(member: MemberId, birth: u64, boot: &Boot, view: &dyn View) -> Disputes {
        let (known, checkpoint) = (machine::membership(view), boot.checkpoint.at.index);
        let committed = boot.hard_state.commit;
        let (mut births, mut forced, mut auth_enabled) = (BTreeMap::new(), Index(0), Index(0));
        let mut listed = known.members.get(&member).cloned();
        for entry in boot.entries.iter().filter(|entry| entry.at.index > checkpoint) {
            // An entry that cannot be decoded halts the member when it is applied.
            let commands = match entry.kind {
                EntryKind::Normal => codec::decode_entry(&entry.data),
                _ => codec::decode_change(&entry.data).map(|command| vec![command]),
            };
            for command in commands.unwrap_or_default() {
                match command.op {
                    Op::Started { member, started } => {
                        births.entry(member).or_insert(started.birth);
                    }
                    Op::Member(MemberChange::ForceNew { id })
                        if id == member && entry.at.index <= committed =>
                    {
                        forced = entry.at.index;
                    }
                    Op::Auth(AuthOp::Enable) => auth_enabled = entry.at.index,
                    op => follow_listing(&mut listed, member, op),
                }
            }
        }
        let log = LogFacts {
            births,
            removed: BTreeSet::new(),
            is_imported: checkpoint > Index(0) && known.births.is_empty(),
            has_entries: boot.last().index > checkpoint,
            is_forcing: forced > checkpoint,
            contents: contents(view.mark().revision, committed.max(checkpoint)),
            listed_urls: None,
        };
        Disputes {
            own: OwnView { member, birth, known, log },
            contacts: BTreeMap::new(),
            overruled: BTreeSet::new(),
            is_due: false,
            led_at: None,
            doubted_since: None,
            checkpoint,
            committed,
            forced,
            auth_enabled,
            found: view.mark().revision,
            listed,
            has_met_data: false,
        }
    }

    pub(crate) fn log_facts(&self) -> &LogFacts {
        &self.own.log
    }

    /// This member's entry in the member list at startup, according to the state and the log.
    pub(crate) fn listed(&self) -> Option<&Member> {
        self.listed.as_ref()
    }

    /// Sets the peer URLs that this member sends in handshakes instead of its advertised ones.
    pub(crate) fn name_urls(&mut self, urls: Option<&Vec<String>>) {
        if self.own.log.listed_urls.as_ref() != urls {
            self.own.log.listed_urls = urls.cloned();
        }
    }

    pub(crate) fn lists(&self, peer: MemberId) -> bool {
        self.own.lists(peer)
    }

    pub(crate) fn has_keys(&self) -> bool {
        self.own.log.contents == Contents::Keys
    }

    /// Whether the state has no keys, although it has all entries that were committed at the start.
    pub(crate) fn is_empty(&self, state: Mark) -> bool {
        state.revision <= Revision::EMPTY && self.has_replayed(state)
    }

    /// Whether the state has all entries that were committed at the start.
    pub(crate) fn has_replayed(&self, state: Mark) -> bool {
        state.applied.index >= self.committed.max(self.checkpoint)
    }

    /// Whether the last logged entry that enables authentication is applied. Replaying up to the
    /// saved commit index is not enough, because that index may lag.
    pub(crate) fn knows_if_auth_is_on(&self, state: Mark) -> bool {
        state.applied.index >= self.auth_enabled
    }

    /// Whether this member must refuse its vote to candidates with an empty log (law 6).
    pub(crate) fn awaits_data(&self, auto_replace: bool) -> bool {
        let is_heard = |id| {
            id == self.own.member || self.contacts.get(&id).is_some_and(|it| it.intro.is_some())
        };
        self.own.log.contents == Contents::Nothing
            && (self.has_met_data
                || auto_replace && !self.own.known.voters().all(|it| is_heard(it.id)))
    }

    /// The listed peers that have recently shown another history, and that have keys (if
    /// `has_keys`) or have none.
    pub(crate) fn foreign_peers(&self, node: &NodeContext<'_>, has_keys: bool) -> Vec<MemberId> {
        let shows = |peer, contact: &Contact| match self.dispute_in(node, peer, contact) {
            Some(Dispute::Empty) => !has_keys,
            Some(Dispute::Foreign { .. }) => has_keys && contact.contents() == Some(Contents::Keys),
            _ => false,
        };
        let wanted = self.contacts.iter().filter(|(peer, contact)| {
            let displaced = contact.displaced.as_deref().filter(|_| has_keys);
            self.own.lists(**peer)
                && displaced.into_iter().chain([*contact]).any(|it| shows(*peer, it))
        });
        wanted.map(|(peer, _)| *peer).collect()
    }

    /// Notes that the log begins after a checkpoint. If this member was always the sole voter, no
    /// peer can have sent that checkpoint, so it comes from a restore.
    pub(crate) fn log_began_late(&mut self) {
        self.own.log.is_imported |= self.own.is_only_voter() && !self.own.known.has_past();
    }

    /// Adopts the births (ids of data directories) and removed ids of a state that cannot be loaded.
    pub(crate) fn recall(&mut self, lost: Membership) {
        self.own.log.births.extend(lost.births);
        self.own.log.removed = lost.removed;
    }

    pub(crate) fn set_membership(&mut self, known: Membership) {
        self.contacts.retain(|peer, _| !known.removed.contains(peer));
        self.own.known = known;
    }

    /// Notes the revision after applying an entry that was in the log at startup.
    pub(crate) fn replayed(&mut self, revision: Revision) {
        self.found = revision;
    }

    pub(crate) fn tick(&mut self) {
        self.is_due = true;
    }

    /// A peer has introduced itself, whether this member has accepted it or not.
    pub(crate) fn met(&mut self, now: Instant, intro: Introduction) {
        self.has_met_data |=
            intro.contents() > Some(Contents::Nothing) && self.own.lists(intro.peer);
        let Some(contact) = self.contact(intro.peer) else { return };
        if contact.intro.as_ref().is_some_and(|before| before.birth != intro.birth) {
            let before = Contact { displaced: None, ..std::mem::take(contact) };
            contact.displaced = Some(Box::new(before));
        }
        (contact.intro, contact.introduced_at) = (Some(intro), now);
    }

    pub(crate) fn refused(&mut self, now: Instant, peer: MemberId, why: PeerRefusal) {
        if let Some(contact) = self.contact(peer).filter(|_| why != PeerRefusal::Unknown) {
            contact.refusal = Some((why, now));
        }
    }

    /// Notes a message of a peer. Returns whether the node may act on it. A sole voter follows no
    /// other leader, because that could mix its own writes with another log.
    pub(crate) fn heard(&mut self, now: Instant, from: MemberId, message: &Message) -> bool {
        use RaftKind::{Append, Heartbeat, RequestPreVote, RequestVote, TimeoutNow};
        let Message::Raft(raft) = message else { return true };
        if !matches!(raft.kind, Append | Heartbeat | RequestVote | RequestPreVote | TimeoutNow) {
            return true;
        }
        if self.own.log.is_forcing || self.own.known.removed.contains(&from) {
            return false;
        }
        if self.own.is_only_voter() {
            self.contact(from).into_iter().for_each(|contact| contact.acts_as_voter = true);
            return false;
        }
        if matches!(raft.kind, Append | Heartbeat) {
            self.led_at = Some(now);
        }
        true
    }

    /// The record of a peer, unless the peer was removed.
    fn contact(&mut self, peer: MemberId) -> Option<&mut Contact> {
        if self.own.known.removed.contains(&peer) {
            return None;
        }
        if self.contacts.len() >= self.own.known.members.len() + STRANGERS_MAX {
            self.contacts.retain(|peer, _| self.own.lists(*peer));
        }
        self.is_due = true;
        Some(self.contacts.entry(peer).or_default())
    }

    /// Decides whether this member must stop. `state` is the applied state, and `durable` the end
    /// of the durable log.
    pub(crate) fn verdict(
        &mut self,
        node: &NodeContext<'_>,
        raft: &Raft,
        state: Mark,
        durable: Index,
    ) -> Option<Verdict> {
        self.own.log.has_entries = durable > self.checkpoint;
        self.own.log.is_forcing = state.applied.index < self.forced;
        self.own.log.contents = contents(state.revision, raft.commit());
        if self.own.log.is_forcing || !std::mem::take(&mut self.is_due) {
            return None;
        }
        let is_alone = self.own.is_only_voter();
        // The log may still change the membership, until this member leads with no change pending.
        let leads_alone = is_alone && node.role == Role::Leader && !raft.change_pending();
        if self.has_lost_its_data(leads_alone) {
            let has_keys = leads_alone && state.revision > Revision(1);
            let fault = if has_keys { founded_twice } else { reborn };
            return Some(Verdict::Halt(fault(node.member)));
        }
        if is_alone {
            self.is_due = !leads_alone;
            let mut contacts = self.contacts.iter().filter(|_| leads_alone);
            let (peer, _) = contacts.find(|(peer, contact)| self.is_later(**peer, contact))?;
            return Some(Verdict::Halt(outgrown(node.member, *peer, self.found, state.revision)));
        }
        if state.applied.index < self.committed {
            return None; // the applied list of voters may be outdated
        }
        if raft.conditions().has(Condition::StandsAside) {
            self.doubted_since = None; // this member may still be needed as a leader
        }
        self.weigh(node)
    }

    /// Whether this member began empty, and a peer knows its id with another data directory (law
    /// 4). Finding the present directory's id in its own log clears the member, unless it founded
    /// its cluster alone.
    fn has_lost_its_data(&self, leads_alone: bool) -> bool {
        let own = &self.own;
        let began_empty = !own.log.is_imported && own.known.history() == History::default();
        let is_founder = leads_alone && !own.known.has_past();
        let is_unconfirmed = own.birth != 0 && own.birth_of(own.member) != Some(own.birth);
        let objects = |contact: &Contact| {
            matches!(contact.refusal, Some((PeerRefusal::Reborn, _)))
                || contact.intro.as_ref().is_some_and(|intro| own.is_mistaken_by(intro))
        };
        began_empty && (is_founder || is_unconfirmed) && self.contacts.values().any(objects)
    }

    /// Law 5: whether a peer has a later configuration of this member's own history.
    fn is_later(&self, peer: MemberId, contact: &Contact) -> bool {
        let own = &self.own;
        // A peer may have reported no history. If it is unlisted, it may come from an abandoned
        // cluster, so it counts only if this cluster has had no removal, restore or forced start.
        let has_no_past = !own.known.has_past() && !own.log.is_imported;
        if contact.acts_as_voter && (own.lists(peer) || has_no_past) {
            return true;
        }
        let Some(intro) = contact.intro.as_ref().filter(|intro| !own.is_mistaken_by(intro)) else {
            return false;
        };
        let (history, Some(other)) = (own.known.history(), intro.history()) else {
            return false;
        };
        // If a force-started cluster knows this member's data directory, that cluster was made from
        // a later state of this member.
        let is_forced_later = history.forced == 0 && intro.birth_of(own.member) == Some(own.birth);
        let is_own = (history.restored == other.restored || own.is_related(intro))
            && (history.forced == other.forced || is_forced_later)
            && intro.members().iter().all(|listed| !own.known.removed.contains(&listed.id));
        let is_news = |listed: &ListedMember| {
            let known = own.known.members.get(&listed.id);
            known.is_none_or(|known| known.is_learner && !listed.is_learner)
        };
        is_own && intro.members().iter().any(is_news)
    }

    /// Decides whether the peers' refusals stop this member (laws 1 to 3).
    fn weigh(&mut self, node: &NodeContext<'_>) -> Option<Verdict> {
        let timeout = node.limits.election_timeout;
        let dispute = |peer: &MemberId| Some((*peer, self.dispute(node, peer)?));
        let disputes: BTreeMap<MemberId, Dispute> =
            self.contacts.keys().filter_map(dispute).collect();
        let history = self.own.known.history();
        let is_led = self.led_at.is_some_and(|at| node.now.since(at) < timeout);
        if is_led || node.role == Role::Leader {
            let is_forced = |peer: &&MemberId| {
                let other = self.contacts[*peer].intro.as_ref().and_then(Introduction::history);
                self.own.lists(**peer) && other.is_some_and(|other| other.forced != history.forced)
            };
            self.overruled.extend(disputes.keys().filter(is_forced));
            self.doubted_since = None;
            return None;
        }
        let voters = self.own.known.voters().count();
        let (majority, half) = (voters / 2 + 1, voters.div_ceil(2).max(1));
        let count = |is_wanted: fn(&Dispute) -> bool| {
            let said = self.own.known.voters().filter_map(|voter| disputes.get(&voter.id));
            said.filter(|dispute| is_wanted(dispute)).count()
        };
        let restored = count(|said| *said == Dispute::Foreign { is_restored: true });
        if history.restored == 0 && restored >= half {
            return Some(Verdict::Halt(left_out(node.member)));
        }
        if count(|said| matches!(said, Dispute::Foreign { .. })) >= majority {
            return Some(Verdict::Halt(left_behind(node.member)));
        }
        if count(|said| matches!(said, Dispute::Removed { .. })) >= majority
            || count(|said| *said == TRUSTED) >= half
        {
            return Some(Verdict::Leave);
        }
        let accusers = disputes.iter().filter(|(_, said)| **said == TRUSTED);
        let patience = accusers.filter_map(|(peer, _)| self.doubt_timeouts(*peer)).min();
        self.doubted_since = patience.map(|_| self.doubted_since.unwrap_or(node.now));
        let has_waited = node.now.since(self.doubted_since?) >= timeout * patience?;
        has_waited.then(|| Verdict::Halt(removed(node.member)))
    }

    /// The election timeouts after which this member believes a single peer that reports its
    /// removal. `None` if it has applied its removal, which has already scheduled its halt.
    fn doubt_timeouts(&self, peer: MemberId) -> Option<u32> {
        let (known, own) = (&self.own.known, self.own.member);
        let is_one_of_two = known.voters().count() == 2 && known.voters().any(|one| one.id == own);
        let is_learner = known.members.get(&peer).is_some_and(|peer| peer.is_learner);
        match is_one_of_two && is_learner {
            _ if known.removed.contains(&own) => None,
            true => Some(LINGER_TIMEOUTS_OF_TWO),
            false => Some(DOUBT_TIMEOUTS),
        }
    }

    /// Whether all other voters have lately refused this member as removed.
    pub(crate) fn is_removal_known_to_all(&self, node: &NodeContext<'_>) -> bool {
        let mut others = self.own.known.voters().filter(|voter| voter.id != node.member);
        others.all(|voter| matches!(self.dispute(node, &voter.id), Some(Dispute::Removed { .. })))
    }

    /// Whether a voter that shares this member's history has recently refused it as removed.
    pub(crate) fn is_removal_known_to_a_voter(&self, node: &NodeContext<'_>) -> bool {
        let has_refused = |id| self.contacts.get(id).is_some_and(|peer| peer.refusal.is_some());
        let mut refusing = self.own.known.voters().filter(|voter| has_refused(&voter.id));
        refusing.any(|voter| self.dispute(node, &voter.id) == Some(TRUSTED))
    }

    /// A peer's recent disagreement with this member, if there is one.
    fn dispute(&self, node: &NodeContext<'_>, peer: &MemberId) -> Option<Dispute> {
        self.dispute_in(node, peer, self.contacts.get(peer)?)
    }

    fn dispute_in(
        &self,
        node: &NodeContext<'_>,
        peer: &MemberId,
        contact: &Contact,
    ) -> Option<Dispute> {
        let own = &self.own;
        let is_recent = |at| node.now.since(at) < node.limits.election_timeout * RECENT_TIMEOUTS;
        let refusal = contact.refusal.filter(|(_, at)| is_recent(*at)).map(|(why, _)| why);
        let intro = contact.intro.as_ref().filter(|_| is_recent(contact.introduced_at));
        let other = intro.and_then(Introduction::history);
        let is_restored = other.is_some_and(|other| other.restored != 0);
        let has_known_birth =
            intro.zip(own.birth_of(*peer)).map(|(intro, birth)| intro.birth == birth);
        // A peer with another birth (id of the data directory) may only have lost its data. It has
        // a history of its own if it was restored, or if its own log has that birth.
        let is_established =
            is_restored || intro.is_some_and(|intro| intro.birth_of(*peer) == Some(intro.birth));
        let is_foreign = intro
            .is_some_and(|intro| own.is_foreign(intro) || own.is_mistaken_by(intro))
            || (has_known_birth == Some(false) && is_established)
            || matches!(refusal, Some(PeerRefusal::Reborn | PeerRefusal::OtherHistory));
        if is_foreign && self.has_keys() && contact.contents().is_some_and(|it| it < Contents::Keys)
        {
            return Some(Dispute::Empty);
        }
        if is_foreign {
            return Some(Dispute::Foreign { is_restored });
        }
        // After a restore, a peer with an unknown data directory may be from before the restore.
        let began_empty = own.known.history().restored == 0 && !own.log.is_imported;
        let is_trusted = has_known_birth.unwrap_or(began_empty) && !self.overruled.contains(peer);
        (refusal == Some(PeerRefusal::Removed)).then_some(Dispute::Removed { is_trusted })
    }
}

fn contents(revision: Revision, committed: Index) -> Contents {
    match committed {
        _ if revision > Revision::EMPTY => Contents::Keys,
        Index(0) => Contents::Nothing,
        _ => Contents::Entries,
    }
}

/// Updates `listed`, this member's entry in the member list, with a command from the log.
fn follow_listing(listed: &mut Option<Member>, own: MemberId, op: Op) {
    match (op, listed) {
        (Op::Member(MemberChange::Add { id, peer_urls, .. }), listed @ None) if id == own => {
            *listed = Some(Member { id, peer_urls, ..Member::default() });
        }
        (Op::Member(MemberChange::Update { id, peer_urls }), Some(listed)) if id == own => {
            listed.peer_urls = peer_urls;
        }
        (Op::Publish { member, name, .. }, Some(listed)) if member == own => listed.name = name,
        _ => {}
    }
}

pub fn is_removal(fault: &Fault) -> bool {
    fault.finding() == Some(Finding::Removed)
}

/// The fault with which a removed member halts, no matter how it has learned of the removal.
pub fn removed(member: MemberId) -> Fault {
    let cause = "it must not come back under this id";
    Fault::found(Finding::Removed, member.to_string(), cause)
}

/// Whether a fault means that the cluster knows the member with another data directory. Its present
/// data must not be used again.
pub fn is_rebirth(fault: &Fault) -> bool {
    fault.finding() == Some(Finding::LostData)
}

/// The fault that halts a member which has returned without its former data directory.
pub fn reborn(member: MemberId) -> Fault {
    let cause = "what it had promised is lost with its data, so it needs a new id";
    Fault::found(Finding::LostData, member.to_string(), cause)
}

/// Whether a fault means that the only voter has met a later configuration of its own history. It
/// must not serve from its present data again.
pub fn is_old_copy(fault: &Fault) -> bool {
    fault.finding() == Some(Finding::OldCopy)
}

pub fn old_copy(place: String, cause: String) -> Fault {
    Fault::found(Finding::OldCopy, place, cause)
}

/// The fault that halts the sole voter when `peer` has a later configuration. `found` is the
/// voter's revision at startup, and `newest` is its present revision.
fn outgrown(member: MemberId, peer: MemberId, found: Revision, newest: Revision) -> Fault {
    let written = match newest > found {
        true => format!("revisions {} to {}", found.0 + 1, newest.0),
        false => "nothing".to_owned(),
    };
    let cause = format!(
        "the data say that this member has the only vote, but member {peer} has a later list of members. \
         This member has started at revision {}, and has written {written} alone since. The cluster never \
         gets these writes, nor those of earlier starts from this copy",
        found.0
    );
    old_copy(member.to_string(), cause)
}

/// The fault that halts a sole founder with keys, if a peer knows it with another data directory.
/// Two clusters exist then, and only the operator knows which one is wanted.
fn founded_twice(member: MemberId) -> Fault {
    let cause = "the peer knows this member with another data directory. Nothing was changed. If this member \
                 has lost its data, the earlier cluster lacks all that was written here";
    Fault::found(Finding::FoundedTwice, member.to_string(), cause)
}

/// The fault that halts a member if the other voters were restored without it.
fn left_out(member: MemberId) -> Fault {
    let cause = "they were restored without this member. Nothing was changed, and this member may have the \
                 last copy of later writes";
    let kind = FaultKind::Finding(Finding::OtherHistory, Case::OthersWereRestored);
    Fault::of(kind, Finding::OtherHistory.message(), member.to_string(), cause)
}

/// The fault that halts a member if the other voters have another history.
fn left_behind(member: MemberId) -> Fault {
    let cause = "either they were restored or founded anew without this member, or only this member was \
                 restored. Nothing was changed, and the others go on. If they have lost their data, this \
                 member may have the last copy";
    Fault::found(Finding::OtherHistory, member.to_string(), cause)
}
