//! A child process with all its descendants, which can be ended together.
//!
//! A process group would not do. The child would leave the group that owns the terminal, and programs
//! such as `timeout` and `su` move their own children out of the group. So this process adopts
//! orphans, and finds its descendants in `/proc`. It can only name those that it may not signal.
//!
//! Worked example: `sh -c 'work &'` has exited, and `work` has become a child of this process. `end`
//! sends it SIGTERM, and SIGKILL when the grace is over.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, kill_process, set_child_subreaper,
    test_kill_process, wait, waitid,
};

use crate::ctl::complain;

const CHECK_EVERY: Duration = Duration::from_millis(10);

pub(super) struct Family {
    child: Pid,
    status: Option<ExitStatus>,
    /// Descendants from before the child's start, such as the `tee` of `exec ctl … > >(tee log)`.
    strangers: Vec<Pid>,
}

impl Family {
    pub(super) fn start(command: &mut Command) -> io::Result<Family> {
        // The `/proc` of another pid namespace would name the wrong processes.
        let own = std::process::id().to_string();
        if !fs::read_link("/proc/self").is_ok_and(|link| link == Path::new(&own)) {
            return Err(io::Error::other("/proc does not show this process: mount it"));
        }
        set_child_subreaper(Some(getpid()))?;
        let has_children = wait(WaitOptions::NOHANG).is_ok();
        let strangers = if has_children { descendants(&[]) } else { Vec::new() };
        Ok(Family { child: Pid::from_child(&command.spawn()?), status: None, strangers })
    }

    /// The child's status, if it has ended. Also reaps the orphans that have ended.
    pub(super) fn status(&mut self) -> Option<ExitStatus> {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            if pid == self.child {
                self.status.get_or_insert(ExitStatus::from_raw(status.as_raw()));
            }
        }
        self.status
    }

    /// Blocks until the child has ended. Fails if this process ignores SIGCHLD.
    pub(super) fn wait(&mut self) -> io::Result<ExitStatus> {
        loop {
            match self.status() {
                Some(status) => return Ok(status),
                None => {
                    waitid(WaitId::Pid(self.child), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)?
                }
            };
        }
    }

    /// Continues the child, in case somebody has stopped it.
    pub(super) fn wake(&mut self) {
        if self.status().is_none() {
            _ = kill_process(self.child, Signal::CONT);
        }
    }

    /// Sends SIGTERM to all processes, and SIGKILL after `grace`. Blocks until they have ended.
    pub(super) fn end(&mut self, grace: Duration) {
        let (kill_at, mut first) = (Instant::now() + grace, Some(Signal::TERM));
        loop {
            self.status();
            let all = descendants(&self.strangers);
            let mut left = all.clone();
            let signal = if Instant::now() < kill_at { first.take() } else { Some(Signal::KILL) };
            left.retain(|pid| match signal {
                Some(signal) => kill_process(*pid, signal).is_ok(),
                None => test_kill_process(*pid).is_ok(),
            });
            if left.is_empty() {
                for pid in all.into_iter().filter(|pid| test_kill_process(*pid) == Err(Errno::PERM))
                {
                    let pid = pid.as_raw_nonzero();
                    complain(&format!(
                        "Error: process {pid} of another user goes on without the lock: end it\n"
                    ));
                }
                return;
            }
            thread::sleep(CHECK_EVERY);
        }
    }
}

/// The descendants of this process, without the `strangers` and theirs. Parents come first, so that a
/// shell gets its signal before it can go on to its next command.
fn descendants(strangers: &[Pid]) -> Vec<Pid> {
    let pid = |text: &str| Pid::from_raw(text.parse().ok()?);
    let with_parent = |entry: fs::DirEntry| {
        let own = pid(entry.file_name().to_str()?).filter(|own| !strangers.contains(own))?;
        let stat = fs::read(entry.path().join("stat")).ok()?;
        // The state and the parent follow the program's name, which may contain any byte.
        Some((own, pid(String::from_utf8_lossy(&stat).rsplit(") ").next()?.split(' ').nth(1)?)?))
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut others: Vec<_> = entries.filter_map(with_parent).collect();
    let (mut found, mut next) = (vec![getpid()], 0);
    while let Some(&parent) = found.get(next) {
        found.extend(others.extract_if(.., |(_, of)| *of == parent).map(|(own, _)| own));
        next += 1;
    }
    found.split_off(1)
}
