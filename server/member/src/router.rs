//! Distributes the results of the driver's turns to the edges of the member: states, answers and
//! the core's status.
//!
//! The first edge shares the driver's thread and gets everything at once. Each further edge has a
//! thread of its own and a mailbox, [`Mailbox`]. The router fills it turn by turn, and the edge's
//! thread empties it. All of this is synchronous: [`MailboxAccess`] shares the mailbox between the
//! threads and wakes its owner. The simulator runs the same router.
//!
//! Laws:
//!  1. An edge gets a state before any answer of the turn that published the state, and gets
//!     answers in the order in which the driver gave them. So the data that an answer refers to are
//!     read from the answer's own state, never from a later one, where they may be gone.
//!  2. All edges get a state, and a new term, at the same instant, and before any answer of that
//!     turn. The router first *stages* them in every mailbox, where no edge can take them. Then it
//!     releases them with one flag that all mailboxes share. So whatever one client has seen in an
//!     answer or an event, every other client can read, whichever thread serves it.
//!  3. A mailbox is bounded, however long its edge does not read it. Answers are bounded by the
//!     edge's own requests, states by the answers between them, and events and token changes by
//!     [`MailboxBounds`]. If events are left out, the edge reads them from the store. If token
//!     changes are left out, the edge forgets all tokens that it knew.
//!  4. An edge is woken at most once until it reads its mailbox. It is not woken for results that
//!     can wait, such as a state while nobody watches. Token changes cannot wait, because a token's
//!     time to live starts when the edge learns of the token. A state with other files cannot wait
//!     either, because the edge's old state keeps the old files on the disk.
//!
//! Worked example: a client of edge 1 puts a key, and nobody watches at edge 2. The turn that
//! applies the put stages the state in both mailboxes, and releases it. Then it adds the answer to
//! mailbox 1, and wakes edge 1. Edge 2 finds the state at its next request.

use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use holdfast_core::api::auth::TokenChange;
use holdfast_core::api::response::Event;
use holdfast_core::api::status::Status;
use holdfast_core::id::Revision;
use holdfast_core::node::fact::Fact;
use holdfast_core::time::Instant;

use crate::driver::{Publication, Reply};
use crate::edge::{Edge, EdgeConfig};

/// Number of unread states after which an edge is woken even without watchers. Until it reads them,
/// its old state pins memory that newer states no longer need.
const STATES_UNSEEN_MAX: usize = 64;

/// The bytes charged for each queued state besides its events, because it pins memory that newer
/// states no longer need.
const STATE_BYTES: usize = 4096;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MailboxBounds {
    /// Maximum bytes of events: as many as the edge keeps for its watchers.
    pub events_bytes_max: usize,
    /// Maximum number of token changes: as many as the edge keeps tokens.
    pub tokens_max: usize,
}

impl MailboxBounds {
    /// The bounds that match an edge's own.
    pub fn of(config: &EdgeConfig) -> MailboxBounds {
        let events_bytes_max = config.hub.log_bytes;
        MailboxBounds { events_bytes_max, tokens_max: config.auth.tokens_max }
    }
}

enum Item {
    /// A state with its events, shared by all edges.
    State(Arc<Publication>),
    /// A state without its events.
    Bare(Publication),
    Reply(Reply),
}

/// A result of the driver's current turn that stays hidden from the edge until all mailboxes have
/// it (law 2).
enum Staged {
    /// A state with its events, and their size in bytes.
    State(Arc<Publication>, usize),
    /// A state without its events, because nobody watches at the edge.
    Bare(Publication),
    /// Marks that a staged state reads from different files than the previous state.
    OtherFiles,
    Status(Status),
}

/// The content of a mailbox, taken out as a whole.
#[derive(Default)]
pub struct MailboxContent {
    items: Vec<Item>,
    status: Option<Status>,
    compacted: Option<Revision>,
}

impl MailboxContent {
    fn is_empty(&self) -> bool {
        self.items.is_empty() && self.status.is_none()
    }

    pub fn deliver(&mut self, now: Instant, edge: &mut Edge) {
        for item in self.items.drain(..) {
            match item {
                Item::State(publication) => edge.published(now, Arc::unwrap_or_clone(publication)),
                Item::Bare(publication) => edge.published(now, publication),
                Item::Reply(Reply { id, result }) => edge.replied(id, result),
            }
        }
        if let Some(status) = self.status.take() {
            let finished = self.compacted.take();
            let finished = finished.map(|revision| Fact::CompactionFinished { revision });
            edge.turned(status, finished.as_slice());
        }
    }
}

