//! Decides whether a full disk stops the writers of all members, or only leaves its member behind.
//!
//! A member with a full disk tells its leader once per heartbeat. While the working voters
//! (`raft/fitness.rs`) are a majority, the full member is *spared*: the cluster goes on without it,
//! and without an alarm. Leaves out that member's clients (`node/members/health.rs`).
//!
//! Laws:
//!  1. A spared member accepts no entry that needs space. Its remaining log space stays free for
//!     votes, and for the alarm and the deletes that it must acknowledge if another member fails.
//!  2. Without such a majority, the leader raises NOSPACE for each full voter, and full members take
//!     all entries. With the majority back, any leader clears the alarm of each member that does
//!     not work. Such a member may be down, or too far behind to see its alarm.
//!  3. A spared leader hands over to a voter with room. If nobody takes over, it raises its alarm.
//!  4. A learner's disk never causes an alarm.
//!  5. In a cluster with an etcd, a full member is always spared (`node/takeover/yielding.rs`). An
//!     etcd with a full disk exits, and raises no alarm either.
//!
//! Price: a spared member falls behind. If another member fails later, even deletes must wait until
//! the full member has room for the entries that it has missed.
//!
//! Worked example: the disk of n3 is full, and n1 and n2 commit puts without it. n2 fails. The leader
//! n1 raises NOSPACE for n3, which takes the missing entries, the alarm, and later deletes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Space;
use crate::api::status::Role;
use crate::api::withdrawal::Trouble;
use crate::entry::{Entry, EntryKind, codec};
use crate::id::MemberId;
use crate::machine::Machine;
use crate::message::{Message, RaftKind, RaftMessage, SpaceNote};
use crate::node::NodeConfig;
use crate::node::fact::Fact;
use crate::node::members::Members;
use crate::node::output::Output;
use crate::node::proposer::Proposer;
use crate::raft::Raft;
use crate::time::Instant;

/// Election timeouts between two hand-over attempts, and the number of attempts before the alarm (law 3).
const HAND_OVER_TIMEOUTS: u32 = 2;
const HAND_OVER_ATTEMPTS: usize = 2;

/// What this member's own disk means for the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Standing {
    #[default]
    HasRoom,
    /// The disk is full, and no leader has answered yet. The member drops entries that need space (law 1).
    Undecided,
    Spared,
    /// The majority needs this member, so the leader raises the alarm.
    Needed,
    /// This member leads, and raises the alarm itself.
    Raising,
}

/// The last report of a peer's full disk.
#[derive(Clone, Copy, Debug)]
struct Report {
    at: Instant,
    clear_below_bytes: u64,
}

/// What a member knows about its own full disk and, as the leader, about its peers' full disks.
#[derive(Debug, Default)]
pub(in crate::node) struct FullDisks {
    standing: Standing,
    /// The `is_spared` value that was last reported in a [`Fact::Spared`].
    is_shown_as_spared: bool,
    /// The leader that got the last report.
    reported_to: Option<MemberId>,
    /// When a leader with a full disk last tried to hand over, and the number of its attempts.
    hand_over: Option<(Instant, usize)>,
    reports: BTreeMap<MemberId, Report>,
    /// The failing peers that a working majority can do without, as of this leader's last tick.
    left_out: Vec<MemberId>,
}

impl FullDisks {
    pub(super) fn is_raising(&self) -> bool {
        self.standing == Standing::Raising
    }

    /// Whether this member drops the entries that need space (law 1).
    pub(super) fn refuses_growth(&self) -> bool {
        matches!(self.standing, Standing::Undecided | Standing::Spared)
    }

    /// Whether a leader may clear the alarm of a peer while `stored` bytes are stored (law 2). If
    /// the peer has reported no threshold, the leader's own threshold `below` applies.
    pub(super) fn may_clear(&self, peer: MemberId, stored: u64, below: u64) -> bool {
        let below = self.reports.get(&peer).map_or(below, |report| report.clear_below_bytes);
        self.left_out.contains(&peer) && stored < below
    }
}

