//! The command `pod upload`, by which `kubectl exec` brings a snapshot into a pod without a shell.
//!
//! Law: the file gets its name only if it is complete, and has the right checksum.
//!
//! Worked example: the connection breaks after half of a snapshot. The command fails, and
//! `pod restore` goes on waiting.

use std::fs::{self, File};
use std::io::{self, IsTerminal, Read, Seek};
use std::path::PathBuf;
use std::time::Duration;

use sha2::{Digest, Sha256};

use crate::ctl::complain;
use crate::etcdutl::Failure;

const HASH_BYTES: u64 = 32;
const PAUSE: Duration = Duration::from_millis(250);
const FILE: &str = "snapshot.db";

/// The folder for the upload. It exists while a restore needs it, and is removed when this is dropped.
pub(super) struct Inbox(PathBuf);

impl Inbox {
    pub(super) fn open() -> io::Result<Inbox> {
        fs::create_dir_all(folder()).map(|()| Inbox(folder()))
    }

    /// Blocks until the snapshot is there.
    pub(super) fn receive(&self, pod: &str) -> PathBuf {
        complain(&format!(
            "waiting for a snapshot: kubectl exec -i {pod} -c restore -- etcdutl pod upload <FILE\n"
        ));
        let file = self.0.join(FILE);
        while !file.exists() {
            std::thread::sleep(PAUSE);
        }
        // Waits a little, or this container's exit would kill the upload before it reports success.
        std::thread::sleep(8 * PAUSE);
        file
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

fn folder() -> PathBuf {
    std::env::temp_dir().join("holdfast-upload")
}

pub(super) fn run() -> Result<String, Failure> {
    let folder = folder();
    if !folder.exists() || folder.join(FILE).exists() {
        return Err(
            "no restore waits for a snapshot here: read the log of the container `restore`"
                .to_owned()
                .into(),
        );
    }
    let failed = |error| format!("cannot store the snapshot in {}: {error}", folder.display());
    let mut part = tempfile::NamedTempFile::new_in(&folder).map_err(failed)?;
    let bytes = match io::stdin().is_terminal() {
        true => 0,
        false => io::copy(&mut io::stdin(), &mut part).map_err(failed)?,
    };
    if bytes <= HASH_BYTES || !ends_with_hash(part.as_file(), bytes).map_err(failed)? {
        return Err(format!(
            "the {bytes} bytes of the standard input are no complete snapshot: send a file of \
             `etcdctl snapshot save`, and give kubectl exec the flag -i without -t"
        )
        .into());
    }
    part.persist(folder.join(FILE)).map_err(|refused| failed(refused.error))?;
    Ok(format!("received {bytes} bytes: the log of this container shows the restore\n"))
}

fn ends_with_hash(mut file: &File, bytes: u64) -> io::Result<bool> {
    file.rewind()?;
    let (mut content, mut hash, mut piece) =
        (file.take(bytes - HASH_BYTES), Sha256::new(), vec![0; 1 << 20]);
    while let read @ 1.. = content.read(&mut piece)? {
        hash.update(&piece[..read]);
    }
    let mut stated = [0; HASH_BYTES as usize];
    file.read_exact(&mut stated)?;
    Ok(hash.finalize()[..] == stated)
}
