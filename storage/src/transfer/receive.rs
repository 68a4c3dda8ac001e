//! Receives one snapshot at a time, and writes its files piece by piece.
//!
//! Left out: the content of the files, which `verify` checks.
//!
//! Laws:
//!  1. At most one disk operation runs at a time. A window of chunks may be buffered meanwhile.
//!  2. `created` contains exactly the files that the receiver created, in this run or an earlier one,
//!     and that the engine does not use yet.
//!  3. These are the files of one offer, and the manifest of at most one earlier offer. They are
//!     removed when the log has overtaken their snapshot, or after [`ABANDONED_PERIODS`].
//!  4. An offer that does not fit on the disk is declined, so that it takes no room from the log.
//!     On a file system that may compress, each snapshot is tried once anyway, because its files
//!     may need less room than their lengths.
//!
//! Worked example: the leader fails while it sends file 3. Its successor offers the same files
//! under another number. The first `Have` is for file 3.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::id::{Index, MemberId, Position, Term};
use holdfast_core::message::{SnapshotMeta, Transfer};
use holdfast_core::store::Fault;

use super::arrived::{Arrived, ArrivedFile, Check, resume_at, substitute};
use super::verify::{PIECES_PER_STEP, Staged, Verification};
use super::{Context, FILES_MAX, FilePosition, PIECE_BYTES_MAX, WINDOW_CHUNKS_MAX};
use crate::data_files::{DataFile, FOLDER, Kind};
use crate::disk::operation_queue::{OperationQueue, Purpose};
use crate::disk::{BLOCK, Buffer, DiskOp, Done, FileName, is_full};
use crate::event::EngineEvent;
use crate::state_files::manifest::MANIFEST_BYTES_MAX;
use crate::state_files::superblock::MEMBERS_MAX;

/// The largest file that is accepted, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 44;

/// The snapshot that is being received, and files of earlier attempts.
#[derive(Default)]
pub(crate) struct Receiver {
    incoming: Option<Incoming>,
    /// Files that this receiver created, and how much of each is written.
    created: BTreeMap<FileName, Partial>,
    /// The complete manifests that list the files in `created`. A restart finds the files through them.
    manifests: Vec<FileName>,
    /// The last entry of the snapshot that the files belong to.
    last_entry: Index,
    serial: u64,
    busy: Option<(u64, Order)>,
    /// The ticks since the last message of a sender.
    quiet: u32,
    /// The last snapshot whose transfer has failed on a full disk.
    overflowed: Option<Position>,
}

/// The ticks without a message after which a sender counts as gone.
const QUIET_PERIODS: u32 = 4;

/// The ticks without a message after which the files of a snapshot are removed: one hour.
const ABANDONED_PERIODS: u32 = 7_200;

enum Order {
    Create(FileName),
    Write(FileName, u64),
    Replace(FileName),
    Check(FileName, Check),
    Verify,
    /// The result does not matter any more.
    Forgotten,
}

struct Partial {
    len: u64,
    written: u64,
    /// The file that the bytes are written to. It has a temporary name if a damaged file has the
    /// final one, because the damaged file may have the only good copy of a block.
    target: FileName,
    /// Whether the file has its final name.
    is_in_place: bool,
    /// Set if the file is left from before a restart, and `written` is not known yet.
    unchecked: Option<ArrivedFile>,
}

struct Incoming {
    from: MemberId,
    number: u64,
    term: Term,
    meta: SnapshotMeta,
    files: Vec<DataFile>,
    next: usize,
    /// Files of the snapshot that this disk already had.
    held: Vec<Arc<DataFile>>,
    phase: Phase,
    /// Chunks that have arrived before they can be written.
    early: BTreeMap<FilePosition, Bytes>,
    /// The buffer of the last write. A new one would cost the driver a page fault for each page.
    buffer: Option<Buffer>,
}

struct Room {
    needed_bytes: u64,
    free_bytes: u64,
    /// Whether the file system reports its free space.
    is_known: bool,
}

enum Phase {
    Receiving,
    Verifying(Verification),
    Staged(Box<Staged>),
}

