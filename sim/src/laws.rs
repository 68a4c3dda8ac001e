//! The laws: rules that every run of the simulator must keep. This file lists them all.
//!
//! Most laws have a checker in a file of its own, in the folder of its subject. The simulator
//! shows each event to all checkers, as [`Seen`]. They also get the [`Scene`]: the committed log,
//! and a model of etcd that has applied the same log ([`crate::model`], called the oracle in
//! messages). A checker reports a broken law at once, so a run stops at the first wrong event.
//!
//! The simulator checks the other laws where it has their data. The last column names the file, in
//! `sim/src`, that checks a law. A few laws are also reported elsewhere, such as P0 for a panic
//! during a start.
//!
//! | id | name | law | checked in |
//! |---|---|---|---|
//! | R1 | one leader | Each term has at most one leader. | `laws/raft/r1_one_leader.rs` |
//! | R2 | committed entries stay | A committed log entry never changes. | `laws/raft/r2_committed_stays.rs` |
//! | R3 | term and vote | A member never returns to an earlier term, and votes for one candidate in a term. | `laws/raft/r3_term_and_vote.rs` |
//! | R5 | equal states | Members that have applied the same entries have the same state, in every table. | `laws/raft/r5_equal_states.rs` |
//! | R6 | recovery | A member recovers from every crash, with the state that the log describes. | `laws/raft/r6_recovery.rs` |
//! | R7 | leader completeness | The log of each new leader contains all acknowledged writes. | `laws/raft/r7_acknowledged_survives.rs` |
//! | R8 | only requested commands | Members apply only commands that a client or the cluster itself has requested. | `laws/raft/r8_nothing_unasked.rs` |
//! | R9 | applied once | Each request is applied at most once, and a member applies every entry in order. | `laws/raft/r9_applied_once.rs` |
//! | R10 | only voters vote | Learners and removed members never vote, and the id of a removed member never returns. | `laws/raft/r10_who_votes.rs` |
//! | R11 | overlapping majorities | A majority of the current voters commits each entry. Voters change one at a time. | `laws/raft/r11_majorities_meet.rs` |
//! | R12 | lost data | A member that has lost its data is ignored by the others, never leads, and stops. | `laws/raft/r12_lost_data.rs` |
//! | R13 | forced start | A member removes all other members only if the operator has ordered that. | `cluster.rs` |
//! | R14 | announcements | A leader of three voters announces only durable entries of its term, to voters, and none beyond an unapplied change. | `laws/raft/r14_announcements.rs` |
//! | R15 | far answers | An answer of a far member agrees with all earlier answers, and lasts, whichever message or flush is late. | `world/scenario/distance/traps.rs` |
//! | R20 | old copy | An old copy of the only voter stops for good at its first contact, and nobody gets its writes. | `world/two_histories.rs` |
//! | R21 | restore | Members from before a restore stop. The restored majority goes on, and gets none of their data. | `world/two_histories.rs` |
//! | R22 | forced cluster | A forced cluster and the old one never listen to each other, and neither stops the other. | `world/two_histories.rs` |
//! | R23 | replacement is safe | The cluster itself removes only members that have lost their disks, and adds one successor at a time. | `world/replacement.rs` |
//! | R24 | replacement ends | With `--auto-replace`, a member that has lost its disk becomes a voter again. | `world/replacement.rs` |
//! | O0 | no needless fence | No member is fenced unless an operator has made a mistake. | `world/committed_log.rs` |
//! | O1 | no commit across histories | No entry is committed with the help of a member whose history contradicts the leader's. | `../madsim/src/site/observer.rs` |
//! | O2 | no stale read after contact | Once all members have met, no linearizable read lacks a write that their cluster has acknowledged since. | `../madsim/src/clumsy/clients.rs` |
//! | O3 | applied writes stay | No running member loses or changes a write that it has applied. | `../madsim/src/site/observer.rs` |
//! | O4 | advice works | If the operator does what the messages say, the cluster serves all writes of the chosen member. | `../madsim/src/clumsy/remedies.rs` |
//! | O5 | no empty store | No member serves an empty store while it reaches one of its peers that has keys. | `../madsim/src/clumsy/clients.rs` |
//! | O8 | start from copies | Members start from copies of their files, and serve a state that the original has had. | `../madsim/src/clumsy/copies.rs` |
//! | O9 | deleted log | A member whose log files were deleted, and that is stopped in order, starts with all its writes. | `../madsim/src/clumsy/copies.rs` |
//! | O10 | one meaning | No client sees one revision with two meanings, unless the operator has chosen the revision, or no copy is left. | `../madsim/src/forgetful/laws.rs` |
//! | O11 | no silent loss | No acknowledged write that a running peer or the archive holds is dropped, unless the operator has said so. | `../madsim/src/forgetful/laws.rs` |
//! | N2 | one-way connections | A member serves although connections with its peers can be dialled in one direction only. | `../madsim/src/clumsy/clones.rs` |
//! | N3 | clones | A clone gets no message unless a peer has dialled it, and does not displace an original that cannot be dialled. | `../madsim/src/clumsy/clones.rs` |
//! | T1 | etcd understands | An etcd takes all entries, messages and snapshots of Holdfast, and both have the same state. | `world/takeover.rs` |
//! | T2 | take-over ends | The steps of a take-over end, keep three voters, and raise no CORRUPT alarm. No etcd is left at the switch. | `world/takeover.rs` |
//! | T3 | take-over is safe | The other laws hold during a take-over, and after its switch. | `world/takeover.rs` |
//! | K1 | strict serializability | Writes and linearizable reads are strictly serializable, judged by their revisions. | `laws/kv/k1_strict_serializability.rs` |
//! | K1b | linearizable registers | Each key used as a register is linearizable, by a search that ignores revisions. | `laws/kv/k1b_register_search.rs` |
//! | K2 | monotonic revisions | A member's answers never go back to an older revision or term while it runs. | `laws/kv/k2_monotonic_revisions.rs` |
//! | K3 | range options | Each option of a range request has the same effect as in etcd. | `laws/kv/k3_range_options.rs` |
//! | K4 | serializable reads | A serializable read returns the exact state of the revision in its header. | `laws/kv/k4_past_states.rs` |
//! | K5 | old revisions | A read at an old revision returns exactly that revision, or is rightly refused. | `laws/kv/k5_old_revisions.rs` |
//! | K6 | duplicate keys | Exactly the transactions that could write a key twice are refused for that reason. | `laws/kv/k6_duplicate_keys.rs` |
//! | K7 | HashKV | HashKV returns the hash of the revisions that it names, on every member. | `laws/kv/k7_hash_kv.rs` |
//! | K9 | header revision | An answer from a member's own state shows exactly the revision in its header. | `laws/kv/k9_named_state.rs` |
//! | K10 | physical compaction | A physical compaction is always answered, but not before the member has done it. | `laws/kv/k10_carried_out.rs` |
//! | W1 | event order | A watcher receives revisions in ascending order. | `laws/watch/w1_order.rs` |
//! | W2 | events once | A watcher receives each event at most once. | `laws/watch/w2_once.rs` |
//! | W3 | no missed event | A watcher misses no event. | `laws/watch/w3_none_missing.rs` |
//! | W4 | whole revisions | All events of a revision arrive in one response, or in fragments marked as such. | `laws/watch/w4_whole_revisions.rs` |
//! | W5 | resumption | A watcher can resume on any member, after the last revision that it received. | `laws/watch/w5_resume.rs` |
//! | W6 | progress | A progress notification at a revision follows all events up to that revision. | `laws/watch/w6_progress.rs` |
//! | W7 | exact pairs | An event contains the right key-value pair and the right previous pair. | `laws/watch/w7_exact_pairs.rs` |
//! | W9 | future start | A watch that starts at a future revision receives nothing before that revision. | `laws/watch/w9_future_start.rs` |
//! | W0 | watch protocol | The responses on a watch stream follow etcd's protocol. | `traffic/watches.rs` |
//! | A1 | write permissions | A command takes effect only if its user has the permission at that point of the log. | `laws/auth/a1_rights.rs` |
//! | A2 | divergence | A member reports that the data of the members differ exactly if they do. | `laws/storage/a2_divergence.rs` |
//! | A3 | quota | A member answers NOSPACE exactly if a write needs space that the member does not have. | `laws/storage/a3_space.rs` |
//! | A4 | watch permissions | A watcher is created, and gets events, exactly while its user may read the keys. | `laws/auth/a4_watch_rights.rs` |
//! | A5 | read permissions | Reads, lease renewals and maintenance calls need the permission in the member's state. | `laws/auth/a5_local_rights.rs` |
//! | A6 | logins | A login succeeds exactly if the password is right. | `laws/auth/a6_logins.rs` |
//! | A7 | tokens | Every edge accepts a token exactly as long as the token is valid. | `laws/auth/a7_tokens_end.rs` |
//! | L1 | no early expiry | A lease never expires early. | `laws/lease/l1_not_early.rs` |
//! | L2 | expiry | A lease that nobody renews expires in time. | `laws/lease/l2_does_expire.rs` |
//! | L3 | keys end together | When a lease ends, all its keys are deleted at one revision. | `laws/lease/l3_keys_together.rs` |
//! | L4 | TTL after election | A new leader gives each lease at least its TTL, or the remaining time noted in the log. | `laws/lease/l4_new_leader_ttl.rs` |
//! | L5 | renewals | A lease renewal succeeds only if the lease exists. | `laws/lease/l5_keepalive_alive.rs` |
//! | L6 | locks | At most one client with a live lease holds a lock, and writes of former holders fail. | `laws/lease/l6_locks_guard.rs` |
//! | L9 | time to live | Clients are told the right remaining time of a lease, also after an election. | `laws/lease/l9_time_left.rs` |
//! | L10 | reused lease id | A lease that reuses the id of an earlier lease has its own time and its own keys. | `laws/lease/l10_granted_anew.rs` |
//! | B1 | archive restores | Each moment that an archive offers can be restored, and is what clients saw then. | `world/archive/restore.rs` |
//! | B2 | damaged archive | If archive objects are lost, damaged or duplicated, a restore fails or is right. | `world/archive/restore.rs` |
//! | B3 | archive completes | The archive is complete once faults have ended. | `world/archive.rs` |
//! | B4 | retention | The archive keeps all objects that a restore within the retention time needs. | `world/archive.rs` |
//! | B5 | archive without gaps | A healthy archive has every acknowledged revision and every time, without a gap. | `world/archive/client_view.rs` |
//! | B6 | emptied archive | An archive that is emptied begins again, and a gap is counted. | `world/archive/gaps.rs` |
//! | O6 | archive after rollback | After a rollback of all disks, the archive restores only states that clients could read, and the newest is the present one. | `world/archive/rollback.rs` |
//! | D1 | durable first | A superblock, or the final name of a file, refers only to durable data. | `laws/storage/d1_durable_first.rs` |
//! | D2 | lost files | A member that has lost a file or the end of its log refuses to start, lacks nothing, or votes as if it lacked nothing. | `faults/trial_starts.rs` |
//! | D3 | votes after damage | A member votes only for candidates that have the committed entries that it has acknowledged. | `laws/storage/d3_votes_as_before.rs` |
//! | D4 | damage stays local | No member sends damaged bytes of its files to a peer. | `cluster/peers.rs` |
//! | D5 | repairs end | At the end of a run, a start of each damaged member would find all its data. | `world/liveness.rs` |
//! | D6 | failed log | A log that has failed writes nothing more, and a member whose disk keeps failing stops. | `cluster/slot.rs` |
//! | D7 | interrupted start | A start that is interrupted, or refuses misplaced files, does no lasting harm. | `faults/trial_starts.rs` |
//! | E1 | edges in step | No edge serves an older state or term than another edge of its member has served. | `laws/edge/e1_edges_in_step.rs` |
//! | E2 | idle edges | An idle edge keeps no file that its member has given up. | `laws/edge/e2_idle_edges.rs` |
//! | F1 | fairness | A write waits for a bounded part of a flood in other flows, and the flood is not refused. | `world/flood.rs` |
//! | N1 | slow link | The bytes sent to a member stay within twice what it lacks. A slow link causes no election. | `world/slow_link.rs` |
//! | N4 | one round trip | With three far voters, each call takes one round trip at every member, and a far leader hands over. | `world/scenario/distance.rs` |
//! | O7 | full disk | Members with room take puts while only a minority of the voters, or a learner, has a full disk. | `world/damage/full_disk.rs` |
//! | C1 | calls fail over | The calls of a Go client with all endpoints succeed beside a member that is full, fenced or stalled, or lacks its state. | `world/troubled/clients.rs` |
//! | C2 | watches fail over | The watches of that client get their events beside such a member. | `world/troubled/clients.rs` |
//! | C3 | deletes on a full disk | A full member stays reachable for deletes while no majority can serve without it. | `world/troubled/deletes.rs` |
//! | C4 | strict reconfiguration | No membership change that the strict check accepts leaves the cluster without a working majority. | `world/troubled/changes.rs` |
//! | C5 | return from a full disk | The member whose disk has filled first serves again after deletes and a compaction. | `world/troubled/left_behind.rs` |
//! | U1 | unsaved records | The records that a member has applied and not saved stay within their limit. | `laws/storage/u1_unsaved_bounded.rs` |
//! | H1 | one answer | Each HTTP/2 call gets exactly one answer or error, on its own stream, in gRPC's form. | `laws/http2/h1_one_answer.rs` |
//! | H2 | HTTP/2 protocol | The server keeps HTTP/2's rules for windows, closed streams and acknowledgements. | `laws/http2/h2_protocol.rs` |
//! | H3 | no stuck connection | No HTTP/2 connection gets stuck, and the server frees what belongs to ended calls. | `laws/http2/h3_nothing_stuck.rs` |
//! | H4 | request memory | The incomplete requests of all connections stay near the ceiling, and a quiet client is served beside them. | `world/flood/hoarders.rs` |
//! | V1 | a leader emerges | After the faults have ended, all members soon know the same leader. | `world/liveness.rs` |
//! | V2 | writes resume | After the faults have ended, a write soon succeeds. | `world/liveness.rs` |
//! | V3 | members catch up | At the end of a run, all members have applied the whole log. | `world/liveness.rs` |
//! | V4 | no owed answer | At the end of a run, no member has owed an answer for longer than a second. | `world/liveness.rs` |
//! | V5 | watchers catch up | At the end of a run, each watcher has received all its events. | `world/liveness.rs` |
//! | V6 | decodable events | Clients can decode all watch responses that they receive over HTTP/2. | `traffic/http2.rs` |
//! | V7 | slow disks | While flushes take up to 1.5 s, the leader stays or hands over once, puts succeed, and leases last. | `world/troubled/slow_disks.rs` |
//! | P0 | no panic | No member panics. | `world/turn.rs` |
//! | P1 | no halt | No member stops because of an error, except with the error of its failing disk. | `faults/process_end.rs` |
//! | P2 | valid messages | Members send only messages that can be decoded, and only to members that exist. | `cluster/peers.rs` |
//!
//! K2 also reports an answer with a revision that no member has reached. A3 also checks the count
//! of the stored bytes. R6 and R7 check that a member that has removed all others (R13) still has
//! all data.
//!
//! These rules have no law of their own, because other laws cover them:
//!  - A watch can start at a compacted revision, or at a later one: W5 and V5.
//!  - Slow watchers do not delay others: W3, and V5, during which one client reads nothing.
//!  - Watchers survive membership changes: W3, W5 and V5.
//!  - Restarts and defragmentation change no data: R5, R6 and K7.
//!  - Lease grants and revocations are linearizable: K1, which finds them in the log.
//!  - A key is attached only to a lease that exists: K1 and L3.

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use holdfast_core::api::query::{Query, Write};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Identity, Op};
use holdfast_core::id::{Index, MemberId, Position, RequestId, Term};
use holdfast_core::message::Message;
use holdfast_core::node::fact::Fact;
use holdfast_core::store::View;
use holdfast_storage::disk::FileName;

