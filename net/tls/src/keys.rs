//! Public keys and the signatures that they check, for certificates, handshakes and tokens.
//!
//! The kinds of keys are those of Go: RSA from 1,024 bits on, ECDSA with P-256, P-384 or P-521, and
//! Ed25519. AWS-LC computes almost everything. The slower crate `rsa` does what AWS-LC does not
//! offer: RSA keys outside [`USUAL_RSA_BITS`] or with more than two primes, and PSS with a salt of
//! unknown length.
//!
//! Law: no error and no `Debug` output contains a part of a private key.
//!
//! Worked example: the key of a certificate checks a signature in a handshake of TLS 1.3 with
//! `PublicKey::of_info(info)?.has_signed(Scheme::RsaPss(Hash::Sha256), message, signature)`.

mod private;

use std::ops::RangeInclusive;

use aws_lc_rs::signature::{
    self as aws, ParsedPublicKey, UnparsedPublicKey, VerificationAlgorithm,
};
use rsa::{BoxedUint, Pss};
use rustls::SignatureScheme;
use rustls::pki_types::{AlgorithmIdentifier, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::public_key_to_spki;
use sha2::digest::const_oid::AssociatedOid;
use sha2::digest::{Digest, FixedOutputReset};
use sha2::{Sha256, Sha384, Sha512};
use x509_parser::asn1_rs::{Any, FromDer, Tag};

pub(crate) use private::Loader;
pub use private::PrivateKey;

/// The sizes of RSA keys that AWS-LC takes.
const USUAL_RSA_BITS: RangeInclusive<usize> = 2048..=8192;

/// The sizes of RSA keys that are accepted. Go refuses smaller keys, too. The upper limit is the
/// largest key that OpenSSL uses, and bounds the time of one signature.
const RSA_BITS: RangeInclusive<usize> = 1024..=16_384;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// RSA with the padding of PKCS#1 1.5.
    RsaPkcs1(Hash),
    /// RSA with PSS, and a salt that is as long as the hash.
    RsaPss(Hash),
    /// RSA with PSS, and a salt of any length.
    RsaPssAnySalt(Hash),
    /// ECDSA, with `r` and `s` encoded in DER.
    Ecdsa(Hash),
    /// ECDSA, with `r` and `s` at a fixed size. The hash must match the curve.
    EcdsaFixed(Hash),
    Ed25519,
}

/// The signature schemes for handshakes, each with its TLS identifier, the preferred ones first.
pub(crate) const TLS_SCHEMES: [(SignatureScheme, Scheme); 10] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, Scheme::Ecdsa(Hash::Sha256)),
    (SignatureScheme::ECDSA_NISTP384_SHA384, Scheme::Ecdsa(Hash::Sha384)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Scheme::Ecdsa(Hash::Sha512)),
    (SignatureScheme::ED25519, Scheme::Ed25519),
    // SHA-256 comes first, because PSS with SHA-512 does not fit into a key of 1,024 bits.
    (SignatureScheme::RSA_PSS_SHA256, Scheme::RsaPss(Hash::Sha256)),
    (SignatureScheme::RSA_PSS_SHA384, Scheme::RsaPss(Hash::Sha384)),
    (SignatureScheme::RSA_PSS_SHA512, Scheme::RsaPss(Hash::Sha512)),
    (SignatureScheme::RSA_PKCS1_SHA256, Scheme::RsaPkcs1(Hash::Sha256)),
    (SignatureScheme::RSA_PKCS1_SHA384, Scheme::RsaPkcs1(Hash::Sha384)),
    (SignatureScheme::RSA_PKCS1_SHA512, Scheme::RsaPkcs1(Hash::Sha512)),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Rsa,
    P256,
    P384,
    P521,
    Ed25519,
}

/// How a SubjectPublicKeyInfo names each kind.
const KINDS: [(Kind, AlgorithmIdentifier); 5] = [
    (Kind::Rsa, alg_id::RSA_ENCRYPTION),
    (Kind::P256, alg_id::ECDSA_P256),
    (Kind::P384, alg_id::ECDSA_P384),
    (Kind::P521, alg_id::ECDSA_P521),
    (Kind::Ed25519, alg_id::ED25519),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    kind: Kind,
    /// PKCS#1 for RSA, the point for curves.
    bytes: Vec<u8>,
}

impl PublicKey {
    /// Reads a key for this scheme from a SubjectPublicKeyInfo or PKCS#1. The scheme decides the
    /// kind of the key, so the algorithm identifier in `der` is ignored.
    pub(crate) fn of_scheme(der: &[u8], scheme: Scheme) -> Option<PublicKey> {
        let (kind, _) = KINDS.into_iter().find(|(kind, _)| kind.fits(scheme))?;
        let bytes = parts(der).map_or(der, |(_, bytes)| bytes);
        PublicKey::of_bytes(kind, bytes)
    }

    /// Reads a SubjectPublicKeyInfo. `None` for other bytes, and for an unsupported kind of key.
    pub(crate) fn of_info(info: &[u8]) -> Option<PublicKey> {
        parts(info).and_then(|(algorithm, bytes)| PublicKey::of_parts(algorithm, bytes))
    }