impl Receiver {
    /// A receiver that continues with the files left from before a restart.
    pub(crate) fn continuing(Arrived { files, manifests, last_entry }: Arrived) -> Receiver {
        let partial = |arrived: ArrivedFile| {
            let (DataFile { name, len }, target) = (arrived.file.clone(), arrived.target.clone());
            let is_in_place = target == name;
            (name, Partial { len, written: 0, target, is_in_place, unchecked: Some(arrived) })
        };
        let created = files.into_iter().map(partial).collect();
        Receiver { created, manifests, last_entry, ..Receiver::default() }
    }

    /// Handles an offer of a snapshot, a chunk of one, or a probe.
    pub(crate) fn message(&mut self, from: MemberId, message: Transfer, context: &mut Context<'_>) {
        self.quiet = 0;
        let current = self.incoming.as_ref().map(|it| (it.from, it.number));
        match message {
            Transfer::Offer { number, meta, term, files } => {
                let Some(files) = check_offer(&meta, files) else {
                    return context.stop(from, number);
                };
                let ((next, held, early, buffer), phase) = (Default::default(), Phase::Receiving);
                let offered =
                    Incoming { from, number, term, meta, files, next, held, phase, early, buffer };
                self.offer(offered, context);
            }
            Transfer::Chunk { number, .. } | Transfer::Probe { number }
                if current != Some((from, number)) =>
            {
                context.stop(from, number)
            }
            Transfer::Chunk { file, offset, data, .. } => {
                self.chunk(FilePosition { file, offset }, data, context);
            }
            Transfer::Probe { .. } => {
                self.hold(context);
                self.advance(context);
            }
            Transfer::Have { .. } | Transfer::Stop { .. } => {}
        }
    }

    /// Call this while a long message from a peer is arriving. Returns a keepalive for the sender
    /// of the snapshot, whose probes are queued behind that message.
    pub(crate) fn arriving(&mut self, from: MemberId) -> Option<Transfer> {
        let incoming = self.incoming.as_ref().filter(|incoming| incoming.from == from)?;
        self.quiet = 0;
        incoming.sign_of_life()
    }

    /// Whether a received snapshot is complete, or its sender has sent a message recently.
    pub(crate) fn is_active(&self) -> bool {
        let is_heard = self.quiet < QUIET_PERIODS || self.busy.is_some();
        self.incoming.as_ref().is_some_and(|one| is_heard || !matches!(one.phase, Phase::Receiving))
    }

    /// Drops the current offer, and releases the existing files that it shares. Received files stay.
    pub(crate) fn forget_offer(&mut self) {
        self.incoming = None;
    }

    /// Handles a `Stop` of the sender. The files that have arrived stay for the next attempt.
    pub(crate) fn stopped(&mut self, from: MemberId, number: u64) {
        let receiving = |incoming: &mut Incoming| {
            (incoming.from, incoming.number) == (from, number)
                && matches!(incoming.phase, Phase::Receiving)
        };
        self.incoming.take_if(receiving);
    }

    /// Abandons a snapshot that this member's log has overtaken, or that nobody sends any more (law
    /// 3). This is needed because the sender may never end the transfer.
    pub(crate) fn abandon_if_stale(&mut self, applied: Position, operations: &mut OperationQueue) {
        self.quiet = self.quiet.saturating_add(1);
        let is_complete =
            self.incoming.as_ref().is_some_and(|one| !matches!(one.phase, Phase::Receiving));
        if !is_complete && (self.last_entry <= applied.index || self.quiet >= ABANDONED_PERIODS) {
            self.incoming = None;
            self.clear(&BTreeSet::new(), operations);
        }
    }

    pub(crate) fn completed(
        &mut self,
        serial: u64,
        result: io::Result<Done>,
        context: &mut Context<'_>,
    ) {
        let Some((_, order)) = self.busy.take_if(|(busy, _)| *busy == serial) else { return };
        if !matches!(order, Order::Forgotten) && result.as_ref().is_err_and(is_full) {
            let incoming = self.incoming.as_ref();
            let room = incoming.map(|one| self.room_for(one, context).event(one.from));
            context.events.extend(room);
            self.overflowed = incoming.map(|one| one.meta.at);
        }
        match (order, result) {
            (Order::Create(file), Err(error)) => {
                // The file existed before, so it is not this receiver's to remove.
                if error.kind() == io::ErrorKind::AlreadyExists {
                    self.created.remove(&file);
                }
                self.fail(context);
            }
            (Order::Forgotten, _) | (Order::Create(_) | Order::Verify, Ok(_)) => {}
            (_, Err(_)) => self.fail(context),
            (Order::Replace(file), Ok(_)) => {
                self.created.entry(file).and_modify(|partial| partial.is_in_place = true);
            }
            (Order::Check(file, check), Ok(_)) => match check.valid_bytes() {
                Some(valid_bytes) => self.checked(&file, valid_bytes),
                None => {
                    let op = check.step();
                    self.order(Order::Check(file, check), op, context);
                }
            },
            (Order::Write(file, len), Ok(mut done)) => {
                self.incoming.iter_mut().for_each(|one| one.buffer = done.buffers.pop());
                if let Some(partial) = self.created.get_mut(&file) {
                    partial.written += len;
                }
            }
        }
        self.advance(context);
    }

