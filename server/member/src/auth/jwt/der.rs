//! Finds the key in the PEM and DER structures of a key file.
//!
//! The crates `pem` and `x509-parser` decode the bytes. Their errors are dropped, because they can
//! quote a part of a key.
//!
//! Worked example: `-----BEGIN PUBLIC KEY-----` holds a SubjectPublicKeyInfo. [`public_bits`]
//! returns the content of its BIT STRING.

use pem::Pem;
use x509_parser::asn1_rs::{Any, BitString, Class, FromDer, Tag};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::SubjectPublicKeyInfo;

/// The first byte of a SEQUENCE.
pub(super) const SEQUENCE: u8 = 0x30;

/// The first PEM block. The reader of rustls would not do: it skips `RSA PUBLIC KEY`, and blocks
/// that are indented or on one line.
pub(super) fn first_block(text: &[u8]) -> Option<Pem> {
    // `pem` takes all lines before an empty line for headers.
    let lines = str::from_utf8(text).ok()?.lines().filter(|line| !line.trim().is_empty());
    pem::parse(lines.collect::<Vec<_>>().join("\n")).ok()
}

/// The key bits of a SubjectPublicKeyInfo.
pub(super) fn public_bits(info: &[u8]) -> Option<Vec<u8>> {
    let (_, info) = SubjectPublicKeyInfo::from_der(info).ok()?;
    whole_bytes(&info.subject_public_key)
}

/// The key bits of a certificate.
pub(super) fn certificate_bits(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    whole_bytes(&certificate.public_key().subject_public_key)
}

/// The private and the public number of an ECPrivateKey (RFC 5915). The crate `sec1` would refuse a
/// key that has the parameters of its curve instead of the name.
pub(super) fn ec_private(key: &[u8]) -> Option<(&[u8], Vec<u8>)> {
    let fields = sequence(key)?;
    let [_version, private, optional @ ..] = &fields[..] else { return None };
    let is_public = |field: &&Any<'_>| (field.class(), field.tag()) == PUBLIC_KEY_FIELD;
    let (_, public) = BitString::from_der(optional.iter().find(is_public)?.data).ok()?;
    Some((octets(private)?, whole_bytes(&public)?))
}

/// `publicKey [1]` in an ECPrivateKey.
const PUBLIC_KEY_FIELD: (Class, Tag) = (Class::ContextSpecific, Tag(1));

/// The inner key of a PKCS#8 PrivateKeyInfo.
pub(super) fn pkcs8_inner(key: &[u8]) -> Option<&[u8]> {
    let [_version, _algorithm, inner, ..] = &sequence(key)?[..] else { return None };
    octets(inner)
}

fn sequence(der: &[u8]) -> Option<Vec<Any<'_>>> {
    <Vec<Any<'_>> as FromDer<'_>>::from_der(der).ok().map(|(_, fields)| fields)
}

fn octets<'a>(field: &Any<'a>) -> Option<&'a [u8]> {
    (field.tag() == Tag::OctetString).then_some(field.data)
}

fn whole_bytes(bits: &BitString<'_>) -> Option<Vec<u8>> {
    (bits.unused_bits == 0).then(|| bits.data.to_vec())
}