#[derive(Default)]
pub struct Mailbox {
    bounds: MailboxBounds,
    content: MailboxContent,
    staged: Vec<Staged>,
    /// Whether the router is still staging. All mailboxes of a member share this flag.
    is_staging: Arc<AtomicBool>,
    /// The bytes of the queued states with events, the number of token changes, and the number of
    /// states since the edge last read the mailbox.
    events_bytes: usize,
    tokens: usize,
    states: usize,
    told: Status,
    attentive: bool,
    /// `due`: the edge has something to do. `woken`: the edge was woken since it last read the mailbox.
    due: bool,
    woken: bool,
}

impl Mailbox {
    pub fn new(bounds: MailboxBounds) -> Mailbox {
        Mailbox { bounds, ..Mailbox::default() }
    }

    /// Moves the content to `into`, which must be empty and whose buffers are reused. Staged
    /// results stay until the router releases them.
    pub fn take(&mut self, into: &mut MailboxContent) {
        self.admit();
        std::mem::swap(&mut self.content, into);
        (self.events_bytes, self.tokens, self.states) = (0, 0, 0);
        (self.due, self.woken) = (false, false);
    }

    pub fn is_empty(&self) -> bool {
        self.content.is_empty() && self.staged.is_empty()
    }

    /// Called when the edge is about to wait. If `attentive`, a new state wakes it, too. Returns
    /// false if the mailbox already has something that would wake it.
    pub fn rest(&mut self, attentive: bool) -> bool {
        self.attentive = attentive;
        !(self.due || attentive && self.states > 0)
    }

    /// Whether to wake the edge: it has work, and was not woken yet (law 4).
    fn must_wake(&mut self) -> bool {
        let wake = self.due && !self.woken;
        self.woken |= wake;
        wake
    }

    fn stage(&mut self, publication: &Arc<Publication>, events_bytes: usize) {
        self.staged.push(match self.attentive {
            true => Staged::State(publication.clone(), events_bytes),
            false => Staged::Bare(bare(publication)),
        });
    }

    /// Moves staged results to the content, if the router has released them. Both threads call
    /// this, because an edge can get a request before the router has visited its mailbox again.
    fn admit(&mut self) {
        if self.staged.is_empty() || self.is_staging.load(Ordering::Acquire) {
            return;
        }
        let mut staged = std::mem::take(&mut self.staged);
        for result in staged.drain(..) {
            match result {
                Staged::State(publication, events_bytes) => self.publish(publication, events_bytes),
                Staged::Bare(state) => {
                    self.count(&state);
                    self.publish_bare(state);
                }
                Staged::OtherFiles => self.due = true,
                Staged::Status(status) => self.turned(status, None),
            }
        }
        self.staged = staged;
    }

    fn count(&mut self, state: &Publication) {
        self.states += 1;
        self.tokens += state.tokens.len();
        self.due |= self.attentive || !state.tokens.is_empty() || self.states >= STATES_UNSEEN_MAX;
        if state.restored {
            // A snapshot from another member makes the report of a finished compaction obsolete.
            self.content.compacted = None;
        }
    }

    /// Whether there are too many events, and whether there are too many token changes (law 3).
    fn excess(&self) -> (bool, bool) {
        (self.events_bytes > self.bounds.events_bytes_max, self.tokens > self.bounds.tokens_max)
    }

    fn publish(&mut self, publication: Arc<Publication>, events_bytes: usize) {
        self.count(&publication);
        self.events_bytes += events_bytes + STATE_BYTES;
        match self.excess() {
            (false, false) => self.content.items.push(Item::State(publication)),
            _ => self.publish_bare(bare(&publication)),
        }
    }

    fn publish_bare(&mut self, mut state: Publication) {
        let (many, lost) = self.excess();
        if many || lost {
            self.strip(lost);
        }
        if lost {
            // The edge forgets all tokens, as after installing a peer's snapshot. Users must log in
            // again, unless their tokens are in this last state.
            state.restored = true;
            if state.tokens.len() > self.bounds.tokens_max {
                state.tokens.clear();
            }
            self.tokens = state.tokens.len();
        }
        self.push_bare(state);
    }