impl Space {
    /// The offset of the first entry in an append that this member must drop for lack of space (law
    /// 1). The leader pauses, and resends the rest later.
    pub(crate) fn first_refused(&self, message: &RaftMessage, raft: &Raft) -> Option<usize> {
        let is_refused = |entry: &Entry| !raft.has_entry(entry.at) && needs_space(entry);
        let refuses = message.kind == RaftKind::Append && self.refuses_growth();
        refuses.then(|| message.entries.iter().position(is_refused))?
    }
}

/// The full-disk state, with the parts of the node that its handling reads or changes.
pub(in crate::node) struct FullDiskHandler<'a> {
    pub config: &'a NodeConfig,
    pub machine: &'a Machine,
    pub members: &'a Members,
    pub is_beside_etcd: bool,
    pub quota: Option<u64>,
    pub space: &'a mut Space,
    pub raft: &'a mut Raft,
    pub proposer: &'a mut Proposer,
}

impl FullDiskHandler<'_> {
    /// Once per heartbeat: a leader records which peers do not work, and a follower reports its full disk.
    pub(crate) fn tick(&mut self, out: &mut Output) {
        let (disks, raft) = (&mut self.space.full_disks, &self.raft);
        disks.left_out.clear();
        if raft.role() != Role::Leader {
            return self.report_full_disk(out);
        }
        disks.reports.retain(|peer, _| raft.matched(*peer).is_some() && !raft.works(*peer));
        if self.machine.raised().no_space && raft.has_working_majority() {
            let is_left_out = |id: &MemberId| {
                raft.trouble(*id).is_some() || !raft.is_new_leader() && !raft.works(*id)
            };
            disks
                .left_out
                .extend(raft.voters().into_iter().chain(raft.learners()).filter(is_left_out));
        }
    }

    /// Follows changes of the disk, the leader and the majority. Called in every turn.
    pub(crate) fn follow_changes(&mut self, now: Instant, out: &mut Output) {
        let (is_full, leads) = (self.space.is_disk_full(), self.raft.role() == Role::Leader);
        let disks = &mut self.space.full_disks;
        if !is_full && disks.standing != Standing::HasRoom {
            disks.hand_over = None;
            if let Some(leader) = disks.reported_to.take() {
                out.send(leader, Message::Space(SpaceNote::HasRoom));
            }
            self.set_standing(Standing::HasRoom, out);
        }
        if self.is_beside_etcd {
            return self
                .set_standing(if is_full { Standing::Spared } else { Standing::HasRoom }, out);
        }
        let disks = &mut self.space.full_disks;
        if leads && (is_full || !disks.reports.is_empty()) {
            self.lead_with_full_disks(now, out);
        } else if is_full
            && (disks.reported_to != self.raft.leader() || disks.reported_to.is_none())
        {
            (disks.standing, disks.hand_over) = (Standing::Undecided, None);
            self.report_full_disk(out);
        }
    }

    /// Handles a peer's report, or the leader's answer.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        from: MemberId,
        note: SpaceNote,
        out: &mut Output,
    ) {
        let (disks, trouble) = (&mut self.space.full_disks, self.raft.trouble(from));
        match note {
            SpaceNote::HasRoom => {
                disks.reports.remove(&from);
                self.raft.set_trouble(from, trouble.filter(|it| *it != Trouble::DiskFull));
            }
            SpaceNote::Full { clear_below_bytes } if self.raft.matched(from).is_some() => {
                disks.reports.insert(from, Report { at: now, clear_below_bytes });
                // The answer must not count the sender, whose health report may arrive later.
                self.raft.set_trouble(from, trouble.or(Some(Trouble::DiskFull)));
                let is_spared = self.is_beside_etcd || self.is_majority(&self.voters_with_room());
                out.send(
                    from,
                    Message::Space(if is_spared { SpaceNote::Spared } else { SpaceNote::Needed }),
                );
            }
            SpaceNote::Spared | SpaceNote::Needed if disks.reported_to == Some(from) => {
                let is_spared = note == SpaceNote::Spared;
                self.set_standing(if is_spared { Standing::Spared } else { Standing::Needed }, out);
            }
            SpaceNote::Full { .. } | SpaceNote::Spared | SpaceNote::Needed => {}
        }
    }

    fn report_full_disk(&mut self, out: &mut Output) {
        if !self.space.is_disk_full() || self.is_beside_etcd {
            return;
        }
        let clear_below_bytes = super::clear_below_bytes(self.quota, &self.config.limits);
        let disks = &mut self.space.full_disks;
        if disks.reported_to != self.raft.leader() {
            disks.standing = Standing::Undecided;
        }
        disks.reported_to = self.raft.leader();
        let Some(leader) = disks.reported_to else { return };
        out.send(leader, Message::Space(SpaceNote::Full { clear_below_bytes }));
    }

    /// Hands over if this disk is full, or raises NOSPACE if no majority has room (laws 2 and 3).
    fn lead_with_full_disks(&mut self, now: Instant, out: &mut Output) {
        let with_room = self.voters_with_room();
        let has_majority = self.is_majority(&with_room);
        if self.space.is_disk_full() {
            let is_spared = has_majority && self.hand_over_for_room(now, with_room, out);
            self.space.full_disks.reported_to = None;
            self.set_standing(if is_spared { Standing::Spared } else { Standing::Raising }, out);
        }
        if !has_majority {
            self.space.full_disks.hand_over = None;
            let mut voters = self.raft.voters();
            voters.retain(|voter| self.reports_full_disk(now, *voter));
            self.space.raise_for(&voters, now, &self.config.limits, self.machine, self.proposer);
        }
    }

    /// Offers the leadership to one of `heirs`, if that is due. Returns false if too many offers have
    /// failed.
    fn hand_over_for_room(
        &mut self,
        now: Instant,
        mut heirs: Vec<MemberId>,
        out: &mut Output,
    ) -> bool {
        let pause = self.config.limits.election_timeout * HAND_OVER_TIMEOUTS;
        let last = self.space.full_disks.hand_over;
        let attempts = last.map_or(0, |(_, attempts)| attempts);
        heirs.retain(|heir| self.raft.works(*heir));
        heirs.sort_by_key(|heir| Reverse(self.raft.matched(*heir)));
        if !heirs.is_empty() && last.is_none_or(|(at, _)| now >= at + pause) {
            let to = heirs[attempts % heirs.len()];
            self.proposer.propose_gathered(self.raft);
            self.raft.move_leader(to);
            self.space.full_disks.hand_over = Some((now, attempts + 1));
            out.facts.push(Fact::HandsOverForRoom { to });
        }
        attempts <= HAND_OVER_ATTEMPTS
    }

    /// The voters that can store entries. A new leader also counts connected voters that have not
    /// answered yet, for one election timeout, so that an election does not cause an alarm.
    fn voters_with_room(&self) -> Vec<MemberId> {
        let is_awaited = |voter| {
            self.raft.is_new_leader()
                && self.raft.trouble(voter).is_none()
                && !self.members.is_lost(voter)
        };
        let mut voters = self.raft.voters();
        voters.retain(|voter| match *voter == self.config.member {
            true => !self.space.is_disk_full(),
            false => self.raft.works(*voter) || is_awaited(*voter),
        });
        voters
    }

    fn is_majority(&self, voters: &[MemberId]) -> bool {
        voters.len() > self.raft.voters().len() / 2
    }

    fn reports_full_disk(&self, now: Instant, peer: MemberId) -> bool {
        let report = self.space.full_disks.reports.get(&peer);
        report.is_some_and(|report| now <= report.at + self.config.limits.election_timeout * 2)
    }

    fn set_standing(&mut self, standing: Standing, out: &mut Output) {
        let disks = &mut self.space.full_disks;
        disks.standing = standing;
        // Do not report a member that only reserves space for a snapshot, because its disk may not
        // be full.
        let is_told = disks.is_shown_as_spared || !self.space.awaits_snapshot;
        let is_spared = standing == Standing::Spared && is_told;
        if std::mem::replace(&mut disks.is_shown_as_spared, is_spared) != is_spared {
            out.facts.push(Fact::Spared { is_spared });
        }
    }
}

fn needs_space(entry: &Entry) -> bool {
    entry.kind == EntryKind::Normal
        && codec::decode_entry(&entry.data)
            .is_ok_and(|commands| commands.iter().any(|command| command.op.needs_space()))
}
