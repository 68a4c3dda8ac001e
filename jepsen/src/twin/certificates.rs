//! Certificates for a comparison over TLS: both servers present the same certificate, and each user
//! has its own.
//!
//! The folder has the members' files ([`Tls`]), and `NAME.crt` with `NAME.key` for each of
//! [`CLIENTS`]. The common name is the client's user. `plain` has no common name, because the JSON
//! gateway refuses clients that have one.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::DnType;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use crate::harness::{Authority, Tls, at};

/// The names of the client certificates. No user is called `stranger`.
pub const CLIENTS: [&str; 6] = ["plain", "root", "alice", "bob", "carol", "stranger"];

#[derive(Clone, Debug)]
pub struct Certificates {
    folder: PathBuf,
    pub members: Tls,
}

impl Certificates {
    /// Makes new certificates in a folder.
    pub fn make(folder: &Path) -> Result<Certificates, String> {
        let (authority, hosts) = (Authority::new("holdfast"), ["127.0.0.1"]);
        let members = Tls::make(folder, &authority)?;
        for (serial, name) in (2..).zip(CLIENTS) {
            let kind = if name == "plain" { DnType::OrganizationName } else { DnType::CommonName };
            let (certificate, key) = authority.sign(kind, name, &hosts, serial);
            for (end, text) in [("crt", certificate), ("key", key)] {
                let path = folder.join(format!("{name}.{end}"));
                fs::write(&path, text).map_err(at(&path))?;
            }
        }
        Ok(Certificates { folder: folder.to_owned(), members })
    }

    /// The TLS settings of a client that shows the certificate of this name. If the name is `none`,
    /// the client shows no certificate.
    pub fn client(&self, name: &str) -> Result<Arc<ClientConfig>, String> {
        let file = |end: &str| self.folder.join(format!("{name}.{end}"));
        let in_file = |error| format!("the certificate of {name}: {error}");
        let authority = CertificateDer::from_pem_file(self.folder.join("ca.crt"));
        let mut roots = RootCertStore::empty();
        roots.add(authority.map_err(in_file)?).map_err(|error| error.to_string())?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots);
        if name == "none" {
            return Ok(Arc::new(config.with_no_client_auth()));
        }
        let certificate = CertificateDer::from_pem_file(file("crt")).map_err(in_file)?;
        let key = PrivateKeyDer::from_pem_file(file("key")).map_err(in_file)?;
        let config = config.with_client_auth_cert(vec![certificate], key);
        config.map(Arc::new).map_err(|error| error.to_string())
    }
}
