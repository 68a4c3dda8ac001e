//! Identifies the caller of a call, and checks its permission to read.
//!
//! [`Guard`] decides what is permitted, by the tables of the state that is read. Writes are not
//! checked here, but when they are applied.
//!
//! Laws:
//!  1. While authentication is off, tokens and certificates are ignored.
//!  2. A simple token is checked only after this member has applied the entry that assigned it.
//!  3. A fenced member cannot write a login to the log, and its passwords may be outdated. So the
//!     token of such a login is valid only at this edge, and only until the member is no longer
//!     fenced or the users change.
//!
//! Worked example: the token `abc….17` arrives at a member that has applied entry 15. Its call
//! waits. Once entry 17 is applied, the token is bob's, or is invalid.

use bytes::Bytes;
use holdfast_core::api::auth::{AuthState, Secret, TokenChange};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Identity, Txn};
use holdfast_core::id::Index;
use holdfast_core::machine::guard::{Act, Guard, KeyReader};
use holdfast_core::store::View;
use holdfast_core::takeover::Rules;
use holdfast_core::time::Instant;

use crate::auth::jwt::{Claims, Signer};
use crate::auth::tokens::{self, SimpleTokens, TokenEnds};
use crate::auth::vault::Vault;
use crate::auth::verified::VerifiedTokens;
use crate::auth::{AuthOptions, Credential, SIMPLE_TTL, TokenOptions};

/// The most tokens that a fenced member keeps for its local logins.
const RESCUERS_MAX: usize = 64;
/// The most bytes of a user's name in reports.
const NAME_BYTES_MAX: usize = 128;

pub(super) struct Access {
    guard: Guard,
    pub tokens: Tokens,
    /// The tokens of logins at a fenced member, which only this edge accepts (law 3).
    rescuers: SimpleTokens,
    rules: Rules,
    /// Random bytes, the wall clock, and slow cryptography.
    pub vault: Box<dyn Vault>,
    now: Instant,
}

#[derive(Clone)]
pub(super) enum Tokens {
    Simple(SimpleTokens),
    Signed { signer: Signer, verified: VerifiedTokens },
    Nothing,
}

/// How a user whose password was right gets a token.
pub(super) enum Issue {
    /// A simple token, which the log entry assigns. The string is the token's random part.
    Named(String),
    /// A signed token. It is signed after the login's log entry is applied.
    Signed(Signer),
}

