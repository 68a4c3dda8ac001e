//! Shows the checkers what a member's driver does in each turn.
//!
//! The first member that applies an entry shows it to the model. That happens before any client gets
//! an answer, because the checkers compare answers with the log.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::api::status::{Role, Status};
use holdfast_core::id::{MemberId, Position};
use holdfast_core::message::{Message, RaftKind};
use holdfast_core::node::fact::Fact;
use holdfast_member::driver::{Driver, DriverInput, DriverOrder};
use holdfast_member::telemetry::observer::Observer;
use holdfast_sim::laws::Seen;
use holdfast_sim::shared::{MemberLog, commands_of, discarding, is_write};

use super::edges::Edges;
use crate::world::host_state::Host;
use crate::world::{World, truth, world};

/// Observes one run of a member.
pub(super) struct SimObserver {
    world: Rc<World>,
    host: usize,
    member: usize,
    edges: Rc<Edges>,
    has_turned: Cell<bool>,
}

impl Observer for SimObserver {
    fn before_turn(&self, driver: &Driver, _: &[DriverInput]) {
        if self.has_turned.replace(true) {
            return;
        }
        let (world, member, disk) = (&self.world, self.member, self.host().disk());
        disk.cut_after(u64::MAX);
        let (status, view) = (driver.node().status(), driver.engine().snapshot());
        self.set_status(status);
        world.note(format_args!("h{} runs m{member} from {}", self.host, status.applied));
        world.count(|counts| counts.boots += 1);
        let terms = MemberLog { driver, disk: &disk };
        world.see(&Seen::Booted { member, term: status.term, terms: &terms, view: &view });
        if self.host().state.borrow().is_full {
            world.see(&Seen::Full { member });
        }
    }

    fn after_turn(&self, driver: &Driver) {
        let (world, member, output) = (&self.world, self.member, &driver.output);
        world.count(|counts| counts.events += 1);
        self.set_status(output.status);
        self.edges.report(world.verifier.borrow_mut().requests_mut());
        let disk = self.host().disk();
        let terms = MemberLog { driver, disk: &disk };
        output.facts.iter().for_each(|fact| self.take_fact(fact, &terms));
        let seen = {
            let state = &mut *self.host().state.borrow_mut();
            discarding(member, driver, &mut state.has_discarded_state, state.is_damaged)
        };
        seen.iter().for_each(|seen| world.see(seen));
        if let Status { role: Role::Leader, term, commit, .. } = output.status {
            let durable = driver.node().durable_last().index;
            world.see(&Seen::Leads { member, term, commit, durable, terms: &terms });
        }
        for order in &output.orders {
            if let DriverOrder::Send { to, message } = order {
                self.take_message(*to, message);
            }
        }
        for state in &output.publications {
            world.see(&Seen::Published { member, view: &state.snapshot, restored: state.restored });
        }
        for reply in output.replies.iter().filter(|reply| reply.result.is_ok()) {
            let verifier = world.verifier.borrow();
            let op = verifier.requests().ops.get(&reply.id).copied();
            let op = op.filter(|op| is_write(&verifier.history().record(*op).query));
            drop(verifier);
            op.into_iter().for_each(|op| world.see(&Seen::Replied { op }));
        }
        self.host().admit_visitors(driver);
    }

    fn turned(&self, _: &Status, _: &[Fact]) {}

    fn synced(&self, _: u64, _: Duration) {}

    fn warn(&self, text: &str) {
        self.world.note(format_args!("m{} warns: {text}", self.member));
    }

    fn warn_of_edge(&self, text: &str) {
        self.warn(text);
        self.world.see(&Seen::Warned { member: self.member, text });
    }

    fn ready(&self, _: &[String]) {
        self.world.note(format_args!("m{} is ready", self.member));
    }
}

impl SimObserver {
    pub(super) fn new(host: usize, member: usize, edges: Rc<Edges>) -> SimObserver {
        SimObserver { world: world(), host, member, edges, has_turned: Cell::new(false) }
    }

    fn host(&self) -> &Host {
        &self.world.hosts[self.host]
    }

    fn set_status(&self, status: Status) {
        if let Some(process) = &mut self.host().state.borrow_mut().process {
            process.status = Some(status);
        }
    }

