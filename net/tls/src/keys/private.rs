//! Private keys: reads them from DER, and signs handshakes and tokens.
//!
//! Law: the content decides the format of a key, not the label of its PEM block. Go does the same.
//!
//! Worked example: a PKCS#8 key under the label `RSA PRIVATE KEY` is read as PKCS#8.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    self as aws, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair, RsaEncoding,
    RsaKeyPair,
};
use rsa::BoxedUint;
use rustls::crypto::KeyProvider;
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, SigningKey};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::digest::const_oid::AssociatedOid;
use sha2::digest::{Digest, FixedOutputReset};
use sha2::{Sha256, Sha384, Sha512};
use x509_parser::asn1_rs::{Any, FromDer, Sequence, Tag, ToDer};

use super::{Hash, Kind, PublicKey, Scheme, TLS_SCHEMES, fields, positive, rsa_numbers};

#[derive(Clone)]
pub struct PrivateKey {
    secret: Arc<Secret>,
    public: PublicKey,
}

enum Secret {
    Rsa(RsaKeyPair),
    /// An RSA key that AWS-LC does not accept.
    UnusualRsa(Box<rsa::PrivateKey>),
    /// An ECDSA key, loaded once for each encoding of a signature (DER and fixed size).
    Curve {
        der: EcdsaKeyPair,
        fixed: EcdsaKeyPair,
    },
    Edwards(Ed25519KeyPair),
}

/// Each curve with its algorithms for signatures in DER and of fixed size.
static CURVES: [(Kind, &EcdsaSigningAlgorithm, &EcdsaSigningAlgorithm); 3] = [
    (Kind::P256, &aws::ECDSA_P256_SHA256_ASN1_SIGNING, &aws::ECDSA_P256_SHA256_FIXED_SIGNING),
    (Kind::P384, &aws::ECDSA_P384_SHA384_ASN1_SIGNING, &aws::ECDSA_P384_SHA384_FIXED_SIGNING),
    (Kind::P521, &aws::ECDSA_P521_SHA512_ASN1_SIGNING, &aws::ECDSA_P521_SHA512_FIXED_SIGNING),
];

impl PrivateKey {
    /// Reads PKCS#8, PKCS#1 or SEC1. `None` for other bytes, and for an unsupported kind of key.
    pub fn of(der: &[u8]) -> Option<PrivateKey> {
        let (secret, kind, bytes) = rsa(der).or_else(|| curve(der)).or_else(|| edwards(der))?;
        Some(PrivateKey { secret: Arc::new(secret), public: PublicKey { kind, bytes } })
    }

    pub fn public(&self) -> &PublicKey {
        &self.public
    }

    /// The signature of a message. `None` if the scheme does not [fit](PublicKey::fits), or if its
    /// hash is too long for a small RSA key.
    pub fn sign(&self, scheme: Scheme, message: &[u8]) -> Option<Vec<u8>> {
        if !self.public.fits(scheme) {
            return None;
        }
        let random = SystemRandom::new();
        match &*self.secret {
            Secret::Rsa(pair) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(encoding(scheme)?, &random, message, &mut signature).ok()?;
                Some(signature)
            }
            Secret::UnusualRsa(key) => match scheme.rsa_hash()? {
                Hash::Sha256 => sign_rsa::<Sha256>(key, scheme, message),
                Hash::Sha384 => sign_rsa::<Sha384>(key, scheme, message),
                Hash::Sha512 => sign_rsa::<Sha512>(key, scheme, message),
            },
            Secret::Curve { der, fixed } => {
                let pair = if matches!(scheme, Scheme::Ecdsa(_)) { der } else { fixed };
                Some(pair.sign(&random, message).ok()?.as_ref().to_vec())
            }
            Secret::Edwards(pair) => Some(pair.try_sign(message).ok()?.as_ref().to_vec()),
        }
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a private key of the kind {:?}", self.public.kind)
    }
}

/// A private key, its kind, and the bytes of its public key.
type Parts = (Secret, Kind, Vec<u8>);

