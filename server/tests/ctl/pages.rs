//! Tests of the help texts and completions: they contain each command with its flags.

use std::io::ErrorKind;
use std::process::Command;

use holdfast_cli::ctl::command_line;
use holdfast_cli::ctl::command_line::{Parsed, completion};
use holdfast_storage::test_aids::skipped;

use crate::world::{Ended, ctl, holdfast};

fn page(words: &str) -> String {
    match command_line::parse(&crate::bytes(&Vec::from_iter(words.split(' ')))) {
        Ok(Parsed::Help(page)) => page,
        other => panic!("{words}: {other:?}"),
    }
}

/// The first words of the indented lines.
fn listed(page: &str) -> Vec<&str> {
    let lines = page.lines().filter_map(|line| line.strip_prefix("  "));
    let names = lines.filter(|line| line.starts_with(|c: char| c.is_ascii_lowercase()));
    names.filter_map(|line| line.split(' ').next()).filter(|name| *name != "etcdctl").collect()
}

#[test]
fn each_command_of_etcdctl_is_listed_and_has_a_help_text() {
    let root = page("help");
    let expected = "compaction del get lease put txn watch alarm defrag downgrade endpoint member \
                    move-leader snapshot elect lock auth role user check completion help make-mirror \
                    options version takeover top console history undo";
    let mut names = listed(&root);
    names.sort_unstable();
    let mut all: Vec<&str> = expected.split(' ').collect();
    all.sort_unstable();
    assert_eq!(names, all, "{root}");
    let mut pages = 0;
    for name in all.into_iter().filter(|name| *name != "help") {
        let own = page(&format!("help {name}"));
        assert!(own.contains(&format!("Usage:\n  etcdctl {name}")), "{own}");
        let below = if own.contains("Available Commands:") { listed(&own) } else { Vec::new() };
        for below in &below {
            let own = page(&format!("{name} {below} --help"));
            assert!(own.contains(&format!("Usage:\n  etcdctl {name} {below}")), "{own}");
        }
        pages += below.len().max(1);
    }
    assert_eq!(pages, 59, "commands that do something");
    assert!(page("help endpoint status").contains("Global Flags:\n      --cluster"));
}

/// etcdctl and etcdutl 3.7.1 begin with the same lines, and exit with code 0.
#[test]
fn help_with_an_unknown_command_is_no_error() {
    for tool in ["ctl", "util"] {
        let run = |words: &str| holdfast(&format!("{tool} {words}"));
        let Ended { code, out, err } = run("help foo bar");
        assert_eq!((code, out), (0, Vec::new()), "{tool}");
        assert!(err.starts_with("Unknown help topic [`foo` `bar`]\n"), "{tool}: {err}");
        assert!(err.contains("Usage:") && err.contains("snapshot"), "{tool}: {err}");
        assert_eq!(run("help snapshot foo"), run("help snapshot"), "{tool}");
        assert_eq!(run("foo --help").code, 1, "{tool}");
    }
}

#[test]
fn each_shell_has_a_script_that_knows_the_flags() {
    for shell in ["bash", "zsh", "fish", "powershell"] {
        let ended = ctl(&["completion", shell], b"");
        assert_eq!((ended.code, ended.err.as_str()), (0, ""), "{shell}");
        for word in ["make-mirror", "timetolive", "max-txn-ops", "discovery-srv-name"] {
            assert!(ended.text().contains(word), "{shell}: {word}");
        }
    }
    let ended = ctl(&["completion", "tcsh"], b"");
    let said = "Error: invalid argument \"tcsh\" for \"etcdctl completion\"";
    assert!(ended.code == 1 && ended.err.starts_with(said), "{ended:?}");
    assert_eq!(ctl(&["completion"], b"").err, "Error: accepts 1 arg(s), received 0\n");
}

#[test]
fn bash_completes_commands_flags_and_values() {
    let script = completion::script("bash").expect("there is one");
    let script = String::from_utf8(script).expect("it is text");
    // The arguments are the program, the word to complete, and the word before it.
    let script = script
        + "\nCOMP_WORDS=(\"$@\"); COMP_CWORD=$(($# - 1))\n\
           _etcdctl etcdctl \"${!#}\" \"${COMP_WORDS[COMP_CWORD - 1]}\"; echo \"${COMPREPLY[*]}\"";
    let folder = crate::world::folder("completion");
    let file = folder.path().join("completion.bash");
    std::fs::write(&file, script).expect("the folder of tests");
    let completed = |words: &str| -> std::io::Result<String> {
        let output = Command::new("bash").arg(&file).args(words.split(' ')).output()?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    for (words, expected) in [
        ("etcdctl mem", "member"),
        ("etcdctl member pro", "promote"),
        ("etcdctl make-mirror --dest-i", "--dest-insecure-transport"),
        ("etcdctl get --write-out t", "table"),
        ("etcdctl completion po", "powershell"),
    ] {
        match completed(words) {
            Ok(found) => assert_eq!(found, expected, "{words}"),
            Err(error) if error.kind() == ErrorKind::NotFound => return skipped("no bash"),
            Err(error) => panic!("{words}: {error}"),
        }
    }
}

#[test]
fn our_own_commands_take_no_abbreviation_from_etcdctl() {
    assert_eq!(page("h u"), page("help user"));
}
