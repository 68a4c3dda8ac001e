//! The driver: a turn passes all inputs to the core, then handles the effects that the core
//! returns. [`crate::driver_loop`] has the loop that runs the turns.
//!
//! [`Driver::turn`] is synchronous. The core decides which effects wait for the disk. The driver
//! passes them to the log and to the storage engine, and returns the rest to its caller
//! ([`TurnOutput`]). The server and the simulator run the same turn. They differ in the code that
//! collects the inbox and carries out the orders.
//!
//! Price: consensus waits while the driver's thread does other work.
//!  * The driver's thread reads old events for watchers from the system's page cache, after another thread
//!    has loaded them. If a flag makes the members compare hashes, it reads the data for these, within the
//!    budget of the first edge. It reads the data of `ctl snapshot save` if no other thread does
//!    ([`crate::backup`]). A hash reads all data, and a saved snapshot reads all data twice.
//!  * The driver's thread starts other threads when they get their first work. If a thread cannot
//!    be started, the driver's thread does the first edge's long reads and password hashes itself.
//!  * Some work is never spread over several turns: decompressing one request, the leader's list of
//!    all leases (at most once a turn), an entry of puts and single deletes that fits into one
//!    turn's budget, finding the watchers of up to 4,096 events, encoding one response, and loading
//!    all leases when a member becomes the leader.
//!
//! Worked example, a put on one member: turn 1 steps `Request` and `Drained` and orders the log
//! write; turn 2 steps `Synced` and `Drained`, and returns the new state and the reply.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::status::Role;
use holdfast_core::id::{Incarnation, MemberId, Term};
use holdfast_core::machine;
use holdfast_core::message::repair::Repair;
use holdfast_core::message::{Message, PeerHello, SnapshotMeta, Transfer};
use holdfast_core::node::Node;
use holdfast_core::node::input::Input;
use holdfast_core::node::output::{Effect, Output};
use holdfast_core::raft::duties::Duty;
use holdfast_core::store::{Fault, Store};
use holdfast_core::time::Instant;
use holdfast_storage::disk::{Completion, Disk, DiskOp, Owner, Token};
use holdfast_storage::engine::{Engine, EngineEvent, KnownPeers};
use holdfast_storage::wal::Wal;

use recovery::{Booted, old_copy};

mod archiving;
mod fetches;
mod interface;
mod log_care;
pub mod recovery;
mod repairs;
mod room;
mod senders;
mod shipment_pauses;
pub(crate) mod stop;
pub(crate) mod takeover;

use archiving::Archiving;
use fetches::{Asker, Fetches};
pub use interface::{DriverInput, DriverOrder, Publication, Reply, TurnOutput};
use log_care::LogCare;
use repairs::Repairs;
use senders::Senders;
use shipment_pauses::ShipmentPauses;

/// The token of the operation that loads values for a command. Reads of the log count up from 1.
const LOAD: Token = Token { owner: Owner::Fetch, number: u64::MAX };

/// The interval for resending lost snapshot pieces, retrying a full disk, and recording the end of
/// the log.
const RETRY: Duration = Duration::from_millis(500);

const CHECKPOINT_WARNING_PAUSE: Duration = Duration::from_secs(30);

/// One member: its core, log and storage engine.
pub struct Driver {
    /// The results of the last turn. The caller takes them out.
    pub output: TurnOutput,
    node: Node,
    wal: Wal,
    engine: Engine,
    disk: Arc<dyn Disk>,
    member: MemberId,
    incarnation: Incarnation,
    core_output: Output,
    ops: Vec<(Token, DiskOp)>,
    transfers: Vec<(MemberId, Transfer)>,
    /// Inputs for the start of the next turn: the results of effects that completed at once.
    known: VecDeque<Input>,
    fetches: Fetches,
    archiving: Archiving,
    repairs: Repairs,
    senders: Senders,
    log_care: LogCare,
    shipment_pauses: ShipmentPauses,
    etcd_shipments: takeover::EtcdShipments,
    /// The error of the disk, and the time until which this leader tries to hand over before it stops.
    failure: Option<(Fault, Instant)>,
    /// The core has ordered a checkpoint that the engine could not begin, or that the disk has failed.
    postponed: bool,
    next_checkpoint_warning: Instant,
    room: room::Room,
    restored: bool,
    full: bool,
    next_retry: Instant,
}

