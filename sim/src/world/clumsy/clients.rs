//! The clients in the runs with operator mistakes, and the checks of the laws O1, O2, O3 and O5.
//!
//! Clients put new keys and read all keys, at any process. Keys are numbers, and are never deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use holdfast_core::api::request::{Ask, Identity, Op, Request};
use holdfast_core::api::status::Role;
use holdfast_core::id::{Incarnation, Index, MemberId, RequestId, Term};
use holdfast_core::message::{Message, RaftKind};
use holdfast_core::store::View;
use holdfast_member::driver::{DriverInput, TurnOutput};
use holdfast_member::driver_loop::LogEnd;

use super::site::{Process, Site};
use crate::hardware::clock::Moment;
use crate::laws::state_comparison::all_keys;
use crate::world::scenario::put;

/// The time in which a process must have acted on what a peer has told it.
const NOTICE: Duration = Duration::from_secs(1);

/// A request without an answer.
enum Call {
    Publish,
    Put(u32),
    /// A read. It must see the first `kept` acknowledged writes (O2). If `knows_data` names a
    /// reachable peer with keys, the read must not be empty (O5).
    Read {
        kept: usize,
        knows_data: Option<usize>,
    },
    Other,
}

/// What the clients and the checks have observed of one process.
#[derive(Default)]
pub(super) struct Observed {
    /// Its keys, in the order of their revisions.
    pub history: Vec<u32>,
    /// When it has last acknowledged a put.
    pub served_at: Option<Moment>,
    calls: BTreeMap<u64, Call>,
    sequence: u64,
    is_published: bool,
    /// Its term, commit index and voters after its last turn, if it leads.
    leading: Option<(Term, Index, Vec<MemberId>)>,
    /// The last index that each peer has acknowledged, by term, peer, and whether its history agrees.
    acknowledged: BTreeMap<(Term, MemberId, bool), Index>,
    /// The times of its first and its last handshake with each process that has keys.
    contacts: BTreeMap<Incarnation, (Moment, Moment)>,
}

#[derive(Default)]
pub(super) struct Clients {
    /// The last key that was put.
    pub keys: u32,
    /// The writes that later reads must see (O2), each with its machine and the voters of that
    /// machine's cluster. `None` while the operator changes disks.
    kept: Option<Vec<(u32, usize, Vec<MemberId>)>>,
    /// The pairs of machines that have accepted each other's present disks.
    joined: BTreeSet<(usize, usize)>,
}

impl Clients {
    pub(crate) fn keep_writes(&mut self) {
        self.kept = Some(Vec::new());
    }

    /// Forgets the acknowledged writes, because the operator changes a disk or begins a new cluster.
    pub(crate) fn forget_writes(&mut self) {
        (self.kept, self.joined) = (None, BTreeSet::new());
    }

    pub(super) fn join(&mut self, a: usize, b: usize) {
        self.joined.extend([(a, b), (b, a)]);
    }

    /// Whether a chain of connections has ever linked two machines.
    fn are_joined(&self, a: usize, b: usize) -> bool {
        let (mut seen, mut open) = (BTreeSet::from([a]), vec![a]);
        while let Some(next) = open.pop() {
            let others = self.joined.range((next, 0)..(next + 1, 0)).map(|pair| pair.1);
            open.extend(others.filter(|other| seen.insert(*other)));
        }
        seen.contains(&b)
    }
}

impl Process {
    fn voters(&self) -> Vec<MemberId> {
        self.admission.membership().voters().map(|voter| voter.id).collect()
    }

    fn lists(&self, other: &Process) -> bool {
        self.admission.membership().members.contains_key(&other.id)
    }
}

