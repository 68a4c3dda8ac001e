//! Logs the events of a member. If etcd logs an event, its message and fields are used, because
//! scripts and alerts look for them.
//!
//! Worked example: `member add m4` is `added member` in the log of every member, with
//! `added-peer-id`.

use std::cell::Cell;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::status::Role;
use holdfast_core::fencing::advice::{Addressee, Consequence, Finding};
use holdfast_core::fencing::findings::Found;
use holdfast_core::id::{ClusterId, MemberId, Revision, Term};
use holdfast_core::machine;
use holdfast_core::node::Replacement;
use holdfast_core::node::fact::Fact;
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_member::edge::reported_size;
use holdfast_member::identity::Hex;
use holdfast_member::telemetry::notation::took;
use holdfast_member::telemetry::observer::TurnTimes;
use holdfast_settings::go_notation::size;
use tracing::{debug, error, info, warn};

#[derive(Clone, Copy, Debug)]
pub(super) struct Own {
    pub cluster: ClusterId,
    pub member: MemberId,
}

/// Logs a fact if it matters to operators.
pub(super) fn log(own: Own, fact: &Fact) {
    let hex = |id: &MemberId| Hex(id.0);
    match fact {
        Fact::Applied { .. } | Fact::Committed { .. } | Fact::LeaseRenewed { .. } => {}
        Fact::CheckpointSaved { at } => info!(
            "snapshot-index" = at.index.0,
            "snapshot-term" = at.term.0,
            "saved snapshot to disk"
        ),
        Fact::Reclaimed { bytes } => info!(bytes, "gave back what nobody can read any more"),
        // [`Elections`] and [`Compactions`] log these facts, because their lines depend on earlier facts.
        Fact::CompactionFinished { .. } | Fact::LeaderChanged { .. } | Fact::BecameRole { .. } => {}
        Fact::Found(_) => {} // [`Advised`] logs this fact
        Fact::Resolved(finding) => info!(finding = finding.message(), "a finding has ended"),
        Fact::AlarmRaised { member, kind, .. } => {
            warn!(member_id = %hex(member), alarm = kind.name(), "alarm raised");
        }
        Fact::AlarmCleared { member, kind, .. } => {
            info!(member_id = %hex(member), alarm = kind.name(), "alarm cleared");
        }
        Fact::Parted { from, at } => error!(
            peer_id = %hex(from),
            entry = at.0,
            "this member's data differ from a peer's since this entry; one of the two is corrupt"
        ),
        Fact::Damaged { place, cause } => error!(place, cause, "found damage in a file"),
        Fact::Repaired { place, how } => info!(place, how, "repaired damage"),
        Fact::Unrepaired { what } => error!(what, "cannot repair damage yet"),
        Fact::DamageLeft { .. } => debug!("{fact}"),
        Fact::Scrubbed { bytes } => info!(bytes, "the scrubber has read all files"),
        Fact::LeaseExpired { id } => debug!(lease_id = id.0, "lease expired"),
        Fact::HashAsked { .. } | Fact::HashTold { .. } | Fact::Compacted { .. } => debug!("{fact}"),
        Fact::Raised { revision, before } => info!(
            from = before.0,
            to = revision.0,
            "raised the revision, so that no client sees one of the earlier history again"
        ),
        Fact::ServesAgain | Fact::ChosenAsNearer { .. } => info!("{fact}"),
        Fact::HandsOverForDistance { to, near, far } => info!(
            to = %hex(to),
            "own-round-trip" = ?far,
            "its-round-trip" = ?near,
            "this leader hands over to a member that is nearer to a majority"
        ),
        Fact::Yields { to } => {
            warn!(to = format!("{:x}", to.0), "this leader is unfit, so it hands over")
        }
        Fact::ProposalsFailed { .. }
        | Fact::LeadershipOffered { .. }
        | Fact::HandsOverForRoom { .. }
        | Fact::Spared { .. }
        | Fact::Withdrawn { .. }
        | Fact::StateDiscarded { .. }
        | Fact::HandOverRefused { .. }
        | Fact::ChangeRefused { .. }
        | Fact::Removed
        | Fact::MatchedLowered { .. }
        | Fact::AwaitsAnnounced { .. }
        | Fact::EntriesLost { .. } => warn!("{fact}"),
        Fact::SnapshotInstalled { at } => info!(
            "current-snapshot-index" = at.index.0,
            "current-applied-index" = at.index.0,
            "incoming-leader-snapshot-index" = at.index.0,
            "incoming-leader-snapshot-term" = at.term.0,
            "applied snapshot"
        ),
        Fact::MembersChanged { change, .. } => log_change(own, change),
        Fact::Replacement(event) => log_replacement(event),
    }
}

/// The flags of a member that appear in its advice to the operator.
pub(super) struct Advised {
    pub name: String,
    pub id: String,
    pub data_dir: String,
    pub peer_urls: String,
}

impl Advised {
    /// Logs a problem that the member has found and that does not stop it.
    pub(super) fn log(&self, Found { finding, seen, remedy, listed_name, .. }: &Found) {
        let Advised { name, id, data_dir, peer_urls } = self;
        let listed_name = listed_name.as_ref().unwrap_or(name);
        let to = Addressee { name, listed_name, id, data_dir, peer_urls };
        let (advice, message) = (finding.advice(remedy, &to), finding.message());
        match finding.consequence() {
            Consequence::Fenced => error!(fenced = true, seen, advice, "{message}"),
            _ if *finding == Finding::NoLeader => warn!(seen, advice, "{message}"),
            _ => error!(seen, advice, "{message}"),
        }
    }
}

