//! Gives the server, the tools and the proxies damaged and misplaced secrets, and searches all
//! their output for the content: as text, as a list of bytes, in hexadecimal digits and in base64.
//!
//! Each case names a text that the output must have, so a case fails if its input never reaches the
//! parser.

use std::cell::RefCell;
use std::collections::HashSet;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdfast_jepsen::harness::{Process, mock_s3};

use crate::rig::{Server, binary, run};

const PASSWORD: &str = "Zq7vKx93WmTbRf2LpY8c";
const AGE: &str = "AGE-SECRET-KEY-1WDCLEQ4FJ50EGGZYGKDMGKPLJSTKQ7VNNDXU3U2ZMV0LS6N3SN7QLL4FR9";
const TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJ1c2VybmFtZSI6InJvb3QifQ.Vq3xT0bNwK8uYfJ5rLd2HsCeZ7";

/// Output that has this many bytes of a secret in a row has leaked it.
const LEAK_BYTES: usize = 9;

/// A member's directory with a certificate and its key, and the fragments of secrets to search for.
struct Trial {
    server: Server,
    key: String,
    der: Vec<u8>,
    parts: HashSet<Vec<u8>>,
    /// An endpoint that refuses everything, and quotes the request.
    endpoint: String,
    failures: RefCell<Vec<String>>,
}

impl Trial {
    fn new(name: &str) -> Trial {
        let server = Server::prepare(name, &[]);
        let made = rcgen::KeyPair::generate().expect("a key");
        let mut names = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
        // The gRPC proxy refuses a certificate with a common name before it reads the key.
        names.distinguished_name.remove(rcgen::DnType::CommonName);
        let certificate = names.self_signed(&made).expect("it signs");
        let (key, der) = (made.serialize_pem(), made.serialize_der());
        let body = BASE64.encode(&der);
        let secrets =
            [body.as_bytes(), &der, PASSWORD.as_ref(), &AGE.as_bytes()[16..], TOKEN.as_ref()];
        let parts = secrets.iter().flat_map(|it| it.windows(LEAK_BYTES)).map(Vec::from).collect();
        let address = mock_s3::serve(|head, stream| {
            let token = mock_s3::header(head, "x-amz-security-token").unwrap_or_default();
            let error =
                format!("<Error><Code>InvalidToken</Code><Token-0>{token}</Token-0></Error>");
            mock_s3::answer(head, stream, 400, &error)
        });
        let trial = Trial {
            server,
            key,
            der,
            parts,
            endpoint: format!("http://{address}"),
            failures: RefCell::default(),
        };
        trial.write("cert.pem", certificate.pem());
        trial.write("key.pem", &trial.key);
        trial
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.server.layout.dir.join(name), content).expect("it is ours");
    }

    /// Runs the program until its output contains one of the `|`-separated texts in `wanted`, and
    /// searches the output for leaks. `line` has the arguments and the variables (`AWS_…=…`,
    /// `ETCD…=…`), in which `§` stands for `secret`.
    fn run(&self, line: &str, secret: &str, wanted: &str) {
        let layout = &self.server.layout;
        let mut command = Command::new(binary());
        command.env_clear().envs(mock_s3::variables(&self.endpoint, &[]));
        let words = line.split(' ').map(|word| word.replace('§', secret));
        let is_variable =
            |word: &String| ["AWS_", "ETCD", "HTTP"].iter().any(|it| word.starts_with(it));
        let (variables, words): (Vec<_>, Vec<_>) = words.partition(is_variable);
        command.envs(variables.iter().filter_map(|word| word.split_once('=')));
        // Give each program this test's own addresses, so that none connects to a default address.
        let secure = format!("--endpoints={}", self.endpoint.replace("http", "https"));
        let own = match words.first().map(String::as_str) {
            Some("ctl") if line.contains("--endpoints") => vec!["--command-timeout=1s".to_owned()],
            Some("ctl") => vec![secure],
            Some("grpc-proxy") => vec![secure, "--listen-addr=127.0.0.1:0".into()],
            Some("util") => Vec::new(),
            _ => {
                command.args(layout.arguments(0));
                // A member reads the files for clients only if it serves them with TLS.
                if line.starts_with("--cert-file") {
                    let url = layout.client_url(0).replace("http", "https");
                    command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
                }
                Vec::new()
            }
        };
        command.args(&words).args(own);
        drop(fs::remove_file(layout.log(0)));
        drop(fs::remove_dir_all(layout.data_dir(0)));
        let has_wanted = |said: &str| wanted.split('|').any(|one| said.contains(one));
        let mut program = Process::start_as(layout, 0, &mut command).expect("the binary runs");
        let start = Instant::now();
        while program.ended().is_none()
            && !has_wanted(&self.server.said())
            && start.elapsed() < Duration::from_secs(30)
        {
            std::thread::sleep(Duration::from_millis(2));
        }
        program.wait(Duration::from_millis(100));
        let said = fs::read(layout.log(0)).expect("it was made");
        let shown = String::from_utf8_lossy(&said);
        if self.leaks(&said) {
            self.failures.borrow_mut().push(format!("{line} shows a secret: {shown}"));
        } else if !has_wanted(&shown) {
            self.failures.borrow_mut().push(format!("{line} does not say {wanted:?}: {shown}"));
        }
    }

    fn finish(&self) {
        let failures = self.failures.borrow();
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    fn leaks(&self, output: &[u8]) -> bool {
        let once = decodings(output);
        let twice: Vec<_> = once.iter().flat_map(|text| decodings(text)).collect();
        let mut all = once.iter().chain(&twice).flat_map(|text| text.windows(LEAK_BYTES));
        all.any(|part| self.parts.contains(part))
    }

    /// Variants of the key, mangled as by shells, templates and editors.
    fn damaged_keys(&self) -> Vec<Vec<u8>> {
        let key = &self.key;
        let texts = [
            key.replace('\n', "\\n"),
            key.replace('\n', " ").replacen(" M", " !M", 1),
            key.replace('\n', "").replace("-----END", "END"),
            key.replacen('\n', " ", 2).replacen("KEY-----", "KEY", 1).replacen('\n', "-----\n", 1),
            key[..key.len() - 40].to_owned(),
            key.replacen("\nM", "\n!M", 1),
            BASE64.encode(key),
        ];
        texts.map(String::into_bytes).into_iter().chain([self.der[..100].to_vec()]).collect()
    }
}