    fn take_fact(&self, fact: &Fact, terms: &MemberLog<'_>) {
        let (world, member) = (&self.world, self.member);
        match fact {
            Fact::Applied { at, digest, .. } if at.index == world.committed().index.next() => {
                self.extend_log(terms, *at, *digest);
            }
            Fact::BecameRole { role: Role::Leader, term } => {
                world.count(|counts| counts.elections += 1);
                world.see(&Seen::Elected { member, term: *term, terms });
            }
            Fact::SnapshotInstalled { .. } => world.count(|counts| counts.snapshots += 1),
            Fact::Damaged { .. } => world.count(|counts| counts.damage_found += 1),
            Fact::Repaired { place, .. } => self.host().disk().note_repair(place),
            Fact::LeaseExpired { .. } => world.count(|counts| counts.leases_expired += 1),
            Fact::CheckpointSaved { .. } => world.count(|counts| counts.checkpoints += 1),
            _ => {}
        }
        if !matches!(fact, Fact::Applied { .. } | Fact::Committed { .. } | Fact::Replacement(_)) {
            world.note(format_args!("m{member}: {fact}"));
        }
        world.see(&Seen::Fact { member, fact });
    }

    fn take_message(&self, to: MemberId, message: &Message) {
        let (world, member) = (&self.world, self.member);
        world.count(|counts| counts.messages += 1);
        world.see(&Seen::Said { member, to, message });
        let Message::Raft(raft) = message else { return };
        let open = raft.entries.iter().filter(|entry| entry.at.index > world.committed().index);
        world.sent_entries.borrow_mut().extend(open.map(|entry| (entry.at, entry.clone())));
        let is_promise =
            matches!(raft.kind, RaftKind::AppendResponse | RaftKind::RequestVoteResponse);
        if is_promise && !raft.reject && self.host().state.borrow().is_wiped {
            let kind = raft.kind;
            world.broke("R12", format!("member {member} has lost its data, and sends {kind:?}"));
        }
    }

    fn extend_log(&self, log: &MemberLog<'_>, at: Position, digest: u32) {
        let world = &self.world;
        let entry = log.applied(at, &mut world.sent_entries.borrow_mut());
        let commands = match commands_of(self.member, entry.as_ref(), at, digest) {
            Ok(commands) => commands,
            Err(what) => return world.broke("R2", what),
        };
        world.verifier.borrow_mut().commit(at, digest, commands.len(), truth());
        for command in commands {
            let (id, who, op) = (command.id, &command.identity, &command.op);
            let is_own_change = match op {
                Op::Member(change) if who.is_system() => self.check_own_change(change),
                _ => false,
            };
            let mut verifier = world.verifier.borrow_mut();
            let step = verifier.apply(at.index, &command);
            // The checker R8 (only requested commands are applied) knows only the operator's
            // membership changes. So flag the cluster's own changes as past events, which R8 skips.
            let seen = Seen::Committed { id, who, op, step, at };
            verifier.see(&seen, is_own_change, truth(), &world.config);
        }
    }

    /// Checks a change of the membership that no client has asked for. Returns whether it belongs
    /// to the replacement of a member that has lost its disk. The checker R8 (only requested
    /// commands are applied) judges the other changes.
    fn check_own_change(&self, change: &MemberChange) -> bool {
        let world = &self.world;
        let is_lost = |host: &Host| host.state.borrow().is_wiped;
        let is_replacement = match change {
            MemberChange::ForceNew { id } => {
                // An interrupted start may have written the same command before.
                if world.forced.take().is_none() && world.members().len() > 1 {
                    let what = format!("{id} gives all others up, and nobody has told it to");
                    world.broke("R13", what);
                }
                false
            }
            MemberChange::BeginHistory(_) => false,
            MemberChange::Add { id, peer_urls, is_learner, .. } => {
                // The replacing member has a `#` suffix on its URL until the old member is removed.
                let urls = Vec::from_iter(peer_urls.iter().filter_map(|url| url.split('#').next()));
                let is_at = |host: &&Host| urls == [world.peer_url(host.number)];
                let is_successor = *is_learner && world.hosts.iter().filter(is_at).any(is_lost);
                world.successors.borrow_mut().extend(is_successor.then_some(*id));
                is_successor
            }
            MemberChange::Promote { id } | MemberChange::Update { id, .. } => {
                world.successors.borrow().contains(id)
            }
            MemberChange::Remove { id } => {
                world.hosts.iter().filter(|host| host.id() == Some(*id)).all(is_lost)
            }
        };
        is_replacement && world.settings.auto_replace
    }
}
