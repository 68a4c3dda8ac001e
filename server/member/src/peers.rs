//! The connections to the other members. Each member dials every other one, and sends on the
//! connection that it has dialled. So two members have two connections, one for each direction.
//! If only one of the two can dial, its connection carries both directions (`peers/dialler.rs`).
//!
//! Messages may be lost, but are never reordered within a connection. They are dropped if the queue
//! is full, the peer is not connected, or the connection breaks. Raft repeats the important ones.
//! Each end that sends messages also sends a ping once a second. Each end closes a connection if the
//! other one is silent. Otherwise a connection that has died without a reset would be written to
//! for as long as the system retransmits.
//!
//! The set of peers changes while the member runs ([`Peers::update`]). A peer that this member's
//! state does not list yet is accepted, too, and is dialled at the URLs that it names: after a long
//! absence, all peers may be new. A peer that was removed, has lost its data or has another history
//! is refused, and is told the reason. The core learns of every handshake and every refusal, and
//! decides whether this member must stop.
//!
//! The limits in this file are constants, so the simulator does not vary them.

mod callers;
mod clones;
mod dialler;
mod http_requests;
mod log;
mod pulse;
mod registry;
mod secure;
mod strangers;
mod talk;
mod tally;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_core::api::response::Member;
use holdfast_core::fencing::admission::Admission;
use holdfast_core::fencing::newcomer::Claim;
use holdfast_core::id::{Incarnation, MemberId};
use holdfast_core::message::{Message, PeerHello, Route, Transfer};
use holdfast_core::node::input::Input;
use holdfast_core::time::Instant;
use holdfast_net::peer::{Link, LinkEvent, LocalPeer, Refusal, Role};
use holdfast_net::runtime::Runtime;
use holdfast_tls::Credentials;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tracing::info;

use crate::driver::DriverInput;
use crate::identity::Hex;
use crate::takeover::EtcdLinks;
use crate::telemetry::notation::took;
use crate::telemetry::observer::Observer;
use callers::{Call, Caller};
use clones::Clones;
pub use http_requests::{Duplex, PeerHttpHandler};
pub use log::log_activity;
use pulse::Pulse;
use secure::Security;
use strangers::Strangers;
pub use tally::{PeerTally, Shipments};

/// Maximum number of bytes in the queue for one peer. Further messages are dropped.
const QUEUE_BYTES_MAX: usize = 64 << 20;

const RETRY: Duration = Duration::from_millis(100);

/// A connection is dead if its other end has been silent for this long (etcd: 5 s without a byte).
/// Also the longest time for a handshake, and for a write without progress.
const SILENCE: Duration = Duration::from_secs(5);

/// Maximum number of accepted connections whose other end has not identified itself. It must do so
/// within [`SILENCE`].
const STRANGERS_MAX: usize = 64;

/// Maximum number of accepted connections per member. A broken connection may stay open beside newer ones.
const ACCEPTED_EACH: usize = 8;

/// Maximum number of bytes in one write to a peer. The write may be partial.
const WRITE_BYTES: usize = 256 << 10;

const ONE_TOO_MANY: &str = "one connection too many was closed";

const FELL_SILENT: &str = "no sign of life for 5 s; the connection is given up";

/// Maximum number of bytes in one read from a peer.
const READ_BYTES: usize = 256 << 10;

/// One peer: its message queue, its addresses and its counters.
#[derive(Default)]
struct Queue {
    messages: RefCell<Vec<Message>>,
    bytes: Cell<usize>,
    connected: Cell<bool>,
    /// Whether the peer has answered a ping on the present connection.
    is_active: Cell<bool>,
    /// Whether a message was dropped since the queue was last empty.
    has_overflowed: Cell<bool>,
    /// When to log next that the peer is unreachable. `None` before the first failure.
    next_unhealthy: Cell<Option<Instant>>,
    ring: Notify,
    places: RefCell<Places>,
    clones: RefCell<Clones>,
    gone: Cell<bool>,
    /// The open connections that the peer has dialled, the oldest first.
    callers: RefCell<Vec<Rc<Caller>>>,
    /// Whether the peer sends over the connection that this member has dialled.
    is_shared: Cell<bool>,
    /// The route that was last reported to the core.
    route: Cell<Route>,
    /// The incarnation of the peer's process to which this member last sent messages.
    last_run: Cell<Option<Incarnation>>,
    /// Notified when the peer has dialled, which shows that it is running.
    has_dialled: Notify,
    tally: PeerTally,
}

