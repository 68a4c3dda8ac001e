//! Keeps a slow connection from counting as silent while its bytes arrive.
//!
//! Pings and heartbeats wait behind all earlier messages of their connection. So the receiving end
//! gives the signs of life that these would have caused.
//!
//! Laws:
//!  1. A connection on which messages arrive gets a Pong at least every [`PONG_EVERY`].
//!  2. The driver is told every [`NOTICE_EVERY`] that the bytes of one message are still arriving.
//!
//! Worked example: an append of 1.5 MB takes 12 s at 1 Mbit/s. Its sender keeps the connection, and its
//! receiver begins no election.

use std::time::Duration;

use holdfast_core::time::Instant;
use holdfast_net::peer::{Link, LinkEvent};

use super::Peers;
use crate::driver::DriverInput;

/// Twice the period of pings, so that a fast connection gets only answers to its pings.
const PONG_EVERY: Duration = Duration::from_secs(2);

const NOTICE_EVERY: Duration = Duration::from_millis(20);

/// The last signs of life of one connection.
#[derive(Default)]
pub(super) struct Pulse {
    answered: Option<Instant>,
    /// The first read of the incomplete message, or the last notice about it.
    noticed: Option<Instant>,
}

impl Pulse {
    /// Call this with the events of each read, before the link's output is written.
    pub fn note_read(
        &mut self,
        now: Instant,
        link: &mut Link,
        events: &[LinkEvent],
        peers: &Peers,
    ) {
        self.answer(now, link);
        self.notice(now, link, events, peers);
    }

    /// Law 1.
    fn answer(&mut self, now: Instant, link: &mut Link) {
        if link.output_len() == 0 && self.answered.is_some_and(|at| now.since(at) >= PONG_EVERY) {
            link.pong();
        }
        if link.output_len() > 0 {
            self.answered = Some(now);
        }
    }

    /// Law 2.
    fn notice(&mut self, now: Instant, link: &Link, events: &[LinkEvent], peers: &Peers) {
        let Some(peer) = link.peer().filter(|_| events.is_empty()) else {
            self.noticed = None;
            return;
        };
        if now.since(*self.noticed.get_or_insert(now)) >= NOTICE_EVERY {
            self.noticed = Some(now);
            peers.tell(DriverInput::Arriving { peer });
        }
    }
}
