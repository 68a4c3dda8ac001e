//! Measures how long a member has had unanswered requests. Law V4 limits that time at the end of a run.
//!
//! The number of open requests at one moment says nothing. A member also sends requests of its own,
//! even when clients are silent. What matters is whether there is a moment without open requests.
//!
//! Law: if a request never gets its answer, the member becomes overdue, even if others are answered.
//!
//! Worked example: the leader compares hashes and asks for a read index. 200 µs later it has the
//! answer. A check between the two finds one open request, but the member is not overdue.

use std::time::Duration;

use crate::hardware::clock::Moment;

/// The longest time for an answer in a cluster without faults.
pub(crate) const PROMPT: Duration = Duration::from_secs(1);

/// The time since which a member has continuously had an unanswered request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OpenRequests {
    since: Option<Moment>,
}

impl OpenRequests {
    /// Records that a turn of the member has ended with `pending` open requests.
    pub(crate) fn turned(&mut self, now: Moment, pending: usize) {
        self.since = (pending > 0).then(|| self.since.unwrap_or(now));
    }

    pub(crate) fn is_overdue(self, now: Moment) -> bool {
        self.since.is_some_and(|since| now.since(since) > PROMPT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_that_stays_open_is_overdue() {
        let at = |ms: u64| Moment(ms * 1_000_000);
        let mut open_requests = OpenRequests::default();
        for round in 0..100 {
            open_requests.turned(at(round * 100), 1);
            assert!(!open_requests.is_overdue(at(round * 100 + 1)), "it was asked just now");
            open_requests.turned(at(round * 100 + 2), 0);
        }
        assert!(!open_requests.is_overdue(at(60_000)), "everything was answered");
        // One request never gets an answer, while others do.
        open_requests.turned(at(60_000), 1);
        open_requests.turned(at(60_500), 2);
        open_requests.turned(at(60_900), 1);
        assert!(!open_requests.is_overdue(at(61_000)));
        assert!(open_requests.is_overdue(at(61_001)));
    }
}
