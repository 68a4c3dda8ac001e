//! Tests that a withdrawal of trust takes effect by itself, and that a half-written file neither
//! admits nor refuses anybody.
//!
//! Worked example: a member's key file is removed, and then its CRL gets a new entry. The holder of
//! that certificate is refused.

use rustls::client::Resumption;

use super::*;

/// A member that trusts the authorities `one` and `two`, and has a list that revokes number 9.
struct Scene {
    folder: Folder,
    one: Authority,
    two: Authority,
    member: Arc<Credentials>,
}

impl Scene {
    fn new(side: Side) -> Scene {
        let (folder, one, two) = (Folder::new("scene"), Authority::new("1"), Authority::new("2"));
        folder.write("ca.crt", [&one.certificate[..], &two.certificate].concat());
        folder.write("list.crl", one.revoke(9));
        one.issue(folder.path(), "a", &["a"]);
        one.issue(folder.path(), "out", &["a"]);
        let outgoing = folder.key_files("out");
        let revoked = Some(folder.path().join("list.crl"));
        let member = folder.open(TlsOptions { side, outgoing, revoked, ..folder.options() });
        Scene { member: member.expect("the files are good"), folder, one, two }
    }

    /// Whether the member accepts a new certificate with this issuer and serial number. Between
    /// members, the result must not depend on which side connects.
    fn admits(&self, authority: &Authority, serial: u64) -> bool {
        let folder = Folder::new("other");
        folder.renew(authority, serial);
        self.one.write(&folder.path().join("ca.crt"));
        let other = folder.open(TlsOptions { side: Side::Peers, ..folder.options() });
        let other = other.expect("the files are good");
        let accepts = shake(&other, &self.member, "a").is_ok();
        if self.member.options.side == Side::Peers {
            assert_eq!(shake(&self.member, &other, "a").is_ok(), accepts, "when it dials");
        }
        accepts
    }

    /// The settings of a client that shows the member's own certificate.
    fn client(&self, trust: verify::Trust, protocol: &Protocol) -> ClientConfig {
        let own = self.member.options.own.as_ref().expect("it has a certificate");
        let shown = files::Identity::read(own, "", "").expect("the files are good");
        verify::client(trust, Some(&shown), protocol).expect("the key fits")
    }

    fn connect(&self, config: &Arc<ClientConfig>) -> Result<(), String> {
        let name = ServerName::try_from("a").expect("a host");
        let client = ClientConnection::new(config.clone(), name).expect("it begins");
        finish(client, self.member.accepted(&[]).expect("it has a certificate"))
    }

    fn list(&self, serial: u64) -> String {
        in_pem("X509 CRL", &self.one.revoke(serial))
    }

    /// Runs a check once for each way in which each of the files can become unusable.
    fn with_unusable(files: [&str; 4], check: impl Fn(&Scene)) {
        let stranger = Authority::new("3").make("a", &["a"], 1).1;
        let no_certificate = in_pem("CERTIFICATE", b"no");
        for (side, file) in
            [Side::Clients, Side::Peers].into_iter().flat_map(|side| files.map(|file| (side, file)))
        {
            for text in [None, Some(""), Some(&stranger[..]), Some(&no_certificate[..])] {
                let scene = Scene::new(side);
                match text {
                    Some(text) => scene.folder.write(file, text),
                    None => fs::remove_file(scene.folder.path().join(file)).expect("it was there"),
                }
                check(&scene);
                assert!(counts(&scene.member).2, "the metric reports {file}");
            }
        }
    }
}

#[test]
fn a_certificate_is_revoked_while_another_file_is_unusable() {
    Scene::with_unusable(["a.crt", "a.key", "out.key", "ca.crt"], |scene| {
        scene.folder.write("list.crl", scene.one.revoke(5));
        assert!(!scene.admits(&scene.one, 5));
        assert!(scene.admits(&scene.two, 6));
    });
}

#[test]
fn an_authority_is_removed_while_another_file_is_unusable() {
    Scene::with_unusable(["a.crt", "a.key", "out.key", "list.crl"], |scene| {
        scene.folder.write("ca.crt", &scene.one.certificate);
        assert!(!scene.admits(&scene.two, 6));
        assert!(!scene.admits(&scene.one, 9), "the old list still counts");
        assert!(scene.admits(&scene.one, 6));
    });
}

