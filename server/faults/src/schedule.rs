//! Draws an endless sequence of faults from a seed.
//!
//! Law: each round of six faults has every kind once. So a short run meets them all.

use std::time::Duration;

use holdfast_core::support::rng::Rng;

/// A lease ends at most this long after its time to live, if the leader stays.
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A write is committed, and the connection breaks before its answer. A blind retry counts twice.
    LoseAnswer,
    /// Open calls fail, and the next leader extends all leases.
    KillLeader,
    /// A client hears nothing, and then finds its connections broken. Its lease may be gone.
    CutOff,
    /// A client stands still, and then acts on answers that are out of date.
    Pause,
    /// A watch falls behind, breaks, and finds its revision compacted.
    CompactDuringReconnect,
    /// Every connection is refused for a while.
    RestartAll,
}

impl Kind {
    const ALL: [Kind; 6] = [
        Kind::LoseAnswer,
        Kind::KillLeader,
        Kind::CutOff,
        Kind::Pause,
        Kind::CompactDuringReconnect,
        Kind::RestartAll,
    ];

    /// The name of the method that orders this fault.
    pub fn name(self) -> &'static str {
        match self {
            Kind::LoseAnswer => "lose_answer",
            Kind::KillLeader => "kill_leader",
            Kind::CutOff => "cut_off",
            Kind::Pause => "pause",
            Kind::CompactDuringReconnect => "compact_during_reconnect",
            Kind::RestartAll => "restart_all",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Planned {
    pub kind: Kind,
    /// For the choices that depend on the cluster: the time and the victim.
    pub rng: Rng,
    lasts: Duration,
    outlasts_leases: bool,
}

impl Planned {
    /// The duration of the fault for a client whose longest lease has this time to live.
    pub fn lasts(&self, ttl: Duration) -> Duration {
        match self.kind {
            Kind::LoseAnswer => Duration::ZERO,
            Kind::CutOff | Kind::Pause if self.outlasts_leases => {
                self.lasts.max(ttl + EXPIRY_DELAY_MAX)
            }
            _ => self.lasts,
        }
    }
}

pub fn schedule(seed: u64) -> impl Iterator<Item = Planned> {
    let (mut rng, mut round) = (Rng::new(seed), Vec::new());
    std::iter::repeat_with(move || {
        if round.is_empty() {
            round.extend(Kind::ALL);
        }
        Planned {
            kind: round.swap_remove(rng.below(round.len() as u64) as usize),
            rng: Rng::new(rng.next()),
            lasts: Duration::from_millis(100 * rng.between(2, 30)),
            outlasts_leases: rng.chance(70),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_round_has_every_kind_in_the_order_of_its_seed() {
        let kinds = |seed| Vec::from_iter(schedule(seed).take(18).map(|fault| fault.kind));
        assert_eq!(kinds(1), kinds(1));
        assert_ne!(kinds(1), kinds(2));
        assert!(kinds(1).chunks(6).all(|round| Kind::ALL.iter().all(|kind| round.contains(kind))));
    }
}
