//! The timeouts of a connection: deadlines of calls, handshake, keepalive and draining.
//!
//! Draining works as in etcd's gRPC library. The server first sends a GOAWAY that still allows new
//! streams, and a ping. The answer to the ping shows that the client has read the GOAWAY. Then the
//! server sends a GOAWAY with the last stream, and the open calls finish.
//!
//! Not handled here: reading the clock. Laws: (1) [`Connection::tick`] at the time
//! [`Connection::deadline`] handles everything that is due, so the next deadline is later; (2)
//! draining ends within `drain_timeout`.
//!
//! Worked example: a call with `grpc-timeout: 300m` has no answer after 300 ms. It ends with
//! DeadlineExceeded, and the services get `Cancelled`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::super::keepalive::{Due, Keepalive};
use super::*;

/// The timeout for the ping of a drain is `drain_timeout` divided by this.
const DRAIN_PING_PART: u32 = 2;

const PING_KEEPALIVE: [u8; 8] = *b"hf alive";
const PING_DRAIN: [u8; 8] = *b"hf drain";

/// The deadlines of ended calls are purged when the heap has more than `STALE_FACTOR` entries per
/// open call, plus `STALE_MIN`.
const STALE_FACTOR: usize = 2;
const STALE_MIN: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Drain {
    No,
    /// The first GOAWAY was sent. The final one, which names the last stream, is due by this time.
    Warned(Instant),
    /// The final GOAWAY was sent with this last stream id. Higher streams are ignored.
    Final(u32),
}

pub(super) struct Clock {
    handshake: Option<Instant>,
    keepalive: Option<Keepalive>,
    /// Deadlines of calls, each with slot and stream id. Deadlines of ended calls stay until they
    /// pass, or until there are too many.
    calls: BinaryHeap<Reverse<(Instant, u32, u32)>>,
    drain: Drain,
    cut: Option<Instant>,
    /// Our pings that the client has not answered.
    pings_open: u32,
}

impl Clock {
    pub(super) fn new(options: &Http2Options, now: Instant) -> Clock {
        Clock {
            handshake: Some(now + options.handshake_timeout),
            keepalive: options.keepalive.map(|keepalive| Keepalive::new(keepalive, now)),
            calls: BinaryHeap::new(),
            drain: Drain::No,
            cut: None,
            pings_open: 0,
        }
    }

    pub(super) fn opened(&mut self) {
        self.handshake = None;
    }

    /// Records a sign of life from the client.
    #[inline]
    pub(super) fn heard(&mut self, now: Instant) {
        if let Some(keepalive) = &mut self.keepalive {
            keepalive.heard(now);
        }
    }

    /// Whether new streams are ignored.
    #[inline]
    pub(super) fn is_drained(&self) -> bool {
        matches!(self.drain, Drain::Final(_))
    }

    /// The highest stream id that a GOAWAY may name. It never increases (RFC 9113, 6.8).
    pub(super) fn last_promised(&self, last_id: u32) -> u32 {
        match self.drain {
            Drain::Final(promised) => promised,
            Drain::No | Drain::Warned(_) => last_id,
        }
    }
}

impl Connection {
    /// When [`Connection::tick`] has to be called next. [`Instant::NEVER`] if nothing is due.
    pub fn deadline(&mut self) -> Instant {
        if self.end.is_some() {
            return Instant::NEVER;
        }
        self.forget_stale();
        let clock = &self.clock;
        let warned = match clock.drain {
            Drain::Warned(until) => Some(until),
            Drain::No | Drain::Final(_) => None,
        };
        let call = clock.calls.peek().map(|Reverse((at, ..))| *at);
        let keepalive = clock.keepalive.as_ref().map(Keepalive::at);
        let all = [clock.handshake, clock.cut, warned, call, keepalive, self.sharing.deadline()];
        all.into_iter().flatten().min().unwrap_or(Instant::NEVER)
    }

    /// Adds a call's deadline, and removes those of ended calls if there are too many.
    pub(super) fn expire_at(&mut self, deadline: Instant, slot: u32, id: u32) {
        self.clock.calls.push(Reverse((deadline, slot, id)));
        if self.clock.calls.len() > STALE_MIN + STALE_FACTOR * self.slab.open() {
            let slab = &mut self.slab;
            self.clock.calls.retain(|Reverse((_, slot, id))| {
                slab.get(*slot).is_some_and(|stream| stream.id == *id)
            });
        }
    }

    /// Removes the earliest deadlines if their calls have ended.
    fn forget_stale(&mut self) {
        let (calls, slab) = (&mut self.clock.calls, &mut self.slab);
        let mut lives = |slot: u32, id: u32| slab.get(slot).is_some_and(|stream| stream.id == id);
        while let Some(Reverse((_, slot, id))) = calls.peek()
            && !lives(*slot, *id)
        {
            calls.pop();
        }
    }