    /// Takes the staged snapshot at `at`, to install it. Its files then belong to the engine.
    pub(crate) fn take_staged(&mut self, at: Position) -> Option<Box<Staged>> {
        let wanted = |incoming: &mut Incoming| {
            incoming.meta.at == at && matches!(incoming.phase, Phase::Staged(_))
        };
        let incoming = self.incoming.take_if(wanted)?;
        let Phase::Staged(staged) = incoming.phase else { return None };
        for file in &incoming.files {
            self.created.remove(&file.name);
        }
        Some(staged)
    }

    /// Gives up the snapshot at `at`, and removes its files.
    pub(crate) fn discard(&mut self, at: Position, operations: &mut OperationQueue) {
        if self.incoming.take_if(|incoming| incoming.meta.at == at).is_some() {
            self.clear(&BTreeSet::new(), operations);
        }
    }

    fn offer(&mut self, mut offered: Incoming, context: &mut Context<'_>) {
        let (from, number) = (offered.from, offered.number);
        let old = self.incoming.as_ref();
        if old.is_some_and(|old| old.is_same(&offered)) {
            return self.resume(offered, context);
        }
        let unwanted =
            old.is_some_and(|old| matches!(old.phase, Phase::Staged(_)) || offered.term < old.term);
        if unwanted {
            return context.stop(from, number);
        }
        let (at, applied) = (offered.meta.at, context.applied);
        if at.index <= applied.index {
            if at == applied || at.index < applied.index {
                // Nothing has to be fetched. But the sender must learn how far this member is, or
                // it would offer the same snapshot for ever. So report it as staged: Raft then
                // answers the leader.
                context.events.push(offered.staged_event());
            }
            return context.stop(from, number);
        }
        let room = self.room_for(&offered, context);
        // A compressing file system may fit more than its free space. Assume compression if the log
        // is on another file system, because the disk knows only the type of the log's.
        let may_compress = context.disk.overwrites_need_room() || context.disk.is_log_apart();
        let is_certain = room.is_known && (!may_compress || self.overflowed == Some(at));
        if is_certain && room.needed_bytes > room.free_bytes {
            context.events.push(room.event(from));
            return context.stop(from, number);
        }
        let mut names = offered.names();
        let held = self.incoming.take().map(|old| old.held).unwrap_or_default();
        offered.held = held.into_iter().filter(|held| names.contains(&held.name)).collect();
        names.extend(self.manifests.iter().cloned());
        self.clear(&names, context.operations);
        self.last_entry = at.index;
        for file in &offered.files {
            if self.created.get(&file.name).is_some_and(|partial| partial.len != file.len) {
                self.remove(&file.name, context.operations);
            }
        }
        if let Some((_, order @ Order::Verify)) = self.busy.as_mut() {
            *order = Order::Forgotten;
        }
        self.incoming = Some(offered);
        self.advance(context);
    }

    /// The space that a snapshot needs, and the space that is available for it.
    fn room_for(&self, snapshot: &Incoming, context: &Context<'_>) -> Room {
        let lacking = snapshot.files.iter().filter(|file| context.known_file(file).is_none());
        let needed_bytes = lacking.map(|file| file.len).sum();
        // The received files count as free space, because they become part of the snapshot or are
        // removed. If this overestimates, the transfer merely fails later.
        let size = |file: &Partial| if file.unchecked.is_some() { file.len } else { file.written };
        let received: u64 = self.created.values().map(size).sum();
        let space = context.disk.space().ok().filter(|space| space.total > 0);
        let free_bytes = space.map_or(0, |space| space.free).saturating_add(received);
        Room { needed_bytes, free_bytes, is_known: space.is_some() }
    }

