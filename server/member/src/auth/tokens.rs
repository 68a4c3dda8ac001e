//! Simple tokens: random names that stand for users. Every member that has applied the assignment
//! of a token keeps it in memory.
//!
//! The log assigns the tokens, and the core decides what a user may do.
//!
//! Laws:
//!  1. A token expires on a member if it was not used there for its time to live. Each member
//!     counts on its own.
//!  2. The number of tokens is limited. At the limit, a new token replaces the one that would
//!     expire first.
//!  3. All tokens are lost when the process ends, and when a snapshot replaces log entries, because
//!     these entries may have revoked tokens.
//!
//! Worked example: bob logs in at member 1, and entry 17 assigns the token `abc….17` on all three
//! members. Bob uses it only on member 2, so it expires on members 1 and 3 after five minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::auth::TokenChange;
use holdfast_core::id::Index;
use holdfast_core::time::Instant;

use super::vault::Vault;

#[derive(Clone, Debug)]
pub struct SimpleTokens {
    ttl: Duration,
    most: usize,
    users: BTreeMap<Box<str>, (Bytes, Instant)>,
    ends: BTreeSet<(Instant, Box<str>)>,
}

impl SimpleTokens {
    /// An empty table for at most `most` tokens.
    pub fn new(ttl: Duration, most: usize) -> SimpleTokens {
        SimpleTokens { ttl, most: most.max(1), users: BTreeMap::new(), ends: BTreeSet::new() }
    }

    /// Applies the token changes of log entries.
    pub fn follow(&mut self, now: Instant, changes: &[TokenChange]) {
        for change in changes {
            match change {
                TokenChange::Assigned { user, token } => {
                    if let Ok(token) = str::from_utf8(&token.0) {
                        self.assign(now, token, Bytes::copy_from_slice(user.as_bytes()));
                    }
                }
                TokenChange::Revoked { user, .. } => {
                    let ends = &mut self.ends;
                    self.users.retain(|token, (holder, end)| {
                        let stays = *holder != user.as_bytes();
                        if !stays {
                            ends.remove(&(*end, token.clone()));
                        }
                        stays
                    });
                }
                TokenChange::Cleared => self.clear(),
            }
        }
    }

    /// Removes all tokens (law 3).
    pub fn clear(&mut self) {
        self.users.clear();
        self.ends.clear();
    }

    /// The user of a token. The call counts as a use of the token.
    pub fn user(&mut self, now: Instant, token: &str) -> Option<Bytes> {
        self.expire(now);
        let (user, end) = self.users.get_mut(token)?;
        let name: Box<str> = token.into();
        self.ends.remove(&(*end, name.clone()));
        *end = now + self.ttl;
        self.ends.insert((*end, name));
        Some(user.clone())
    }

    /// The user of a token. This does not count as a use of the token.
    pub(crate) fn holder(&self, token: &str) -> Option<&[u8]> {
        self.users.get(token).map(|(user, _)| &user[..])
    }

    fn assign(&mut self, now: Instant, token: &str, user: Bytes) {
        self.expire(now);
        while self.users.len() >= self.most
            && let Some((_, first)) = self.ends.pop_first()
        {
            self.users.remove(&first);
        }
        let end = now + self.ttl;
        if let Some((_, before)) = self.users.insert(token.into(), (user, end)) {
            self.ends.remove(&(before, token.into()));
        }
        self.ends.insert((end, token.into()));
    }

    fn expire(&mut self, now: Instant) {
        while let Some((end, token)) = self.ends.pop_first() {
            if end > now {
                self.ends.insert((end, token));
                return;
            }
            self.users.remove(&token);
        }
    }
}

/// The log entry that assigned a token; `None` if the text is no simple token.
pub fn assigned_at(token: &str) -> Option<Index> {
    let (_, index) = token.split_once('.')?;
    let digits = !index.is_empty() && index.bytes().all(|byte| byte.is_ascii_digit());
    if digits { index.parse().ok().map(Index) } else { None }
}

