//! Simple tokens: random names that stand for users. Every member that has applied the assignment
//! of a token keeps it in memory.
//!
//! The log assigns the tokens, and the core decides what a user may do.
//!
//! Laws:
//!  1. A token expires on a member if it was not used there for its time to live. Each member
//!     counts on its own. Each edge has its own table, but a use at one edge counts for all.
//!  2. The number of tokens is limited. At the limit, a new token replaces the one that would
//!     expire first.
//!  3. All tokens are lost when the process ends, and when a snapshot replaces log entries, because
//!     these entries may have revoked tokens.
//!
//! Worked example: bob logs in at member 1, and entry 17 assigns the token `abc….17` on all three
//! members. Bob uses it only on member 2, so it expires on members 1 and 3 after five minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::auth::TokenChange;
use holdfast_core::id::Index;
use holdfast_core::time::Instant;

use super::vault::Vault;

/// The tokens that one edge knows.
#[derive(Clone, Debug)]
pub struct SimpleTokens {
    ttl: Duration,
    most: usize,
    shared: TokenEnds,
    holders: BTreeMap<Box<str>, Holder>,
    /// The tokens by their ends. A use changes only [`Holder::end`], so these may be too early.
    queue: BTreeSet<(Instant, Box<str>)>,
}

#[derive(Clone, Debug)]
struct Holder {
    user: Bytes,
    end: Arc<End>,
    /// The time under which the token is in the queue.
    queued: Instant,
}

/// The time at which a token expires, in nanoseconds. It is 0 once an edge has seen it pass.
#[derive(Debug, Default)]
struct End(AtomicU64);

/// Lets the edges of one member find the end of a token. Its clones share it.
#[derive(Clone, Default)]
pub struct TokenEnds(Arc<Mutex<Ends>>);

#[derive(Default)]
struct Ends {
    by_token: BTreeMap<Box<str>, Weak<End>>,
    /// How many tokens were left when those that no edge knows were last removed.
    kept: usize,
}

impl fmt::Debug for TokenEnds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

impl TokenEnds {
    fn of(&self, token: &str) -> Arc<End> {
        let mut locked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Ends { by_token: ends, kept } = &mut *locked;
        if ends.len() > 2 * *kept {
            ends.retain(|_, end| end.strong_count() > 0);
            *kept = ends.len();
        }
        ends.get(token).and_then(Weak::upgrade).unwrap_or_else(|| {
            let end = Arc::default();
            ends.insert(token.into(), Arc::downgrade(&end));
            end
        })
    }
}

impl End {
    /// Moves the end to `until` at least, and returns it. `None` if it has passed. One atomic step
    /// decides that, so that no edge drops a token that another one prolongs.
    fn extend(&self, now: Instant, until: Instant) -> Option<Instant> {
        let next = |end: u64| if end > now.0 { end.max(until.0) } else { 0 };
        let (Ok(end) | Err(end)) = self.0.fetch_update(Relaxed, Relaxed, |end| Some(next(end)));
        Some(Instant(next(end))).filter(|end| *end > now)
    }
}

