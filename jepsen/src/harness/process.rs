//! One running program: its start, its signals and its end.
//!
//! The output of the program is appended to a log file at once. Dropping a [`Process`] kills the
//! program.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};

use super::{Layout, retry};

pub struct Process {
    child: Child,
    pid: Pid,
    /// Whether the exit status was collected. After that, the kernel may reuse the process id.
    is_reaped: bool,
}

impl Process {
    /// Starts a command, and appends its output to a file.
    pub fn spawn(command: &mut Command, log: &Path) -> io::Result<Process> {
        let log = File::options().create(true).append(true).open(log)?;
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let pid = Pid::from_child(&child);
        running().change(|pids| pids.insert(pid.as_raw_nonzero().get()));
        Ok(Process { child, pid, is_reaped: false })
    }

    /// Starts a command as a member: in the directory of its layout, and with its log file.
    pub fn start_as(layout: &Layout, at: usize, command: &mut Command) -> io::Result<Process> {
        Process::spawn(command.current_dir(&layout.dir), &layout.log(at))
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process like `kill -9`, and waits until it has ended.
    pub fn kill(self) {
        drop(self);
    }

    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        if self.is_reaped {
            return Err(Errno::SRCH.into());
        }
        Ok(kill_process(self.pid, signal)?)
    }

    /// Kills the process unless it has ended, and does not wait.
    pub fn signal_kill(&self) {
        drop(self.signal(Signal::KILL));
    }

    /// Asks the process to end, unless it has ended.
    pub fn terminate(&self) {
        drop(self.signal(Signal::TERM));
    }

    /// Stops the process until [`Process::resume`], unless it has ended.
    pub fn pause(&self) {
        drop(self.signal(Signal::STOP));
    }

    /// Continues a stopped process, unless it has ended.
    pub fn resume(&self) {
        drop(self.signal(Signal::CONT));
    }

    pub fn ended(&mut self) -> Option<ExitStatus> {
        // This fails only if other code has reaped the child, and no other code does.
        let status = self.child.try_wait().ok()??;
        self.note_reaped();
        Some(status)
    }

    /// Waits at most `patience` for the end of the process.
    pub fn wait(&mut self, patience: Duration) -> Option<ExitStatus> {
        retry(patience, Duration::from_millis(5), || self.ended().ok_or(())).ok()
    }

    fn note_reaped(&mut self) {
        if !std::mem::replace(&mut self.is_reaped, true) {
            running().change(|pids| pids.remove(&self.pid.as_raw_nonzero().get()));
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls fail only if the child has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
        self.note_reaped();
    }
}

/// Kills all programs that the harness has started. A panic hook calls this, because an abort runs
/// no destructors.
pub fn kill_all() {
    for pid in running().change(std::mem::take) {
        if let Some(pid) = Pid::from_raw(pid) {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

/// Starts a shell that kills the harness's programs when this process ends, even by SIGKILL.
///
/// The kernel's parent-death signal cannot do that. It is sent when the parent *thread* ends, and
/// members with a namespace or a seccomp filter are started by short-lived threads.
pub fn kill_all_at_exit() -> io::Result<()> {
    // Each input line has the ids of all running programs. The input ends when this process does.
    let script = "trap '' HUP INT TERM; while read -r line; do all=$line; done; kill -KILL $all";
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    running().killer = shell.spawn()?.stdin;
    Ok(())
}

/// The child processes that have not been reaped yet.
struct Running {
    pids: BTreeSet<i32>,
    /// The standard input of the shell that [`kill_all_at_exit`] has started.
    killer: Option<ChildStdin>,
}

impl Running {
    fn change<T>(&mut self, change: impl FnOnce(&mut BTreeSet<i32>) -> T) -> T {
        let result = change(&mut self.pids);
        if let Some(killer) = &mut self.killer {
            let line = Vec::from_iter(self.pids.iter().map(i32::to_string)).join(" ") + "\n";
            // The write fails only if somebody has killed the shell.
            let _ = killer.write_all(line.as_bytes());
        }
        result
    }
}

fn running() -> std::sync::MutexGuard<'static, Running> {
    static RUNNING: Mutex<Running> = Mutex::new(Running { pids: BTreeSet::new(), killer: None });
    RUNNING.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
