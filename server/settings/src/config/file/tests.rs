//! Tests with configuration files as people and programs write them, and the configuration or the
//! error that each gives.

use std::path::Path;
use std::time::Duration;

use holdfast_tls::names::{Allowed, Names};

use super::*;
use crate::config::flags::FLAGS;
use crate::config::tests::parse_on;
use crate::config::{Command, Config, Discovery, Machine, NO_MACHINE};
use crate::log_options::Output;

const PATH: &str = "/etc/etcd.yml";

fn parse(text: &[u8], args: &[&str], env: &[(&str, &str)]) -> Result<Config, ConfigError> {
    let read = |path: &Path| match path == Path::new(PATH) {
        true => Ok(text.to_vec()),
        false => Err(io::ErrorKind::NotFound.into()),
    };
    match parse_on(args, env, &Machine { read: &read, ..NO_MACHINE })? {
        Command::Run(config) => Ok(*config),
        other => panic!("{other:?}"),
    }
}

fn config(text: &str) -> Config {
    match parse(text.as_bytes(), &["--config-file", PATH], &[]) {
        Ok(config) => config,
        Err(error) => panic!("{text}: {error}"),
    }
}

fn refused(text: &[u8]) -> String {
    let error = parse(text, &["--config-file", PATH], &[]).expect_err("is refused");
    assert_eq!(error.exit_code, 1, "{error}");
    let cause = error.message.strip_prefix("failed to verify flags: ");
    cause.expect("begins as etcd's refusals do").to_owned()
}

/// The configuration that these flags give, with `config_file` set as if a file had given it.
fn by_flags(args: &[&str]) -> Config {
    Config { config_file: Some(PATH.into()), ..parse(b"", args, &[]).expect("is valid") }
}

#[test]
fn a_file_gives_the_same_configuration_as_the_equivalent_flags() {
    let yaml = "
name: m1
data-dir: /var/lib/etcd
listen-peer-urls: https://10.0.0.1:2380
listen-client-urls: https://127.0.0.1:2379,https://10.0.0.1:2379
advertise-client-urls:
  - https://10.0.0.1:2379
initial-advertise-peer-urls: https://10.0.0.1:2380
initial-cluster: m1=https://10.0.0.1:2380
heartbeat-interval: 500
election-timeout: '5000'
grpc-keepalive-interval: 3600000000000
watch-progress-notify-interval: 5s
quota-backend-bytes: 8.589934592e+09
log-outputs: [stdout, stderr]
strict-reconfig-check: no
feature-gates: InitialCorruptCheck=true
client-transport-security:
  cert-file: /pki/server.crt
  key-file: /pki/server.key
  client-cert-auth: true
  trusted-ca-file: /pki/ca.crt
peer-transport-security:
  cert-file: /pki/peer.crt
  key-file: /pki/peer.key
  client-cert-auth: yes
  trusted-ca-file: /pki/ca.crt
  allowed-cn: [a, b]
";
    let flags = by_flags(&[
        "--name=m1",
        "--data-dir=/var/lib/etcd",
        "--listen-peer-urls=https://10.0.0.1:2380",
        "--listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379",
        "--advertise-client-urls=https://10.0.0.1:2379",
        "--initial-advertise-peer-urls=https://10.0.0.1:2380",
        "--initial-cluster=m1=https://10.0.0.1:2380",
        "--heartbeat-interval=500",
        "--election-timeout=5000",
        "--grpc-keepalive-interval=1h",
        "--watch-progress-notify-interval=5s",
        "--quota-backend-bytes=8589934592",
        "--log-outputs=stdout,stderr",
        "--strict-reconfig-check=false",
        "--feature-gates=InitialCorruptCheck=true",
        "--cert-file=/pki/server.crt",
        "--key-file=/pki/server.key",
        "--client-cert-auth",
        "--trusted-ca-file=/pki/ca.crt",
        "--peer-cert-file=/pki/peer.crt",
        "--peer-key-file=/pki/peer.key",
        "--peer-client-cert-auth",
        "--peer-trusted-ca-file=/pki/ca.crt",
        "--peer-cert-allowed-cn=a,b",
    ]);
    assert_eq!(config(yaml), flags);
    for same in [
        yaml.replace('\n', "\r\n"),
        format!("\u{feff}{yaml}"),
        yaml.replace(": ", ":\t"),
        yaml.replace(": ", ":\u{a0}"),
        yaml.replace("name: m1", "Name: \"m1\""),
    ] {
        assert_eq!(config(&same), flags, "{same}");
    }
}

