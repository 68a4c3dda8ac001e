//! The certificates of a seed: an authority, and one certificate for all members.
//!
//! The keys come from the operating system, and not from the seed. All signatures of Ed25519 have the
//! same length, so the seed still determines how many bytes are sent, and when.

use std::net::IpAddr;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, PKCS_ED25519, SanType,
    SerialNumber,
};
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;

pub(crate) struct Certificates {
    /// Has `ca.crt`, `member.crt` and `member.key`.
    pub folder: TempDir,
    /// The configuration of clients, which trust the authority.
    pub client: Arc<ClientConfig>,
}

impl Certificates {
    pub(crate) fn for_addresses(addresses: impl Iterator<Item = IpAddr>) -> Certificates {
        let key = || KeyPair::generate_for(&PKCS_ED25519).expect("a key can be made");
        let params = |name: &str, serial: u8| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.serial_number = Some(SerialNumber::from_slice(&[serial]));
            params
        };
        let (mut of_authority, authority_key) = (params("authority", 1), key());
        of_authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = of_authority.self_signed(&authority_key).expect("the key can sign");
        let (mut of_member, member_key) = (params("member", 2), key());
        of_member.subject_alt_names = addresses.map(SanType::IpAddress).collect();
        let member = of_member.signed_by(&member_key, &Issuer::new(of_authority, authority_key));
        let files = [
            ("ca.crt", authority.pem()),
            ("member.crt", member.expect("the key can sign").pem()),
            ("member.key", member_key.serialize_pem()),
        ];
        let folder = TempDir::with_prefix("holdfast-madsim").expect("a folder can be made");
        for (name, text) in files {
            std::fs::write(folder.path().join(name), text).expect("the folder can be written");
        }
        let mut roots = RootCertStore::empty();
        roots.add(authority.der().clone()).expect("the certificate is valid");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        // TLS session resumption would change the first message of later runs in this process.
        client.resumption = rustls::client::Resumption::disabled();
        client.alpn_protocols = vec![b"h2".to_vec()];
        Certificates { folder, client: Arc::new(client) }
    }
}