    /// Handles a repeated offer of the same snapshot, perhaps from another leader.
    fn resume(&mut self, offered: Incoming, context: &mut Context<'_>) {
        if let Some(incoming) = self.incoming.as_mut() {
            incoming.from = offered.from;
            incoming.number = offered.number;
            incoming.term = incoming.term.max(offered.term);
            if matches!(incoming.phase, Phase::Staged(_)) {
                context.events.push(incoming.staged_event());
            }
        }
        self.hold(context);
        self.advance(context);
    }

    fn chunk(&mut self, position: FilePosition, data: Bytes, context: &mut Context<'_>) {
        let Some(incoming) = self.incoming.as_mut() else { return };
        if data.len() > PIECE_BYTES_MAX {
            return self.fail(context);
        }
        if position.file as usize == incoming.next {
            incoming.early.insert(position, data);
        }
        if incoming.early.len() > WINDOW_CHUNKS_MAX {
            incoming.early.pop_last();
        }
        if self.busy.is_some() {
            return self.hold(context);
        }
        self.write_next(context);
        self.advance(context);
    }

    /// Writes the next chunk in order, if it has arrived.
    fn write_next(&mut self, context: &mut Context<'_>) {
        let Some(incoming) = self.incoming.as_mut() else { return };
        let Some(wanted) = incoming.files.get(incoming.next) else { return };
        let Some(partial) = self.created.get(&wanted.name) else { return };
        let next = FilePosition { file: incoming.next as u32, offset: partial.written };
        incoming.early.retain(|position, _| *position >= next);
        let Some(data) = incoming.early.remove(&next) else { return };
        let len = data.len() as u64;
        let left = partial.len - partial.written;
        if data.is_empty() || !data.len().is_multiple_of(BLOCK) || len > left {
            return self.fail(context);
        }
        let mut buffer =
            incoming.buffer.take().unwrap_or_else(|| Buffer::with_capacity(data.len()));
        buffer.clear();
        buffer.extend(&data);
        let op = DiskOp::Write {
            file: partial.target.clone(),
            parts: vec![(next.offset, buffer)],
            sync: len == left,
        };
        let order = Order::Write(wanted.name.clone(), len);
        self.order(order, op, context);
    }

    /// Sends a keepalive while files are being read back, so that the sender does not time out.
    fn hold(&self, context: &mut Context<'_>) {
        let Some(incoming) = self.incoming.as_ref() else { return };
        let is_checking = matches!(self.busy, Some((_, Order::Check(..))));
        if is_checking || matches!(incoming.phase, Phase::Verifying(_)) {
            context.outbox.extend(incoming.sign_of_life().map(|have| (incoming.from, have)));
        }
    }

    /// Continues as far as possible without waiting: skips files that are complete, requests the
    /// next chunk, starts the next disk operation.
    fn advance(&mut self, context: &mut Context<'_>) {
        while self.busy.is_none() {
            let Some(incoming) = self.incoming.as_mut() else { return };
            match &mut incoming.phase {
                Phase::Receiving => match incoming.files.get(incoming.next).cloned() {
                    None => self.start_verifying(context),
                    Some(file) => {
                        if self.want(&file, context) {
                            return;
                        }
                    }
                },
                Phase::Verifying(verification) => match verification.outcome() {
                    None => {
                        let op = verification.step();
                        self.order(Order::Verify, op, context);
                    }
                    Some(Ok(staged)) => {
                        incoming.phase = Phase::Staged(staged);
                        context.events.push(incoming.staged_event());
                    }
                    Some(Err(fault)) => return self.refuse(fault, context),
                },
                Phase::Staged(_) => {
                    let file = incoming.files.len() as u32;
                    let have = Transfer::Have { number: incoming.number, file, offset: 0 };
                    return context.outbox.push((incoming.from, have));
                }
            }
        }
    }

