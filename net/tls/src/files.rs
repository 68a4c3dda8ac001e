//! Reads the certificate and key files that the TLS flags name, and detects changes of them.
//!
//! Laws: (1) at most [`FILE_BYTES_MAX`] of a file are read into memory; (2) each error names the
//! file, its flag, and what the file must hold; (3) no error contains a part of a file.
//!
//! Worked example: a file `a.pem` with a key in place of a certificate gives the error
//! `--cert-file a.pem: no certificate is in it: …`.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdfast_core::store::{Cause, FaultKind};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::asn1_rs::{Any, FromDer, Sequence};
use x509_parser::revocation_list::CertificateRevocationList;

use crate::names::without_zeros;
use crate::pem::{Blocks, Pem};
use crate::{KeyFiles, TlsOptions, secrets};

/// The size limit of a file. It is larger than any real revocation list.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// A file that has changed within this time is read again, because a second change in the same tick
/// of the file system's clock would not show in its metadata.
const SETTLED: Duration = Duration::from_secs(1);

/// The metadata of a file that shows whether it was replaced or rewritten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    file: Option<(u64, u64, u64)>,
    changed: (i64, i64),
}

impl Stamp {
    fn of(path: &Path) -> Stamp {
        match fs::metadata(path) {
            Ok(file) => Stamp {
                file: Some((file.dev(), file.ino(), file.size())),
                changed: (file.ctime(), file.ctime_nsec()),
            },
            Err(_) => Stamp { file: None, changed: (0, 0) },
        }
    }

    /// Whether the file may change again without its stamp showing it.
    pub(crate) fn is_fresh(&self) -> bool {
        let changed = Duration::from_secs(u64::try_from(self.changed.0).unwrap_or(0));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.file.is_some() && now.saturating_sub(changed) <= SETTLED
    }
}

/// The stamps of all files that the options name, in a fixed order.
pub(crate) fn stamps(options: &TlsOptions) -> Vec<Stamp> {
    let pairs = options.own.iter().chain(&options.outgoing);
    let pairs = pairs.flat_map(|pair| [&pair.certificate, &pair.key]);
    pairs.chain(&options.trusted_ca).chain(&options.revoked).map(|path| Stamp::of(path)).collect()
}

#[derive(Debug, PartialEq, Eq)]
pub struct Material {
    /// The certificate for connections that this member accepts, and its key.
    pub own: Option<Identity>,
    /// The certificate for connections that this member opens, if it differs from `own`.
    pub outgoing: Option<Identity>,
    /// Authorities that may sign others' certificates; `None` for those that the system trusts.
    pub trusted: Option<Vec<CertificateDer<'static>>>,
    /// The lists of revoked certificates, in DER.
    pub revoked: Option<Vec<Vec<u8>>>,
}

/// A certificate with its chain, and its key.
#[derive(Debug, PartialEq, Eq)]
pub struct Identity {
    /// The member's own certificate comes first.
    pub chain: Vec<CertificateDer<'static>>,
    /// In PKCS#1, SEC1 or PKCS#8.
    pub key: PrivateKeyDer<'static>,
}

impl Material {
    /// Reads all files of the options.
    pub fn read(options: &TlsOptions) -> Result<Material, Cause> {
        let flag = |name: &str| options.side.flag(name);
        let own = options.own.as_ref();
        let own = own.map(|files| Identity::read(files, &flag("cert-file"), &flag("key-file")));
        let outgoing = options.outgoing.as_ref().map(|files| {
            Identity::read(files, &flag("client-cert-file"), &flag("client-key-file"))
        });
        let trusted = options.trusted_ca.as_ref();
        let trusted = trusted.map(|path| certificates(path, &flag("trusted-ca-file")));
        let revoked = options.revoked.as_ref().map(|path| {
            let (lists, damage) = lists(path, &options.side.crl_flag())?;
            damage.map(|()| lists)
        });
        Ok(Material {
            own: own.transpose()?,
            outgoing: outgoing.transpose()?,
            trusted: trusted.transpose()?,
            revoked: revoked.transpose()?,
        })
    }
}

