//! Adds certificates with keys of the curve P-521 to ring, which lacks them. etcd's `--auto-tls`
//! makes such certificates.
//!
//! Key exchanges do not use this curve: clients that offer it offer others, too.
//!
//! Worked example: if `openssl x509 -sha256` has signed a certificate with a key of this curve,
//! [`SHA256`] checks its signature. Signatures in TLS 1.3 handshakes use this curve with SHA-512.

use std::fmt;
use std::sync::{Arc, OnceLock};

use p521::SecretKey;
use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{DerSignature, SigningKey as Secret, VerifyingKey};
use p521::pkcs8::DecodePrivateKey;
use rustls::crypto::{KeyProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};

/// Reads private keys of the kinds that ring knows, and of this curve.
#[derive(Debug)]
pub struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        ring::sign::any_supported_type(&der).or_else(|error| match Key::read(&der) {
            Some(key) => Ok(Arc::new(key)),
            None => Err(error),
        })
    }
}

/// A private key of this curve.
#[derive(Clone)]
struct Key {
    secret: Secret,
    public: SubjectPublicKeyInfoDer<'static>,
}

impl Key {
    fn read(der: &PrivateKeyDer<'_>) -> Option<Key> {
        let secret = match der {
            PrivateKeyDer::Pkcs8(der) => SecretKey::from_pkcs8_der(der.secret_pkcs8_der()).ok()?,
            PrivateKeyDer::Sec1(der) => SecretKey::from_sec1_der(der.secret_sec1_der()).ok()?,
            _ => return None,
        };
        let secret = Secret::from(secret);
        let public = secret.verifying_key().to_sec1_point(false);
        Some(Key { secret, public: public_key_to_spki(&alg_id::ECDSA_P521, public) })
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key of P-521")
    }
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.public.clone())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: Result<DerSignature, _> = self.secret.try_sign(message);
        let signature = signature.map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

/// Checks signatures of this curve over hashes of one kind.
#[derive(Debug)]
struct Algorithm {
    hash: fn(&[u8]) -> Vec<u8>,
    id: AlgorithmIdentifier,
}

const SHA256: Algorithm =
    Algorithm { hash: |message| Sha256::digest(message).to_vec(), id: alg_id::ECDSA_SHA256 };
const SHA384: Algorithm =
    Algorithm { hash: |message| Sha384::digest(message).to_vec(), id: alg_id::ECDSA_SHA384 };
const SHA512: Algorithm =
    Algorithm { hash: |message| Sha512::digest(message).to_vec(), id: alg_id::ECDSA_SHA512 };

impl SignatureVerificationAlgorithm for Algorithm {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(public_key).map_err(|_| InvalidSignature)?;
        let signature = DerSignature::from_bytes(signature).map_err(|_| InvalidSignature)?;
        key.verify_prehash(&(self.hash)(message), &signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

/// The signature algorithms of ring and of this module.
pub fn with(ring: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    static ALL: OnceLock<WebPkiSupportedAlgorithms> = OnceLock::new();
    *ALL.get_or_init(|| {
        let mapping = ring.mapping.iter().map(|(scheme, known)| {
            // In TLS 1.2, a scheme names only the hash. The curve is that of the certificate's key.
            let own: Algorithms = match *scheme {
                SignatureScheme::ECDSA_NISTP256_SHA256 => &[&SHA256],
                SignatureScheme::ECDSA_NISTP384_SHA384 => &[&SHA384],
                _ => &[],
            };
            (*scheme, joined(known, own))
        });
        let own: (_, Algorithms) = (SignatureScheme::ECDSA_NISTP521_SHA512, &[&SHA512]);
        WebPkiSupportedAlgorithms {
            all: joined(ring.all, &[&SHA256, &SHA384, &SHA512]),
            mapping: mapping.chain([own]).collect::<Vec<_>>().leak(),
        }
    })
}

type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

/// rustls wants lists that live as long as the process.
fn joined(first: Algorithms, second: Algorithms) -> Algorithms {
    [first, second].concat().leak()
}
