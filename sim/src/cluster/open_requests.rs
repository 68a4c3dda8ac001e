//! Measures how long a member has owed answers, for law V4.
//!
//! The number of open requests at one moment says nothing. A member also sends requests of its own,
//! even when clients are silent. What matters is whether there is a moment without open requests.
//!
//! Law: if a request never gets its answer, the debt becomes old, even if others are answered.
//!
//! Worked example: the leader compares hashes and asks for a read index. 200 µs later it has the
//! answer. A check between the two finds one open request, but no old debt.

use std::time::Duration;

use crate::hardware::clock::Moment;

/// The longest time for an answer in a cluster without faults.
pub(crate) const PROMPT: Duration = Duration::from_secs(1);

/// The time since which a member has always owed an answer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Debt {
    since: Option<Moment>,
}

impl Debt {
    /// A turn of the member has ended with `pending` open requests.
    pub(crate) fn turned(&mut self, now: Moment, pending: usize) {
        self.since = (pending > 0).then(|| self.since.unwrap_or(now));
    }

    /// Whether the member has owed answers for longer than [`PROMPT`].
    pub(crate) fn is_old(self, now: Moment) -> bool {
        self.since.is_some_and(|since| now.since(since) > PROMPT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_stays_is_a_debt_and_what_comes_and_goes_is_none() {
        let at = |ms: u64| Moment(ms * 1_000_000);
        let mut debt = Debt::default();
        for round in 0..100 {
            debt.turned(at(round * 100), 1);
            assert!(!debt.is_old(at(round * 100 + 1)), "it was asked just now");
            debt.turned(at(round * 100 + 2), 0);
        }
        assert!(!debt.is_old(at(60_000)), "everything was answered");
        // One request never gets an answer, while others do.
        debt.turned(at(60_000), 1);
        debt.turned(at(60_500), 2);
        debt.turned(at(60_900), 1);
        assert!(!debt.is_old(at(61_000)));
        assert!(debt.is_old(at(61_001)));
    }
}
