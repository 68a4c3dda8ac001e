//! The write-ahead log: both Raft's log and the redo log of the storage engine.
//!
//! The log is a state machine. It takes [`Append`]s and returns [`DiskOp`]s. It takes the
//! completions of these, and reports up to which append everything is durable. FORMAT.md defines
//! the files. Left out: threads, time, and the meaning of entries.
//!
//! **Numbers.** The core numbers its appends ([`WalSeq`]). The log numbers its batches separately,
//! because several appends may share a batch, and because some batches have no append. These are
//! the *seal*, which proves that earlier batches are durable, and the *restart* after a snapshot.
//! Each header contains both numbers. Seals and restarts take no `WalSeq`.
//!
//! **Cut batches never come back.** Before anything is appended, recovery zeroes the headers and
//! descriptors of the batches that it cuts, with synced writes. So no old batch can have the number
//! of a new one, and a break in the chain of checksums is always damage. If the machine stops
//! during these writes, the next recovery finds the first cut batch still torn or missing, and cuts
//! at the same place. Recovery then writes a seal, which is durable before any other new batch. Its
//! watermark (the highest batch known to be durable) covers all kept batches. A killed process may
//! have written some of them without a sync, so recovery first syncs the last files.
//!
//! Laws:
//!  1. `synced ≤ issued ≤ appended`. `synced` advances in the order of the batches, in whatever
//!     order they complete.
//!  2. A failed write or sync stops the log for good: it is never repeated, and nothing later
//!     counts. A write that only lacked space on the disk is no such failure: it waits ([`room`]).
//!  3. A block with acknowledged records is not overwritten while the log needs it.
//!  4. A full disk delays the next segment. Batches that fit into the current segment are still
//!     written.
//!  5. The segment with the newest durable batch, and so with the newest hard state, stays, unless it is
//!     lost ([`lost_files`]).
//!  6. Recovery notices the loss of any file with an acknowledged batch that the log still needs
//!     ([`witness`]).
//!  7. A snapshot is installed only when its restart batch is durable and the witness file names
//!     it. Recovery can undo a restart without its snapshot, but cannot repair a checkpoint beyond
//!     the end of the log. Without the witness, a restart that the disk has not really flushed
//!     would look like an older copy of the log.
//!  8. No batch follows a restart before its snapshot is installed. So recovery concludes from any
//!     later batch that the snapshot was installed.
//!
//! Worked example: the depth is 2, and the disk is slow. The appends w1 and w2 leave as batches 2
//! and 3 (batch 1 was written when the log was created). w3 and w4 wait together. Batch 3 completes
//! first, and nothing is reported. Batch 2 completes: w2 is reported as synced, and w3 and w4 leave
//! as batch 4 with watermark 3.

use std::collections::{BTreeMap, VecDeque};
use std::{fmt, io};

use holdfast_core::entry::{Append, HardState};
use holdfast_core::id::{ClusterId, Incarnation, Index, MemberId, Position, WalSeq};
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::{Fault, FaultKind, SystemError};

use crate::disk::{BLOCK, Buffer, Disk, DiskOp, Done, FileName, Token, perform};

mod batch;
mod files;
mod inspect;
mod lost_files;
mod pending;
mod pipeline;
mod read;
mod rebuild;
mod recover;
mod room;
mod salvage;
mod segment;
mod spans;
mod spares;
mod tail;
mod terms;
#[cfg(test)]
mod tests;
mod witness;

use batch::{HEADER, Header};
pub use inspect::LogInspection;
pub use lost_files::FileCheck;
use lost_files::Loss;
use pending::{Pending, bytes_of};
pub use read::LogRead;
#[cfg(feature = "test-aids")]
pub use recover::fuzz_recover;
pub use recover::{RecoveredLog, RecoveryNote};
use room::reserve::Reserve;
pub use salvage::copy::{CopiedLog, CopiedRest};
pub use salvage::{Salvage, salvage};
use segment::{Geometry, LANES};
use spans::{Span, Spans};
use spares::{Spare, Spares};
use tail::Tail;
use terms::Terms;
pub(crate) use witness::Witness;