    /// Removes the events, and the token changes too if they are `lost` (law 3).
    fn strip(&mut self, lost: bool) {
        self.events_bytes = 0;
        for item in std::mem::take(&mut self.content.items) {
            let mut state = match item {
                Item::State(publication) => bare(&publication),
                Item::Bare(publication) => publication,
                Item::Reply(_) => {
                    self.content.items.push(item);
                    continue;
                }
            };
            if lost {
                state.tokens.clear();
            }
            self.push_bare(state);
        }
    }

    /// Adds a state without events. It replaces the previous such state, unless an answer is queued
    /// between them. The edge's watchers detect that events are missing.
    fn push_bare(&mut self, state: Publication) {
        let Some(Item::Bare(last)) = self.content.items.last_mut() else {
            return self.content.items.push(Item::Bare(state));
        };
        if state.restored {
            last.tokens.clear();
        }
        last.restored |= state.restored;
        last.tokens.extend(state.tokens);
        last.snapshot = state.snapshot;
    }

    fn reply(&mut self, replies: &mut Vec<Reply>) {
        self.due |= !replies.is_empty();
        self.content.items.extend(replies.drain(..).map(Item::Reply));
    }

    fn turned(&mut self, status: Status, compacted: Option<Revision>) {
        let told = std::mem::replace(&mut self.told, status);
        let urgent =
            |it: Status| (it.term, it.leader, it.role, it.fence, it.offers_rescue, it.withdrawal);
        let news = urgent(told) != urgent(status);
        // Wakes the edge when a checkpoint ends, because writes may be waiting for that.
        let has_saved = self.attentive && told.saving && told.unsaved_bytes > status.unsaved_bytes;
        self.due |= news || has_saved || compacted.is_some();
        self.content.status = Some(status);
        self.content.compacted = compacted.or(self.content.compacted);
    }
}

fn bare(publication: &Publication) -> Publication {
    let Publication { snapshot, tokens, restored, .. } = publication;
    let (snapshot, tokens): (_, Vec<TokenChange>) = (snapshot.clone(), tokens.clone());
    Publication { snapshot, events: Vec::new(), tokens, restored: *restored }
}

pub trait MailboxAccess {
    /// Gives `fill` exclusive access to the mailbox. If `fill` returns true, wakes the owner
    /// afterwards.
    fn fill(&self, fill: &mut dyn FnMut(&mut Mailbox) -> bool);

    /// Whether the edge has not started yet, and so needs no results. This changes only between turns.
    fn is_dormant(&self) -> bool {
        false
    }
}

/// A mailbox that two threads share.
///
/// Poisoned locks are ignored. A panic in a thread that holds the lock ends the process, and no
/// mailbox is left half filled until then.
pub struct SharedMailbox {
    mailbox: Mutex<Mailbox>,
    /// Whether the mailbox has anything, staged or not. An edge checks this flag for each request
    /// without taking the lock.
    is_filled: AtomicBool,
}

impl SharedMailbox {
    pub fn new(bounds: MailboxBounds) -> SharedMailbox {
        SharedMailbox { mailbox: Mutex::new(Mailbox::new(bounds)), is_filled: false.into() }
    }

    pub fn with<T>(&self, change: impl FnOnce(&mut Mailbox) -> T) -> T {
        let mut mailbox = self.mailbox.lock().unwrap_or_else(PoisonError::into_inner);
        let result = change(&mut mailbox);
        self.is_filled.store(!mailbox.is_empty(), Ordering::Release);
        result
    }

    /// Moves the content to `into`, like [`Mailbox::take`]. Returns whether there was any.
    pub fn take(&self, into: &mut MailboxContent) -> bool {
        if !self.is_filled.load(Ordering::Acquire) {
            return false;
        }
        self.with(|mailbox| mailbox.take(into));
        !into.is_empty()
    }
}

/// Distributes the results of each turn to the edges. In each turn, call `published` for each new
/// state (two if a checkpoint has become durable), then `replied` for each answer, then `turned`.
/// The first edge must send nothing to its clients before `turned` has returned.
pub struct Router {
    further: Vec<Further>,
    /// Set from the first staged result of a turn until all mailboxes have all of them.
    is_staging: Arc<AtomicBool>,
    /// The status at the end of the current turn if already known, otherwise that of the last turn.
    status: Status,
    /// The last status that was staged, and the status after the last turn.
    staged: Status,
    told: Status,
}

