//! What file tools do on a simulated disk: they read an open file, and unpack a backup.
//!
//! Worked example: `tar` unpacks `wal/end`. The name then has another inode, and a start can notice that.

use holdfast_storage::disk::FileName;

use super::{File, SimDisk, State};

impl State {
    /// Whether a backup tool has written this value file, or may have left it out of its copy.
    pub(super) fn is_work_of_tool(&self, file: &FileName) -> bool {
        let is_left_out = !self.unpacked.is_empty() && !self.names.contains_key(file);
        file.name().ends_with(".values") && (is_left_out || self.unpacked.contains(file))
    }
}

impl SimDisk {
    /// The bytes of an open file, whatever its name is by now. `None` if it was removed.
    pub fn content_of_inode(&self, inode: u64) -> Option<Vec<u8>> {
        self.lock().files.get(&inode).map(|file| file.bytes.clone())
    }

    /// Writes a durable file. An existing file keeps its inode if `is_in_place`, as with `cp`.
    pub fn unpack(&self, name: &FileName, bytes: Vec<u8>, is_in_place: bool) {
        let mut state = self.lock();
        let kept = state.names.get(name).copied().filter(|_| is_in_place);
        state.remove(name);
        state.unpacked.push(name.clone());
        // Set the top bit to avoid the inodes of the member's own files, which count from 1.
        let inode = kept.unwrap_or_else(|| state.rng.next() | 1 << 63);
        state.names.insert(name.clone(), inode);
        state
            .files
            .insert(inode, File { len_durable: bytes.len() as u64, bytes, ..File::default() });
    }

    /// Whether a power failure would leave this file unchanged.
    pub fn is_synced(&self, name: &FileName) -> bool {
        self.lock().is_durable(name, None).is_ok()
    }

    /// Whether a starting member has moved aside a file with these bytes.
    pub fn has_kept_aside(&self, bytes: &[u8]) -> bool {
        self.lock().aside.iter().any(|kept| kept == bytes)
    }
}
