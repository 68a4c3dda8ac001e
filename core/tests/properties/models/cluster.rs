//! The state of three machines, the steps that are possible in it, and the steps of one machine.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::response::Member;
use holdfast_core::fencing::newcomer::{Newcomer, Next, Survey};
use holdfast_core::id::{Incarnation, Index, MemberId, Position, Term};
use holdfast_core::message::{Message, RaftKind, RaftMessage};
use holdfast_core::node::repair::UNKNOWN_END;

use super::disk::{Disk, MACHINES, fingerprint, url};
use super::ledger::{Breach, Exception, Ledger, Sight};
use super::member::{Event, Parcel, SUCCESSOR_STEP, Start, Summary};
use super::process::{Process, Turns};
use super::step::{Lost, Step};

/// What a model is about.
#[derive(Clone, Copy, Debug, Hash, PartialEq)]
pub(super) enum Rules {
    /// Clients use all members, and forwarded proposals arrive at any later time, or never.
    Proposals,
    /// Clients use the leaders.
    LostEntries,
    /// Members record their births (data directory ids), and an operator replaces members.
    ManualReplacement,
    /// Members record their births (data directory ids), and run with `--auto-replace`.
    AutomaticReplacement,
}

impl Rules {
    pub(super) fn has_births(self) -> bool {
        matches!(self, Rules::ManualReplacement | Rules::AutomaticReplacement)
    }
}

/// How many more steps of each kind may be taken. Kinds that are not listed are unlimited.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Budget {
    pub puts: u8,
    /// Elections, including failed ones.
    pub campaigns: u8,
    /// Steps in which messages are lost.
    pub cuts: u8,
    pub checkpoints: u8,
    pub restarts: u8,
    pub damages: u8,
    pub repairs: u8,
    pub copies: u8,
    pub wipes: u8,
    /// The maximum log length. Without it, a member that lacks a majority would propose its birth
    /// (data directory id) forever.
    pub entries: u64,
}

impl Budget {
    pub(super) const NONE: Budget = Budget {
        puts: 0,
        campaigns: 0,
        cuts: 0,
        checkpoints: 0,
        restarts: 0,
        damages: 0,
        repairs: 0,
        copies: 0,
        wipes: 0,
        entries: 20,
    };

    /// What is left after a step; `None` if the step is too expensive.
    fn after(mut self, step: Step) -> Option<Budget> {
        if let Step::Campaign { lost, .. } | Step::Replicate { lost, .. } = step {
            self.cuts = self.cuts.checked_sub((lost != Lost::Nothing).into())?;
        }
        let left = match step {
            Step::Put(_) => &mut self.puts,
            Step::Campaign { .. } => &mut self.campaigns,
            Step::Checkpoint(_) => &mut self.checkpoints,
            Step::Restart(_) => &mut self.restarts,
            Step::Damage { .. } => &mut self.damages,
            Step::Repair { .. } => &mut self.repairs,
            Step::Copy(_) => &mut self.copies,
            Step::Wipe(_) => &mut self.wipes,
            _ => return Some(self),
        };
        *left = left.checked_sub(1)?;
        Some(self)
    }
}

#[derive(Clone, Hash)]
pub(super) enum Machine {
    Running(Arc<Process>),
    /// The machine has no data directory, and may ask to replace a member.
    Empty {
        claim: Option<MemberId>,
    },
    Halted,
}

/// A forwarded proposal in the network.
#[derive(Clone, Debug)]
pub(super) struct Delayed(RaftMessage);

impl Hash for Delayed {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.0.from, self.0.to, self.0.sender_term()).hash(hasher);
        self.0.entries.iter().for_each(|entry| entry.data.hash(hasher));
    }
}

/// A member that runs from an older copy of its disk, in a case that Holdfast's guarantees do not cover.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct OlderCopy {
    pub machine: u8,
    /// Its term when it stopped.
    pub term: Term,
    /// The last committed entry at that time.
    pub committed: Option<Index>,
}

