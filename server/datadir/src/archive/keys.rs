//! Encrypts and decrypts the archive's objects. They are files of
//! [age](https://age-encryption.org), so age's own tools can read them, too.
//!
//! A member needs only the public key. A restore needs the secret key.
//!
//! Worked example: `age-keygen -o archive.key` makes a pair, and `age-keygen -y archive.key` prints
//! the public key `age1...`. The members get a file with that line. Only the operator who restores
//! keeps `archive.key`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use age::stream::StreamWriter;
use age::x25519::{Identity, Recipient};
use age::{DecryptError, Decryptor, Encryptor};
use holdfast_core::store::Cause;
use sha2::{Digest, Sha256};

use crate::datadir::cause::unfit;

pub(crate) const ENDING: &str = ".age";

/// The end of a sentence about objects that the given secret keys do not open.
pub const OTHER_KEYS: &str =
    "encrypted for other keys: add their secret key to the file of --archive-keys";

/// Keys that can only encrypt.
#[derive(Clone)]
pub struct PublicKeys(Vec<Recipient>);

/// Keys that can decrypt.
pub struct SecretKeys(Vec<Identity>);

impl PublicKeys {
    /// Reads a file with a key in each line. A secret key counts as its public key. Empty lines and
    /// lines that begin with `#` are skipped.
    ///
    /// # Errors
    /// The file cannot be read, has no key, or has a line that is not a key.
    pub fn read(path: &Path) -> Result<PublicKeys, Cause> {
        let keys = keys(path, "age1...", |line| {
            // age-keygen prints the key with this prefix.
            let line = line.strip_prefix("Public key:").unwrap_or(line).trim();
            let secret = || line.parse::<Identity>().ok().map(|key| key.to_public());
            line.parse().ok().or_else(secret)
        });
        keys.map(PublicKeys)
    }

    /// A hash of the keys, whatever their order.
    pub(crate) fn fingerprint(&self) -> u64 {
        let keys: BTreeSet<String> = self.0.iter().map(|key| format!("{key}\n")).collect();
        let hash = Sha256::digest(String::from_iter(keys));
        u64::from_be_bytes(*hash.first_chunk().expect("it has 32 bytes"))
    }
}

impl SecretKeys {
    /// Reads a file of `age-keygen`.
    ///
    /// # Errors
    /// The file cannot be read, has no secret key, or has a line that is not a secret key.
    pub fn read(path: &Path) -> Result<SecretKeys, Cause> {
        keys(path, "AGE-SECRET-KEY-1...", |line| line.parse().ok()).map(SecretKeys)
    }

    /// Decrypts an object.
    ///
    /// # Errors
    /// The object is damaged. Or it was encrypted for other keys, and the error has the kind
    /// `PermissionDenied`.
    pub fn open<R: Read>(&self, sealed: R) -> io::Result<impl Read> {
        let keys = self.0.iter().map(|key| key as &dyn age::Identity);
        let opened = Decryptor::new(sealed).and_then(|sealed| sealed.decrypt(keys));
        opened.map_err(|error| match error {
            DecryptError::NoMatchingKeys => {
                io::Error::new(io::ErrorKind::PermissionDenied, OTHER_KEYS)
            }
            // An error of the store keeps its cause.
            DecryptError::Io(error) if error.kind() == io::ErrorKind::Other => error,
            error => io::Error::new(io::ErrorKind::InvalidData, error.to_string()),
        })
    }
}

fn keys<K>(path: &Path, form: &str, key: impl Fn(&str) -> Option<K>) -> Result<Vec<K>, Cause> {
    let place = holdfast_tls::secrets::file(path);
    let text = fs::read_to_string(path)
        .map_err(|error| Cause::disk(format!("cannot read {place}"), error))?;
    let lines = holdfast_settings::without_byte_order_marks(&text).lines().map(str::trim).zip(1..);
    let mut keys = Vec::new();
    for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
        let key = key(line).ok_or_else(|| {
            unfit(format!("line {number} of {place} is not a key: expected {form}"))
        });
        keys.push(key?);
    }
    match keys.is_empty() {
        true => Err(unfit(format!("{place} has no key: make one with age-keygen"))),
        false => Ok(keys),
    }
}

