//! Makes a snapshot's file piece by piece.
//!
//! `holdfast-etcdfile` has the format of the file, and [`super`] has the thread that does the steps.
//!
//! Laws:
//!  1. Each piece says how many bytes of the file follow it. The length is known before the first
//!     byte, because a first pass over the records counts what the second one writes.
//!  2. The checksum comes in a piece of its own, and only after the whole file. So a snapshot that
//!     was cut off never looks whole.
//!  3. At a damaged value, a snapshot waits up to its `patience` for the repair, and continues there.
//!
//! Price: every record is read twice.
//!
//! Worked example: a file of 40,960 bytes is a message of 32 KiB with 8,192 remaining, one of 8,192
//! with none, and one of 32 bytes.

use std::ops::ControlFlow;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::mvcc::Budget;
use holdfast_core::mvcc::kept::Kept;
use holdfast_core::store::{Fault, Record, View};
use holdfast_core::time::Instant;
use holdfast_etcdfile::{Plan, RecordKey, Writer};
use holdfast_storage::snapshot::Snapshot;
use tracing::error;

use super::state;
use crate::edge::{REPAIR_RETRY, RepairWait};

/// Maximum number of bytes in a piece (etcd's number).
const PIECE_BYTES: usize = 32 << 10;

pub struct Piece {
    pub blob: Bytes,
    /// Bytes of the file that follow, without the checksum.
    pub remaining_bytes: u64,
    /// Whether this is the checksum, which ends the file.
    pub is_last: bool,
}

pub struct Making {
    snapshot: Snapshot,
    stage: Stage,
    hash: Context,
    /// Bytes of the whole file. 0 until they are known.
    total: u64,
    sent: u64,
    /// How long to wait for the repair of a damaged place.
    patience: Duration,
    wait: RepairWait,
    now: Instant,
    retry_at: Instant,
}

enum Stage {
    Planning(Kept, Plan),
    Writing(Kept, Writer<Vec<u8>>),
    /// The unsent end of the file.
    Written(Vec<u8>),
    Failed,
}

impl Making {
    /// Begins a snapshot file, and holds the state until the file is sent.
    ///
    /// # Errors
    /// The state does not fit into the format.
    pub fn new(snapshot: Snapshot) -> Result<Making, Rejection> {
        let content = state::of(&snapshot);
        Making::with_content(snapshot, &content)
    }

    /// Like [`Making::new`], but the caller supplies the content other than the keys.
    pub(crate) fn with_content(
        snapshot: Snapshot,
        content: &holdfast_etcdfile::State,
    ) -> Result<Making, Rejection> {
        let plan = Plan::new(content).map_err(impossible)?;
        let stage = Stage::Planning(all(&snapshot), plan);
        Ok(Making {
            snapshot,
            stage,
            hash: Context::new(&SHA256),
            total: 0,
            sent: 0,
            patience: Duration::ZERO,
            wait: RepairWait::default(),
            now: Instant(0),
            retry_at: Instant(0),
        })
    }

    /// Lets the snapshot wait this long for the repair of each damaged place. Call
    /// [`Making::tick`] before each [`Making::next`].
    #[must_use]
    pub fn with_patience(self, patience: Duration) -> Making {
        Making { patience, ..self }
    }

    /// Advances the time to `now`, on any monotonic clock.
    pub fn tick(&mut self, now: Instant) {
        self.now = now;
    }

    /// The time until [`Making::next`] retries after damage. Zero if it awaits no repair.
    pub fn pause(&self) -> Duration {
        self.retry_at.max(self.now).since(self.now)
    }

    /// When [`Making::next`] has work.
    pub(super) fn deadline(&self) -> Instant {
        self.retry_at
    }