/// The most bytes of appends that may wait for a slow or full disk. Beyond this, the log stops.
const QUEUE_BYTES_MAX: usize = 256 << 20;

/// The kind of fault for a write that the full disk has refused, and that cannot be postponed.
const NO_ROOM: FaultKind =
    FaultKind::Disk(SystemError { kind: io::ErrorKind::StorageFull, number: None });

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalOptions {
    /// The size of a segment file under load, in bytes: whole blocks, at least seven.
    pub segment_bytes: u64,
    /// The size of the first segment files, capped at `segment_bytes`.
    pub first_segment_bytes: u64,
    /// The number of batches that may be in flight at the same time, 1 to 4.
    pub depth: usize,
    /// The largest size of appends that are joined into one batch, in bytes. A larger append gets a
    /// batch of its own.
    pub group_bytes: usize,
    /// The size of the file that the log deletes to continue on a full disk, in bytes. 0 means
    /// that there is no such file.
    pub reserve_bytes: u64,
}

impl Default for WalOptions {
    fn default() -> WalOptions {
        WalOptions {
            segment_bytes: 64 << 20,
            first_segment_bytes: 4 << 20,
            depth: 3,
            group_bytes: 1 << 20,
            reserve_bytes: 8 << 20,
        }
    }
}

impl WalOptions {
    /// # Errors
    /// A sentence that names the invalid setting and its valid values.
    pub fn validate(&self) -> Result<(), String> {
        let WalOptions { segment_bytes, first_segment_bytes, depth, reserve_bytes, .. } = self;
        let sizes =
            [("segment_bytes", segment_bytes), ("first_segment_bytes", first_segment_bytes)];
        if let Some((name, bytes)) = sizes.iter().find(|(_, bytes)| Geometry::of(**bytes).is_none())
        {
            return Err(format!("{name} must be at least seven whole blocks, not {bytes}"));
        }
        if !(1..=LANES as usize).contains(depth) {
            return Err(format!("depth must be 1 to {LANES}, not {depth}"));
        }
        match reserve_bytes.is_multiple_of(BLOCK as u64) {
            true => Ok(()),
            false => Err(format!("reserve_bytes must be whole blocks, not {reserve_bytes}")),
        }
    }

    fn check(&self) -> Result<(), Fault> {
        let valid = self.validate();
        valid.map_err(|cause| {
            Fault::of(FaultKind::Setting, "cannot open the log", "its options", cause)
        })
    }
}

/// The cluster and the member that own a log, and the process that writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalIdentity {
    pub cluster: ClusterId,
    pub member: MemberId,
    /// A number that differs at each start of the process.
    pub incarnation: Incarnation,
    /// The kernel's boot id.
    pub boot: u128,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WalEvent {
    /// The disk is full: the log cannot make its next segment, or cannot write at all. Appends
    /// continue as long as they fit.
    NoSpace {
        cause: String,
    },
    /// The disk has room again: the next segment exists, and no write waits for room.
    SpaceAgain,
    NotRemoved {
        file: FileName,
        cause: String,
    },
}

impl fmt::Display for WalEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WalEvent::NoSpace { cause } => write!(
                f,
                "the disk is full, the log cannot grow: this member refuses puts until there is room ({cause})"
            ),
            WalEvent::SpaceAgain => f.write_str("the log has room again"),
            WalEvent::NotRemoved { file, cause } => {
                write!(f, "a file that is not needed could not be removed: {file} ({cause})")
            }
        }
    }
}

/// A segment that is still in use.
#[derive(Clone, Copy, Debug)]
struct Segment {
    sequence: u64,
    geometry: Geometry,
    uuid: u64,
    first_number: u64,
}

#[derive(Debug)]
struct Flight {
    order: u64,
    header: Header,
    sequence: u64,
    /// The number of the first batch of its segment.
    first_number: u64,
    /// The write that completes the directory of the previous segment. It is issued once this batch
    /// is durable.
    describe: Option<DiskOp>,
    done: bool,
}

