//! Reads a certificate, and notes what Go would refuse in it.
//!
//! Libraries for the public web read more than Go does in some places and less in others, so the
//! fields are decoded here. `extensions.rs` decodes the extensions.
//!
//! Law: a certificate whose fields can be found is read, even if it has a flaw.
//! [`Certificate::check_form`] refuses flaws, but only in certificates that the other side sends: an
//! odd certificate in a local file does not stop a member.
//!
//! Worked example: a certificate with a negative serial number can be a trusted authority, but a
//! client that sends one is refused.

use x509_parser::asn1_rs::{FromDer, oid};
use x509_parser::time::ASN1Time;

use super::algorithms::{Algorithm, KeyInfo};
use super::constraints::{Name, NameConstraints};
use super::der::{self, INTEGER, OID, Reader, SEQUENCE, SET, Value};
use super::policies::Policies;
use crate::keys::{PublicKey, Scheme};
use crate::names::{Names, without_zeros};

#[derive(Debug, Default)]
pub(crate) struct Certificate {
    pub der: Vec<u8>,
    pub names: Names,
    /// The names of the holder and of the issuer in DER. Go compares them byte by byte.
    pub subject: Vec<u8>,
    pub issuer: Vec<u8>,
    /// `None` for an unsupported kind.
    pub key: Option<PublicKey>,
    key_info: Vec<u8>,
    /// The identifiers of the holder's key and of the issuer's; empty if there is none.
    pub(super) key_id: Vec<u8>,
    pub(super) issuer_key_id: Vec<u8>,
    signed: Vec<u8>,
    /// `None` for an unsupported or weak algorithm.
    scheme: Option<Scheme>,
    signature: Vec<u8>,
    pub(super) is_of_version_3: bool,
    /// `CA:TRUE`
    pub(super) is_authority: bool,
    /// How many authorities may follow below this one.
    pub(super) path_length_max: Option<u32>,
    /// Whether the key usage is missing or has `keyCertSign`.
    pub(super) may_sign_certificates: bool,
    /// The subject's alternative names of the kinds that Go checks.
    pub(super) alternatives: Vec<Name>,
    pub(super) constraints: Option<NameConstraints>,
    pub(super) policies: Policies,
    /// A critical extension that is not understood, if there is one.
    pub(super) unhandled: Option<String>,
    /// Why Go cannot read the certificate.
    flaw: Option<String>,
}

impl Names {
    /// Reads a certificate in DER.
    ///
    /// # Errors
    /// `der` is no certificate, or one of its alternative names is invalid.
    pub fn of(der: &[u8]) -> Result<Names, String> {
        Certificate::of(der).map(|certificate| certificate.names)
    }
}

impl PublicKey {
    /// Reads a key for this scheme from a certificate, a SubjectPublicKeyInfo, or PKCS#1. A
    /// certificate only carries the key here, so damage behind the key does not matter.
    pub fn for_scheme(der: &[u8], scheme: Scheme) -> Option<PublicKey> {
        let mut certificate = Certificate { key_info: der.to_vec(), ..Certificate::default() };
        certificate.take_fields(Reader(der));
        PublicKey::of_scheme(&certificate.key_info, scheme)
    }
}

impl Certificate {
    pub(crate) fn of(der: &[u8]) -> Result<Certificate, String> {
        let names = Names { is_for_servers: true, is_for_clients: true, ..Names::default() };
        let mut certificate = Certificate {
            der: der.to_vec(),
            names,
            may_sign_certificates: true,
            ..Certificate::default()
        };
        let extensions =
            certificate.take_fields(Reader(der)).ok_or("a field is missing or is not DER");
        let taken = extensions.and_then(|extensions| certificate.take_extensions(extensions));
        taken.map_err(|why| format!("the certificate cannot be read: {why}"))?;
        Ok(certificate)
    }