/// The addresses of a peer, as `host:port`, prefixed with `https://` for TLS. Those in the replicated
/// state may be outdated, mistyped by an operator, or not working yet, so other sources count, too.
#[derive(Default)]
struct Places {
    /// The addresses in the replicated state.
    listed: Vec<String>,
    /// The addresses named by the peer, or by the members that this member asked before its first start.
    told: Vec<String>,
    /// The address that has worked last.
    reached: Option<String>,
}

impl Places {
    /// All addresses in the order in which they are tried, without duplicates.
    fn all(&self) -> Vec<String> {
        let mut all: Vec<String> = Vec::new();
        for place in self.listed.iter().chain(&self.told).chain(&self.reached) {
            if !all.contains(place) {
                all.push(place.clone());
            }
        }
        all
    }
}

pub struct Peers {
    local: RefCell<LocalPeer>,
    queues: RefCell<BTreeMap<MemberId, Rc<Queue>>>,
    admission: RefCell<Admission>,
    /// The members that the cluster began with, for members that join.
    genesis: RefCell<Vec<Member>>,
    inbox: RefCell<Vec<DriverInput>>,
    /// Requests of processes without data to replace a member. They wait here for the next turn.
    claims: RefCell<Vec<Claim>>,
    /// Number of accepted connections of members.
    accepted: Cell<usize>,
    strangers: Strangers,
    http_requests: OnceCell<Box<dyn PeerHttpHandler>>,
    etcd: OnceCell<Rc<dyn EtcdLinks>>,
    wake: Rc<dyn Fn()>,
    /// The certificates and keys for `https` URLs.
    credentials: OnceCell<Arc<Credentials>>,
    observer: Rc<dyn Observer>,
    /// The last warnings about each peer.
    complained: RefCell<BTreeMap<MemberId, Vec<String>>>,
    /// The rate limit for warnings about accepted connections has spent its budget up to this time.
    next_complaint: Cell<Instant>,
    /// All messages are lost while this number is not zero. Only the owner of a test cluster raises it.
    isolations: OnceCell<Arc<AtomicUsize>>,
}

impl Peers {
    /// Starts without peers: [`Peers::update`] adds them. `wake` is called when an event waits in
    /// the inbox. The observer gets a warning when a connection is refused or damaged.
    pub fn new(
        local: LocalPeer,
        genesis: Vec<Member>,
        wake: Rc<dyn Fn()>,
        observer: Rc<dyn Observer>,
    ) -> Rc<Peers> {
        Rc::new(Peers {
            admission: RefCell::new(Admission::new(local.member, local.hello.birth)),
            local: RefCell::new(local),
            queues: RefCell::default(),
            genesis: genesis.into(),
            inbox: RefCell::new(Vec::new()),
            claims: RefCell::default(),
            accepted: Cell::new(0),
            strangers: Strangers::new(STRANGERS_MAX),
            http_requests: OnceCell::new(),
            etcd: OnceCell::new(),
            wake,
            credentials: OnceCell::new(),
            observer,
            complained: RefCell::new(BTreeMap::new()),
            next_complaint: Cell::new(Instant(0)),
            isolations: OnceCell::new(),
        })
    }

    /// Changes the introduction that this member sends on new connections.
    pub(crate) fn set_hello(&self, hello: PeerHello) {
        self.local.borrow_mut().hello = hello;
    }

    /// Lowers the limit for accepted connections whose other end has not identified itself.
    pub fn limit_strangers(&self, max: usize) {
        self.strangers.max.set(max.min(STRANGERS_MAX));
    }

    /// Drops all messages to and from the peers while `isolations` is not zero.
    pub fn isolate_while(&self, isolations: Arc<AtomicUsize>) {
        self.isolations.get_or_init(|| isolations);
    }

