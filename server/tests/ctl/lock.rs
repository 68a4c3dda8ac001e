//! Tests that `lock` and `elect` end before another client can have their lock, and that a command
//! under a lock behaves as it does without one.

use std::io::Write;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use crate::world::{Cluster, Running};

const LOST: &str = "Error: session expired: the lock is lost, and the command gets SIGTERM\n";

/// Prints the lock's key, the pid of the command's parent, and that of a worker. The worker has no
/// parent in the command, and ignores SIGTERM. It ends by itself if a test fails.
const WORK: &str = "echo $ETCD_LOCK_KEY; echo $PPID; \
                    (trap '' TERM; sleep 90 >/dev/null 2>&1 & echo $!); exec sleep 90";

fn pid(text: &str) -> Pid {
    Pid::from_raw(text.trim().parse().expect("a number")).expect("a pid")
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_command_ends_with_all_its_processes_before_the_next_one_begins() {
    let cluster = Cluster::start("rivals", 1);
    let start = |name| {
        let mut holder = cluster.start_ctl(0, &["lock", "--ttl=4", name, "--", "sh", "-c", WORK]);
        let lines = holder.lines(3);
        let is_alone = format!("! kill -0 {} 2>/dev/null", lines[2]);
        let rival = cluster.start_ctl(0, &["lock", name, "--", "sh", "-c", &is_alone]);
        (holder, pid(&lines[1]), rival)
    };
    let (killed, _, first) = start("killed");
    killed.signal(Signal::KILL);
    let (stopped, _, second) = start("stopped");
    stopped.signal(Signal::STOP);
    let (unguarded, guard, third) = start("unguarded");
    kill_process(guard, Signal::KILL).expect("it runs");
    assert_eq!([first, second, third].map(|rival| rival.end().code), [0; 3]);
    stopped.signal(Signal::CONT);
    let ended = stopped.end();
    assert_eq!((ended.code, ended.err), (255, format!("{LOST}Error: signal: terminated\n")));
    assert_eq!(unguarded.end().code, 255);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_holder_ends_when_no_member_answers() {
    let cluster = Cluster::start("unanswered", 1);
    let mut holder = cluster.start_ctl(0, &["lock", "--ttl=3", "a", "--", "sh", "-c", WORK]);
    let mut idle = cluster.start_ctl(0, &["lock", "--ttl=3", "b"]);
    let worker = pid(&holder.lines(3)[2]);
    idle.line();
    cluster.members.process(0).expect("it runs").pause();
    assert_eq!([holder, idle].map(|holder| holder.end().code), [255, 1]);
    assert!(test_kill_process(worker).is_err());
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_holder_ends_when_its_lease_or_its_key_is_gone() {
    let cluster = Cluster::start("lost", 1);
    // The script ends with its parent, even if this test fails.
    let script = "exec 2>/dev/null; trap 'echo told; exit 0' TERM; echo $ETCD_LOCK_KEY; \
                  while kill -0 $PPID; do sleep 0.05; done";
    let command = ["lock", "a", "--", "sh", "-c", script];
    for (args, is_revoked, last, said) in [
        (&command[..], true, "told", LOST),
        (&command, false, "told", LOST),
        (&["lock", "b"], false, "", "Error: session expired\n"),
        (&["elect", "c", "me"], false, "me", "Error: elect: session expired\n"),
    ] {
        let mut holder = cluster.start_ctl(0, args);
        let key = holder.line();
        let lease = key.rsplit('/').next().expect("a key ends with its lease");
        let loss = if is_revoked { &["lease", "revoke", lease][..] } else { &["del", &key] };
        assert_eq!(cluster.ctl(loss, "").code, 0);
        assert_eq!(holder.line(), last);
        let ended = holder.end();
        assert_eq!((ended.code, ended.err.as_str()), (1, said), "{args:?}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn only_a_command_that_ends_by_itself_leaves_its_children() {
    let cluster = Cluster::start("children", 1);
    for (end, code, survives) in [("exit 3", 3, true), ("kill -KILL $$", 255, false)] {
        let script = format!("sleep 90 >/dev/null 2>&1 & echo $!; {end}");
        let ended = cluster.ctl(&["lock", "door", "--", "sh", "-c", &script], "");
        let was_alive = kill_process(pid(ended.text()), Signal::KILL).is_ok();
        assert_eq!((ended.code, was_alive), (code, survives), "{ended:?}");
    }
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_command_in_a_terminal_gets_its_input_and_ctrl_c() {
    if Command::new("script").arg("--version").output().is_err() {
        return holdfast_storage::test_aids::skipped("there is no program `script`");
    }
    let cluster = Cluster::start("terminal", 1);
    let line = format!(
        "exec '{}' ctl --endpoints {} lock door -- \
         sh -c 'trap \"exit 7\" INT; read word; echo got $word; read word'",
        env!("CARGO_BIN_EXE_holdfast"),
        cluster.endpoints_from(0),
    );
    let mut terminal = Running::of(&["script"], &["-qec", &line, "/dev/null"]);
    let mut keys = terminal.input.take().expect("it was asked for");
    keys.write_all(b"hello\n").expect("it runs");
    assert_eq!(terminal.lines(2), ["hello", "got hello"]);
    keys.write_all(b"\x03").expect("it runs");
    assert_eq!(terminal.end().code, 7);
}