    /// The next piece. `None` if the budget was spent before one was complete, and while the
    /// snapshot waits for a repair.
    pub fn next(&mut self, budget: &mut Budget) -> Result<Option<Piece>, Rejection> {
        while self.retry_at <= self.now {
            let stage = std::mem::replace(&mut self.stage, Stage::Failed);
            self.stage = match stage {
                Stage::Planning(kept, plan) => self.plan(kept, plan, budget)?,
                Stage::Writing(kept, mut writer) => {
                    if writer.sink_mut().len() >= PIECE_BYTES {
                        let piece = self.piece(writer.sink_mut());
                        self.stage = Stage::Writing(kept, writer);
                        return Ok(Some(piece));
                    }
                    self.write(kept, writer, budget)?
                }
                Stage::Written(mut rest) if !rest.is_empty() => {
                    let piece = self.piece(&mut rest);
                    self.stage = Stage::Written(rest);
                    return Ok(Some(piece));
                }
                Stage::Written(_) => {
                    let blob = Bytes::copy_from_slice(self.hash.clone().finish().as_ref());
                    return Ok(Some(Piece { blob, remaining_bytes: 0, is_last: true }));
                }
                Stage::Failed => return Err(Rejection::Corrupt),
            };
            if budget.is_spent() {
                break;
            }
        }
        Ok(None)
    }

    /// Whether all records were visited. Plans another attempt if a repair may help (law 3).
    fn is_done(&mut self, visited: Result<bool, Fault>) -> Result<bool, Rejection> {
        match visited {
            Err(fault) if self.wait.goes_on(&fault, self.now, self.patience) => {
                self.retry_at = self.now + REPAIR_RETRY;
                Ok(false)
            }
            visited => visited.map_err(unreadable),
        }
    }

    fn plan(
        &mut self,
        mut kept: Kept,
        mut plan: Plan,
        budget: &mut Budget,
    ) -> Result<Stage, Rejection> {
        let mut planned = Ok(());
        let done = kept.each(&self.snapshot, budget, &mut |record| {
            planned = plan.record(key_of(record), record.kv.len());
            flow(planned.is_ok())
        });
        planned.map_err(impossible)?;
        if !self.is_done(done)? {
            return Ok(Stage::Planning(kept, plan));
        }
        let layout = plan.finish().map_err(impossible)?;
        self.total = layout.file_bytes();
        let writer = Writer::new(layout, Vec::new()).map_err(impossible)?;
        Ok(Stage::Writing(all(&self.snapshot), writer))
    }

    fn write(
        &mut self,
        mut kept: Kept,
        mut writer: Writer<Vec<u8>>,
        budget: &mut Budget,
    ) -> Result<Stage, Rejection> {
        let mut written = Ok(());
        let done = kept.each(&self.snapshot, budget, &mut |record| {
            written = writer.record(key_of(record), &record.kv);
            flow(written.is_ok() && writer.sink_mut().len() < PIECE_BYTES)
        });
        written.map_err(impossible)?;
        match self.is_done(done)? {
            true => Ok(Stage::Written(writer.finish().map_err(impossible)?)),
            false => Ok(Stage::Writing(kept, writer)),
        }
    }

    /// Takes a piece from the beginning of `ready`.
    fn piece(&mut self, ready: &mut Vec<u8>) -> Piece {
        let rest = ready.split_off(ready.len().min(PIECE_BYTES));
        let blob = Bytes::from(std::mem::replace(ready, rest));
        self.hash.update(&blob);
        self.sent += blob.len() as u64;
        Piece { blob, remaining_bytes: self.total - self.sent, is_last: false }
    }
}

/// Every record that can still be read or watched.
fn all(snapshot: &Snapshot) -> Kept {
    let mark = snapshot.mark();
    Kept::new(mark.compacted, mark.compacted, mark.revision).with_deletions().with_bump(snapshot)
}

fn key_of(record: &Record) -> RecordKey {
    RecordKey { main: record.at.main.0, sub: i64::from(record.at.sub), deleted: record.tombstone }
}

fn flow(goes_on: bool) -> ControlFlow<()> {
    if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
}

fn impossible(cause: holdfast_bolt::WriteError) -> Rejection {
    error!(%cause, "cannot write a snapshot");
    Rejection::Corrupt
}

fn unreadable(cause: Fault) -> Rejection {
    error!(%cause, "cannot read this member's data for a snapshot");
    Rejection::Corrupt
}
