//! A private directory for a command's copies of the data.
//!
//! Law: the directory is removed at the command's end, at Ctrl-C, at SIGTERM, and when the terminal
//! closes. After SIGKILL or a power cut, the next command with the same parent directory removes it.
//! The copies may have gigabytes, and they are not encrypted.

use std::fs::{self, File, Permissions};
use std::io::{IsTerminal, stderr, stdout};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_core::store::Cause;
use holdfast_host::start::supervisor;
use holdfast_storage::disk::rename_file;
use tempfile::{Builder, TempDir};
use tokio::signal::unix::{SignalKind, signal};

pub(crate) struct WorkDir {
    folder: TempDir,
    /// The file [`MARK`] is locked while its command lives.
    _lock: Option<File>,
}

const PREFIX: &str = "holdfast-work-";
/// This file gets its name when it is locked. Only a directory with it is ever removed as abandoned.
const MARK: &str = "removed-when-unlocked";

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

impl WorkDir {
    /// Makes the directory in `parent`, or else among the temporary files.
    pub(crate) fn new(parent: Option<&Path>) -> Result<WorkDir, Cause> {
        let parent = parent.map_or_else(std::env::temp_dir, Into::into);
        remove_abandoned(&parent);
        let private = Permissions::from_mode(0o700);
        let made = Builder::new().prefix(PREFIX).permissions(private).tempdir_in(&parent);
        let folder = made.map_err(|error| {
            let advice = format!("cannot use {}; choose another --work-dir", parent.display());
            Cause::system(&advice, error)
        })?;
        let path = folder.path().to_owned();
        let new = path.join("lock");
        let lock = File::create(&new).ok().filter(|file| file.try_lock().is_ok());
        let _lock = lock.filter(|_| rename_file(&new, &path.join(MARK)).is_ok());
        // An error is ignored: without this thread, the folder is left behind only after an interrupt.
        drop(std::thread::Builder::new().spawn(move || remove_when_interrupted(&path)));
        Ok(WorkDir { folder, _lock })
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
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

/// Removes this user's directories whose commands have died. Errors are ignored, because the present
/// command does not need that.
fn remove_abandoned(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_own =
            |it: fs::Metadata| it.is_dir() && it.uid() == rustix::process::geteuid().as_raw();
        if entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes())
            && entry.metadata().is_ok_and(is_own)
            && let Ok(mark) = File::options().write(true).open(entry.path().join(MARK))
            && mark.try_lock().is_ok()
        {
            drop(fs::remove_dir_all(entry.path()));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_directory_of_a_dead_command_is_removed() {
        let parent = TempDir::new().expect("a temporary folder");
        let [dead, unmarked, foreign] =
            ["holdfast-work-a", "holdfast-work-b", "other"].map(|name| parent.path().join(name));
        for folder in [&dead, &unmarked, &foreign] {
            fs::create_dir(folder).expect("it is new");
        }
        for folder in [&dead, &foreign] {
            File::create(folder.join(MARK)).expect("it is new");
        }
        let living = WorkDir::new(Some(parent.path())).expect("it is made");
        let _next = WorkDir::new(Some(parent.path())).expect("it is made");
        let exist = [&dead, &unmarked, &foreign, living.path()].map(Path::exists);
        assert_eq!(exist, [false, true, true, true]);
    }
}