#[test]
fn an_item_of_a_list_is_never_split() {
    let names = vec!["Doe, John".to_owned(), " b".to_owned()];
    let tls = config("client-transport-security: {allowed-cn: ['Doe, John', ' b']}").tls;
    assert_eq!(tls.clients.allowed, Allowed::CommonNames(names.clone()));
    let tls = config("peer-transport-security: {allowed-hostname: ['Doe, John', ' b']}").tls;
    assert_eq!(tls.peers.allowed, Allowed::Hosts(names));
    assert_eq!(config("log-outputs: ['a,b']").log.outputs, [Output::File("a,b".into())]);
    assert!(!config("host-whitelist: ['a,*']").http.access.hosts.has("a"));
    assert_eq!(config("listen-metrics-urls: ['unix://a,b']").listen_metrics[0].host(), "a,b");
    let members = config("name: a,b\ninitial-cluster: ['a,b=http://a:1']").initial_cluster;
    assert_eq!(members.iter().map(|member| &member.name).collect::<Vec<_>>(), ["a,b"]);
    let discovery = config("discovery-config: {token: t, client: {endpoints: ['a,b']}}").discovery;
    assert!(matches!(discovery, Some(Discovery::Service(service)) if service.endpoints == ["a,b"]));
    for text in [
        "cipher-suites: ['TLS_AES_128_GCM_SHA256,TLS_AES_256_GCM_SHA384']",
        "cors: ['http://a:1,http://b:1']",
        "advertise-client-urls: ['http://a:1,http://b:1']",
    ] {
        assert!(parse(text.as_bytes(), &["--config-file", PATH], &[]).is_err(), "{text}");
    }
}

#[test]
fn an_allow_list_with_only_an_empty_name_allows_nobody() {
    let has_anybody = |allowed: &Allowed| {
        let (common_name, hosts) = ("a".to_owned(), vec!["a".to_owned(), String::new()]);
        allowed.has(&Names { common_name, hosts, ..Names::default() })
            || allowed.has(&Names::default())
    };
    for (value, is_open) in
        [("['']", false), ("[~]", false), ("''", false), ("[]", true), ("", true)]
    {
        for key in ["allowed-cn", "allowed-hostname"] {
            let text = ["client", "peer"]
                .map(|side| format!("{side}-transport-security:\n  {key}: {value}\n"));
            let Config { tls, warnings, .. } = config(&text.concat());
            assert_eq!(
                [&tls.clients.allowed, &tls.peers.allowed].map(has_anybody),
                [is_open; 2],
                "{text:?}"
            );
            let told = warnings.iter().filter(|warning| warning.contains("only an empty name"));
            assert_eq!(told.count(), if is_open { 0 } else { 2 }, "{warnings:?}");
        }
    }
    for value in ["", " ", ","] {
        let flags = ["client-cert-allowed-hostname", "peer-cert-allowed-cn"]
            .map(|flag| format!("--{flag}={value}"));
        let tls = by_flags(&[&flags[0], &flags[1]]).tls;
        assert!(
            !has_anybody(&tls.clients.allowed) && !has_anybody(&tls.peers.allowed),
            "{flags:?}"
        );
    }
    for value in ["['']", "[~]", "','"] {
        assert!(!config(&format!("host-whitelist: {value}")).http.access.hosts.has("a"), "{value}");
    }
    let why = refused(b"client-transport-security:\n  allowed-cn: {a: b}");
    assert!(why.ends_with("allowed-cn takes a list, or one text with commas"), "{why}");
}