#[derive(Debug)]
enum Purpose {
    Batch,
    /// A write of recovery that erases torn batches. It was postponed because the disk was full.
    Clean,
    /// A write of the directory blocks that a full segment still lacks.
    Describe,
    Make,
    Retire,
    Remove,
    Discard,
    /// A step in creating the reserve file.
    Reserve,
    /// The removal of the reserve file, whether it is complete or not.
    Release,
    /// The creation or a write of the witness file, which records the log's durable end.
    Witness,
}

pub struct Wal {
    identity: WalIdentity,
    options: WalOptions,
    /// The segments in use, oldest first. `tail` writes the last one.
    segments: VecDeque<Segment>,
    tail: Option<Tail>,
    spares: Spares,
    reserve: Reserve,
    witness: Witness,
    /// The segments that the log no longer needs, oldest first. `retiring` says whether the first
    /// one is being recycled or removed.
    purged: VecDeque<Spare>,
    retiring: bool,
    /// The segments whose file or header is lost, so that recovery would not find their entries.
    /// They take no more batches.
    lost: BTreeMap<u64, Loss>,
    /// The terms of all entries, durable or not.
    terms: Terms,
    /// The places of the durable entries on the disk.
    spans: Spans,
    queue: VecDeque<Pending>,
    queue_bytes: usize,
    /// The number and the name of the file written last, so that the name is formatted only once.
    named: Option<(u64, FileName)>,
    flights: VecDeque<Flight>,
    pace: pipeline::Pace,
    orders: BTreeMap<u64, Purpose>,
    /// Writes that the disk had no room for, with the numbers of their operations.
    refused: Vec<(u64, DiskOp)>,
    /// The number of recovery's writes that erase torn batches and have not succeeded yet.
    cleaning: usize,
    next_order: u64,
    next_number: u64,
    chain: u32,
    durable: u64,
    /// Set if the log has durably restarted after a snapshot, and no entry has followed yet. The
    /// earlier entries stay until the snapshot is certainly installed, because until then recovery
    /// falls back to them.
    restart: Option<Index>,
    /// The snapshot that may be installed once its restart batch is durable (law 7), and the number
    /// of that batch.
    restarting: Option<(SnapshotMeta, u64)>,
    synced: WalSeq,
    next_seq: WalSeq,
    hard_state: HardState,
    /// Whether the last issued batch is a seal (an empty batch) without a written descriptor.
    /// Another seal would then add no evidence of durability.
    sealed: bool,
    /// Buffers for reuse: large ones for batches, and small ones for single blocks.
    bodies: Vec<Buffer>,
    blocks: Vec<Buffer>,
    /// Whether the log is being opened. No segment is preallocated then, so that the start is not
    /// delayed.
    starting: bool,
    events: VecDeque<WalEvent>,
    /// Whether `NoSpace` was reported, and `SpaceAgain` was not yet.
    full: bool,
    fault: Option<Fault>,
}

impl Wal {
    /// Makes a durable log in a folder that has none.
    pub fn create(
        disk: &dyn Disk,
        identity: WalIdentity,
        options: WalOptions,
    ) -> Result<Wal, Fault> {
        options.check()?;
        let files = segment::list(disk)?;
        if let Some((file, _)) = segment::segments(&files).next() {
            let cause = "there is a log already: recover it, or use an empty directory";
            return Err(Fault::new("cannot create the log", file.to_string(), cause));
        }
        // These files may be left over from an earlier log.
        for (file, _) in files {
            if file == Witness::file() || file == Reserve::file() || file.is_unfinished() {
                perform(disk, DiskOp::Remove { file }, "cannot create the log")?;
            }
        }
        let spares = Spares::new(&options, 1);
        let reserve = Reserve::new(options.reserve_bytes);
        Wal::begin(disk, Wal::empty(identity, options, spares, reserve))
    }

