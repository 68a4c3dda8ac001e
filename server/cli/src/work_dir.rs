//! A private directory for a command's copies of the data.
//!
//! Law: the directory is removed at the command's end, at Ctrl-C, at SIGTERM, and when the terminal
//! closes. The copies may have gigabytes, and they are not encrypted.

use std::fs::{self, Permissions};
use std::io::{IsTerminal, stderr, stdout};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_core::store::Cause;
use holdfast_host::start::supervisor;
use tempfile::{Builder, TempDir};
use tokio::signal::unix::{SignalKind, signal};

pub(crate) struct WorkDir(TempDir);

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

impl WorkDir {
    /// Makes the directory in `parent`, or else among the temporary files.
    pub(crate) fn new(parent: Option<&Path>) -> Result<WorkDir, Cause> {
        let parent = parent.map_or_else(std::env::temp_dir, Into::into);
        let private = Permissions::from_mode(0o700);
        let made = Builder::new().prefix("holdfast-").permissions(private).tempdir_in(&parent);
        let folder = made.map_err(|error| {
            let advice = format!("cannot use {}; choose another --work-dir", parent.display());
            Cause::system(&advice, error)
        })?;
        let path = folder.path().to_owned();
        // An error is ignored: without this thread, the folder is left behind only after an interrupt.
        drop(std::thread::Builder::new().spawn(move || remove_when_interrupted(&path)));
        Ok(WorkDir(folder))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        // The command may have failed because its files are being removed. It must not report that.
        // The other thread ends the process.
        while IS_INTERRUPTED.load(Ordering::Acquire) {
            std::thread::park();
        }
    }
}

fn remove_when_interrupted(folder: &Path) {
    let Ok(number) = supervisor::run(async |mut signals| {
        // A handler would end a command under `nohup`, too. But that writes to no terminal.
        let (hangup, has_terminal) =
            (SignalKind::hangup(), stdout().is_terminal() || stderr().is_terminal());
        let Some(Ok(mut hangups)) = has_terminal.then(|| signal(hangup)) else {
            return Ok(signals.next().await);
        };
        tokio::select! {
            number = signals.next() => Ok(number),
            _ = hangups.recv() => Ok(hangup.as_raw_value()),
        }
    }) else {
        return;
    };
    // A command that goes on without its directory handles the signals itself.
    if !folder.exists() {
        return;
    }
    IS_INTERRUPTED.store(true, Ordering::Release);
    // The other thread may add a file meanwhile, so one attempt may not be enough.
    let is_removed = || fs::remove_dir_all(folder).is_ok() || !folder.exists();
    let _ = (0..100).any(|_| is_removed());
    std::process::exit(128 + number)
}