    /// Like `of_info`, from the content of the algorithm identifier and the bytes of the key.
    pub(crate) fn of_parts(algorithm: &[u8], bytes: &[u8]) -> Option<PublicKey> {
        let (kind, _) = KINDS.into_iter().find(|(_, id)| **id == *algorithm)?;
        PublicKey::of_bytes(kind, bytes)
    }

    fn of_bytes(kind: Kind, bytes: &[u8]) -> Option<PublicKey> {
        // Checks the format here, because AWS-LC would also accept a compressed point or a
        // SubjectPublicKeyInfo.
        let is_point = |size| bytes.len() == size && bytes[0] == UNCOMPRESSED;
        let is_whole = match kind {
            Kind::Rsa => rsa_numbers(bytes).is_some(),
            Kind::P256 => is_point(65),
            Kind::P384 => is_point(97),
            Kind::P521 => is_point(133),
            Kind::Ed25519 => bytes.len() == 32,
        };
        is_whole.then(|| PublicKey { kind, bytes: bytes.to_vec() })
    }

    pub(crate) fn info(&self) -> SubjectPublicKeyInfoDer<'static> {
        let row = KINDS.iter().find(|(kind, _)| *kind == self.kind);
        public_key_to_spki(&row.expect("every kind has a row").1, &self.bytes)
    }

    /// The size of an RSA key; `None` for other kinds.
    pub(crate) fn rsa_bits(&self) -> Option<usize> {
        let (modulus, _) = rsa_numbers(&self.bytes).filter(|_| self.kind == Kind::Rsa)?;
        Some(bits_of(modulus))
    }

    /// The size of an RSA key's exponent; `None` for other kinds.
    pub(crate) fn rsa_exponent_bits(&self) -> Option<usize> {
        let (_, exponent) = rsa_numbers(&self.bytes).filter(|_| self.kind == Kind::Rsa)?;
        Some(bits_of(exponent))
    }

    /// Whether this is a point of P-256, P-384 or P-521.
    pub(crate) fn is_on_its_curve(&self) -> bool {
        let algorithm = algorithm(self.kind, Scheme::Ecdsa(Hash::Sha256));
        algorithm.is_some_and(|algorithm| ParsedPublicKey::new(algorithm, &self.bytes).is_ok())
    }

    /// Whether the matching private key can sign with this scheme. Each curve allows only one hash.
    pub fn fits(&self, scheme: Scheme) -> bool {
        self.kind.fits(scheme)
    }

    /// Whether `signature` is a valid signature of `message` for this key.
    pub fn has_signed(&self, scheme: Scheme, message: &[u8], signature: &[u8]) -> bool {
        let bits = self.rsa_bits();
        let is_usual = bits.is_none_or(|bits| USUAL_RSA_BITS.contains(&bits));
        if let Some(algorithm) = algorithm(self.kind, scheme).filter(|_| is_usual) {
            if UnparsedPublicKey::new(algorithm, &self.bytes).verify(message, signature).is_ok() {
                return true;
            }
            if !matches!(scheme, Scheme::RsaPssAnySalt(_)) {
                return false;
            }
        }
        let check = match scheme.rsa_hash().filter(|_| self.kind == Kind::Rsa) {
            Some(Hash::Sha256) => check_rsa::<Sha256>,
            Some(Hash::Sha384) => check_rsa::<Sha384>,
            Some(Hash::Sha512) => check_rsa::<Sha512>,
            None => return false,
        };
        check(&self.bytes, scheme, message, signature).is_some()
    }
}

impl Kind {
    fn fits(self, scheme: Scheme) -> bool {
        match scheme {
            Scheme::RsaPkcs1(_) | Scheme::RsaPss(_) | Scheme::RsaPssAnySalt(_) => self == Kind::Rsa,
            Scheme::Ecdsa(hash) | Scheme::EcdsaFixed(hash) => matches!(
                (self, hash),
                (Kind::P256, Hash::Sha256)
                    | (Kind::P384, Hash::Sha384)
                    | (Kind::P521, Hash::Sha512)
            ),
            Scheme::Ed25519 => self == Kind::Ed25519,
        }
    }
}

impl Scheme {
    fn rsa_hash(self) -> Option<Hash> {
        match self {
            Scheme::RsaPkcs1(hash) | Scheme::RsaPss(hash) | Scheme::RsaPssAnySalt(hash) => {
                Some(hash)
            }
            Scheme::Ecdsa(_) | Scheme::EcdsaFixed(_) | Scheme::Ed25519 => None,
        }
    }
}

/// The algorithm and the key's bytes in a SubjectPublicKeyInfo.
fn parts(info: &[u8]) -> Option<(&[u8], &[u8])> {
    let [algorithm, bits] = &fields(info)?[..] else { return None };
    // A BIT STRING begins with the number of unused bits in its last byte, which must be 0.
    let bytes = bits.data.strip_prefix(&[0]).filter(|_| bits.tag() == Tag::BitString)?;
    Some((algorithm.data, bytes))
}