    /// Makes a log that begins after the entry `at`, for a member that starts with an existing
    /// state. The superblock of that state must become durable after the log.
    ///
    /// # Errors
    /// There is a log already, or the disk fails.
    pub fn create_behind(
        disk: &dyn Disk,
        identity: WalIdentity,
        options: WalOptions,
        at: Position,
        hard_state: HardState,
    ) -> Result<(), Fault> {
        let mut wal = Wal::create(disk, identity, options)?;
        let mut ops = Vec::new();
        let number = wal.push_restart(at, hard_state, &mut ops);
        wal.perform_all(disk, ops)?;
        let cause = "there is no room for its first batches";
        match wal.durable() >= number {
            true => Ok(()),
            false => Err(Fault::of(NO_ROOM, "cannot create the log", "wal", cause)),
        }
    }

    /// Writes the first, empty batch of a new log, and makes the log durable.
    fn begin(disk: &dyn Disk, mut wal: Wal) -> Result<Wal, Fault> {
        wal.write_empty(disk, 0)?;
        if wal.durable == 0 {
            let cause = match wal.take_event() {
                Some(WalEvent::NoSpace { cause }) => cause,
                _ => String::from("its first batch did not complete"),
            };
            return Err(Fault::of(NO_ROOM, "cannot create the log", "wal", cause));
        }
        Ok(wal)
    }

    fn empty(identity: WalIdentity, options: WalOptions, spares: Spares, reserve: Reserve) -> Wal {
        Wal {
            identity,
            options,
            segments: VecDeque::new(),
            tail: None,
            spares,
            reserve,
            witness: Witness::default(),
            purged: VecDeque::new(),
            retiring: false,
            lost: BTreeMap::new(),
            terms: Terms::new(Position::default()),
            spans: Spans::default(),
            queue: VecDeque::new(),
            queue_bytes: 0,
            named: None,
            flights: VecDeque::new(),
            orders: BTreeMap::new(),
            refused: Vec::new(),
            cleaning: 0,
            next_order: 1,
            next_number: 1,
            chain: 0,
            durable: 0,
            restart: None,
            restarting: None,
            synced: WalSeq(0),
            next_seq: WalSeq(1),
            hard_state: HardState::default(),
            sealed: false,
            pace: pipeline::Pace::default(),
            bodies: Vec::new(),
            blocks: Vec::new(),
            starting: true,
            events: VecDeque::new(),
            full: false,
            fault: None,
        }
    }

    /// Queues an append, and starts the writes that can start. Its number must be
    /// [`Wal::next_seq`]. Does nothing if the log has stopped.
    pub fn append(&mut self, append: Append, ops: &mut Vec<(Token, DiskOp)>) {
        if self.fault.is_some() {
            return;
        }
        assert_eq!(append.seq, self.next_seq, "appends are numbered without gaps");
        debug_assert!(self.restarting.is_none(), "law 8: no append follows a waiting restart");
        self.next_seq = append.seq.next();
        self.follow(&append);
        self.queue_bytes += bytes_of(&append);
        if self.queue_bytes > QUEUE_BYTES_MAX {
            let cause = format!("{} bytes wait already", self.queue_bytes);
            self.poison(Fault::new("cannot append to the log", "wal", cause));
            return;
        }
        self.spares.retry();
        self.pump(ops);
    }

    /// Adds the append to `terms`, and to the batch that is being filled.
    fn follow(&mut self, append: &Append) {
        self.hard_state = append.hard_state;
        let first = append.entries.first().map(|entry| entry.at.index);
        if let Some(first) = first.filter(|first| *first != self.terms.last().index.next()) {
            let last = self.terms.last().index;
            assert!(first <= last, "entry {first} would leave a hole behind {last}");
            let before = Index(first.0.checked_sub(1).expect("indexes begin at 1"));
            let term = self.terms.at(before).expect("nothing below the base is replaced");
            self.terms.truncate(first, term);
        }
        let prev = self.terms.last();
        for entry in &append.entries {
            self.terms.push(entry.at);
        }
        let group = self.spares.room().saturating_sub(HEADER as u64);
        let group = self.options.group_bytes.min(usize::try_from(group).unwrap_or(usize::MAX));
        if !self.queue.back().is_some_and(|pending| pending.takes(append, group)) {
            self.queue_bytes += HEADER;
            let buffer = self.body(HEADER + bytes_of(append));
            self.queue.push_back(Pending::new(buffer, prev, append.hard_state, append.seq));
        }
        self.queue.back_mut().expect("there is one now").add(append);
    }