    fn is_isolated(&self) -> bool {
        self.isolations.get().is_some_and(|count| count.load(Ordering::Relaxed) > 0)
    }

    /// Whether `more` further connections would reach the limit for unidentified ones.
    pub(crate) fn is_crowded(&self, more: usize) -> bool {
        self.strangers.get() + more >= self.strangers.max.get()
    }

    /// Queues a message. Drops it if the peer is unknown or not connected, or if its queue is full.
    pub fn send(&self, to: MemberId, message: Message) {
        if let Some(links) = self.etcd_for(to) {
            return links.send(to, message);
        }
        let queues = self.queues.borrow();
        let Some(queue) = queues.get(&to) else { return };
        let bytes = weight(&message);
        if !queue.connected.get() || self.is_isolated() {
            return queue.tally.sent_failures.add(1);
        }
        if queue.bytes.get() + bytes > QUEUE_BYTES_MAX {
            self.log_overflow(to, queue);
            return queue.tally.sent_failures.add(1);
        }
        queue.bytes.set(queue.bytes.get() + bytes);
        queue.messages.borrow_mut().push(message);
        queue.ring.notify_one();
    }

    pub fn collect(&self, inbox: &mut Vec<DriverInput>) {
        inbox.append(&mut self.inbox.borrow_mut());
    }

    pub fn connected(&self) -> usize {
        self.queues.borrow().keys().filter(|peer| self.is_connected(**peer)).count()
    }

    pub fn is_connected(&self, peer: MemberId) -> bool {
        self.queues.borrow().get(&peer).is_some_and(|queue| queue.connected.get())
            || self.etcd().is_some_and(|links| links.is_connected(peer))
    }

    /// Visits the counters of all peers, with the peer's id and whether it is connected.
    pub fn tallies(&self, visit: &mut dyn FnMut(MemberId, &PeerTally, bool)) {
        for (peer, queue) in &*self.queues.borrow() {
            visit(*peer, &queue.tally, self.is_connected(*peer));
        }
    }

    /// Counts a message that this member sends to a peer about a snapshot, in either direction. If
    /// the message confirms that a snapshot is complete here, logs that.
    pub(crate) fn count_sent_transfer(&self, now: Instant, to: MemberId, transfer: &Transfer) {
        if let Some(queue) = self.queues.borrow().get(&to)
            && let Some(shipped) = queue.tally.told(now, transfer)
        {
            info!(
                "remote-snapshot-sender-id" = %Hex(to.0),
                "incoming-snapshot-index" = shipped.index.0,
                "incoming-snapshot-size-bytes" = shipped.bytes,
                "download-took" = %took(shipped.took),
                "received and saved database snapshot"
            );
        }
    }

    /// Marks the peer as connected, so that messages for it are queued, and tells the driver.
    fn connect_to(&self, peer: MemberId, queue: &Queue, hello: PeerHello) {
        self.admission.borrow_mut().set_reached(peer, Some(hello.incarnation));
        queue.connected.set(true);
        queue.last_run.set(Some(hello.incarnation));
        self.tell(Input::Connected { peer, hello });
        self.report_route(peer, queue);
    }

    /// Cleans up when the connection that carries this member's messages has ended. Returns whether
    /// it was open.
    fn hang_up(&self, peer: MemberId, queue: &Queue) -> bool {
        if !queue.connected.replace(false) {
            return false;
        }
        let dropped = queue.messages.borrow_mut().drain(..).count();
        queue.tally.sent_failures.add(dropped as u64);
        queue.tally.lost.add(1);
        queue.bytes.set(0);
        queue.is_shared.set(false);
        self.set_active(peer, queue, false);
        self.admission.borrow_mut().set_reached(peer, None);
        self.tell(Input::Disconnected { peer });
        self.report_route(peer, queue);
        true
    }

    /// Tells the core if the route of a peer's messages has changed.
    fn report_route(&self, peer: MemberId, queue: &Queue) {
        let route = match (queue.connected.get(), queue.has_callers()) {
            _ if queue.is_shared.get() => Route::Shared,
            (true, false) => Route::OnlyOut,
            (false, true) => Route::OnlyIn,
            _ => Route::Usual,
        };
        if queue.route.replace(route) != route {
            self.tell(Input::Routed { peer, route });
        }
    }