struct Further {
    mailbox: Rc<dyn MailboxAccess>,
    replies: Vec<Reply>,
}

impl Router {
    /// A router for a member whose further edges, from number 1 on, have these mailboxes.
    pub fn new(mailboxes: Vec<Rc<dyn MailboxAccess>>) -> Router {
        let is_staging = Arc::new(AtomicBool::new(false));
        let further = mailboxes.into_iter().map(|mailbox| {
            mailbox.fill(&mut |mailbox| {
                mailbox.is_staging = is_staging.clone();
                false
            });
            Further { mailbox, replies: Vec::new() }
        });
        let (further, status) = (further.collect(), Status::default());
        Router { further, is_staging, status, staged: status, told: status }
    }

    /// Announces the status that [`Router::turned`] will get. The router then stages it together
    /// with the turn's state, which saves one lock of each mailbox.
    pub fn begin_turn(&mut self, status: Status) {
        self.status = status;
    }

    /// Distributes a new state. `first` is the edge on the driver's thread.
    pub fn published(&mut self, now: Instant, publication: Publication, first: &mut Edge) {
        if self.further.iter().all(|edge| edge.mailbox.is_dormant()) {
            return first.published(now, publication);
        }
        let has_other_files = !publication.snapshot.has_files_of(first.snapshot());
        let events_bytes = publication.events.iter().map(Event::size).sum();
        let publication = Arc::new(publication);
        self.stage(|mailbox| {
            mailbox.stage(&publication, events_bytes);
            mailbox.staged.extend(has_other_files.then_some(Staged::OtherFiles));
        });
        first.published(now, Arc::unwrap_or_clone(publication));
    }

    pub fn replied(&mut self, reply: Reply, first: &mut Edge) {
        match reply.id.edge() {
            0 => first.replied(reply.id, reply.result),
            // Drops the answer if no edge has this number.
            edge => {
                if let Some(further) = self.further.get_mut(edge - 1) {
                    further.replies.push(reply);
                }
            }
        }
    }

    /// Ends the driver's turn.
    pub fn turned(&mut self, status: Status, facts: &[Fact], first: &mut Edge) {
        first.turned(status, facts);
        let compacted = facts.iter().rev().find_map(|fact| match fact {
            Fact::CompactionFinished { revision } => Some(*revision),
            _ => None,
        });
        self.status = status;
        if seen_by_clients(status) != seen_by_clients(self.staged) {
            self.stage(|_| {});
        }
        // `Relaxed` is enough, because only this thread writes the flag.
        let has_staged = self.is_staging.load(Ordering::Relaxed);
        if has_staged {
            self.is_staging.store(false, Ordering::Release);
        }
        let news = std::mem::replace(&mut self.told, status) != status || compacted.is_some();
        for Further { mailbox, replies } in &mut self.further {
            if (news || has_staged || !replies.is_empty()) && !mailbox.is_dormant() {
                mailbox.fill(&mut |mailbox| {
                    mailbox.admit();
                    mailbox.reply(replies);
                    mailbox.turned(status, compacted);
                    mailbox.must_wake()
                });
            }
        }
    }

    /// Stages the results of `add`, and then the status, in every mailbox. No edge is woken yet.
    fn stage(&mut self, add: impl Fn(&mut Mailbox)) {
        // `Relaxed` is enough: the mailbox's lock publishes this flag to an edge that finds staged
        // results.
        self.is_staging.store(true, Ordering::Relaxed);
        self.staged = self.status;
        for mailbox in self.further.iter().map(|edge| &edge.mailbox).filter(|it| !it.is_dormant()) {
            mailbox.fill(&mut |mailbox| {
                add(mailbox);
                mailbox.staged.push(Staged::Status(self.status));
                false
            });
        }
    }
}

/// The parts of a status that response headers and the call Status show.
fn seen_by_clients(status: Status) -> impl PartialEq {
    (status.term, status.leader, status.role, status.commit, status.announced, status.applied)
}

/// The edge that gets a new connection: the one with the fewest connections. The lowest number wins a tie.
pub fn least_loaded(connections: impl IntoIterator<Item = usize>) -> usize {
    let edges = connections.into_iter().enumerate();
    edges.min_by_key(|(_, connections)| *connections).map_or(0, |(edge, _)| edge)
}

#[cfg(test)]
mod tests;
