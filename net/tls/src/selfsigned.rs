//! Makes the self-signed certificates of `--auto-tls` and `--peer-auto-tls`.
//!
//! The files are in etcd's places, `fixtures/client` and `fixtures/peer` below the data directory.
//! Later starts use them again.
//!
//! The keys use the curve P-256. etcd uses P-521, with which Chromium and gRPC's library for Python
//! cannot connect.
//!
//! Law: the certificate's file exists only together with its key's file, because the key is written
//! first. A start that finds either file missing or empty makes both again.
//!
//! Worked example: with `--listen-client-urls https://10.0.0.1:2379`, the certificate has the
//! organisation `etcd` and the address 10.0.0.1, and is valid for one year.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use holdfast_core::store::Cause;
use holdfast_storage::disk::{make_folder, rename_file, write_file};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair,
    KeyUsagePurpose, SerialNumber, date_time_ymd,
};
use tracing::{info, warn};

use crate::KeyFiles;
use crate::files::at;

/// The files in `directory`. If they are missing, a new certificate is made for these hosts.
///
/// # Errors
/// The directory cannot be written; a host is neither a name nor an address.
pub(crate) fn provide(directory: &Path, hosts: &[String], years: u64) -> Result<KeyFiles, Cause> {
    let files =
        KeyFiles { certificate: directory.join("cert.pem"), key: directory.join("key.pem") };
    if has_text(&files.certificate) && has_text(&files.key) {
        return Ok(files);
    }
    let what = format!("cannot make a certificate of its own in {}", directory.display());
    let serial = aws_lc_rs::rand::generate(&aws_lc_rs::rand::SystemRandom::new());
    let serial = serial.map_err(|_| at(&what, "the kernel gives no random numbers"))?;
    let serial = u64::from_le_bytes(serial.expose()).max(1);
    let (certificate, key) = make(hosts, years, serial).map_err(|error| at(&what, error))?;
    let written = make_folder(directory)
        .and_then(|()| remove(&files.certificate))
        .and_then(|()| write(&files.key, &key))
        .and_then(|()| write(&files.certificate, &certificate));
    written.map_err(|error| at(&what, error))?;
    info!(
        cert_file = %files.certificate.display(),
        key_file = %files.key.display(),
        years,
        "made a certificate that is signed by itself"
    );
    warn!(
        "nobody can tell a certificate that is signed by itself from another's: use it for tests"
    );
    Ok(files)
}

fn make(hosts: &[String], years: u64, serial: u64) -> Result<(String, String), rcgen::Error> {
    let named: Vec<String> = hosts.iter().filter(|host| !host.is_empty()).cloned().collect();
    let mut params = CertificateParams::new(named)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "etcd");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    // Members are also clients of each other.
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.serial_number = Some(SerialNumber::from(serial));
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_before = date_time_ymd(1970, 1, 1) + since;
    params.not_after =
        params.not_before + YEAR * u32::try_from(years).unwrap_or(YEARS_MAX).min(YEARS_MAX);
    let key = KeyPair::generate()?;
    let certificate = params.self_signed(&key)?;
    Ok((certificate.pem(), key.serialize_pem()))
}

fn has_text(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.len() > 0)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Writes a file that only its owner can read, under a temporary name, and then renames it.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let unfinished = path.with_extension("tmp");
    write_file(&unfinished, text.as_bytes())?;
    rename_file(&unfinished, path)
}

/// A year as etcd counts it.
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// The longest validity. Certificates can name years up to 9999.
const YEARS_MAX: u32 = 1000;
