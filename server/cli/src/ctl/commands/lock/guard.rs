//! The guard: a process between `ctl lock` and its command, which ends the command in time.
//!
//! `ctl` cannot do that itself, because it may be killed or stopped. It tells the guard a deadline
//! after each renewal, over a socket. Laws:
//!  1. At the deadline, or when `ctl` closes the socket, the command and its descendants get SIGTERM.
//!     SIGKILL follows halfway between the deadline and the earliest end of the lease, or sooner.
//!  2. A command that exits leaves its descendants alone. One that dies by a signal takes them with
//!     it, because they may be doing its work.
//!  3. The command has the process group and the files of `ctl`, so terminals and pipelines work as
//!     without a lock. The guard leaves that group, so ctrl-z does not stop it.
//!  4. If the guard dies, `ctl` ends the command.
//!
//! ```text
//! ctl → guard   its standard input, the grace, the words, a deadline, a deadline, …
//! guard → ctl   whether the lock is lost; later the exit code, and the text of the error
//! ```
//!
//! Worked example: the TTL is 10 s, and `ctl` is stopped just after it has sent a renewal. The command
//! gets SIGTERM 9 s later, and SIGKILL after 9.5 s.

use std::io::{self, IoSlice, IoSliceMut, stdin};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream as BlockingStream;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use holdfast_client::exit::Exit;
use holdfast_client::keeper::Keeper;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::family::Family;
use crate::ctl::{complain, exec};

/// The only argument of the guard. Its command line names neither `ctl` nor the command, so a `pkill`
/// for one of them spares it.
pub(crate) const ARGUMENT: &str = "lock-guard";

/// How often the guard reads the clock. Timers stand still while the machine is suspended.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The guard, as `ctl` sees it.
pub(super) struct Guard {
    family: Family,
    socket: UnixStream,
    grace: Duration,
    has_reported: bool,
}

impl Guard {
    pub(super) async fn start(
        words: &[Vec<u8>],
        variables: &[(&str, Vec<u8>)],
        keeper: &Keeper,
    ) -> io::Result<Guard> {
        let (socket, theirs) = BlockingStream::pair()?;
        let program = ["/proc/self/exe".into(), ARGUMENT.into()];
        let family =
            Family::start(exec::command(&program, variables).stdin(OwnedFd::from(theirs)))?;
        send_input(&socket)?;
        let (mut socket, grace, words) = (unblocked(socket)?, keeper.notice() / 2, words.join(&0));
        socket.write_u64(grace.as_nanos() as u64).await?;
        socket.write_u64(words.len() as u64).await?;
        socket.write_all(&words).await?;
        socket.write_u64(deadline(keeper)).await?;
        Ok(Guard { family, socket, grace, has_reported: false })
    }

    /// Tells the guard of a renewal. If that fails, the earlier deadline stays.
    pub(super) fn extend(&self, keeper: &Keeper) {
        _ = self.socket.try_write(&deadline(keeper).to_be_bytes());
    }

    /// Waits until the command ends. Returns whether the deadline is the cause.
    pub(super) async fn ending(&mut self) -> bool {
        let is_late = self.socket.read_u8().await;
        self.has_reported = true;
        is_late.is_ok_and(|is_late| is_late == 1)
    }

    pub(super) async fn stop(&mut self) {
        _ = self.socket.shutdown().await;
        self.family.wake();
    }

    /// Waits until the guard has ended, and returns the result of the command.
    pub(super) async fn outcome(mut self) -> Result<(), Exit> {
        if !self.has_reported {
            self.ending().await;
        }
        let mut report = Vec::new();
        // A guard that has left a deadline unread resets the socket, but only after its report.
        _ = self.socket.read_to_end(&mut report).await;
        _ = self.family.wait();
        match &report[..] {
            [0] => Ok(()),
            [code, text @ ..] => Err(Exit::new(i32::from(*code), String::from_utf8_lossy(text))),
            [] => {
                self.family.end(self.grace);
                Err(Exit::new(Exit::KILLED, "the command was ended, because its guard has died"))
            }
        }
    }
}

