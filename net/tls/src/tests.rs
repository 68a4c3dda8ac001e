//! Tests of [`Credentials`]: files that change at run time, and handshakes in memory.

mod cases;
mod etcd;
mod forge;
mod odd;
mod verdicts;
mod withdrawal;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::path::Path;

use holdfast_jepsen::harness::Authority;
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConnection, Connection, NamedGroup, ServerConnection};
use tempfile::TempDir;

use crate::*;

/// A temporary directory for certificates, removed on drop.
struct Folder(TempDir);

impl Folder {
    fn new(name: &str) -> Folder {
        let folder = TempDir::with_prefix(format!("holdfast-tls-{name}-"));
        Folder(folder.expect("a temporary folder can be made"))
    }

    /// A folder with an authority in `ca.crt`, which has issued `a.crt` for the host `a`.
    fn issued(name: &str) -> (Folder, Authority) {
        let (folder, authority) = (Folder::new(name), Authority::new("ca"));
        authority.write(&folder.path().join("ca.crt"));
        authority.issue(folder.path(), "a", &["a"]);
        (folder, authority)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        fs::write(self.path().join(name), text).expect("is written");
    }

    /// Writes `a.crt`, `a.key` and `ca.crt`.
    fn write_all(&self, texts: [impl AsRef<[u8]>; 3]) {
        for (name, text) in ["a.crt", "a.key", "ca.crt"].into_iter().zip(texts) {
            self.write(name, text);
        }
    }

    /// Writes a new `a.crt` with this serial number, and its key.
    fn renew(&self, authority: &Authority, serial: u64) {
        let (certificate, key) = authority.make("a", &["a"], serial);
        self.write("a.crt", certificate);
        self.write("a.key", key);
    }

    fn options(&self) -> TlsOptions {
        TlsOptions {
            side: Side::Clients,
            own: self.key_files("a"),
            outgoing: None,
            trusted_ca: Some(self.path().join("ca.crt")),
            revoked: None,
            cert_auth: true,
            allowed: Allowed::All,
            checks_address: false,
            auto: false,
            validity_years: 1,
            protocol: Protocol::default(),
        }
    }

    /// The files `NAME.crt` and `NAME.key`.
    fn key_files(&self, name: &str) -> Option<KeyFiles> {
        let path = |kind| self.path().join(format!("{name}.{kind}"));
        Some(KeyFiles { certificate: path("crt"), key: path("key") })
    }

    fn open(&self, options: TlsOptions) -> Result<Arc<Credentials>, String> {
        Credentials::open(options, self.path(), &["127.0.0.1".to_owned()]).map_err(|why| why.text)
    }
}

fn serial(credentials: &Credentials) -> Vec<u8> {
    credentials.look().names.expect("there is a certificate").serial
}

fn counts(credentials: &Credentials) -> (u64, u64, bool) {
    let Tallies { reloads, failures, is_stale, .. } = &*credentials.tallies;
    let is_stale = is_stale.load(Ordering::Relaxed);
    (reloads.load(Ordering::Relaxed), failures.load(Ordering::Relaxed), is_stale)
}

#[test]
fn a_rotation_takes_effect_when_certificate_and_key_are_complete() {
    let (folder, authority) = Folder::issued("rotation");
    let (new, new_key) = authority.make("a", &["a"], 8);
    let credentials = folder.open(folder.options()).expect("the files are good");
    assert_eq!((serial(&credentials), counts(&credentials)), (vec![1], (0, 0, false)));
    // Rotates in steps: first only the new certificate is written, then half of its key.
    folder.write("a.crt", &new);
    assert_eq!((serial(&credentials), counts(&credentials)), (vec![1], (0, 1, true)));
    assert_eq!((serial(&credentials), counts(&credentials)), (vec![1], (0, 1, true)), "told once");
    folder.write("a.key", &new_key[..new_key.len() / 2]);
    assert_eq!((serial(&credentials), counts(&credentials)), (vec![1], (0, 2, true)));
    folder.write("a.key", &new_key);
    assert_eq!((serial(&credentials), counts(&credentials)), (vec![8], (1, 2, false)));
    // Trusted certificates are reloaded, too. A certificate stays in use when its file is removed.
    folder.write("ca.crt", &Authority::new("next").certificate);
    assert_eq!((serial(&credentials), counts(&credentials)), (vec![8], (2, 2, false)));
    fs::remove_file(folder.path().join("a.key")).expect("it was there");
    assert_eq!((serial(&credentials), counts(&credentials)), (vec![8], (2, 3, true)));
    assert!(credentials.accepted(&[]).is_ok());
}