impl Driver {
    pub fn new(booted: Booted, now: Instant) -> Driver {
        let Booted { node, wal, engine, disk, member, incarnation, notes } = booted;
        let repairs = Repairs::new(&notes, &node, now);
        let saved_tail =
            repairs.has_lost_entries().then(|| node.virtual_tail().unwrap_or_default());
        let membership = machine::membership(&engine);
        let peers = KnownPeers::of(&membership, member, engine.birth());
        let senders = Senders::at_start(&membership, &node, &engine, &*disk);
        let mut driver = Driver {
            output: TurnOutput::default(),
            node,
            wal,
            engine,
            disk,
            member,
            incarnation,
            core_output: Output::default(),
            ops: Vec::new(),
            transfers: Vec::new(),
            known: VecDeque::new(),
            fetches: Fetches::default(),
            archiving: Archiving::default(),
            repairs,
            senders,
            log_care: LogCare::new(saved_tail, peers, now),
            shipment_pauses: ShipmentPauses::default(),
            etcd_shipments: Default::default(),
            failure: None,
            postponed: false,
            next_checkpoint_warning: now,
            room: room::Room::default(),
            restored: false,
            full: false,
            next_retry: now + RETRY,
        };
        driver.wal.set_state_bytes(driver.engine.kept_bytes());
        driver
    }

    /// Runs one turn: passes the whole inbox to the core, and leaves the results in
    /// [`Driver::output`]. `now` is the time on this member's monotonic clock.
    ///
    /// # Errors
    /// The first fault of the disk or the state. Drop the driver then: its results cannot be
    /// trusted. The orders in its output are from before the fault.
    pub fn turn(&mut self, now: Instant, inbox: &mut Vec<DriverInput>) -> Result<(), Fault> {
        self.output.clear();
        while let Some(input) = self.known.pop_front() {
            self.step(now, input);
        }
        for input in inbox.drain(..) {
            match input {
                DriverInput::Core(input) => self.take(now, input)?,
                DriverInput::Tell { to, message } => {
                    self.output.orders.push(DriverOrder::Send { to, message })
                }
                DriverInput::Completed(completion) => self.complete(now, completion)?,
            }
        }
        if now >= self.next_retry {
            self.next_retry = now + RETRY;
            let events = self.engine.tick(&mut self.transfers, &mut self.ops);
            self.pass_engine_events(now, events)?;
            if self.postponed && self.engine.takes_checkpoint() {
                self.postponed = false;
                self.step(now, Input::CheckpointPostponed);
            }
            self.wal.set_state_bytes(self.engine.kept_bytes());
            self.wal.tick(&mut self.ops);
            self.tick_repairs(now);
            self.keep_log_for_etcd(now);
        }
        self.continue_repairs(now);
        while let Some(to) = self.shipment_pauses.take_due(now) {
            self.step(now, Input::Shipped { to, complete: false });
        }
        self.observe_space(now);
        self.step(now, Input::Drained);
        self.ops.extend(self.engine.take_load().map(|load| (LOAD, load)));
        self.care_for_log(now);
        self.follow_copy();
        self.act(now)?;
        self.output.facts.append(&mut self.core_output.facts);
        self.output.applied.append(&mut self.core_output.applied);
        self.output.status = self.core_output.status;
        let leads = self.output.status.role == Role::Leader;
        let failure = self.failure.take_if(|(_, until)| !leads || now >= *until);
        failure.map_or(Ok(()), |(fault, _)| Err(fault))
    }

    /// Handles a failure of the disk. A leader first hands over its leadership, for at most an
    /// election timeout. If the log has failed, it acknowledges nothing meanwhile.
    fn fail(&mut self, now: Instant, fault: Fault) -> Result<(), Fault> {
        if self.failure.is_none() {
            self.step(now, Input::DiskFailed(fault.clone()));
            self.take_halt()?;
            self.failure = Some((fault, now + self.node.limits().election_timeout));
        }
        Ok(())
    }

