//! What the verifier needs of one certificate. The crate `x509-parser` decodes the bytes.
//!
//! That crate reads more than Go does. [`Certificate::check_form`] refuses the rest, but only in
//! certificates that the other side sends: an odd certificate in a local file does not stop a
//! member.
//!
//! Worked example: a certificate with a negative serial number can be a trusted authority, but a
//! client that sends one is refused.

use std::collections::BTreeSet;

use x509_parser::asn1_rs::{Any, FromDer, Oid, Tag, oid};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::x509::{AlgorithmIdentifier, X509Version};

use super::constraints::{Name, NameConstraints};
use super::policies::Policies;
use crate::keys::{Hash, PublicKey, Scheme};
use crate::names::{Names, text_of};

/// The largest RSA key that Go accepts from the other side. A larger one costs too much time.
const SENT_RSA_BITS_MAX: usize = 8192;

/// A certificate that was read.
#[derive(Debug, Default)]
pub(crate) struct Certificate {
    pub der: Vec<u8>,
    pub names: Names,
    /// The names of the holder and of the issuer in DER. Go compares them byte by byte.
    pub subject: Vec<u8>,
    pub(super) issuer: Vec<u8>,
    /// `None` for an unsupported kind.
    pub(super) key: Option<PublicKey>,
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
    /// A critical extension that is not understood.
    unhandled: Option<String>,
    /// Why Go cannot read the certificate.
    flaw: Option<&'static str>,
}

impl Certificate {
    /// Reads a certificate in DER.
    pub fn of(der: &[u8]) -> Result<Certificate, String> {
        let (rest, read) = X509Certificate::from_der(der)
            .map_err(|error| format!("the certificate cannot be read: {error}"))?;
        let mut certificate = Certificate {
            der: der.to_vec(),
            names: Names::of_parsed(&read)?,
            subject: read.subject().as_raw().to_vec(),
            issuer: read.issuer().as_raw().to_vec(),
            key: PublicKey::of_info(read.public_key().raw),
            signed: read.tbs_certificate.as_ref().to_vec(),
            scheme: scheme(&read.signature_algorithm),
            signature: read.signature_value.data.to_vec(),
            is_of_version_3: read.version() == X509Version::V3,
            may_sign_certificates: true,
            flaw: flaw(&read).or((!rest.is_empty()).then_some("other bytes follow it")),
            ..Certificate::default()
        };
        read.extensions().iter().for_each(|extension| certificate.take(extension));
        Ok(certificate)
    }

