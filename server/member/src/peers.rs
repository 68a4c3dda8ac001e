//! The connections to the other members. Each member dials every other one, and sends on the
//! connection that it has dialled. So two members have two connections, one for each direction.
//!
//! Messages may be lost, but are never reordered within a connection. They are dropped if the queue
//! is full, the peer is not connected, or the connection breaks. Raft repeats the important ones.
//! The member that has dialled sends a ping once a second, and each end closes a connection if the
//! other one is silent. Otherwise a connection that has died without a reset would be written to
//! for as long as the system retransmits.
//!
//! The set of peers changes while the member runs ([`Peers::update`]). A peer that this member's
//! state does not list yet is accepted, too, and is dialled at the URLs that it names: after a long
//! absence all the others may be new. A peer that was removed, has lost its data or has another
//! history is refused, and is told the reason. The core learns of every handshake and every refusal,
//! and decides whether this member must stop.
//!
//! The limits in this file are constants, so the simulator does not vary them.

mod log;
mod pages;
mod pulse;
mod registry;
mod secure;
mod strangers;
mod tally;
mod twins;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::response::Member;
use holdfast_core::history::Admission;
use holdfast_core::history::newcomer::Claim;
use holdfast_core::id::MemberId;
use holdfast_core::message::{Message, PeerHello, Transfer};
use holdfast_core::time::Instant;
use holdfast_net::peer::{Link, LinkError, LinkEvent, LocalPeer, Refusal, Role, SendError};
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
#[doc(hidden)]
pub use log::log_activity;
#[doc(hidden)]
pub use pages::{Duplex, PeerPages};
use pulse::Pulse;
use secure::Unreached;
use strangers::Strangers;
pub use tally::{PeerTally, Shipments};
use twins::Twins;

/// Maximum number of bytes in the queue for one peer. Further messages are dropped.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// The pause between two attempts to reach a peer.
const RETRY: Duration = Duration::from_millis(100);

/// Milliseconds before each of the first attempts after a connection was lost. While a process
/// ends, its port may take connections for a moment longer.
const RETRY_SOON_MS: [u64; 6] = [0, 1, 4, 10, 20, 40];

/// A connection is dead if its other end has been silent for this long (etcd: 5 s without a byte).
/// Also the longest time for a handshake, and for a write without progress.
const SILENCE: Duration = Duration::from_secs(5);

/// The period of pings on a connection that this member has dialled.
const PING_EVERY: Duration = Duration::from_secs(1);

/// Maximum number of accepted connections whose other end has not identified itself. It must do so
/// within [`SILENCE`].
const STRANGERS_MAX: usize = 64;

/// Maximum number of accepted connections from each member. A broken one may linger beside its
/// successors.
const ACCEPTED_EACH: usize = 8;

/// Maximum number of bytes in one write to a peer. A write may end after any part of them.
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
    /// When the log next says that the peer is out of reach. `None` before the first failure.
    next_unhealthy: Cell<Option<Instant>>,
    ring: Notify,
    places: RefCell<Places>,
    twins: RefCell<Twins>,
    /// Whether the peer was removed.
    gone: Cell<bool>,
    /// Number of open connections that the peer has dialled.
    heard: Cell<usize>,
    /// Notified when the peer has dialled, which shows that it is running.
    has_dialled: Notify,
    tally: PeerTally,
}

/// The addresses of a peer, as `host:port`, with `https://` before it for TLS. The replicated state
/// may have older ones than the peer itself. An operator may have entered wrong ones there, or ones
/// that will work only later.
#[derive(Default)]
struct Places {
    /// Those in the replicated state.
    listed: Vec<String>,
    /// Those named by the peer, or by the members that this member asked before its first start.
    told: Vec<String>,
    /// The one that has worked last.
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
    /// The requests of processes without data, until the next turn.
    claims: RefCell<Vec<Claim>>,
    /// Number of accepted connections of members.
    accepted: Cell<usize>,
    strangers: Strangers,
    /// Answers HTTP requests.
    pages: OnceCell<Box<dyn PeerPages>>,
    etcd: OnceCell<Rc<dyn EtcdLinks>>,
    wake: Rc<dyn Fn()>,
    /// For URLs with `https`.
    credentials: OnceCell<Arc<Credentials>>,
    observer: Rc<dyn Observer>,
    /// The last warnings about each peer.
    complained: RefCell<BTreeMap<MemberId, Vec<String>>>,
    /// The time up to which the rate limit of warnings about accepted connections is used up.
    next_complaint: Cell<Instant>,
}

