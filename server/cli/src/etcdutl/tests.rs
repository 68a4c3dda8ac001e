//! Tests of command lines and their output.

use super::*;

fn run(line: &str) -> Result<String, Failure> {
    let args: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
    answer(&args)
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
        ("snapshot save a", 1, r#"unknown command "save" for "etcdutl""#),
        ("defrag --data-dir=", 1, r#"required flag(s) "data-dir" not set"#),
        ("snapshot restore --timeline 1", 1, r#"required flag(s) "from" not set"#),
        ("snapshot list --from a b", 1, "unknown flag: b"),
        ("salvage a -o=", 1, "invalid value '' for '--output': a path is required"),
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

#[test]
fn contradicting_flags_and_malformed_values_are_refused() {
    for (line, why) in [
        ("s restore --from a --to-time b --to-revision 1", "cannot be used"),
        ("s restore --from a --timeline=-1", "invalid value '-1'"),
        ("s restore a --initial-memory-map-size x", "invalid value 'x'"),
        ("pod restore --installing=0 --upload --snapshot a -- b", "cannot be used"),
        ("pod restore --installing=0 --snapshot a --from b -- c", "cannot be used"),
        ("pod restore --installing=0 --upload=false -- a", "required"),
        ("pod restore --installing=0 --upload", "required"),
        ("pod restore --installing=no --upload -- a", "invalid value 'no'"),
        ("pod scale --peer-urls a --only both", "invalid value 'both'"),
    ] {
        let (code, sentence) = refused(line);
        assert!(code == 1 && sentence.contains(why), "{line}: {sentence}");
    }
}

/// The command's name, its flags and its operands.
fn parsed(line: &str) -> (&'static str, Flags, Vec<Vec<u8>>) {
    let args = Vec::from_iter(line.split(' ').map(Vec::from));
    let (path, rest) = find(&ROOT, &args).expect(line);
    let mut flags = Flags::new(known(&path));
    let operands = flags.parse(&rest).expect(line).all;
    (path[path.len() - 1].name, flags, operands)
}

#[test]
fn a_leading_zero_means_octal_only_in_the_flags_of_etcdutl() {
    for (value, meant) in [("010", 10), ("0x10", 16), ("1_6", 16), ("0b10000", 16), ("0o20", 16)] {
        for name in ["to-revision", "timeline"] {
            let (_, flags, _) = parsed(&format!("s restore --{name} {value}"));
            assert_eq!(flags.decimal::<u32>(name), Ok(Some(meant)), "{name} {value}");
        }
    }
    assert_eq!(parsed("hashkv --rev 010").1.number("rev"), 8);
}

#[test]
fn flags_may_stand_before_their_command_and_the_last_value_counts() {
    let (name, flags, operands) = parsed("--rev 1 hash a -wjson");
    assert_eq!((name, flags.text("write-out"), operands), ("hashkv", "json", vec![b"a".to_vec()]));
    let (name, flags, _) = parsed("s --name a res --name b --data-dir= f");
    assert_eq!((name, flags.text("name"), flags.path("data-dir")), ("restore", "b", None));
    assert!(!parsed("s restore --skip-hash-check --skip-hash-check=0").1.switch("skip-hash-check"));
    assert_eq!(parsed("pod restore --upload=t -- --name=x").2, [b"--name=x"]);
    assert_eq!(run("salvage -h=true"), run("help salvage"));
    assert_eq!(run("snapshot help list"), run("snapshot list --help"));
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
