//! Runs code under a seccomp filter that kills its process for some system calls.
//!
//! Worked example: `under_filter(RESOURCES, || command.spawn())` starts a process as systemd does
//! with `SystemCallFilter=~@resources`.

#![expect(unsafe_code, reason = "the standard library lacks this call; proof below")]

use std::io;

use libc::{c_long, sock_filter};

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
    let run = || install(fatal).map(|()| work());
    let joined = std::thread::scope(|scope| scope.spawn(run).join());
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn install(fatal: &[c_long]) -> io::Result<()> {
    let step = |code: u32, jf, k| sock_filter { code: code as u16, jt: 0, jf, k };
    let mut filter = vec![step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
    for call in fatal {
        filter.push(step(libc::BPF_JMP | libc::BPF_JEQ, 1, *call as u32));
        filter.push(step(libc::BPF_RET, 0, libc::SECCOMP_RET_KILL_PROCESS));
    }
    filter.push(step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW));
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let mode = u64::from(libc::SECCOMP_MODE_FILTER);
    // SAFETY: `program` and `filter` outlive the call, which copies them.
    let has_failed = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1_u64, 0_u64, 0_u64, 0_u64) < 0
            || libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) < 0
    };
    if has_failed { Err(io::Error::last_os_error()) } else { Ok(()) }
}
