//! Runs the edges of a member.
//!
//! The first edge runs together with the driver. The other edges get the driver's results through
//! the shipped router and run later, as if they had their own threads.
//!
//! Threads share only the mailboxes, so a scheduler can change only the order of mailbox accesses. In some
//! turns of the driver, the other edges run between any two accesses of the router ([`Interleaving`]). In
//! some turns of an edge, the driver runs after the edge has checked its mailbox and before it sleeps.
//!
//! [`super::endpoint`] contains the edge itself.
//!
//! Worked example: in its turn, the driver answers a request of edge 1, and wakes this edge. 800 µs
//! later edge 1 has a turn. It finds the answer in its mailbox, and the published states of three
//! more turns.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use holdfast_core::id::{Index, Term};
use holdfast_core::store::View;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_member::driver::{Driver, DriverInput};
use holdfast_member::edge::Edge;
use holdfast_member::router::{
    Mailbox, MailboxAccess, MailboxBounds, MailboxContent, Router, SharedMailbox, least_loaded,
};
use holdfast_storage::disk::FileName;

use super::Cluster;
use super::endpoint::Endpoint;
use super::slot::{Slot, panic_message};
use crate::context::Context;
use crate::hardware::clock::{Clock, Moment};
use crate::laws::{Requests, Seen};

/// The percentage of turns that are interleaved with the steps of other threads.
const INTERLEAVED: u64 = 20;

/// The shortest time between two turns of an edge.
const TURN: Duration = Duration::from_micros(20);

/// The longest time for which an edge is delayed just before it goes to sleep.
const PREEMPTION: Duration = Duration::from_micros(200);

/// The mailbox of an edge that is not on the driver's thread.
pub(crate) struct SimMailbox {
    shared: SharedMailbox,
    rung: Cell<bool>,
}

impl SimMailbox {
    pub(crate) fn new(bounds: MailboxBounds) -> Rc<SimMailbox> {
        Rc::new(SimMailbox { shared: SharedMailbox::new(bounds), rung: Cell::new(false) })
    }

    /// Delivers the content of the mailbox to the edge. Returns whether there was any.
    pub(crate) fn take_up(&self, now: Instant, edge: &mut Edge) -> bool {
        let mut taken = MailboxContent::default();
        let has_taken = self.shared.take(&mut taken);
        taken.deliver(now, edge);
        has_taken
    }
}

/// The router's access to a mailbox. The other edges may run just before and after each access.
struct Access {
    mailbox: Rc<SimMailbox>,
    interleaving: Rc<RefCell<Option<Interleaving>>>,
}

impl MailboxAccess for Access {
    fn fill(&self, fill: &mut dyn FnMut(&mut Mailbox) -> bool) {
        let run_others = || self.interleaving.borrow_mut().iter_mut().for_each(Interleaving::run);
        run_others();
        let wakes = self.mailbox.shared.with(fill);
        run_others();
        if wakes {
            self.mailbox.rung.set(true);
        }
    }
}

/// The edges that are not on the driver's thread, while they run between the steps of the router.
struct Interleaving {
    further: Vec<Further>,
    rng: Rng,
    now: Instant,
    /// The state that an edge would have served at each mailbox check, in order of time.
    looks: Vec<Look>,
}

/// The applied index and the term with which an edge would answer a request now.
struct Look {
    edge: usize,
    applied: Index,
    term: Term,
}

impl Look {
    fn at(place: usize, edge: &Edge) -> Look {
        let applied = edge.snapshot().mark().applied.index;
        Look { edge: place, applied, term: edge.status().term }
    }
}

impl Interleaving {
    /// Lets a few random edges check their mailboxes, as they do before they handle a request.
    fn run(&mut self) {
        for _ in 0..self.rng.below(3) {
            let place = self.rng.below(self.further.len() as u64) as usize;
            let further = &mut self.further[place];
            further.rest();
            further.mailbox.rung.set(false);
            let (has_taken, attentive) = further.endpoint.with_edge(|edge| {
                let has_taken = further.mailbox.take_up(self.now, edge);
                self.looks.push(Look::at(place + 1, edge));
                (has_taken, edge.is_attentive())
            });
            // An edge that has found nothing sleeps again, and depends on being woken.
            further.is_busy |= has_taken;
            further.resting = Some(attentive);
        }
    }
}

