//! Holdfast's own flags work with and without the prefix `experimental-`.

use crate::config::flags::variable;
use crate::config::{Command, Config, Machine, is_setting};

const SETTINGS: [(&str, &str); 12] = [
    ("answer-memory-bytes", "64MiB"),
    ("archive-bytes", "5000000000"),
    ("archive-keys", "/etc/archive.pub"),
    ("archive-retention", "72h"),
    ("archive-url", "/var/archive"),
    ("auto-replace", "true"),
    ("disk-driver", "pool"),
    ("edge-threads", "3"),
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
        Ok(Command::Run(mut config)) => {
            assert_eq!((config.edge_threads, config.limits.auto_replace), (Some(3), true));
            let all = config.warnings.len();
            config.warnings.retain(|line| !line.ends_with("and is read as that"));
            assert_eq!(all - config.warnings.len(), if prefix.is_empty() { 0 } else { 12 });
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
fn the_plain_name_counts_if_both_are_given_and_the_other_gets_a_warning() {
    let read = |_: &_| Ok("edge-threads: 2\nexperimental-edge-threads: 1\n".into());
    let machine = Machine { read: &read, host: &|| Err(String::new()) };
    let env = [("ETCD_EDGE_THREADS", "2"), ("ETCD_EXPERIMENTAL_EDGE_THREADS", "1")];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned()));
    for (args, env) in [(&["--config-file=a".to_owned()][..], &[][..]), (&[], &env)] {
        let parsed = Config::parse_on(args, env, &machine);
        let Ok(Command::Run(config)) = parsed else { panic!("{parsed:?}") };
        assert_eq!(config.edge_threads, Some(2));
        assert!(config.warnings.iter().any(|line| line.contains("no effect")), "{config:?}");
    }
}

#[test]
fn other_flags_do_not_take_the_prefix() {
    assert!(Config::parse(&["--experimental-name=a".to_owned()], &[]).is_err());
    assert!(is_setting("ETCD_EXPERIMENTAL_ARCHIVE_URL") && !is_setting("ETCD_EXPERIMENTAL_NAME"));
}
