//! Lets a member wait longer after each snapshot that it has failed to send to a peer.
//!
//! Raft begins the next transfer as soon as it hears of a failure. So the driver delays that report.
//!
//! Law: the first two failures in a row are reported at once. The third waits [`FIRST_PAUSE`], and each
//! further one twice as long, up to [`PAUSE_MAX`]. A success or a new connection begins the count anew.
//!
//! Worked example: the receiver's disk is full for an hour. After the first minute it gets an offer
//! every 30 seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_core::id::MemberId;
use holdfast_core::time::Instant;

const FREE_FAILURES: u32 = 2;
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// For each peer: its consecutive failures, and when to report the last one to Raft.
#[derive(Default)]
pub(super) struct ShipmentPauses(BTreeMap<MemberId, (u32, Option<Instant>)>);

impl ShipmentPauses {
    /// Notes that a transfer begins, and drops the pending report of an earlier failure.
    pub(super) fn begun(&mut self, to: MemberId) {
        self.0.entry(to).and_modify(|(_, due)| *due = None);
    }

    /// Notes the end of a transfer. Returns whether Raft is to be told now.
    pub(super) fn ended(&mut self, now: Instant, to: MemberId, is_complete: bool) -> bool {
        let (failures, due) = self.0.entry(to).or_default();
        *failures = if is_complete { 0 } else { failures.saturating_add(1) };
        let doublings = failures.checked_sub(FREE_FAILURES + 1);
        *due = doublings.map(|times| now + (FIRST_PAUSE * (1 << times.min(16))).min(PAUSE_MAX));
        due.is_none()
    }

    /// Ends the backoff for a peer, because the cause of its failures may be gone.
    pub(super) fn hurry_for(&mut self, peer: MemberId) {
        self.0
            .entry(peer)
            .and_modify(|(failures, due)| (*failures, *due) = (0, due.map(|_| Instant(0))));
    }

    /// Ends the backoff for all peers.
    pub(super) fn hurry(&mut self) {
        Vec::from_iter(self.0.keys().copied()).into_iter().for_each(|peer| self.hurry_for(peer));
    }

    /// A peer whose failure is to be reported now.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<MemberId> {
        self.0.iter_mut().find_map(|(peer, (_, due))| due.take_if(|due| *due <= now).map(|_| *peer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_until_a_transfer_succeeds() {
        let (mut pauses, peer, now) = (ShipmentPauses::default(), MemberId(2), Instant(0));
        let mut pause_after = |is_complete| match pauses.ended(now, peer, is_complete) {
            true => 0,
            false => (1..)
                .find(|ms| pauses.take_due(now + Duration::from_millis(*ms)).is_some())
                .unwrap(),
        };
        let pauses: Vec<u64> = (0..14).map(|_| pause_after(false)).collect();
        assert_eq!(pauses[..5], [0, 0, 50, 100, 200]);
        assert_eq!(pauses[11..], [25_600, 30_000, 30_000]);
        assert_eq!([pause_after(true), pause_after(false)], [0, 0]);
    }
}
