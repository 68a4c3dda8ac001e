//! Holdfast's own flags work with and without the prefix `experimental-`.

use super::{parse_with, parse_with_file};
use crate::config::flags::variable;
use crate::config::{Command, Config, Machine};

const SETTINGS: [(&str, &str); 13] = [
    ("answer-memory-bytes", "64MiB"),
    ("archive-bytes", "5000000000"),
    ("archive-keys", "/etc/archive.pub"),
    ("archive-retention", "72h"),
    ("archive-url", "/var/archive"),
    ("auto-replace", "true"),
    ("disk-driver", "pool"),
    ("edge-threads", "3"),
    ("leader-near-majority", "false"),
    ("memory-bytes", "1GiB"),
    ("scrub-bytes-per-second", "1000000"),
    ("scrub-interval", "5h"),
    ("sticky-nospace-alarm", "true"),
];

/// The configurations from flags, from variables and from a file.
fn configurations(prefix: &str) -> [String; 3] {
    let flags = SETTINGS.map(|(name, value)| format!("--{prefix}{name}={value}"));
    let variables =
        SETTINGS.map(|(name, value)| (variable(&format!("{prefix}{name}")), value.to_owned()));
    let file = SETTINGS.map(|(name, value)| format!("{prefix}{name}: {value}\n")).concat();
    let machine = Machine { read: &|_| Ok(file.clone().into()), host: &|| Err(String::new()) };
    let sources =
        [(&flags[..], &[][..]), (&[], &variables), (&["--config-file=a".to_owned()], &[])];
    sources.map(|(args, env)| match Config::parse_on(args, env, &machine) {
        Ok(Command::Run(config)) => {
            assert_eq!((config.edge_threads, config.limits.auto_replace), (Some(3), true));
            assert!(
                config.warnings.iter().all(|line| !line.to_lowercase().contains("experimental"))
            );
            format!("{config:?}")
        }
        other => panic!("{other:?}"),
    })
}

#[test]
fn flags_work_alike_with_and_without_the_experimental_prefix() {
    assert_eq!(configurations(""), configurations("experimental-"));
}

#[test]
fn two_variables_of_one_flag_must_agree() {
    let parse = |second: &str| {
        parse_with(&[], &[("ETCD_ARCHIVE_URL", "/a"), ("ETCD_EXPERIMENTAL_ARCHIVE_URL", second)])
    };
    assert!(parse("/a").is_ok());
    assert!(parse("/b").expect_err("they differ").message.contains("are one setting"));
}

#[test]
fn the_later_of_two_keys_counts_with_a_warning() {
    let file = "experimental-edge-threads: 1\nedge-threads: 2\n";
    let parsed = parse_with_file(&["--config-file=a"], &[], file);
    let Ok(Command::Run(config)) = parsed else { panic!("{parsed:?}") };
    assert_eq!(config.edge_threads, Some(2));
    assert!(config.warnings.iter().any(|line| line.contains("the same setting in line 1")));
}

#[test]
fn a_bad_value_behind_the_prefix_refuses_the_start() {
    let variable = ("ETCD_EXPERIMENTAL_ARCHIVE_RETENTION".to_owned(), "365d".to_owned());
    assert!(Config::parse(&[], &[variable]).is_err_and(|error| error.message.contains("365d")));
}

#[test]
fn other_flags_do_not_take_the_prefix() {
    assert!(Config::parse(&["--experimental-name=a".to_owned()], &[]).is_err());
}