    /// Whether [`Driver::idle`] has work.
    pub fn looks_ahead(&self) -> bool {
        self.node.looks_ahead()
    }

    /// Does a small piece of the next turns' work while the loop would otherwise wait. Its
    /// results come with those of the next turn.
    ///
    /// # Errors
    /// As for [`Driver::turn`].
    pub fn idle(&mut self, now: Instant) -> Result<(), Fault> {
        self.step(now, Input::Idle);
        self.ops.extend(self.engine.take_load().map(|load| (LOAD, load)));
        self.take_halt()
    }

    /// Fails if the core has answered the last input with the order to halt.
    fn take_halt(&mut self) -> Result<(), Fault> {
        match self.core_output.effects.pop_if(|effect| matches!(effect, Effect::Halt(_))) {
            Some(Effect::Halt(fault)) => Err(fault),
            _ => Ok(()),
        }
    }

    /// The latest time for the next turn, even if no event arrives.
    pub fn deadline(&self) -> Instant {
        match self.known.is_empty() && self.ops.is_empty() && !self.engine.must_mend() {
            // Periodic work may run a little late to share a turn with the next tick, unless ticks
            // are rare.
            true => self.node.deadline().min(self.next_retry + RETRY / 4),
            false => Instant(0),
        }
    }

    pub fn hello(&self) -> PeerHello {
        PeerHello {
            incarnation: self.incarnation,
            last: self.node.durable_last(),
            birth: self.engine.birth(),
            checks_terms: true,
            knows_raise: true,
        }
    }

    pub fn node(&self) -> &Node {
        &self.node
    }

    pub fn wal(&self) -> &Wal {
        &self.wal
    }

    /// The member's storage engine with the state as last published.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Passes an input to the core at once. Its effects wait for the end of a turn. Callers use this
    /// for inputs that need no turn of their own: [`Input::WallClock`] and [`Input::Claimed`].
    pub fn step(&mut self, now: Instant, input: Input) {
        self.node.step(now, input, &mut self.engine, &mut self.core_output);
    }

    fn take(&mut self, now: Instant, input: Input) -> Result<(), Fault> {
        match input {
            Input::Message { from, message } => match self.senders.admit(from, message) {
                Some(message) => self.receive(now, from, message)?,
                None => self.output.warnings.extend(self.senders.warning(now, from)),
            },
            Input::Connected { peer, .. } => {
                self.shipment_pauses.hurry_for(peer);
                self.set_connected(peer, true);
                self.step(now, input);
            }
            Input::Disconnected { peer } => {
                self.set_connected(peer, false);
                self.step(now, input);
            }
            // A snapshot's sender may no longer lead, so its chunks must not reset the election timer.
            Input::Arriving { peer } if self.engine.is_receiving() => {
                self.engine.arriving(peer, &mut self.transfers);
            }
            input => self.step(now, input),
        }
        Ok(())
    }

    fn receive(&mut self, now: Instant, from: MemberId, message: Message) -> Result<(), Fault> {
        match message {
            Message::Transfer(_) | Message::Repair(_) if !self.node.listens_to(from) => {}
            Message::Transfer(transfer) if self.declines(now, from, &transfer) => {}
            Message::Transfer(transfer) => {
                let (ops, transfers) = (&mut self.ops, &mut self.transfers);
                let events = self.engine.transfer(from, transfer, ops, transfers);
                self.pass_engine_events(now, events)?;
            }
            Message::Repair(Repair::AskRecords { .. }) if !self.node.may(Duty::LendRecords) => {}
            Message::Repair(message @ (Repair::AskRecords { .. } | Repair::Records { .. })) => {
                self.engine.repair_message(from, message);
            }
            message => self.step(now, Input::Message { from, message }),
        }
        Ok(())
    }

