//! Delays, drops and paces the packets that a router sends into a TUN device, and gives them back to it.
//! TCP so meets a real slow link, also on a kernel without netem.
//!
//! Worked example: at 1 ms a byte, two packets of 100 bytes that arrive together leave after 100 and 200 ms.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Write};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::dice::Dice;

/// A link drops a packet that would wait longer than this behind others.
const QUEUE_MAX: Duration = Duration::from_millis(500);

/// How soon an idle relay notices that it was dropped.
const IDLE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shape {
    pub delay: Duration,
    pub percent_lost: u64,
    /// The time that a link needs to send one byte.
    pub byte_time: Duration,
}

/// Dropping it closes the device, and the router then forwards the packets directly.
pub struct Relay {
    _alive: Arc<()>,
}

struct Links {
    shape: Shape,
    dice: Dice,
    /// When each link has sent its queue. The key is the source and the destination of an IPv4 header.
    idle_from: BTreeMap<Vec<u8>, Instant>,
}

impl Relay {
    pub(crate) fn start(device: File, shape: Shape) -> Relay {
        let alive = Arc::new(());
        let (owner, mut links) = (Arc::downgrade(&alive), Links::new(shape));
        std::thread::spawn(move || links.forward(&device, &owner));
        Relay { _alive: alive }
    }
}

impl Links {
    fn new(shape: Shape) -> Links {
        Links { shape, dice: Dice::new(0), idle_from: BTreeMap::new() }
    }

    fn forward(&mut self, mut device: &File, owner: &Weak<()>) {
        let (mut waiting, mut buffer) = (BTreeMap::<Instant, Vec<Vec<u8>>>::new(), [0; 2048]);
        while owner.strong_count() > 0 {
            let next = waiting.first_key_value().map(|(due, _)| due.duration_since(Instant::now()));
            let wait = Timespec::try_from(next.unwrap_or(IDLE).min(IDLE)).ok();
            if poll(&mut [PollFd::new(&device, PollFlags::IN)], wait.as_ref()) == Ok(1)
                && let Ok(length) = device.read(&mut buffer)
                && let Some(due) = self.due(Instant::now(), &buffer[..length])
            {
                waiting.entry(due).or_default().push(buffer[..length].to_vec());
            }
            let later = waiting.split_off(&Instant::now());
            for packet in std::mem::replace(&mut waiting, later).into_values().flatten() {
                // A packet that the router refuses is lost, as on any link.
                drop(device.write(&packet));
            }
        }
    }

    /// When a packet arrives. `None` if it is lost.
    fn due(&mut self, now: Instant, packet: &[u8]) -> Option<Instant> {
        let idle_from = self.idle_from.entry(packet.get(12..20)?.to_vec()).or_insert(now);
        if self.dice.below(100) < self.shape.percent_lost || *idle_from > now + QUEUE_MAX {
            return None;
        }
        *idle_from = now.max(*idle_from) + self.shape.byte_time * packet.len() as u32;
        Some(*idle_from + self.shape.delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_link_has_its_own_queue_and_drops_what_does_not_fit() {
        let (now, ms) = (Instant::now(), Duration::from_millis);
        let mut links = Links::new(Shape { delay: ms(5), percent_lost: 0, byte_time: ms(3) });
        let due = [1, 1, 1, 2].map(|link| Some(links.due(now, &[link; 100])? - now));
        assert_eq!(due, [Some(ms(305)), Some(ms(605)), None, Some(ms(305))]);
        let mut links = Links::new(Shape { percent_lost: 30, ..Shape::default() });
        let lost = (0..1000).filter(|_| links.due(now, &[1; 100]).is_none()).count();
        assert!((250..350).contains(&lost), "{lost}");
    }
}
