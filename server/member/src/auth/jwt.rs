//! Signs and verifies JSON web tokens, which name a user, an auth revision and an expiry time.
//!
//! ```text
//! base64url(header) . base64url(claims) . base64url(signature)
//! header = {"alg":"RS256","typ":"JWT"}    claims = {"exp":…,"revision":…,"username":"…"}
//! ```
//!
//! The core refuses a token whose revision is older than the current auth revision.
//!
//! Law: a token is accepted only if it is signed by the configured method with the configured key,
//! names a user and a revision, and has not expired.
//!
//! Worked example: `--auth-token jwt,sign-method=HS256,priv-key=k,ttl=1m` signs tokens with the
//! bytes of the file `k`. They expire after a minute. With `pub-key` alone, a member can verify
//! tokens, but not sign them.

mod key;

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use holdfast_core::api::auth::Secret;
use serde_json::{Value, json};

use key::Key;

/// Go's `RawURLEncoding`: no padding, and the bits after the last byte do not matter.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireNone),
);

/// How long a token is valid if `ttl` is not given (etcd's default).
const TTL: Duration = Duration::from_secs(300);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims {
    pub user: Bytes,
    /// The auth revision at which the token was made.
    pub revision: u64,
    /// When the token expires, in seconds since 1970; 0 if another program has signed it without an
    /// expiry time.
    pub expires: u64,
}

#[derive(Clone, Debug)]
pub struct Signer {
    method: Method,
    key: Arc<Key>,
    ttl: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// HMAC, with the hash size in bits.
    Hs(u16),
    /// RSA with PKCS#1 1.5, with the hash size in bits.
    Rs(u16),
    /// RSA with PSS, with the hash size in bits.
    Ps(u16),
    /// ECDSA, with the hash size in bits. 512 means the curve P-521.
    Es(u16),
    EdDsa,
}

impl Method {
    const NAMES: [(&'static str, Method); 13] = [
        ("HS256", Method::Hs(256)),
        ("HS384", Method::Hs(384)),
        ("HS512", Method::Hs(512)),
        ("RS256", Method::Rs(256)),
        ("RS384", Method::Rs(384)),
        ("RS512", Method::Rs(512)),
        ("PS256", Method::Ps(256)),
        ("PS384", Method::Ps(384)),
        ("PS512", Method::Ps(512)),
        ("ES256", Method::Es(256)),
        ("ES384", Method::Es(384)),
        ("ES512", Method::Es(512)),
        ("EdDSA", Method::EdDsa),
    ];

    fn of(name: &str) -> Option<Method> {
        Method::NAMES.iter().find(|(known, _)| *known == name).map(|(_, method)| *method)
    }

    fn name(self) -> &'static str {
        let row = Method::NAMES.iter().find(|(_, method)| *method == self);
        row.expect("every method has a name").0
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JwtOptions {
    pub sign_method: String,
    /// `pub-key`: a file; empty when not given.
    pub pub_key: String,
    /// `priv-key`: a file; empty when not given.
    pub priv_key: String,
    pub ttl: Option<Duration>,
}

impl Signer {
    /// Reads the keys that the options name.
    ///
    /// # Errors
    /// A message for the operator: the method is unknown, a file cannot be read, a key is invalid
    /// or missing, or the two keys do not belong together.
    pub fn load(options: &JwtOptions) -> Result<Signer, String> {
        let read = |file: &str| match file {
            "" => Ok(Vec::new()),
            file => fs::read(file).map_err(|error| {
                format!("{}: {error}", holdfast_tls::secrets::file(file.as_ref()))
            }),
        };
        let (public, private) = (read(&options.pub_key)?, read(&options.priv_key)?);
        Signer::new(options, &public, &private)
    }

    fn new(options: &JwtOptions, public: &[u8], private: &[u8]) -> Result<Signer, String> {
        let name = &options.sign_method;
        let method = Method::of(name)
            .ok_or_else(|| format!("auth: invalid auth signature method {name:?}"))?;
        let key = Arc::new(Key::new(method, public, private)?);
        Ok(Signer { method, key, ttl: options.ttl.unwrap_or(TTL) })
    }

    pub(crate) fn can_sign(&self) -> bool {
        self.key.can_sign()
    }

    pub fn claims(&self, user: &str, revision: u64, now: u64) -> Claims {
        let user = Bytes::copy_from_slice(user.as_bytes());
        Claims { user, revision, expires: now + self.ttl.as_secs() }
    }

    /// The signed token; `None` if the key can only verify. Slow.
    pub fn sign(&self, claims: &Claims) -> Option<Secret> {
        let header = json!({ "alg": self.method.name(), "typ": "JWT" });
        let user = String::from_utf8_lossy(&claims.user);
        let body = json!({
            "exp": claims.expires,
            "revision": claims.revision,
            "username": user,
        });
        let part = |value: &Value| BASE64.encode(value.to_string());
        let mut token = format!("{}.{}", part(&header), part(&body));
        let signature = self.key.sign(token.as_bytes())?;
        token.push('.');
        BASE64.encode_string(signature, &mut token);
        Some(Secret(token.into()))
    }

    /// The content of a token, if the token is valid at `now` (seconds since 1970).
    pub fn verify(&self, token: &str, now: u64) -> Option<Claims> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, body) = signed.split_once('.')?;
        let part = |text: &str| BASE64.decode(text).ok();
        let header: Value = serde_json::from_slice(&part(header)?).ok()?;
        if header.get("alg")?.as_str()? != self.method.name()
            || !self.key.verify(signed.as_bytes(), &part(signature)?)
        {
            return None;
        }
        valid_claims(&serde_json::from_slice(&part(body)?).ok()?, now as f64)
    }
}

/// The claims in the body of a token, if they hold at `now`.
fn valid_claims(body: &Value, now: f64) -> Option<Claims> {
    let time = |name: &str| match body.get(name) {
        None | Some(Value::Null) => Some(None),
        // In etcd, the time 0 means that none is set.
        Some(value) => value.as_f64().map(|time| Some(time).filter(|time| *time != 0.0)),
    };
    let (not_before, expires) = (time("nbf")?.unwrap_or(0.0), time("exp")?);
    let claims = Claims {
        user: Bytes::copy_from_slice(body.get("username")?.as_str()?.as_bytes()),
        // A negative revision counts as 0. `u64::MAX` is reserved for the cluster's own calls.
        revision: (body.get("revision")?.as_f64()? as u64).min(u64::MAX - 1),
        expires: expires.unwrap_or(0.0) as u64,
    };
    (now >= not_before && expires.is_none_or(|end| now < end)).then_some(claims)
}

#[cfg(test)]
mod tests;