use crate::clients::history::{History, OpId};
use crate::clients::http2::Note;
use crate::clients::workload::watch::{Notice, WatchSpec};
use crate::config::SeedConfig;
use crate::hardware::clock::{Moment, RATE_TRUE};
use crate::model::Model;
use auth::{a1_rights, a4_watch_rights, a5_local_rights, a6_logins, a7_tokens_end};
use edge::{e1_edges_in_step, e2_idle_edges};
use http2::{h1_one_answer, h2_protocol, h3_nothing_stuck};
use kv::{
    k1_strict_serializability, k1b_register_search, k2_monotonic_revisions, k3_range_options,
    k4_past_states, k5_old_revisions, k6_duplicate_keys, k7_hash_kv, k9_named_state,
    k10_carried_out,
};
use lease::{
    l1_not_early, l2_does_expire, l3_keys_together, l4_new_leader_ttl, l5_keepalive_alive,
    l6_locks_guard, l9_time_left, l10_granted_anew,
};
use raft::{
    r1_one_leader, r2_committed_stays, r3_term_and_vote, r5_equal_states, r6_recovery,
    r7_acknowledged_survives, r8_nothing_unasked, r9_applied_once, r10_who_votes,
    r11_majorities_meet, r12_lost_data, r14_announcements,
};
use storage::{a2_divergence, a3_space, d1_durable_first, d3_votes_as_before, u1_unsaved_bounded};
use watch::{
    w1_order, w2_once, w3_none_missing, w4_whole_revisions, w5_resume, w6_progress, w7_exact_pairs,
    w9_future_start,
};

