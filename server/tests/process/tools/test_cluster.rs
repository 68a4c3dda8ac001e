//! Tests of `holdfast test-cluster`.

use std::io::{BufRead, BufReader};
use std::process::{Child, Output, Stdio};
use std::time::Duration;

use holdfast_server::{Client, Error, Keys, Rejection};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::rig::{Server, binary, ctl_lines, has_all, holdfast, lossy, text};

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

    fn with_only(faults: &str, script: &str) -> Run {
        Run::start(&["--only", faults, "--seed=2", "sh", "-c", script])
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
    let mistakes: [(&[&str], i32, &str); 10] = [
        (&["--", "no-such-program"], 127, "cannot run \"no-such-program\""),
        (&["--seed", "1"], 2, "--faults"),
        (&["--faults", "--crash"], 2, "<COMMAND>"),
        (&["--only", "paws", "true"], 2, "choose among lose_answer, "),
        (&["--only=", "true"], 2, "--only"),
        (&["--repeat", "0", "true"], 2, "above 0"),
        (&["--repeat", "2"], 2, "<COMMAND>"),
        (&["--user", "app", "true"], 2, "NAME:PASSWORD"),
        (&["--snapshot", "no-such.db", "true"], 125, "no-such.db"),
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
fn lost_answers_are_counted_and_reach_the_command() {
    let script =
        r#"for failure in 1 2 3 4 5; do while "$holdfast" ctl put a 1; do :; done; done; exit 3"#;
    let (code, _, errors) = Run::with_only("lose_answer,break_stream", script).end();
    assert!(code == Some(3) && errors.matches(" s  lose_answer: ").count() == 3, "{errors}");
    has_all(&errors, &["faults played: lose_answer 5 (last at ", "never played: break_stream\n"]);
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
    let mut run = Run::with_only("pause", script);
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
    let (code, _, errors) = Run::with_only("crash", script).end();
    assert!(code == Some(5) && errors.contains(" s  crash: "), "{errors}");
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn runs_are_repeated_on_new_clusters_until_one_fails() {
    let script = r#"[ -z "$("$holdfast" ctl get a)" ] && "$holdfast" ctl put a 1 || exit 9
        mkdir "$TMPDIR/once" || { rmdir "$TMPDIR/once"; exit 6; }"#;
    let args = ["--only=break_stream", "--seed=7", "--repeat=5", "sh", "-c", script];
    let (code, output, errors) = Run::start(&args).end();
    assert_eq!((code, &*output), (Some(6), "OK\nOK\n"), "{errors}");
    has_all(&errors, &["run 1 of 5 has passed", "seed 8 ", "run 2 of 5 has failed"]);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_cluster_with_tls_users_and_a_snapshot_still_loses_answers() {
    let server = Server::start("test-cluster-snapshot", &[]).await;
    let file = text(&server.layout.data_dir(0).with_extension("db"));
    let users = ["user add root:r", "user add app:old", "user grant-role root root", "auth enable"];
    ctl_lines(&server, &["put old 1"]);
    ctl_lines(&server, &users);
    ctl_lines(&server, &[&format!("--user=root:r snapshot save {file}")]);
    let script = r#"ctl() { "$holdfast" ctl "$@"; }
        ctl --user app:pw get old && ! ctl user list && ! ctl --user app:x get old || exit 9
        ! ETCDCTL_CERT= ETCDCTL_KEY= ctl --command-timeout 1s --user app:pw get old || exit 8
        while ctl put a 1 >/dev/null; do :; done"#;
    let args =
        ["--tls", "--snapshot", &file, "--only=lose_answer", "--user=app:pw", "--user=robot"];
    let (code, _, errors) = Run::start(&[&args[..], &["true"]].concat()).end();
    assert!(code == Some(125) && errors.contains("add --user root:PASSWORD"), "{errors}");
    let all = [&args[..], &["--user=root:r", "sh", "-c", script]].concat();
    let (code, output, errors) = Run::start(&all).end();
    assert_eq!((code, &*output), (Some(0), "old\n1\n"), "{errors}");
    has_all(&errors, &["permission denied", "faults played: lose_answer 1 "]);
}

/// `jepsen/clients/bugs/run` measures the same with programs in Go.
#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn the_aimed_faults_delay_the_write_of_a_holder_and_compact_past_a_watch() {
    let mut run = Run::start(&["--only=pause,compact_during_reconnect", "--seed=0"]);
    let endpoints = run.first_line().split_once('=').expect("a variable").1.to_owned();
    let connect = async || Client::connect(&endpoints).await.expect("it serves");
    let (writer, holder) = (connect().await, connect().await.with_timeout(Duration::MAX));
    let mut watch = writer.watch("a").await.expect("it is created");
    let write = async {
        loop {
            drop(writer.put("a", "1").await);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let compacted =
        async { while watch.next().await != Err(Error::Rejected(Rejection::Compacted)) {} };
    tokio::select! { () = write => {}, () = compacted => {} }

    // Without the stall, each put of the holder comes before the end of its lock.
    let lock = holder.lock("door", Duration::from_secs(3)).await.expect("it is free");
    let mut door = writer.watch(Keys::prefix("door")).await.expect("it is created");
    let mut last = None;
    while !writer.range(Keys::prefix("door")).await.expect("it serves").entries.is_empty() {
        last = holder.put("b", "1").await.ok();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let ended = door.next().await.expect("the lease has ended").entry.modified;
    drop(lock);
    run.terminate();
    let errors = run.end().2;
    assert!(last.is_some_and(|put| put > ended), "{errors}");
}