    pub fn tick(&mut self, now: Instant) {
        if self.end.is_some() {
            return;
        }
        self.now = now;
        if self.clock.handshake.is_some_and(|until| until <= now) {
            return self.finish_with(End::HandshakeTimeout);
        }
        self.expire();
        self.tick_sharing();
        match self.clock.keepalive.as_mut().map_or(Due::Nothing, |keepalive| keepalive.due(now)) {
            Due::Nothing => {}
            Due::Ping => self.send_ping(PING_KEEPALIVE),
            Due::GiveUp => return self.finish_with(End::KeepaliveTimeout),
        }
        if let Drain::Warned(until) = self.clock.drain
            && until <= now
        {
            self.drain_finally();
        }
        if self.clock.cut.is_some_and(|cut| cut <= now) {
            self.cut();
        }
        self.restore_invariants();
    }

    fn expire(&mut self) {
        while let Some(Reverse((at, slot, id))) = self.clock.calls.peek().copied()
            && at <= self.now
        {
            self.clock.calls.pop();
            if self.slab.get(slot).is_some_and(|stream| stream.id == id) {
                self.fail(slot, status(Code::DeadlineExceeded, "context deadline exceeded"));
            }
        }
    }

    /// Begins to drain the connection for a shutdown. The client is told to go elsewhere, and open
    /// calls may finish.
    pub fn drain(&mut self, now: Instant) {
        if self.end.is_some() || self.clock.drain != Drain::No {
            return;
        }
        self.now = now;
        let timeout = self.options.drain_timeout;
        self.clock.cut = Some(now + timeout);
        self.clock.drain = Drain::Warned(now + timeout / DRAIN_PING_PART);
        if self.phase != Phase::Open {
            return self.finish_with(End::Closed);
        }
        frame::put_goaway(&mut self.out.bytes, MAX_31, Reason::NoError, "");
        self.send_ping(PING_DRAIN);
    }

    fn send_ping(&mut self, data: [u8; 8]) {
        self.clock.pings_open += 1;
        frame::put_ping(&mut self.out.bytes, 0, data);
    }

    /// Handles a ping acknowledgement. An unsolicited one counts as a frame without effect.
    pub(super) fn pong(&mut self, data: [u8; 8]) -> Result<(), Broken> {
        let Some(left) = self.clock.pings_open.checked_sub(1) else { return self.idle_frame() };
        self.clock.pings_open = left;
        if data == PING_DRAIN && matches!(self.clock.drain, Drain::Warned(_)) {
            self.drain_finally();
        }
        Ok(())
    }

    fn drain_finally(&mut self) {
        self.clock.drain = Drain::Final(self.last_id);
        frame::put_goaway(&mut self.out.bytes, self.last_id, Reason::NoError, "");
    }

    /// Ends all open calls, because draining took too long.
    fn cut(&mut self) {
        for slot in self.slab.slots() {
            self.fail(slot, status(Code::Unavailable, "etcdserver: server stopped"));
        }
        self.end.get_or_insert(End::Closed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::Reply;

    struct First;

    impl Names for First {
        fn name(&mut self, _: u32) -> Option<StreamId> {
            Some(StreamId(1))
        }
    }

    #[test]
    fn deadlines_of_calls_that_were_answered_are_forgotten() {
        let mut connection = Connection::new(Http2Options::default(), Instant(0));
        let mut hello = PREFACE.to_vec();
        frame::put_settings(&mut hello, &[]);
        connection.receive(Instant(0), &hello, &mut First);
        for number in 0..1000 {
            let mut block = b"\x83\x86\x44\x14/etcdserverpb.KV/Put".to_vec();
            block.extend_from_slice(b"\x0f\x10\x10application/grpc\0\x0cgrpc-timeout\x029H");
            let mut bytes = Vec::new();
            let (id, flags) = (2 * number + 1, frame::END_HEADERS);
            frame::put_head(&mut bytes, Kind::Headers, flags, (id, block.len()));
            bytes.extend_from_slice(&block);
            frame::put_head(&mut bytes, Kind::Data, frame::END_STREAM, (id, 5));
            bytes.extend_from_slice(&[0; 5]);
            connection.receive(Instant(0), &bytes, &mut First);
            assert_eq!(connection.events().drain(..).count(), 1);
            let reply = Reply::Message { stream: StreamId(1), message: "".into(), last: true };
            assert_eq!(connection.reply(0, reply), Taken::Yes);
            connection.wrote(connection.output().len());
            assert!(connection.clock.calls.len() <= 2 * STALE_MIN);
        }
    }
}