    /// Handles the completion of one of this log's operations. Returns the highest append that has
    /// just become durable. An error means that the log has stopped (law 2).
    pub fn completed(
        &mut self,
        number: u64,
        result: io::Result<Done>,
        ops: &mut Vec<(Token, DiskOp)>,
    ) -> Result<Option<WalSeq>, Fault> {
        let before = self.synced;
        if let Some(result) = self.unless_refused(number, result, ops) {
            self.ended(number, result, ops);
        }
        match &self.fault {
            Some(fault) => Err(fault.clone()),
            None => {
                self.pump(ops);
                if self.restarting.as_ref().is_some_and(|(_, batch)| *batch <= self.durable) {
                    self.witness(ops);
                }
                Ok((self.synced > before).then_some(self.synced))
            }
        }
    }

    fn ended(&mut self, number: u64, result: io::Result<Done>, ops: &mut Vec<(Token, DiskOp)>) {
        match self.orders.remove(&number) {
            Some(Purpose::Batch) => self.batch_completed(number, result, ops),
            Some(Purpose::Clean) => self.cleaned(result),
            Some(Purpose::Describe) => self.described(result, ops),
            Some(Purpose::Make) => self.make_completed(result, ops),
            Some(Purpose::Retire) => self.retired(result, ops),
            Some(Purpose::Remove) => self.removed(result, ops),
            Some(Purpose::Reserve) => self.reserved(result, ops),
            Some(Purpose::Release) => self.released(result, ops),
            Some(Purpose::Witness) => self.witnessed(number, result, ops),
            // A partly made file was to be removed. If that has failed, the next recovery removes
            // it.
            Some(Purpose::Discard) | None => {}
        }
    }

    /// Drops the oldest segments, as long as they have no entry above `upto`. The segment with the
    /// newest durable batch stays (law 5).
    pub fn purge(&mut self, upto: Index, ops: &mut Vec<(Token, DiskOp)>) {
        if self.fault.is_some() {
            return;
        }
        if self.restart.is_some_and(|restart| restart <= upto) {
            self.restart = None;
            self.spans.clear();
        }
        while self.may_drop_oldest() {
            if !self.spans.purge(self.segments[0].sequence, upto) {
                break;
            }
            let old = self.segments.pop_front().expect("there is one");
            self.purged.push_back(Spare { sequence: old.sequence, geometry: old.geometry });
        }
        self.retire(ops);
        if let Some(first) = self.spans.first() {
            let lowest = Index(first.0 - 1).max(self.terms.base().index);
            self.terms.forget(lowest.min(upto));
        }
        self.retry(ops);
    }

    /// Whether the oldest segment may be dropped. The one with the newest durable batch stays (law 5),
    /// unless it is lost and the disk is full: its file may be the only room for the next batch.
    fn may_drop_oldest(&self) -> bool {
        match (self.segments.front(), self.segments.get(1)) {
            (_, Some(second)) => second.first_number <= self.durable,
            (Some(only), None) => {
                self.full && self.flights.is_empty() && self.lost.contains_key(&only.sequence)
            }
            (None, None) => false,
        }
    }

    /// Continues the log after a snapshot. Earlier entries do not belong to the log any more. The log
    /// keeps the snapshot until [`Wal::take_restarted`] returns it.
    pub fn restart(
        &mut self,
        snapshot: SnapshotMeta,
        hard_state: HardState,
        ops: &mut Vec<(Token, DiskOp)>,
    ) {
        let batch = self.push_restart(snapshot.at, hard_state, ops);
        self.restarting = Some((snapshot, batch));
    }