mod auth;
mod edge;
mod http2;
pub mod kv;
mod lease;
mod possible_states;
mod raft;
#[cfg(test)]
mod script;
pub(crate) mod state_comparison;
mod storage;
mod timeline;
#[cfg(test)]
mod trial;
pub(crate) mod verifier;
mod watch;

pub use state_comparison::equals_model;

/// Laws that compare commands with this run's requests or clock. In a restored cluster, they skip
/// the commands that come from the archive.
const OF_THIS_RUN: [&str; 2] = ["L10", "R8"];

/// Laws that read a member's state, and so skip a damaged member. That member's answers are still
/// checked, and its state is checked again once it has healed.
const READ_STATES: [&str; 5] = ["R5", "R6", "A2", "A3", "L3"];

/// Laws about what a member does without its peers. They skip a simulated etcd.
const OF_ONE_MEMBER: [&str; 5] = ["A5", "A7", "K9", "K10", "U1"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The id of the law.
    pub checker: &'static str,
    pub at: Moment,
    /// A sentence with the observed and the expected result.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}: {}", title(self.checker), self.at, self.what)
    }
}

/// An entry of the committed log, as read from the first member that applied it.
#[derive(Clone, Debug)]
pub struct Committed {
    pub at: Position,
    /// CRC-32 of kind and data.
    pub digest: u32,
    /// The number of commands in all earlier entries.
    pub steps_before: usize,
    /// The number of commands in this entry and all earlier ones.
    pub steps_after: usize,
    /// The time at which a member first applied it.
    pub when: Moment,
}