/// Simulates a failed read of changed files, which then do not change again.
#[test]
fn files_are_read_again_after_a_transient_error() {
    let (folder, authority) = Folder::issued("passing");
    let credentials = folder.open(folder.options()).expect("the files are good");
    folder.renew(&authority, 8);
    let stamps = || files::stamps(&credentials.options);
    while stamps().iter().any(Stamp::is_fresh) {
        std::thread::sleep(Duration::from_millis(50));
    }
    {
        let mut state = credentials.state.lock().expect("nobody has panicked");
        state.seen = stamps();
        state.trouble = Some("--cert-file a.crt: cannot be read: Input/output error".to_owned());
    }
    assert_eq!(serial(&credentials), [8]);
    assert_eq!(counts(&credentials), (1, 0, false));
}

#[test]
fn the_content_of_the_files_is_checked_at_the_start() {
    let (folder, authority) = (Folder::new("wrong"), Authority::new("ca"));
    let (certificate, key) = authority.make("a", &["a"], 7);
    let (_, other_key) = authority.make("a", &["a"], 8);
    let good = [("ca.crt", &authority.certificate), ("a.crt", &certificate), ("a.key", &key)];
    let nonsense = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n".to_owned();
    for (name, text, why) in [
        ("a.crt", &key, "a.crt: no certificate is in it"),
        ("a.crt", &nonsense, "a.crt: the certificate cannot be read"),
        ("a.key", &certificate, "a.key: no private key is in it"),
        ("a.key", &other_key, "the key is not that of the certificate"),
        ("ca.crt", &String::new(), "ca.crt: no certificate is in it"),
        ("ca.crt", &nonsense, "--trusted-ca-file: a certificate in it cannot be used"),
        ("list.crl", &certificate, "no list of revoked certificates"),
    ] {
        good.iter().for_each(|(name, text)| folder.write(name, text));
        folder.write("list.crl", authority.revoke(9));
        let options =
            TlsOptions { revoked: Some(folder.path().join("list.crl")), ..folder.options() };
        assert!(folder.open(options.clone()).is_ok());
        folder.write(name, text);
        let error = folder.open(options).err().unwrap_or_default();
        assert!(error.contains(why), "{name}: {error}");
    }
    for (name, text) in good {
        folder.write(name, ::pem::parse(text).expect("is PEM").contents());
        let error = folder.open(folder.options()).err().unwrap_or_default();
        assert!(error.contains(name) && error.contains("is binary DER"), "{name}: {error}");
        folder.write(name, text);
    }
    let missing = TlsOptions { trusted_ca: Some("/nowhere/ca".into()), ..folder.options() };
    let error = folder.open(missing).err().unwrap_or_default();
    assert!(error.contains("--trusted-ca-file /nowhere/ca: cannot be read"), "{error}");
}

/// etcd 3.7.1 made one certificate with `--auto-tls`, for servers only. OpenSSL made the other
/// certificate, which an authority signed with SHA-256.
#[test]
fn keys_may_use_the_curve_p521() {
    let folder = Folder::new("p521");
    let [of_etcd, signed] = [include_str!("tests/p521/etcd.pem"), include_str!("tests/p521/a.pem")];
    let authority = include_str!("tests/p521/ca.pem");
    for (shown, trusted, host) in [(of_etcd, of_etcd, "127.0.0.1"), (signed, authority, "a")] {
        folder.write_all([shown, shown, trusted]);
        for version in ["TLS1.2", "TLS1.3"] {
            let protocol = Protocol::parse(version, version, "", &mut Vec::new());
            let protocol = protocol.expect("a version");
            let client = TlsOptions { side: Side::Peers, protocol, ..folder.options() };
            let trusted_ca = client.trusted_ca.clone().filter(|_| shown == signed);
            let cert_auth = trusted_ca.is_some();
            let server = TlsOptions { trusted_ca, cert_auth, ..client.clone() };
            let [client, server] =
                [client, server].map(|options| folder.open(options).expect("the files are good"));
            assert_eq!(shake(&client, &server, host), Ok(()), "{version} {host}");
        }
    }
}

