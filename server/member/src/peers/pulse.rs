//! Keeps a slow connection from counting as silent while its bytes arrive.
//!
//! Pings and heartbeats are queued behind all earlier messages of their connection. So the receiver
//! acts as if they had arrived: it sends pongs, and tells its driver that the peer is alive.
//!
//! Laws:
//!  1. A connection on which messages arrive gets a Pong at least every [`PONG_EVERY`].
//!  2. The driver is told every [`NOTICE_EVERY`] that the bytes of one message are still arriving.
//!
//! Worked example: an append of 1.5 MB takes 12 s at 1 Mbit/s. Its sender keeps the connection, and its
//! receiver begins no election.

use std::time::Duration;

use holdfast_core::node::input::Input;
use holdfast_core::time::Instant;
use holdfast_net::peer::{Link, LinkEvent};

use super::Peers;

/// The longest time without output while bytes arrive. It is twice the ping interval, so a fast
/// connection carries no unsolicited pongs.
const PONG_EVERY: Duration = Duration::from_secs(2);

const NOTICE_EVERY: Duration = Duration::from_millis(20);

/// The last signs of life of one connection.
#[derive(Default)]
pub(super) struct Pulse {
    answered: Option<Instant>,
    /// When the incomplete message began to arrive, or when the driver was last told of it.
    noticed: Option<Instant>,
}

impl Pulse {
    /// Call this with the events of each read, before the link's output is written.
    pub(super) fn note_read(
        &mut self,
        now: Instant,
        link: &mut Link,
        events: &[LinkEvent],
        peers: &Peers,
    ) {
        self.answer(now, link);
        self.notice(now, link, events, peers);
    }

    /// Sends a pong if nothing was sent for too long (law 1).
    fn answer(&mut self, now: Instant, link: &mut Link) {
        if link.output_len() == 0 && self.answered.is_some_and(|at| now.since(at) >= PONG_EVERY) {
            link.pong();
        }
        if link.output_len() > 0 {
            self.answered = Some(now);
        }
    }

    /// Tells the driver periodically that a message is still arriving (law 2).
    fn notice(&mut self, now: Instant, link: &Link, events: &[LinkEvent], peers: &Peers) {
        let Some(peer) = link.peer().filter(|_| events.is_empty()) else {
            self.noticed = None;
            return;
        };
        if now.since(*self.noticed.get_or_insert(now)) >= NOTICE_EVERY {
            self.noticed = Some(now);
            peers.tell(Input::Arriving { peer });
        }
    }
}