/// An edge that is not on the driver's thread.
pub(crate) struct Further {
    pub endpoint: Endpoint,
    pub mailbox: Rc<SimMailbox>,
    /// The edge's requests, queued until the driver's next turn.
    offered: Vec<DriverInput>,
    /// The time of its next turn.
    due: Moment,
    /// Whether it has found work that needs another turn.
    is_busy: bool,
    /// `Some` until the edge tells its mailbox that it sleeps: whether each new state must wake it.
    resting: Option<bool>,
}

impl Further {
    /// Takes the driver's results from the mailbox, and the new requests of the edge's clients.
    fn begin_turn(&mut self, now: Instant, requests: &mut Requests) {
        self.endpoint.with_edge(|edge| self.mailbox.take_up(now, edge));
        self.endpoint.collect(now, &mut self.offered, requests);
    }

    /// Decides when the edge needs its next turn.
    fn end_turn(&mut self, clock: &Clock, now: Moment) {
        self.resting = Some(self.endpoint.with_edge(|edge| edge.is_attentive()));
        self.is_busy = self.endpoint.is_woken() || !self.offered.is_empty();
        self.due = clock.when(self.endpoint.deadline()).max(now.after(TURN));
    }

    /// Tells the mailbox that the edge goes to sleep, if it has not done so yet. This is the last
    /// step of the edge's turn.
    fn rest(&mut self) {
        if let Some(attentive) = self.resting.take() {
            self.is_busy |= !self.mailbox.shared.with(|mailbox| mailbox.rest(attentive));
        }
    }
}

pub(crate) struct Edges {
    pub first: Endpoint,
    further: Vec<Further>,
    /// Holds the edges of other threads while the router works in an interleaved turn.
    interleaving: Rc<RefCell<Option<Interleaving>>>,
    rng: Rng,
    /// Whether the driver's turn has saved a checkpoint, or published a peer's snapshot.
    pub has_checkpoint: bool,
}

impl Edges {
    pub(crate) fn new(
        first: Endpoint,
        further: Vec<(Endpoint, Rc<SimMailbox>)>,
        rng: Rng,
    ) -> Edges {
        let further = further.into_iter().map(|(endpoint, mailbox)| {
            let (offered, due) = (Vec::new(), Moment::NEVER);
            Further { endpoint, mailbox, offered, due, is_busy: false, resting: None }
        });
        Edges {
            first,
            further: further.collect(),
            interleaving: Rc::default(),
            rng,
            has_checkpoint: false,
        }
    }

    pub(crate) fn new_router(&self) -> Router {
        let accesses = self.further.iter().map(|further| -> Rc<dyn MailboxAccess> {
            let (mailbox, interleaving) = (further.mailbox.clone(), self.interleaving.clone());
            Rc::new(Access { mailbox, interleaving })
        });
        Router::new(accesses.collect())
    }

    /// Decides whether the other edges run between the router's steps, until
    /// [`Edges::end_routing`].
    pub(crate) fn begin_routing(&mut self, now: Instant) {
        if !self.further.is_empty() && self.rng.chance(INTERLEAVED) {
            let (further, rng) = (std::mem::take(&mut self.further), Rng::new(self.rng.next()));
            self.interleaving.replace(Some(Interleaving { further, rng, now, looks: Vec::new() }));
        }
    }

    /// The index of the edge that handles the request or stream with the number `n`.
    pub(crate) fn place_of(&self, n: usize) -> usize {
        n % (1 + self.further.len())
    }

    /// The edge that gets a new connection.
    pub(crate) fn place_of_connection(&self) -> usize {
        least_loaded(self.endpoints().map(|(_, endpoint)| match endpoint {
            Endpoint::Grpc(server) => server.held().2,
            Endpoint::Direct(_) => 0,
        }))
    }

    pub(crate) fn endpoint(&mut self, place: usize) -> &mut Endpoint {
        match place.checked_sub(1) {
            None => &mut self.first,
            Some(further) => &mut self.further[further].endpoint,
        }
    }

    pub(crate) fn endpoints(&self) -> impl Iterator<Item = (usize, &Endpoint)> {
        let further = self.further.iter().map(|further| &further.endpoint);
        std::iter::once(&self.first).chain(further).enumerate()
    }

    pub(crate) fn endpoints_mut(&mut self) -> impl Iterator<Item = (usize, &mut Endpoint)> {
        let further = self.further.iter_mut().map(|further| &mut further.endpoint);
        std::iter::once(&mut self.first).chain(further).enumerate()
    }

