//! Tests of `holdfast test-cluster`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Output, Stdio};
use std::time::Duration;

use holdfast_fault_relay::schedule::{Kind, schedule};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::rig::{binary, holdfast, lossy};

struct Run {
    child: Child,
    temporary: TempDir,
}

impl Run {
    /// A script finds the program in `$holdfast`.
    fn start(args: &[&str]) -> Run {
        let temporary = TempDir::new().expect("a temporary folder");
        let mut command = holdfast(&["test-cluster"]);
        command.args(args).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.env("TMPDIR", temporary.path()).env("holdfast", binary());
        Run { child: command.spawn().expect("the binary runs"), temporary }
    }

    fn with_first_fault(kind: Kind, script: &str) -> Run {
        let seed = (0..100).find(|seed| schedule(*seed).next().is_some_and(|it| it.kind == kind));
        let seed = seed.expect("some seed begins with it").to_string();
        let crash = if kind == Kind::Crash { "--crash" } else { "--" };
        Run::start(&["--faults", "--seed", &seed, crash, "sh", "-c", script])
    }

    fn first_line(&mut self) -> String {
        let mut lines = BufReader::new(self.child.stdout.as_mut().expect("it is piped")).lines();
        lines.next().expect("a line").expect("it is text")
    }

    fn terminate(&self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("it runs");
    }

    /// Returns the exit code, stdout and stderr. Checks that the run has left no data.
    fn end(self) -> (Option<i32>, String, String) {
        let Output { status, stdout, stderr } = self.child.wait_with_output().expect("it ends");
        assert_eq!(self.temporary.path().read_dir().expect("it is there").count(), 0);
        (status.code(), lossy(&stdout), lossy(&stderr))
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn the_command_gets_the_endpoints_and_its_output_and_exit_code_are_passed_on() {
    let script = r#""$holdfast" ctl member list | grep -c "${ETCD_ENDPOINTS##*,}"; exit 7"#;
    let (code, output, errors) = Run::start(&["--", "sh", "-c", script]).end();
    assert_eq!((code, &*output), (Some(7), "1\n"), "{errors}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn usage_mistakes_are_explained() {
    let mistakes: [(&[&str], i32, &str); 4] = [
        (&["--", "no-such-program"], 127, "cannot run \"no-such-program\""),
        (&["--seed", "1"], 2, "--faults"),
        (&["--faults", "--crash"], 2, "<COMMAND>"),
        (&["--faults", "--", "true"], 0, "the command has not connected"),
    ];
    for (run, wanted, text) in mistakes.map(|(args, code, text)| (Run::start(args), code, text)) {
        let (code, _, errors) = run.end();
        assert!(code == Some(wanted) && errors.contains(text), "{code:?} {errors}");
    }
}

#[test]
fn without_a_command_the_cluster_serves_until_a_signal() {
    let mut run = Run::start(&[]);
    let line = run.first_line();
    let (_, endpoints) = line.split_once('=').expect("a variable");
    let put = holdfast(&["ctl", "--endpoints", endpoints, "put", "a", "1"]).output();
    run.terminate();
    assert_eq!((run.end().0, &*put.expect("it runs").stdout), (Some(0), &b"OK\n"[..]));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn lost_answers_are_printed_and_reach_the_command() {
    let script =
        r#"for failure in 1 2 3; do while "$holdfast" ctl put a 1; do :; done; done; exit 3"#;
    let (code, _, errors) = Run::with_first_fault(Kind::CompactDuringReconnect, script).end();
    assert!(code == Some(3) && errors.matches(" s  lose_answer: ").count() > 1, "{errors}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn an_environment_variable_that_configures_members_is_refused() {
    let run = |name| {
        let mut command = holdfast(&["test-cluster", "--faults", "true"]);
        let output = command.env(name, "true").output().expect("the binary runs");
        (output.status.code(), lossy(&output.stderr))
    };
    let (code, errors) = run("ETCD_AUTO_TLS");
    assert!(code == Some(125) && errors.contains("ETCD_AUTO_TLS is set"), "{errors}");
    let (code, errors) = run("ETCD_VERSION");
    assert!(code == Some(0) && errors.contains("warning: skipped all faults"), "{errors}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_signal_ends_a_pause_and_the_command_can_clean_up() {
    let script = r#"trap 'kill $!; "$holdfast" ctl put a 1; exit 4' TERM
        sleep 100 & echo $!; "$holdfast" ctl lease grant 60 >&2; wait"#;
    let mut run = Run::with_first_fault(Kind::Pause, script);
    let grandchild = format!("/proc/{}/status", run.first_line());
    while !std::fs::read_to_string(&grandchild).expect("it is paused in time").contains("(stopped)")
    {
        std::thread::sleep(Duration::from_millis(10));
    }
    run.terminate();
    let (code, output, errors) = run.end();
    assert_eq!((code, &*output), (Some(4), "OK\n"), "{errors}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_crash_kills_the_command_and_its_children_and_starts_it_again() {
    let script = r#"child=$("$holdfast" ctl get child --print-value-only)
        [ -z "$child" ] || exit 5
        sleep 1000 & until "$holdfast" ctl put child $!; do :; done; wait"#;
    // A child that has survived would keep the output open.
    let (code, _, errors) = Run::with_first_fault(Kind::Crash, script).end();
    assert!(code == Some(5) && errors.contains(" s  crash: "), "{errors}");
}
