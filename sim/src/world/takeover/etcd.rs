//! The process of a simulated etcd: it starts, ticks, applies entries, ends leases, and stops.
//!
//! The checkers see its elections, votes and acknowledgements like those of any member. The committed log
//! gets the shipped translation of its entries, and T1 compares the effects of both forms.
//!
//! Worked example: m0 is the first to apply entry 40. The replay of etcd's state applies the
//! entry's bytes, and the model applies their translation. R2 then requires this translation from
//! each Holdfast member.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::api::request::Op;
use holdfast_core::api::status::{Role, Status};
use holdfast_core::entry::Entry;
use holdfast_core::id::{Index, MemberId, Term};
use holdfast_core::node::fact::Fact;
use holdfast_core::time::Instant;
use holdfast_etcd_peer::entry::{self, Flags};
use holdfast_etcd_peer::raftpb;
use holdfast_etcdfile::State;
use holdfast_member::backup::state;

use super::clients::{Waiter, addition};
use super::raft::{READ_INDEX_RESP, Raft};
use super::replay::equal_tables;
use super::{AGREES, FOUNDERS, Planned, RELEASE, TakeOver, Verdict};
use crate::clients::wire::protobuf::Writer;
use crate::config::member_id;
use crate::laws::Seen;

/// An etcd member. Only its Raft state survives a crash.
#[derive(Default)]
pub(super) struct Etcd {
    pub raft: Raft,
    pub waiters: BTreeMap<u64, Waiter>,
    /// The read index and the id of each confirmed read.
    reads: Vec<(u64, u64)>,
    /// The expiry time and the TTL of each lease. They are valid while the member leads in the term
    /// `primary`.
    pub leases: BTreeMap<i64, (Instant, i64)>,
    primary: u64,
    /// The last term in which this member's election was shown to the checkers.
    elected: u64,
}

impl Etcd {
    pub(super) fn is_primary(&self) -> bool {
        self.raft.role == Role::Leader && self.primary == self.raft.term
    }
}

impl TakeOver {
    pub(super) fn etcd(&mut self, member: usize) -> &mut Etcd {
        self.etcds.get_mut(&member).expect("the member is an etcd")
    }

    pub(super) fn clock(&self, member: usize) -> Instant {
        self.world.cluster[member].clock.read(self.world.cx.now())
    }

    /// Whether an etcd or Holdfast member runs, and is not paused.
    pub(super) fn is_awake(&self, member: usize) -> bool {
        let slot = &self.world.cluster[member];
        slot.status().is_some() && slot.paused_until <= self.world.cx.now()
    }

    /// Starts an etcd or Holdfast member. The first start decides which program it runs.
    pub(super) fn boot(&mut self, member: usize, process: u64) -> Verdict {
        if self.world.cluster[member].founders.is_none() {
            self.install(member);
        }
        let slot = &mut self.world.cluster[member];
        if !slot.is_etcd {
            self.world.boot(member, process);
        } else if slot.process_number == process && !slot.over {
            (slot.started, slot.is_down) = (true, false);
            self.advance(member)?;
        }
        Ok(())
    }

    fn install(&mut self, member: usize) {
        let (slot, cx) = (&mut self.world.cluster[member], &mut self.world.cx);
        let switch = cx.model().switched_at().map(|at| cx.log()[at.0 as usize - 1].steps_after);
        let founders = switch.and_then(|steps| cx.model().members_since(steps).next());
        slot.founders = Some(founders.into_iter().flat_map(|all| all.values().cloned()).collect());
        slot.is_etcd = member < FOUNDERS || switch.is_none() && self.operator.starts_etcd(member);
        if !slot.is_etcd {
            return;
        }
        cx.verifier.add_etcd(member);
        let first = |n| raftpb::Entry { term: 1, index: n as u64 + 1, ..addition(0, n, false) };
        let log = (0..FOUNDERS).filter(|_| member < FOUNDERS).map(first).collect();
        let limits = &cx.config.limits;
        let ticks = limits.election_timeout.as_millis() / limits.heartbeat.as_millis();
        let raft = Raft::new(member_id(member).0, ticks as u64, log);
        self.etcds.insert(member, Etcd { raft, ..Etcd::default() });
        self.plan(Duration::ZERO, Planned::Tick(member));
    }

