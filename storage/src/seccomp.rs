//! Makes optional system calls only if a seccomp filter does not kill the process for them.
//!
//! A seccomp filter may kill a process for a call instead of refusing the call, as systemd's
//! `SystemCallFilter=` does. A process cannot read its filter. So a child process tries the calls,
//! if `/proc` shows a filter. Left out: calls that a member cannot do without.
//!
//! Laws:
//!  1. Without a filter there is no child. With one, the calls are tried once, and again only after
//!     a further filter was added.
//!  2. The child leaves no core dump, sends no SIGCHLD, runs no handler of the program, and keeps no
//!     file open. So a program that embeds a member does not notice it.
//!  3. If the child cannot be started or waited for, the calls are not made.
//!
//! Price: the kernel copies the page tables for the child, and writes an audit record if it kills
//! the child.
//!
//! Worked example: under `SystemCallFilter=~@resources` the child for `setpriority` is killed, and
//! the child for io_uring exits. All threads keep their priority, and the log uses io_uring.
#![expect(unsafe_code, reason = "the standard library cannot start such a child; proofs below")]

use std::ffi::{c_int, c_long, c_void};
use std::sync::{Mutex, PoisonError};
use std::{fs, io, mem, ptr};

/// The optional system calls that no seccomp filter kills the process for. The kernel may still
/// refuse them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survivable {
    /// `setpriority`
    pub priorities: bool,
    /// The three calls of io_uring.
    pub io_uring: bool,
}

/// Finds out which calls the current thread survives. The first use forks, so it is cheapest while
/// the process is small.
pub fn survivable() -> Survivable {
    static KNOWN: Mutex<Option<(Option<String>, Survivable)>> = Mutex::new(None);
    let filters = filters();
    if filters.as_deref().is_some_and(|lines| lines.is_empty() || lines.starts_with("Seccomp:\t0"))
    {
        return Survivable { priorities: true, io_uring: true };
    }
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    known.take_if(|(tried, _)| filters.is_some() && *tried != filters);
    let try_all =
        || Survivable { priorities: survives(try_priority), io_uring: survives(try_io_uring) };
    known.get_or_insert_with(|| (filters, try_all())).1
}

/// Gives the current thread this nice value. If the system forbids that, the priority stays.
///
/// The thread then gives way to every program on the machine. So no client may wait for its work.
pub fn lower_priority(nice: i32) {
    if survivable().priorities {
        let _ = rustix::process::setpriority_process(None, nice);
    }
}

/// The lines of `/proc` with the thread's seccomp mode and its number of filters. `None` without
/// `/proc`, or without a free descriptor.
fn filters() -> Option<String> {
    let status = fs::read("/proc/thread-self/status").ok()?;
    let status = String::from_utf8_lossy(&status);
    Some(status.lines().filter(|line| line.starts_with("Seccomp")).collect())
}

fn try_priority() {
    let _ = rustix::process::setpriority_process(None, 19);
}

fn try_io_uring() {
    const NONE: c_long = 0;
    for call in [libc::SYS_io_uring_setup, libc::SYS_io_uring_register, libc::SYS_io_uring_enter] {
        // SAFETY: all pointers are null, and -1 is no descriptor, so each call fails.
        unsafe { libc::syscall(call, -1 as c_long, NONE, NONE, NONE, NONE, NONE) };
    }
}

/// Whether a child process survives `calls`. They must not allocate or lock, because the child has
/// none of the other threads.
fn survives(mut calls: fn()) -> bool {
    let mut stack = vec![0_u128; 4096];
    let top = stack.as_mut_ptr_range().end.cast();
    // SAFETY: zeros are a valid signal set. Without `CLONE_VM` the child has its own copies of
    // `stack` and `calls`, and `top` is aligned to 16 bytes.
    let child = unsafe {
        let (mut all, mut before) = (mem::zeroed(), mem::zeroed());
        libc::sigfillset(&raw mut all);
        // The child inherits this mask. A seccomp filter still kills it, although SIGSYS is blocked.
        libc::pthread_sigmask(libc::SIG_SETMASK, &raw const all, &raw mut before);
        // The flags name no exit signal, so the child sends no SIGCHLD (law 2).
        let child = libc::clone(run_child, top, libc::CLONE_FILES, (&raw mut calls).cast());
        libc::pthread_sigmask(libc::SIG_SETMASK, &raw const before, ptr::null_mut());
        child
    };
    if child < 0 {
        return false;
    }
    let mut status = 0;
    // SAFETY: `status` outlives the call.
    while unsafe { libc::waitpid(child, &raw mut status, libc::__WALL) } < 0 {
        if io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
            return false;
        }
    }
    libc::WIFEXITED(status) && libc::WEXITSTATUS(status) == 0
}

/// Returns the child's exit code.
extern "C" fn run_child(calls: *mut c_void) -> c_int {
    use rustix::process::{DumpableBehavior, set_dumpable_behavior};
    if set_dumpable_behavior(DumpableBehavior::NotDumpable).is_err() {
        return 1;
    }
    // SAFETY: `survives` passes the address of a `fn()`.
    let calls = unsafe { *calls.cast::<fn()>() };
    calls();
    0
}
