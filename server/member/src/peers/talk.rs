//! Sends the queue of one peer over a connection, and reads what comes back.
//!
//! Laws:
//!  1. Reading goes on while a write waits. Otherwise two members that send much over one connection
//!     would wait for each other.
//!  2. A process that may be a clone takes no message over a connection that it has dialled.
//!  3. A process redials when it begins or ceases to suspect that it is a clone, unless the peer
//!     has dialled it. The peer learns of the change from the new Hello.
//!
//! Worked example: n1 sends to n3 over the connection of n3. n2 tells n3 that another process runs under
//! its id. n3 closes the connection, and says in its next Hello that it may be a clone.

use std::io;
use std::pin::pin;
use std::time::Duration;

use holdfast_core::id::MemberId;
use holdfast_core::message::Route;
use holdfast_core::time::Instant;
use holdfast_net::peer::{Link, LinkError, LinkEvent, Role, SendError};
use holdfast_net::runtime::Runtime;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::pulse::Pulse;
use super::{FELL_SILENT, Peers, Queue, READ_BYTES, SILENCE, WRITE_BYTES, write};

const PING_EVERY: Duration = Duration::from_secs(1);

/// Maximum number of bytes in one read, while the other end sends no messages.
const ANSWER_BYTES: usize = 16 << 10;

const UNDIALLED: &str = "the peer cannot dial this member, and sends over the connection that this member \
                         has dialled; check this member's peer URLs and the firewalls";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The other end has closed or reset it.
    Closed,
    /// It was silent or damaged, or one end has refused the other.
    GivenUp,
}

pub(super) struct Talk<'a, R> {
    peers: &'a Peers,
    runtime: &'a R,
    peer: MemberId,
    queue: &'a Queue,
    link: Link,
    buffer: Vec<u8>,
    pulse: Pulse,
    /// Since when this member has waited for an answer: first to the handshake, then to a ping.
    asked: Option<Instant>,
}

impl<'a, R: Runtime> Talk<'a, R> {
    pub(super) fn new(
        peers: &'a Peers,
        runtime: &'a R,
        peer: MemberId,
        queue: &'a Queue,
        link: Link,
    ) -> Self {
        let buffer = vec![0; if link.role() == Role::Dialer { ANSWER_BYTES } else { READ_BYTES }];
        let (pulse, asked) = (Pulse::default(), Some(runtime.now()));
        Talk { peers, runtime, peer, queue, link, buffer, pulse, asked }
    }

    /// Runs until the connection breaks, or a ping is not answered.
    pub(super) async fn run(mut self, stream: impl AsyncRead + AsyncWrite + Unpin) -> End {
        let (runtime, queue) = (self.runtime, self.queue);
        let (mut reader, mut writer) = tokio::io::split(stream);
        let (mut tick, mut pinged) = (pin!(runtime.sleep(PING_EVERY)), false);
        loop {
            self.encode_queued();
            let output = self.link.take_output();
            let written = tokio::select! {
                biased;
                written = write(runtime, &mut writer, &output) => written,
                end = self.keep_reading(&mut reader) => return end,
            };
            if let Err(error) = written {
                queue.tally.sent_failures.add(1);
                return end_of(&error);
            }
            if queue.gone.get() || self.is_hello_outdated() {
                return End::GivenUp;
            }
            self.note_write(output.len(), std::mem::take(&mut pinged));
            if !queue.messages.borrow().is_empty() || self.link.output_len() > 0 {
                continue;
            }
            let read = tokio::select! {
                biased;
                read = reader.read(&mut self.buffer) => read,
                () = queue.ring.notified() => continue,
                () = &mut tick => {
                    if self.asked.is_some_and(|since| runtime.now().since(since) >= SILENCE) {
                        self.peers.complain(self.peer, FELL_SILENT);
                        return End::GivenUp;
                    }
                    tick.set(runtime.sleep(PING_EVERY));
                    self.link.ping();
                    pinged = true;
                    continue;
                }
            };
            if let Err(end) = self.take(read) {
                // If this member refuses the other one, the output has the reason.
                drop(write(runtime, &mut writer, &self.link.take_output()).await);
                return end;
            }
        }
    }

    fn encode_queued(&mut self) {
        for message in self.queue.messages.borrow_mut().drain(..) {
            match self.link.send(&message) {
                // `TooOld`: the peer's release lacks this message. The
                // message is dropped, as for a disconnected peer.
                Ok(()) | Err(SendError::TooOld) => {}
                Err(SendError::TooLarge | SendError::NotOpen) => {
                    self.peers
                        .complain(self.peer, "a message larger than a frame may be was dropped");
                }
            }
        }
        self.queue.bytes.set(0);
        self.queue.has_overflowed.set(false);
    }