#[test]
fn a_half_written_crl_file_only_adds_revocations() {
    let scene = Scene::new(Side::Clients);
    let [five, six, nine] = [5, 6, 9].map(|serial| scene.list(serial));
    let admitted = || [5, 6, 9].map(|serial| scene.admits(&scene.one, serial));
    scene.folder.write("list.crl", [&five[..], &nine[..100]].concat());
    assert_eq!(admitted(), [false, true, false]);
    scene.folder.write("list.crl", [&five[..], &six].concat());
    assert_eq!(admitted(), [false, false, true], "a whole file can end a revocation");
    // A recently changed file may be cut off between two lists, so it lifts no revocation yet.
    scene.folder.write("list.crl", &five);
    let is_admitted = scene.admits(&scene.one, 6);
    let is_fresh = || files::stamps(&scene.member.options).iter().any(Stamp::is_fresh);
    assert!(!is_admitted || !is_fresh());
    while is_fresh() {
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(admitted(), [false, true, true]);
}

#[test]
fn a_half_written_file_of_authorities_refuses_nobody() {
    let scene = Scene::new(Side::Clients);
    let (one, two) = (&scene.one.certificate[..], &scene.two.certificate[..]);
    let cut = format!("{}\n", &two[..100]);
    scene.folder.write("ca.crt", [one, &cut].concat());
    assert!(scene.admits(&scene.two, 6) && counts(&scene.member).2);
    // A PEM block that stays damaged does not delay the removal of an authority.
    let member = scene.folder.open(scene.member.options.clone()).expect("one authority is whole");
    scene.folder.write("ca.crt", [two, &cut].concat());
    let restarted = Scene { member, ..scene };
    assert!(!restarted.admits(&restarted.one, 6));
    let scene = Scene::new(Side::Clients);
    scene.folder.write("ca.crt", [&cut[..], &scene.one.certificate].concat());
    assert!(!scene.admits(&scene.two, 6));
}

#[test]
fn a_revoked_client_cannot_resume_its_session() {
    for version in ["TLS1.2", "TLS1.3"] {
        let scene = Scene::new(Side::Clients);
        let protocol = Protocol::parse(version, version, "", &mut Vec::new()).expect("a version");
        let mut config = scene.client(verify::Trust::All, &protocol);
        config.resumption = Resumption::default();
        let config = Arc::new(config);
        let connect = || scene.connect(&config);
        assert_eq!(connect(), Ok(()));
        scene.folder.write("list.crl", scene.one.revoke(1));
        assert_eq!(connect(), Err("transport: certificate serial 01 revoked".to_owned()));
    }
}

#[test]
fn a_certificate_that_is_revoked_during_its_handshake_is_refused() {
    let scene = Scene::new(Side::Peers);
    let name = ServerName::try_from("a").expect("a host");
    let mut client = Connection::Client(scene.member.dialled(name).expect("it begins"));
    let mut server = Connection::Server(scene.member.accepted(&[]).expect("it begins"));
    scene.folder.write("list.crl", scene.one.revoke(1));
    scene.member.look();
    exchange(&mut client, &mut server).expect("the handshake has the old list");
    let open = scene.member.connections.as_ref().expect("there is a list");
    for side in [client, server] {
        let why = open.admit(&side).expect_err("the new list counts");
        assert_eq!(why, "transport: certificate serial 01 revoked");
    }
}

/// A proxy or a mirror keeps its configuration for all its connections.
#[test]
fn a_running_client_reloads_its_file_of_authorities() {
    let scene = Scene::new(Side::Clients);
    let (one, two) = (&scene.one.certificate[..], &scene.two.certificate[..]);
    scene.folder.write("client.crt", one);
    let file = verify::TrustedFile::open(&scene.folder.path().join("client.crt"), "--cacert");
    let trust = verify::Trust::File(file.expect("the file is good"));
    let config = Arc::new(scene.client(trust, &Protocol::default()));
    for (text, is_trusted) in [
        ("", true),
        (&[two, &one[..100]].concat()[..], true),
        (two, false),
        ("", false),
        (one, true),
    ] {
        scene.folder.write("client.crt", text);
        assert_eq!(scene.connect(&config).is_ok(), is_trusted, "{text}");
    }
}
