//! Authentication of clients: passwords, and the tokens that stand for them.
//!
//! The core decides what a user may do ([`holdfast_core::machine::guard`]). The modules here turn a
//! password into a token, and a token into the name of a user. The [`vault`] makes random bytes,
//! password hashes and signatures. [`tokens`] keeps simple tokens, and [`jwt`] signs and verifies
//! JSON web tokens.

pub mod jwt;
pub mod tokens;
pub mod vault;
pub(crate) mod verified;

use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_net::call::{Metadata, StreamId};

/// What a call says about its caller. A token is not verified yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Credential {
    #[default]
    None,
    Token(Token),
    /// The common name in the client certificate of the connection.
    Certificate(Arc<str>),
    /// A user whom this member has identified earlier in the same call. The call goes on when the
    /// user's token expires, and has the user's present permissions.
    User(Bytes),
    /// The call comes from within the process.
    System,
}

#[derive(Clone, Debug)]
pub struct Caller {
    pub call: StreamId,
    pub by: Credential,
}

impl Credential {
    /// Reads the credential from a call's metadata. A token takes precedence over the certificate,
    /// as in etcd, even if the token is invalid.
    pub fn of(metadata: Metadata) -> Credential {
        match (metadata.token, metadata.certified_user) {
            (Some(token), _) => Credential::token(token),
            (None, Some(user)) => Credential::Certificate(user),
            (None, None) => Credential::None,
        }
    }

    pub fn token(token: String) -> Credential {
        Credential::Token(Token(token.into()))
    }

    /// Whether the call goes on as one of these users, without its token.
    pub(crate) fn is_among(&self, users: &BTreeSet<Bytes>) -> bool {
        matches!(self, Credential::User(name) if users.contains(name))
    }
}

/// A token. Its debug output hides the text.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(pub Rc<str>);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

#[derive(Clone, Debug)]
pub struct AuthOptions {
    /// `--bcrypt-cost`: each step doubles the work of a hash.
    pub bcrypt_cost: u32,
    /// `--auth-token`, with its keys read.
    pub tokens: TokenOptions,
    /// The most passwords that are hashed or compared at the same time. Further requests are
    /// refused.
    pub hashes_max: usize,
    /// The most simple tokens. At the limit, a new token replaces the one that would expire first.
    pub tokens_max: usize,
    /// When the simple tokens expire. All edges of a member share it, and no other member does.
    pub token_ends: tokens::TokenEnds,
    /// The most calls that wait until this member applies the log entry of their token. Further
    /// calls do not wait: their token is checked at once.
    pub waiting_max: usize,
}

/// The kind of tokens that a member issues and accepts.
#[derive(Clone, Debug)]
pub enum TokenOptions {
    /// Random names. A member knows a token once it has applied the log entry that assigns it.
    Simple {
        /// `--auth-token-ttl`, counted from the last use.
        ttl: Duration,
    },
    Jwt(jwt::Signer),
    /// No tokens are issued, so nobody can authenticate.
    Nothing,
}

impl Default for AuthOptions {
    fn default() -> AuthOptions {
        AuthOptions {
            bcrypt_cost: BCRYPT_COST,
            tokens: TokenOptions::Simple { ttl: SIMPLE_TTL },
            hashes_max: 10_000,
            tokens_max: 100_000,
            token_ends: tokens::TokenEnds::default(),
            waiting_max: 256,
        }
    }
}

/// etcd's default `--bcrypt-cost`.
pub const BCRYPT_COST: u32 = 10;

/// etcd's default `--auth-token-ttl`.
pub const SIMPLE_TTL: Duration = Duration::from_secs(300);

/// The longest password in bytes. bcrypt ignores all further bytes, and etcd hashes no longer
/// password.
pub(crate) const PASSWORD_BYTES_MAX: usize = 72;
