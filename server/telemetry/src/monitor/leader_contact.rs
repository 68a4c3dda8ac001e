//! Remembers when a member has last heard from a leader.
//!
//! A member still names its leader for up to two election timeouts after the last message. It does so,
//! too, when its process resumes after a long pause. So the newest observations of a leader do not count.
//!
//! Worked example: a member has a leader at 10:00:00 and 10:00:02, and is paused. It still names that
//! leader at 11:00:00, and none at 11:00:02. Its last contact counts as 10:00:00.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of times kept. They cover the longest election timeout.
const TIMES_MAX: usize = 64;

/// The last times with a leader, in milliseconds since 1970. The newest comes first.
#[derive(Default)]
pub struct LeaderContact(VecDeque<u64>);

impl LeaderContact {
    /// Call this once in each period of the monitor.
    pub fn observe(&mut self, time: u64, has_leader: bool) {
        if has_leader {
            self.0.truncate(TIMES_MAX - 1);
            self.0.push_front(time);
        }
    }

    /// A time shortly before the last contact with a leader. `None` if the member has had a leader
    /// for less than about two election timeouts in total.
    pub fn last(&self, election_timeout: Duration) -> Option<u64> {
        let doubtful = (2 * election_timeout.as_millis()).div_ceil(super::PERIOD.as_millis()) + 1;
        self.0.get(doubtful as usize).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_contact_is_before_a_pause_even_if_the_member_still_names_its_leader() {
        let (mut contact, timeout) = (LeaderContact::default(), Duration::from_secs(1));
        assert_eq!(contact.last(timeout), None);
        for (second, has_leader) in
            [(2, true), (4, true), (3600, true), (3602, true), (3604, false)]
        {
            contact.observe(second * 1000, has_leader);
        }
        assert_eq!(contact.last(timeout), Some(4000));
    }
}