    fn note_write(&mut self, bytes: usize, has_ping: bool) {
        self.queue.tally.sent_bytes.add(bytes as u64);
        if has_ping {
            let now = self.runtime.now();
            self.queue.tally.pinged(now);
            self.asked.get_or_insert(now);
        }
        if bytes >= WRITE_BYTES && self.asked.is_some() {
            // Restarts the ping timeout: the ping may be stuck behind buffered data, and a write
            // that makes progress also shows that the peer is alive.
            self.asked = Some(self.runtime.now());
        }
    }

    /// Keeps reading while a write is blocked (law 1). Stops if too many answers to pings pile up
    /// in the link's output.
    async fn keep_reading(&mut self, reader: &mut (impl AsyncRead + Unpin)) -> End {
        while self.link.output_len() < WRITE_BYTES {
            let read = reader.read(&mut self.buffer).await;
            if let Err(end) = self.take(read) {
                return end;
            }
        }
        std::future::pending().await
    }

    fn take(&mut self, read: io::Result<usize>) -> Result<(), End> {
        let Talk { peers, peer, queue, .. } = *self;
        let read = match read {
            Ok(0) => return Err(End::Closed),
            Ok(read) => read,
            Err(error) => {
                if error.kind() == io::ErrorKind::InvalidData {
                    // In TLS 1.3, a rejection of this member's certificate arrives only after the
                    // handshake.
                    peers.complain(peer, &format!("no TLS: {error}"));
                }
                return Err(end_of(&error));
            }
        };
        self.asked = None;
        queue.tally.received_bytes.add(read as u64);
        let mut events = Vec::new();
        self.link.receive(&self.buffer[..read], &mut events);
        if self.link.is_shared() && self.may_be_clone() {
            return Err(End::GivenUp); // law 2: a possible clone takes no messages here
        }
        if self.link.is_shared() || self.link.role() == Role::Acceptor {
            self.pulse.note_read(self.runtime.now(), &mut self.link, &events, peers);
        }
        if let Err(error) = events.into_iter().try_for_each(|event| self.handle(event)) {
            peers.closed(peer, &error);
            peers.log_dialled_error(peer, &error);
            return Err(End::GivenUp);
        }
        if self.link.take_pong() {
            queue.tally.ponged(self.runtime.now());
            peers.set_active(peer, queue, true);
            peers.admission.borrow_mut().note_answer(peer);
        }
        Ok(())
    }

    fn handle(&mut self, event: LinkEvent) -> Result<(), LinkError> {
        match event {
            LinkEvent::Opened { peer, hello, .. } => {
                if let Some(why) = self.peers.objection(&self.link, peer, hello.birth) {
                    self.link.refuse(why);
                    let cluster = self.peers.local.borrow().cluster;
                    return Err(LinkError::Refused { why, cluster, peer });
                }
                // The answer to this ping shows that the peer has accepted this member.
                self.link.ping();
                self.queue.tally.pinged(self.runtime.now());
                self.peers.connect_to(peer, self.queue, hello);
            }
            LinkEvent::Message(message) => {
                self.note_sharing();
                self.peers.deliver(self.runtime, self.peer, message);
            }
            LinkEvent::Alive => self.note_sharing(),
            LinkEvent::Inquired => {}
            LinkEvent::Closed(error) => return Err(error),
        }
        Ok(())
    }

    /// Tells the core and the log once if the peer sends over the connection that this member has dialled.
    fn note_sharing(&mut self) {
        if self.link.is_shared() && !self.queue.is_shared.replace(true) {
            self.buffer.resize(READ_BYTES, 0);
            self.peers.report_route(self.peer, self.queue);
            self.peers.complain(self.peer, UNDIALLED);
        }
    }

    /// Whether this process must redial, because `may_be_clone` has changed since its Hello (law 3).
    fn is_hello_outdated(&self) -> bool {
        self.link.role() == Role::Dialer
            && self.queue.route.get() != Route::Usual
            && self.link.own_standing().may_be_clone != Some(self.may_be_clone())
    }

    fn may_be_clone(&self) -> bool {
        self.peers.admission.borrow().may_be_clone()
    }
}

fn end_of(error: &io::Error) -> End {
    match error.kind() {
        io::ErrorKind::TimedOut | io::ErrorKind::InvalidData => End::GivenUp,
        _ => End::Closed,
    }
}
