//! Keys that sign and verify tokens, read from PEM.
//!
//! A private key can also verify. If a public key is given, too, both must belong together.

use std::fmt;

use p521::ecdsa::signature::{Signer, Verifier};
use p521::ecdsa::{Signature, SigningKey, VerifyingKey};
use ring::rand::SystemRandom;
use ring::rsa::KeyPair as RsaKeyPair;
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use ring::{hmac, signature as sig};

use super::{Method, der};

/// A key for one signing method.
pub(super) struct Key {
    method: Method,
    private: Option<Private>,
    /// In the form that `ring` takes: PKCS#1 for RSA, the point for curves; empty for a shared
    /// secret.
    public: Vec<u8>,
}

enum Private {
    Shared(hmac::Key),
    Rsa(RsaKeyPair),
    Curve(EcdsaKeyPair),
    /// ring does not have this curve.
    P521(SigningKey),
    Edwards(Ed25519KeyPair),
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a key for {}", self.method.name())
    }
}

impl Key {
    /// Reads the contents of the two files. Empty contents mean that no file was given.
    pub(super) fn new(method: Method, public: &[u8], private: &[u8]) -> Result<Key, String> {
        if let Method::Hs(bits) = method {
            return Key::shared(method, bits, private);
        }
        let given = match public {
            [] => None,
            pem => Some(read_public(method, pem).ok_or("pub-key holds no key of this method")?),
        };
        let private = match private {
            [] => None,
            pem => Some(read_private(method, pem).ok_or("priv-key holds no key of this method")?),
        };
        let own = private.as_ref().map(public_of);
        match (own, given) {
            (None, None) => Err("auth: missing key data".to_owned()),
            (Some(own), Some(given)) if own != given => {
                Err("auth: public and private keys don't match".to_owned())
            }
            (Some(public), _) | (None, Some(public)) => Ok(Key { method, private, public }),
        }
    }

    fn shared(method: Method, bits: u16, secret: &[u8]) -> Result<Key, String> {
        if secret.is_empty() {
            return Err("auth: missing key data".to_owned());
        }
        let algorithm = match bits {
            256 => hmac::HMAC_SHA256,
            384 => hmac::HMAC_SHA384,
            _ => hmac::HMAC_SHA512,
        };
        let private = Some(Private::Shared(hmac::Key::new(algorithm, secret)));
        Ok(Key { method, private, public: Vec::new() })
    }

    pub(super) fn can_sign(&self) -> bool {
        self.private.is_some()
    }

    pub(super) fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self.private.as_ref()? {
            Private::Shared(key) => Some(hmac::sign(key, message).as_ref().to_vec()),
            Private::Rsa(pair) => {
                let encoding: &dyn signature::RsaEncoding = match self.method {
                    Method::Rs(256) => &sig::RSA_PKCS1_SHA256,
                    Method::Rs(384) => &sig::RSA_PKCS1_SHA384,
                    Method::Rs(_) => &sig::RSA_PKCS1_SHA512,
                    Method::Ps(256) => &sig::RSA_PSS_SHA256,
                    Method::Ps(384) => &sig::RSA_PSS_SHA384,
                    _ => &sig::RSA_PSS_SHA512,
                };
                let mut out = vec![0; pair.public().modulus_len()];
                pair.sign(encoding, &random, message, &mut out).ok()?;
                Some(out)
            }
            Private::Curve(pair) => Some(pair.sign(&random, message).ok()?.as_ref().to_vec()),
            Private::P521(key) => {
                let signature: Signature = key.try_sign(message).ok()?;
                Some(signature.to_bytes().to_vec())
            }
            Private::Edwards(pair) => Some(pair.sign(message).as_ref().to_vec()),
        }
    }

    pub(super) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        if let Some(Private::Shared(key)) = &self.private {
            // This compares in constant time.
            return hmac::verify(key, message, signature).is_ok();
        }
        let algorithm: &'static dyn signature::VerificationAlgorithm = match self.method {
            Method::Rs(256) => &sig::RSA_PKCS1_2048_8192_SHA256,
            Method::Rs(384) => &sig::RSA_PKCS1_2048_8192_SHA384,
            Method::Rs(_) => &sig::RSA_PKCS1_2048_8192_SHA512,
            Method::Ps(256) => &sig::RSA_PSS_2048_8192_SHA256,
            Method::Ps(384) => &sig::RSA_PSS_2048_8192_SHA384,
            Method::Ps(_) => &sig::RSA_PSS_2048_8192_SHA512,
            Method::Es(256) => &sig::ECDSA_P256_SHA256_FIXED,
            Method::Es(384) => &sig::ECDSA_P384_SHA384_FIXED,
            Method::Es(_) => return self.verify_p521(message, signature).is_ok(),
            Method::EdDsa => &sig::ED25519,
            Method::Hs(_) => return false,
        };
        UnparsedPublicKey::new(algorithm, &self.public).verify(message, signature).is_ok()
    }

    fn verify_p521(&self, message: &[u8], signature: &[u8]) -> Result<(), p521::ecdsa::Error> {
        let key = VerifyingKey::from_sec1_bytes(&self.public)?;
        key.verify(message, &Signature::from_slice(signature)?)
    }
}