#[test]
fn a_forged_signature_of_the_curve_p521_is_refused() {
    let folder = Folder::new("forged-p521");
    // The certificate was signed by another authority with the name of the trusted one.
    let shown = include_str!("tests/p521/a.pem");
    folder.write_all([shown, shown, include_str!("tests/p521/other.pem")]);
    let options = TlsOptions { side: Side::Peers, ..folder.options() };
    let a = folder.open(options).expect("the files are good");
    let error = shake(&a, &a, "a").expect_err("the signature is another's");
    assert!(error.contains("BadSignature"), "{error}");
}

#[test]
fn all_lists_of_revoked_certificates_in_a_file_count() {
    let (folder, authority) = Folder::issued("lists");
    let peers = TlsOptions { side: Side::Peers, ..folder.options() };
    let options = TlsOptions { revoked: Some(folder.path().join("list.crl")), ..peers };
    let lists = [5, 6].map(|serial| authority.revoke(serial));
    folder.write("list.crl", lists.concat());
    let error = folder.open(options.clone()).err().unwrap_or_default();
    assert!(error.contains("other bytes follow the list"), "{error}");
    folder.write("list.crl", lists.map(|list| in_pem("X509 CRL", &list)).concat());
    for (serial, is_revoked) in [(5, true), (6, true), (7, false)] {
        folder.renew(&authority, serial);
        let a = folder.open(options.clone()).expect("the files are good");
        assert_eq!(shake(&a, &a, "a").is_err(), is_revoked, "{serial}");
    }
}

/// The presented certificate is itself a trusted CA, like those from `openssl req -x509`.
#[test]
fn a_trusted_certificate_can_be_presented_only_for_its_key_usages() {
    let (folder, authority) = Folder::issued("purposes");
    let peers = TlsOptions { side: Side::Peers, ..folder.options() };
    for (usages, for_servers, for_clients) in [
        (vec![], true, true),
        (vec![ExtendedKeyUsagePurpose::Any], true, true),
        (vec![ExtendedKeyUsagePurpose::ServerAuth], true, false),
        (vec![ExtendedKeyUsagePurpose::ClientAuth], false, true),
    ] {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(["own".to_owned()]).expect("this is a name");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.extended_key_usages = usages.clone();
        let certificate = params.self_signed(&key).expect("signs itself").pem();
        folder.write("own.crt", &certificate);
        folder.write("own.key", key.serialize_pem());
        folder.write("ca.crt", [&authority.certificate[..], &certificate].concat());
        let signed = folder.open(peers.clone()).expect("the files are good");
        let own = TlsOptions { own: folder.key_files("own"), ..peers.clone() };
        let own = folder.open(own).expect("the files are good");
        assert_eq!(shake(&signed, &own, "own").is_ok(), for_servers, "{usages:?}");
        assert_eq!(shake(&own, &signed, "a").is_ok(), for_clients, "{usages:?}");
    }
}

#[test]
fn a_certificate_signed_by_a_trusted_non_authority_is_refused() {
    let (folder, authority) = Folder::issued("nobody");
    let [user, other] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
    let params = CertificateParams::new(["user".to_owned()]).expect("this is a name");
    let own = params.self_signed(&user).expect("signs itself").pem();
    let forged = params.signed_by(&other, &Issuer::from_params(&params, &user));
    let forged = forged.expect("is signed").pem();
    let peers = TlsOptions { side: Side::Peers, ..folder.options() };
    let trusted_ca = Some(folder.path().join("trusted.crt"));
    for trusted in [own.clone(), [&authority.certificate[..], &own].concat()] {
        folder.write("trusted.crt", &trusted);
        let server = TlsOptions { trusted_ca: trusted_ca.clone(), ..peers.clone() };
        let server = folder.open(server).expect("the files are good");
        for (certificate, key, is_good) in [(&own, &user, true), (&forged, &other, false)] {
            folder.write("out.crt", certificate);
            folder.write("out.key", key.serialize_pem());
            let client = TlsOptions { outgoing: folder.key_files("out"), ..peers.clone() };
            let client = folder.open(client).expect("the files are good");
            assert_eq!(shake(&client, &server, "a").is_ok(), is_good);
        }
    }
}

