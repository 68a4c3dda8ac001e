//! Makes the disk of a member slow or full, without root.
//!
//! A seccomp filter hands the member's syncs and positioned writes to a thread of this program. The
//! thread delays them, fails them, or lets them go on. Operations of io_uring bypass the filter, so
//! Holdfast runs with its thread pool in these rounds.
//!
//! Worked example: while the disk is full, `pwrite` and `fallocate` fail with ENOSPC, as on a thin
//! volume. `write` goes on, because sockets use it, too.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use libc::c_long;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::kernel;

const SYNCS: [c_long; 2] = [libc::SYS_fsync, libc::SYS_fdatasync];
const WRITES: [c_long; 3] = [libc::SYS_pwrite64, libc::SYS_pwritev, libc::SYS_fallocate];

#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Condition {
    #[default]
    Healthy,
    /// Each sync takes this much longer.
    Slow(Duration),
    Full,
    /// Each sync of a folder succeeds without effect. This is a control of the power test.
    SkipsFolderSyncs,
}

/// The disk of one member. It stays slow or full when the member restarts.
#[derive(Clone, Default)]
pub(crate) struct Disk(Arc<Mutex<Condition>>);

impl Disk {
    pub(crate) fn set(&self, condition: Condition) {
        *self.condition() = condition;
    }

    /// Starts a thread that answers the system calls which a seccomp filter intercepts. The thread
    /// ends with the last filtered process.
    pub(crate) fn serve(&self, listener: OwnedFd) {
        let disk = self.clone();
        std::thread::spawn(move || disk.answer_calls(&listener));
    }

    fn answer_calls(&self, listener: &OwnedFd) {
        let mut delayed = BTreeSet::<(Instant, u64)>::new();
        loop {
            let wait = delayed.first().map(|(due, _)| due.duration_since(Instant::now()));
            let wait = wait.and_then(|wait| Timespec::try_from(wait).ok());
            let mut polled = [PollFd::new(listener, PollFlags::IN)];
            let events = poll(&mut polled, wait.as_ref()).map(|_| polled[0].revents());
            let events = events.unwrap_or(PollFlags::empty());
            if events.contains(PollFlags::HUP) {
                return;
            }
            // Ignores errors. They occur if a signal has interrupted the system call, and the
            // calling thread then repeats that call or has ended.
            if events.contains(PollFlags::IN)
                && let Ok(kernel::Call { id, number: call, file }) = kernel::receive(listener)
            {
                let condition = *self.condition();
                match condition {
                    Condition::Slow(delay) if SYNCS.contains(&call) => {
                        delayed.insert((Instant::now() + delay, id));
                    }
                    Condition::Full if WRITES.contains(&call) => {
                        drop(kernel::answer(listener, id, Some(libc::ENOSPC)));
                    }
                    Condition::SkipsFolderSyncs if SYNCS.contains(&call) && file.is_dir() => {
                        drop(kernel::answer(listener, id, Some(0)));
                    }
                    _ => drop(kernel::answer(listener, id, None)),
                }
            }
            let later = delayed.split_off(&(Instant::now(), 0));
            for (_, id) in std::mem::replace(&mut delayed, later) {
                drop(kernel::answer(listener, id, None));
            }
        }
    }

    fn condition(&self) -> MutexGuard<'_, Condition> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Installs the filter for the calling thread and for the processes that it starts.
pub(crate) fn install_filter() -> io::Result<OwnedFd> {
    kernel::intercept(&[&SYNCS[..], &WRITES[..]].concat())
}

/// Checks that this machine allows the filter.
pub(in crate::faults) fn probe() -> Result<(), String> {
    let installed = super::on_own_thread(install_filter);
    installed
        .map(drop)
        .map_err(|cause| format!("seccomp refuses a filter with a listener: {cause}"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_full_disk_refuses_writes_until_it_is_healthy() {
        if let Err(reason) = probe() {
            return println!("skipped: {reason}");
        }
        let (disk, (sender, listeners)) = (Disk::default(), mpsc::channel());
        let own = disk.clone();
        let member = std::thread::spawn(move || {
            let file = tempfile::tempfile().expect("a file");
            sender.send(install_filter().expect("it was probed")).expect("the test waits");
            [Condition::Full, Condition::Slow(Duration::from_millis(1)), Condition::Healthy].map(
                |condition| {
                    own.set(condition);
                    let written = file.write_all_at(b"a", 0).and_then(|()| file.sync_data());
                    written.map_err(|error| error.kind())
                },
            )
        });
        disk.serve(listeners.recv().expect("the thread sends it"));
        let results = member.join().expect("it does not panic");
        assert_eq!(results, [Err(io::ErrorKind::StorageFull), Ok(()), Ok(())]);
    }
}
