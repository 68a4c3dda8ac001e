//! The command of `holdfast test-cluster`: its end, its signals, its pauses and its crashes.
//!
//! The command stays in the process group of its caller, so that it can use the terminal. A pause
//! therefore finds the command's descendants in `/proc`.
//!
//! A pause uses SIGSTOP, which has two drawbacks. The command stays stopped if this process gets
//! SIGKILL during a pause. And Linux sends SIGHUP to a paused group whose launching script ends, so
//! start such a run with `nohup`.

use std::cell::RefCell;
use std::fs::{self, File};
use std::future::poll_fn;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::task::Poll;
use std::time::Duration;

use holdfast_core::store::Fault;
use rustix::process::{Pid, Signal, getpgrp, kill_process};
use tokio::signal::unix::{self, SignalKind};

const CHECK_EVERY: Duration = Duration::from_millis(10);

/// The number of generations of processes that a pause stops, beginning with the command.
const GENERATIONS_MAX: usize = 32;

pub(super) struct Child {
    command: RefCell<Command>,
    process: RefCell<std::process::Child>,
}

/// Stopped processes, parents first. They continue when this value is dropped.
pub(super) struct Paused(Vec<Pid>);

/// The signals that end a run.
pub(super) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    pub has_arrived: bool,
}

impl Child {
    pub(super) fn start(mut command: Command) -> io::Result<Child> {
        Ok(Child { process: RefCell::new(command.spawn()?), command: RefCell::new(command) })
    }

    /// Kills the command and its descendants, and starts it again. A command that has already ended
    /// is not restarted.
    pub(super) fn crash(&self) -> Result<(), Fault> {
        // The processes are stopped first, so that none starts a child that escapes the kill.
        let stopped = std::mem::take(&mut self.pause().0);
        if stopped.is_empty() && self.pid().is_some() {
            return Err(Fault::new(
                "cannot kill the command",
                "the process",
                "it takes no signals",
            ));
        }
        send(stopped.into_iter().rev(), Signal::KILL);
        let program = format!("{:?}", self.command.borrow().get_program());
        let failed = |error| Fault::system("cannot start the command again", &program, error);
        let process = &mut *self.process.borrow_mut();
        if process.wait().map_err(failed)?.signal() == Some(Signal::KILL.as_raw()) {
            *process = self.command.borrow_mut().spawn().map_err(failed)?;
        }
        Ok(())
    }

    pub(super) async fn ended(&self) -> Result<ExitStatus, Fault> {
        let failed = |error| Fault::system("cannot wait for the command", "the process", error);
        loop {
            if let Some(status) = self.process.borrow_mut().try_wait().map_err(failed)? {
                return Ok(status);
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// `None` after the command has ended, because its pid may be reused.
    fn pid(&self) -> Option<Pid> {
        let process = &mut *self.process.borrow_mut();
        matches!(process.try_wait(), Ok(None)).then(|| Pid::from_child(process))
    }

    /// Sends the signal to the command, unless the terminal has done so. Many programs abort their
    /// cleanup at a second ctrl-c.
    pub(super) fn pass_on(&self, signal: Signal) {
        let foreground =
            File::open("/dev/tty").ok().and_then(|it| rustix::termios::tcgetpgrp(it).ok());
        if ![Signal::INT, Signal::QUIT].contains(&signal) || foreground != Some(getpgrp()) {
            send(self.pid(), signal);
        }
    }

    /// Stops the command and its descendants. Parents stop first and continue last, so no parent
    /// sees a stopped child, or frees a child's pid.
    pub(super) fn pause(&self) -> Paused {
        let (mut paused, mut generation) = (Paused(Vec::new()), Vec::from_iter(self.pid()));
        for _ in 0..GENERATIONS_MAX {
            generation.retain(|pid| kill_process(*pid, Signal::STOP).is_ok());
            if generation.is_empty() {
                break;
            }
            paused.0.extend(&generation);
            generation = running_children(&generation);
        }
        paused
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        send(self.0.drain(..).rev(), Signal::CONT);
    }
}

fn send(processes: impl IntoIterator<Item = Pid>, signal: Signal) {
    // A process may have ended meanwhile.
    processes.into_iter().for_each(|pid| _ = kill_process(pid, signal));
}

/// The children of `parents`, except those already stopped, which the pause must not resume.
fn running_children(parents: &[Pid]) -> Vec<Pid> {
    let pid = |text: &str| Pid::from_raw(text.parse().ok()?);
    let child = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let (own, parent) = (pid(&name)?, pid(&status_field(&name, "PPid:")?)?);
        (parents.contains(&parent) && !status_field(&name, "State:")?.starts_with('T'))
            .then_some(own)
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child).collect()
}

fn status_field(process: &str, name: &str) -> Option<String> {
    let status = fs::read(format!("/proc/{process}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    status.lines().find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()))
}

impl Signals {
    const ALL: [Signal; 4] = [Signal::INT, Signal::QUIT, Signal::TERM, Signal::HUP];

    pub(super) fn listen() -> Result<Signals, Fault> {
        let ignored =
            status_field("self", "SigIgn:").and_then(|it| u64::from_str_radix(&it, 16).ok());
        // The lowest bit stands for SIGHUP.
        let is_under_nohup = ignored.is_some_and(|bits| bits & 1 == 1);
        let wanted =
            Signals::ALL.into_iter().filter(|signal| *signal != Signal::HUP || !is_under_nohup);
        let streams = wanted.map(|it| Ok((it, unix::signal(SignalKind::from_raw(it.as_raw()))?)));
        let streams: std::io::Result<_> = streams.collect();
        streams
            .map(|streams| Signals { streams, has_arrived: false })
            .map_err(|error| Fault::system("cannot listen for signals", "the process", error))
    }

    pub(super) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut streams = self.streams.iter_mut();
            let arrived = streams
                .find_map(|(it, stream)| stream.poll_recv(context).is_ready().then_some(*it));
            self.has_arrived |= arrived.is_some();
            arrived.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
