//! Earlier public functions, so that programs that call them keep compiling.

use std::io;
use std::path::Path;

use holdfast_core::entry::HardState;
use holdfast_core::id::{MemberId, Position};
use holdfast_core::message::Transfer;

use crate::disk::{DiskOp, FileDisk, FileOptions, Token};
use crate::engine::{Engine, EngineEvent};
use crate::repair::RepairOutput;
use crate::wal::Wal;

impl FileDisk {
    #[doc(hidden)]
    pub fn open(dir: &Path) -> io::Result<FileDisk> {
        FileDisk::open_with(dir, FileOptions::default())
    }
}

#[doc(hidden)]
impl Engine {
    pub fn tend(
        &mut self,
        out: &mut Vec<(MemberId, Transfer)>,
        ops: &mut Vec<(Token, DiskOp)>,
    ) -> Vec<EngineEvent> {
        self.tick(out, ops)
    }

    pub fn mend(&mut self, ops: &mut Vec<(Token, DiskOp)>) -> Option<RepairOutput> {
        self.continue_repairs(ops)
    }
}

#[doc(hidden)]
impl Wal {
    pub fn tend(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        self.tick(ops);
    }

    /// As [`Wal::restart`], but the caller waits until [`Wal::durable`] has reached the result.
    pub fn restart_at(
        &mut self,
        at: Position,
        hard_state: HardState,
        ops: &mut Vec<(Token, DiskOp)>,
    ) -> u64 {
        self.push_restart(at, hard_state, ops)
    }
}