/// The keys of etcd's structures below `discovery-config`.
#[test]
fn a_file_can_configure_the_discovery_service() {
    let yaml = "
name: m1
initial-advertise-peer-urls: http://10.0.0.1:2380
discovery-config:
  token: tok
  client:
    endpoints: [https://10.0.0.9:2379, 10.0.0.8:2379]
    dial-timeout: 1000000000
    request-timeout: 4s
    keepalive-time: 3000000000
    keepalive-timeout: 7000000000
    secure:
      insecure-transport: false
      insecure-skip-tls-verify: true
      cert: /pki/a.crt
      key: /pki/a.key
      cacert: /pki/ca.crt
    auth:
      username: u
      password: p
";
    let flags = by_flags(&[
        "--name=m1",
        "--initial-advertise-peer-urls=http://10.0.0.1:2380",
        "--discovery-token=tok",
        "--discovery-endpoints=https://10.0.0.9:2379,10.0.0.8:2379",
        "--discovery-dial-timeout=1s",
        "--discovery-request-timeout=4s",
        "--discovery-keepalive-time=3s",
        "--discovery-keepalive-timeout=7s",
        "--discovery-insecure-transport=false",
        "--discovery-insecure-skip-tls-verify",
        "--discovery-cert=/pki/a.crt",
        "--discovery-key=/pki/a.key",
        "--discovery-cacert=/pki/ca.crt",
        "--discovery-user=u",
        "--discovery-password=p",
    ]);
    assert!(flags.discovery.is_some() && flags.warnings.is_empty(), "{:?}", flags.warnings);
    assert_eq!(config(yaml), flags);
    let named = config(&yaml.replace("insecure-transport: false", "server-name: a"));
    assert!(matches!(named.discovery, Some(Discovery::Service(it)) if it.server_name == "a"));
    let half = refused(b"discovery-config: {token: tok}");
    assert!(half.contains("both --discovery-token and --discovery-endpoints"), "{half}");
}

#[test]
fn a_configuration_file_may_be_json() {
    let json = "{\n\t\"name\": \"m1\",\n\t\"heartbeat-interval\": 50,\n\t\"cors\": null\n}";
    assert_eq!(config(json), by_flags(&["--name=m1", "--heartbeat-interval=50"]));
}

/// A flag that is added to the table gets a key automatically, with the flag's type and default.
#[test]
fn a_file_can_set_every_flag_to_its_default() {
    let defaults = by_flags(&[]);
    for flag in FLAGS {
        let Some(key) = keys::of(flag) else { continue };
        let lines = key.split('.').enumerate();
        let lines = lines.map(|(depth, part)| format!("{}{part}:", "  ".repeat(depth)));
        let mut yaml = lines.collect::<Vec<_>>().join("\n");
        assert_eq!(config(&yaml), defaults, "{yaml}");
        if flag.name == "initial-cluster" || flag.default.is_empty() {
            continue;
        }
        yaml += &format!(" '{}'\n", flag.default);
        // Warnings are ignored here, because etcd warns of two flags whatever their value is.
        let config = Config { warnings: Vec::new(), ..config(&yaml) };
        assert_eq!(config, defaults, "{yaml}");
    }
}

#[test]
fn a_file_replaces_flags_and_variables() {
    let text = b"name: from-file\n";
    let config = parse(
        text,
        &["--config-file", PATH, "--name=x", "--max-txn-ops=1"],
        &[("ETCD_DATA_DIR", "y")],
    );
    let config = config.expect("is valid");
    assert_eq!(
        (config.name.as_str(), config.data_dir.to_str()),
        ("from-file", Some("from-file.etcd"))
    );
    assert_eq!(config.limits.txn_ops_max, 128);
    let warning = "--max-txn-ops, --name: without effect, because --config-file replaces all flags";
    assert_eq!(config.warnings, [warning]);
    let by_variable = parse(text, &[], &[("ETCD_CONFIG_FILE", PATH), ("ETCD_NAME", "x")]);
    assert_eq!(by_variable.expect("is valid").name, "from-file");
    let missing = parse(text, &["--config-file=/no/such"], &[]).expect_err("there is none");
    assert!(
        missing.message.contains("--config-file /no/such: the file cannot be read: "),
        "{missing}"
    );
}

/// Connections with clients and with members often use the same files.
#[test]
fn a_value_can_be_reused_through_a_yaml_alias() {
    let yaml = "files: &files\n  cert-file: a\n  key-file: b\n  client-cert-auth: true\n\
                client-transport-security:\n  <<: *files\n  client-cert-auth: false\n\
                peer-transport-security: *files\n";
    let tls = config(yaml).tls;
    assert!(tls.clients.own.is_some() && tls.clients.own == tls.peers.own);
    assert_eq!((tls.clients.cert_auth, tls.peers.cert_auth), (false, true));
}

/// etcd 3.7 does not read keys of etcd 3.6. Holdfast uses them if the new keys are missing.
#[test]
fn an_old_key_gives_way_to_the_new_one() {
    let yaml = "experimental-corrupt-check-time: 1h\ncorrupt-check-time: 2h\n";
    assert_eq!(config(yaml).hash_checks.every, Some(Duration::from_secs(7200)));
}

/// Listen URLs without advertised URLs are an error on the command line, but not in a file.
#[test]
fn a_file_may_leave_the_advertised_urls_out() {
    let config = config("listen-client-urls: http://127.0.0.1:5\n");
    assert_eq!(config.advertise_client[0].as_str(), "http://localhost:2379");
}

/// The keys and values of the file that etcd ships as an example. Some of them have no effect in
/// etcd 3.7.
const SAMPLE: &str = "
name: 'default'
data-dir:
wal-dir:
snapshot-count: 10000
heartbeat-interval: 100
election-timeout: 1000
quota-backend-bytes: 0
listen-peer-urls: http://localhost:2380
listen-client-urls: http://localhost:2379
max-snapshots: 5
max-wals: 5
cors:
initial-advertise-peer-urls: http://localhost:2380
advertise-client-urls: http://localhost:2379
discovery:
discovery-fallback: 'proxy'
discovery-proxy:
discovery-srv:
initial-cluster:
initial-cluster-token: 'etcd-cluster'
initial-cluster-state: 'new'
strict-reconfig-check: false
enable-pprof: true
proxy: 'off'
proxy-failure-wait: 5000
proxy-refresh-interval: 30000
proxy-dial-timeout: 1000
proxy-write-timeout: 5000
proxy-read-timeout: 0
client-transport-security:
  cert-file:
  key-file:
  client-cert-auth: false
  trusted-ca-file:
  auto-tls: false
peer-transport-security:
  cert-file:
  key-file:
  client-cert-auth: false
  trusted-ca-file:
  auto-tls: false
self-signed-cert-validity: 1
log-level: debug
logger: zap
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: \"1\"
cipher-suites: [
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
  TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
]
tls-min-version: 'TLS1.2'
tls-max-version: 'TLS1.3'
";

#[test]
fn the_example_file_of_etcd_is_accepted() {
    let config = config(SAMPLE);
    assert!(!config.limits.strict_reconfig_check && config.auto_compaction.is_some());
    let warning = "these keys have no effect, as in etcd 3.7: discovery-fallback (line 17), proxy (line 25), \
                proxy-failure-wait (line 26), proxy-refresh-interval (line 27), proxy-dial-timeout (line 28), \
                proxy-write-timeout (line 29), proxy-read-timeout (line 30)";
    let deprecated = "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.";
    assert_eq!(config.warnings, [format!("{PATH}: {warning}"), deprecated.to_owned()]);
}

/// Settings that are ignored, or that may not have the meaning that their author wants.
const WARNINGS: &[(&str, &str)] = &[
    (
        "nmae: m1\n",
        "/etc/etcd.yml:1: the unknown key nmae is ignored, as by etcd: did you mean name?",
    ),
    ("colour: red\n", "/etc/etcd.yml:1: the unknown key colour is ignored, as by etcd"),
    (
        "\ncert-file: x\n",
        "/etc/etcd.yml:2: cert-file has no effect here, as in etcd: its key is client-transport-security.cert-file",
    ),
    ("name: a\nname: default\n", "/etc/etcd.yml:1: name is also in line 2, whose value counts"),
    (
        "name: default\n---\nname: b\n",
        "/etc/etcd.yml:3: a second document begins here, which is not read",
    ),
    (
        "experimental-watch-progress-notify-interval: 600000000000\n",
        "/etc/etcd.yml:1: experimental-watch-progress-notify-interval is now watch-progress-notify-interval, and is \
         read as that",
    ),
    (
        "experimental-enable-lease-checkpoint: true\n",
        "/etc/etcd.yml: these keys have no effect, as in etcd 3.7: experimental-enable-lease-checkpoint (line 1)",
    ),
];

#[test]
fn keys_without_effect_cause_warnings() {
    let defaults = by_flags(&[]);
    for (text, warning) in WARNINGS {
        let warnings = vec![(*warning).to_owned()];
        assert_eq!(config(text), Config { warnings, ..defaults.clone() }, "{text}");
    }
    let many: String = (0..900).map(|at| format!("unknown-{at}: 1\n")).collect();
    assert_eq!(config(&many).warnings.len(), WARNINGS_MAX);
}

const REFUSALS: &[(&str, &str)] = &[
    ("name: m1\n\tdata-dir: x\n", "/etc/etcd.yml:2: a tab begins this line: indent it with spaces"),
    ("name: m1\nmax-txn-ops:5\n", "/etc/etcd.yml:2: write a space after \"max-txn-ops:\""),
    (
        "client-transport-security:\n  client-cert-auth: ja\n",
        "/etc/etcd.yml:2: client-transport-security.client-cert-auth: \"ja\" is not true or false",
    ),
    (
        "heartbeat-interval: 100ms\n",
        "/etc/etcd.yml:1: heartbeat-interval: \"100ms\" is not a whole number that is not negative",
    ),
    (
        "corrupt-check-time: soon\n",
        "/etc/etcd.yml:1: corrupt-check-time: \"soon\" is not a duration: nanoseconds, or a text such as 5s",
    ),
    ("name: [a, b]\n", "/etc/etcd.yml:1: name: this key takes one text"),
    ("name:\n  first: a\n", "/etc/etcd.yml:2: name.first: name takes one text"),
    (
        "client-transport-security: server.crt\n",
        "/etc/etcd.yml:1: client-transport-security: this key takes other keys, in lines that begin with more spaces",
    ),
    (
        "listen-peer-urls: localhost:2380\n",
        "/etc/etcd.yml:1: listen-peer-urls: URL scheme must be http, https, unix, or unixs: localhost:2380",
    ),
    (
        "name: m1\nheartbeat-interval: 250\n",
        "--election-timeout[1000ms] should be at least as 5 times as --heartbeat-interval[250ms] (/etc/etcd.yml:2)",
    ),
    (
        "log-level: loud\n",
        "unknown --log-level \"loud\": use debug, info, warn, error, panic or fatal (/etc/etcd.yml:1)",
    ),
];

#[test]
fn the_error_for_a_refused_value_names_file_line_and_key() {
    for (text, message) in REFUSALS {
        assert_eq!(refused(text.as_bytes()), *message, "{text}");
    }
    let encoding = refused(b"n\0a\0m\0e\0:\0 \0\xe9\0");
    assert_eq!(
        encoding,
        format!("--config-file {PATH}: the file is no text in UTF-8: save it in that encoding")
    );
    assert!(refused(&vec![b'#'; FILE_BYTES_MAX + 1]).contains("at most 1048576 are read"));
}

/// Every file gives a configuration or an error, but never a panic.
#[test]
fn no_file_causes_a_panic() {
    const VALUES: [&str; 16] = [
        "",
        " 1",
        " -1",
        " 1e3",
        " 1e999",
        " .nan",
        " yes",
        " 'x'",
        " [a, [b]]",
        " {a: 1}",
        " 5s",
        " http://[::1",
        " http://127.0.0.1:1",
        " \"\\x00\"",
        " 99999999999999999999",
        " |\n  é",
    ];
    let keys: Vec<&str> =
        FLAGS.iter().filter_map(keys::of).chain(["x", "name.a", "proxy"]).collect();
    let mut state = 7_u32;
    let mut next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 16) as usize
    };
    for _ in 0..5_000 {
        let lines = (0..next() % 4).map(|_| {
            let (above, key) = keys[next() % keys.len()].rsplit_once('.').unwrap_or_default();
            let value = VALUES[next() % VALUES.len()];
            match above {
                "" => format!("{}:{value}\n", keys[next() % keys.len()]),
                _ => format!("{above}:\n  {key}:{value}\n"),
            }
        });
        let text: String = lines.collect();
        if let Err(error) = parse(text.as_bytes(), &["--config-file", PATH], &[]) {
            assert!((1..=2).contains(&error.exit_code) && !error.message.is_empty(), "{text}");
        }
    }
}

