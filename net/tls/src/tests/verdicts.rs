//! Compares which certificates and files Holdfast accepts with what real etcd accepts.
//!
//! `chains.txt` and `files.txt` hold the verdicts of etcd 3.7.1: `+` for accepted and `-` for
//! refused. A chain has four: from a client and from a server, each with TLS 1.3 and with TLS 1.2.
//! With `TEST_ETCD_FOLDER`, the tests first write the files again with the programs `etcd` and
//! `etcdctl` in that folder.
//!
//! Worked example: the line `--++ root: for servers` says that etcd refuses clients below an
//! authority that is only for servers, and that etcdctl accepts servers below it.

use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::cases::{self, Case, Chain, KEYS};
use super::etcd::Etcd;
use super::forge::{self, Extension, Spec, sequence, value};
use super::*;
use crate::keys::fields;
use crate::pem::Blocks;
use crate::suites::Version;
use crate::verify::{Trust, Trusted};

const VERSIONS: [Version; 2] = [Version::Tls13, Version::Tls12];

/// Holdfast refuses some chains that etcd accepts. Their names begin with `stricter`.
#[test]
fn chains_get_the_verdicts_of_etcd() {
    let cases = cases::all();
    let chains: Vec<_> = cases.iter().enumerate().map(|(at, case)| case.chain(at)).collect();
    let folder = Folder::new("chains");
    let own = Case::new("", [Spec::holder()]).chain(cases.len());
    folder.write("a.crt", bundle(&own.sent));
    folder.write("a.key", in_pem("PRIVATE KEY", &own.key));
    if let Some(etcd) = Etcd::given(folder.path()) {
        folder
            .write("ca.crt", chains.iter().map(|chain| bundle(&chain.trusted)).collect::<String>());
        let member = etcd.start().expect("etcd starts with all trusted certificates");
        let lines = cases.iter().zip(&chains).map(|(case, chain)| {
            folder.write("one.crt", bundle(&chain.trusted));
            let of_clients = VERSIONS.map(|version| member.accepts(showing_client(chain, version)));
            let of_servers = VERSIONS.map(|version| {
                etcd.ctl_accepts(showing_server(chain, version), case.host, "one.crt")
            });
            line(&[of_clients, of_servers].concat(), &case.name)
        });
        fs::write(recording("chains.txt"), lines.collect::<String>()).expect("is written");
    }
    let ours = cases.iter().zip(&chains).map(|(case, chain)| {
        folder.write("ca.crt", bundle(&chain.trusted));
        let member = folder.open(folder.options()).expect("the files are good");
        let of_clients = VERSIONS.map(|version| serve(&member, showing_client(chain, version)));
        let of_servers = VERSIONS.map(|version| call(chain, case.host, version));
        let results = [of_clients, of_servers].concat();
        let of_etcd = results.iter().map(|ours| ours.is_ok() != case.name.starts_with("stricter"));
        (line(&of_etcd.collect::<Vec<_>>(), &case.name), results)
    });
    compare("chains.txt", ours.collect());
}

/// Holdfast reads some files that etcd refuses. Their names begin with `also`.
#[test]
fn files_get_the_verdicts_of_etcd() {
    let client = Case::new("", [Spec::authority(), Spec::holder()]).chain(0);
    let (folder, mut recorded, mut ours) = (Folder::new("files"), String::new(), Vec::new());
    let etcd = Etcd::given(folder.path());
    for (name, files) in files(&bundle(&client.trusted)) {
        folder.write_all(files);
        let client = || showing_client(&client, Version::Tls13);
        if let Some(etcd) = &etcd {
            recorded +=
                &line(&[etcd.start().is_some_and(|member| member.accepts(client()))], &name);
        }
        let result = folder.open(folder.options()).and_then(|member| serve(&member, client()));
        assert!(result.is_ok() || !name.starts_with("also"), "{name}: {result:?}");
        ours.push((line(&[result.is_ok() && !name.starts_with("also")], &name), vec![result]));
    }
    if etcd.is_some() {
        fs::write(recording("files.txt"), recorded).expect("is written");
    }
    compare("files.txt", ours);
}

