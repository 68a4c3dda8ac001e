//! The order in which the password thread does its jobs, so that a flood of logins barely delays
//! other users.
//!
//! Laws:
//!  1. Users are served round-robin. Logins with the same stored hash belong to one user. All new
//!     passwords count as one more user, and so do all signatures.
//!  2. Logins with the same user and password that wait at the same time share one comparison. No
//!     result is kept for later logins, and each different password costs a whole comparison.
//!
//! Worked example: 1,000 clients of one user log in at once, and bob logs in after them. The thread
//! compares two or three passwords.

use std::collections::BTreeMap;
use std::sync::mpsc::Receiver;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use holdfast_core::support::fair_queue::FairQueue;

use super::{Done, Work};

/// The cost of a signature, and that of a hash, in the same unit.
const SIGNATURE_COST: u64 = 1;
const HASH_COST: u64 = 50;

/// Identifies a job whose result several requests can share. A login's key is a digest, so that the
/// time of a lookup reveals nothing about other passwords.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Own(u64),
    Login(Vec<u8>),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum User {
    Signatures,
    NewPasswords,
    WithHash(Bytes),
}

#[derive(Default)]
pub(super) struct Backlog {
    queue: FairQueue<User, (), (Key, Work)>,
    /// The numbers of the requests that wait for each job.
    numbers: BTreeMap<Key, Vec<u64>>,
}

impl Backlog {
    /// Does the next job that is still wanted, and returns its results. `None` if there is none.
    pub(super) fn work(
        &mut self,
        orders: &Receiver<(u64, Work)>,
        is_wanted: impl Fn(&u64) -> bool,
    ) -> Option<Vec<(u64, Done)>> {
        loop {
            orders.try_iter().for_each(|order| self.add(order));
            let (key, work) = self.queue.pop()?;
            let mut numbers = self.numbers.remove(&key)?;
            numbers.retain(&is_wanted);
            if numbers.is_empty() {
                continue;
            }
            return Some(match work.perform() {
                Done::Verified(is_right) => {
                    numbers.into_iter().map(|number| (number, Done::Verified(is_right))).collect()
                }
                done => vec![(numbers[0], done)],
            });
        }
    }

    pub(super) fn add(&mut self, (number, work): (u64, Work)) {
        let (user, key, cost) = match &work {
            Work::Sign { .. } => (User::Signatures, Key::Own(number), SIGNATURE_COST),
            Work::Hash { .. } => (User::NewPasswords, Key::Own(number), HASH_COST),
            Work::Verify { password, hash } => {
                let mut digest = Context::new(&SHA256);
                digest.update(&hash.0.len().to_le_bytes());
                digest.update(&hash.0);
                digest.update(&password.0);
                let key = Key::Login(digest.finish().as_ref().to_vec());
                (User::WithHash(hash.0.clone()), key, HASH_COST)
            }
        };
        let numbers = self.numbers.entry(key.clone()).or_default();
        numbers.push(number);
        if numbers.len() == 1 {
            self.queue.push((user, ()), cost, (key, work));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::super::hash;
    use super::*;

    fn login(user: u8, password: &str) -> Work {
        Work::Verify { password: password.into(), hash: hash(&"right".into(), 4, [user; 16]) }
    }

    /// Returns for each job the numbers of the requests that it answers, and their verdicts.
    fn rounds(logins: Vec<Work>, is_wanted: fn(&u64) -> bool) -> Vec<Vec<(u64, bool)>> {
        let (sender, orders) = channel();
        (0..).zip(logins).for_each(|order| sender.send(order).expect("the receiver is there"));
        drop(sender);
        let mut backlog = Backlog::default();
        let verdict = |(number, done)| (number, matches!(done, Done::Verified(true)));
        std::iter::from_fn(|| backlog.work(&orders, is_wanted))
            .map(|results| results.into_iter().map(verdict).collect())
            .collect()
    }

    #[test]
    fn equal_logins_share_a_comparison_and_others_get_their_own_verdict() {
        let logins =
            vec![login(1, "right"), login(1, "wrong"), login(1, "right"), login(1, "right")];
        let expected = [vec![(0, true), (3, true)], vec![(1, false)]];
        assert_eq!(rounds(logins, |number| *number != 2), expected);
    }

    #[test]
    fn password_guesses_for_one_user_do_not_delay_another_user() {
        let mut logins: Vec<Work> = (0..10).map(|guess| login(1, &guess.to_string())).collect();
        logins.push(login(2, "right"));
        assert_eq!(rounds(logins, |_| true)[1], [(10, true)]);
    }
}