    /// Handles the next file. Returns whether the receiver must now wait for a chunk.
    fn want(&mut self, file: &DataFile, context: &mut Context<'_>) -> bool {
        let Some(incoming) = self.incoming.as_mut() else { return true };
        if let Some(held) =
            context.known_file(file).filter(|_| !self.created.contains_key(&file.name))
        {
            incoming.held.push(held);
            incoming.next += 1;
            return false;
        }
        // Hold the file that is being replaced, so that no checkpoint removes the file of this name.
        let replaced = context.damaged_file(file).cloned().or_else(|| context.known_file(file));
        let is_substitute = replaced.is_some();
        let unheld = replaced.filter(|replaced| !incoming.held.contains(replaced));
        incoming.held.extend(unheld);
        match self.created.get(&file.name) {
            Some(Partial { unchecked: Some(arrived), .. }) => {
                match Check::new(context.disk, arrived, context.piece_bytes * PIECES_PER_STEP) {
                    Some(check) => {
                        let op = check.step();
                        self.order(Order::Check(file.name.clone(), check), op, context);
                    }
                    None => self.checked(&file.name, file.len),
                }
            }
            Some(partial) if partial.written == file.len && !partial.is_in_place => {
                let op = DiskOp::Rename { from: partial.target.clone(), to: file.name.clone() };
                self.order(Order::Replace(file.name.clone()), op, context);
            }
            Some(partial) if partial.written == file.len => {
                incoming.next += 1;
                if incoming.next == 1 {
                    // The new manifest is complete, so the earlier one is not needed any more.
                    let names = incoming.names();
                    self.manifests = vec![file.name.clone()];
                    self.clear(&names, context.operations);
                }
            }
            Some(partial) => {
                let (number, offset) = (incoming.number, partial.written);
                let have = Transfer::Have { number, file: incoming.next as u32, offset };
                context.outbox.push((incoming.from, have));
                self.write_next(context);
                return true;
            }
            None => self.create(file, is_substitute, context),
        }
        false
    }

    /// Creates the file that gets the bytes of `file`.
    fn create(&mut self, file: &DataFile, is_substitute: bool, context: &mut Context<'_>) {
        let target = if is_substitute { substitute(&file.name) } else { file.name.clone() };
        if is_substitute {
            context.operations.push(Purpose::Remove, DiskOp::Remove { file: target.clone() });
        }
        let op = DiskOp::Create { file: target.clone(), len: 0 };
        let is_in_place = !is_substitute;
        let partial = Partial { len: file.len, written: 0, target, is_in_place, unchecked: None };
        self.created.insert(file.name.clone(), partial);
        self.order(Order::Create(file.name.clone()), op, context);
    }

    /// Records how many bytes are valid in a file that is left from before a restart.
    fn checked(&mut self, file: &FileName, valid_bytes: u64) {
        if let Some(partial) = self.created.get_mut(file) {
            (partial.written, partial.unchecked) = (resume_at(valid_bytes, partial.len), None);
        }
    }

    fn start_verifying(&mut self, context: &mut Context<'_>) {
        let Some(incoming) = self.incoming.as_mut() else { return };
        let Incoming { files, held, meta, .. } = incoming;
        incoming.phase = Phase::Verifying(Verification::new(files, held, meta, context));
    }

    /// Abandons a snapshot with invalid content, and reports that to the operator, because the
    /// sender will offer the same snapshot again.
    fn refuse(&mut self, cause: Fault, context: &mut Context<'_>) {
        if let Some(Incoming { from, .. }) = self.incoming {
            context.events.push(EngineEvent::SnapshotRefused { from, cause });
        }
        self.fail(context);
    }

    /// Gives up the snapshot, and removes its files.
    fn fail(&mut self, context: &mut Context<'_>) {
        if let Some(incoming) = self.incoming.take() {
            context.stop(incoming.from, incoming.number);
        }
        self.clear(&BTreeSet::new(), context.operations);
    }

    /// Removes all files in `created` except those in `keep`.
    fn clear(&mut self, keep: &BTreeSet<FileName>, operations: &mut OperationQueue) {
        let files: Vec<FileName> = self.created.keys().cloned().collect();
        files
            .iter()
            .filter(|file| !keep.contains(file))
            .for_each(|file| self.remove(file, operations));
    }

    fn remove(&mut self, file: &FileName, operations: &mut OperationQueue) {
        // A file that has replaced a damaged one belongs to the engine.
        let target =
            self.created.remove(file).map_or_else(|| file.clone(), |partial| partial.target);
        operations.push(Purpose::Remove, DiskOp::Remove { file: target });
        if let Some((_, order)) = self.busy.as_mut()
            && order.is_for(file)
        {
            *order = Order::Forgotten;
        }
    }

