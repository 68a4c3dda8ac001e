//! Makes a member that cannot follow the log no worse than a dead one, for its peers and its clients.
//!
//! Such a member has a [`Trouble`]. It reports the trouble to all peers once per heartbeat, so that they
//! do not count it as a working voter (`raft/fitness.rs`). It also *withdraws*: it refuses new requests and
//! connections (`server/member/src/reception.rs`). It fails its open requests, unless its disk only hangs.
//!
//! Leaves out the alarm of a full disk (`space/full_disks.rs`), and how a member without room gets a
//! snapshot (`health/discarding.rs`).
//!
//! Laws:
//!  1. A member withdraws only while a leader confirms that a majority serves without it. So a lone
//!     member, or one that the majority needs, still accepts the deletes that free its disk.
//!  2. A member needs no confirmation if it is fenced, was removed, or has discarded its state, because it
//!     could serve nobody. The same holds in a cluster with an etcd (`takeover/yielding.rs`).
//!  3. After its trouble has ended, a member stays withdrawn for [`CALM_TIMEOUTS`], and until it is
//!     at most half a request timeout behind. The reason: a nearly full disk fills and frees itself
//!     every second, and each withdrawal fails the open calls. A member whose disk or data directory has
//!     come back only has to catch up.
//!  4. A member that is only cut off has no trouble, and behaves as in etcd.
//!  5. A disk *hangs* if the member has waited a request timeout for a log batch or a checkpoint. A shorter
//!     stall fails no call.
//!
//! Worked example: the disk of n3 is full. The leader n1 confirms that n1 and n2 serve, and n3 sends its
//! clients away. n2 fails. The next answer of n1 names no majority, and n3 takes deletes again.

pub(in crate::node) mod discarding;

use crate::api::status::Role;
use crate::api::withdrawal::{Trouble, Withdrawal};
use crate::fencing::advice::{Consequence, Finding};
use crate::id::{Index, MemberId, Term};
use crate::message::{HealthNote, HealthReport, Message, RaftKind, RaftMessage};
use crate::node::Node;
use crate::node::fact::Fact;
use crate::node::output::Output;
use crate::raft::duties::Condition;
use crate::store::Store;
use crate::time::Instant;
use discarding::Discarding;

/// Election timeouts for which a leader's confirmation stays valid (law 1). It must outlast an
/// election, or clients would return at each change of the leader.
const CONFIRMED_TIMEOUTS: u32 = 3;

/// Election timeouts without trouble before a member serves clients again (law 3).
const CALM_TIMEOUTS: u32 = 2;

#[derive(Debug, Default)]
pub(in crate::node) struct Health {
    pub withdrawal: Option<Withdrawal>,
    /// The member was fenced or withdrawn at the end of the last turn.
    refuses_clients: bool,
    /// The last report sent to the peers, without `kept_bytes`.
    told: HealthReport,
    pub is_report_due: bool,
    /// The last term in which this member has dropped entries of its leader.
    dropped_in: Option<Term>,
    /// The end of the log when a snapshot last failed to fit on the disk.
    pub no_room_at: Option<Index>,
    reviewed_at: Instant,
    /// When the last pause of the process has ended, as after SIGSTOP.
    resumed_at: Instant,
    confirmed_until: Instant,
    calm_from: Instant,
    /// The entry to apply before serving again (law 3), and the time from which a verdict may raise it.
    goal: (Index, Instant),
    pub discarding: Discarding,
}