    fn take(&mut self, extension: &X509Extension<'_>) {
        let mut is_handled = true;
        match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(basic) => {
                self.is_authority = basic.ca && self.is_of_version_3;
                self.path_length_max = basic.path_len_constraint;
            }
            ParsedExtension::KeyUsage(usage) => {
                self.may_sign_certificates = usage.flags == 0 || usage.key_cert_sign();
            }
            ParsedExtension::SubjectAlternativeName(names) => {
                self.alternatives = names.general_names.iter().filter_map(Name::of).collect();
                is_handled = !self.alternatives.is_empty();
            }
            ParsedExtension::NameConstraints(constraints) => {
                match NameConstraints::of(constraints, extension.value) {
                    Some(constraints) => {
                        is_handled = !constraints.has_other_kinds;
                        self.constraints = Some(constraints);
                    }
                    None => self.unhandled = Some(dotted(&extension.oid)),
                }
            }
            ParsedExtension::ExtendedKeyUsage(_) | ParsedExtension::CRLDistributionPoints(_) => {}
            // An extension that limits an authority must not be skipped.
            ParsedExtension::ParseError { .. } if LIMITS.contains(&extension.oid) => {
                self.unhandled = Some(dotted(&extension.oid));
            }
            other => is_handled = self.policies.take(other),
        }
        if extension.critical && !is_handled {
            self.unhandled = Some(dotted(&extension.oid));
        }
    }

    /// Whether the certificate is valid at this time, in seconds since 1970.
    pub fn is_valid(&self, now: i64) -> bool {
        (self.names.begins..=self.names.ends).contains(&now)
    }

    /// Whether both certificates have the same subject, key and alternative names.
    pub(super) fn has_same_holder(&self, other: &Certificate) -> bool {
        (&self.subject, &self.key, &self.alternatives)
            == (&other.subject, &other.key, &other.alternatives)
    }

    /// Refuses what Go does not read from the other side.
    pub(super) fn check_form(&self) -> Result<(), String> {
        let bits = self.key.as_ref().and_then(PublicKey::rsa_bits);
        let is_large = bits.is_some_and(|bits| bits > SENT_RSA_BITS_MAX);
        match self.flaw.or(is_large.then_some("its RSA key is larger than 8192 bits")) {
            Some(flaw) => {
                Err(format!("x509: malformed certificate {:?}: {flaw}", self.names.common_name))
            }
            None => Ok(()),
        }
    }

    /// Refuses a certificate with an extension that counts and is not understood.
    pub(super) fn check_extensions(&self) -> Result<(), String> {
        let Some(id) = &self.unhandled else { return Ok(()) };
        Err(format!("x509: unhandled critical extension: {id} is unknown or damaged"))
    }

    /// Checks that the key of `issuer` has signed this certificate.
    pub(super) fn check_signature(&self, issuer: &Certificate) -> Result<(), String> {
        let why = match (&issuer.key, self.scheme) {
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

/// Key usage, basic constraints, name constraints, policy mappings, policy constraints, and the
/// limit for anyPolicy.
const LIMITS: [Oid<'static>; 6] = [
    oid!(2.5.29.15),
    oid!(2.5.29.19),
    oid!(2.5.29.30),
    oid!(2.5.29.33),
    oid!(2.5.29.36),
    oid!(2.5.29.54),
];

/// The subject's and the authority's key identifier, and the access to the authority's information.
const NEVER_CRITICAL: [Oid<'static>; 3] =
    [oid!(2.5.29.14), oid!(2.5.29.35), oid!(1.3.6.1.5.5.7.1.1)];

/// Why Go cannot read a certificate that `x509-parser` has read.
fn flaw(read: &X509Certificate<'_>) -> Option<&'static str> {
    let extensions = read.extensions();
    let ids: BTreeSet<_> = extensions.iter().map(|one| one.oid.as_bytes()).collect();
    let mut attributes = read.subject().iter_attributes().chain(read.issuer().iter_attributes());
    if read.version().0 > X509Version::V3.0 {
        Some("its version is unknown")
    } else if read.raw_serial().first().is_none_or(|first| *first >= 0x80) {
        Some("its serial number is negative")
    } else if read.signature != read.signature_algorithm {
        Some("it names two different signature algorithms")
    } else if [read.subject(), read.issuer()].iter().any(|name| is_cut(name.as_raw())) {
        Some("its subject or issuer has an empty or damaged part")
    } else if attributes.any(|attribute| text_of(attribute.attr_value()).is_none()) {
        Some("its subject or issuer has a part that is not valid text")
    } else if ids.len() < extensions.len() {
        Some("it has an extension twice")
    } else if extensions.iter().any(|one| one.critical && NEVER_CRITICAL.contains(&one.oid)) {
        Some("a key identifier or the authority's information access is marked as critical")
    } else {
        None
    }
}

/// Whether `x509-parser` has stopped within a name. It does so without an error.
fn is_cut(name: &[u8]) -> bool {
    Any::from_der(name).is_err()
}

/// The numbers of an object identifier. The time for that grows with the square of its length, and
/// the other side chooses the length.
fn dotted(id: &Oid<'_>) -> String {
    if id.as_bytes().len() <= 64 { id.to_id_string() } else { "a long identifier".to_owned() }
}

/// The scheme of a certificate's signature. SHA-1 and MD5 have none, because their signatures can
/// be forged.
fn scheme(algorithm: &AlgorithmIdentifier<'_>) -> Option<Scheme> {
    Some(match dotted(&algorithm.algorithm).as_str() {
        "1.2.840.113549.1.1.11" => Scheme::RsaPkcs1(Hash::Sha256),
        "1.2.840.113549.1.1.12" => Scheme::RsaPkcs1(Hash::Sha384),
        "1.2.840.113549.1.1.13" => Scheme::RsaPkcs1(Hash::Sha512),
        "1.2.840.113549.1.1.10" => Scheme::RsaPss(pss_hash(algorithm.parameters.as_ref()?)?),
        "1.2.840.10045.4.3.2" => Scheme::Ecdsa(Hash::Sha256),
        "1.2.840.10045.4.3.3" => Scheme::Ecdsa(Hash::Sha384),
        "1.2.840.10045.4.3.4" => Scheme::Ecdsa(Hash::Sha512),
        "1.3.101.112" if algorithm.parameters.is_none() => Scheme::Ed25519,
        _ => return None,
    })
}

/// The hash in the parameters of RSASSA-PSS. Go takes only a salt that is as long as the hash, and
/// the same hash for the mask. A signature with other parameters fails its check.
fn pss_hash(parameters: &Any<'_>) -> Option<Hash> {
    let (_, first) = Any::from_der(parameters.data).ok()?;
    let hash = AlgorithmIdentifier::from_der(first.data).ok().filter(|_| first.tag() == Tag(0));
    match dotted(&hash?.1.algorithm).as_str() {
        "2.16.840.1.101.3.4.2.1" => Some(Hash::Sha256),
        "2.16.840.1.101.3.4.2.2" => Some(Hash::Sha384),
        "2.16.840.1.101.3.4.2.3" => Some(Hash::Sha512),
        _ => None,
    }
}