/// The state of the run that checkers may use.
pub struct Scene<'a> {
    /// The true time. The clocks of the members may differ from it.
    pub now: Moment,
    pub swarm: &'a SeedConfig,
    /// The model of etcd, which has applied the committed log.
    pub model: &'a Model,
    /// The committed log, from index 1 on.
    pub log: &'a [Committed],
    /// The requests of all clients, with their outcomes.
    pub history: &'a History,
    /// The client requests that belong to the commands of the log.
    pub requests: &'a Requests,
    /// The lowest rate that any member's clock has at any time of this run.
    pub slowest: u64,
    /// The number of comparisons that the checker has made for this event. A law that never
    /// compares anything proves nothing.
    pub comparisons: Cell<u64>,
    /// The digest of the published state, once a checker has computed it.
    pub digest: OnceCell<Result<u32, String>>,
}

impl Scene<'_> {
    fn compared(&self) {
        self.comparisons.set(self.comparisons.get() + 1);
    }

    /// Whether the model has carried out the command with this index.
    fn is_done(&self, step: usize) -> bool {
        self.model.steps()[step].verdict.is_ok()
    }

    /// The true time that `time` lasts on the fastest clock.
    fn shortest(&self, time: Duration) -> Duration {
        time * RATE_TRUE as u32 / self.swarm.rate_max() as u32
    }

    /// The digest of the published state. It is kept, because A2 and R5 both use it.
    fn digest(&self, shown: &dyn View) -> Result<u32, String> {
        // A member that joins after a take-over has other founders in its first state.
        if self.model.is_from_etcd() && shown.mark().applied.index.0 == 0 {
            return Ok(0);
        }
        self.digest.get_or_init(|| state_comparison::digest(shown)).clone()
    }
}