impl Site {
    /// Sends one round of requests. As in the server, a process accepts clients only after it has
    /// published its name and URLs.
    pub(crate) fn send_requests(&mut self) {
        for at in self.running() {
            let Process { id, observed, .. } = self.process(at).expect("it runs");
            let (member, is_published) = (*id, observed.is_published);
            if !is_published && self.rng.chance(20) {
                let (name, client_urls) =
                    (self.machines[at].flags.name.clone(), vec![format!("http://m{at}:2379")]);
                self.ask(
                    at,
                    Ask::Propose(Op::Publish { member, name, client_urls }),
                    Call::Publish,
                );
            }
            // In some runs, a process that is empty after five seconds gets no puts.
            let is_quiet = self.config.seed % 6 == 3 && self.is_empty_beside_data(at);
            if is_published && !is_quiet && self.rng.chance(8) {
                self.put(at);
            }
            if is_published && self.rng.chance(8) {
                let kept = self.clients.kept.as_ref().map_or(0, Vec::len);
                let knows_data = self.peer_with_data(at);
                self.ask(at, Ask::ReadIndex, Call::Read { kept, knows_data });
            }
        }
    }

    fn is_empty_beside_data(&self, at: usize) -> bool {
        self.now.since(Moment(0)).as_secs() > 5
            && self.process(at).is_some_and(|process| process.observed.history.is_empty())
    }

    pub(super) fn put(&mut self, at: usize) {
        self.clients.keys += 1;
        let key = self.clients.keys;
        self.ask(at, Ask::Propose(put(&key.to_string())), Call::Put(key));
    }

    /// Sends a command of the operator, who does not wait for the answer.
    pub(super) fn propose(&mut self, at: usize, op: Op) {
        self.ask(at, Ask::Propose(op), Call::Other);
    }

    fn ask(&mut self, at: usize, ask: Ask, call: Call) {
        let deadline = self.instant() + self.config.limits.request_timeout;
        let process = self.machines[at].process.as_mut();
        let Some(process) = process.filter(|it| it.log_end == LogEnd::Open) else { return };
        process.observed.sequence += 1;
        let sequence = process.observed.sequence;
        process.observed.calls.insert(sequence, call);
        let id = RequestId { member: process.id, incarnation: process.run, sequence };
        self.tell(
            at,
            DriverInput::Request(Request { id, identity: Identity::SYSTEM, ask, deadline }),
        );
    }

    /// Records a handshake between two processes. If the peer has keys, O5 then forbids serving an
    /// empty store.
    pub(crate) fn note_contact(&mut self, a: usize, b: usize) {
        for (at, other) in [(a, b), (b, a)] {
            let (now, other) = (self.now, self.process(other).expect("it runs"));
            if !other.observed.history.is_empty() {
                let run = other.run;
                let own = self.machines[at].process.as_mut().expect("it runs");
                own.observed.contacts.entry(run).or_insert((now, now)).1 = now;
            }
        }
    }

    /// Finds a peer with keys that the process at `at` has been in contact with for a while.
    fn peer_with_data(&self, at: usize) -> Option<usize> {
        let own = self.process(at)?;
        self.running().into_iter().find(|other| {
            let peer = self.process(*other).expect("it runs");
            own.observed.contacts.get(&peer.run).is_some_and(|(first, last)| {
                let is_lasting = self.now.since(*first) > NOTICE && self.now.since(*last) < NOTICE;
                is_lasting && own.lists(peer) && peer.lists(own)
            })
        })
    }

    /// Notes an acknowledgement of entries, and whether its sender really has the leader's log.
    pub(crate) fn observe_message(&mut self, from: usize, to: usize, message: &Message) {
        let Message::Raft(raft) = message else { return };
        let (Some(sender), Some(leader)) = (self.process(from), self.process(to)) else { return };
        if raft.kind != RaftKind::AppendResponse || raft.reject {
            return;
        }
        let [own, other] = [sender, leader].map(|it| it.driver.node().log_entry(raft.log.index));
        let mut keys = sender.observed.history.iter().zip(&leader.observed.history);
        let agrees = keys.all(|(own, other)| own == other)
            && own.zip(other).is_none_or(|(own, other)| own == other);
        let key = (raft.term, sender.id, agrees);
        let leader = self.machines[to].process.as_mut().expect("it runs");
        let acknowledged = leader.observed.acknowledged.entry(key).or_default();
        *acknowledged = raft.log.index.max(*acknowledged);
    }