impl SimpleTokens {
    /// An empty table for at most `most` tokens.
    pub fn new(ttl: Duration, most: usize, shared: TokenEnds) -> SimpleTokens {
        let (holders, queue) = Default::default();
        SimpleTokens { ttl, most: most.max(1), shared, holders, queue }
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
                    let revoked = self.holders.extract_if(.., |_, it| it.user == user.as_bytes());
                    for (token, holder) in revoked {
                        self.queue.remove(&(holder.queued, token));
                    }
                }
                TokenChange::Ended { token } => self.remove(&String::from_utf8_lossy(&token.0)),
                TokenChange::Cleared => self.clear(),
            }
        }
    }

    /// Removes all tokens (law 3).
    pub fn clear(&mut self) {
        self.holders.clear();
        self.queue.clear();
    }

    /// The user of a token. The call counts as a use of the token.
    pub fn user(&mut self, now: Instant, token: &str) -> Option<Bytes> {
        self.shrink(now, self.most);
        let holder = self.holders.get(token)?;
        holder.end.extend(now, now + self.ttl)?;
        Some(holder.user.clone())
    }

    /// The user of a token. This does not count as a use of the token.
    pub(crate) fn holder(&self, token: &str) -> Option<&[u8]> {
        self.holders.get(token).map(|holder| &holder.user[..])
    }

    fn assign(&mut self, now: Instant, token: &str, user: Bytes) {
        self.remove(token);
        self.shrink(now, self.most - 1);
        let (end, queued) = (self.shared.of(token), now + self.ttl);
        end.0.fetch_max(queued.0, Relaxed);
        self.holders.insert(token.into(), Holder { user, end, queued });
        self.queue.insert((queued, token.into()));
    }

    fn remove(&mut self, token: &str) {
        if let Some((token, holder)) = self.holders.remove_entry(token) {
            self.queue.remove(&(holder.queued, token));
        }
    }

    /// Removes the expired tokens, and then those that would expire first, until `most` are left.
    fn shrink(&mut self, now: Instant, most: usize) {
        while self.queue.first().is_some_and(|(end, _)| *end <= now || self.holders.len() > most) {
            let (queued, token) = self.queue.pop_first().expect("it has a first");
            let holder = self.holders.get_mut(&token).expect("a queued token has a holder");
            match holder.end.extend(now, now).filter(|end| *end > queued) {
                Some(end) => {
                    holder.queued = end;
                    self.queue.insert((end, token));
                }
                None => drop(self.holders.remove(&token)),
            }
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

    fn table(most: usize) -> SimpleTokens {
        SimpleTokens::new(Duration::from_secs(10), most, TokenEnds::default())
    }

    fn at(seconds: u64) -> Instant {
        Instant(seconds * 1_000_000_000)
    }

    #[test]
    fn only_a_use_extends_the_life_of_a_token() {
        let mut tokens = table(8);
        tokens.follow(at(0), &[assigned("bob", "a.1"), assigned("bob", "b.2")]);
        assert_eq!(tokens.user(at(9), "a.1"), Some("bob".into()));
        assert_eq!(tokens.user(at(10), "b.2"), None, "its time is over");
        assert_eq!(tokens.user(at(18), "a.1"), Some("bob".into()));
        assert_eq!(tokens.user(at(28), "a.1"), None);
        assert!(tokens.holders.is_empty() && tokens.queue.is_empty());
    }

    #[test]
    fn a_use_at_one_edge_counts_for_the_others() {
        let mut first = table(8);
        let mut second = first.clone();
        for edge in [&mut first, &mut second] {
            edge.follow(at(0), &[assigned("bob", "a.1"), assigned("bob", "b.2")]);
        }
        assert!(first.user(at(9), "a.1").is_some());
        assert!(second.user(at(18), "a.1").is_some());
        assert_eq!(second.user(at(18), "b.2"), None);
        assert_eq!(first.user(at(9), "b.2"), None, "an edge with an older time agrees");
        assert_eq!(first.user(at(28), "a.1"), None);
        assert_eq!(second.user(at(28), "a.1"), None);
        for index in 0..100 {
            first.follow(at(28), &[assigned("bob", &format!("c.{index}"))]);
        }
        assert!(first.shared.0.lock().expect("nobody panics").by_token.len() <= 2 * 8);
    }

    #[test]
    fn log_entries_revoke_tokens() {
        let mut tokens = table(8);
        let all = [assigned("bob", "a.1"), assigned("ann", "b.2"), assigned("bob", "c.3")];
        tokens.follow(at(0), &all);
        tokens.follow(at(1), &[TokenChange::Revoked { user: "bob".to_owned(), is_deleted: false }]);
        assert_eq!(tokens.user(at(1), "a.1"), None);
        assert_eq!(tokens.user(at(1), "c.3"), None);
        assert_eq!(tokens.user(at(1), "b.2"), Some("ann".into()));
        tokens.follow(at(1), &[TokenChange::Cleared]);
        assert_eq!(tokens.user(at(1), "b.2"), None);
        assert!(tokens.holders.is_empty() && tokens.queue.is_empty());
    }

    #[test]
    fn at_the_limit_the_token_that_expires_first_is_dropped() {
        let mut tokens = table(2);
        tokens.follow(at(0), &[assigned("a", "a.1")]);
        tokens.follow(at(1), &[assigned("b", "b.2")]);
        assert!(tokens.user(at(2), "a.1").is_some());
        tokens.follow(at(3), &[assigned("c", "c.3")]);
        assert_eq!(tokens.user(at(3), "b.2"), None);
        assert!(tokens.user(at(3), "a.1").is_some() && tokens.user(at(3), "c.3").is_some());
        assert_eq!((tokens.holders.len(), tokens.queue.len()), (2, 2));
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
