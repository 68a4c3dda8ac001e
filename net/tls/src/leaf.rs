//! Accepts client certificates of two forms that webpki refuses and etcd accepts: those of version
//! 1, which `openssl x509 -req` makes without `-extfile`, and those that may sign others
//! (`CA:TRUE`).
//!
//! Dates and purposes are checked with [`crate::names::Names`]. Certificates of these forms that an
//! intermediate authority has signed are not accepted.
//!
//! Laws: (1) such a certificate is accepted only if a trusted certificate has signed it directly,
//! with an algorithm that rustls accepts; (2) it is refused if it has an unknown critical
//! extension, or if the trusted certificate has name constraints.
//!
//! Worked example: the certificate of `openssl x509 -req -in bob.csr -CA ca.crt -CAkey ca.key` has
//! no extensions. A member with `--trusted-ca-file ca.crt` accepts it.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore};
use x509_parser::asn1_rs::Any;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::X509Version;

/// Whether webpki cannot read the certificate because of its version.
pub fn is_of_version_1(certificate: &[u8]) -> bool {
    read(certificate).is_some_and(|certificate| certificate.version() == X509Version::V1)
}

/// Whether the certificate may sign others. One of version 1 may, since it has no extension that
/// forbids it.
pub fn may_sign(certificate: &[u8]) -> bool {
    read(certificate).is_some_and(|read| read.version() == X509Version::V1 || read.is_ca())
}

/// When a certificate begins to be valid and when it expires, in seconds since 1970.
pub fn validity(certificate: &[u8]) -> Option<(i64, i64)> {
    let read = read(certificate)?;
    let validity = read.validity();
    Some((validity.not_before.timestamp(), validity.not_after.timestamp()))
}

/// Whether a certificate is valid at this time, in seconds since 1970.
pub fn is_valid(certificate: &[u8], now: i64) -> bool {
    validity(certificate).is_some_and(|(begins, ends)| (begins..=ends).contains(&now))
}

/// Whether the certificate has one of the two forms, and a certificate in `roots` has signed it.
pub fn is_signed(
    certificate: &[u8],
    roots: &RootCertStore,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    let Some(read) = read(certificate) else { return false };
    let mut extensions = read.extensions().iter();
    let is_understood = extensions.all(|one| !one.critical || is_known(one.parsed_extension()));
    let has_form = read.version() == X509Version::V1 || read.is_ca();
    if !has_form || !is_understood || read.signature != read.signature_algorithm {
        return false;
    }
    let is_signed = || {
        let issuer = content(read.issuer().as_raw())?.0;
        let (_, after) = content(content(certificate)?.0)?;
        let (algorithm, _) = content(after)?;
        let signers = algorithms.all.iter().filter(|one| *one.signature_alg_id() == *algorithm);
        let signers = signers.copied().collect::<Vec<_>>();
        let (signed, signature) = (read.tbs_certificate.as_ref(), &read.signature_value.data);
        let mut roots = roots.roots.iter().filter(|root| *root.subject == *issuer);
        Some(roots.any(|root| {
            let key = Key::of(&root.subject_public_key_info);
            root.name_constraints.is_none()
                && key.is_some_and(|key| key.has_signed(&signers, signed, signature))
        }))
    };
    is_signed().unwrap_or(false)
}

/// Checks a signature in a TLS 1.2 handshake with the key of a certificate of version 1.
///
/// # Errors
/// The signature is wrong, or its algorithm does not fit the key.
pub fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = read(certificate).ok_or(CertificateError::BadEncoding)?;
    let info = content(certificate.public_key().raw).and_then(|(info, _)| Key::of(info));
    let mut signers = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
    let signers = signers.next().map_or(&[][..], |(_, signers)| *signers);
    match info.is_some_and(|key| key.has_signed(signers, message, signature.signature())) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

/// Checks a signature in a TLS 1.3 handshake with the key of a certificate of version 1.
///
/// # Errors
/// The signature is wrong, or its algorithm does not fit the key.
pub fn verify_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = read(certificate).ok_or(CertificateError::BadEncoding)?;
    let key = SubjectPublicKeyInfoDer::from(certificate.public_key().raw);
    verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
}

/// A public key.
struct Key<'a> {
    algorithm: &'a [u8],
    bits: &'a [u8],
}

impl<'a> Key<'a> {
    /// Reads the content of a SubjectPublicKeyInfo.
    fn of(info: &'a [u8]) -> Option<Key<'a>> {
        let (algorithm, rest) = content(info)?;
        let (bits, _) = content(rest)?;
        // The first byte is the number of unused bits in the last one.
        let bits = bits.strip_prefix(&[0])?;
        Some(Key { algorithm, bits })
    }

    fn has_signed(
        &self,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let mut fitting =
            algorithms.iter().filter(|one| *one.public_key_alg_id() == *self.algorithm);
        fitting.any(|one| one.verify_signature(self.bits, message, signature).is_ok())
    }
}

fn read(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    let (rest, certificate) = X509Certificate::from_der(certificate).ok()?;
    rest.is_empty().then_some(certificate)
}

/// The content of the first value in DER, and the bytes after that value.
fn content(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, value) = Any::from_der(der).ok()?;
    Some((value.data, rest))
}

/// Whether a critical extension is understood: it limits only certificates that this one signs, or
/// [`crate::names::Names`] reads it. The key usage is not checked.
fn is_known(extension: &ParsedExtension<'_>) -> bool {
    matches!(
        extension,
        ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_)
            | ParsedExtension::NameConstraints(_)
    )
}