    pub(crate) fn observe_turn(&mut self, at: usize, output: &TurnOutput) {
        self.check_commit(at, output);
        if let Some(state) = output.publications.last() {
            self.check_history(
                at,
                &state.snapshot,
                output.publications.iter().any(|it| it.restored),
            );
        }
        for reply in &output.replies {
            let process = self.machines[at].process.as_mut().expect("it runs");
            let call = process.observed.calls.remove(&reply.id.sequence);
            match call.filter(|_| reply.result.is_ok()) {
                Some(Call::Publish) => process.observed.is_published = true,
                Some(Call::Put(key)) => {
                    process.observed.served_at = Some(self.now);
                    let write = (key, at, process.voters());
                    self.clients.kept.iter_mut().for_each(|kept| kept.push(write.clone()));
                }
                Some(Call::Read { kept, knows_data }) => self.check_read(at, kept, knows_data),
                Some(Call::Other) | None => {}
            }
        }
    }

    /// Checks that a quorum with the leader's history has acknowledged each commit (O1). The
    /// membership may have changed in the turn, so both the old and the new voters count.
    fn check_commit(&mut self, at: usize, output: &TurnOutput) {
        let (status, process) =
            (output.status, self.machines[at].process.as_mut().expect("it runs"));
        let known = holdfast_core::machine::members(process.driver.engine());
        let voters: Vec<_> = known.iter().filter(|it| !it.is_learner).map(|it| it.id).collect();
        let leading =
            (status.role == Role::Leader).then(|| (status.term, status.commit, voters.clone()));
        let before = std::mem::replace(&mut process.observed.leading, leading);
        let Some((term, _, old)) = before.filter(|it| it.0 == status.term && it.1 < status.commit)
        else {
            return;
        };
        let has = |id: MemberId, agrees| {
            process.observed.acknowledged.get(&(term, id, agrees)) >= Some(&status.commit)
        };
        let suffice = |voters: &[MemberId]| {
            voters.iter().filter(|id| **id == process.id || has(**id, true)).count()
                > voters.len() / 2
        };
        let helper =
            old.iter().find(|id| has(**id, false)).filter(|_| !suffice(&old) && !suffice(&voters));
        if let Some(helper) = helper {
            let what = format!(
                "m{at} commits {} with the help of {helper}, which lacks it",
                status.commit
            );
            self.broke("O1", what);
        }
        self.count("O1");
    }

    /// Checks that the process has not lost or changed a write that it has applied (O3).
    fn check_history(&mut self, at: usize, state: &dyn View, is_replaced: bool) {
        let machine = &mut self.machines[at];
        let process = machine.process.as_mut().expect("it runs");
        if !is_replaced && process.observed.history.len() as i64 + 1 == state.mark().revision.0 {
            return;
        }
        let mut keys = BTreeMap::new();
        state.scan(&all_keys(), &mut |key, row| {
            keys.extend(String::from_utf8_lossy(key).parse().map(|key: u32| (row.created, key)));
            ControlFlow::Continue(())
        });
        let history: Vec<u32> = keys.into_values().collect();
        let before = std::mem::replace(&mut process.observed.history, history.clone());
        let lost = before.iter().enumerate().find(|(place, key)| history.get(*place) != Some(key));
        machine.last_seen = Some((process.id, history));
        if let Some((_, key)) = lost {
            self.broke("O3", format!("m{at} has applied the key {key}, and loses it"));
        }
        self.count("O3");
    }

    /// Checks that a read lacks no acknowledged write (O2), and is not empty while a peer has keys (O5).
    /// Members with different voters, or that have always refused each other, count as separate clusters.
    fn check_read(&mut self, at: usize, kept: usize, knows_data: Option<usize>) {
        let process = self.process(at).expect("it runs");
        let (history, voters) = (&process.observed.history, process.voters());
        let is_empty = history.is_empty();
        let mut writes = self.clients.kept.iter().flatten().take(kept);
        let lacking = writes.find(|(key, by, its_voters)| {
            *its_voters == voters && !history.contains(key) && self.clients.are_joined(at, *by)
        });
        if let Some((key, by, _)) = lacking {
            self.broke(
                "O2",
                format!("m{by} has acknowledged the key {key}, and a read at m{at} lacks it"),
            );
        }
        if let Some(other) = knows_data.filter(|_| is_empty) {
            self.broke("O5", format!("m{at} serves an empty store, and m{other} has keys"));
        }
        if kept > 0 {
            self.count("O2");
        }
        self.count("O5");
    }
}
