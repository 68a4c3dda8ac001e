//! The key and the signature algorithm in a certificate, as Go reads them.
//!
//! Law: a key or an algorithm of an unknown kind does no harm until it is needed. A damaged key of a
//! known kind makes the certificate unreadable.
//!
//! Worked example: a client sends its own certificate, and a second one that its chain does not
//! need. If the key of the second one is a point that is not on its curve, the client is refused.

use x509_parser::asn1_rs::{Oid, oid};

use super::der::{self, INTEGER, NULL, Reader, SEQUENCE};
use crate::keys::{Hash, PublicKey, Scheme, bits_of};
use crate::names::without_zeros;

/// The largest RSA key that Go accepts from the other side. A larger one costs too much time.
const SENT_RSA_BITS_MAX: usize = 8192;

const RSA: &[u8] = &oid!(raw 1.2.840.113549.1.1.1);
const DSA: &[u8] = &oid!(raw 1.2.840.10040.4.1);
const CURVE: &[u8] = &oid!(raw 1.2.840.10045.2.1);
const ED25519: &[u8] = &oid!(raw 1.3.101.112);
const MGF1: &[u8] = &oid!(raw 1.2.840.113549.1.1.8);

#[derive(Clone, Copy)]
pub(super) struct Algorithm<'a> {
    id: &'a [u8],
    /// The parameters as a whole DER value. Empty if there are none.
    parameters: &'a [u8],
    /// The identifier and the parameters in DER.
    both: &'a [u8],
}

impl<'a> Algorithm<'a> {
    /// Reads the content of the sequence.
    pub(super) fn of(content: &'a [u8]) -> Option<Algorithm<'a>> {
        let mut fields = Reader(content);
        let id = fields.oid()?;
        let parameters = if fields.0.is_empty() { &[] } else { fields.any()?.whole };
        Some(Algorithm { id, parameters, both: &content[..content.len() - fields.0.len()] })
    }

    /// The signature scheme. `None` for SHA-1 and MD5, because their signatures can be forged.
    pub(super) fn scheme(self) -> Option<Scheme> {
        Some(match dotted(self.id).as_str() {
            "1.2.840.113549.1.1.11" => Scheme::RsaPkcs1(Hash::Sha256),
            "1.2.840.113549.1.1.12" => Scheme::RsaPkcs1(Hash::Sha384),
            "1.2.840.113549.1.1.13" => Scheme::RsaPkcs1(Hash::Sha512),
            "1.2.840.113549.1.1.10" => Scheme::RsaPss(pss_hash(self.parameters)?),
            "1.2.840.10045.4.3.2" => Scheme::Ecdsa(Hash::Sha256),
            "1.2.840.10045.4.3.3" => Scheme::Ecdsa(Hash::Sha384),
            "1.2.840.10045.4.3.4" => Scheme::Ecdsa(Hash::Sha512),
            "1.3.101.112" if self.parameters.is_empty() => Scheme::Ed25519,
            _ => return None,
        })
    }

    /// A hash function, and the size of its output.
    fn hash(self) -> Option<(Hash, i64)> {
        let hash = match dotted(self.id).as_str() {
            "2.16.840.1.101.3.4.2.1" => (Hash::Sha256, 32),
            "2.16.840.1.101.3.4.2.2" => (Hash::Sha384, 48),
            "2.16.840.1.101.3.4.2.3" => (Hash::Sha512, 64),
            _ => return None,
        };
        matches!(self.parameters, [] | NULL).then_some(hash)
    }
}

/// The hash in the parameters of RSASSA-PSS. Go takes only a salt that is as long as the hash, and
/// the same hash for the mask.
fn pss_hash(parameters: &[u8]) -> Option<Hash> {
    let algorithm = |der| Algorithm::of(Reader(der).content(SEQUENCE)?);
    let number = |der: &[u8]| der::integer(Reader(der).content(INTEGER)?);
    let mut fields = Reader(parameters).within(SEQUENCE)?;
    let (hash, bytes) = algorithm(fields.content(0xA0)?)?.hash()?;
    let mask = algorithm(fields.content(0xA1)?).filter(|mask| mask.id == MGF1)?;
    let (salt, trailer) = (number(fields.content(0xA2)?)?, fields.optional_as(0xA3, number)?);
    let is_usual = salt == bytes && trailer.unwrap_or(1) == 1 && fields.0.is_empty();
    (is_usual && algorithm(mask.parameters)?.hash()?.0 == hash).then_some(hash)
}

/// A SubjectPublicKeyInfo.
pub(super) struct KeyInfo<'a> {
    algorithm: Algorithm<'a>,
    /// The key's bytes. Empty if its BIT STRING does not fill whole bytes.
    bytes: &'a [u8],
}

impl<'a> KeyInfo<'a> {
    pub(super) fn of(der: &'a [u8]) -> Option<KeyInfo<'a>> {
        let mut fields = Reader(der).within(SEQUENCE)?;
        let (algorithm, (unused, bytes)) =
            (Algorithm::of(fields.content(SEQUENCE)?)?, fields.bits()?);
        Some(KeyInfo { algorithm, bytes: if unused == 0 { bytes } else { &[] } })
    }

    /// `None` for an unsupported kind.
    pub(super) fn key(&self) -> Option<PublicKey> {
        PublicKey::of_parts(self.algorithm.both, self.bytes)
    }

    /// Why Go would refuse this key from the other side, if it would.
    pub(super) fn flaw(&self) -> Option<&'static str> {
        let is_whole = match self.algorithm.id {
            RSA => match self.rsa_bits() {
                Some(bits) if bits > SENT_RSA_BITS_MAX => {
                    return Some("its RSA key is larger than 8192 bits");
                }
                bits => bits.is_some(),
            },
            CURVE => self.key().is_some_and(|key| key.is_on_its_curve()),
            ED25519 => self.key().is_some(),
            DSA => self.dsa().is_some(),
            _ => true,
        };
        (!is_whole).then_some("its key is damaged, or has an unsupported curve")
    }

    fn rsa_bits(&self) -> Option<usize> {
        let mut numbers =
            Reader(self.bytes).within(SEQUENCE).filter(|_| self.algorithm.parameters == NULL)?;
        let bits = bits_of(without_zeros(positive(&mut numbers)?));
        der::integer(positive(&mut numbers)?).map(|_exponent| bits)
    }

    fn dsa(&self) -> Option<()> {
        positive(&mut Reader(self.bytes))?;
        let mut group = Reader(self.algorithm.parameters).within(SEQUENCE)?;
        (0..3).try_for_each(|_| positive(&mut group).map(drop))
    }
}

fn positive<'a>(numbers: &mut Reader<'a>) -> Option<&'a [u8]> {
    numbers.content(INTEGER).filter(|number| der::is_natural(number) && **number != [0])
}

/// An object identifier in dotted notation. A long identifier is not formatted, because that takes
/// quadratic time, and the other side chooses the length.
pub(super) fn dotted(id: &[u8]) -> String {
    if id.len() <= 64 { Oid::new(id.into()).to_id_string() } else { "a long identifier".to_owned() }
}