/// Maps the client requests of the operation history to the commands of the log.
#[derive(Clone, Debug, Default)]
pub struct Requests {
    /// The client request of each request id.
    pub ops: BTreeMap<RequestId, OpId>,
    /// The command of each request, as an index into the model's steps.
    pub steps: BTreeMap<OpId, usize>,
}

pub trait Terms {
    /// The term of the entry at `index`, or `None` if the log does not have this entry.
    fn term_at(&self, index: Index) -> Option<Term>;
    /// The last entry that the checkpoint covers.
    fn checkpoint(&self) -> Index;
    /// The log's entries after the checkpoint, each with the CRC-32 of its kind and data.
    fn entries(&self) -> Vec<(Position, u32)>;
}

/// An event of a run.
pub enum Seen<'a> {
    /// A member's process recovered from its disk.
    Booted {
        member: usize,
        /// The term that it found on its disk.
        term: Term,
        terms: &'a dyn Terms,
        /// Its recovered state.
        view: &'a dyn View,
    },
    BootFailed {
        member: usize,
        why: &'a str,
    },
    /// A member has lost its disk, and will start with an empty one.
    Wiped {
        member: usize,
    },
    /// A member starts with an older copy of its disk, which lacks its latest votes and
    /// acknowledgements.
    Restored {
        member: usize,
    },
    /// A fault has damaged files of a member.
    Damaged {
        member: usize,
    },
    /// A fault may have destroyed the last good copy of some data.
    Ruined,
    /// A damaged member has all its data again.
    Healed {
        member: usize,
    },
    /// A member accepts a message from a member that has lost its disk.
    AcceptedFromWiped {
        member: usize,
        from: usize,
    },
    /// A member writes a superblock, or gives a file its final name.
    DurabilityChecked {
        member: usize,
        /// Whether all data that the file refers to were durable. The error names the rest.
        finding: &'a Result<(), String>,
    },
    /// All other members are lost, and the operator forces this one to continue alone.
    Forced {
        member: usize,
    },
    Warned {
        member: usize,
        text: &'a str,
    },
    Stopped {
        member: usize,
    },
    Fact {
        member: usize,
        fact: &'a Fact,
    },
    /// A member has become the leader.
    Elected {
        member: usize,
        term: Term,
        terms: &'a dyn Terms,
    },
    /// A member leads at the end of a turn.
    Leads {
        member: usize,
        term: Term,
        /// The last entry that it has committed.
        commit: Index,
        /// The last entry that is durable on its disk.
        durable: Index,
        terms: &'a dyn Terms,
    },
    /// A member is the first to apply a command. The model has just applied it too.
    Committed {
        /// The id of its request.
        id: RequestId,
        who: &'a Identity,
        op: &'a Op,
        /// Its index among the model's steps.
        step: usize,
        at: Position,
    },
    /// A member sends a message to another member.
    Said {
        member: usize,
        to: MemberId,
        message: &'a Message,
    },
    /// A member publishes a new state.
    Published {
        member: usize,
        view: &'a dyn View,
        /// Whether the state comes from another member's snapshot.
        restored: bool,
    },
    /// An edge has checked its mailbox, as it does before it handles a request.
    EdgeLooked {
        member: usize,
        edge: usize,
        /// The last entry of the state from which the edge would answer.
        applied: Index,
        /// The term that the answer would have.
        term: Term,
    },
    /// An edge waits for its next turn, after its member has saved or installed a checkpoint.
    EdgeWaits {
        member: usize,
        edge: usize,
        /// The time of that turn, unless a client or the driver wakes the edge before.
        until: Moment,
        /// The value files that the state held by the edge refers to.
        kept: &'a [FileName],
        /// The value files of the member's newest state.
        used: &'a [FileName],
    },
    /// A member answers a write. The answer may not reach the client.
    Replied {
        op: OpId,
    },
    /// A member answers a physical compaction. The answer may not reach the client.
    CarriedOut {
        op: OpId,
        /// The state from which the member's edge reads.
        view: &'a dyn View,
    },
    /// A member refuses a physical compaction, because its revision is already compacted.
    CompactedBefore {
        op: OpId,
        /// The state from which the member's edge reads.
        view: &'a dyn View,
    },
    /// A client is told that its request was refused. [`Seen::Returned`] follows with the outcome.
    Refused {
        op: OpId,
        rejection: Rejection,
    },
    /// A member's disk becomes full, or is full when the member starts.
    Full {
        member: usize,
    },
    Asked {
        op: OpId,
    },
    /// A client learns the outcome of its request, or gives up.
    Returned {
        op: OpId,
    },
    /// A client asks a member to create a watcher.
    WatchAsked {
        spec: &'a WatchSpec,
        /// The number of the client's stream.
        stream: u64,
        member: usize,
        /// The user whose token came with the stream.
        user: Option<&'a str>,
        /// The login that gave that token.
        login: Option<OpId>,
    },
    /// A watcher receives a response.
    Noticed {
        spec: &'a WatchSpec,
        notice: &'a Notice,
    },
    /// An event on an HTTP/2 connection whose client follows the protocol.
    Line {
        connection: u64,
        member: usize,
        note: &'a Note,
    },
    /// The resources that a member still holds after all its calls have ended.
    Emptied {
        member: usize,
        /// Calls that wait for their last reply.
        calls: usize,
        watches: usize,
        /// Open connections, or 0 if the member has not been told to end them.
        connections: usize,
    },
    /// Faults have ended, and clients send no new requests.
    Quiet,
    /// The run is over. Members have had time to catch up after the last fault.
    Settled,
    /// The linearizability search has examined all registers.
    Searched {
        /// The number of searched registers. The error names a register that is not linearizable.
        found: &'a Result<k1b_register_search::Searched, String>,
    },
}

