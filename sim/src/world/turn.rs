//! Runs a turn of a member, in the order of the server's loop: the shipped driver, the shipped end of a
//! turn ([`end_turn`]), and background work when idle. The turns of the member's other edges follow.
//!
//! If the driver halts, the orders of its last turn are dropped. The server submits them, but its
//! process may end before they take effect.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use holdfast_core::message::{Message, RaftKind};
use holdfast_core::node::fact::Fact;
use holdfast_core::node::input::Input;
use holdfast_core::store::Fault;
use holdfast_core::time::Instant;
use holdfast_member::archive::Archive;
use holdfast_member::driver::{Driver, DriverOrder, Publication, Reply, TurnOutput};
use holdfast_member::driver_loop::{Surroundings, end_turn};
use holdfast_member::edge::Edge;

use super::World;
use super::liveness::{Liveness, check_campaign};
use crate::cluster::edges::Edges;
use crate::cluster::slot::{Process, panic_message};
use crate::context::races::Race;
use crate::hardware::clock::Moment;
use crate::laws::Seen;
use crate::traffic::requests::is_write;

impl World {
    pub(super) fn turn(&mut self, member: usize, ticket: u64) {
        let slot = &mut self.cluster[member];
        if !slot.takes_turn(ticket, self.cx.now()) {
            return;
        }
        if self.cx.now() < slot.paused_until {
            let until = slot.paused_until;
            return self.cluster.wake(member, until, &mut self.cx);
        }
        let Some(mut process) = slot.process.take() else { return };
        let ran = catch_unwind(AssertUnwindSafe(|| self.run_process(member, &mut process)));
        let slot = &mut self.cluster[member];
        (slot.process, slot.failed_log) = (Some(process), slot.failed_log.map(|_| true));
        match ran {
            Ok(Ok(next)) => {
                let World { cluster, cx, .. } = self;
                // Sometimes the next turn comes late, because the thread also serves connections.
                let rng = &mut cluster[member].rng;
                let busy = if rng.chance(10) { rng.below(3_000_000) } else { 0 };
                let earliest = cx.now().after(Duration::from_nanos(20_000 + busy));
                cluster.wake(member, next.of_driver.max(earliest), cx);
                cluster.wake(member, next.of_other_threads, cx);
                self.traffic().flush_member(member);
                if self.faults().maybe_cut_power_at_last(member) {
                    // The cluster gets as much time to recover as after all other faults.
                    self.liveness = Liveness::healed_at(self.cx.now());
                }
            }
            Ok(Err(fault)) => self.faults().halted(member, &fault),
            Err(panic) => {
                self.cx.broke("P0", format!("member {member} panics: {}", panic_message(&*panic)));
                self.faults().fail(member);
            }
        }
    }

    fn run_process(&mut self, member: usize, process: &mut Process) -> Result<NextWork, Fault> {
        let is_stopping = process.is_stopping();
        let Process { driver, router, edges, inbox, open_requests, archive } = process;
        let slot = &mut self.cluster[member];
        let (now, idle_slices) = (slot.clock.read(self.cx.now()), slot.rng.below(4));
        if let Some(time) = self.archive.wall_clock(member, &self.cx) {
            driver.step(now, Input::WallClock { unix_ms: time.0 });
        }
        edges.first.collect(now, inbox, self.cx.verifier.requests_mut());
        edges.collect_offered(inbox);
        self.keep_unapplied_entries(member, driver);
        driver.turn(now, inbox)?;
        open_requests.turned(self.cx.now(), driver.output.status.pending);
        self.observe_driver(member, driver, now);
        if let Some(archive) = archive {
            self.archive.before_turn(&self.cx);
            if is_stopping {
                archive.stop();
            }
        }
        end_turn(driver, router, &mut SimTurn { world: self, member, now, edges, archive });
        (0..idle_slices).try_for_each(|_| driver.idle(now))?;

        let World { cluster, traffic, cx, .. } = self;
        edges.run_further(&mut cluster[member], now, cx, &mut |slot, endpoint, cx| {
            traffic.deliver(slot, endpoint, now, cx);
        });
        edges.show_files(member, driver, cx);
        let has_work = edges.first.is_woken() || edges.has_offered();
        let archive_deadline = archive
            .as_ref()
            .filter(|_| holdfast_member::driver_loop::may_archive(driver))
            .map_or(Instant::NEVER, Archive::deadline);
        let deadline = driver.deadline().min(edges.first.deadline()).min(archive_deadline);
        let of_driver = cluster[member].clock.when(if has_work { now } else { deadline });
        let edges_due = edges.next_due(cx.now());
        let store_due = self.archive.after_turn(member, process, cluster, cx);
        Ok(NextWork { of_driver, of_other_threads: edges_due.min(store_due) })
    }

