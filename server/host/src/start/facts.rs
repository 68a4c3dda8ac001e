//! Logs the events of a member. If etcd logs an event, its message and fields are used, because
//! scripts and alerts look for them.
//!
//! Worked example: `member add m4` is `added member` in the log of every member, with
//! `added-peer-id`.

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::status::Role;
use holdfast_core::id::{ClusterId, MemberId};
use holdfast_core::node::Replacement;
use holdfast_core::node::fact::Fact;
use holdfast_member::identity::Hex;
use tracing::{debug, error, info, warn};

/// The member that writes the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Own {
    pub cluster: ClusterId,
    pub member: MemberId,
}

/// Logs a fact if it matters to operators.
pub(super) fn log(own: Own, fact: &Fact) {
    let (me, hex) = (Hex(own.member.0), |id: &MemberId| Hex(id.0));
    match fact {
        Fact::Applied { .. } | Fact::Committed { .. } | Fact::LeaseRenewed { .. } => {}
        Fact::CheckpointSaved { at } => info!(
            "snapshot-index" = at.index.0,
            "snapshot-term" = at.term.0,
            "saved snapshot to disk"
        ),
        Fact::Reclaimed { bytes } => info!(bytes, "gave back what nobody can read any more"),
        // After a snapshot is installed, this fact has the revision -1 if nothing was ever compacted.
        Fact::CompactionFinished { revision } if revision.0 < 0 => {}
        Fact::CompactionFinished { revision } => {
            info!("compact-revision" = revision.0, "finished scheduled compaction");
        }
        Fact::LeaderChanged { leader: Some(leader), term } => info!(
            leader_id = %hex(leader),
            term = term.0,
            "raft.node: {me} elected leader {} at term {}",
            hex(leader),
            term.0
        ),
        Fact::LeaderChanged { leader: None, term } => {
            warn!(term = term.0, "raft.node: {me} lost leader at term {}", term.0);
        }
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
        Fact::HashAsked { .. } | Fact::HashTold { .. } | Fact::Compacted { .. } => {
            debug!("{fact}");
        }
        Fact::ProposalsFailed { .. }
        | Fact::LeadershipOffered { .. }
        | Fact::ChangeRefused { .. }
        | Fact::Removed
        | Fact::MatchedLowered { .. }
        | Fact::EntriesLost { .. } => warn!("{fact}"),
        Fact::SnapshotInstalled { at } => info!(
            "current-snapshot-index" = at.index.0,
            "current-applied-index" = at.index.0,
            "incoming-leader-snapshot-index" = at.index.0,
            "incoming-leader-snapshot-term" = at.term.0,
            "applied snapshot"
        ),
        Fact::MembersChanged { change, .. } => log_change(own, change),
        Fact::BecameRole { role, term } => {
            info!("{me} became {} at term {}", role_name(*role), term.0);
        }
    }
}

/// Logs an event of a replacement that this member carries out as the leader.
pub(super) fn log_replacement(event: &Replacement) {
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
        MemberChange::Add { id, .. } if holdfast_core::history::is_marker(*id) => {}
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
