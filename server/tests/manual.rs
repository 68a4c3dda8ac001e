//! Runs the commands in the manual. The commands of one document run in order, in an empty folder,
//! as a reader types them.
//!
//! Code blocks marked `sh` are commands. A block marked `text` right after them is their expected
//! output, where `…` stands for any text. `manual/terminal.sh` defines how a command is run. Ports
//! are replaced by free ones.
//!
//! A new document needs a test here. `jepsen/clients/kubernetes/run` runs the commands of
//! `docs/KUBERNETES.md`.
//!
//! Worked example: if the second command of a document fails, the test fails and shows that command
//! and all output so far.

mod manual {
    mod findings;
}

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use holdfast_jepsen::harness::{Folder, gunzip};

/// Commands and their expected output.
struct Step {
    commands: String,
    printed: Vec<String>,
}

#[test]
fn the_commands_of_the_readme_work() {
    run("readme", steps("README.md"));
}

/// `jepsen/clients/tutorial` runs the programs in Go and Python.
#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_tutorial_work() {
    run("tutorial", steps("docs/TUTORIAL.md"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_page_on_users_work() {
    run("users", steps("docs/USERS.md"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_trial_work_on_a_snapshot() {
    let mut all = steps("docs/BACKUP.md");
    all.truncate(1);
    all.extend(steps("docs/TRIAL.md"));
    run("trial", all);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_backup_page_work() {
    run("backup", steps("docs/BACKUP.md"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_archive_page_work() {
    run("archive", steps("docs/ARCHIVE.md"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_undo_page_work() {
    run("undo", steps("docs/UNDO.md"));
}

/// Runs the blocks marked `shell`, which migrate with downtime. The blocks marked `sh` need a
/// running etcd, and `jepsen/src/takeover` runs all of those.
#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn migration() {
    let mut all = steps("docs/README.md");
    all.extend(steps_marked("shell", "docs/MIGRATION.md"));
    run("migration", all);
}

#[test]
fn the_commands_of_the_install_page_work() {
    run("install", steps("docs/INSTALL.md"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_tls_page_work() {
    run("tls", steps("docs/TLS.md"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_page_on_members_work() {
    let mut all = steps("docs/TLS.md");
    all.truncate(2);
    all.extend(steps("docs/MEMBERS.md"));
    run("members", all);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn http() {
    let mut all = steps("README.md");
    all.truncate(1);
    all.extend(steps("docs/HTTP.md"));
    run("http", all);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_monitoring_page_work() {
    run("monitoring", steps("docs/monitoring/README.md"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_proxy_page_work() {
    run("proxy", after_three_members("docs/PROXY.md"));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_troubleshooting_page_work() {
    let mut all = after_three_members("docs/TROUBLESHOOTING.md");
    // The page begins with the loss of the majority, and its other commands need all members.
    let mut forced = all.remove(1);
    forced.commands.insert_str(0, "stop m2; stop m3\n");
    forced.printed.push("…, started, m1, …".into());
    all.push(forced);
    run("troubleshooting", all);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_commands_of_the_tuning_page_work() {
    run("tuning", after_three_members("docs/TUNING.md"));
}

/// The steps of a document that needs the cluster of three members.
fn after_three_members(page: &str) -> Vec<Step> {
    let mut all = steps("docs/README.md");
    assert_eq!(all.len(), 1, "the manual's first page starts three members in one block");
    all.extend(steps(page));
    all
}

fn steps(page: &str) -> Vec<Step> {
    steps_marked("sh", page)
}

fn steps_marked(mark: &str, page: &str) -> Vec<Step> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    let text = std::fs::read_to_string(root.join(page)).expect("the page exists");
    let mut found: Vec<Step> = Vec::new();
    let mut language = None;
    for line in text.lines() {
        match (line.strip_prefix("```"), language) {
            (Some(_), Some(_)) => language = None,
            (Some(opened), None) if opened == mark => {
                language = Some(opened);
                found.push(Step { commands: String::new(), printed: Vec::new() });
            }
            (Some(other), None) => language = Some(other),
            (None, Some(open)) if open == mark => {
                let step = found.last_mut().expect("its block has begun");
                step.commands += &format!("{line}\n");
            }
            (None, Some("text")) => {
                let step = found.last_mut().expect("commands come before what they print");
                step.printed.push(line.to_owned());
            }
            (None, _) => {}
        }
    }
    assert!(!found.is_empty(), "{page} has commands");
    found
}

fn run(name: &str, mut steps: Vec<Step>) {
    for program in ["bash", "openssl", "curl"] {
        if Command::new(program).arg("--version").output().is_err() {
            return holdfast_storage::test_aids::skipped(format!("the manual needs {program}"));
        }
    }
    let folder = prepare(name);
    let here = here();
    let mut script = here(include_str!("manual/terminal.sh"));
    for step in &mut steps {
        step.commands = here(&step.commands);
        script += &format!("echo '{MARK}'\n{}", step.commands);
    }
    let said = bash(folder.path(), &script);
    let parts: Vec<&str> = said.split(MARK).skip(1).collect();
    assert_eq!(parts.len(), steps.len(), "each step has run: {said}");
    for (Step { commands, printed, .. }, part) in steps.iter().zip(parts) {
        let mut lines = part.lines();
        for expected in printed.iter().map(|line| here(line)) {
            let found = lines.any(|line| fits(line, &expected));
            assert!(found, "{commands}does not print\n{expected}\nbut{part}");
        }
    }
}

/// Replaces the ports, programs and machines of a document by those of this test.
fn here() -> impl Fn(&str) -> String {
    let ports = free_ports();
    move |text| {
        let ports = ["2379", "2380", "2381"].into_iter().zip(ports.iter().map(String::as_str));
        let names = HERE.into_iter().chain(ports);
        names.fold(text.to_owned(), |text, (name, here)| text.replace(name, here))
    }
}

/// The replacements for programs, folders, and the machines of the three members and of a proxy.
const HERE: [(&str, &str); 9] = [
    ("kill %$i; wait %$i", "stop m$i"),
    ("kill $!; wait $!", "stop default"),
    ("target/release/holdfast", "holdfast"),
    ("/var/tmp", ".."),
    ("/usr/local/bin", "../bin"),
    ("10.0.0.1:2379", "127.0.0.1:12379"),
    ("10.0.0.2:2379", "127.0.0.1:22379"),
    ("10.0.0.3:2379", "127.0.0.1:32379"),
    ("10.0.1.1:", "127.0.0.1:"),
];

/// Separates the output of the steps.
const MARK: &str = "---- next step";

/// Whether a line is the expected one, where `…` stands for any text.
fn fits(line: &str, expected: &str) -> bool {
    let mut parts = expected.trim_end().split('…');
    let Some(mut rest) = line.trim_end().strip_prefix(parts.next().unwrap_or_default()) else {
        return false;
    };
    let mut open = false;
    for part in parts {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
        open = part.is_empty();
    }
    open || rest.is_empty()
}

/// Picks three four-digit ports that no other test gets. The documents also use each with a prefix
/// 1, 2 or 3, and with a suffix 0, so those ports must be free, too.
fn free_ports() -> Vec<String> {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let next = || 1300 + (std::process::id() + TRIED.fetch_add(1, Ordering::Relaxed)) % 800;
    let is_free = |port: &String| {
        let forms = ["", "1", "2", "3"].map(|member| format!("127.0.0.1:{member}{port}"));
        let mut forms = forms.into_iter().chain([format!("127.0.0.1:{port}0")]);
        forms.all(|address| TcpListener::bind(address).is_ok())
    };
    let ports = std::iter::repeat_with(next).map(|port| port.to_string());
    ports.filter(is_free).take(3).collect()
}

/// Writes the data directory of a stopped etcd, which `docs/MIGRATION.md` moves to Holdfast.
fn write_etcd(folder: &Path) {
    let fixtures =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../storage/etcdfile/tests/fixtures/member-3.7");
    let files = [("db.gz", "snap/db"), ("wal.gz", "wal/0000000000000000-0000000000000000.wal")];
    for (packed, name) in files {
        let path = folder.join("etcd/member").join(name);
        std::fs::create_dir_all(path.parent().expect("it has one")).expect("is made");
        std::fs::write(path, gunzip(&fixtures.join(packed))).expect("is written");
    }
}

/// Makes the folder in which the commands run. It is removed unless the test has failed.
fn prepare(name: &str) -> Folder {
    let folder = Folder::within(env!("CARGO_TARGET_TMPDIR").as_ref(), &format!("manual-{name}"));
    let folder = folder.expect("the target folder can be written");
    let path = folder.path();
    for part in ["here", "bin", "logs"] {
        std::fs::create_dir_all(path.join(part)).expect("the target folder can be written");
    }
    write_etcd(path);
    let program = env!("CARGO_BIN_EXE_holdfast");
    std::os::unix::fs::symlink(program, path.join("bin/holdfast")).expect("it is empty");
    folder
}

fn bash(folder: &Path, script: &str) -> String {
    let file = folder.join("script");
    std::fs::write(&file, script).expect("the folder can be written");
    let path = std::env::var("PATH").unwrap_or_default();
    let mut bash = Command::new("bash");
    bash.arg(file).current_dir(folder.join("here"));
    bash.env("HOLDFAST", folder.join("bin/holdfast")).env("LOGS", folder.join("logs"));
    bash.env("PATH", format!("{}:{path}", folder.join("bin").display()));
    let output = bash.output().expect("bash runs");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "in {}:\n{said}", folder.display());
    said
}