/// A TTL as a duration, which is never negative.
fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

/// The operation of a put, a transaction or a lease grant.
fn op_of(query: &Query) -> Option<Op> {
    Some(match query {
        Query::Write(Write::Put(put)) => Op::Put(put.clone()),
        Query::Txn(txn) => Op::Txn(txn.clone()),
        Query::Write(Write::LeaseGrant { id, ttl }) => Op::LeaseGrant { id: *id, ttl: *ttl },
        _ => return None,
    })
}

pub trait Checker {
    /// The id of its law.
    const ID: &'static str;

    /// Examines an event.
    ///
    /// # Errors
    /// A sentence that describes how the event breaks the law.
    fn see(&mut self, scene: &Scene<'_>, seen: &Seen<'_>) -> Verdict;
}

/// `Err` says how a law was broken.
pub type Verdict = Result<(), String>;

type See = Box<dyn FnMut(&Scene<'_>, &Seen<'_>) -> Verdict>;

/// A checker of any type, with the number of its comparisons.
struct AnyChecker {
    id: &'static str,
    see: See,
    compared: u64,
}

fn any<C: Checker + 'static>(mut checker: C) -> AnyChecker {
    AnyChecker {
        id: C::ID,
        see: Box::new(move |scene, seen| checker.see(scene, seen)),
        compared: 0,
    }
}

