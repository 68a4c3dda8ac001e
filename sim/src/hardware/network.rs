//! Simulated network links between members, and between clients and members.
//!
//! One direction between two ends is one [`Link`]. Its faults, and why a cluster must survive them:
//!  - *Loss, duplication, reordering, and long delays*: connections break and are made again, so a
//!    message may arrive twice, late or never.
//!  - *Cuts in one direction or both*: switches and firewalls can fail for one direction. A member
//!    that can send but not receive disturbs elections.
//!  - *Resets*: a connection breaks between two messages. Both ends notice it, at different times,
//!    and all messages on their way are lost.
//!  - *Limited bandwidth*: a snapshot or a large entry delays the messages behind it.
//!
//! It leaves out corrupt messages. Frames have checksums (`net/peer`), and a wrong checksum ends
//! the connection like a reset.
//!
//! Laws:
//!  1. The fate of a message depends only on the random generator of its link. So leaving out a
//!     fault on one link changes no other link.
//!  2. A message arrives on the connection on which it was sent, or never.
//!
//! Worked example: on an `ordered` link, a message never overtakes an earlier one. A duplicate may
//! still arrive seconds later.

use std::time::Duration;

use holdfast_core::support::rng::Rng;

use crate::hardware::clock::Moment;

/// The quality of a link. Probabilities are in units of 1 in 10,000.
#[derive(Clone, Debug)]
pub struct Quality {
    /// The probability that a message is lost.
    pub loss: u64,
    /// The probability that a message is duplicated.
    pub duplicate: u64,
    pub delay: Duration,
    /// The highest extra delay. Extra delays are uniformly distributed.
    pub jitter: Duration,
    /// The probability of a long delay.
    pub tail: u64,
    /// The upper limit of a long delay.
    pub tail_delay: Duration,
    /// Whether messages arrive in order, as in a TCP stream.
    pub ordered: bool,
    pub bytes_per_ms: u64,
}