/// The part of a new token that cannot be guessed: 16 letters.
pub fn draw(vault: &mut dyn Vault) -> String {
    let mut token = String::with_capacity(LETTERS);
    while token.len() < LETTERS {
        let mut byte = [0];
        vault.draw(&mut byte);
        // Bytes in the last, incomplete group of 52 are skipped, because they would make the first
        // letters likelier.
        if usize::from(byte[0]) < 256 / ALPHABET.len() * ALPHABET.len() {
            token.push(char::from(ALPHABET[usize::from(byte[0]) % ALPHABET.len()]));
        }
    }
    token
}

const ALPHABET: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

const LETTERS: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::vault::InlineVault;

    fn assigned(user: &str, token: &str) -> TokenChange {
        TokenChange::Assigned { user: user.to_owned(), token: token.into() }
    }

    fn at(seconds: u64) -> Instant {
        Instant(seconds * 1_000_000_000)
    }

    #[test]
    fn only_a_use_extends_the_life_of_a_token() {
        let mut tokens = SimpleTokens::new(Duration::from_secs(10), 8);
        tokens.follow(at(0), &[assigned("bob", "a.1"), assigned("bob", "b.2")]);
        assert_eq!(tokens.user(at(9), "a.1"), Some("bob".into()));
        assert_eq!(tokens.user(at(10), "b.2"), None, "its time is over");
        assert_eq!(tokens.user(at(18), "a.1"), Some("bob".into()));
        assert_eq!(tokens.user(at(28), "a.1"), None);
        assert!(tokens.users.is_empty() && tokens.ends.is_empty());
    }

    #[test]
    fn log_entries_revoke_tokens() {
        let mut tokens = SimpleTokens::new(Duration::from_secs(10), 8);
        let all = [assigned("bob", "a.1"), assigned("ann", "b.2"), assigned("bob", "c.3")];
        tokens.follow(at(0), &all);
        tokens.follow(at(1), &[TokenChange::Revoked { user: "bob".to_owned(), is_deleted: false }]);
        assert_eq!(tokens.user(at(1), "a.1"), None);
        assert_eq!(tokens.user(at(1), "c.3"), None);
        assert_eq!(tokens.user(at(1), "b.2"), Some("ann".into()));
        tokens.follow(at(1), &[TokenChange::Cleared]);
        assert_eq!(tokens.user(at(1), "b.2"), None);
        assert!(tokens.users.is_empty() && tokens.ends.is_empty());
    }

    #[test]
    fn at_the_limit_the_token_that_expires_first_is_dropped() {
        let mut tokens = SimpleTokens::new(Duration::from_secs(10), 2);
        tokens.follow(at(0), &[assigned("a", "a.1")]);
        tokens.follow(at(1), &[assigned("b", "b.2")]);
        assert!(tokens.user(at(2), "a.1").is_some());
        tokens.follow(at(3), &[assigned("c", "c.3")]);
        assert_eq!(tokens.user(at(3), "b.2"), None);
        assert!(tokens.user(at(3), "a.1").is_some() && tokens.user(at(3), "c.3").is_some());
        assert_eq!((tokens.users.len(), tokens.ends.len()), (2, 2));
    }

    #[test]
    fn a_token_ends_with_the_index_of_its_log_entry() {
        for (token, index) in [
            ("abc.17", Some(17)),
            (".17", Some(17)),
            ("abc.", None),
            ("abc", None),
            ("a.b.17", None),
            ("abc.+7", None),
            ("abc.99999999999999999999", None),
        ] {
            assert_eq!(assigned_at(token), index.map(Index), "{token}");
        }
    }

    #[test]
    fn drawn_tokens_consist_of_letters_and_differ() {
        let mut vault = InlineVault::new(1);
        let names: Vec<String> = (0..20).map(|_| draw(&mut vault)).collect();
        assert!(names.iter().all(|name| name.len() == 16));
        assert!(names.iter().all(|name| name.bytes().all(|byte| byte.is_ascii_alphabetic())));
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), 20);
    }
}