/// Encrypts the content of an object part by part, if there are keys.
pub enum Sealing {
    Plain,
    Age(Box<StreamWriter<Sealed>>, Sealed),
}

/// Encrypted bytes that are not stored yet.
#[derive(Clone, Default)]
pub struct Sealed(Arc<Mutex<Vec<u8>>>);

impl Sealed {
    fn take(&self) -> Vec<u8> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Write for Sealed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Sealing {
    pub fn begin(keys: Option<&PublicKeys>) -> Sealing {
        let Some(keys) = keys else { return Sealing::Plain };
        let recipients = keys.0.iter().map(|key| key as &dyn age::Recipient);
        let encryptor = Encryptor::with_recipients(recipients).expect("there is a key");
        let sealed = Sealed::default();
        let writer = encryptor.wrap_output(sealed.clone()).expect("memory takes all bytes");
        Sealing::Age(Box::new(writer), sealed)
    }

    /// Takes a part of the content. Returns the bytes that can be stored.
    pub fn add(&mut self, part: bytes::Bytes) -> bytes::Bytes {
        match self {
            Sealing::Plain => part,
            Sealing::Age(writer, sealed) => {
                writer.write_all(&part).expect("memory takes all bytes");
                sealed.take().into()
            }
        }
    }

    /// Ends the object. Returns its last bytes.
    pub fn end(self) -> bytes::Bytes {
        match self {
            Sealing::Plain => bytes::Bytes::new(),
            Sealing::Age(writer, sealed) => {
                writer.finish().expect("memory takes all bytes");
                sealed.take().into()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scratch::Scratch;

    #[test]
    fn an_encrypted_object_can_be_read_with_the_secret_key() {
        let scratch = Scratch::new("keys");
        let secret = "AGE-SECRET-KEY-1WDCLEQ4FJ50EGGZYGKDMGKPLJSTKQ7VNNDXU3U2ZMV0LS6N3SN7QLL4FR9";
        let (pair, public) = (scratch.path().join("pair"), scratch.path().join("public"));
        fs::write(&pair, format!("# made today\r\n{secret}\r\n")).expect("is written");
        let key: Identity = secret.parse().expect("a key");
        fs::write(&public, format!("\u{feff}{}\n", key.to_public())).expect("is written");
        let secret = SecretKeys::read(&pair).expect("it has a key");
        for file in [&pair, &public] {
            let keys = PublicKeys::read(file).expect("it has a key");
            let mut sealing = Sealing::begin(Some(&keys));
            let mut stored = sealing.add("one ".into()).to_vec();
            stored.extend(sealing.add("and another".into()));
            stored.extend(sealing.end());
            // The searched text is long, because a short word could occur in the random header by chance.
            assert!(!stored.windows(11).any(|part| part == b"and another"));
            let mut opened = String::new();
            secret
                .open(&*stored)
                .expect("it is for this key")
                .read_to_string(&mut opened)
                .expect("whole");
            assert_eq!(opened, "one and another");
            stored.pop();
            let cut =
                secret.open(&*stored).expect("the head is whole").read_to_end(&mut Vec::new());
            assert!(cut.is_err(), "what is cut off is noticed");
        }
        let refused = SecretKeys::read(&public).err().expect("it has no secret key");
        assert!(
            refused.text.starts_with("line 1 of") && refused.text.contains("AGE-SECRET-KEY-1"),
            "{refused}"
        );
        fs::write(&public, "# nothing\n").expect("is written");
        assert!(PublicKeys::read(&public).is_err_and(|why| why.text.contains("has no key")));
    }
}