impl Quality {
    /// A fast network without losses.
    pub fn calm() -> Quality {
        Quality {
            loss: 0,
            duplicate: 0,
            delay: Duration::from_micros(200),
            jitter: Duration::from_micros(300),
            tail: 0,
            tail_delay: Duration::ZERO,
            ordered: true,
            bytes_per_ms: 100_000,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Link {
    rng: Rng,
    quality: Quality,
    cuts: u32,
    latest: Moment,
    busy_until: Moment,
    /// The bytes of all messages so far, lost ones included.
    sent_bytes: u64,
}

/// The arrival times of a message. It is lost, arrives once, or arrives twice.
pub(crate) type Arrivals = [Option<Moment>; 2];

impl Link {
    /// Creates a link with a random generator of its own.
    pub(crate) fn new(rng: Rng, quality: Quality) -> Link {
        Link { rng, quality, cuts: 0, latest: Moment(0), busy_until: Moment(0), sent_bytes: 0 }
    }

    pub(crate) fn send(&mut self, now: Moment, bytes: usize) -> Arrivals {
        self.sent_bytes += bytes as u64;
        let first = self.arrival(now, bytes);
        let lost = self.rng.below(10_000) < self.quality.loss;
        let doubled = self.rng.below(10_000) < self.quality.duplicate;
        let again = Duration::from_nanos(self.rng.below(2_000_000_000));
        if lost || self.cuts > 0 {
            return [None, None];
        }
        [Some(first), doubled.then(|| first.after(again))]
    }

    /// Cuts the link. It stays cut until `undo_cut` was called as often as `cut`.
    pub(crate) fn cut(&mut self) {
        self.cuts += 1;
    }

    pub(crate) fn undo_cut(&mut self) {
        self.cuts = self.cuts.saturating_sub(1);
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.cuts > 0
    }

    /// Changes the quality. Messages that are already in flight do not delay later ones.
    pub(crate) fn set_quality(&mut self, quality: Quality) {
        self.quality = quality;
        (self.latest, self.busy_until) = (Moment(0), Moment(0));
    }

    /// The time from the first to the last byte of a message.
    pub(crate) fn transfer_time(&self, bytes: usize) -> Duration {
        Duration::from_nanos(bytes as u64 * 1_000_000 / self.quality.bytes_per_ms.max(1))
    }

    fn arrival(&mut self, now: Moment, bytes: usize) -> Moment {
        self.busy_until = self.busy_until.max(now).after(self.transfer_time(bytes));
        let quality = &self.quality;
        let mut delay = quality.delay;
        delay += Duration::from_nanos(self.rng.below(quality.jitter.as_nanos() as u64 + 1));
        let late = self.rng.below(10_000) < quality.tail;
        let tail = self.rng.below(quality.tail_delay.as_nanos() as u64 + 1);
        if late {
            delay += Duration::from_nanos(tail);
        }
        let mut arrival = self.busy_until.after(delay);
        if quality.ordered {
            arrival = arrival.max(Moment(self.latest.0 + 1));
            self.latest = arrival;
        }
        arrival
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Connection {
    /// A number that increases whenever the connection is made or lost.
    pub number: u64,
    pub up: bool,
}

pub(crate) struct Network {
    members: usize,
    links: Vec<Link>,
    connections: Vec<Connection>,
}

impl Network {
    /// Creates links of the same quality between `members` members, without connections.
    pub(crate) fn new(members: usize, rng: &Rng, quality: &Quality) -> Network {
        let link = |n: usize| Link::new(rng.fork(n as u64), quality.clone());
        Network {
            members,
            links: (0..members * members).map(link).collect(),
            connections: vec![Connection::default(); members * members],
        }
    }

    pub(crate) fn link(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * self.members + to]
    }

    /// The connection between two members, in any order.
    pub(crate) fn connection(&self, a: usize, b: usize) -> Connection {
        self.connections[self.pair(a, b)]
    }

    /// Makes or ends the connection between two members. Messages on the old connection are lost.
    pub(crate) fn set_connection(&mut self, a: usize, b: usize, up: bool) -> Connection {
        let pair = self.pair(a, b);
        let connection = &mut self.connections[pair];
        *connection = Connection { number: connection.number + 1, up };
        *connection
    }

    /// Whether either direction between two members is cut.
    pub(crate) fn is_cut(&self, a: usize, b: usize) -> bool {
        self.links[a * self.members + b].is_cut() || self.links[b * self.members + a].is_cut()
    }

    /// The bytes that all members have sent to this one.
    pub(crate) fn bytes_to(&self, to: usize) -> u64 {
        self.links.iter().skip(to).step_by(self.members).map(|link| link.sent_bytes).sum()
    }

    pub(crate) fn set_quality(&mut self, quality: &Quality) {
        for link in &mut self.links {
            link.set_quality(quality.clone());
        }
    }

    fn pair(&self, a: usize, b: usize) -> usize {
        a.min(b) * self.members + a.max(b)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(change: impl FnOnce(&mut Quality)) -> Link {
        let mut quality = Quality::calm();
        change(&mut quality);
        Link::new(Rng::new(1), quality)
    }

    #[test]
    fn an_ordered_link_keeps_the_order_and_an_unordered_one_does_not() {
        for ordered in [true, false] {
            let mut link = link(|quality| quality.ordered = ordered);
            let times: Vec<_> = (0..100).map(|n| link.send(Moment(n * 10_000), 10)[0]).collect();
            assert_eq!(times.is_sorted(), ordered);
        }
    }

    #[test]
    fn a_cut_link_delivers_nothing_until_every_cut_is_undone() {
        let mut link = link(|_| ());
        link.cut();
        link.cut();
        link.undo_cut();
        assert_eq!(link.send(Moment(0), 10), [None, None]);
        link.undo_cut();
        assert!(link.send(Moment(0), 10)[0].is_some());
    }

    #[test]
    fn loss_and_duplication_happen_at_the_configured_rates() {
        let mut link = link(|quality| (quality.loss, quality.duplicate) = (1_000, 500));
        let sent: Vec<_> = (0..10_000).map(|n| link.send(Moment(n), 10)).collect();
        let lost = sent.iter().filter(|arrivals| arrivals[0].is_none()).count();
        let doubled = sent.iter().filter(|arrivals| arrivals[1].is_some()).count();
        assert!((800..1_200).contains(&lost), "{lost}");
        assert!((350..600).contains(&doubled), "{doubled}");
    }
}
