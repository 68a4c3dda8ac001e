//! Detects that a client is gone although its connection was not closed. The server sends a ping
//! when nothing has arrived for some time. If nothing arrives after that, it ends the connection.
//! This is etcd's server keepalive.
//!
//! Not handled here: the clock, and the bytes of the ping. Law: every received byte shows that the
//! client lives, so a busy connection is never pinged.
//!
//! Worked example: the interval is 2 h and the timeout 20 s. When a client's host loses power, the
//! connection ends 2 h and 20 s after the last byte, and its open calls are cancelled.

use std::time::Duration;

use holdfast_core::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepaliveOptions {
    /// The time between the last received byte and the next ping (`--grpc-keepalive-interval`).
    pub interval: Duration,
    /// The longest time to wait for an answer (`--grpc-keepalive-timeout`).
    pub timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    Nothing,
    Ping,
    GiveUp,
}

#[derive(Debug)]
pub(super) struct Keepalive {
    options: KeepaliveOptions,
    heard: Instant,
    /// When the last ping was sent, if it has no answer yet.
    asked: Option<Instant>,
}

impl Keepalive {
    pub(super) fn new(options: KeepaliveOptions, now: Instant) -> Keepalive {
        Keepalive { options, heard: now, asked: None }
    }

    #[inline]
    pub(super) fn heard(&mut self, now: Instant) {
        self.heard = now;
        self.asked = None;
    }

    /// When [`Keepalive::due`] returns the next action.
    pub(super) fn at(&self) -> Instant {
        match self.asked {
            None => self.heard + self.options.interval,
            Some(asked) => asked + self.options.timeout,
        }
    }

    /// The action that is due. A returned ping counts as sent.
    pub(super) fn due(&mut self, now: Instant) -> Due {
        if now < self.at() {
            return Due::Nothing;
        }
        if self.asked.is_some() {
            return Due::GiveUp;
        }
        self.asked = Some(now);
        Due::Ping
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_client_is_pinged_once_and_then_times_out() {
        let options = KeepaliveOptions {
            interval: Duration::from_nanos(10),
            timeout: Duration::from_nanos(2),
        };
        let mut keepalive = Keepalive::new(options, Instant(0));
        let mut due = |at: u64, heard: bool| {
            if heard {
                keepalive.heard(Instant(at));
            }
            keepalive.due(Instant(at))
        };
        assert_eq!(due(9, false), Due::Nothing);
        assert_eq!(due(9, true), Due::Nothing);
        assert_eq!(due(18, false), Due::Nothing);
        assert_eq!(due(19, false), Due::Ping);
        assert_eq!(due(20, true), Due::Nothing);
        assert_eq!(due(30, false), Due::Ping);
        assert_eq!(due(31, false), Due::Nothing);
        assert_eq!(due(32, false), Due::GiveUp);
    }
}
