//! Tests that Holdfast accepts the odd values that etcd 3.7.1 starts with, and what they mean.
//!
//! Each line of `odd_values.jsonl` has a flag, a variable or a key, the values with which etcd
//! starts, and those with which it fails. Holdfast may accept a value that etcd refuses. To try a
//! further value, add it to either list and let [`record_again`] ask etcd.

use std::os::unix::net::UnixDatagram;
use std::path::Path;

use holdfast_jepsen::harness::Process;
use serde_json::{Value, json};

use super::*;

const RECORDED: &str = include_str!("odd_values.jsonl");

/// The values that etcd starts with and Holdfast refuses. `docs/DIFFERENCES.md` has the reasons.
const REFUSED: [(&str, &str); 7] = [
    ("advertise-client-urls", "http://localhost:65536"),
    ("advertise-client-urls", "http://[::1%25lo]:2379"),
    ("bcrypt-cost", "0X3e8"),
    ("bcrypt-cost", "4294967296"),
    ("bcrypt-cost", "1e3"),
    ("bcrypt-cost", "+1000"),
    ("cipher-suites", "TLS_RSA_WITH_AES_128_CBC_SHA"),
];

fn lines() -> impl Iterator<Item = Value> {
    RECORDED.lines().map(|line| serde_json::from_str(line).expect("each line is JSON"))
}

fn values(list: &Value) -> Vec<String> {
    serde_json::from_value(list.clone()).expect("is a list of texts")
}

/// Builds the arguments, variable and `file.yml` for one test case. They give `value` to the flag,
/// variable or key that `line` names, and add the settings in `line["beside"]`.
fn given(line: &Value, value: &str) -> (Vec<String>, Option<(String, String)>, String) {
    let beside = line["beside"].as_object().into_iter().flatten();
    let beside = beside.map(|(flag, value)| (flag.as_str(), value.as_str().expect("is a text")));
    if let Some(key) = line["key"].as_str() {
        let beside = beside.map(|(key, value)| match key {
            "log-outputs" => format!("{key}: [{value}]\n"),
            _ => format!("{key}: {value}\n"),
        });
        let parts = key.split('.').enumerate();
        let parts: Vec<_> =
            parts.map(|(depth, part)| format!("{}{part}:", "  ".repeat(depth))).collect();
        let file = format!("{}{} {value}\n", beside.collect::<String>(), parts.join("\n"));
        return (vec!["--config-file=file.yml".to_owned()], None, file);
    }
    let mut args: Vec<String> = beside.map(|(flag, value)| format!("--{flag}={value}")).collect();
    args.extend(line["flag"].as_str().map(|flag| format!("--{flag}={value}")));
    (args, line["variable"].as_str().map(|name| (name.to_owned(), value.to_owned())), String::new())
}

fn parse_as(line: &Value, value: &str) -> Result<Command, ConfigError> {
    let (args, variable, file) = given(line, value);
    let machine = Machine { read: &|_| Ok(file.clone().into_bytes()), ..NO_MACHINE };
    Config::parse_on(&args, variable.as_slice(), &machine)
}

/// Whether etcd reports readiness to its service manager, and still runs a moment later. etcd gets
/// a network of its own, so that the default ports are free.
fn etcd_starts(etcd: &Path, line: &Value, value: &str) -> bool {
    let (folder, (args, variable, file)) =
        (tempfile::tempdir().expect("a folder"), given(line, value));
    let path = |name: &str| folder.path().join(name);
    std::fs::write(path("file.yml"), file).expect("is written");
    let manager = UnixDatagram::bind(path("notify")).expect("the name is free");
    manager.set_read_timeout(Some(Duration::from_millis(30))).expect("it is a socket");
    let mut command = std::process::Command::new("unshare");
    command.args([
        "--map-root-user",
        "--net",
        "sh",
        "-c",
        r#"ip link set lo up && exec "$@""#,
        "-",
    ]);
    command.arg(etcd).args(args).envs(variable).env("NOTIFY_SOCKET", path("notify"));
    let mut process =
        Process::spawn(command.current_dir(folder.path()), &path("log")).expect("it runs");
    for _ in 0..200 {
        if manager.recv(&mut [0; 100]).is_ok() {
            return process.wait(Duration::from_millis(100)).is_none();
        }
        if process.ended().is_some() {
            break;
        }
    }
    false
}

