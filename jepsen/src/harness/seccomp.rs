//! Runs code under a seccomp filter that kills its process for some system calls.
//!
//! Worked example: `under_filter(RESOURCES, || command.spawn())` starts a process as systemd does
//! with `SystemCallFilter=~@resources`.

#![expect(unsafe_code, reason = "the standard library lacks this call; proof below")]

use std::io;

use libc::{c_long, c_ulong, sock_filter};

/// The calls of systemd's group `@resources` that all 64-bit machines have.
pub const RESOURCES: &[c_long] = &[
    libc::SYS_ioprio_set,
    libc::SYS_mbind,
    libc::SYS_migrate_pages,
    libc::SYS_move_pages,
    libc::SYS_sched_setaffinity,
    libc::SYS_sched_setattr,
    libc::SYS_sched_setparam,
    libc::SYS_sched_setscheduler,
    libc::SYS_set_mempolicy,
    libc::SYS_setpriority,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_setrlimit,
];

pub const IO_URING: &[c_long] =
    &[libc::SYS_io_uring_setup, libc::SYS_io_uring_register, libc::SYS_io_uring_enter];

pub const SYNCS: &[c_long] = &[libc::SYS_fdatasync];

/// Runs `work` on a new thread under the filter. Threads and processes that it starts inherit the filter.
pub fn under_filter<T: Send>(fatal: &[c_long], work: impl FnOnce() -> T + Send) -> io::Result<T> {
    on_own_thread(|| install(fatal, libc::SECCOMP_RET_KILL_PROCESS, 0).map(|_| work()))
}

/// Runs `work` on a new thread, for work that changes its thread permanently.
pub(crate) fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let ended = std::thread::scope(|scope| scope.spawn(work).join());
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Installs a filter for the calling thread that answers these calls with `action`. Returns the
/// result of `seccomp(2)`, which depends on `flags`.
pub(crate) fn install(calls: &[c_long], action: u32, flags: c_ulong) -> io::Result<c_long> {
    let step = |code: u32, jf, k| sock_filter { code: code as u16, jt: 0, jf, k };
    let mut filter = vec![step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
    for call in calls {
        filter.push(step(libc::BPF_JMP | libc::BPF_JEQ, 1, *call as u32));
        filter.push(step(libc::BPF_RET, 0, action));
    }
    filter.push(step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW));
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let mode = libc::SECCOMP_SET_MODE_FILTER;
    // SAFETY: `program` and `filter` outlive the call, which copies them.
    let result = unsafe {
        match libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64) {
            0 => libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program),
            _ => -1,
        }
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