#[test]
fn the_end_of_the_certificates_is_that_of_their_authority_if_it_comes_first() {
    let folder = Folder::new("ends");
    let [signer, own] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
    let authority = |year| {
        let mut params = CertificateParams::default();
        (params.is_ca, params.not_after) =
            (IsCa::Ca(BasicConstraints::Unconstrained), date_time_ymd(year, 1, 1));
        params
    };
    let issuer = Issuer::new(authority(2100), &signer);
    folder.write(
        "a.crt",
        CertificateParams::default().signed_by(&own, &issuer).expect("is signed").pem(),
    );
    folder.write("a.key", own.serialize_pem());
    // A renewed authority replaces the old one beside it.
    for (years, end) in [(&[2100][..], 2100), (&[2100, 2200], 2200)] {
        let signed =
            years.iter().map(|year| authority(*year).self_signed(&signer).expect("signs itself"));
        folder.write("ca.crt", String::from_iter(signed.map(|certificate| certificate.pem())));
        let credentials = folder.open(folder.options()).expect("the files are good");
        let ends = credentials.tallies.ends.load(Ordering::Relaxed);
        assert_eq!(ends, date_time_ymd(end, 1, 1).unix_timestamp());
    }
}

/// The authority expires while the process runs, without a change of its file.
#[test]
fn certificates_of_an_expired_authority_are_refused() {
    let (folder, authority) = Folder::issued("ended");
    let [signer, own] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let end = Duration::from_secs(u64::try_from(unix_now() + 1).expect("it is after 1970"));
    params.not_after = date_time_ymd(1970, 1, 1) + end;
    let ending = params.self_signed(&signer).expect("signs itself").pem();
    folder.write("ca.crt", [authority.certificate, ending].concat());
    let signed = CertificateParams::default().signed_by(&own, &Issuer::new(params, signer));
    folder.write("own.crt", signed.expect("is signed").pem());
    folder.write("own.key", own.serialize_pem());
    let peers = TlsOptions { side: Side::Peers, ..folder.options() };
    let server = folder.open(peers.clone()).expect("the files are good");
    let outgoing = folder.key_files("own");
    let client = folder.open(TlsOptions { outgoing, ..peers }).expect("the files are good");
    while shake(&client, &server, "a").is_ok() {
        std::thread::sleep(Duration::from_millis(50));
    }
    shake(&server, &server, "a").expect("the other authority is still good");
}

#[test]
fn a_key_for_tokens_is_read_from_a_certificate_with_damaged_extensions() {
    let spec = forge::Spec::holder().with(forge::Extension::new(forge::NAMES, vec![0x30]));
    let der = spec.sign(&spec.subject("a"), &spec.subject("a"), &spec.key);
    assert!(Names::of(&der).is_err());
    let key = keys::PublicKey::for_scheme(&der, keys::Scheme::EcdsaFixed(keys::Hash::Sha384));
    assert_eq!(key.as_ref(), Some(forge::loaded(&spec.key).public()));
}

fn in_pem(kind: &str, der: &[u8]) -> String {
    ::pem::encode(&::pem::Pem::new(kind, der)).replace('\r', "")
}

/// Makes a handshake in memory. Returns the error of the side that aborts the handshake.
fn shake(client: &Credentials, server: &Credentials, host: &str) -> Result<(), String> {
    let name = ServerName::try_from(host.to_owned()).expect("a host");
    let client = client.dialled(name).expect("a client's credentials");
    finish(client, server.accepted(&[]).expect("a server's credentials"))
}

fn finish(client: ClientConnection, server: ServerConnection) -> Result<(), String> {
    exchange(&mut client.into(), &mut server.into())
}

/// Passes bytes both ways, first from `one`, until the handshake is over.
fn exchange(one: &mut Connection, other: &mut Connection) -> Result<(), String> {
    while one.is_handshaking() || other.is_handshaking() {
        pass(one, other)?;
        pass(other, one)?;
    }
    Ok(())
}

