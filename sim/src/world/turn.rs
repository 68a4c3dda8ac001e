//! Runs a turn of a member: the shipped driver, then its orders, its edges and its archive.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use holdfast_core::id::RequestId;
use holdfast_core::message::{Message, RaftKind};
use holdfast_core::node::fact::Fact;
use holdfast_core::time::Instant;
use holdfast_member::driver::{Driver, DriverOrder};

use super::World;
use super::liveness::check_campaign;
use crate::cluster::edges::Edges;
use crate::cluster::member::{Process, panic_message};
use crate::context::races::Race;
use crate::laws::Seen;
use crate::traffic::requests::is_write;

impl World {
    /// A member has a turn.
    pub(super) fn turn(&mut self, member: usize, ticket: u64) {
        let wall_clock = self.archive.wall_clock(member, &self.cx);
        let slot = &mut self.cluster[member];
        if !slot.takes_turn(ticket, self.cx.now()) {
            return;
        }
        if self.cx.now() < slot.paused_until {
            let until = slot.paused_until;
            return self.cluster.wake(member, until, &mut self.cx);
        }
        let now = slot.clock.read(self.cx.now());
        let Some(mut process) = slot.process.take() else { return };
        if let Some(time) = wall_clock {
            process.driver.set_wall_clock(time);
        }
        let mut inbox = std::mem::take(&mut process.inbox);
        let requests = self.cx.verifier.requests_mut();
        // The number of idle slices before the next events.
        let pieces = slot.rng.below(4);
        let turned = catch_unwind(AssertUnwindSafe(|| {
            process.edges.first.collect(now, &mut inbox, requests);
            process.edges.collect_offered(&mut inbox);
            process.driver.turn(now, &mut inbox)?;
            (0..pieces).try_for_each(|_| process.driver.idle(now))
        }));
        inbox.clear();
        process.inbox = inbox;
        match turned {
            Ok(Ok(())) => {
                let acted = catch_unwind(AssertUnwindSafe(|| self.act(member, &mut process, now)));
                if acted.is_ok() {
                    let (slot, traffic) = (&mut self.cluster[member], &mut self.traffic);
                    process.edges.run_further(
                        slot,
                        now,
                        &mut self.cx,
                        &mut |slot, endpoint, cx| traffic.deliver(slot, endpoint, now, cx),
                    );
                    process.edges.show_files(member, &process.driver, &mut self.cx);
                }
                let (archive_deadline, archive_due) = self.archive.tend_archive(
                    member,
                    &mut process,
                    now,
                    &self.cluster,
                    &mut self.cx,
                );
                let mut deadline = process.driver.deadline().min(process.edges.first.deadline());
                deadline = deadline.min(archive_deadline);
                if process.edges.first.is_woken() || process.edges.has_offered() {
                    deadline = now;
                }
                let due = process.edges.next_due(self.cx.now());
                self.cluster[member].process = Some(process);
                if let Err(panic) = acted {
                    self.cx
                        .broke("P0", format!("member {member} panics: {}", panic_message(&*panic)));
                    return self.faults().fail(member);
                }
                let slot = &mut self.cluster[member];
                let when = slot.clock.when(deadline);
                // Sometimes the next turn comes late, because the thread also serves connections.
                let busy = if slot.rng.chance(10) { slot.rng.below(3_000_000) } else { 0 };
                let pause = Duration::from_nanos(20_000 + busy);
                self.cluster.wake(member, when.max(self.cx.now().after(pause)), &mut self.cx);
                self.cluster.wake(member, due.min(archive_due), &mut self.cx);
                self.traffic().flush_member(member);
            }
            Ok(Err(fault)) => {
                self.cluster[member].process = Some(process);
                self.faults().halted(member, &fault);
            }
            Err(panic) => {
                self.cluster[member].process = Some(process);
                self.cx.broke("P0", format!("member {member} panics: {}", panic_message(&*panic)));
                self.faults().fail(member);
            }
        }
    }

    /// Carries out the orders of a turn, and gives its results to the edges. The log comes first,
    /// because the checkers compare answers with it.
    fn act(&mut self, member: usize, process: &mut Process, now: Instant) {
        let facts = std::mem::take(&mut process.driver.output.facts);
        self.take_facts(member, &process.driver, &facts);
        self.observe_leader(member, &process.driver);
        self.cluster[member].admission.set_log_facts(process.driver.node().log_facts());
        if process.driver.node().is_installing()
            && let Some(fault) = self.cluster[member].stalls.take()
        {
            self.faults().stall(member, fault);
        }
        if let Some(term) = self.cluster[member].ordered.take() {
            check_campaign(member, (&process.driver, term), &facts, &mut self.cx);
        }
        self.cluster[member].shown.turned(self.cx.now(), now, !process.driver.wal().is_full());
        let Process { driver: Driver { output, .. }, edges, open_requests, .. } = process;
        for order in output.orders.drain(..) {
            match order {
                DriverOrder::Disk(token, op) => {
                    self.cluster.submit(member, token, op, &mut self.cx)
                }
                DriverOrder::Send { to, message } => {
                    let is_sent = self.cluster.send(member, to, &message, &mut self.cx);
                    if is_sent
                        && matches!(&message, Message::Raft(raft) if raft.kind == RaftKind::TimeoutNow)
                    {
                        self.faults.count_race(Race::Transfer, &self.cluster, &mut self.cx);
                    }
                }
                DriverOrder::Membership(membership) => {
                    self.cluster[member].admission.set_membership(membership);
                    self.cluster.disconnect_removed(member, &mut self.cx);
                }
            }
        }
        edges.begin_routing(now);
        let Edges { first, router, has_checkpoint, .. } = edges;
        *has_checkpoint = facts.iter().any(|fact| matches!(fact, Fact::CheckpointSaved { .. }));
        router.begin_turn(output.status);
        for publication in output.publications.drain(..) {
            let (view, restored) = (publication.snapshot.clone(), publication.restored);
            *has_checkpoint |= restored;
            first.with_edge(|edge| router.published(now, publication, edge));
            self.cluster[member].shown.published(&view);
            self.cx.see(&Seen::Published { member, view: &view, restored });
        }
        for reply in output.replies.drain(..) {
            let (id, acknowledged) = (reply.id, reply.result.is_ok());
            first.with_edge(|edge| router.replied(reply, edge));
            self.replied(id, acknowledged);
        }
        open_requests.turned(self.cx.now(), output.status.pending);
        let mut warnings = Vec::new();
        first.with_edge(|edge| {
            router.turned(output.status, &facts, edge);
            warnings = edge.take_warnings();
        });
        edges.end_routing(member, &mut self.cx);
        for text in warnings {
            self.cx.see(&Seen::Warned { member, text: &text });
        }
        self.traffic.deliver(&self.cluster[member], &mut edges.first, now, &mut self.cx);
    }

    fn replied(&mut self, id: RequestId, acknowledged: bool) {
        let Some(op) = self.cx.verifier.requests().ops.get(&id).copied() else { return };
        let writes = is_write(&self.cx.history().record(op).query);
        if acknowledged && writes {
            self.cx.see(&Seen::Replied { op });
        }
    }
}
