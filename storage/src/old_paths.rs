//! Earlier public functions, so that programs that call them keep compiling.

use std::io;
use std::path::Path;

use holdfast_core::entry::HardState;
use holdfast_core::id::Position;

use crate::disk::{DiskOp, FileDisk, FileOptions, Token};
use crate::wal::Wal;

impl FileDisk {
    #[doc(hidden)]
    pub fn open(dir: &Path) -> io::Result<FileDisk> {
        FileDisk::open_with(dir, FileOptions::default())
    }
}

impl Wal {
    /// As [`Wal::restart`], but the caller waits until [`Wal::durable`] has reached the result.
    #[doc(hidden)]
    pub fn restart_at(
        &mut self,
        at: Position,
        hard_state: HardState,
        ops: &mut Vec<(Token, DiskOp)>,
    ) -> u64 {
        self.push_restart(at, hard_state, ops)
    }
}
