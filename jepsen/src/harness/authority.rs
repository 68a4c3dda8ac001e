//! Makes certificates for tests: the authority that signs them, and the files for flags.
//!
//! A method panics if it cannot write its file.
//!
//! Worked example: `Authority::new("ca").issue(&dir, "m1", &["127.0.0.1"])` writes `m1.crt` and
//! `m1.key`. Programs that trust `ca` accept them for the host 127.0.0.1 and for a client named
//! `m1`.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
    date_time_ymd,
};

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The authority's own certificate, in PEM.
    pub certificate: String,
}

#[derive(Clone)]
pub struct Issued {
    /// The certificate, in PEM.
    pub certificate: PathBuf,
    /// The key, in PEM.
    pub key: PathBuf,
}

impl Authority {
    pub fn new(name: &str) -> Authority {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).expect("signs itself").pem();
        Authority { issuer: Issuer::new(params, key), certificate }
    }

    pub fn write(&self, path: &Path) {
        fs::write(path, &self.certificate).expect("is written");
    }

    /// Writes a certificate and its key, for a common name and these hosts.
    pub fn issue(&self, dir: &Path, name: &str, hosts: &[&str]) -> Issued {
        let (certificate, key) = self.make(name, hosts, 1);
        let path = |end: &str| dir.join(format!("{name}.{end}"));
        let issued = Issued { certificate: path("crt"), key: path("key") };
        fs::write(&issued.certificate, certificate).expect("is written");
        fs::write(&issued.key, key).expect("is written");
        issued
    }

    /// A certificate with this serial number, and its key, in PEM.
    pub fn make(&self, name: &str, hosts: &[&str], serial: u64) -> (String, String) {
        self.sign(DnType::CommonName, name, hosts, serial)
    }

    /// Like [`Authority::make`]. `name` is in the field `kind` of the subject.
    pub(crate) fn sign(
        &self,
        kind: DnType,
        name: &str,
        hosts: &[&str],
        serial: u64,
    ) -> (String, String) {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts).expect("hosts have names");
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(kind, name);
        params.serial_number = Some(SerialNumber::from(serial));
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("is signed");
        (certificate.pem(), key.serialize_pem())
    }

    /// A revocation list in DER that has only this serial number.
    pub fn revoke(&self, serial: u64) -> Vec<u8> {
        let revoked = RevokedCertParams {
            serial_number: SerialNumber::from(serial),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2100, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).expect("is signed").der().to_vec()
    }
}