/// The algorithm of AWS-LC that verifies signatures for this kind of key and this scheme.
fn algorithm(kind: Kind, scheme: Scheme) -> Option<&'static dyn VerificationAlgorithm> {
    use Hash::{Sha256, Sha384, Sha512};
    use Scheme::{Ecdsa, EcdsaFixed, RsaPkcs1, RsaPss, RsaPssAnySalt};
    Some(match (kind, scheme) {
        (Kind::Rsa, RsaPkcs1(Sha256)) => &aws::RSA_PKCS1_2048_8192_SHA256,
        (Kind::Rsa, RsaPkcs1(Sha384)) => &aws::RSA_PKCS1_2048_8192_SHA384,
        (Kind::Rsa, RsaPkcs1(Sha512)) => &aws::RSA_PKCS1_2048_8192_SHA512,
        (Kind::Rsa, RsaPss(Sha256) | RsaPssAnySalt(Sha256)) => &aws::RSA_PSS_2048_8192_SHA256,
        (Kind::Rsa, RsaPss(Sha384) | RsaPssAnySalt(Sha384)) => &aws::RSA_PSS_2048_8192_SHA384,
        (Kind::Rsa, RsaPss(Sha512) | RsaPssAnySalt(Sha512)) => &aws::RSA_PSS_2048_8192_SHA512,
        (Kind::P256, Ecdsa(Sha256)) => &aws::ECDSA_P256_SHA256_ASN1,
        (Kind::P256, Ecdsa(Sha384)) => &aws::ECDSA_P256_SHA384_ASN1,
        (Kind::P256, Ecdsa(Sha512)) => &aws::ECDSA_P256_SHA512_ASN1,
        (Kind::P384, Ecdsa(Sha256)) => &aws::ECDSA_P384_SHA256_ASN1,
        (Kind::P384, Ecdsa(Sha384)) => &aws::ECDSA_P384_SHA384_ASN1,
        (Kind::P384, Ecdsa(Sha512)) => &aws::ECDSA_P384_SHA512_ASN1,
        (Kind::P521, Ecdsa(Sha256)) => &aws::ECDSA_P521_SHA256_ASN1,
        (Kind::P521, Ecdsa(Sha384)) => &aws::ECDSA_P521_SHA384_ASN1,
        (Kind::P521, Ecdsa(Sha512)) => &aws::ECDSA_P521_SHA512_ASN1,
        (Kind::P256, EcdsaFixed(Sha256)) => &aws::ECDSA_P256_SHA256_FIXED,
        (Kind::P384, EcdsaFixed(Sha384)) => &aws::ECDSA_P384_SHA384_FIXED,
        (Kind::P521, EcdsaFixed(Sha512)) => &aws::ECDSA_P521_SHA512_FIXED,
        (Kind::Ed25519, Scheme::Ed25519) => &aws::ED25519,
        _ => return None,
    })
}

/// Checks a signature with the crate `rsa`. `None` if the signature is wrong.
fn check_rsa<D>(key: &[u8], scheme: Scheme, message: &[u8], signature: &[u8]) -> Option<()>
where
    D: Digest + FixedOutputReset + AssociatedOid,
{
    let (modulus, exponent) = rsa_numbers(key)?;
    let [modulus, exponent] = [modulus, exponent].map(BoxedUint::from_be_slice_vartime);
    let key = rsa::PublicKey::new_with_size_limits(modulus, exponent, RSA_BITS).ok()?;
    let checked = match scheme {
        Scheme::RsaPkcs1(_) => key.pkcs1v15_verify::<D>(message, signature),
        Scheme::RsaPssAnySalt(_) => {
            key.verify(Pss::<D> { salt_len: None, ..Pss::new() }, &D::digest(message), signature)
        }
        _ => key.pss_verify::<D>(message, signature),
    };
    checked.ok()
}

/// The modulus and the exponent of a public key in PKCS#1, if its size is within [`RSA_BITS`].
fn rsa_numbers(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let [modulus, exponent] = &fields(key)?[..] else { return None };
    let (modulus, exponent) = (positive(modulus)?, positive(exponent)?);
    RSA_BITS.contains(&bits_of(modulus)).then_some((modulus, exponent))
}

/// The bit length of a big-endian number that has no leading zero bytes.
pub(crate) fn bits_of(number: &[u8]) -> usize {
    number.first().map_or(0, |first| number.len() * 8 - first.leading_zeros() as usize)
}

/// The bytes of a positive INTEGER, without leading zeros.
fn positive<'a>(field: &Any<'a>) -> Option<&'a [u8]> {
    let number = crate::names::without_zeros(field.data);
    let is_positive = field.data.first().is_some_and(|first| *first < 0x80) && !number.is_empty();
    (field.tag() == Tag::Integer && is_positive).then_some(number)
}

/// The fields of the SEQUENCE with which `der` begins.
pub(crate) fn fields(der: &[u8]) -> Option<Vec<Any<'_>>> {
    <Vec<Any<'_>> as FromDer<'_>>::from_der(der).ok().map(|(_, fields)| fields)
}

/// The first byte of a point with both its coordinates.
const UNCOMPRESSED: u8 = 4;