#[test]
fn periods_are_nanoseconds_or_texts() {
    let every = |text: &str| config(&format!("corrupt-check-time: {text}\n")).hash_checks.every;
    assert_eq!(every("5000000000"), Some(Duration::from_secs(5)));
    assert_eq!(every("1h30m"), Some(Duration::from_secs(5400)));
    assert_eq!(every("0"), None);
}

/// etcd 3.7.1 starts with each of these files, and has this name.
#[test]
fn merges_lists_of_mappings_and_binary_values_are_read_as_by_etcd() {
    for (text, name) in [
        ("a: &a {name: first}\nb: &b {name: second}\n<<: [*a, *b]\n", "first"),
        ("a: &a {name: merged}\n<<: *a\nname: own\n", "own"),
        ("a: &a {name: merged}\nname: own\n<<: *a\n", "merged"),
        ("notes:\n- a: 1\n  b: [{c: 2}]\nname: k\n", "k"),
        ("logo: !!binary /w==\nname: !!binary aGVsbG8=\n", "hello"),
    ] {
        assert_eq!(config(text).name, name, "{text}");
    }
    for (text, why) in [
        ("cors: [{a: 1}]\n", "cors takes a list"),
        ("client-transport-security:\n- cert-file: a\n", "this key takes other keys"),
        ("tls:\n- client-cert-auth: true\n", "asks for a protection"),
    ] {
        assert!(refused(text.as_bytes()).contains(why), "{}", refused(text.as_bytes()));
    }
}