/// Returns the output, and its decodings from lists of numbers, from hexadecimal digits and from base64.
fn decodings(output: &[u8]) -> Vec<Vec<u8>> {
    let text = String::from_utf8_lossy(output);
    let numbers = text.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok());
    let mut all = vec![output.to_vec(), numbers.collect()];
    let digits = text.replace("0x", "").replace(|it: char| !it.is_ascii_hexdigit(), "");
    for skipped in 0..2 {
        let pairs = (skipped..digits.len().saturating_sub(1)).step_by(2);
        all.push(pairs.flat_map(|at| u8::from_str_radix(&digits[at..at + 2], 16)).collect());
    }
    let letters = text.replace(|it: char| !it.is_ascii_alphanumeric() && !"+/".contains(it), "");
    for rest in (0..4).filter_map(|skipped| letters.get(skipped..)) {
        all.extend(BASE64.decode(&rest[..rest.len() / 4 * 4]));
    }
    all
}

#[test]
fn the_search_for_leaks_finds_each_encoding() {
    let trial = Trial::new("secrets-search");
    for secret in [PASSWORD.as_bytes(), &trial.der, trial.key.as_bytes()] {
        let digits = secret.iter().map(|byte| format!("{byte:02X}")).collect();
        for text in [format!("{secret:?}"), format!("{secret:02x?}"), digits, BASE64.encode(secret)]
        {
            assert!(trial.leaks(format!("error 5: {text}, a").as_bytes()), "{text}");
        }
    }
    assert!(trial.leaks(&PASSWORD.as_bytes()[3..12]) && !trial.leaks(b"no private key is in it"));
}

/// The expected output for JWT keys: an error or a start, because their parser accepts some damaged forms.
const JWT: &str = "--auth-token|ready to serve";