fn rsa(der: &[u8]) -> Option<Parts> {
    let pkcs1 = match &fields(der)?[..] {
        [_version, algorithm, inner, ..] if algorithm.tag() == Tag::Sequence => {
            // Some programs leave out the NULL behind the object identifier.
            let (_, id) = Any::from_der(algorithm.data).ok()?;
            let (_, wanted) = Any::from_der(&alg_id::RSA_ENCRYPTION).ok()?;
            (id.data == wanted.data).then_some(inner.data)?
        }
        _ => der,
    };
    if let Ok(pair) = RsaKeyPair::from_der(pkcs1) {
        let public = pair.public_key().as_ref().to_vec();
        return Some((Secret::Rsa(pair), Kind::Rsa, public));
    }
    let [_version, n, e, d, p, q, _, _, _, others @ ..] = &fields(pkcs1)?[..] else { return None };
    let public = [n.to_der_vec().ok()?, e.to_der_vec().ok()?].concat();
    let public = Sequence::new(public.into()).to_der_vec().ok()?;
    let (modulus, _) = rsa_numbers(&public)?;
    let number = |field: &Any<'_>| {
        let number = positive(field).filter(|number| number.len() <= modulus.len());
        BoxedUint::from_be_slice(number?, u32::try_from(modulus.len() * 8).ok()?).ok()
    };
    let mut primes = vec![number(p)?, number(q)?];
    let mut others = others.first().map_or(&[][..], |others| others.data);
    while !others.is_empty() && primes.len() < PRIMES_MAX {
        primes.push(number(fields(others)?.first()?)?);
        others = Any::from_der(others).ok()?.0;
    }
    let exponent = BoxedUint::from_be_slice_vartime(positive(e)?);
    let key =
        rsa::PrivateKey::from_components_with_wide_primes(number(n)?, exponent, number(d)?, primes);
    Some((Secret::UnusualRsa(Box::new(key.ok()?)), Kind::Rsa, public))
}

/// OpenSSL makes RSA keys with at most this many primes.
const PRIMES_MAX: usize = 5;

fn curve(der: &[u8]) -> Option<Parts> {
    CURVES.iter().find_map(|(kind, in_der, fixed)| {
        let der = EcdsaKeyPair::from_private_key_der(in_der, der).ok()?;
        let (fixed, public) = (der.with_algorithm(fixed).ok()?, der.public_key().as_ref().to_vec());
        Some((Secret::Curve { der, fixed }, *kind, public))
    })
}

fn edwards(der: &[u8]) -> Option<Parts> {
    let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok()?;
    let public = pair.public_key().as_ref().to_vec();
    Some((Secret::Edwards(pair), Kind::Ed25519, public))
}

fn encoding(scheme: Scheme) -> Option<&'static dyn RsaEncoding> {
    Some(match (matches!(scheme, Scheme::RsaPkcs1(_)), scheme.rsa_hash()?) {
        (true, Hash::Sha256) => &aws::RSA_PKCS1_SHA256,
        (true, Hash::Sha384) => &aws::RSA_PKCS1_SHA384,
        (true, Hash::Sha512) => &aws::RSA_PKCS1_SHA512,
        (false, Hash::Sha256) => &aws::RSA_PSS_SHA256,
        (false, Hash::Sha384) => &aws::RSA_PSS_SHA384,
        (false, Hash::Sha512) => &aws::RSA_PSS_SHA512,
    })
}

fn sign_rsa<D>(key: &rsa::PrivateKey, scheme: Scheme, message: &[u8]) -> Option<Vec<u8>>
where
    D: Digest + FixedOutputReset + AssociatedOid,
{
    match scheme {
        Scheme::RsaPkcs1(_) => key.pkcs1v15_sign::<D>(message).ok(),
        _ => key.pss_sign::<D>(message).ok(),
    }
}

/// Reads private keys for rustls.
#[derive(Debug)]
pub(crate) struct Loader;

impl KeyProvider for Loader {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        match PrivateKey::of(der.secret_der()) {
            Some(key) => Ok(Arc::new(key)),
            None => Err(Error::General(
                "the private key is damaged, or of another kind than RSA from 1,024 bits on, \
                 P-256, P-384, P-521 or Ed25519"
                    .to_owned(),
            )),
        }
    }
}

impl SigningKey for PrivateKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let mut usable = TLS_SCHEMES.into_iter().filter(|(name, _)| offered.contains(name));
        let (name, scheme) = usable.find(|(_, scheme)| self.public.fits(*scheme))?;
        Some(Box::new(HandshakeSigner { key: self.clone(), name, scheme }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.info())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match self.public.kind {
            Kind::Rsa => SignatureAlgorithm::RSA,
            Kind::P256 | Kind::P384 | Kind::P521 => SignatureAlgorithm::ECDSA,
            Kind::Ed25519 => SignatureAlgorithm::ED25519,
        }
    }
}

/// A key with the scheme that a handshake has chosen.
#[derive(Debug)]
struct HandshakeSigner {
    key: PrivateKey,
    name: SignatureScheme,
    scheme: Scheme,
}

impl Signer for HandshakeSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature = self.key.sign(self.scheme, message);
        signature.ok_or_else(|| Error::General(format!("the key cannot sign as {:?}", self.name)))
    }

    fn scheme(&self) -> SignatureScheme {
        self.name
    }
}