impl Node {
    /// Decides whether this member withdraws. Called at the end of each turn, before its answers leave.
    pub(in crate::node) fn review_health(
        &mut self,
        now: Instant,
        store: &impl Store,
        out: &mut Output,
    ) {
        let trouble = self.own_trouble(now);
        self.raft.set_trouble(self.config.member, trouble);
        if trouble.is_some()
            && self.raft.role() == Role::Leader
            && let Some(has_majority) = self.verdict()
        {
            // A leader that raises NOSPACE because nobody took over must not withdraw: it has to
            // accept deletes.
            let is_needed = self.space.is_raising_alarm();
            self.take_verdict(now, has_majority && !is_needed, self.raft.commit());
        }
        self.report_health(trouble, store, out);
        let withdrawal = self.withdrawal_for(now, trouble);
        let before = std::mem::replace(&mut self.health.withdrawal, withdrawal);
        match (before, withdrawal) {
            _ if before == withdrawal => {}
            (_, Some(Withdrawal::Trouble(trouble))) => out.facts.push(Fact::Withdrawn { trouble }),
            (Some(Withdrawal::Trouble(_)), None) if self.fencing.fence().is_none() => {
                out.facts.push(Fact::ServesAgain);
            }
            _ => {}
        }
        self.raft.set(Condition::Withdrawn, withdrawal.is_some());
        let refuses = withdrawal.is_some() || self.fencing.fence().is_some();
        let is_new = !std::mem::replace(&mut self.health.refuses_clients, refuses) && refuses;
        // A removed member may still have to answer the client that has asked for the removal.
        if is_new && !self.members.is_leaving() && trouble != Some(Trouble::DiskHangs) {
            self.fail_open_requests();
        }
    }

    fn own_trouble(&mut self, now: Instant) -> Option<Trouble> {
        let waits_since =
            self.appends.waits_since().into_iter().chain(self.blocked_since(now)).min();
        let health = &mut self.health;
        health.no_room_at.take_if(|at| *at != self.raft.last().index);
        let pause = now.since(std::mem::replace(&mut health.reviewed_at, now));
        if pause > self.config.limits.election_timeout {
            health.resumed_at = now;
        }
        // Do not count a pause of the process as a hanging disk: the write may have finished meanwhile.
        let waits_since = waits_since.map(|since| since.max(health.resumed_at));
        let patience = self.config.limits.request_timeout;
        let is_behind = (matches!(health.withdrawal, Some(Withdrawal::Trouble(_)))
            || health.told.trouble == Some(Trouble::Fenced))
            && now < health.confirmed_until
            && (now < health.calm_from || self.applier.published().applied.index < health.goal.0);
        let troubles = [
            (Trouble::Fenced, self.fencing.fence().is_some()),
            (Trouble::LacksState, self.lacks_state()),
            (Trouble::DiskFull, self.space.is_disk_full()),
            (Trouble::NoRoomForSnapshot, self.health.no_room_at.is_some()),
            (Trouble::DiskHangs, waits_since.is_some_and(|since| now.since(since) > patience)),
        ];
        let trouble = troubles.into_iter().find_map(|(trouble, holds)| holds.then_some(trouble));
        if trouble.is_some_and(|trouble| !matches!(trouble, Trouble::Fenced | Trouble::DiskHangs)) {
            self.health.calm_from = now + self.config.limits.election_timeout * CALM_TIMEOUTS;
        }
        trouble.or(is_behind.then_some(Trouble::CatchesUp))
    }

    fn withdrawal_for(&self, now: Instant, trouble: Option<Trouble>) -> Option<Withdrawal> {
        let finding = self.members.is_leaving().then_some(Finding::Removed);
        let trouble = trouble.filter(|trouble| match trouble {
            Trouble::Fenced => false,
            Trouble::LacksState if self.space.awaits_snapshot => true,
            _ => now < self.health.confirmed_until,
        });
        let finding = finding.or(self.fencing.findings.with(Consequence::Withdraws));
        finding.map(Withdrawal::Finding).or(trouble.map(Withdrawal::Trouble))
    }

    /// Sends all peers a changed health report at once, and repeats the report once per heartbeat.
    fn report_health(&mut self, trouble: Option<Trouble>, store: &impl Store, out: &mut Output) {
        let would_drop = self.has_too_many_entries() || self.space.refuses_growth();
        self.health.dropped_in.take_if(|term| !would_drop || *term < self.raft.term());
        let drops_entries = self.health.dropped_in.is_some();
        let report = HealthReport { trouble, drops_entries, kept_bytes: 0 };
        let is_new = std::mem::replace(&mut self.health.told, report) != report;
        let is_due = std::mem::take(&mut self.health.is_report_due);
        // If this process is a clone, the peers would mistake its report for the original member's.
        let may_be_clone = self.fencing.fence() == Some(Finding::Elsewhere);
        if (is_new || is_due && report != HealthReport::default()) && !may_be_clone {
            let note =
                HealthNote::Report(HealthReport { kept_bytes: store.kept_bytes(), ..report });
            self.members.connected().for_each(|peer| out.send(peer, Message::Health(note)));
        }
    }

