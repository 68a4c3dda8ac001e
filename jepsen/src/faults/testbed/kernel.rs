//! The system calls for namespaces, for TUN devices and for seccomp's user notifications.
//!
//! Each function changes only the calling thread. The threads and processes that this thread starts
//! later inherit the change.

#![expect(unsafe_code, reason = "the standard library lacks these calls; proofs below")]

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::PathBuf;

use libc::c_long;

use crate::harness::seccomp;

pub(super) fn enter_new_network() -> io::Result<()> {
    // SAFETY: the call takes no pointer, and this flag leaves the descriptors as they are.
    checked(unsafe { libc::unshare(libc::CLONE_NEWNET) }).map(drop)
}

pub(super) fn enter_new_mounts() -> io::Result<()> {
    // SAFETY: the call takes no pointer, and this flag leaves the descriptors as they are.
    checked(unsafe { libc::unshare(libc::CLONE_NEWNS) }).map(drop)
}

pub(super) fn enter_network(namespace: &OwnedFd) -> io::Result<()> {
    // SAFETY: the call takes no pointer, and the descriptor is open.
    checked(unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) }).map(drop)
}

/// Makes a TUN device, which lasts until the file is closed. Each read and write is one IP packet.
pub(super) fn new_tun(name: &CStr) -> io::Result<File> {
    let file = File::options().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: the structure has only numbers and a pointer, for which zeros are valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_name.iter_mut().zip(name.to_bytes()).for_each(|(to, byte)| *to = *byte as _);
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as i16;
    // SAFETY: the kernel reads and writes one `ifreq`.
    checked(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
    Ok(file)
}

/// Installs a seccomp filter that blocks these system calls until they are answered through the
/// returned descriptor.
pub(super) fn intercept(calls: &[c_long]) -> io::Result<OwnedFd> {
    let listener = seccomp::install(
        calls,
        libc::SECCOMP_RET_USER_NOTIF,
        libc::SECCOMP_FILTER_FLAG_NEW_LISTENER,
    )?;
    // SAFETY: with this flag, the result is a new descriptor that nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(listener as i32) })
}

/// A system call that waits for an answer.
pub(super) struct Call {
    pub id: u64,
    pub number: c_long,
    /// A path to the file whose descriptor is the first argument.
    pub file: PathBuf,
}

/// Takes a waiting call.
pub(super) fn receive(listener: &OwnedFd) -> io::Result<Call> {
    let data = libc::seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
    let mut call = libc::seccomp_notif { id: 0, pid: 0, flags: 0, data };
    let request = libc::SECCOMP_IOCTL_NOTIF_RECV;
    // SAFETY: the request has the size of `call` in it, and the kernel writes no more than that.
    checked(unsafe { libc::ioctl(listener.as_raw_fd(), request, &raw mut call) })?;
    let file = format!("/proc/{}/fd/{}", call.pid, call.data.args[0]).into();
    Ok(Call { id: call.id, number: call.data.nr.into(), file })
}

/// Lets a waiting call fail with an error number, or go on to the kernel. With the number 0,
/// the call succeeds without effect.
pub(super) fn answer(listener: &OwnedFd, id: u64, error: Option<i32>) -> io::Result<()> {
    let flags = if error.is_none() { libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32 } else { 0 };
    let mut answer = libc::seccomp_notif_resp { id, val: 0, error: -error.unwrap_or(0), flags };
    let request = libc::SECCOMP_IOCTL_NOTIF_SEND;
    // SAFETY: the request has the size of `answer` in it, and the kernel reads no more than that.
    checked(unsafe { libc::ioctl(listener.as_raw_fd(), request, &raw mut answer) }).map(drop)
}

fn checked(result: impl Into<i64>) -> io::Result<i64> {
    Some(result.into()).filter(|result| *result >= 0).ok_or_else(io::Error::last_os_error)
}
