//! Keys that sign and verify tokens, read from PEM.
//!
//! A private key can also verify. If a public key is given, too, both must belong together.

use std::fmt;

use aws_lc_rs::hmac;
use holdfast_tls::keys::{Hash, PrivateKey, PublicKey, Scheme};
use holdfast_tls::pem::Blocks;

use super::Method;

pub(super) enum Key {
    Shared(Box<hmac::Key>),
    Pair { scheme: Scheme, public: PublicKey, private: Option<PrivateKey> },
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key for tokens")
    }
}

impl Key {
    /// Reads the contents of the two files. Empty contents mean that no file was given.
    pub(super) fn new(method: Method, public: &[u8], private: &[u8]) -> Result<Key, String> {
        let hash = |bits| match bits {
            256 => Hash::Sha256,
            384 => Hash::Sha384,
            _ => Hash::Sha512,
        };
        let scheme = match method {
            Method::Hs(bits) => return Key::shared(hash(bits), private),
            Method::Rs(bits) => Scheme::RsaPkcs1(hash(bits)),
            Method::Ps(bits) => Scheme::RsaPssAnySalt(hash(bits)),
            Method::Es(bits) => Scheme::EcdsaFixed(hash(bits)),
            Method::EdDsa => Scheme::Ed25519,
        };
        let given = read(public, "pub-key", |der| PublicKey::for_scheme(der, scheme))?;
        let private = read(private, "priv-key", |der| {
            PrivateKey::of(der).filter(|key| key.public().fits(scheme))
        })?;
        match (private.as_ref().map(|key| key.public().clone()), given) {
            (None, None) => Err("auth: missing key data".to_owned()),
            (Some(own), Some(given)) if own != given => {
                Err("auth: public and private keys don't match".to_owned())
            }
            (Some(public), _) | (None, Some(public)) => Ok(Key::Pair { scheme, public, private }),
        }
    }

    fn shared(hash: Hash, secret: &[u8]) -> Result<Key, String> {
        if secret.is_empty() {
            return Err("auth: missing key data".to_owned());
        }
        let algorithm = match hash {
            Hash::Sha256 => hmac::HMAC_SHA256,
            Hash::Sha384 => hmac::HMAC_SHA384,
            Hash::Sha512 => hmac::HMAC_SHA512,
        };
        Ok(Key::Shared(Box::new(hmac::Key::new(algorithm, secret))))
    }

    pub(super) fn can_sign(&self) -> bool {
        !matches!(self, Key::Pair { private: None, .. })
    }

    pub(super) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        match self {
            Key::Shared(key) => Some(hmac::sign(key, message).as_ref().to_vec()),
            Key::Pair { scheme, private, .. } => private.as_ref()?.sign(*scheme, message),
        }
    }

    pub(super) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        match self {
            // This compares in constant time.
            Key::Shared(key) => hmac::verify(key, message, signature).is_ok(),
            Key::Pair { scheme, public, .. } => public.has_signed(*scheme, message, signature),
        }
    }
}

/// The first key in a PEM file that `of` accepts; `None` if no file was given.
fn read<K>(
    file: &[u8],
    option: &str,
    of: impl Fn(&[u8]) -> Option<K>,
) -> Result<Option<K>, String> {
    match Blocks::anywhere(file).labelled("").find_map(of) {
        None if !file.is_empty() => Err(format!("{option} holds no key of this method")),
        key => Ok(key),
    }
}