    fn order(&mut self, order: Order, op: DiskOp, context: &mut Context<'_>) {
        self.serial += 1;
        self.busy = Some((self.serial, order));
        context.operations.push(Purpose::Receive(self.serial), op);
    }
}

impl Room {
    fn event(self, from: MemberId) -> EngineEvent {
        let Room { needed_bytes, free_bytes, .. } = self;
        EngineEvent::NoRoomForSnapshot { from, needed_bytes, free_bytes }
    }
}

impl Order {
    fn is_for(&self, file: &FileName) -> bool {
        match self {
            Order::Create(name)
            | Order::Write(name, _)
            | Order::Replace(name)
            | Order::Check(name, _) => name == file,
            Order::Verify | Order::Forgotten => false,
        }
    }
}

impl Incoming {
    fn names(&self) -> BTreeSet<FileName> {
        self.files.iter().map(|file| file.name.clone()).collect()
    }

    fn is_same(&self, other: &Incoming) -> bool {
        self.meta == other.meta && self.files == other.files
    }

    /// A keepalive: a `Have` at the end of a file, which requests no chunk.
    fn sign_of_life(&self) -> Option<Transfer> {
        let (last, before) = self.files.split_last()?;
        Some(Transfer::Have { number: self.number, file: before.len() as u32, offset: last.len })
    }

    fn staged_event(&self) -> EngineEvent {
        EngineEvent::Staged { from: self.from, term: self.term, meta: self.meta.clone() }
    }
}

/// Validates an offer, and returns its files. `None` if no correct sender could have made it.
fn check_offer(meta: &SnapshotMeta, files: Vec<(String, u64)>) -> Option<Vec<DataFile>> {
    if files.len() > FILES_MAX || meta.voters.len() + meta.learners.len() > MEMBERS_MAX {
        return None;
    }
    let last = files.len().checked_sub(1)?;
    let mut names = BTreeSet::new();
    let check = |(index, (name, len)): (usize, (String, u64))| {
        let (kind, _) = Kind::parse(&name)?;
        let is_in_place = match index {
            0 => kind == Kind::Manifest,
            index if index == last => kind == Kind::Pages,
            _ => matches!(kind, Kind::Values | Kind::Changes),
        };
        let limit = if index == 0 { MANIFEST_BYTES_MAX } else { FILE_BYTES_MAX };
        let fits = len <= limit && len % BLOCK as u64 == 0;
        let file = DataFile { name: FileName::new(FOLDER, &name), len };
        (is_in_place && fits && names.insert(name)).then_some(file)
    };
    files.into_iter().enumerate().map(check).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offer_has_distinct_files_of_whole_blocks_in_order_and_within_the_limits() {
        let file = |kind: Kind, len: u64| (kind.file(1).name().to_owned(), len);
        let good =
            [Kind::Manifest, Kind::Values, Kind::Changes, Kind::Pages].map(|kind| file(kind, 4096));
        let other = |kind: Kind| (kind.file(2).name().to_owned(), 4096);
        for (at, changed, is_valid) in [
            (0, file(Kind::Manifest, MANIFEST_BYTES_MAX), true),
            (0, file(Kind::Manifest, MANIFEST_BYTES_MAX + 4096), false),
            (1, file(Kind::Values, FILE_BYTES_MAX), true),
            (1, file(Kind::Values, FILE_BYTES_MAX + 4096), false),
            (1, file(Kind::Values, 4097), false),
            (2, file(Kind::Values, 8192), false),
            (2, other(Kind::Values), true),
            (0, other(Kind::Values), false),
            (1, other(Kind::Pages), false),
            (3, other(Kind::Values), false),
        ] {
            let mut files = good.to_vec();
            files[at] = changed.clone();
            let checked = check_offer(&SnapshotMeta::default(), files);
            assert_eq!(checked.is_some(), is_valid, "{changed:?} at {at}");
        }
        for count in [1, 2] {
            let (voters, learners) = (vec![MemberId(1); MEMBERS_MAX - 1], vec![MemberId(2); count]);
            let meta = SnapshotMeta { voters, learners, ..SnapshotMeta::default() };
            assert_eq!(check_offer(&meta, good.to_vec()).is_some(), count == 1);
        }
    }
}