    fn complete(&mut self, now: Instant, completion: Completion) -> Result<(), Fault> {
        let Completion { token, result } = completion;
        match token.owner {
            Owner::Wal => {
                match self.wal.completed(token.number, result, &mut self.ops) {
                    Ok(Some(seq)) => self.step(now, Input::Synced { seq }),
                    Ok(None) => {}
                    Err(fault) => return self.fail(now, fault),
                }
                if let Some(meta) = self.wal.take_restarted() {
                    self.engine.install(&meta, &mut self.ops);
                }
            }
            Owner::Fetch if token == LOAD => self.engine.loaded(),
            Owner::Fetch => self.fetched(now, token),
            Owner::Check if token == log_care::TOKEN => self.cared_for_log(now, result.is_ok()),
            Owner::Engine | Owner::Cache | Owner::Check => {
                let events = self.engine.completed(token.number, result, &mut self.ops);
                self.engine.outgoing(&mut self.transfers);
                self.pass_engine_events(now, events)?;
            }
        }
        Ok(())
    }

    fn pass_engine_events(&mut self, now: Instant, events: Vec<EngineEvent>) -> Result<(), Fault> {
        for event in events {
            match event {
                EngineEvent::Checkpointed { at } => {
                    // Publishes the same state again, as a snapshot that reads from the new files.
                    // So even an idle member frees the replaced files and memory when the last old
                    // snapshot is dropped.
                    let snapshot = self.engine.snapshot();
                    let (events, tokens) = (Vec::new(), Vec::new());
                    let state = Publication { snapshot, events, tokens, restored: false };
                    self.output.publications.push(state);
                    let space = self.disk.log_space().ok().filter(|space| space.total > 0);
                    self.step(now, Input::LogVolume { free_bytes: space.map(|space| space.free) });
                    self.step(now, Input::Checkpointed { at });
                }
                EngineEvent::CheckpointFailed { cause, is_disk_failing } => {
                    self.warn_of_checkpoint(now, &cause);
                    // A failing disk is not reported to the core, which would assume a full disk and
                    // refuse writes. The checkpoint is retried until it succeeds or the member stops.
                    self.postponed = is_disk_failing;
                    if !self.postponed {
                        self.step(now, Input::CheckpointFailed);
                    }
                }
                EngineEvent::SnapshotRefused { from, cause } => {
                    self.output.warnings.push(format!(
                        "the snapshot that peer {from} sent is damaged, on its disk or on the way: {cause}"
                    ));
                }
                EngineEvent::NoRoomForSnapshot { from, needed_bytes, free_bytes } => {
                    self.lacks_room(now, from, needed_bytes, free_bytes);
                }
                EngineEvent::Staged { from, term, meta } => {
                    self.step(now, Input::Staged { from, term, meta });
                }
                EngineEvent::Installed { meta, .. } => {
                    self.restored = true;
                    self.step(now, Input::Installed { meta });
                }
                EngineEvent::Shipped { to, complete } => {
                    if self.shipment_pauses.ended(now, to, complete) {
                        self.step(now, Input::Shipped { to, complete });
                    }
                }
                EngineEvent::Poisoned(fault) => self.fail(now, fault)?,
            }
        }
        Ok(())
    }

    /// A checkpoint may fail every second for hours, so not each failure is logged.
    fn warn_of_checkpoint(&mut self, now: Instant, cause: &Fault) {
        if now >= self.next_checkpoint_warning {
            self.next_checkpoint_warning = now + CHECKPOINT_WARNING_PAUSE;
            self.output.warnings.push(format!("no checkpoint could be made: {cause}"));
        }
    }

    /// Tells the core when the log cannot grow, and when it can again. Meanwhile the core refuses
    /// writes that need space. The core must know at once: the rest of the current segment is
    /// reserved for deletes, and fast writers fill it within a fraction of a second. A lack of room
    /// for the superblock counts, too, because no checkpoint can complete without it.
    fn observe_space(&mut self, now: Instant) {
        while let Some(event) = self.wal.take_event() {
            self.output.warnings.push(event.to_string());
        }
        let full = self.wal.is_full() || self.engine.waits_for_room();
        if full != self.full {
            self.full = full;
            self.continue_purge();
            self.step(now, Input::Space { full });
        }
    }

    /// Offers the durable checkpoint to a peer.
    fn ship(&mut self, now: Instant, to: MemberId, meta: &SnapshotMeta, term: Term) {
        self.shipment_pauses.begun(to);
        if self.node.is_etcd(to) {
            return self.ship_to_etcd(now, to, term);
        }
        if self.engine.ship(to, meta, term, &mut self.transfers)
            || self.engine.damage().places > 0 && !self.shipment_pauses.ended(now, to, false)
        {
            return;
        }
        self.known.push_back(Input::Shipped { to, complete: false });
    }