#[derive(Clone, Hash)]
#[expect(clippy::derived_hash_with_manual_eq, reason = "equality compares the hashes")]
pub(super) struct Cluster {
    pub rules: Rules,
    pub machines: BTreeMap<u8, Machine>,
    pub ledger: Ledger,
    pub older_copy: Option<OlderCopy>,
    budget: Budget,
    /// How often each machine has started.
    starts: BTreeMap<u8, u64>,
    delayed: Vec<Delayed>,
    copy: Option<(u8, Arc<Disk>)>,
}

impl PartialEq for Cluster {
    fn eq(&self, other: &Cluster) -> bool {
        fingerprint(self) == fingerprint(other)
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let statuses = self.running().map(|(machine, process)| (machine, process.status));
        out.debug_list().entries(statuses).entry(&self.ledger).finish()
    }
}

impl Cluster {
    /// A new cluster after these steps, which cost nothing.
    pub(super) fn after(
        rules: Rules,
        steps: &[Step],
        budget: Budget,
        turns: &mut Turns,
    ) -> Cluster {
        let mut cluster = Cluster {
            rules,
            machines: BTreeMap::new(),
            ledger: Ledger::default(),
            older_copy: None,
            budget,
            starts: BTreeMap::new(),
            delayed: Vec::new(),
            copy: None,
        };
        for machine in MACHINES {
            cluster.start_empty(machine, MemberId(machine.into()), turns);
        }
        steps.iter().for_each(|step| cluster.carry_out(*step, turns));
        assert!(cluster.ledger.breaches.is_empty(), "{cluster:?}");
        cluster
    }

    /// Whether the breach has not happened, or has happened only outside Holdfast's guarantees.
    pub(super) fn avoids(&self, breach: Breach) -> bool {
        !self.ledger.breaches.contains(&breach) || self.ledger.exception.is_some()
    }

    pub(super) fn shows(&self, sight: Sight) -> bool {
        self.ledger.sights.contains(&sight) && self.ledger.exception.is_none()
    }

    pub(super) fn process(&self, machine: u8) -> Option<&Arc<Process>> {
        let Machine::Running(process) = &self.machines[&machine] else { return None };
        Some(process)
    }

    pub(super) fn running(&self) -> impl Iterator<Item = (u8, &Summary)> {
        MACHINES.into_iter().filter_map(|machine| Some((machine, &self.process(machine)?.summary)))
    }

    pub(super) fn longest_log(&self) -> u64 {
        self.running().map(|(_, process)| process.disk.last().index.0).max().unwrap_or(0)
    }

    /// The possible steps. Once a case outside the guarantees has occurred, only elections are
    /// possible. They show the harm of that case.
    pub(super) fn steps(&self) -> Vec<Step> {
        let mut steps: Vec<Step> = (0..self.delayed.len()).map(Step::Deliver).collect();
        steps.extend(self.copy.as_ref().map(|_| Step::Restore));
        for (machine, process) in self.running() {
            self.steps_of(machine, process, &mut steps);
        }
        for (&machine, state) in &self.machines {
            if matches!(state, Machine::Empty { .. }) {
                let peers = self.running().map(|(peer, _)| Some(peer));
                steps.extend(peers.chain([None]).map(|only| Step::Join { machine, only }));
            }
        }
        steps.retain(|step| {
            let is_wanted =
                self.ledger.exception.is_none() || matches!(step, Step::Campaign { .. });
            is_wanted && self.ledger.breaches.is_empty() && self.budget.after(*step).is_some()
        });
        steps
    }

    fn steps_of(&self, machine: u8, process: &Summary, steps: &mut Vec<Step>) {
        steps.extend([Step::Restart(machine), Step::Copy(machine), Step::Wipe(machine)]);
        if process.leads() || self.rules == Rules::Proposals {
            steps.push(Step::Put(machine));
        }
        for entries in 1..=process.disk.entries.len() {
            steps.extend([true, false].map(|knows_end| Step::Damage {
                machine,
                entries,
                knows_end,
            }));
        }
        for (peer, _) in self.running().filter(|(peer, _)| *peer != machine) {
            for lost in [Lost::Nothing, Lost::Requests, Lost::Answers] {
                steps.push(Step::Campaign { candidate: machine, voter: peer, lost });
                let replicate = Step::Replicate { leader: machine, follower: peer, lost };
                steps.extend(process.leads().then_some(replicate));
            }
            steps.extend(process.knows_of_loss().then_some(Step::Repair { machine, peer }));
        }
        if process.leads() {
            steps.push(Step::Checkpoint(machine));
            let wanted = MACHINES.into_iter().filter(|of| self.next_change(process, *of).is_some());
            steps.extend(wanted.map(|of| Step::Operate { leader: machine, machine: of }));
        }
    }

