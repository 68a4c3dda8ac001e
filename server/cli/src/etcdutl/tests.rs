//! Tests of command lines and their output.

use super::*;

fn run(line: &str) -> Result<String, Failure> {
    let args: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
    Ok(String::from_utf8(answer(&args)?).expect("all of it is text"))
}

fn refused(line: &str) -> (i32, String) {
    let failure = run(line).expect_err("is refused");
    let first = failure.sentence.lines().next().unwrap_or_default().to_owned();
    (failure.code, first)
}

#[test]
fn help_and_version_work_without_further_arguments() {
    for line in ["", "-h", "help", "-w json", "--help"] {
        let text = run(line).expect("is helped");
        assert!(text.contains("version  ") && text.contains("snapshot  "), "{line}: {text}");
    }
    let text = run("snapshot restore --help").expect("is helped");
    assert!(text.contains("--mark-compacted"), "{text}");
    let version = "etcdutl version: 3.7.1\nAPI version: 3.7\n".to_owned();
    assert_eq!(run("version"), Ok(version.clone()));
    assert_eq!(run("--timeout 5s -w=json vers"), Ok(version));
}

#[test]
fn a_wrong_command_line_is_refused_like_etcdutl_does() {
    let cases = [
        ("start", 1, r#"unknown command "start" for "etcdutl""#),
        ("version --all=1", 1, "unknown flag: --all"),
        ("defrag", 1, r#"required flag(s) "data-dir" not set"#),
        ("migrate --force", 1, r#"required flag(s) "data-dir", "target-version" not set"#),
        ("snapshot restore", 128, "snapshot restore requires exactly one argument"),
        ("snapshot status a b", 128, "snapshot status requires exactly one argument"),
        (
            "snapshot restore a --bump-revision 5",
            128,
            "--mark-compacted required if --bump-revision > 0",
        ),
        (
            "snapshot restore a --mark-compacted",
            128,
            "--mark-compacted disallowed if --bump-revision is 0",
        ),
        ("snapshot restore a --name=", 1, "failed to verify flags: --name must not be empty"),
        (
            "snapshot restore a --initial-advertise-peer-urls x",
            1,
            "invalid value \"x\" for flag -initial-advertise-peer-urls: URL scheme must be http, \
             https, unix, or unixs: x",
        ),
        (
            "snapshot restore a --name m1",
            1,
            "couldn't find local name \"m1\" in the initial cluster configuration: \
             --initial-cluster must contain --name exactly",
        ),
        (
            "snapshot restore --from a --to-time 2026-12-24T08:00",
            128,
            "--to-time \"2026-12-24T08:00\" has no time zone: write \"2026-12-24T08:00Z\" for UTC, \
             or add an offset such as +01:00",
        ),
        (
            "snapshot list --from a -w table",
            128,
            "this command prints text or JSON: use -w simple or -w json",
        ),
        ("hashkv", 1, "hashkv requires exactly one argument"),
        ("hashkv a -w yaml", 4, "unsupported output format: use fields, json, simple or table"),
        ("hashkv /nowhere", 1, "open /nowhere: no such file or directory"),
        ("defrag --data-dir /nowhere", 1, "/nowhere holds no data of a member: check --data-dir"),
    ];
    for (line, code, sentence) in cases {
        assert_eq!(refused(line), (code, sentence.to_owned()), "{line}");
    }
}

/// A snapshot file has only one state. Ignoring these flags would make it look as if the requested
/// point had been restored.
#[test]
fn the_flags_for_an_archive_are_refused_with_a_file() {
    for flag in ["--to-time", "--to-revision", "--timeline", "--archive-keys"] {
        let (_, sentence) = refused(&format!("snapshot restore a.db {flag} 1"));
        assert!(sentence.contains(flag) && sentence.contains("cannot be used"), "{sentence}");
    }
}

/// Each flag of each command, with the names of that command.
fn all_flags(command: &'static clap::Command) -> Vec<(String, &'static clap::Arg)> {
    let own = command.get_arguments().filter(|arg| arg.get_long().is_some());
    let below = command.get_subcommands().flat_map(|below| {
        all_flags(below)
            .into_iter()
            .map(|(names, arg)| (format!("{} {names}", below.get_name()), arg))
    });
    own.map(|arg| (String::new(), arg)).chain(below).collect()
}

fn spelled(line: &str) -> Result<Vec<OsString>, String> {
    go_line::for_clap(&DESCRIPTION, &Vec::from_iter(line.split_whitespace().map(OsString::from)))
}

#[test]
fn boolean_and_numeric_flags_accept_the_notations_of_go() {
    let (mut switches, mut numbers) = (0, 0);
    for (command, arg) in all_flags(&DESCRIPTION) {
        let name = arg.get_long().expect("it is a flag");
        let with = |value: &str| spelled(&format!("{command} --{name}={value}"));
        let takes = |value: &str| {
            let alone =
                clap::Arg::new("it").long("it").value_parser(arg.get_value_parser().clone());
            clap::Command::new("").arg(alone).try_get_matches_from(["", "--it", value]).is_ok()
        };
        if takes("true") && !takes("x") {
            for (value, meant) in [("1", "true"), ("T", "true"), ("f", "false"), ("False", "false")]
            {
                assert_eq!(with(value), with(meant), "{command} --{name}={value}");
            }
            assert!(with("true").is_ok() && with("true") != with("false"), "{command} --{name}");
            switches += 1;
        } else if takes("16") && !takes("x") {
            for value in ["0x10", "1_6", "0b10000", "0o20"] {
                assert_eq!(with(value), with("16"), "{command} --{name}={value}");
            }
            numbers += 1;
        }
    }
    assert!(switches >= 7 && numbers >= 8, "{switches} switches, {numbers} numbers");
}

#[test]
fn a_command_line_of_etcdutl_is_translated_for_clap() {
    for (given, meant) in [
        ("--rev 010 hash a -wjson", "hashkv --write-out=json --rev=8 -- a"),
        ("s --name a res --name b --data-dir= f", "snapshot restore --name=b -- f"),
        ("s restore --to-revision 010", "snapshot restore --to-revision=010"),
        ("s restore --skip-hash-check --skip-hash-check=0", "snapshot restore"),
        ("pod restore --upload=t -- --name=x", "pod restore --upload -- --name=x"),
        ("salvage -h=true", "salvage --help"),
    ] {
        assert_eq!(spelled(given).expect(given).join(OsStr::new(" ")), meant);
    }
}

#[test]
fn each_shell_has_a_completion_script() {
    for shell in ["bash", "zsh", "fish", "powershell"] {
        let script = run(&format!("completion {shell}")).expect("there is one");
        assert!(script.contains("etcdutl") && script.contains("restore"), "{script}");
    }
    for line in ["completion", "completion tcsh"] {
        assert!(refused(line).1.contains("bash"));
    }
}
