//! Lets a leader drop duplicates of other members' requests for a read index.
//!
//! The crate `raft` queues reads until a round of heartbeats has confirmed that the leader still
//! leads. It identifies a round by the context of the read that began it. A confirmed read also
//! confirms all reads that were queued before it. If a request were taken a second time, it would
//! be queued behind later reads. A late answer from the first round would then confirm those later
//! reads as well, although no member was asked after they arrived. A leader that was deposed in
//! between would answer them from old data.
//!
//! Leaves out this member's own reads ([`super::reads`]), which never repeat a context.
//!
//! Laws:
//!  1. While a member's process runs, each of its contexts is taken at most once, even if terms and
//!     roles change in between.
//!  2. A context that is [`REMEMBERED`] or more behind its sender's newest context is dropped. The
//!     sender retries with a new context.
//!  3. The memory for each member has a fixed size.
//!
//! Worked example: n2 asks with contexts 7 and 8, and 7 arrives once more. The second 7 is dropped.

use std::collections::BTreeMap;

use super::reads::ReadContext;
use crate::id::{Incarnation, MemberId};

/// The number of contexts remembered for each member: far more than a member has in flight.
const REMEMBERED: u64 = 64;

#[derive(Debug, Default)]
pub(super) struct ReadRequests(BTreeMap<MemberId, Taken>);

/// The read contexts that one incarnation of a member has used.
#[derive(Debug)]
struct Taken {
    incarnation: Incarnation,
    newest: u64,
    /// Bit n says whether the context with the number `newest - n` was seen.
    bits: u64,
}

impl ReadRequests {
    /// Whether a request of `from` for a read index is new. Remembers its context.
    pub(super) fn take(&mut self, from: MemberId, context: &[u8]) -> bool {
        let Some(asked) = ReadContext::decode(context).filter(|asked| asked.member == from) else {
            return false;
        };
        // A connection ends with its process. So no message of an earlier run arrives after the
        // first message of a later one.
        let taken = self.0.entry(from).or_insert(Taken::nothing(asked.incarnation));
        if taken.incarnation != asked.incarnation {
            *taken = Taken::nothing(asked.incarnation);
        }
        taken.take(asked.number)
    }

    /// Forgets all members that have left the cluster.
    pub(super) fn retain(&mut self, is_member: impl Fn(MemberId) -> bool) {
        self.0.retain(|member, _| is_member(*member));
    }
}

impl Taken {
    fn nothing(incarnation: Incarnation) -> Taken {
        Taken { incarnation, newest: 0, bits: 0 }
    }

    fn take(&mut self, number: u64) -> bool {
        if number > self.newest {
            let distance = u32::try_from(number - self.newest).unwrap_or(u32::MAX);
            self.bits = self.bits.checked_shl(distance).unwrap_or(0);
            self.newest = number;
        }
        let behind = self.newest - number;
        let is_new = behind < REMEMBERED && self.bits & (1 << behind) == 0;
        if is_new {
            self.bits |= 1 << behind;
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::support::rng::Rng;

    const FROM: MemberId = MemberId(2);

    fn context(incarnation: u64, number: u64) -> Vec<u8> {
        ReadContext { member: FROM, incarnation: Incarnation(incarnation), number }.encode()
    }

    #[test]
    fn each_read_context_is_accepted_once_in_any_order_of_arrival() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let (mut requests, mut taken, mut newest) =
                (ReadRequests::default(), BTreeSet::new(), 0);
            for _ in 0..300 {
                let number = match rng.below(20) {
                    0 => newest + rng.between(1, 200),
                    _ => (newest + 2).saturating_sub(rng.below(80)).max(1),
                };
                newest = newest.max(number);
                let expected = number + REMEMBERED > newest && taken.insert(number);
                let took = requests.take(FROM, &context(1, number));
                assert_eq!(took, expected, "seed {seed}: {number} of {newest}");
            }
        }
    }

    #[test]
    fn read_contexts_start_anew_after_a_restart_and_count_only_for_their_sender() {
        let mut requests = ReadRequests::default();
        assert!(requests.take(FROM, &context(1, u64::MAX)));
        assert!(!requests.take(FROM, &context(1, 1)));
        assert!(requests.take(FROM, &context(2, 1)));
        assert!(!requests.take(FROM, &context(2, 1)));
        assert!(!requests.take(MemberId(3), &context(2, 2)), "it is n2's");
        assert!(!requests.take(FROM, b"7"), "no member sends this");
        requests.retain(|member| member != FROM);
        assert!(requests.0.is_empty());
    }
}