impl Peers {
    /// No peers yet: see [`Peers::update`]. `wake` is called when an event waits in the inbox. The
    /// observer gets a warning when a connection is refused or damaged.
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
            pages: OnceCell::new(),
            etcd: OnceCell::new(),
            wake,
            credentials: OnceCell::new(),
            observer,
            complained: RefCell::new(BTreeMap::new()),
            next_complaint: Cell::new(Instant(0)),
        })
    }

    /// Changes the introduction that this member sends on new connections.
    pub fn set_hello(&self, hello: PeerHello) {
        self.local.borrow_mut().hello = hello;
    }

    /// Lowers the number of accepted connections whose other end has not identified itself.
    #[doc(hidden)]
    pub fn limit_strangers(&self, max: usize) {
        self.strangers.max.set(max.min(STRANGERS_MAX));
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
        if !queue.connected.get() {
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

    /// Moves the messages and events of peers to `inbox`.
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
    pub fn count_sent_transfer(&self, now: Instant, to: MemberId, transfer: &Transfer) {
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

    /// Dials a peer whenever there is no connection, until the peer is removed. Reports that the
    /// peer's process has ended if the address refuses connections at which the peer was lost, and
    /// the connections that the peer has dialled are closed, too. Everything that the peer has sent
    /// is handled before that.
    fn dial<R: Runtime>(self: &Rc<Peers>, runtime: &R, peer: MemberId, queue: Rc<Queue>) {
        let (peers, runtime) = (self.clone(), runtime.clone());
        runtime.clone().spawn(async move {
            // Where and when the peer was just lost, and the pauses before the next attempts.
            let (mut lost, mut pauses) = (None::<(String, Instant)>, [].iter());
            // The places that are dialled next from the address that this member advertises.
            let mut from_own = BTreeSet::new();
            while !queue.gone.get() {
                let mut places = queue.places.borrow().all();
                from_own.retain(|place| places.contains(place));
                if let Some(pause) = pauses.next() {
                    runtime.sleep(Duration::from_millis(*pause)).await;
                    let now = runtime.now();
                    if let Some((place, _)) = lost.as_ref().filter(|lost| now.since(lost.1) < RETRY)
                    {
                        // The others may be out of reach, so that trying them takes seconds.
                        places = vec![place.clone()];
                    }
                }
                places.retain(|_| peers.etcd_for(peer).is_none());
                for place in places {
                    let source = from_own.take(&place).and_then(|_| peers.own_address(&place));
                    let stream = match peers.reach(&runtime, peer, &place, source).await {
                        Ok(stream) => stream,
                        Err(why) => {
                            let error = format!("{place}: {why}");
                            peers.log_unreached(runtime.now(), peer, &queue, &error);
                            let is_closed = why == Unreached::Refused && queue.heard.get() == 0;
                            if is_closed && lost.take_if(|lost| lost.0 == place).is_some() {
                                peers.tell(DriverInput::Ended { peer });
                            }
                            continue;
                        }
                    };
                    let begun = runtime.now();
                    peers.talk(&runtime, peer, stream, &queue).await;
                    let was_open = peers.hang_up(peer, &queue, &place);
                    // A source that has worked is kept. After a failure the other one is tried.
                    from_own.extend((was_open == source.is_some()).then(|| place.clone()));
                    if was_open {
                        let now = runtime.now();
                        lost = Some((place, now));
                        // A peer may close each connection after the greeting.
                        if now.since(begun) >= RETRY {
                            pauses = RETRY_SOON_MS.iter();
                        }
                        break;
                    }
                    let error = format!("{place}: the handshake has failed");
                    peers.log_unreached(runtime.now(), peer, &queue, &error);
                }
                if pauses.len() == 0 {
                    tokio::select! {
                        biased;
                        () = queue.has_dialled.notified() => {}
                        () = runtime.sleep(RETRY) => {}
                    }
                }
            }
        });
    }

    /// Cleans up after a dialled connection. Returns whether its handshake had succeeded.
    fn hang_up(&self, peer: MemberId, queue: &Queue, place: &str) -> bool {
        let dropped = queue.messages.borrow_mut().drain(..).count();
        queue.tally.sent_failures.add(dropped as u64);
        queue.bytes.set(0);
        self.set_active(peer, queue, false);
        self.admission.borrow_mut().set_reached(peer, None);
        let was_open = queue.connected.replace(false);
        if was_open {
            queue.tally.lost.add(1);
            queue.places.borrow_mut().reached = Some(place.to_owned());
            self.tell(DriverInput::Disconnected { peer });
        }
        was_open
    }

    /// Serves a connection that the other end has dialled, until it breaks or falls silent.
    pub async fn listen_to<R: Runtime>(
        self: &Rc<Peers>,
        runtime: &R,
        stream: impl AsyncRead + AsyncWrite + Unpin,
    ) {
        self.serve(runtime, stream, false).await;
    }

    /// `has_certificate` tells whether the other end has shown a peer certificate.
    async fn serve<R: Runtime>(
        self: &Rc<Peers>,
        runtime: &R,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        has_certificate: bool,
    ) {
        let (stranger, mut _permit) = (self.strangers.enter(), None);
        // The peer, once the other end has identified itself.
        let mut known: Option<Heard> = None;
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
                () = &mut tick => {
                    if !std::mem::take(&mut heard) || known.is_none() {
                        known.iter().for_each(|heard| heard.0.tally.received_failures.add(1));
                        return self.fell_silent(runtime, &link, is_first);
                    }
                    tick.set(runtime.sleep(SILENCE));
                    continue;
                }
            };
            let Ok(read @ 1..) = read else { return };
            if std::mem::take(&mut is_first) && self.is_page(&buffer[..read]) {
                return self.serve_page(runtime, (&mut stream, &buffer[..read]), &stranger).await;
            }
            heard = true;
            link.receive(&buffer[..read], &mut events);
            pulse.note_read(runtime.now(), &mut link, &events, self);
            let mut closed = self.heard_from(runtime, &mut link, &mut events, has_certificate);
            if known.is_none()
                && let Some(peer) = link.peer()
            {
                // Members have a limit of their own, so that others cannot use it up.
                let queue = self.queues.borrow().get(&peer).cloned().unwrap_or_default();
                known = Some(Heard::new(queue.clone()));
                stranger.leave();
                match Permit::take(&self.accepted, ACCEPTED_EACH * self.queues.borrow().len()) {
                    Some(of_member) => _permit = Some(of_member),
                    None => {
                        self.complain_limited(runtime, link.met(), ONE_TOO_MANY);
                        closed = true;
                    }
                }
                // Two members that refuse each other must not dial in turns without a pause.
                if !closed && !queue.connected.get() {
                    queue.has_dialled.notify_one();
                }
            }
            let output = link.take_output();
            if let Some(Heard(queue)) = &known {
                queue.tally.received_bytes.add(read as u64);
                queue.tally.sent_bytes.add(output.len() as u64);
            }
            if !write(runtime, &mut stream, &output).await {
                return;
            }
            if closed {
                // Gives the other end time to read the reason before the connection closes.
                drop(within(runtime, stream.shutdown()).await);
                return;
            }
        }
    }

    /// Warns of a silent connection. The HTTP client of etcd opens spare ones, and may never use them.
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
        has_certificate: bool,
    ) -> bool {
        let mut closed = false;
        for event in events.drain(..) {
            match event {
                LinkEvent::Opened { peer, hello, urls } => {
                    let objection = self.objection(link, peer, hello.birth);
                    let objection = self.remember_twins(objection, link, &urls);
                    if let Some(why) = objection.or_else(|| self.welcome(runtime, peer, &urls)) {
                        if why == (Refusal::Twin { is_proven: true }) {
                            self.complain(peer, &format!("refused a process: {why}"));
                        }
                        link.refuse(why);
                        closed = true;
                    }
                }
                LinkEvent::Inquired => {
                    self.answer_inquiry(link, has_certificate);
                    closed = true;
                }
                // A removed peer may send nothing but pings. It stops sooner if it is refused.
                LinkEvent::Alive if link.peer().is_some_and(|peer| self.is_removed(peer)) => {
                    link.refuse(Refusal::Removed);
                    closed = true;
                }
                LinkEvent::Alive | LinkEvent::Message(_) if self.is_twin(link) => {
                    link.refuse(Refusal::Twin { is_proven: false });
                    closed = true;
                }
                LinkEvent::Alive => {}
                LinkEvent::Message(message) => match link.peer() {
                    Some(from) if self.queues.borrow().contains_key(&from) => {
                        if let Message::Transfer(transfer) = &message {
                            self.count_received_transfer(runtime.now(), from, transfer);
                        }
                        self.tell(DriverInput::Message { from, message });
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

    /// Sends messages on a connection that this member has dialled, until it breaks or a ping is
    /// not answered.
    async fn talk<R: Runtime>(
        &self,
        runtime: &R,
        peer: MemberId,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        queue: &Queue,
    ) {
        let mut link = self.link(Role::Dialer, Some(peer));
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut buffer = vec![0; 16 << 10];
        // Since when the other end owes an answer: first to the handshake, then to a ping.
        let (mut asked, mut pinged) = (Some(runtime.now()), false);
        let mut tick = pin!(runtime.sleep(PING_EVERY));
        loop {
            self.encode_queued(peer, queue, &mut link);
            let output = link.take_output();
            let written = write(runtime, &mut writer, &output).await;
            queue.tally.sent_failures.add(u64::from(!written));
            if !written || queue.gone.get() {
                return;
            }
            queue.tally.sent_bytes.add(output.len() as u64);
            if std::mem::take(&mut pinged) {
                let now = runtime.now();
                queue.tally.pinged(now);
                asked.get_or_insert(now);
            }
            if output.len() >= WRITE_BYTES && asked.is_some() {
                // The answer to a ping comes after everything that the socket has buffered.
                // Progress of the write also shows that the peer is alive.
                asked = Some(runtime.now());
            }
            if !queue.messages.borrow().is_empty() {
                continue;
            }
            let read = tokio::select! {
                biased;
                read = reader.read(&mut buffer) => read,
                () = queue.ring.notified() => continue,
                () = &mut tick => {
                    if asked.is_some_and(|since| runtime.now().since(since) >= SILENCE) {
                        self.complain(peer, FELL_SILENT);
                        return;
                    }
                    tick.set(runtime.sleep(PING_EVERY));
                    link.ping();
                    pinged = true;
                    continue;
                }
            };
            if let Some(error) =
                read.as_ref().err().filter(|e| e.kind() == std::io::ErrorKind::InvalidData)
            {
                // In TLS 1.3, the refusal of this member's certificate follows the handshake.
                self.complain(peer, &format!("no TLS: {error}"));
            }
            let Ok(read @ 1..) = read else { return };
            asked = None;
            queue.tally.received_bytes.add(read as u64);
            if let Err(error) = self.answered(runtime, &mut link, &buffer[..read], queue) {
                self.closed(peer, &error);
                self.log_dialled_error(peer, &error);
                // If this member refuses the other one, the output has the reason.
                write(runtime, &mut writer, &link.take_output()).await;
                return;
            }
        }
    }

    /// Moves the queued messages into the output of a dialled connection.
    fn encode_queued(&self, peer: MemberId, queue: &Queue, link: &mut Link) {
        for message in queue.messages.borrow_mut().drain(..) {
            match link.send(&message) {
                // `TooOld`: the peer knows no comparison of hashes, or no repair. It is treated like
                // one that is not connected.
                Ok(()) | Err(SendError::TooOld) => {}
                Err(SendError::TooLarge | SendError::NotOpen) => {
                    self.complain(peer, "a message larger than a frame may be was dropped");
                }
            }
        }
        queue.bytes.set(0);
        queue.has_overflowed.set(false);
    }

    /// Handles the other end's answers on a dialled connection.
    fn answered<R: Runtime>(
        &self,
        runtime: &R,
        link: &mut Link,
        bytes: &[u8],
        queue: &Queue,
    ) -> Result<(), LinkError> {
        let mut events = Vec::new();
        link.receive(bytes, &mut events);
        for event in events {
            match event {
                LinkEvent::Opened { peer, hello, .. } => {
                    if let Some(why) = self.objection(link, peer, hello.birth) {
                        link.refuse(why);
                        let cluster = self.local.borrow().cluster;
                        return Err(LinkError::Refused { why, cluster, peer });
                    }
                    self.admission.borrow_mut().set_reached(peer, Some(hello.incarnation));
                    queue.connected.set(true);
                    // Its answer shows that the peer has accepted this member.
                    link.ping();
                    queue.tally.pinged(runtime.now());
                    self.tell(DriverInput::Connected { peer, hello });
                }
                LinkEvent::Alive => {
                    queue.tally.ponged(runtime.now());
                    if let Some(peer) = link.met() {
                        self.set_active(peer, queue, true);
                        self.admission.borrow_mut().note_answer(peer);
                    }
                }
                // Peers send these only on the connections that they have dialled.
                LinkEvent::Message(_) | LinkEvent::Inquired => {}
                LinkEvent::Closed(error) => return Err(error),
            }
        }
        Ok(())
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
    #[doc(hidden)]
    pub fn tell(&self, event: DriverInput) {
        self.inbox.borrow_mut().push(event);
        (self.wake)();
    }
}

/// A permit for an accepted connection, returned when it is dropped.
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

/// An open connection that a peer has dialled.
struct Heard(Rc<Queue>);

impl Heard {
    fn new(queue: Rc<Queue>) -> Heard {
        queue.heard.set(queue.heard.get() + 1);
        Heard(queue)
    }
}

impl Drop for Heard {
    fn drop(&mut self) {
        self.0.heard.set(self.0.heard.get() - 1);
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

/// Writes all bytes. Returns whether the connection still works.
async fn write<R: Runtime>(
    runtime: &R,
    writer: &mut (impl AsyncWrite + Unpin),
    mut bytes: &[u8],
) -> bool {
    while !bytes.is_empty() {
        let piece = &bytes[..bytes.len().min(WRITE_BYTES)];
        let Some(Ok(written @ 1..)) = within(runtime, writer.write(piece)).await else {
            return false;
        };
        bytes = &bytes[written..];
    }
    true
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