/// Rewrites `odd_values.jsonl` with the results of the `etcd` in `TEST_ETCD_FOLDER`.
#[test]
fn record_again() {
    let Some(folder) = std::env::var_os("TEST_ETCD_FOLDER") else {
        return holdfast_storage::test_aids::skipped("TEST_ETCD_FOLDER names no folder with etcd");
    };
    let (etcd, only) = (Path::new(&folder).join("etcd"), std::env::var("TEST_ETCD_SETTING"));
    assert!(etcd_starts(&etcd, &json!({"flag": "name"}), "a"), "etcd starts with a usual value");
    let mut recorded = String::new();
    for (text, mut line) in RECORDED.lines().zip(lines()) {
        if only.as_ref().is_ok_and(|only| !text.contains(only)) {
            recorded += &format!("{text}\n");
            continue;
        }
        let all = [values(&line["starts"]), values(&line["fails"])].concat().into_iter();
        let (starts, fails): (Vec<_>, Vec<_>) = all.partition(|one| etcd_starts(&etcd, &line, one));
        let verdicts = [json!(starts), json!(fails)];
        if verdicts == [line["starts"].clone(), line["fails"].clone()] {
            recorded += &format!("{text}\n");
        } else {
            (line["starts"], line["fails"]) = (json!(starts), json!(fails));
            recorded += &format!("{line}\n");
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/config/tests/odd_values.jsonl");
    std::fs::write(path, recorded).expect("is written");
}

/// Why a first start with this value would fail. `None` if it would succeed.
fn refusal(line: &Value, value: &str) -> Option<String> {
    match parse_as(line, value) {
        Ok(Command::Run(config)) => config.initial_flaw.clone().or_else(|| {
            let advertised = &config.initial_advertise_peer;
            check_advertised(&config.initial_cluster, &config.name, advertised).err()
        }),
        other => Some(format!("{other:?}")),
    }
}

#[test]
fn the_values_that_etcd_starts_with_are_accepted() {
    let mut wrong = Vec::new();
    for line in lines() {
        for value in values(&line["starts"]) {
            let name = line["flag"].as_str().or(line["key"].as_str());
            let is_listed = REFUSED.contains(&(name.unwrap_or_default(), &value));
            let refusal = refusal(&line, &value);
            if refusal.is_some() != is_listed {
                wrong.push(format!("{value:?} in {line}: {refusal:?}"));
            }
        }
        // The values that etcd refuses must not cause a panic.
        values(&line["fails"]).iter().for_each(|value| drop(parse_as(&line, value)));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_flag_of_etcd_is_recorded() {
    let recorded: Vec<Value> = lines().map(|line| line["flag"].clone()).collect();
    let flags = FLAGS.iter().filter(|flag| flag.standing != Support::Ignored && !flag.is_own);
    let missing = flags.map(|flag| flag.name).filter(|name| {
        !name.starts_with("experimental-") && !recorded.iter().any(|flag| flag == name)
    });
    assert_eq!(missing.collect::<Vec<_>>(), ["version", "config-file"]);
}

#[test]
fn each_odd_value_gives_the_same_settings_as_its_usual_form() {
    for (flag, odd, usual) in [
        ("log-level", "Warning", "warn"),
        ("metrics", "Extensive", "basic"),
        ("max-learners", "+2", "2"),
        ("max-request-bytes", "104857600", "33554432"),
        ("compaction-batch-limit", "-1", "0"),
        ("auto-compaction-retention", "-1h", "0"),
        ("cert-file", "unused.pem", ""),
        ("peer-client-key-file", "unused.pem", ""),
        ("listen-peer-urls", "http://u:p@localhost:1?a=/b#c", "http://localhost:1"),
        ("listen-peer-urls", "http://localhost:", "http://localhost:0"),
        ("listen-peer-urls", "unix:/run/etcd.sock", "unix:///run/etcd.sock"),
    ] {
        let read = |value| Config { warnings: Vec::new(), ..run(&[&format!("--{flag}={value}")]) };
        assert_eq!(read(odd), read(usual), "--{flag}={odd}");
    }
}