    /// Stops an etcd. It starts again after `lasts`, unless it was removed.
    pub(super) fn stop_etcd(&mut self, member: usize, lasts: Duration) {
        let mut raft = std::mem::take(self.etcd(member)).raft;
        raft.follow(raft.term, 0);
        self.etcd(member).raft = raft;
        let (cluster, cx) = (&mut self.world.cluster, &mut self.world.cx);
        cx.say(|| format!("m{member}, an etcd, stops"));
        (cluster[member].etcd_status, cluster[member].is_down) = (None, true);
        cx.see(&Seen::Stopped { member });
        cluster.disconnect_all(member, cx);
        cluster.schedule_boot(member, lasts, cx);
    }

    pub(super) fn tick(&mut self, member: usize) -> Verdict {
        let next = self.clock(member) + self.world.cx.config.limits.heartbeat;
        let slot = &mut self.world.cluster[member];
        if slot.over {
            return Ok(());
        }
        // The simulated etcd has no disk writes, so a planned crash happens at a tick.
        let (delay, crash) =
            (slot.clock.when(next).since(self.world.cx.now()), slot.planned_crash.take());
        self.plan(delay, Planned::Tick(member));
        if let Some(crash) = crash {
            self.stop_etcd(member, crash.lasts);
        }
        if !self.is_awake(member) {
            return Ok(());
        }
        let mut rng = self.world.cluster[member].rng.fork(self.numbers);
        self.etcd(member).raft.tick(&mut rng);
        if rng.chance(30) {
            self.do_duties(member)?;
        }
        self.advance(member)
    }

    /// Publishes the member's name. A leader also sets the version, and revokes expired leases.
    fn do_duties(&mut self, member: usize) -> Verdict {
        let (etcd, now, new) = (&self.etcds[&member], self.clock(member), Writer::default);
        let (tables, id) = (&self.replay.at(etcd.raft.applied).tables, etcd.raft.id);
        let mut due = Vec::new();
        if tables.members.iter().any(|it| it.id == id && it.client_urls.is_empty()) {
            let (name, url) = (format!("m{member}"), format!("http://m{member}:2379"));
            let attributes = new().bytes(1, name.as_bytes()).bytes(2, url.as_bytes()).0.clone();
            due.push((1301, new().int(1, id as i64).bytes(2, &attributes).0.clone()));
        }
        if etcd.is_primary() {
            let version = || (1300, new().bytes(1, b"3.7.0").0.clone());
            due.extend(tables.cluster_version.is_none().then(version));
            let expired = etcd.leases.iter().filter(|(_, (end, _))| *end <= now);
            due.extend(expired.map(|(id, _)| (9, new().int(1, *id).0.clone())));
        }
        due.into_iter().try_for_each(|request| self.propose(member, "root", request).map(drop))
    }

    /// Handles the output of an etcd's Raft after an input.
    pub(super) fn advance(&mut self, member: usize) -> Verdict {
        let Etcd { raft, elected, .. } = self.etcds.get_mut(&member).expect("it is an etcd");
        if raft.role == Role::Leader && std::mem::replace(elected, raft.term) != raft.term {
            self.world.cx.say(|| format!("m{member}, an etcd, leads in t{}", raft.term));
            self.world.cx.see(&Seen::Elected { member, term: Term(raft.term), terms: raft });
        }
        while self.etcd(member).raft.applied < self.etcd(member).raft.commit {
            self.apply_next(member)?;
        }
        for message in std::mem::take(&mut self.etcd(member).raft.out) {
            if (message.kind, message.to) == (READ_INDEX_RESP, member_id(member).0) {
                let id = message.entries.first().and_then(|it| it.data[..].try_into().ok());
                let id = u64::from_be_bytes(id.ok_or("a read index comes without its id")?);
                self.etcd(member).reads.push((message.index, id));
            } else {
                self.send_of_etcd(member, message)?;
            }
        }
        let kept = self.operator.entries_kept;
        let Etcd { raft, reads, .. } = self.etcd(member);
        raft.compact(kept);
        let ready: Vec<_> = reads.extract_if(.., |(index, _)| *index <= raft.applied).collect();
        let status = Status {
            term: Term(raft.term),
            leader: Some(MemberId(raft.leader)).filter(|id| id.0 != 0),
            role: if raft.is_voter() { raft.role } else { Role::Learner },
            commit: Index(raft.commit),
            applied: raft.position(raft.applied),
            ..Status::default()
        };
        self.world.cluster[member].etcd_status = Some(status);
        ready.into_iter().for_each(|(_, id)| self.finish_request(member, id));
        if self.knows_removal(member, member) {
            self.expel(member);
        }
        Ok(())
    }