    /// Serves a connection that the other end has dialled, until it breaks or falls silent.
    pub(crate) async fn listen_to<R: Runtime>(
        self: &Rc<Peers>,
        runtime: &R,
        stream: impl AsyncRead + AsyncWrite + Unpin,
    ) {
        self.serve(runtime, stream, Security::Plain).await;
    }

    async fn serve<R: Runtime>(
        self: &Rc<Peers>,
        runtime: &R,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        security: Security,
    ) {
        let (stranger, mut _permit) = (self.strangers.enter(), None);
        // The peer, once the other end has identified itself.
        let mut known: Option<Call<'_>> = None;
        let mut link = self.link(Role::Acceptor, None);
        let (mut events, mut pulse) = (Vec::new(), Pulse::default());
        let (mut buffer, mut heard, mut is_first) = (vec![0; READ_BYTES], true, true);
        let mut tick = pin!(runtime.sleep(SILENCE));
        loop {
            let read = tokio::select! {
                biased;
                read = stream.read(&mut buffer) => read,
                () = stranger.displaced(), if known.is_none() => {
                    return self.complain_limited(runtime, None, ONE_TOO_MANY);
                }
                call = Call::chosen(known.as_ref()) => return call.talk(runtime, link, stream).await,
                () = &mut tick => {
                    if !std::mem::take(&mut heard) || known.is_none() {
                        known.iter().for_each(|call| call.queue.tally.received_failures.add(1));
                        return self.fell_silent(runtime, &link, is_first);
                    }
                    tick.set(runtime.sleep(SILENCE));
                    continue;
                }
            };
            let Ok(read @ 1..) = read else { return };
            if std::mem::take(&mut is_first) && self.is_http(&buffer[..read]) {
                return self.serve_http(runtime, &mut stream, &buffer[..read], &stranger).await;
            }
            heard = true;
            link.receive(&buffer[..read], &mut events);
            pulse.note_read(runtime.now(), &mut link, &events, self);
            let mut closed = self.heard_from(runtime, &mut link, &mut events, security);
            if known.is_none()
                && let Some(peer) = link.peer()
            {
                stranger.leave();
                // Members have a separate limit, so that unidentified connections cannot use it up.
                match Permit::take(&self.accepted, ACCEPTED_EACH * self.queues.borrow().len()) {
                    Some(of_member) => _permit = Some(of_member),
                    None => {
                        self.complain_limited(runtime, link.met(), ONE_TOO_MANY);
                        closed = true;
                    }
                }
                // A refused connection is not registered, because that would trigger a dial. Two
                // members that refuse each other would then redial without a pause.
                known = (!closed).then(|| Call::new(self, peer, &link, security));
            }
            let output = link.take_output();
            if let Some(call) = &known {
                call.note_traffic(runtime.now(), read, output.len());
            }
            if write(runtime, &mut stream, &output).await.is_err() {
                return;
            }
            if closed {
                // Gives the other end time to read the reason before the connection closes.
                drop(within(runtime, stream.shutdown()).await);
                return;
            }
        }
    }

    /// Warns of a silent connection. etcd's HTTP client opens extra connections that it may never use.
    fn fell_silent(&self, runtime: &impl Runtime, link: &Link, is_unused: bool) {
        if !is_unused || !self.has_etcd() {
            self.complain_limited(runtime, link.met(), FELL_SILENT);
        }
    }