/// Returns `id` as a static string, if the table in this module's doc comment lists that law.
pub fn law_named(id: &str) -> Option<&'static str> {
    row(id).map(|[id, ..]| id)
}

/// The id, the name and the statement in a law's row of this module's doc comment.
fn row(id: &str) -> Option<[&'static str; 3]> {
    let rows = include_str!("laws.rs").lines().filter_map(|line| line.strip_prefix("//! | "));
    let mut cells = rows.skip(1).find(|row| row.split(" | ").next() == Some(id))?.split(" | ");
    Some([cells.next()?, cells.next()?, cells.next()?])
}

/// The id of a law with its name, such as `R3 (term and vote)`.
pub(crate) fn title(id: &str) -> String {
    row(id).map_or_else(|| id.to_owned(), |[_, name, _]| format!("{id} ({name})"))
}

pub(crate) fn statement(id: &str) -> &'static str {
    row(id).map_or("", |[.., statement]| statement)
}

#[derive(Default)]
pub struct Checkers {
    all: Vec<AnyChecker>,
    /// The only law that is checked, or `None` for all.
    only: Option<&'static str>,
    /// Whether the run continues after a violation.
    go_on: bool,
    damaged: BTreeSet<usize>,
    /// The members that run etcd.
    etcds: BTreeSet<usize>,
    /// The first violation of each law, if the run continues after violations. A broken law is not
    /// checked again.
    pub broken: BTreeMap<&'static str, Violation>,
}