/// The certificate, the key and the CA file of a member, with a name for their form.
fn files(trusted: &str) -> Vec<(String, [Vec<u8>; 3])> {
    let of = |holder: Spec| {
        let chain = Case::new("", [Spec::authority(), holder]).chain(1);
        [bundle(&chain.sent), in_pem("PRIVATE KEY", &chain.key), trusted.to_owned()]
    };
    let with_key = |name: &str| of(Spec { key: forge::key(name), ..Spec::holder() });
    let mut all: Vec<_> = KEYS.iter().map(|name| (format!("key {name}"), with_key(name))).collect();
    let unknown = Extension::new("1.2.3.4", value(5, [])).critical();
    all.push(("version 1".to_owned(), of(Spec { version: 1, ..Spec::holder() })));
    all.push(("an unknown critical extension".to_owned(), of(Spec::holder().with(unknown))));
    for (form, name, label, der) in key_forms() {
        let [certificate, _, trusted] = with_key(name);
        all.push((format!("{form} under {label}"), [certificate, in_pem(label, &der), trusted]));
    }
    let [certificate, key, _] = of(Spec::holder());
    let parameters = in_pem("EC PARAMETERS", &forge::oid("1.2.840.10045.3.1.7"));
    let authority = Blocks::of(trusted.as_bytes()).whole[0].contents().to_vec();
    let rejected = sequence(&[value(0xA0, forge::oid("1.3.6.1.5.5.7.3.2"))]);
    let with_settings = in_pem("TRUSTED CERTIFICATE", &[authority, rejected].concat());
    let (cut, junk) = (format!("{}\n", &trusted[..100]), trusted.replacen("MI", "M!", 1));
    for (name, texts) in [
        (
            "one file for key and certificate",
            [&format!("{key}{certificate}"); 2].map(String::as_str),
        ),
        ("parameters before the key", [&certificate, &format!("{parameters}{key}")]),
        ("the key of another certificate", [&certificate, &of(Spec::holder())[1]]),
        ("a cut block behind the certificate", [&format!("{certificate}{cut}"), &key]),
    ] {
        all.push((name.to_owned(), [texts[0], texts[1], trusted].map(str::to_owned)));
    }
    for (name, text) in [
        ("a cut block first in the CA file", format!("{cut}{trusted}")),
        ("a cut block last in the CA file", format!("{trusted}{cut}")),
        ("a block that is not base64 in the CA file", format!("{junk}{trusted}")),
        ("a block that is no certificate in the CA file", in_pem("CERTIFICATE", b"no") + trusted),
        ("a BEGIN line behind # in the CA file", format!("#{trusted}{certificate}")),
        ("an authority with OpenSSL's settings in the CA file", with_settings + &certificate),
        ("the label X509 CERTIFICATE in the CA file", trusted.replace(" CERT", " X509 CERT")),
    ] {
        all.push((name.to_owned(), [certificate.clone(), key.clone(), text]));
    }
    let usual = [certificate, key, trusted.to_owned()];
    let saved =
        WAYS_TO_SAVE.map(|(name, save)| (name.to_owned(), usual.each_ref().map(|text| save(text))));
    all.into_iter()
        .map(|(name, files)| (name, files.map(String::into_bytes)))
        .chain(saved)
        .collect()
}

type Save = fn(&str) -> Vec<u8>;