    /// Shows the checkers what the driver has done. This comes before the answers, because the
    /// checkers compare answers with the log.
    fn observe_driver(&mut self, member: usize, driver: &Driver, now: Instant) {
        let facts = &driver.output.facts;
        self.take_facts(member, driver, facts);
        self.observe_discarding(member, driver);
        self.observe_leader(member, driver);
        if driver.node().is_installing()
            && let Some(fault) = self.cluster[member].stalls.take()
        {
            self.faults().stall(member, fault);
        }
        let slot = &mut self.cluster[member];
        if let Some(term) = slot.ordered.take() {
            check_campaign(member, driver, term, facts, &mut self.cx);
        }
        slot.shown.turned(self.cx.now(), now, !driver.wal().is_full());
    }
}

/// The times at which a member has work, even if nothing arrives.
struct NextWork {
    of_driver: Moment,
    /// The next step of another edge, or the end of a request to the archive's store.
    of_other_threads: Moment,
}

/// The simulated surroundings of a driver at the end of one turn.
struct SimTurn<'a> {
    world: &'a mut World,
    member: usize,
    /// The time on the member's clock.
    now: Instant,
    edges: &'a mut Edges,
    archive: &'a mut Option<Archive>,
}

impl Surroundings for SimTurn<'_> {
    fn carry_out(&mut self, driver: &mut Driver) -> Instant {
        let (World { cluster, faults, cx, .. }, member) = (&mut *self.world, self.member);
        for order in driver.output.orders.drain(..) {
            match order {
                DriverOrder::Disk(token, op) => cluster.submit(member, token, op, cx),
                DriverOrder::Send { to, message } => {
                    if cluster.send(member, to, &message, cx) && hands_over_leadership(&message) {
                        cx.counts.handovers += 1;
                        faults.count_race(Race::Transfer, cluster, cx);
                    }
                }
                DriverOrder::Membership(membership) => {
                    cluster[member].admission.set_membership(membership);
                    cluster.disconnect_removed(member, cx);
                }
            }
        }
        cluster[member].admission.set_log_facts(driver.node().log_facts());
        let is_checkpoint = |fact: &Fact| matches!(fact, Fact::CheckpointSaved { .. });
        self.edges.has_checkpoint = driver.output.facts.iter().any(is_checkpoint);
        self.edges.begin_routing(self.now);
        self.now
    }

    fn publish(&mut self, state: Publication, route: impl FnOnce(Publication, &mut Edge)) {
        let (view, restored, member) = (state.snapshot.clone(), state.restored, self.member);
        self.edges.has_checkpoint |= restored;
        // The edge gets the state before the checkers, whose reads would change the member's cache.
        self.with_first_edge(|edge| route(state, edge));
        self.world.cluster[member].shown.published(&view);
        self.world.cx.see(&Seen::Published { member, view: &view, restored });
    }

    fn observe_replies(&mut self, replies: &[Reply]) {
        let cx = &mut self.world.cx;
        for reply in replies.iter().filter(|reply| reply.result.is_ok()) {
            if let Some(op) = cx.verifier.requests().ops.get(&reply.id).copied()
                && is_write(&cx.history().record(op).query)
            {
                cx.see(&Seen::Replied { op });
            }
        }
    }

    fn with_first_edge<T>(&mut self, route: impl FnOnce(&mut Edge) -> T) -> T {
        self.edges.first.with_edge(route)
    }

    fn after_routing(&mut self, output: &TurnOutput, edge_warnings: &[String]) {
        let (cx, member) = (&mut self.world.cx, self.member);
        self.edges.end_routing(member, cx);
        output.warnings.iter().for_each(|text| cx.say(|| format!("m{member} warns: {text}")));
        for text in edge_warnings {
            cx.say(|| format!("m{member} warns: {text}"));
            cx.see(&Seen::Warned { member, text });
        }
    }

    fn send_answers(&mut self) {
        let World { cluster, traffic, cx, .. } = &mut *self.world;
        traffic.deliver(&cluster[self.member], &mut self.edges.first, self.now, cx);
    }

    fn with_archive(&mut self, advance: impl FnOnce(&mut Archive)) {
        if let Some(archive) = self.archive {
            advance(archive);
        }
    }
}

fn hands_over_leadership(message: &Message) -> bool {
    matches!(message, Message::Raft(raft) if raft.kind == RaftKind::TimeoutNow)
}
