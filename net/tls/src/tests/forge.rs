//! Writes certificates byte by byte, so that tests can have forms that no library makes.
//!
//! OpenSSL has made the keys in `keys/`. They protect nothing.
//!
//! Worked example: `Spec::authority().with(path_length(0))` describes an authority below which no
//! further one may follow. [`Spec::sign`] makes its certificate.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use aws_lc_rs::digest::{self, Digest};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self as aws, EcdsaKeyPair, RsaKeyPair, RsaPssSaltLength};
use x509_parser::asn1_rs::Oid;

use crate::keys::{Hash, PrivateKey, Scheme};
use crate::pem::Blocks;

/// The key in `keys/NAME.pem`, in PKCS#8.
pub(super) fn key(name: &str) -> Vec<u8> {
    let path = format!("{}/src/tests/keys/{name}.pem", env!("CARGO_MANIFEST_DIR"));
    let file = std::fs::read(path).expect("the key is there");
    Blocks::of(&file).whole[0].contents().to_vec()
}

/// A new key of P-256, in PKCS#8.
pub(super) fn new_key() -> Vec<u8> {
    rcgen::KeyPair::generate().expect("a key").serialize_der()
}

/// Reads a key once, because a large RSA key takes long to check.
pub(super) fn loaded(der: &[u8]) -> PrivateKey {
    thread_local!(static KEYS: RefCell<BTreeMap<Vec<u8>, PrivateKey>> = RefCell::default());
    let load = || PrivateKey::of(der).expect("it is a key");
    KEYS.with_borrow_mut(|keys| keys.entry(der.to_vec()).or_insert_with(load).clone())
}

/// A value in DER.
pub(super) fn value(tag: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let content = content.as_ref();
    let length = match u16::try_from(content.len()).expect("it is short").to_be_bytes() {
        [0, length @ ..=127] => vec![length],
        [0, length] => vec![0x81, length],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag][..], &length, content].concat()
}

pub(super) fn sequence(fields: &[Vec<u8>]) -> Vec<u8> {
    value(0x30, fields.concat())
}