    /// Takes the fields in their order, and returns the extensions.
    fn take_fields<'a>(&mut self, mut der: Reader<'a>) -> Option<Reader<'a>> {
        let mut outer = der.within(SEQUENCE)?;
        let (signed, algorithm) = (outer.value(SEQUENCE)?, outer.content(SEQUENCE)?);
        let (unused_bits, signature) = outer.bits()?;
        self.require(der.0.is_empty(), "other bytes follow it");
        self.signed = signed.whole.to_vec();
        self.scheme = Algorithm::of(algorithm)?.scheme();
        self.signature = if unused_bits == 0 { signature.to_vec() } else { Vec::new() };

        let mut fields = Reader(signed.content);
        let version = match fields.optional(0xA0)? {
            None => Some(1),
            Some(&[INTEGER, 1, number @ 0..=2]) => Some(number + 1),
            Some(_) => None,
        };
        self.require(version.is_some(), "its version is unknown");
        self.is_of_version_3 = version.is_none_or(|version| version == 3);
        let serial = fields.content(INTEGER)?;
        self.require(der::is_natural(serial), "its serial number is negative or padded");
        self.names.serial = without_zeros(serial).to_vec();
        let is_same = fields.content(SEQUENCE)? == algorithm;
        self.require(is_same, "it names two different signature algorithms");
        (self.issuer, _) = self.name(fields.value(SEQUENCE)?)?;
        let mut validity = fields.within(SEQUENCE)?;
        self.names.begins = self.time(validity.any()?)?;
        self.names.ends = self.time(validity.any()?)?;
        (self.subject, self.names.common_name) = self.name(fields.value(SEQUENCE)?)?;
        self.key_info = fields.value(SEQUENCE)?.whole.to_vec();
        self.key = KeyInfo::of(&self.key_info)?.key();
        if version != Some(1) {
            // The unique ids of the issuer and of the subject.
            fields.optional(0x81)?;
            fields.optional(0x82)?;
        }
        if !self.is_of_version_3 {
            return Some(Reader::default());
        }
        Some(fields.optional_as(0xA3, |all| Reader(all).within(SEQUENCE))?.unwrap_or_default())
    }

    /// The bytes of a subject or an issuer, and its last common name.
    fn name(&mut self, name: Value<'_>) -> Option<(Vec<u8>, String)> {
        let attribute =
            |mut fields: Reader<'_>| Some((fields.content(OID)?.to_vec(), text(fields.any()?)));
        let parts =
            Reader(name.content).each(|part| Reader(part.whole).within(SET)?.rows(attribute))?;
        let mut common_name = None;
        for (id, text) in parts.into_iter().flatten() {
            let is_valid = der::is_small_oid(&id) && text.is_some();
            self.require(is_valid, "its subject or issuer has a part that is not valid text");
            if id == oid!(raw 2.5.4.3) {
                common_name = text;
            }
        }
        Some((name.whole.to_vec(), common_name.unwrap_or_default()))
    }

    fn time(&mut self, value: Value<'_>) -> Option<i64> {
        let time = der::time(value);
        self.require(time.is_some(), "a date of its validity has an invalid form");
        time.or_else(|| Some(ASN1Time::from_der(value.whole).ok()?.1.timestamp()))
    }

    pub(super) fn require(&mut self, holds: bool, flaw: &str) {
        if !holds {
            self.flaw.get_or_insert_with(|| flaw.to_owned());
        }
    }

    /// Whether the certificate is valid at this time, in seconds since 1970.
    pub(crate) fn is_valid(&self, now: i64) -> bool {
        (self.names.begins..=self.names.ends).contains(&now)
    }

    /// Whether both certificates have the same subject, key and alternative names.
    pub(super) fn has_same_holder(&self, other: &Certificate) -> bool {
        (&self.subject, &self.key_info, &self.alternatives)
            == (&other.subject, &other.key_info, &other.alternatives)
    }

    /// Refuses a certificate that Go would not accept from the other side because of its form.
    pub(super) fn check_form(&self) -> Result<(), String> {
        match self.flaw.as_deref().or_else(|| KeyInfo::of(&self.key_info)?.flaw()) {
            Some(flaw) => {
                Err(format!("x509: malformed certificate {:?}: {flaw}", self.names.common_name))
            }
            None => Ok(()),
        }
    }

    /// Refuses a certificate with a critical extension that is not understood.
    pub(super) fn check_extensions(&self) -> Result<(), String> {
        let Some(id) = &self.unhandled else { return Ok(()) };
        Err(format!("x509: unhandled critical extension: {id} is unknown or damaged"))
    }

    /// The key for verifying signatures. `None` for a key that Go cannot use for that.
    pub(crate) fn checking_key(&self) -> Option<&PublicKey> {
        self.key.as_ref().filter(|key| key.rsa_exponent_bits().is_none_or(|bits| bits <= 31))
    }

    pub(super) fn check_signature(&self, issuer: &Certificate) -> Result<(), String> {
        let why = match (issuer.checking_key(), self.scheme) {
            (Some(key), Some(scheme)) if key.has_signed(scheme, &self.signed, &self.signature) => {
                return Ok(());
            }
            (Some(_), Some(_)) => "BadSignature: another key of the same name has signed it",
            (None, _) => "the authority's kind of key is too weak or unknown",
            (_, None) => "the signature's algorithm is unknown or too weak, such as SHA-1",
        };
        Err(format!("x509: certificate signed by unknown authority: {why}"))
    }
}

/// Decodes an attribute value of a subject. `None` for string types and characters that Go refuses.
fn text(value: Value<'_>) -> Option<String> {
    let is_allowed: fn(&u8) -> bool = match value.tag {
        UTF8_STRING => |_| true,
        IA5_STRING => u8::is_ascii,
        NUMERIC_STRING => |byte| byte.is_ascii_digit() || *byte == b' ',
        PRINTABLE_STRING => |byte| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte),
        // Programs write Latin-1 into this type.
        T61_STRING => return Some(value.content.iter().copied().map(char::from).collect()),
        BMP_STRING => {
            let (units, []) = value.content.as_chunks::<2>() else { return None };
            let letter = |unit: &[u8; 2]| match u16::from_be_bytes(*unit) {
                0xFDD0..=0xFDEF | 0xFFFE.. => None,
                unit => char::from_u32(unit.into()),
            };
            return units.strip_suffix(&[[0, 0]]).unwrap_or(units).iter().map(letter).collect();
        }
        _ => return None,
    };
    let text = str::from_utf8(value.content).ok().filter(|_| value.content.iter().all(is_allowed));
    text.map(str::to_owned)
}

const UTF8_STRING: u8 = 0x0C;
const NUMERIC_STRING: u8 = 0x12;
const PRINTABLE_STRING: u8 = 0x13;
const T61_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const BMP_STRING: u8 = 0x1E;