fn public_of(private: &Private) -> Vec<u8> {
    match private {
        Private::Shared(_) => Vec::new(),
        Private::Rsa(pair) => pair.public().as_ref().to_vec(),
        Private::Curve(pair) => pair.public_key().as_ref().to_vec(),
        Private::P521(key) => key.verifying_key().to_sec1_point(false).as_bytes().to_vec(),
        Private::Edwards(pair) => pair.public_key().as_ref().to_vec(),
    }
}

fn read_private(method: Method, pem: &[u8]) -> Option<Private> {
    let block = der::first_block(pem)?;
    let key = block.contents();
    match (method, block.tag()) {
        (Method::Rs(_) | Method::Ps(_), "RSA PRIVATE KEY") => {
            RsaKeyPair::from_der(key).ok().map(Private::Rsa)
        }
        (Method::Rs(_) | Method::Ps(_), "PRIVATE KEY") => {
            RsaKeyPair::from_pkcs8(key).ok().map(Private::Rsa)
        }
        (Method::Es(bits), "EC PRIVATE KEY") => curve_pair(bits, key),
        (Method::Es(bits), "PRIVATE KEY") => curve_pair(bits, der::pkcs8_inner(key)?),
        (Method::EdDsa, "PRIVATE KEY") => {
            Ed25519KeyPair::from_pkcs8_maybe_unchecked(key).ok().map(Private::Edwards)
        }
        _ => None,
    }
}

fn curve_pair(bits: u16, key: &[u8]) -> Option<Private> {
    let (private, public) = der::ec_private(key)?;
    let algorithm = match bits {
        256 => &sig::ECDSA_P256_SHA256_FIXED_SIGNING,
        384 => &sig::ECDSA_P384_SHA384_FIXED_SIGNING,
        _ => return p521_key(private, &public).map(Private::P521),
    };
    let random = SystemRandom::new();
    let pair = EcdsaKeyPair::from_private_key_and_public_key(algorithm, private, &public, &random);
    pair.ok().map(Private::Curve)
}

fn p521_key(private: &[u8], public: &[u8]) -> Option<SigningKey> {
    let key = SigningKey::from_slice(private).ok()?;
    (key.verifying_key().to_sec1_point(false).as_bytes() == public).then_some(key)
}

fn read_public(method: Method, pem: &[u8]) -> Option<Vec<u8>> {
    let block = der::first_block(pem)?;
    let key = block.contents();
    let bits = match block.tag() {
        "PUBLIC KEY" => der::public_bits(key)?,
        "CERTIFICATE" => der::certificate_bits(key)?,
        "RSA PUBLIC KEY" if matches!(method, Method::Rs(_) | Method::Ps(_)) => key.to_vec(),
        _ => return None,
    };
    let fits = match method {
        Method::Es(256) => bits.len() == 65,
        Method::Es(384) => bits.len() == 97,
        Method::Es(_) => bits.len() == 133,
        Method::EdDsa => bits.len() == 32,
        Method::Rs(_) | Method::Ps(_) => bits.first() == Some(&der::SEQUENCE),
        Method::Hs(_) => false,
    };
    fits.then_some(bits)
}