fn pass(from: &mut Connection, to: &mut Connection) -> Result<(), String> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).expect("memory can be written to");
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        to.read_tls(&mut rest).expect("memory can be read");
        to.process_new_packets().map_err(|error| handshake::in_go_s_words(&error, to, false))?;
    }
    Ok(())
}

#[test]
fn a_member_connects_only_to_members_with_an_allowed_name() {
    let (folder, authority) = Folder::issued("allowed");
    authority.issue(folder.path(), "b", &["host"]);
    let a = TlsOptions { side: Side::Peers, ..folder.options() };
    let b = TlsOptions { own: folder.key_files("b"), ..a.clone() };
    let b = folder.open(b).expect("the files are good");
    for (common_names, hosts, is_allowed) in
        [("", "", true), ("b,c", "", true), ("a", "", false), ("", "host", true), ("", "b", false)]
    {
        let allowed = Allowed::parse(common_names, hosts).expect("one list");
        let a = folder.open(TlsOptions { allowed, ..a.clone() }).expect("the files are good");
        let shaken = shake(&a, &b, "host");
        assert_eq!(shaken.is_ok(), is_allowed, "{common_names:?} {hosts:?}: {shaken:?}");
        let why = shaken.err().unwrap_or_default();
        assert!(is_allowed || why.contains("no name that --peer-cert-allowed-cn"), "{why}");
    }
}

/// Compared with P-384, X25519 is faster, and saves most clients a round trip.
#[test]
fn keys_are_exchanged_with_ml_kem_or_x25519_if_the_client_can() {
    let (folder, authority) = Folder::issued("groups");
    let options = TlsOptions { trusted_ca: None, cert_auth: false, ..folder.options() };
    let credentials = folder.open(options).expect("the files are good");
    let mut roots = rustls::RootCertStore::empty();
    let trusted = CertificateDer::from_pem_slice(authority.certificate.as_bytes());
    roots.add(trusted.expect("it is one")).expect("it can sign");
    let provider = Protocol::default().provider();
    let groups = [NamedGroup::X25519MLKEM768, NamedGroup::X25519, NamedGroup::secp384r1];
    for offered in [&groups[..], &groups[1..], &groups[2..]] {
        let mut provider = (*provider).clone();
        provider.kx_groups.retain(|group| offered.contains(&group.name()));
        let config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .expect("there are suites for them")
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        let name = ServerName::try_from("a").expect("a host");
        let client = ClientConnection::new(Arc::new(config), name);
        let (mut client, mut hello) = (client.expect("the name is good"), Vec::new());
        client.write_tls(&mut hello).expect("memory can be written to");
        let server = credentials.accepted(&hello).expect("there is a certificate");
        let (mut client, mut server) = (Connection::Client(client), Connection::Server(server));
        server.read_tls(&mut &hello[..]).expect("memory can be read");
        server.process_new_packets().expect("it begins well");
        exchange(&mut server, &mut client).expect("they agree");
        let group = server.negotiated_key_exchange_group().map(|group| group.name());
        assert_eq!(group, Some(offered[0]));
    }
}

#[test]
fn an_auto_tls_certificate_is_generated_only_once() {
    let folder = Folder::new("own");
    let options = TlsOptions { own: None, auto: true, ..folder.options() };
    let first = folder.open(options.clone()).expect("the folder can be written");
    let names = first.look().names.expect("there is a certificate");
    assert_eq!(names.addresses, [std::net::IpAddr::from([127, 0, 0, 1])]);
    assert_eq!(names.ends - names.begins, 365 * 24 * 3600);
    assert!(!first.options.demands_certificate(), "as in etcd");
    let second = folder.open(options.clone()).expect("the files are there");
    assert_eq!(serial(&first), serial(&second));
    // A crash while the certificate was written may have left an empty file.
    let before = serial(&first);
    folder.write("fixtures/client/cert.pem", "");
    let third = folder.open(options).expect("both files are made anew");
    assert_ne!(before, serial(&third));
    let files = fs::read_dir(folder.path().join("fixtures/client")).expect("it is there");
    let names: BTreeSet<_> = files.map(|file| file.expect("is read").file_name()).collect();
    assert_eq!(names, BTreeSet::from(["cert.pem", "key.pem"].map(OsString::from)));
}
