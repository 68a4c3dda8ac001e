//! Tests of sizes with units, in the settings of the server, the tools and the proxy.

use std::process::Command as Process;

use holdfast_cli::proxy::command::{self, Parsed, Proxy};
use holdfast_settings::config::size::expanded;
use holdfast_settings::config::{Command, Config, Machine};
use proptest::test_runner::TestRunner;

#[test]
fn units_are_powers_of_1000_or_1024() {
    for (text, bytes) in [
        ("512MiB", 512_u64 << 20),
        ("2GB", 2_000_000_000),
        ("1.5GiB", 3 << 29),
        ("8Gi", 8 << 30),
        ("20 kB", 20_000),
        (".5mib", 1 << 19),
        ("010M", 10_000_000),
        ("0.1B", 1),
        ("15EiB", 15 << 60),
    ] {
        assert_eq!(expanded(text), bytes.to_string(), "{text}");
    }
    for text in ["", "GiB", ".G", "1.2.3G", "-1G", "1.5", "512m", "1iB", "1 G B", "1é", "1e3"] {
        assert_eq!(expanded(text), text);
    }
}

#[test]
fn random_sizes_are_exact_and_numbers_are_unchanged() {
    let number = "[+-]?([0-9_]{1,22}|0[xXbBoO][0-9a-fA-F]{1,4})";
    let inputs = (0..u64::MAX, number, "[0-9.]{0,60} ?[EeKié]{0,2}B?");
    let checked = TestRunner::deterministic().run(&inputs, |(thousandths, number, any)| {
        let size = format!("{}.{:03}Ti", thousandths / 1000, thousandths % 1000);
        assert_eq!(expanded(&size), (u128::from(thousandths) << 40).div_ceil(1000).to_string());
        assert_eq!(expanded(&number), number);
        assert!(expanded(&any) == any || expanded(&any).parse::<u128>().is_ok());
        Ok(())
    });
    checked.expect("the laws hold");
}

/// The configuration with one setting as a flag, as a variable, and as a key of the file.
fn configured(flag: &str, value: &str) -> [Result<Box<Config>, String>; 3] {
    let file = format!("archive-url: /archive\n{flag}: {value}\n");
    let machine = Machine { read: &|_| Ok(file.clone().into()), host: &|| Err("none".into()) };
    let archive = || "--archive-url=/archive".to_owned();
    let variable = format!("ETCD_{}", flag.to_uppercase().replace('-', "_"));
    let ways = [
        (vec![archive(), format!("--{flag}={value}")], vec![]),
        (vec![archive()], vec![(variable, value.to_owned())]),
        (vec!["--config-file=etcd.yml".to_owned()], vec![]),
    ];
    ways.map(|(args, env)| match Config::parse_on(&args, &env, &machine) {
        Ok(Command::Run(config)) => Ok(config),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.message),
    })
}

#[test]
fn a_member_takes_sizes_as_flags_variables_and_keys() {
    for flag in [
        "max-request-bytes",
        "quota-backend-bytes",
        "memory-bytes",
        "answer-memory-bytes",
        "scrub-bytes-per-second",
        "archive-bytes",
    ] {
        let plain = configured(flag, "2621440");
        assert!(plain.iter().all(Result::is_ok), "{plain:?}");
        assert_eq!(configured(flag, "2.5 MiB"), plain, "{flag}");
        for (value, told) in [("16EiB", "\"16EiB\""), ("5 apples", "such as 512MiB")] {
            for why in configured(flag, value).map(|it| it.expect_err("it is refused")) {
                assert!(why.contains(told), "{why}");
            }
        }
    }
    // An overflow would make the quota negative, which means no limit.
    assert!(configured("quota-backend-bytes", "8EiB").iter().all(Result::is_err));
    assert!(configured("bootstrap-defrag-threshold-megabytes", "1MB").iter().all(Result::is_err));
}

#[test]
fn the_tools_and_the_proxy_take_sizes() {
    let mut get = crate::parse(&["get", "a", "--max-request-bytes=1Ki"]).expect("it is a size");
    let variable = (b"ETCDCTL_MAX_RECV_BYTES".to_vec(), b"2 MB".to_vec());
    holdfast_cli::ctl::env::apply(&mut get, &[variable]).expect("it is a size");
    let sizes = ["max-request-bytes", "max-recv-bytes"].map(|name| get.flags.number(name));
    assert_eq!(sizes, [1024, 2_000_000]);
    for flag in ["--max-recv-bytes=8EiB", "--limit=1K"] {
        assert!(crate::parse(&["get", "a", flag]).is_err(), "{flag}");
    }
    let args = ["start", "--max-send-bytes=1Ki", "--max-recv-bytes=2MB"].map(Into::into);
    let Ok(Parsed::Run(proxy)) = command::parse(Proxy::Grpc, &args) else { panic!("{args:?}") };
    assert_eq!(["max-send-bytes", "max-recv-bytes"].map(|name| proxy.flags.number(name)), sizes);
    let restore = ["util", "snapshot", "restore", "missing.db", "--initial-memory-map-size=10GiB"];
    let (folder, binary) = (tempfile::tempdir().expect("a folder"), env!("CARGO_BIN_EXE_holdfast"));
    let ended = Process::new(binary).args(restore).current_dir(&folder).output().expect("it runs");
    assert!(String::from_utf8_lossy(&ended.stderr).contains("open missing.db"), "{ended:?}");
}