    /// Tells the peers if this member is saving its vote (`raft/slow_disks.rs`).
    pub(in crate::node) fn tell_of_vote(&self, out: &mut Output) {
        if let Some((term, candidate)) = self.raft.vote_under_way() {
            let note = HealthNote::SavesVote { term, candidate };
            self.members.connected().for_each(|peer| out.send(peer, Message::Health(note)));
        }
    }

    /// Records that this member drops a message, or the message's last entries.
    pub(in crate::node) fn note_dropped(&mut self, message: &RaftMessage) {
        if message.kind == RaftKind::Append {
            self.health.dropped_in = self.health.dropped_in.max(Some(message.term));
        }
    }

    pub(in crate::node) fn receive_health_note(
        &mut self,
        now: Instant,
        from: MemberId,
        note: HealthNote,
        out: &mut Output,
    ) {
        let is_of_leader = self.raft.leader() == Some(from);
        match note {
            HealthNote::Report(report) => self.take_report(from, report, out),
            HealthNote::AskToDiscard { number, state } => {
                self.take_discard_request(now, (from, number), state, out);
            }
            HealthNote::IsWhole { number } => self.count_whole_voter(now, from, number, out),
            HealthNote::SavesVote { term, candidate } => {
                if self.raft.await_vote(term, candidate, self.appends.is_slow(&self.config.limits))
                {
                    self.leadership.end_succession();
                }
            }
            _ if !is_of_leader => {}
            HealthNote::Verdict { has_majority, commit } => {
                self.take_verdict(now, has_majority, commit);
            }
            HealthNote::AskWhole { number, state } if self.has_whole(state) => {
                out.send(from, Message::Health(HealthNote::IsWhole { number }));
            }
            HealthNote::AskWhole { .. } => {}
            HealthNote::MayDiscard { number } => self.health.discarding.permit(number),
        }
    }

    /// Reads a leader's verdict while this member is fenced because its data directory has moved.
    /// Once the directory is back, the member must know how far behind it is (law 3). The sender is
    /// not checked, because only leaders send verdicts.
    pub(in crate::node) fn overhear_verdict(&mut self, now: Instant, message: &Message) {
        if let Message::Health(HealthNote::Verdict { has_majority, commit }) = message
            && self.fencing.fence() == Some(Finding::Misplaced)
        {
            self.take_verdict(now, *has_majority, *commit);
        }
    }

    fn take_report(&mut self, from: MemberId, report: HealthReport, out: &mut Output) {
        self.raft.set_trouble(from, report.trouble);
        self.raft.set_paused(from, report.drops_entries);
        if self.raft.matched(from).is_none() || report.trouble.is_none() {
            return;
        }
        if let Some(has_majority) = self.verdict() {
            out.send(
                from,
                Message::Health(HealthNote::Verdict { has_majority, commit: self.raft.commit() }),
            );
        }
        if report.trouble == Some(Trouble::DiskFull) {
            self.health.discarding.note_full_peer(from, report.kept_bytes);
        }
    }

    /// Whether a majority serves clients. `None` if a new leader may just be waiting for its peers'
    /// answers.
    fn verdict(&self) -> Option<bool> {
        let voters = self.raft.voters();
        let serves = |id: &&MemberId| self.raft.works(**id) && self.raft.trouble(**id).is_none();
        let has_majority = voters.iter().filter(serves).count() > voters.len() / 2;
        (has_majority || !self.raft.is_new_leader()).then_some(has_majority)
    }

    fn take_verdict(&mut self, now: Instant, has_majority: bool, commit: Index) {
        let (health, timeout) = (&mut self.health, self.config.limits.election_timeout);
        health.confirmed_until =
            if has_majority { now + timeout * CONFIRMED_TIMEOUTS } else { now };
        if now >= health.goal.1 {
            health.goal = (commit, now + self.config.limits.request_timeout / 2);
        }
    }
}
