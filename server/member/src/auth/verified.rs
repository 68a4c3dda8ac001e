//! Remembers the signed tokens that were verified, because checking a signature costs more than a get.
//!
//! Laws:
//!  1. At most [`TOKENS_MAX`] tokens are remembered. A further token replaces a random one. So with
//!     more clients than that, only some calls get slower.
//!  2. Expired tokens are never returned, and are dropped by the first new token after [`SWEEP_SECONDS`].

use std::collections::BTreeMap;

use super::jwt::Claims;

const TOKENS_MAX: usize = 16_384;
const SWEEP_SECONDS: u64 = 60;

/// The claims of verified tokens. Times are seconds since 1970.
#[derive(Clone, Default)]
pub(crate) struct VerifiedTokens {
    claims: BTreeMap<u64, (Box<str>, Claims)>,
    swept_at: u64,
}

/// The last bytes of a token. They are part of its signature, and so are evenly distributed.
fn key_of(token: &str) -> u64 {
    token.bytes().rev().take(8).fold(0, |key, byte| key << 8 | u64::from(byte))
}

impl VerifiedTokens {
    /// The claims of a remembered token, also if it has expired.
    pub(crate) fn known(&self, token: &str) -> Option<&Claims> {
        self.claims
            .get(&key_of(token))
            .filter(|(known, _)| **known == *token)
            .map(|(_, claims)| claims)
    }

    /// The claims of a valid token. `verify` is called if the token is not remembered.
    pub(crate) fn valid(
        &mut self,
        token: &str,
        now: u64,
        verify: impl FnOnce() -> Option<Claims>,
    ) -> Option<Claims> {
        let lives = |claims: &Claims| claims.expires == 0 || now < claims.expires;
        if let Some(claims) = self.known(token).filter(|claims| lives(claims)) {
            return Some(claims.clone());
        }
        let claims = verify()?;
        if now.abs_diff(self.swept_at) >= SWEEP_SECONDS {
            self.swept_at = now;
            self.claims.retain(|_, (_, claims)| lives(claims));
        }
        let key = key_of(token);
        if self.claims.len() >= TOKENS_MAX {
            let neighbour = self.claims.range(key..).next().or(self.claims.first_key_value());
            let neighbour = *neighbour.expect("it is full").0;
            self.claims.remove(&neighbour);
        }
        self.claims.insert(key, (token.into(), claims.clone()));
        Some(claims)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::support::rng::Rng;

    use super::*;

    /// Uses each of `count` tokens once, and returns the number of signatures that were checked.
    fn checks(tokens: &mut VerifiedTokens, count: usize, now: u64) -> usize {
        let (mut checks, mut signatures) = (0, Rng::new(now));
        for number in 0..count {
            let token = format!("{number}.{:016x}", signatures.next());
            let verify = || {
                checks += 1;
                Some(Claims { user: b"alice"[..].into(), revision: 1, expires: now + 100 })
            };
            assert!(tokens.valid(&token, now, verify).is_some());
        }
        checks
    }

    #[test]
    fn most_tokens_stay_remembered_when_the_limit_is_exceeded_by_a_tenth() {
        let (mut tokens, count) = (VerifiedTokens::default(), TOKENS_MAX + TOKENS_MAX / 10);
        assert_eq!(checks(&mut tokens, count, 1000), count);
        assert!(checks(&mut tokens, count, 1000) < count / 4);
        assert_eq!(tokens.claims.len(), TOKENS_MAX);
        assert_eq!((checks(&mut tokens, 3, 1100), tokens.claims.len()), (3, 3), "law 2");
    }

    #[test]
    fn a_token_that_copies_a_remembered_signature_is_still_checked() {
        let mut tokens = VerifiedTokens::default();
        let claims = Claims { user: b"alice"[..].into(), revision: 1, expires: 0 };
        assert!(tokens.valid("alice.signature", 1, || Some(claims)).is_some());
        assert!(tokens.valid("root.signature", 1, || None).is_none());
        assert!(tokens.valid("alice.signature", 1, || None).is_some());
    }
}