impl Access {
    /// Starts with the users and roles in `view`.
    pub(super) fn new(options: &AuthOptions, view: &dyn View, vault: Box<dyn Vault>) -> Access {
        let tokens = match &options.tokens {
            TokenOptions::Simple { ttl } => Tokens::Simple(SimpleTokens::new(
                *ttl,
                options.tokens_max,
                options.token_ends.clone(),
            )),
            TokenOptions::Jwt(signer) => {
                Tokens::Signed { signer: signer.clone(), verified: VerifiedTokens::default() }
            }
            TokenOptions::Nothing => Tokens::Nothing,
        };
        let guard = Guard::load(view);
        let rescuers = SimpleTokens::new(SIMPLE_TTL, RESCUERS_MAX, TokenEnds::default());
        Access { guard, tokens, rescuers, rules: Rules::of(view), vault, now: Instant(0) }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    /// Updates the auth data from a newly published state, and applies its token changes.
    pub(super) fn published(&mut self, view: &dyn View, changes: &[TokenChange], restored: bool) {
        let before = self.guard.state();
        self.guard.refresh(view);
        self.rules = if restored { Rules::of(view) } else { self.rules.advanced(view) };
        if self.guard.state() != before {
            self.end_rescue();
        }
        if let Tokens::Simple(simple) = &mut self.tokens {
            if restored {
                simple.clear();
            }
            simple.follow(self.now, changes);
        }
    }

    pub(super) fn state(&self) -> AuthState {
        self.guard.state()
    }

    /// The entry that must be applied before the caller can be identified (law 2).
    pub(super) fn waits_for(&self, by: &Credential) -> Option<Index> {
        match (by, &self.tokens) {
            (Credential::Token(token), Tokens::Simple(_)) if self.guard.state().enabled => {
                tokens::assigned_at(&token.0)
                    .map(|named| Index(named.0.saturating_add(self.rules.token_lag())))
            }
            _ => None,
        }
    }

    /// Identifies the caller.
    ///
    /// # Errors
    /// The token is invalid.
    pub(super) fn identify(&mut self, by: &Credential) -> Result<Identity, Rejection> {
        if *by == Credential::System {
            return Ok(Identity::SYSTEM);
        }
        let state = self.guard.state();
        match by {
            Credential::Token(token) if state.enabled => {
                self.holder(&token.0, state.revision).ok_or(Rejection::InvalidAuthToken)
            }
            Credential::Certificate(user) if state.enabled => Ok(Identity {
                user: Bytes::copy_from_slice(user.as_bytes()),
                auth_revision: state.revision,
            }),
            Credential::User(user) if state.enabled => {
                Ok(Identity { user: user.clone(), auth_revision: state.revision })
            }
            _ => Ok(Identity::default()),
        }
    }

    /// A credential that outlasts the caller's token. Without a valid token it is `by` itself.
    pub(super) fn lasting(&mut self, by: &Credential) -> Credential {
        self.token_user(by).map_or_else(|| by.clone(), |who| Credential::User(who.user))
    }

    /// The user of a valid token. `None` for a JWT that is older than the last change of users or
    /// roles, because its password may have changed since.
    pub(super) fn current_user(&mut self, by: &Credential) -> Option<Credential> {
        let who = self.token_user(by)?;
        (who.auth_revision >= self.state().revision).then_some(Credential::User(who.user))
    }

    fn token_user(&mut self, by: &Credential) -> Option<Identity> {
        let Credential::Token(_) = by else { return None };
        self.identify(by).ok().filter(|who| !who.user.is_empty())
    }

    /// The caller's name for reports, if it is known without verifying a token. A certificate gives
    /// a name even while authentication is off.
    pub(super) fn name_of(&self, by: &Credential) -> Bytes {
        let name = match (by, &self.tokens) {
            (Credential::Certificate(name), _) => Some(name.as_bytes()),
            (Credential::User(name), _) => Some(&name[..]),
            (Credential::Token(token), Tokens::Simple(simple)) => simple.holder(&token.0),
            (Credential::Token(token), Tokens::Signed { verified, .. }) => {
                verified.known(&token.0).map(|claims| &claims.user[..])
            }
            _ => None,
        };
        name.unwrap_or_default().iter().take(NAME_BYTES_MAX).copied().collect()
    }

    /// Checks the caller's permission for the act against `view`, the last published state.
    ///
    /// # Errors
    /// The token is invalid, or the guard refuses.
    pub(super) fn permit(
        &mut self,
        view: &dyn View,
        by: &Credential,
        act: Act<'_>,
    ) -> Result<(), Rejection> {
        let who = self.identify(by)?;
        self.guard.permit(view, &who, act)
    }

    /// As [`Access::permit`], for a transaction of reads. As in etcd, an outdated token is refused even if
    /// the transaction names no key.
    pub(super) fn permit_txn(
        &mut self,
        view: &dyn View,
        by: &Credential,
        txn: &Txn,
    ) -> Result<(), Rejection> {
        let who = self.identify(by)?;
        self.guard.permit(view, &who, Act::Txn(txn))?;
        let is_old = (1..self.state().revision).contains(&who.auth_revision);
        if is_old { Err(Rejection::AuthOldRevision) } else { Ok(()) }
    }

    /// Returns a permission checker for the keys in the caller's answer. `None` if the caller may
    /// see all keys.
    ///
    /// # Errors
    /// As for [`Access::permit`]. The caller must at least be identified.
    pub(super) fn reader(
        &mut self,
        view: &dyn View,
        by: &Credential,
    ) -> Result<Option<KeyReader>, Rejection> {
        let who = self.identify(by)?;
        self.guard.permit(view, &who, Act::Identified)?;
        Ok(self.guard.reader(view, &who))
    }

    /// How the next user that logs in gets its token.
    ///
    /// # Errors
    /// This member issues no tokens.
    pub(super) fn issue(&mut self) -> Result<Issue, Rejection> {
        match &self.tokens {
            Tokens::Simple(_) => Ok(Issue::Named(tokens::draw(&mut *self.vault))),
            Tokens::Signed { signer, .. } if signer.can_sign() => Ok(Issue::Signed(signer.clone())),
            Tokens::Signed { .. } => Err(Rejection::VerifyOnly),
            Tokens::Nothing => Err(Rejection::AuthFailed),
        }
    }

    /// Whether a user may do all that root may.
    pub(super) fn is_admin(&mut self, view: &dyn View, user: &str) -> bool {
        let user = Bytes::copy_from_slice(user.as_bytes());
        let who = Identity { user, auth_revision: self.state().revision };
        self.guard.permit(view, &who, Act::Admin).is_ok()
    }

    /// Makes a token for a user who has logged in at a fenced member (law 3).
    pub(super) fn admit_rescuer(&mut self, user: String) -> Secret {
        let token = Secret::from(tokens::draw(&mut *self.vault).as_str());
        self.rescuers.follow(self.now, &[TokenChange::Assigned { user, token: token.clone() }]);
        token
    }

    pub(super) fn end_rescue(&mut self) {
        self.rescuers.clear();
    }

    fn holder(&mut self, token: &str, revision: u64) -> Option<Identity> {
        if let Some(user) = self.rescuers.user(self.now, token) {
            return Some(Identity { user, auth_revision: revision });
        }
        match &mut self.tokens {
            Tokens::Simple(simple) => {
                let user = simple.user(self.now, token)?;
                Some(Identity { user, auth_revision: revision })
            }
            Tokens::Signed { signer, verified } => {
                let now = self.vault.unix_seconds();
                let Claims { user, revision, .. } =
                    verified.valid(token, now, || signer.verify(token, now))?;
                Some(Identity { user: Bytes::copy_from_slice(&user), auth_revision: revision })
            }
            Tokens::Nothing => None,
        }
    }
}
