//! Moves the leadership to a voter that is much nearer to a majority.
//!
//! Each write waits for the leader's round trip to a majority. Only a leader decides to hand over, so no
//! vote depends on a distance.
//!
//! Laws:
//!  1. A voter is *much nearer* if its round trip to a majority is less than half the leader's, and shorter
//!     by more than [`GAIN_LEAST`]. That must last for a whole [`PERIOD`] of this leadership.
//!  2. The voter must work, and have the entries that were committed one round of questions ago. Its mean
//!     flush must not use up the gain.
//!  3. A member that leads because of an operator or a slow disk stays for [`STAY`].
//!  4. The leader's own traffic can delay all its questions. If it has sent much during each of them, it
//!     takes the least round trips since its connections began.
//!
//! Worked example: n1 and n2 are 1 ms apart, and n3 is 40 ms from both. n3 wins an election. Half a minute
//! later it hands over to n1.

use std::collections::BTreeMap;
use std::time::Duration;

use super::distances::{Distances, PERIOD, Peer};
use crate::api::status::Role;
use crate::id::{Index, MemberId};
use crate::raft::duties::Duty;
use crate::raft::{NodeContext, Raft};
use crate::time::Instant;

const GAIN_LEAST: Duration = Duration::from_millis(5);
const STAY: Duration = Duration::from_secs(3600);

/// The pause after an attempt. A hand-over that fails holds writes back for an election timeout.
const RETRY: Duration = Duration::from_secs(300);

/// A leader sends little while each peer that answers lacks fewer bytes of its log (law 4).
const QUIET_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct Nearest {
    /// Since when each of these voters has been much nearer than this leader.
    nearer: BTreeMap<MemberId, Instant>,
    /// The last round of questions that left while this leader was sending little.
    quiet_at: Option<Instant>,
    /// The commit index at the last round of questions.
    committed: Index,
    stays_until: Instant,
}

impl Nearest {
    pub(super) fn stay(&mut self, now: Instant) {
        self.stays_until = now + STAY;
    }

    /// The voter to hand over to, with its round trip to a majority and this leader's. Called with each
    /// round of questions.
    pub(super) fn choose(
        &mut self,
        node: &NodeContext<'_>,
        distances: &Distances,
        raft: &Raft,
    ) -> Option<(MemberId, Duration, Duration)> {
        let (now, before) = (node.now, std::mem::take(&mut self.nearer));
        let heirs = raft.heirs(std::mem::replace(&mut self.committed, raft.commit()));
        let may_move = node.limits.leader_near_majority && raft.may(Duty::SaveRoundTrips);
        let was_quiet = self.quiet_at.is_some_and(|at| now.since(at) < PERIOD);
        let round_trip = if was_quiet { Peer::round_trip } else { |it: &Peer| it.least_ever };
        let far = distances
            .to_majority(raft, round_trip)
            .filter(|_| may_move && node.role == Role::Leader)?;
        let slowest = distances.answering().filter_map(|peer| raft.matched(peer)).min()?;
        let is_quiet = raft.log().bytes_from(slowest.next()).is_some_and(|it| it < QUIET_BYTES);
        self.quiet_at = is_quiet.then_some(now).or(self.quiet_at);
        let mut ripe = Vec::new();
        for voter in raft.voters() {
            let Some(peer) = distances.peer(voter) else { continue };
            let is_much_nearer = |near: &Duration| *near < far / 2 && far - *near > GAIN_LEAST;
            let Some(near) = peer.to_majority.filter(is_much_nearer) else { continue };
            let since = before.get(&voter).copied().unwrap_or(now);
            self.nearer.insert(voter, since);
            let is_fit =
                heirs.contains(&voter) && raft.works(voter) && peer.mean_flush < far - near;
            if now.since(since) >= PERIOD && is_fit {
                ripe.push((near, voter));
            }
        }
        let is_free = |_: &_| now >= self.stays_until && !is_busy(raft);
        let (near, heir) = ripe.into_iter().min().filter(is_free)?;
        self.stays_until = now + RETRY;
        Some((heir, near, far))
    }
}

/// Whether a hand-over would interrupt another one, a membership change, or the transfer of a snapshot.
fn is_busy(raft: &Raft) -> bool {
    let mut members = raft.voters().into_iter().chain(raft.learners());
    raft.is_handing_over() || raft.change_pending() || members.any(|it| raft.needs_snapshot(it))
}