    /// Handles the events of an accepted connection. Returns whether it must be closed.
    fn heard_from<R: Runtime>(
        self: &Rc<Peers>,
        runtime: &R,
        link: &mut Link,
        events: &mut Vec<LinkEvent>,
        security: Security,
    ) -> bool {
        let mut closed = false;
        for event in events.drain(..) {
            match event {
                LinkEvent::Opened { peer, hello, urls } => {
                    let objection = self.objection(link, peer, hello.birth);
                    let objection = self.remember_clones(objection, link, &urls);
                    if let Some(why) = objection.or_else(|| self.welcome(runtime, peer, &urls)) {
                        if why == (Refusal::Twin { is_proven: true }) {
                            self.complain(peer, &format!("refused a process: {why}"));
                        }
                        link.refuse(why);
                        closed = true;
                    }
                }
                LinkEvent::Inquired => {
                    self.answer_inquiry(link, security == Security::Certified);
                    closed = true;
                }
                // A removed peer may send only pings. Refusing a ping makes that peer stop sooner.
                LinkEvent::Alive if link.peer().is_some_and(|peer| self.is_removed(peer)) => {
                    link.refuse(Refusal::Removed);
                    closed = true;
                }
                LinkEvent::Alive | LinkEvent::Message(_) if self.is_clone(link) => {
                    link.refuse(Refusal::Twin { is_proven: false });
                    closed = true;
                }
                LinkEvent::Alive => {}
                LinkEvent::Message(message) => match link.peer() {
                    Some(from) if self.queues.borrow().contains_key(&from) => {
                        self.deliver(runtime, from, message);
                    }
                    Some(_) => {
                        link.refuse(Refusal::Removed);
                        closed = true;
                    }
                    None => {}
                },
                LinkEvent::Closed(error) => {
                    link.met().into_iter().for_each(|peer| self.closed(peer, &error));
                    let queues = self.queues.borrow();
                    let met = link.met().and_then(|peer| queues.get(&peer));
                    met.iter().for_each(|queue| queue.tally.received_failures.add(1));
                    drop(queues);
                    self.log_accepted_error(runtime, link.met(), &error);
                    closed = true;
                }
            }
        }
        closed
    }

    /// Passes a peer's message to the driver.
    fn deliver(&self, runtime: &impl Runtime, from: MemberId, message: Message) {
        if self.is_isolated() {
            return;
        }
        if let Message::Transfer(transfer) = &message {
            self.count_received_transfer(runtime.now(), from, transfer);
        }
        self.tell(Input::Message { from, message });
    }

    fn count_received_transfer(&self, now: Instant, from: MemberId, transfer: &Transfer) {
        if let Some(queue) = self.queues.borrow().get(&from)
            && let Some(shipped) = queue.tally.heard(now, transfer)
        {
            info!(
                "snapshot-index" = shipped.index.0,
                "remote-peer-id" = %Hex(from.0),
                bytes = shipped.bytes,
                took = %took(shipped.took),
                "sent database snapshot"
            );
        }
    }

    /// Passes an input to the next turn of the driver.
    pub fn tell(&self, input: Input) {
        self.inbox.borrow_mut().push(DriverInput::Core(input));
        (self.wake)();
    }
}

struct Permit<'a>(&'a Cell<usize>);

impl Permit<'_> {
    fn take(taken: &Cell<usize>, max: usize) -> Option<Permit<'_>> {
        (taken.get() < max).then(|| {
            taken.set(taken.get() + 1);
            Permit(taken)
        })
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// Waits for `work`, but at most for [`SILENCE`].
async fn within<R: Runtime, T>(runtime: &R, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        done = work => Some(done),
        () = runtime.sleep(SILENCE) => None,
    }
}

/// Writes all bytes.
///
/// # Errors
/// The connection has broken, or makes no progress ([`io::ErrorKind::TimedOut`]).
async fn write<R: Runtime>(
    runtime: &R,
    writer: &mut (impl AsyncWrite + Unpin),
    mut bytes: &[u8],
) -> io::Result<()> {
    while !bytes.is_empty() {
        let piece = &bytes[..bytes.len().min(WRITE_BYTES)];
        match within(runtime, writer.write(piece)).await.ok_or(io::ErrorKind::TimedOut)?? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => bytes = &bytes[written..],
        }
    }
    Ok(())
}

/// The approximate memory of a queued message in bytes.
fn weight(message: &Message) -> usize {
    let payload = match message {
        Message::Raft(raft) => raft.entries.iter().map(|entry| entry.data.len() + 64).sum(),
        Message::Transfer(holdfast_core::message::Transfer::Chunk { data, .. }) => data.len(),
        Message::Repair(_) => holdfast_net::peer::codec::frame_len(message),
        _ => 0,
    };
    payload + 128
}

#[cfg(test)]
mod tests;