impl Identity {
    /// Reads both files. The names of the flags are for error messages.
    ///
    /// # Errors
    /// A file is unusable. The error names the file, its flag, and what it must hold (law 2).
    pub fn read(files: &KeyFiles, cert_flag: &str, key_flag: &str) -> Result<Identity, Cause> {
        let chain = certificates(&files.certificate, cert_flag)?;
        let place = format!("{key_flag} {}", secrets::file(&files.key));
        let bytes = bytes_at(&files.key, &place)?;
        let blocks = Blocks::of(&bytes);
        let first = blocks.labelled("PRIVATE KEY").next();
        let key = first.and_then(|der| PrivateKeyDer::try_from(der.to_vec()).ok());
        let key = key.ok_or_else(|| {
            let cause = match first {
                Some(_) => "the key is encrypted or damaged",
                None => lack(&bytes, &blocks, "no items found"),
            };
            let labels = "PRIVATE KEY, RSA PRIVATE KEY or EC PRIVATE KEY, without a password";
            at(place, format!("no private key is in it: {cause}; it must be PEM with {labels}"))
        })?;
        Ok(Identity { chain, key })
    }
}

/// The certificates of a PEM file, at least one. Damaged blocks are skipped, as in Go.
///
/// # Errors
/// The file is unreadable or has no certificate. The error names the file and its flag (law 2).
pub fn certificates(path: &Path, flag: &str) -> Result<Vec<CertificateDer<'static>>, Cause> {
    authorities(path, flag, true).map(|(found, _)| found)
}

/// Like `certificates`, and also returns whether the file ends within a PEM block. Such a file may
/// be half written, so it is an error unless `may_be_cut`.
pub(crate) fn authorities(
    path: &Path,
    flag: &str,
    may_be_cut: bool,
) -> Result<(Vec<CertificateDer<'static>>, bool), Cause> {
    let bytes = bytes_of(path, flag)?;
    let blocks = Blocks::of(&bytes);
    if blocks.is_cut && !may_be_cut {
        return Err(at(place(path, flag), "it ends within a PEM block: write the whole file"));
    }
    let found = blocks.whole.iter().filter(|block| is_certificate(block));
    let found: Vec<_> = found.map(|block| block.contents().to_vec().into()).collect();
    if !found.is_empty() {
        return Ok((found, blocks.is_cut));
    }
    let (place, cause) = (place(path, flag), lack(&bytes, &blocks, "it has no such part"));
    Err(at(place, format!("no certificate is in it: {cause}; it must be PEM with CERTIFICATE")))
}

/// Whether a block is a certificate and nothing else. OpenSSL's `TRUSTED CERTIFICATE` has settings
/// after the certificate, which can forbid trusting it.
fn is_certificate(block: &Pem) -> bool {
    let is_alone = || Any::from_der(block.contents()).is_ok_and(|(rest, _)| rest.is_empty());
    block.tag() == "CERTIFICATE" || (block.tag().ends_with(" CERTIFICATE") && is_alone())
}

/// The number of blocks that [`certificates`] skips in a file.
pub(crate) fn damaged_blocks(path: &Path) -> usize {
    Blocks::of(&bytes_of(path, "").unwrap_or_default()).damaged
}

/// Certificate revocation lists in DER, and an error if their file also has a damaged list.
type Lists = (Vec<Vec<u8>>, Result<(), Cause>);

/// All revocation lists of a PEM file, or the only one of a DER file.
fn lists(path: &Path, flag: &str) -> Result<Lists, Cause> {
    let bytes = bytes_of(path, flag)?;
    let blocks = Blocks::of(&bytes);
    let lists: Vec<_> = blocks.labelled("X509 CRL").map(<[u8]>::to_vec).collect();
    Ok(match blocks.damaged {
        0 if lists.is_empty() => (vec![bytes], Ok(())),
        0 => (lists, Ok(())),
        _ => (lists, Err(at(place(path, flag), format!("a list in it cannot be read: {DAMAGED}")))),
    })
}

/// The serial numbers of revoked certificates, kept up to date with a CRL file.
#[derive(Default)]
pub(crate) struct Revoked {
    pub serials: Arc<BTreeSet<Vec<u8>>>,
    /// The revocation lists of the last complete file. `serials` was rebuilt from them.
    lists: Vec<Vec<u8>>,
    /// Whether `serials` also has numbers from a later, incomplete file.
    has_more: bool,
}

impl Revoked {
    /// Collects the serial numbers of these revocation lists.
    pub(crate) fn of(lists: Vec<Vec<u8>>, flag: &str) -> Result<Revoked, Cause> {
        let (serials, damage) = all_serials(&lists, flag);
        damage.map(|()| Revoked { serials: Arc::new(serials), lists, has_more: false })
    }