    pub(super) fn take(&mut self, step: Step, turns: &mut Turns) {
        self.budget = self.budget.after(step).expect("only affordable steps are offered");
        self.carry_out(step, turns);
    }

    /// Whether the two states are equal but for their budgets.
    pub(super) fn is_like(&self, other: &Cluster) -> bool {
        Cluster { budget: other.budget, ..self.clone() } == *other
    }

    fn carry_out(&mut self, step: Step, turns: &mut Turns) {
        self.ledger.sights.clear();
        match step {
            Step::Put(machine) => drop(self.give(machine, Event::Put(self.budget.puts + 1), turns)),
            Step::Campaign { candidate, voter, lost } => {
                self.campaign(candidate, voter, lost, turns)
            }
            Step::Replicate { leader, follower, lost } => {
                self.replicate(leader, follower, lost, turns)
            }
            Step::Repair { machine, peer } => self.repair(machine, peer, turns),
            Step::Deliver(place) => self.deliver(place, turns),
            Step::Checkpoint(machine) => drop(self.give(machine, Event::Checkpoint, turns)),
            Step::Restart(machine) => self.start(machine, self.disk(machine), turns),
            Step::Damage { machine, entries, knows_end } => {
                let mut disk = self.disk(machine);
                let unknown = Position { term: disk.hard_state.term, index: UNKNOWN_END };
                disk.tail = disk.tail.max(Some(if knows_end { disk.last() } else { unknown }));
                disk.entries.truncate(disk.entries.len() - entries);
                self.start(machine, disk, turns);
            }
            Step::Copy(machine) => self.copy = Some((machine, Arc::new(self.disk(machine)))),
            Step::Restore => {
                let (machine, disk) = self.copy.take().expect("a copy was made");
                let term = self.disk(machine).hard_state.term;
                let committed = self.ledger.committed.keys().last().copied();
                self.older_copy = Some(OlderCopy { machine, term, committed });
                self.start(machine, Disk::clone(&disk), turns);
            }
            Step::Wipe(machine) => {
                drop(self.machines.insert(machine, Machine::Empty { claim: None }))
            }
            Step::Join { machine, only } => self.join(machine, only, turns),
            Step::Operate { leader, machine } => {
                let process = &self.process(leader).expect("it leads").summary;
                let change = self.next_change(process, machine).expect("a change is due");
                self.give(leader, Event::Change(change), turns);
            }
        }
    }

    /// Passes an event to a process, and returns what the process sends at once.
    pub(super) fn give(
        &mut self,
        machine: u8,
        event: Event,
        turns: &mut Turns,
    ) -> Vec<(MemberId, Parcel)> {
        let Some(before) = self.process(machine).cloned() else { return Vec::new() };
        let after = turns.after(&before, event);
        self.ledger.observe(&before.summary, &after.summary);
        let mut sent = Vec::new();
        for (to, parcel) in &after.reaction.sent {
            if let Parcel::Message(Message::Raft(message)) = parcel {
                self.ledger.sent(machine, message);
                if message.kind == RaftKind::Propose && self.rules == Rules::Proposals {
                    self.delayed.push(Delayed(message.clone()));
                    self.delayed.sort_by_key(|delayed| fingerprint(delayed));
                    continue;
                }
            }
            sent.push((*to, parcel.clone()));
        }
        let state =
            if after.reaction.has_halted { Machine::Halted } else { Machine::Running(after) };
        self.machines.insert(machine, state);
        sent
    }

    fn deliver(&mut self, place: usize, turns: &mut Turns) {
        let Delayed(message) = self.delayed.remove(place);
        let receiver = self.running().find(|(_, process)| process.disk.id == message.to);
        let (machine, process) = receiver.expect("members keep their ids in this model");
        if process.leads() && Some(process.status.term) > message.sender_term() {
            self.ledger.sights.insert(Sight::LateProposal);
        }
        let event = Event::Receive(message.from, Parcel::Message(Message::Raft(message)));
        self.give(machine, event, turns);
    }