    /// Returns the snapshot of [`Wal::restart`] once the restart is durable, so that it may be
    /// installed (law 7). The next append must wait for the end of the installation (law 8).
    pub fn take_restarted(&mut self) -> Option<SnapshotMeta> {
        let (snapshot, _) = self.restarting.take_if(|(_, batch)| self.witness.covers(*batch))?;
        Some(snapshot)
    }

    /// Queues the batch that lets the log continue after `at`, and returns its number.
    pub(crate) fn push_restart(
        &mut self,
        at: Position,
        hard_state: HardState,
        ops: &mut Vec<(Token, DiskOp)>,
    ) -> u64 {
        self.terms = Terms::new(at);
        self.hard_state = hard_state;
        self.push_empty(batch::RESTART);
        let number = self.next_number + self.queue.len() as u64 - 1;
        self.pump(ops);
        number
    }

    /// Tells the log the size of the member's state. A large state gets long segments, because half
    /// a segment must hold the delete requests that free a full disk.
    pub fn set_state_bytes(&mut self, bytes: u64) {
        self.spares.grow_to(bytes / 8);
    }

    /// Call this every half second. It retries what a full disk has prevented, and records on disk
    /// that the last batches were durable.
    pub fn tick(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        self.spares.tick();
        self.pace.tick(self.durable, self.next_number - 1);
        self.retry(ops);
        // Later entries already wait for several flushes, and a new vote will write the witness anyway.
        let is_crowded =
            self.durable < self.pace.last_of_crowd || self.witness.lacks_vote(&self.hard_state);
        if !(self.pace.is_slow && is_crowded) {
            self.witness(ops);
        }
        self.seal(ops);
    }

    /// Writes a seal if nothing is in flight and the last batch was not empty. A seal is an empty
    /// batch whose header records that all earlier batches were durable. No seal follows a restart
    /// batch (law 8). Returns whether a seal was written.
    pub fn seal(&mut self, ops: &mut Vec<(Token, DiskOp)>) -> bool {
        let idle = self.queue.is_empty() && self.flights.is_empty() && self.fault.is_none();
        if !idle || self.sealed || self.restart.is_some() || self.restarting.is_some() {
            return false;
        }
        self.push_empty(0);
        self.pump(ops);
        true
    }

    /// Retries what a full disk has prevented. [`Wal::purge`] does that too. [`Wal::append`]
    /// retries only the creation of a segment.
    pub fn retry(&mut self, ops: &mut Vec<(Token, DiskOp)>) {
        if self.fault.is_none() {
            self.spares.retry();
            self.reserve.retry();
            self.resubmit_refused(ops);
            self.pump(ops);
        }
    }

    pub fn next_seq(&self) -> WalSeq {
        self.next_seq
    }

    /// The highest append that is durable.
    pub fn synced(&self) -> WalSeq {
        self.synced
    }

    /// The highest batch that is durable.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// The position of the last entry, durable or not.
    pub fn last(&self) -> Position {
        self.terms.last()
    }

    /// The lowest index that [`Wal::entries`] can read.
    pub fn first_index(&self) -> Option<Index> {
        self.spans.first().filter(|_| self.restart.is_none())
    }

    /// The bytes of appends that wait for the pipeline or for space on the disk. The core
    /// stops adding entries well before 256 MiB, where the log stops.
    #[cfg(test)]
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queue_bytes
    }

    /// Whether the disk lacks space for a batch, for the next segment or for the reserve.
    pub fn is_full(&self) -> bool {
        self.full
    }

    /// The total size of the segments in use, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.geometry.len).sum()
    }

    pub fn fault(&self) -> Option<&Fault> {
        self.fault.as_ref()
    }

    pub fn take_event(&mut self) -> Option<WalEvent> {
        self.events.pop_front()
    }
}

fn span_of(header: &Header, sequence: u64) -> Span {
    Span {
        first: header.first,
        last: header.last().index,
        sequence,
        offset: header.offset,
        body_len: header.body_len,
    }
}

fn fold(boot: u128) -> u64 {
    (boot >> 64) as u64 ^ boot as u64
}