    fn apply_next(&mut self, member: usize) -> Verdict {
        let raft = &mut self.etcd(member).raft;
        raft.applied += 1;
        let (index, at) = (raft.applied, raft.position(raft.applied));
        let own = raft.entry(index).expect("the log has what is committed").clone();
        if index > self.world.cx.log().len() as u64 {
            let entry = entry::from_etcd(&own, RELEASE, Flags::of(&self.world.cx.config.limits))?;
            self.world.commit(member, Some(&entry), at, crc32fast::hash(&entry.data));
            self.extend_replay(own.clone())?;
        }
        // A removed etcd may receive entries from after the switch to Holdfast's log. It does not
        // apply them, because it stops at its own removal.
        if index > self.replay.last() {
            let raft = &mut self.etcd(member).raft;
            (raft.applied, raft.commit) = (index - 1, index - 1);
            return Ok(());
        }
        let first = &self.replay.at(index).entry;
        if *first != own {
            return Err(format!("m{member} applies {own:?}, and another member {first:?}"));
        }
        let digest = self.world.cx.log()[index as usize - 1].digest;
        let fact = Fact::Applied { at, digest, revision: self.replay.step(index).revision };
        self.world.cx.see(&Seen::Fact { member, fact: &fact });
        self.follow_entry(member, &own);
        self.finish_request(member, self.replay.at(index).request);
        Ok(())
    }

    /// Updates Raft's configuration and the lease timers after an entry.
    fn follow_entry(&mut self, member: usize, entry: &raftpb::Entry) {
        let (now, step) = (self.clock(member), self.replay.step(entry.index));
        let etcd = self.etcds.get_mut(&member).expect("it is an etcd");
        let life = |from: Instant, ttl: i64| (from + Duration::from_secs(ttl as u64), ttl);
        if etcd.raft.role == Role::Leader && entry.term == etcd.raft.term && !etcd.is_primary() {
            let from = now + self.world.cx.config.limits.election_timeout;
            let leases = self.replay.at(entry.index).tables.leases.iter();
            etcd.leases = leases.map(|it| (it.id, life(from, it.ttl))).collect();
            etcd.primary = entry.term;
        }
        match step.op {
            _ if step.verdict.is_err() => {}
            Op::Member(_) => etcd.raft.configure(self.replay.members(entry.index)),
            Op::LeaseGrant { id, ttl } => drop(etcd.leases.insert(id.0, life(now, ttl))),
            Op::LeaseRevoke { id } => drop(etcd.leases.remove(&id.0)),
            _ => {}
        }
    }

    pub(super) fn committed_by_holdfast(&mut self, entry: &Entry) -> Verdict {
        if self.world.cx.model().switched_at().is_some_and(|switch| entry.at.index >= switch) {
            return Ok(());
        }
        self.extend_replay(entry::to_etcd(entry)?)
    }

    fn extend_replay(&mut self, entry: raftpb::Entry) -> Verdict {
        self.count(AGREES);
        let (index, cx) = (entry.index, &self.world.cx);
        let committed = cx.log().get(index as usize - 1).ok_or("a translation cannot be read")?;
        self.replay.push(entry).map_err(|why| format!("etcd panics at entry {index}: {why}"))?;
        let effect = self.replay.check_effect(cx.model(), committed.steps_after);
        if self.replay.at(index).entry.kind == 1 && self.replay.step(index).verdict.is_err() {
            self.count("T:void-changes");
        }
        effect.map_err(|what| format!("at entry {index}, {what}"))
    }

    /// Compares the members, leases, alarms, users and roles of each member of Holdfast with etcd's.
    pub(super) fn compare_tables(&self) -> Verdict {
        for slot in self.world.cluster.iter().filter(|slot| !slot.is_damaged) {
            let Some(process) = &slot.process else { continue };
            let found = state::of(&process.driver.engine().snapshot());
            let index = found.consistent_index;
            if (1..=self.replay.last()).contains(&index) {
                let wanted = self.replay.state(index);
                let wanted = State { cluster_version: None, storage_version: None, ..wanted };
                equal_tables(found, &wanted).map_err(|what| format!("m{}: {what}", slot.number))?;
            }
        }
        Ok(())
    }
}