    fn disk(&self, machine: u8) -> Disk {
        Disk::clone(&self.process(machine).expect("it runs").summary.disk)
    }

    fn start(&mut self, machine: u8, disk: Disk, turns: &mut Turns) {
        let starts = self.starts.entry(machine).or_default();
        *starts += 1;
        let process = turns.start(Start {
            disk,
            run: Incarnation(*starts),
            records_birth: self.rules.has_births(),
            replaces_members: self.rules == Rules::AutomaticReplacement,
            is_slow: false,
        });
        self.machines.insert(machine, Machine::Running(process));
    }

    fn start_empty(&mut self, machine: u8, id: MemberId, turns: &mut Turns) {
        let birth = 100 * u64::from(machine) + self.starts.get(&machine).unwrap_or(&0);
        self.start(machine, Disk::new(id, birth), turns);
    }

    fn join(&mut self, machine: u8, only: Option<u8>, turns: &mut Turns) {
        let urls = [url(machine)];
        let is_own = |member: &Member| member.peer_urls == urls;
        let asked = self.running().filter(|(peer, _)| only.is_none_or(|only| only == *peer));
        let listings: Vec<_> = asked.map(|(_, process)| (*process.listing).clone()).collect();
        let dialled = listings.iter().flat_map(|listing| {
            listing.members.iter().filter(|one| is_own(one)).map(|one| (listing.cluster, one.id))
        });
        let dialled: Vec<_> = dialled.collect();
        if self.rules == Rules::ManualReplacement {
            // The operator starts the process under whichever id a peer lists, even a used one.
            return dialled
                .first()
                .into_iter()
                .for_each(|(_, id)| self.start_empty(machine, *id, turns));
        }
        let survey =
            Survey { listings, are_all_empty: false, have_all_answered: only.is_none(), dialled };
        match (Newcomer { may_found: true, has_run: false }).next(&survey, is_own) {
            Next::Join(id, _) => {
                let is_remembered = self.running().any(|(_, peer)| remembers(peer, id));
                if self.ledger.births.contains_key(&id) && !is_remembered {
                    self.ledger.exception = Some(Exception::BirthForgotten);
                }
                self.start_empty(machine, id, turns);
            }
            Next::Claim(_, id) => {
                drop(self.machines.insert(machine, Machine::Empty { claim: Some(id) }))
            }
            Next::Wait(_) => {}
            Next::Found => panic!("a process founds a second cluster"),
        }
    }

    /// What an operator does next for a machine that has lost its data: remove its member, add a
    /// learner, and promote it.
    fn next_change(&self, leader: &Summary, machine: u8) -> Option<MemberChange> {
        if self.rules != Rules::ManualReplacement || leader.status.pending > 0 {
            return None;
        }
        let (known, peer_urls) = (&leader.known, vec![url(machine)]);
        let listed = known.members.values().find(|member| member.peer_urls == peer_urls);
        match (listed, self.process(machine)) {
            (Some(member), None) if self.ledger.births.contains_key(&member.id) => {
                Some(MemberChange::Remove { id: member.id })
            }
            (None, None) => {
                let mut ids =
                    (0..).map(|count| MemberId(u64::from(machine) + count * SUCCESSOR_STEP));
                let id = ids.find(|id| !known.removed.contains(id))?;
                Some(MemberChange::Add { id, peer_urls, is_learner: true, learners_max: u64::MAX })
            }
            (Some(member), Some(_)) if member.is_learner => {
                let has_caught_up =
                    leader.memory.acknowledged.get(&member.id) == Some(&leader.disk.last().index);
                has_caught_up.then_some(MemberChange::Promote { id: member.id })
            }
            _ => None,
        }
    }
}

/// Whether a process has committed a member's birth (data directory id), or has met that member in
/// this run.
pub(super) fn remembers(process: &Summary, member: MemberId) -> bool {
    process.memory.met.contains(&member)
        || process.disk.records_birth(member, process.status.commit)
}