    /// Handles the effects of the core in their order.
    fn act(&mut self, now: Instant) -> Result<(), Fault> {
        let mut effects = std::mem::take(&mut self.core_output.effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Append(append) => {
                    append.entries.iter().for_each(|entry| self.senders.appended(entry));
                    self.wal.append(append, &mut self.ops);
                }
                // No further snapshot is requested while one arrives, because a second sender would
                // interrupt the first.
                Effect::Send { message: Message::Repair(Repair::AskState { .. }), .. }
                    if self.engine.is_receiving() => {}
                Effect::Send { to, mut message } => {
                    self.senders.withhold(to, &mut message);
                    self.order_disk();
                    self.output.orders.push(DriverOrder::Send { to, message });
                }
                Effect::Publish { events, tokens } => {
                    let snapshot = self.engine.publish();
                    let restored = std::mem::take(&mut self.restored);
                    let state = Publication { snapshot, events, tokens, restored };
                    self.output.publications.push(state);
                }
                Effect::Reply { id, result } => self.output.replies.push(Reply { id, result }),
                effect => self.housekeep(now, effect)?,
            }
        }
        self.core_output.effects = effects;
        self.order_disk();
        for (to, transfer) in self.transfers.drain(..) {
            self.output.orders.push(DriverOrder::Send { to, message: Message::Transfer(transfer) });
        }
        Ok(())
    }

    fn housekeep(&mut self, now: Instant, effect: Effect) -> Result<(), Fault> {
        match effect {
            Effect::Checkpoint { meta, reclaim } => {
                // Records the end of the log first. If the log and this record ended before the
                // checkpoint, recovery would mistake them for older copies.
                self.wal.witness(&mut self.ops);
                self.postponed = !self.engine.begin_checkpoint(meta, reclaim, &mut self.ops);
            }
            Effect::Purge { upto } => self.purge(upto),
            Effect::Fetch { number, from, below, bytes_max } => {
                let read = self.wal.locate(from, below, bytes_max);
                self.fetch(Asker::Core { number }, from..below, read);
            }
            Effect::Ship { to, meta, term } => self.ship(now, to, &meta, term),
            Effect::Install { meta, hard_state } => {
                self.finish_purge();
                self.wal.restart(meta, hard_state, &mut self.ops);
            }
            Effect::Replace { meta } => self.engine.replace_state(&meta, &mut self.ops),
            Effect::Discard { at } => self.engine.discard(at, &mut self.ops),
            Effect::DiscardState => self.discard_state(),
            Effect::Membership(membership) => {
                if membership.members.len() == 1
                    && let Err(error) = old_copy::lift(&*self.disk)
                {
                    let warning = format!("cannot check or remove snap/db/old-copy: {error}");
                    self.output.warnings.push(warning);
                }
                // A start with a damaged log reads from the checkpoint whether there are peers. So
                // a change to or from a single member needs a new checkpoint.
                let (saved, _) = self.engine.checkpoint();
                let was_alone = saved.voters == [self.member] && saved.learners.is_empty();
                if was_alone != membership.members.keys().eq([&self.member]) {
                    self.known.push_back(Input::CheckpointWanted);
                }
                let peers = KnownPeers::of(&membership, self.member, self.engine.birth());
                self.log_care.set_peers(peers, now);
                self.senders.set_membership(&membership);
                self.output.orders.push(DriverOrder::Membership(membership));
            }
            Effect::Halt(fault) => return Err(old_copy::mark(&*self.disk, fault)),
            Effect::Append(_)
            | Effect::Send { .. }
            | Effect::Publish { .. }
            | Effect::Reply { .. } => {
                unreachable!("handled by the caller")
            }
        }
        Ok(())
    }

    /// Emits the disk operations gathered so far. They must precede the messages that depend on them.
    fn order_disk(&mut self) {
        self.log_care.hold_back(&mut self.ops);
        let ops = self.ops.drain(..);
        self.output.orders.extend(ops.map(|(token, op)| DriverOrder::Disk(token, op)));
    }
}