impl Checkers {
    /// The checkers of all laws, or of one.
    pub fn new(only: Option<&'static str>) -> Checkers {
        // The order matters, because the first violation ends the run. L3 comes before R6, whose
        // message would be less precise.
        let mut all = vec![
            // R10 and R11 come before R1 and R2, whose messages would be less precise.
            any(r10_who_votes::WhoVotes::default()),
            any(r11_majorities_meet::MajoritiesMeet::default()),
            any(r12_lost_data::LostData::default()),
            any(r14_announcements::Announcements::default()),
            any(r1_one_leader::OneLeader::default()),
            any(r3_term_and_vote::TermAndVote::default()),
            any(d3_votes_as_before::VotesAsBefore::default()),
            any(r7_acknowledged_survives::AcknowledgedSurvives::default()),
            any(r2_committed_stays::CommittedStays),
            any(r8_nothing_unasked::NothingUnasked),
            any(r9_applied_once::AppliedOnce::default()),
            any(l1_not_early::NotEarly::default()),
            any(l3_keys_together::KeysTogether::default()),
            any(l4_new_leader_ttl::NewLeaderTtl::default()),
            any(l5_keepalive_alive::KeepaliveAlive::default()),
            any(l6_locks_guard::LocksGuard::default()),
            any(l9_time_left::TimeLeft::default()),
            any(l10_granted_anew::GrantedAnew::default()),
            any(r6_recovery::Recovery::default()),
            any(r5_equal_states::EqualStates::default()),
            // A1 comes before K1, which would also report every wrong answer.
            any(a1_rights::Rights),
            any(a4_watch_rights::WatchRights::default()),
            any(a5_local_rights::LocalRights::default()),
            any(a6_logins::Logins::default()),
            any(a7_tokens_end::TokensEnd::default()),
            // K3, K5 and K6 also come before K1, which would report the same wrong answers.
            any(k3_range_options::RangeOptions),
            any(k5_old_revisions::OldRevisions::default()),
            any(k6_duplicate_keys::DuplicateKeys),
            any(k1_strict_serializability::StrictSerializability),
            any(k2_monotonic_revisions::MonotonicRevisions::default()),
            any(k4_past_states::PastStates),
            any(k7_hash_kv::HashKvChecker::default()),
            any(k9_named_state::NamedState::default()),
            any(k10_carried_out::CarriedOut::default()),
            any(w1_order::Order::default()),
            any(w2_once::Once::default()),
            any(w5_resume::Resume::default()),
            any(w4_whole_revisions::WholeRevisions::default()),
            any(w3_none_missing::NoneMissing::default()),
            any(w6_progress::Progress::default()),
            any(w7_exact_pairs::ExactPairs),
            any(w9_future_start::FutureStart::default()),
            any(u1_unsaved_bounded::UnsavedBounded::default()),
            any(a3_space::Space::default()),
            any(a2_divergence::Divergence::default()),
            any(l2_does_expire::DoesExpire::default()),
            any(h1_one_answer::OneAnswer::default()),
            any(h2_protocol::Protocol::default()),
            any(h3_nothing_stuck::NothingStuck::default()),
            any(k1b_register_search::RegisterSearch),
            any(d1_durable_first::DurableFirst),
            any(e1_edges_in_step::EdgesInStep::default()),
            any(e2_idle_edges::IdleEdges),
        ];
        all.retain(|checker| only.is_none_or(|id| id == checker.id));
        Checkers { all, only, ..Checkers::default() }
    }

    /// Sets whether the run continues after a violation. Then the first violation of each law is
    /// kept.
    pub fn continue_after_violation(self, go_on: bool) -> Checkers {
        Checkers { go_on, ..self }
    }

    pub fn ids(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.all.iter().map(|checker| checker.id)
    }

    pub fn listens_to(&self, id: &str) -> bool {
        self.only.is_none_or(|only| only == id)
    }

    /// The number of comparisons that each law has made.
    pub fn compared(&self) -> BTreeMap<&'static str, u64> {
        self.all.iter().map(|checker| (checker.id, checker.compared)).collect()
    }

    /// Shows an event to every checker. `is_past` marks an event from before a restore, whose time
    /// and client request this run does not know.
    ///
    /// # Errors
    /// The first violation.
    pub fn see(
        &mut self,
        scene: &Scene<'_>,
        seen: &Seen<'_>,
        is_past: bool,
    ) -> Result<(), Violation> {
        match seen {
            Seen::Damaged { member } => drop(self.damaged.insert(*member)),
            Seen::Healed { member } => drop(self.damaged.remove(member)),
            _ => {}
        }
        let is_unreadable = matches!(seen, Seen::Published { member, .. } | Seen::Booted { member, .. } if self.damaged.contains(member));
        let is_at_etcd = match seen {
            Seen::Fact { member, .. } => self.etcds.contains(member),
            Seen::Asked { op } | Seen::Replied { op } => {
                self.etcds.contains(&scene.history.record(*op).member)
            }
            _ => false,
        };
        for checker in &mut self.all {
            if is_past && OF_THIS_RUN.contains(&checker.id)
                || is_at_etcd && OF_ONE_MEMBER.contains(&checker.id)
                || is_unreadable && READ_STATES.contains(&checker.id)
            {
                continue;
            }
            if !self.broken.is_empty() && self.broken.contains_key(checker.id) {
                continue;
            }
            scene.comparisons.set(0);
            let seen = (checker.see)(scene, seen);
            checker.compared += scene.comparisons.get();
            let (checker, at) = (checker.id, scene.now);
            match seen.map_err(|what| Violation { checker, at, what }) {
                Err(violation) if self.go_on => drop(self.broken.insert(checker, violation)),
                seen => seen?,
            }
        }
        Ok(())
    }
}
