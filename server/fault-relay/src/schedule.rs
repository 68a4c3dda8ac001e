//! Draws an endless sequence of faults from a seed.
//!
//! Law: each round has every kind of fault. So a short run meets them all.

use std::time::Duration;

use holdfast_core::support::rng::Rng;

/// A lease expires at most this long after its TTL, unless the leader changes.
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A write is committed, and the connection breaks before its answer. A blind retry applies it twice.
    LoseAnswer,
    /// Open calls fail, and the next leader extends all leases.
    KillLeader,
    /// A client hears nothing, and then finds its connections broken. Its lease may be gone.
    CutOff,
    /// A client is paused, and then acts on answers that are out of date.
    Pause,
    /// A watch falls behind, breaks, and finds its revision compacted.
    CompactDuringReconnect,
    /// Every connection is refused for a while.
    RestartAll,
    /// One member shuts down gracefully, as in a rolling upgrade. Its streams end.
    RestartMember,
    /// One member is paused. Afterwards it executes calls that their clients have given up on.
    FreezeMember,
    /// One member reaches no peer. It answers serializable reads from its old state.
    IsolateMember,
    /// Requests arrive, but their answers are late. So a call takes effect although it times out.
    DelayAnswers,
    /// Connections die, and a client that only listens never learns that.
    LeaveHalfOpen,
    /// A connection breaks between two messages of a stream.
    BreakStream,
    /// A client's program dies between two of its steps, and is started again.
    Crash,
}

impl Kind {
    pub const ALL: [Kind; 13] = [
        Kind::LoseAnswer,
        Kind::KillLeader,
        Kind::CutOff,
        Kind::Pause,
        Kind::CompactDuringReconnect,
        Kind::RestartAll,
        Kind::RestartMember,
        Kind::FreezeMember,
        Kind::IsolateMember,
        Kind::DelayAnswers,
        Kind::LeaveHalfOpen,
        Kind::BreakStream,
        Kind::Crash,
    ];

    /// The name of the method that injects this fault.
    pub fn name(self) -> &'static str {
        match self {
            Kind::LoseAnswer => "lose_answer",
            Kind::KillLeader => "kill_leader",
            Kind::CutOff => "cut_off",
            Kind::Pause => "pause",
            Kind::CompactDuringReconnect => "compact_during_reconnect",
            Kind::RestartAll => "restart_all",
            Kind::RestartMember => "restart_member",
            Kind::FreezeMember => "freeze_member",
            Kind::IsolateMember => "isolate_member",
            Kind::DelayAnswers => "delay_answers",
            Kind::LeaveHalfOpen => "leave_half_open",
            Kind::BreakStream => "break_stream",
            Kind::Crash => "crash",
        }
    }

    /// Whether the fault has no duration: it waits for a certain message, and then strikes once.
    pub fn is_trap(self) -> bool {
        matches!(self, Kind::LoseAnswer | Kind::BreakStream)
    }

    /// Whether the fault may last until a client's timeouts expire.
    fn may_last_long(self) -> bool {
        use Kind::*;
        [CutOff, Pause, RestartAll, FreezeMember, IsolateMember, DelayAnswers].contains(&self)
    }
}

#[derive(Clone, Debug)]
pub struct Planned {
    pub kind: Kind,
    /// Randomness for the choices that depend on the cluster: when to strike, and whom.
    pub rng: Rng,
    lasts: Duration,
    outlasts_leases: bool,
}

impl Planned {
    /// The duration of the fault for a client whose longest lease has this time to live.
    pub fn lasts(&self, ttl: Duration) -> Duration {
        match self.kind {
            kind if kind.is_trap() => Duration::ZERO,
            Kind::CutOff | Kind::Pause if self.outlasts_leases => {
                self.lasts.max(ttl + EXPIRY_DELAY_MAX)
            }
            _ => self.lasts,
        }
    }

    /// The same fault, shortened to `limit`. It lasts longer only if it must outlast a lease.
    #[must_use]
    pub fn at_most(self, limit: Duration) -> Planned {
        Planned { lasts: self.lasts.min(limit), ..self }
    }
}

/// Draws up to three breaks in a row, each as the number of stream messages that pass before it. A
/// later break hits the stream that resumes after the earlier one.
pub fn stream_breaks(rng: &mut Rng) -> Vec<usize> {
    (0..rng.between(1, 3)).map(|_| [0, 1, 1, 1, 2, 3, 5][rng.below(7) as usize]).collect()
}

pub fn schedule(seed: u64) -> impl Iterator<Item = Planned> {
    schedule_with(seed, &[])
}

/// Like [`schedule`], with these further faults in each round.
pub fn schedule_with(seed: u64, further: &[Kind]) -> impl Iterator<Item = Planned> {
    let (mut rng, mut round) = (Rng::new(seed), Vec::<Kind>::new());
    std::iter::repeat_with(move || {
        if round.is_empty() {
            round.extend(Kind::ALL.iter().chain(further));
        }
        let kind = round.swap_remove(rng.below(round.len() as u64) as usize);
        // The usual timeouts of clients are 5, 10, 15 and 30 s.
        let (least, most) = match rng.below(10) {
            0..=2 if kind.may_last_long() => (30, 120),
            3..=4 if kind.may_last_long() => (120, 400),
            _ => (2, 30),
        };
        Planned {
            kind,
            rng: Rng::new(rng.next()),
            lasts: Duration::from_millis(100 * rng.between(least, most)),
            outlasts_leases: rng.chance(70),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_round_has_every_kind_of_fault_in_an_order_set_by_the_seed() {
        let kinds = |seed| Vec::from_iter(schedule(seed).take(39).map(|fault| fault.kind));
        assert_eq!(kinds(1), kinds(1));
        assert_ne!(kinds(1), kinds(2));
        assert!(kinds(1).chunks(13).all(|round| Kind::ALL.iter().all(|kind| round.contains(kind))));
    }
}