/// Command lines that take the path of a secret file, and a text of the error.
const FILES: [(&str, &str); 7] = [
    ("--cert-file=cert.pem --key-file=§", "--key-file"),
    ("--peer-cert-file=cert.pem ETCD_PEER_KEY_FILE=§", "--peer-key-file"),
    ("--auth-token=jwt,sign-method=ES256,priv-key=§", JWT),
    ("--archive-url=archive --archive-keys=§", "cannot open the archive"),
    ("ctl --debug --cert=cert.pem --key=§ get a", "Error: "),
    ("util snapshot list --from=. --archive-keys=§", "Error: "),
    ("grpc-proxy start --cert=cert.pem --key=§", "--key"),
];

/// Command lines that take another file, which can hold a key by mistake.
const OTHER_FILES: [(&str, &str); 6] = [
    ("--cert-file=§ --key-file=key.pem", "--cert-file"),
    (
        "--cert-file=cert.pem --key-file=key.pem --trusted-ca-file=cert.pem --client-crl-file=§",
        "--client-crl-file",
    ),
    ("--config-file=§", "\"error\""),
    ("ctl --cacert=§ get a", "--cacert"),
    ("util snapshot status §", "Error: "),
    ("--auth-token=jwt,sign-method=ES256,pub-key=§", JWT),
];

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn no_error_shows_a_damaged_file() {
    let trial = Trial::new("secrets-files");
    let identities = [&AGE[..70], &format!("# key {AGE}\n{AGE} x")].map(Vec::from);
    for content in trial.damaged_keys().iter().chain(&identities) {
        trial.write("damaged", content);
        // Skip `--config-file`: valid YAML would start a member on the default addresses.
        let others = OTHER_FILES.iter().filter(|(line, _)| !line.starts_with("--config-file"));
        for (line, wanted) in FILES.iter().chain(others) {
            trial.run(line, "damaged", wanted);
        }
    }
    trial.finish();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn no_error_shows_a_secret_that_is_given_as_a_path() {
    let trial = Trial::new("secrets-paths");
    let key = &trial.key;
    let forms =
        [key, &key.replace('\n', " "), &BASE64.encode(key), &BASE64.encode(&trial.der), AGE];
    for secret in forms {
        for (line, wanted) in FILES.iter().chain(&OTHER_FILES) {
            trial.run(line, secret, wanted);
        }
        trial.run("§", secret, "flag");
        trial.run("ctl --cert=cert.pem § get a", secret, "Error: ");
        trial.run("util §", secret, "Error: ");
    }
    FILES.iter().for_each(|(line, wanted)| trial.run(line, PASSWORD, wanted));
    trial.finish();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn no_error_shows_a_password_or_a_token() {
    let trial = Trial::new("secrets-passwords");
    let address = trial.endpoint.trim_start_matches("http://");
    let list = "util snapshot list --from=s3://bucket/a";
    for (line, wanted) in [
        ("--discovery-password= §", "not a valid flag"),
        ("--discovery-password=a §", "not a valid flag"),
        ("--discovery-password:§", "not defined"),
        ("---discovery-password=§", "bad flag syntax"),
        ("ETCD_DISCOVERY_PASWORD=§ --log-level=debug", "unrecognized environment variable"),
        ("--auth-token=§", "auth options"),
        ("--auth-token=jwt,sign-method=HS256,§", "auth options"),
        ("--auth-token=jwt,sign-method=HS256,priv-key=§==", "auth options"),
        (&format!("--advertise-client-urls=http://ann:§@{address}/a"), "a path"),
        (&format!("--initial-cluster=a=http://ann:a/§@{address}"), "host:port"),
        (&format!("ETCD_LISTEN_METRICS_URLS=ann:§@{address}"), "scheme"),
        ("--archive-url=gs://ann:§@bucket", "not a valid archive URL"),
        ("--archive-url=s3://ann:a/§@bucket", "s3://"),
        ("ctl --debug --user=ann:§ --cacert=none get a", "ETCDCTL_USER=ann:"),
        ("ctl --debug --user=ann --password=§ --cacert=none get a", "ETCDCTL_PASSWORD="),
        ("ctl --debug ETCDCTL_AUTH_JWT_TOKEN=§ --cacert=none get a", "ETCDCTL_AUTH_JWT_TOKEN="),
        ("ctl ETCDCTL_PASSWD=§ ETCDCTL_USERNAME=ann:§ --cacert=none get a", "unrecognized"),
        ("ctl get a -password=§", "unknown shorthand flag"),
        ("ctl get a --password:§", "unknown flag"),
        (&format!("ctl --endpoints=http://ann:§@{address} get a"), "Error: "),
        ("util snapshot list --from=s3://ann:§@bucket", "Error: "),
        (&format!("{list} AWS_SESSION_TOKEN=§"), "InvalidToken"),
        (&format!("{list} AWS_SECRET_ACCESS_KEY=§\nx"), "AWS_SECRET_ACCESS_KEY"),
        (&format!("{list} AWS_SSE_CUSTOMER_KEY_BASE64=§!"), "AWS_SSE_CUSTOMER_KEY_BASE64"),
        (&format!("{list} AWS_ENDPOINT_URL=http://ann:§@{address}"), "AWS_ENDPOINT_URL"),
        (&format!("{list} HTTP_PROXY=socks5://ann:§@{address}"), "HTTP_PROXY"),
        (&format!("{list} HTTP_PROXY=http://ann:§@{address}"), "InvalidToken"),
    ] {
        trial.run(line, PASSWORD, wanted);
        trial.run(line, TOKEN, wanted);
    }
    trial.finish();
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn no_error_shows_a_line_of_a_configuration_file() {
    let trial = Trial::new("secrets-yaml");
    let layout = &trial.server.layout;
    let flags = layout.arguments(0);
    let urls = flags.chunks(2).filter(|pair| {
        pair[0].ends_with("-urls") || pair[0] == "--initial-cluster" || pair[0] == "--name"
    });
    let urls: String = urls.map(|pair| format!("{}: {}\n", &pair[0][2..], pair[1])).collect();
    let auth = "discovery-config:\n  client:\n    auth:\n      username: ann\n      password";
    let key = trial.key.replace('\n', "\n    ");
    for (rest, wanted) in [
        (format!("{auth}:§\n      token: x"), "etcd.yml:"),
        (format!("{auth}:§: x"), "unknown key"),
        (format!("{auth}: \"§"), "etcd.yml:"),
        (format!("{auth}: \"\\q§\""), "etcd.yml:"),
        (format!("{auth}: *§"), "etcd.yml:"),
        (format!("{auth}: @§"), "etcd.yml:"),
        (format!("{auth}: a\n§:b\nname: a"), "etcd.yml:"),
        (format!("{auth}: [§]"), "one text"),
        (format!("{auth}: {{§}}\nmax-txn-ops: x"), "etcd.yml:"),
        (format!("{auth}: {{§: a}}"), "one text"),
        (
            format!("peer-transport-security:\n  cert-file: cert.pem\n  key-file: |\n    {key}"),
            "key-file",
        ),
    ] {
        trial.write("etcd.yml", format!("{urls}{}\n", rest.replace('§', PASSWORD)));
        trial.run("--config-file=etcd.yml", "", wanted);
    }
    trial.finish();
}

#[tokio::test]
async fn the_log_of_calls_has_no_password_token_or_value() {
    let mut trial = Trial::new("secrets-calls");
    trial.server.layout.flags = ["--log-level=debug", "--bcrypt-cost=4"].map(String::from).into();
    trial.server.restart().await;
    let (url, mut said) = (trial.server.layout.client_url(0), String::new());
    for (line, succeeds) in [
        ("put a §", true),
        ("user add root:§", true),
        ("user grant-role root root", true),
        ("auth enable", true),
        ("--user=root:§ put a §", true),
        ("--user=root:§x put a 1", false),
        (&format!("--auth-jwt-token={TOKEN} put a 1"), false),
    ] {
        let line = format!("--debug --endpoints={url} {}", line.replace('§', PASSWORD));
        let (succeeded, text) = run("ctl", &line.split(' ').collect::<Vec<_>>());
        assert_eq!(succeeded, succeeds, "{line}: {text}");
        said += &text;
    }
    trial.server.stop().await;
    said += &trial.server.says("request stats").await;
    assert!(!trial.leaks(said.as_bytes()), "{said}");
}