const WAYS_TO_SAVE: [(&str, Save); 9] = [
    ("Windows line ends", |text| text.replace('\n', "\r\n").into()),
    ("no last line end", |text| text.trim_end().into()),
    ("spaces at the line ends", |text| text.replace('\n', " \n").into()),
    ("a comment in Latin-1", |text| [b"Gr\xFC\xDFe\n", text.as_bytes()].concat()),
    ("also a byte order mark", |text| format!("\u{FEFF}{text}").into()),
    ("also indented", |text| format!("\n{text}").replace('\n', "\n    ").into()),
    ("also on one line", |text| text.replace('\n', " ").into()),
    ("also UTF-16", |text| {
        format!("\u{FEFF}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    }),
    ("also UTF-16 without a mark", |text| text.encode_utf16().flat_map(u16::to_be_bytes).collect()),
];

/// Other encodings of the keys in `keys/`: the form, the key's name, the label, and the bytes.
fn key_forms() -> Vec<(&'static str, &'static str, &'static str, Vec<u8>)> {
    let (rsa, curve) = (forge::key("rsa-2048"), forge::key("p256"));
    let [pkcs1, inner] = [&rsa, &curve].map(|key| fields(key).expect("PKCS#8")[2].data.to_vec());
    let number = [value(2, [1]), value(4, fields(&inner).expect("SEC1")[1].data)];
    let name = forge::oid("1.2.840.10045.3.1.7");
    let sec1 = sequence(&[number.concat(), value(0xA0, &name)]);
    let algorithm = sequence(&[forge::oid("1.2.840.10045.2.1"), name]);
    let short = sequence(&[value(2, [0]), algorithm, value(4, sequence(&number))]);
    vec![
        ("PKCS#1", "rsa-2048", "RSA PRIVATE KEY", pkcs1.clone()),
        ("PKCS#1", "rsa-2048", "PRIVATE KEY", pkcs1),
        ("PKCS#8", "rsa-2048", "RSA PRIVATE KEY", rsa),
        ("PKCS#8", "p256", "EC PRIVATE KEY", curve.clone()),
        ("PKCS#8", "p256", "ECDSA PRIVATE KEY", curve.clone()),
        ("PKCS#8", "p256", "KEY", curve),
        ("SEC1 without the public point", "p256", "EC PRIVATE KEY", sec1.clone()),
        ("SEC1 without the public point", "p256", "PRIVATE KEY", sec1),
        ("PKCS#8 without the public point", "p256", "PRIVATE KEY", short),
    ]
}

#[test]
fn a_common_name_is_read_in_each_encoding() {
    for (encoded, text) in
        [(value(0x14, b"app_\xE4"), "app_ä"), (value(0x1E, b"\0a\x20\xAC"), "a€")]
    {
        let chain = Case::new("", [Spec { common_name: encoded, ..Spec::holder() }]).chain(0);
        assert_eq!(Names::of(&chain.sent[0]).expect("is read").common_name, text);
    }
}

#[test]
fn the_last_common_name_counts_even_after_an_empty_part_of_the_subject() {
    let name = |text| value(0x31, sequence(&[forge::oid("2.5.4.3"), value(0x0C, text)]));
    let (holder, subject) =
        (Spec::holder(), sequence(&[name("root"), value(0x31, []), name("bob")]));
    let certificate = holder.sign(&subject, &subject, &holder.key);
    assert_eq!(Names::of(&certificate).expect("is read").common_name, "bob");
}

/// etcd does not start with such a CA file.
#[test]
fn an_odd_trusted_authority_signs_unless_one_of_its_limits_is_damaged() {
    let with = |id, content| Spec::authority().with(Extension::new(id, content));
    for (root, signs) in [
        (Spec { serial: vec![0x80], ..Spec::authority() }, true),
        (Spec { serial: vec![0, 1], ..Spec::authority() }, true),
        (Spec { dates: ["20200101000000.5Z", "21200101000000Z"], ..Spec::authority() }, true),
        (Spec::authority().with(forge::names(&[forge::host("bü.kv")])), true),
        (with("1.3.6.1.5.5.7.1.1", value(4, [])), true),
        (with("2.5.29.30", value(4, [])), false),
        (with("2.5.29.37", value(4, [])), false),
        (with(forge::KEY_USAGE, value(4, [])), false),
    ] {
        let chain = Case::new("", [root, Spec::holder()]).chain(0);
        let result = call(&chain, "m1.kv", Version::Tls13);
        assert_eq!(result.is_ok(), signs, "{result:?}");
    }
}

#[test]
fn an_error_message_omits_a_long_object_identifier() {
    let id = format!("1.2{}", ".300".repeat(5000)).leak();
    let holder = Spec::holder().with(Extension::new(id, value(5, [])).critical());
    let chain = Case::new("", [Spec::authority(), holder]).chain(0);
    let error = call(&chain, "m1.kv", Version::Tls13).expect_err("the extension is unknown");
    assert!(error.ends_with("a long identifier is unknown or damaged"), "{error}");
}

/// Each kind of key has its own code that checks the signature in a handshake.
#[test]
fn a_certificate_is_useless_without_its_key() {
    let folder = Folder::new("stolen");
    Authority::new("ca").issue(folder.path(), "a", &["a"]);
    for (own, other) in [("rsa-2048", "rsa-exponent-3"), ("rsa-1024", "rsa-2048"), ("p256", "p384")]
    {
        let holder = Spec { key: forge::key(own), ..Spec::holder() };
        let chain = Case::new("", [Spec::authority(), holder]).chain(0);
        folder.write("ca.crt", bundle(&chain.trusted));
        let member = folder.open(folder.options()).expect("the files are good");
        let stolen = Chain { key: forge::key(other), ..chain };
        for version in VERSIONS {
            assert!(serve(&member, showing_client(&stolen, version)).is_err(), "{own}");
            assert!(call(&stolen, "m1.kv", version).is_err(), "{own}");
        }
    }
}

fn line(verdicts: &[bool], name: &str) -> String {
    let signs: String = verdicts.iter().map(|accepted| if *accepted { '+' } else { '-' }).collect();
    format!("{signs} {name}\n")
}

fn recording(name: &str) -> String {
    format!("{}/src/tests/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Compares our lines with the recorded ones. The results of the handshakes explain a difference.
fn compare(name: &str, ours: Vec<(String, Vec<Result<(), String>>)>) {
    let recorded = fs::read_to_string(recording(name)).expect("etcd's verdicts are there");
    assert_eq!(recorded.lines().count(), ours.len(), "the cases have changed: record them again");
    let differences: Vec<_> = (recorded.lines().zip(ours))
        .filter(|(etcd, (ours, _))| *etcd != ours.trim_end())
        .map(|(etcd, (ours, results))| format!("etcd: {etcd}\nours: {ours}{results:?}\n"))
        .collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn bundle(certificates: &[Vec<u8>]) -> String {
    certificates.iter().map(|der| in_pem("CERTIFICATE", der)).collect()
}

fn only(version: Version) -> Protocol {
    Protocol { versions: vec![version], suites: None }
}

/// Presents the chain and its key in a handshake, without checking them.
fn shown(chain: &Chain) -> Arc<SingleCertAndKey> {
    let sent = chain.sent.iter().map(|der| der.clone().into()).collect();
    Arc::new(CertifiedKey::new(sent, Arc::new(forge::loaded(&chain.key))).into())
}

fn showing_client(chain: &Chain, version: Version) -> ClientConnection {
    let mut config = verify::client(Trust::All, None, &only(version)).expect("it has suites");
    config.client_auth_cert_resolver = shown(chain);
    let name = ServerName::try_from("m1.kv").expect("a host");
    ClientConnection::new(Arc::new(config), name).expect("it begins")
}

fn showing_server(chain: &Chain, version: Version) -> ServerConnection {
    let config = ServerConfig::builder_with_provider(only(version).provider());
    let config = config.with_protocol_versions(&only(version).versions()).expect("it has suites");
    let mut config = config.with_no_client_auth().with_cert_resolver(shown(chain));
    config.alpn_protocols = vec![b"h2".to_vec()];
    ServerConnection::new(Arc::new(config)).expect("it begins")
}

/// Holdfast checks a client.
fn serve(member: &Credentials, client: ClientConnection) -> Result<(), String> {
    finish(client, member.accepted(&[])?)
}

/// Holdfast checks a server.
fn call(chain: &Chain, host: &str, version: Version) -> Result<(), String> {
    let trusted: Vec<_> = chain.trusted.iter().map(|der| der.clone().into()).collect();
    let trust = Trust::These(Trusted::from(&trusted, "the case")?);
    let config = verify::client(trust, None, &Protocol::default()).expect("it has suites");
    let client = ClientConnection::new(Arc::new(config), dial::name_of(host)?);
    finish(client.expect("it begins"), showing_server(chain, version))
}