/// Runs the guard's process.
pub fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let Err(cause) = runtime.and_then(|runtime| runtime.block_on(serve())) else {
        return ExitCode::SUCCESS;
    };
    complain(&format!("Error: {ARGUMENT} works only as a child of 'ctl lock': {cause}\n"));
    ExitCode::FAILURE
}

async fn serve() -> io::Result<()> {
    // The handlers stay. They keep these signals from ending the guard, and the command does not
    // inherit them.
    drop((signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?));
    let children = signal(SignalKind::child())?;
    let socket = BlockingStream::from(stdin().as_fd().try_clone_to_owned()?);
    let input = receive_input(&socket)?;
    let mut socket = unblocked(socket)?;
    let grace = Duration::from_nanos(socket.read_u64().await?);
    let mut words = vec![0; socket.read_u64().await? as usize];
    socket.read_exact(&mut words).await?;
    let words: Vec<_> = words.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect();
    let deadline = Duration::from_nanos(socket.read_u64().await?);
    let mut watch = Watch { socket, children, deadline, grace };
    let report = match watch.run(&words, input).await {
        Ok(()) => vec![0],
        Err(exit) => [&[exit.code as u8], exit.sentence().as_bytes()].concat(),
    };
    // A write fails if `ctl` has died.
    _ = watch.socket.write_all(&report).await;
    Ok(())
}

/// The state of the guard's process.
struct Watch {
    socket: UnixStream,
    children: Signal,
    /// By the clock of [`now`].
    deadline: Duration,
    grace: Duration,
}

impl Watch {
    async fn run(&mut self, words: &[Vec<u8>], input: OwnedFd) -> Result<(), Exit> {
        let is_late = now() >= self.deadline;
        let started = match is_late {
            true => Err("the command was not started".to_owned()),
            false => Family::start(exec::command(words, &[]).stdin(input))
                .map_err(|cause| exec::not_started(&words[0], &cause)),
        };
        let mut family = match started {
            Ok(family) => family,
            Err(text) => {
                _ = self.socket.write_u8(is_late.into()).await;
                return Err(Exit::error(text));
            }
        };
        // This fails only for the leader of a process group.
        _ = rustix::process::setsid();
        let status = self.while_held(&mut family).await;
        _ = self.socket.write_u8(status.is_none().into()).await;
        if status.is_none_or(|status| status.code().is_none()) {
            family.end(self.grace.saturating_sub(now().saturating_sub(self.deadline)));
        }
        let status = family.wait().map_err(Exit::error)?;
        let failure = |how| Err(Exit::new(status.code().unwrap_or(Exit::KILLED), how));
        exec::failure(status).map_or(Ok(()), failure)
    }

    /// Waits for the command. Returns `None` if the lock is lost first.
    async fn while_held(&mut self, family: &mut Family) -> Option<ExitStatus> {
        loop {
            let left = self.deadline.saturating_sub(now());
            tokio::select! {
                biased;
                _ = self.children.recv() => {}
                // A deadline is written in one piece, so a dropped read loses no bytes.
                deadline = self.socket.read_u64() => {
                    self.deadline = Duration::from_nanos(deadline.ok()?);
                }
                () = sleep(left.min(CHECK_EVERY)) => {}
            }
            let status = family.status();
            if status.is_some() || now() >= self.deadline {
                return status;
            }
        }
    }
}

/// A clock that both processes share. It goes on while the machine is suspended, as the lease does.
fn now() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}

/// The keeper's deadline in nanoseconds of [`now`]. That clock is read first, so a pause between the
/// two readings can only make the deadline earlier.
fn deadline(keeper: &Keeper) -> u64 {
    let (now, own, until) = (now(), Instant::now(), keeper.held_until());
    // An `Instant` difference is never negative, so one of the two is zero.
    (now + (until - own)).saturating_sub(own - until).as_nanos() as u64
}

fn unblocked(socket: BlockingStream) -> io::Result<UnixStream> {
    socket.set_nonblocking(true)?;
    UnixStream::from_std(socket)
}

/// The socket is the guard's standard input, so the command's own must travel through it.
fn send_input(socket: &BlockingStream) -> io::Result<()> {
    let input = stdin();
    let files = [input.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&files));
    sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

fn receive_input(socket: &BlockingStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let input = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    input.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