    /// Moves the requests of the other edges to the driver's inbox.
    pub(crate) fn collect_offered(&mut self, inbox: &mut Vec<DriverInput>) {
        self.further.iter_mut().for_each(|further| inbox.append(&mut further.offered));
    }

    pub(crate) fn has_offered(&self) -> bool {
        self.further.iter().any(|further| !further.offered.is_empty())
    }

    /// The earliest time at which an edge on another thread has something to do.
    pub(crate) fn next_due(&self, now: Moment) -> Moment {
        let due = |further: &Further| match further.resting {
            Some(_) => further.due.min(now.after(PREEMPTION)),
            None => further.due,
        };
        self.further.iter().map(due).min().unwrap_or(Moment::NEVER)
    }

    /// Ends the router's work, and shows the checkers what the edges would have served meanwhile.
    pub(crate) fn end_routing(&mut self, member: usize, cx: &mut Context) {
        let Some(Interleaving { further, mut looks, .. }) = self.interleaving.take() else {
            return;
        };
        self.further = further;
        if !looks.is_empty() {
            looks.push(self.first.with_edge(|edge| Look::at(0, edge)));
        }
        for Look { edge, applied, term } in looks {
            cx.see(&Seen::EdgeLooked { member, edge, applied, term });
        }
    }

    /// Runs the turns of the other edges that are due. `deliver` sends the answers of an edge.
    pub(crate) fn run_further(
        &mut self,
        slot: &mut Slot,
        now: Instant,
        cx: &mut Context,
        deliver: &mut dyn FnMut(&Slot, &mut Endpoint, &mut Context),
    ) {
        for (place, further) in self.further.iter_mut().enumerate() {
            further.rest();
            if further.mailbox.rung.take() | std::mem::take(&mut further.is_busy) {
                let due = cx.now().after(Duration::from_nanos(slot.edge_delay(&cx.config)));
                further.due = further.due.min(due);
            }
            if further.due > cx.now() {
                continue;
            }
            let ran = catch_unwind(AssertUnwindSafe(|| {
                further.begin_turn(now, cx.verifier.requests_mut());
                deliver(slot, &mut further.endpoint, cx);
                further.end_turn(&slot.clock, cx.now());
            }));
            if let Err(panic) = ran {
                let (edge, member, what) = (place + 1, slot.number, panic_message(&*panic));
                cx.broke("P0", format!("edge {edge} of member {member} panics: {what}"));
            }
            // Sometimes the edge is preempted before it sleeps, so the driver runs first.
            if !self.rng.chance(INTERLEAVED) {
                further.rest();
            }
            if std::mem::take(&mut further.is_busy) {
                further.due = cx.now().after(TURN);
            }
        }
    }

    /// After a new checkpoint, shows the checkers which files the other edges keep, and when they
    /// will run next.
    pub(crate) fn show_files(&mut self, member: usize, driver: &Driver, cx: &mut Context) {
        if !std::mem::take(&mut self.has_checkpoint) {
            return;
        }
        let newest = driver.engine().snapshot();
        let used: Vec<FileName> = newest.value_files().cloned().collect();
        for (place, Further { endpoint, due, .. }) in self.further.iter_mut().enumerate() {
            let kept: Vec<FileName> =
                endpoint.with_edge(|edge| edge.snapshot().value_files().cloned().collect());
            let (edge, until) = (place + 1, *due);
            cx.see(&Seen::EdgeWaits { member, edge, until, kept: &kept, used: &used });
        }
    }
}

impl Cluster {
    /// Schedules a turn for an edge that has received something.
    pub(crate) fn wake_edge(&mut self, member: usize, place: usize, cx: &mut Context) {
        if place == 0 {
            return self.wake_soon(member, cx);
        }
        let delay = Duration::from_nanos(5_000 + self.members[member].edge_delay(&cx.config));
        let due = cx.now().after(delay);
        if let Some(process) = &mut self.members[member].process {
            let further = &mut process.edges.further[place - 1];
            further.due = further.due.min(due);
            let due = further.due;
            self.wake(member, due, cx);
        }
    }

    /// Schedules turns for the edges that have woken tasks.
    pub(crate) fn wake_ready_edges(&mut self, member: usize, cx: &mut Context) {
        let Some(process) = &self.members[member].process else { return };
        let woken = process.edges.endpoints().filter(|(_, endpoint)| endpoint.is_woken());
        for place in woken.map(|(place, _)| place).collect::<Vec<_>>() {
            self.wake_edge(member, place, cx);
        }
    }
}