pub(crate) fn oid(text: &str) -> Vec<u8> {
    value(6, text.parse::<Oid<'_>>().expect("it is an object identifier").as_bytes())
}

#[derive(Clone)]
pub(super) struct Extension {
    pub id: &'static str,
    pub is_critical: bool,
    pub content: Vec<u8>,
}

impl Extension {
    pub(super) fn new(id: &'static str, content: Vec<u8>) -> Extension {
        Extension { id, is_critical: false, content }
    }

    pub(crate) fn critical(self) -> Extension {
        Extension { is_critical: true, ..self }
    }
}

pub(crate) const KEY_USAGE: &str = "2.5.29.15";
pub(super) const NAMES: &str = "2.5.29.17";
pub(crate) const BASIC: &str = "2.5.29.19";

pub(crate) fn path_length(most: u8) -> Extension {
    Extension::new(BASIC, sequence(&[value(1, [0xFF]), value(2, [most])])).critical()
}

pub(super) fn names(names: &[Vec<u8>]) -> Extension {
    Extension::new(NAMES, sequence(names))
}

pub(super) fn host(name: &str) -> Vec<u8> {
    value(0x82, name)
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Signing {
    /// ECDSA, or RSA with PKCS#1 1.5. Ed25519 ignores the hash.
    Plain(Hash),
    Pss(Hash),
    /// PSS with SHA-256, a key of 2,048 bits, and the long salt that is OpenSSL's default.
    PssWithLongSalt,
    EcdsaWithSha1,
    /// Another key signs in the issuer's name.
    Forged,
}

#[derive(Clone)]
pub(super) struct Spec {
    pub key: Vec<u8>,
    pub signing: Signing,
    pub version: u8,
    pub serial: Vec<u8>,
    /// UTCTime or GeneralizedTime, according to the length.
    pub dates: [&'static str; 2],
    /// A string in DER.
    pub common_name: Vec<u8>,
    pub is_self_issued: bool,
    pub extensions: Vec<Extension>,
    pub edit: Option<(Part, Edit)>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Part {
    Version,
    Serial,
    /// The signature algorithm, in both fields that name it.
    Algorithm,
    OuterAlgorithm,
    Issuer,
    Validity,
    Subject,
    Key,
    Extensions,
    Signed,
    Signature,
    Whole,
}

/// Transforms the encoded bytes of one part of a certificate.
pub(super) type Edit = Rc<dyn Fn(&[u8]) -> Vec<u8>>;

impl Spec {
    /// A certificate for the host `m1.kv`, for all purposes.
    pub(super) fn holder() -> Spec {
        Spec {
            key: new_key(),
            signing: Signing::Plain(Hash::Sha256),
            version: 3,
            serial: vec![1],
            dates: ["200101000000Z", "21200101000000Z"],
            common_name: value(0x0C, "name"),
            is_self_issued: false,
            extensions: vec![names(&[host("m1.kv")])],
            edit: None,
        }
    }

    pub(super) fn authority() -> Spec {
        let basic = Extension::new(BASIC, sequence(&[value(1, [0xFF])])).critical();
        Spec { extensions: vec![basic], ..Spec::holder() }
    }

    /// Adds an extension, in place of one of the same kind.
    pub(super) fn with(self, extension: Extension) -> Spec {
        let mut spec = self.without(extension.id);
        spec.extensions.push(extension);
        spec
    }

    pub(super) fn without(mut self, id: &str) -> Spec {
        self.extensions.retain(|extension| extension.id != id);
        self
    }

    /// Changes the bytes of a part. The issuer signs the changed bytes.
    pub(super) fn edited(self, part: Part, edit: Edit) -> Spec {
        Spec { edit: Some((part, edit)), ..self }
    }

    fn written(&self, part: Part, usual: Vec<u8>) -> Vec<u8> {
        match &self.edit {
            Some((edited, edit)) if *edited == part => edit(&usual),
            _ => usual,
        }
    }

    /// The subject, made unique by the name of an organisation.
    pub(super) fn subject(&self, organisation: &str) -> Vec<u8> {
        let part = |id, text| value(0x31, sequence(&[oid(id), text]));
        let parts =
            [("2.5.4.10", value(0x0C, organisation)), ("2.5.4.3", self.common_name.clone())];
        sequence(&parts.map(|(id, text)| part(id, text)))
    }

    /// The certificate in DER.
    pub(super) fn sign(&self, subject: &[u8], issuer: &[u8], issuer_key: &[u8]) -> Vec<u8> {
        let forger = (self.signing == Signing::Forged).then(new_key);
        let signer = forger.as_deref().unwrap_or(issuer_key);
        let algorithm = self.written(Part::Algorithm, algorithm(&loaded(signer), self.signing));
        let date = |text: &str| value(if text.len() == 13 { 0x17 } else { 0x18 }, text);
        let mut fields = vec![
            self.written(Part::Serial, value(2, &self.serial)),
            algorithm.clone(),
            self.written(Part::Issuer, issuer.to_vec()),
            self.written(Part::Validity, sequence(&self.dates.map(date))),
            self.written(Part::Subject, subject.to_vec()),
            self.written(Part::Key, loaded(&self.key).public().info().to_vec()),
        ];
        if self.version > 1 {
            let version = value(0xA0, value(2, [self.version - 1]));
            fields.insert(0, self.written(Part::Version, version));
        }
        let extensions = self.extensions.iter().map(|one| {
            let critical = if one.is_critical { value(1, [0xFF]) } else { Vec::new() };
            sequence(&[oid(one.id), critical, value(4, &one.content)])
        });
        if self.version == 3 && !self.extensions.is_empty() {
            let extensions = value(0xA3, sequence(&extensions.collect::<Vec<_>>()));
            fields.push(self.written(Part::Extensions, extensions));
        }
        let signed = self.written(Part::Signed, sequence(&fields));
        let signature = [vec![0], signature(signer, self.signing, &signed)].concat();
        let signature = self.written(Part::Signature, value(3, signature));
        let algorithm = self.written(Part::OuterAlgorithm, algorithm);
        self.written(Part::Whole, sequence(&[signed, algorithm, signature]))
    }
}

fn algorithm(key: &PrivateKey, signing: Signing) -> Vec<u8> {
    let number = |hash| match hash {
        Hash::Sha256 => 1,
        Hash::Sha384 => 2,
        Hash::Sha512 => 3,
    };
    let pss = |hash, salt: &[u8]| {
        let hash =
            sequence(&[oid(&format!("2.16.840.1.101.3.4.2.{}", number(hash))), value(5, [])]);
        let mask = sequence(&[oid("1.2.840.113549.1.1.8"), hash.clone()]);
        let parameters = [value(0xA0, hash), value(0xA1, mask), value(0xA2, value(2, salt))];
        sequence(&[oid("1.2.840.113549.1.1.10"), sequence(&parameters)])
    };
    match signing {
        _ if key.public().fits(Scheme::Ed25519) => sequence(&[oid("1.3.101.112")]),
        Signing::Plain(hash) if key.public().rsa_bits().is_some() => {
            sequence(&[oid(&format!("1.2.840.113549.1.1.1{}", number(hash))), value(5, [])])
        }
        Signing::Plain(hash) => {
            sequence(&[oid(&format!("1.2.840.10045.4.3.{}", number(hash) + 1))])
        }
        Signing::Forged => algorithm(key, Signing::Plain(Hash::Sha256)),
        Signing::Pss(hash) => pss(hash, &[16 + 16 * number(hash)]),
        Signing::PssWithLongSalt => pss(Hash::Sha256, &[0, 222]),
        Signing::EcdsaWithSha1 => sequence(&[oid("1.2.840.10045.4.1")]),
    }
}

fn signature(der: &[u8], signing: Signing, message: &[u8]) -> Vec<u8> {
    let key = loaded(der);
    let usual = |scheme| key.sign(scheme, message).expect("the scheme fits");
    match signing {
        _ if key.public().fits(Scheme::Ed25519) => usual(Scheme::Ed25519),
        Signing::Plain(hash) if key.public().rsa_bits().is_some() => usual(Scheme::RsaPkcs1(hash)),
        Signing::Plain(Hash::Sha256) | Signing::Forged => ecdsa(der, &digest::SHA256, message),
        Signing::Plain(Hash::Sha384) => ecdsa(der, &digest::SHA384, message),
        Signing::Plain(Hash::Sha512) => ecdsa(der, &digest::SHA512, message),
        Signing::EcdsaWithSha1 => ecdsa(der, &digest::SHA1_FOR_LEGACY_USE_ONLY, message),
        Signing::Pss(hash) => usual(Scheme::RsaPss(hash)),
        Signing::PssWithLongSalt => {
            static LONG: aws::RsaSignatureEncoding =
                aws::RSA_PSS_SHA256.copy_with_pss_salt_length(RsaPssSaltLength::Max);
            let (pair, mut signature) = (RsaKeyPair::from_pkcs8(der), vec![0; 256]);
            let pair = pair.expect("it is a usual key");
            pair.sign(&LONG, &SystemRandom::new(), message, &mut signature).expect("it signs");
            signature
        }
    }
}

/// Signs with any hash. AWS-LC signs only digests of the curve's own hash. So the digest is
/// truncated or padded with leading zeros to that size, as ECDSA does.
fn ecdsa(key: &[u8], hash: &'static digest::Algorithm, message: &[u8]) -> Vec<u8> {
    let curves = [
        (&aws::ECDSA_P256_SHA256_ASN1_SIGNING, &digest::SHA256),
        (&aws::ECDSA_P384_SHA384_ASN1_SIGNING, &digest::SHA384),
        (&aws::ECDSA_P521_SHA512_ASN1_SIGNING, &digest::SHA512),
    ];
    let mut pairs =
        curves.into_iter().map(|(curve, own)| (EcdsaKeyPair::from_pkcs8(curve, key), own));
    let (pair, own) = pairs.find_map(|(pair, own)| Some((pair.ok()?, own))).expect("a curve");
    let hash = digest::digest(hash, message);
    let first = &hash.as_ref()[..hash.as_ref().len().min(own.output_len())];
    let number = [&vec![0; own.output_len() - first.len()], first].concat();
    let number = Digest::import_less_safe(&number, own).expect("it has the size");
    pair.sign_digest(&number).expect("it signs").as_ref().to_vec()
}