    /// Reads the CRL file. Each readable list in it revokes its certificates. Only a complete file
    /// can lift a revocation. A file with fewer lists than before may be half written, so it counts
    /// as complete only after it has been unchanged for [`SETTLED`].
    ///
    /// # Errors
    /// The file is unreadable or damaged; the error names it and its flag (law 2). No revocation is
    /// lifted then.
    pub(crate) fn read(&mut self, path: &Path, flag: &str) -> Result<(), Cause> {
        let (lists, damage) = lists(path, flag)?;
        if lists == self.lists && !self.has_more {
            return damage;
        }
        let (found, unread) = all_serials(&lists, flag);
        let damage = damage.and(unread);
        let may_grow = lists.len() < self.lists.len() && Stamp::of(path).is_fresh();
        if damage.is_ok() && !may_grow {
            *self = Revoked { serials: Arc::new(found), lists, has_more: false };
        } else if !found.is_subset(&self.serials) {
            Arc::make_mut(&mut self.serials).extend(found);
            self.has_more = true;
        }
        damage
    }
}

/// The serial numbers in the readable lists, and the error of the first unreadable list.
fn all_serials(lists: &[Vec<u8>], flag: &str) -> (BTreeSet<Vec<u8>>, Result<(), Cause>) {
    let (mut found, mut damage) = (BTreeSet::new(), Ok(()));
    for list in lists {
        let taken = serials(list, flag).map(|serials| found.extend(serials));
        damage = damage.and(taken);
    }
    (found, damage)
}

/// The serial numbers in a list of revoked certificates.
fn serials(der: &[u8], flag: &str) -> Result<Vec<Vec<u8>>, Cause> {
    let (rest, list) = CertificateRevocationList::from_der(der).map_err(|error| {
        at(flag, format!("no list of revoked certificates (a CRL, DER or PEM) is in it: {error}"))
    })?;
    if !rest.is_empty() {
        let why = "other bytes follow the list of revoked certificates";
        return Err(at(flag, format!("{why}: a file with several lists must be PEM")));
    }
    let revoked = list.iter_revoked_certificates();
    Ok(revoked.map(|one| without_zeros(one.raw_serial()).to_vec()).collect())
}

/// Why a PEM file lacks the wanted block.
fn lack(file: &[u8], blocks: &Blocks, otherwise: &'static str) -> &'static str {
    match Sequence::from_der(file) {
        Ok(([], _)) => "the file is binary DER or PKCS #12, which `openssl` can convert",
        _ if blocks.damaged > 0 => DAMAGED,
        _ => otherwise,
    }
}

const DAMAGED: &str = "a BEGIN or END line is damaged or missing, or a part is not base64";

/// The error about a file. `place` names its flag (law 2).
pub(crate) fn at(place: impl Display, why: impl Display) -> Cause {
    FaultKind::Setting.because(format_args!("{place}: {why}"))
}

fn place(path: &Path, flag: &str) -> String {
    format!("{flag} {}", path.display())
}

fn bytes_of(path: &Path, flag: &str) -> Result<Vec<u8>, Cause> {
    bytes_at(path, &place(path, flag))
}

fn bytes_at(path: &Path, place: &str) -> Result<Vec<u8>, Cause> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
    read.map_err(|error| at(place, format!("cannot be read: {error}")))?;
    Ok(bytes)
}

/// The certificates that the system trusts: those of the file in `SSL_CERT_FILE` or of the usual
/// file of a Linux distribution, and those of all files in the folders of `SSL_CERT_DIR`.
///
/// # Errors
/// None is found.
pub(crate) fn of_the_system() -> Result<Vec<CertificateDer<'static>>, Cause> {
    // Damaged certificates are skipped.
    let read = |path: PathBuf| certificates(&path, "").unwrap_or_default();
    let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let files = named.into_iter().chain(SYSTEM_FILES.map(PathBuf::from));
    let mut found = files.map(read).find(|found| !found.is_empty()).unwrap_or_default();
    let folders = std::env::var_os("SSL_CERT_DIR").unwrap_or_default();
    let entries = std::env::split_paths(&folders).flat_map(fs::read_dir).flatten().flatten();
    found.extend(entries.map(|entry| entry.path()).filter(|path| path.is_file()).flat_map(read));
    found.sort_unstable_by(|a, b| a[..].cmp(&b[..]));
    found.dedup();
    let none = "the system has no certificates that it trusts: name a file of your own";
    if found.is_empty() { Err(FaultKind::Setting.because(none)) } else { Ok(found) }
}

const SYSTEM_FILES: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