#[derive(Default)]
pub(super) struct Elections {
    role: Cell<Option<Role>>,
    leader: Cell<Option<MemberId>>,
}

impl Elections {
    pub(crate) fn log_fact(&self, own: Own, fact: &Fact) {
        let me = Hex(own.member.0);
        match *fact {
            Fact::BecameRole { role, term: Term(term) } => {
                match (self.role.replace(Some(role)), role) {
                    (_, Role::PreCandidate) => {
                        info!("{me} is starting a new election at term {term}")
                    }
                    (before, Role::Candidate) if before != Some(Role::PreCandidate) => {
                        info!("{me} is starting a new election at term {}", term.saturating_sub(1));
                    }
                    _ => {}
                }
                info!("{me} became {} at term {term}", role_name(role));
            }
            Fact::LeaderChanged { leader, term: Term(term) } => {
                let hex = |id: MemberId| Hex(id.0);
                match (self.leader.replace(leader).map(hex), leader.map(hex)) {
                    (None, Some(new)) => {
                        info!(leader_id = %new, term, "raft.node: {me} elected leader {new} at term {term}");
                    }
                    (Some(old), Some(new)) => info!(
                        leader_id = %new,
                        term,
                        "raft.node: {me} changed leader from {old} to {new} at term {term}"
                    ),
                    (Some(old), None) => {
                        warn!(term, "raft.node: {me} lost leader {old} at term {term}")
                    }
                    (None, None) => {}
                }
            }
            _ => {}
        }
    }
}

/// Logs the end of each compaction. Its duration is known only at the end of a turn.
#[derive(Default)]
pub(super) struct Compactions {
    /// The start time of the turn in which the current compaction began.
    began: Cell<Option<Instant>>,
    has_begun: Cell<bool>,
    /// The compaction that has ended in this turn, and the size of the store.
    finished: Cell<Option<(Revision, u64)>>,
}

impl Compactions {
    pub(super) fn record(&self, fact: &Fact, state: &dyn View) {
        match *fact {
            Fact::Compacted { .. } => self.has_begun.set(true),
            // After a snapshot is installed, this fact has the revision -1 if nothing was ever compacted.
            Fact::CompactionFinished { revision } if revision.0 >= 0 => {
                self.finished.set(Some((revision, reported_size(machine::stored_bytes(state)))));
            }
            _ => {}
        }
    }

    pub(super) fn end_turn(&self, turn: &TurnTimes) {
        if self.has_begun.take() {
            self.began.set(Some(turn.began));
        }
        let Some((revision, bytes)) = self.finished.take() else { return };
        info!(
            "compact-revision" = revision.0,
            took = %took(turn.ended.since(self.began.take().unwrap_or(turn.began))),
            "current-db-size-bytes" = bytes,
            "current-db-size" = size(bytes),
            "current-db-size-in-use-bytes" = bytes,
            "current-db-size-in-use" = size(bytes),
            "finished scheduled compaction"
        );
    }
}

/// Logs the ids of a member that starts. Scripts find the member of a pod by this line.
pub(super) fn log_start(cluster: ClusterId, member: MemberId, is_new: bool) {
    let verb = if is_new { "starting" } else { "restarting" };
    info!("cluster-id" = %Hex(cluster.0), "local-member-id" = %Hex(member.0), "{verb} local member");
}

/// Logs an event of a replacement that this member carries out as the leader.
fn log_replacement(event: &Replacement) {
    match *event {
        Replacement::Postponed { old, reason } => {
            warn!(old_member_id = %Hex(old.0), reason, "cannot replace a member yet");
        }
        Replacement::Begun { old, new } => warn!(
            old_member_id = %Hex(old.0),
            new_member_id = %Hex(new.0),
            "replacing a member that has lost its data"
        ),
        Replacement::Cancelled { new, reason } => {
            warn!(new_member_id = %Hex(new.0), reason, "cancelled the replacement of a member");
        }
        Replacement::Finished { new } => info!(new_member_id = %Hex(new.0), "replaced a member"),
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
        Role::Learner => "learner",
    }
}

fn log_change(own: Own, change: &MemberChange) {
    let (cluster, me) = (Hex(own.cluster.0), Hex(own.member.0));
    match change {
        MemberChange::BeginHistory(_) => {}
        MemberChange::Add { id, peer_urls, is_learner, .. } => info!(
            "cluster-id" = %cluster,
            "local-member-id" = %me,
            "added-peer-id" = %Hex(id.0),
            "added-peer-peer-urls" = ?peer_urls,
            "added-peer-is-learner" = is_learner,
            "added member"
        ),
        MemberChange::Promote { id } => info!(
            "cluster-id" = %cluster,
            "local-member-id" = %me,
            "promoted-member-id" = %Hex(id.0),
            "promote member"
        ),
        MemberChange::Update { id, peer_urls } => info!(
            "cluster-id" = %cluster,
            "local-member-id" = %me,
            "updated-remote-peer-id" = %Hex(id.0),
            "updated-remote-peer-urls" = ?peer_urls,
            "updated member"
        ),
        MemberChange::Remove { id } => info!(
            "cluster-id" = %cluster,
            "local-member-id" = %me,
            "removed-remote-peer-id" = %Hex(id.0),
            "removed member"
        ),
        MemberChange::ForceNew { .. } => info!("members changed: {change}"),
    }
}
