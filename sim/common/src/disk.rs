//! The simulated disk of a member. It knows which data are durable, and loses others in a crash.
//!
//! Its faults, and why a member must survive them:
//!  - *Unsynced writes are lost, each 512-byte sector separately.* Drives reorder the writes in
//!    their caches. So any subset of the sectors may be on the medium, not only the first ones.
//!  - *A write in progress is torn in the same way*, even if it was to be synced, because the drive
//!    is still writing. A sector itself is old or new, never a mixture. Drives promise this.
//!  - *A file that grew may be shorter after a crash*, because its length is metadata with a
//!    journal of its own.
//!  - *A file's creation, renaming or removal may be lost*, because the sync of its folder had not
//!    returned.
//!  - *The power fails during recovery* ([`SimDisk::cut_after`]). So recovery must be repeatable.
//!  - *The disk is full*, for any operation that makes a file longer, and has space again later.
//!    Some disks need space for every write, like file systems that never overwrite a block in
//!    place ([`Overwrites`]).
//!  - *Operations stall for seconds*, because of other users of a device or its garbage collection.
//!    Operations end in any order.
//!
//! A *bad* disk also damages durable data ([`damage`]), and fails or fakes writes ([`failure`]).
//!
//! Laws, unless the disk is bad:
//!  1. Data that a successful sync covers survive every crash. A sync covers its own writes, and
//!     the writes that had ended when it was *issued*. This is law 1 of [`Disk`], taken literally.
//!  2. A read returns the last data that were completely written, durable or not.
//!  3. The same seed and the same operations give the same image.
//!  4. A synced write of the log makes only its own parts durable, as with io_uring.
//!
//! The disk also checks that its user writes a superblock, or gives a file its final name, only
//! when all data that these refer to are durable. It refuses an operation that comes too early,
//! whether a crash follows or not, and reports it ([`SimDisk::findings`]).
//!
//! Worked example: two sectors are written without a sync. After a crash, each of them is old or
//! new, at random.

mod copies;
pub mod damage;
pub mod failure;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use holdfast_core::support::rng::Rng;
use holdfast_storage::disk::{
    Buffer, Completion, Disk, DiskOp, DiskSpace, Done, FileId, FileName, NoRoom, Owner, Token,
    room_beside,
};
use holdfast_storage::engine::files_behind;

use damage::Mark;
use failure::Failures;

/// The bytes that a drive writes as a unit.
pub const SECTOR: usize = 512;

const EIO: i32 = 5;

#[derive(Clone, Debug)]
pub struct Latency {
    /// The minimum duration of an operation.
    pub base: Duration,
    /// The upper bound of a uniformly distributed extra delay.
    pub spread: Duration,
    /// The number of stalls in ten thousand operations.
    pub stalls: u64,
    /// The longest stall.
    pub stall: Duration,
}

impl Default for Latency {
    fn default() -> Latency {
        Latency {
            base: Duration::from_micros(80),
            spread: Duration::from_micros(400),
            stalls: 0,
            stall: Duration::from_secs(1),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overwrites {
    /// An overwrite happens in place, and needs no space.
    #[default]
    InPlace,
    /// Copy-on-write: an overwrite needs new space, and then frees the old. The disk reports this
    /// property.
    Elsewhere,
    /// Copy-on-write that the disk does not report, as with a thin volume below a file system.
    ElsewhereUnseen,
}

/// The result of a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Loss {
    /// Lost bytes, which were not synced or not completely written.
    pub bytes_lost: u64,
    /// Unsynced bytes that were not lost.
    pub bytes_kept: u64,
    /// Operations that were interrupted.
    pub torn: u64,
}

/// A simulated disk. The simulator and the running member share it, and it survives the member's
/// process.
pub struct SimDisk {
    state: Mutex<State>,
}

struct State {
    rng: Rng,
    latency: Latency,
    slowdown: u32,
    capacity: u64,
    overwrites: Overwrites,
    /// One result per check that data were durable before a superblock referred to them, or before
    /// their file got its final name.
    findings: Vec<Result<(), String>>,
    names: BTreeMap<FileName, u64>,
    files: BTreeMap<u64, File>,
    file_next: u64,
    /// Counts begun and ended operations, so that a sync can tell which writes ended before it.
    step: u64,
    pending: BTreeMap<Token, Pending>,
    /// The number of operations until the power fails.
    fuse: Option<u64>,
    cut: bool,
    /// The files that have ever been damaged.
    damaged: Vec<FileName>,
    /// The files that a backup tool has written.
    unpacked: Vec<FileName>,
    /// The files that were removed from under the running process. Its writes to them succeed.
    unlinked: BTreeSet<FileName>,
    /// The lost log files whose entries the running process has saved elsewhere.
    replaced: BTreeSet<FileName>,
    /// The contents of the files that a starting member has moved aside.
    aside: Vec<Vec<u8>>,
    failures: Failures,
    has_failed_read: bool,
    is_misplaced: bool,
}

struct Pending {
    op: DiskOp,
    begun: u64,
}

#[derive(Default)]
struct File {
    bytes: Vec<u8>,
    /// The old data that non-durable writes have overwritten, oldest first.
    undo: Vec<Replaced>,
    len_durable: u64,
    /// The damaged sectors that have not been overwritten since.
    marks: BTreeMap<usize, Mark>,
}

/// The content of some sectors before a write.
struct Replaced {
    step: u64,
    /// The first sector.
    sector: usize,
    old: Vec<u8>,
}

impl SimDisk {
    pub fn new(rng: Rng, latency: Latency, capacity: u64) -> SimDisk {
        let state = State {
            rng,
            latency,
            slowdown: 1,
            capacity,
            overwrites: Overwrites::InPlace,
            findings: Vec::new(),
            names: BTreeMap::new(),
            files: BTreeMap::new(),
            file_next: 0,
            step: 0,
            pending: BTreeMap::new(),
            fuse: None,
            cut: false,
            damaged: Vec::new(),
            unpacked: Vec::new(),
            unlinked: BTreeSet::new(),
            replaced: BTreeSet::new(),
            aside: Vec::new(),
            failures: Failures::default(),
            has_failed_read: false,
            is_misplaced: false,
        };
        SimDisk { state: Mutex::new(state) }
    }

    pub fn overwriting(self, overwrites: Overwrites) -> SimDisk {
        self.lock().overwrites = overwrites;
        self
    }

    /// Begins an operation, and returns its duration. [`SimDisk::finish`] performs it.
    pub fn begin(&self, token: Token, op: DiskOp) -> Duration {
        let op = op.computed(); // this may read from the disk
        let mut state = self.lock();
        let begun = state.tick();
        let op = match state.inspect(&op) {
            Ok(()) => op,
            Err(error) => DiskOp::Finished(Err(error)),
        };
        let repeated = state.pending.insert(token, Pending { op, begun });
        assert!(repeated.is_none(), "{token:?} names two operations that are under way");
        state.draw_latency()
    }

    /// Performs an operation that [`SimDisk::begin`] has begun. `None` if a crash interrupted it.
    pub fn finish(&self, token: Token) -> Option<Completion> {
        let mut state = self.lock();
        let pending = state.pending.remove(&token)?;
        let covers = if token.owner == Owner::Wal { Covers::OwnParts } else { Covers::All };
        let result = state.perform(pending.op, pending.begun, covers);
        Some(Completion { token, result })
    }

    /// The results of the durability checks since the last call: one for each superblock that was
    /// written, and each file that got its final name. An error names data that were not durable.
    pub fn findings(&self) -> Vec<Result<(), String>> {
        std::mem::take(&mut self.lock().findings)
    }

    /// Whether a write is in progress, which is the best time for a power failure.
    pub fn is_writing(&self) -> bool {
        let reads = |op: &DiskOp| matches!(op, DiskOp::Read { .. } | DiskOp::Finished(_));
        self.lock().pending.values().any(|pending| !reads(&pending.op))
    }

    /// The power fails. Each sector that is not durable is lost or not, at random.
    pub fn crash(&self) -> Loss {
        let mut state = self.lock();
        let mut loss = Loss::default();
        for (_, pending) in std::mem::take(&mut state.pending) {
            loss.torn += 1;
            if !state.garble(&pending.op) {
                state.tear(pending.op, &mut loss);
            }
        }
        state.lose_unsynced(&mut loss);
        state.unlinked.clear();
        state.fuse = None;
        state.cut = false;
        loss
    }

    /// The process ends, but the machine continues. Operations in progress happen or not, at
    /// random. Completed writes remain, durable or not.
    pub fn kill(&self) -> Loss {
        let mut state = self.lock();
        let mut loss = Loss::default();
        for (_, pending) in std::mem::take(&mut state.pending) {
            loss.torn += 1;
            state.tear(pending.op, &mut loss);
        }
        state.unlinked.clear();
        state.fuse = None;
        state.cut = false;
        loss
    }

    /// Copies the disk with all its readable files, which are durable in the copy.
    pub fn copied(&self, rng: Rng) -> SimDisk {
        let state = self.lock();
        let copy =
            SimDisk::new(rng, state.latency.clone(), state.capacity).overwriting(state.overwrites);
        let copied = |file: &File| {
            let (bytes, len_durable) = (file.bytes.clone(), file.bytes.len() as u64);
            File { bytes, len_durable, marks: file.marks.clone(), undo: Vec::new() }
        };
        let mut files = copy.lock();
        files.names = state.names.clone();
        files.files = state.files.iter().map(|(id, file)| (*id, copied(file))).collect();
        files.file_next = state.file_next;
        (files.damaged, files.unpacked) = (state.damaged.clone(), state.unpacked.clone());
        drop(files);
        copy
    }

    /// Adds a durable file under a name that the disk does not have.
    pub fn put_file(&self, name: &FileName, bytes: Vec<u8>) {
        let mut state = self.lock();
        state.file_next += 1;
        let (id, len_durable) = (state.file_next, bytes.len() as u64);
        state.names.insert(name.clone(), id);
        state.files.insert(id, File { bytes, len_durable, ..File::default() });
    }

    /// Lets the power fail after `operations` more blocking operations. All later ones fail.
    pub fn cut_after(&self, operations: u64) {
        self.lock().fuse = Some(operations);
    }

    pub fn is_cut(&self) -> bool {
        self.lock().cut
    }

    /// Makes every operation `factor` times as slow; 1 is normal.
    pub fn set_slowdown(&self, factor: u32) {
        self.lock().slowdown = factor.max(1);
    }

    /// Renames the data directory, or gives it its name back.
    pub fn set_misplaced(&self, is_misplaced: bool) {
        self.lock().is_misplaced = is_misplaced;
    }

    /// Makes sure that no operation stalls from now on.
    pub fn set_calm(&self) {
        self.lock().latency.stalls = 0;
    }

    /// Sets the capacity in bytes. Existing files remain.
    pub fn set_capacity(&self, capacity: u64) {
        self.lock().capacity = capacity;
    }

    /// Gives this disk the speed and the capacity of `other`, which it replaces. If this disk
    /// already holds more than that capacity, it becomes exactly full.
    pub fn replace(&self, other: &SimDisk) {
        let (capacity, slowdown) = {
            let other = other.lock();
            (other.capacity, other.slowdown)
        };
        self.set_capacity(capacity.max(self.used()));
        self.set_slowdown(slowdown);
        self.set_failure(None);
    }

    pub fn capacity(&self) -> u64 {
        self.lock().capacity
    }

    pub fn used(&self) -> u64 {
        self.lock().used()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl Disk for SimDisk {
    fn list(&self, folder: &str) -> io::Result<Vec<(FileName, u64)>> {
        let mut state = self.lock();
        state.burn_fuse()?;
        let named = state.names.iter().filter(|(name, _)| name.folder() == folder);
        Ok(named.map(|(name, id)| (name.clone(), state.files[id].bytes.len() as u64)).collect())
    }

    fn read(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let mut state = self.lock();
        state.burn_fuse()?;
        state.read(file, offset, into)
    }

    /// No power failure is injected during a read, because a failure before or after it leaves the
    /// same disk.
    fn read_medium(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let mut state = self.lock();
        state.check_power()?;
        state.read(file, offset, into)
    }

    fn file_id(&self, file: &FileName) -> Option<FileId> {
        self.lock().names.get(file).map(|inode| FileId { inode: *inode, born_ns: 0 })
    }

    fn keep_aside(&self, _aside: &str, files: &[FileName]) -> io::Result<()> {
        let mut state = self.lock();
        for file in files {
            state.burn_fuse()?;
            let bytes = state.file(file)?.bytes.clone();
            state.aside.push(bytes);
        }
        Ok(())
    }

    fn perform(&self, op: DiskOp) -> io::Result<Done> {
        let op = op.computed();
        let mut state = self.lock();
        let begun = state.tick();
        if let Err(error) = state.burn_fuse() {
            // The power fails now. The operation stays pending, so the crash can tear it.
            let number = u64::MAX - begun;
            let token = Token { owner: Owner::Engine, number };
            state.pending.insert(token, Pending { op, begun });
            return Err(error);
        }
        state.inspect(&op)?;
        state.perform(op, begun, Covers::All)
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let state = self.lock();
        let total = state.capacity;
        Ok(DiskSpace { free: total.saturating_sub(state.used()), total })
    }

    fn overwrites_need_room(&self) -> bool {
        self.lock().overwrites == Overwrites::Elsewhere
    }

    fn misplacement(&self) -> Option<String> {
        self.lock().is_misplaced.then(|| "the data directory was renamed".to_owned())
    }
}

/// The data that the sync of a write makes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Covers {
    /// Only the parts that this operation writes. If it writes none, the whole file.
    OwnParts,
    /// Also all data that were written to the file before the write began.
    All,
}

impl State {
    fn tick(&mut self) -> u64 {
        self.step += 1;
        self.step
    }

    fn used(&self) -> u64 {
        // There are no hard links, so no file is counted twice.
        self.files.values().map(|file| file.bytes.len() as u64).sum()
    }

    fn burn_fuse(&mut self) -> io::Result<()> {
        match &mut self.fuse {
            Some(0) => self.cut = true,
            Some(left) => *left -= 1,
            None => {}
        }
        self.check_power()
    }

    fn check_power(&self) -> io::Result<()> {
        if self.cut { Err(io::Error::other("the power is gone")) } else { Ok(()) }
    }

    fn draw_latency(&mut self) -> Duration {
        let spread = self.rng.below(self.latency.spread.as_nanos() as u64 + 1);
        let mut total = (self.latency.base + Duration::from_nanos(spread)) * self.slowdown;
        if self.rng.below(10_000) < self.latency.stalls {
            let stall = self.latency.stall.as_nanos() as u64;
            total += Duration::from_nanos(self.rng.between(stall / 100, stall));
        }
        total
    }

    fn file(&mut self, name: &FileName) -> io::Result<&mut File> {
        let id = self.names.get(name).ok_or_else(|| not_found(name))?;
        Ok(self.files.get_mut(id).expect("every name has its file"))
    }

    fn read(&mut self, name: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let file = self.file(name)?;
        let start = offset as usize;
        let Some(bytes) = file.bytes.get(start..start.saturating_add(into.len())) else {
            let what = format!("{name} ends at {} before {start}+{}", file.bytes.len(), into.len());
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, what));
        };
        let sectors = start / SECTOR..(start + into.len()).div_ceil(SECTOR);
        into.copy_from_slice(bytes);
        file.check_readable(sectors).inspect_err(|_| self.has_failed_read = true)
    }

    fn perform(&mut self, op: DiskOp, begun: u64, covers: Covers) -> io::Result<Done> {
        let mut done = Done::default();
        self.fail_or_fake(&op)?;
        match op {
            DiskOp::Create { file, len } => self.create(&file, len)?,
            DiskOp::Write { file, parts, .. } if self.unlinked.contains(&file) => {
                done.buffers = parts.into_iter().map(|(_, buffer)| buffer).collect();
            }
            DiskOp::Write { file, parts, sync } => {
                if let Err(error) = self.write(&file, &parts, sync) {
                    return Err(NoRoom::error(error, file, parts));
                }
                if sync && (covers == Covers::All || parts.is_empty()) {
                    self.file(&file)?.sync(begun);
                }
                done.buffers = parts.into_iter().map(|(_, buffer)| buffer).collect();
            }
            DiskOp::Rename { from, to } => {
                let id = self.names.remove(&from).ok_or_else(|| not_found(&from))?;
                self.unlinked.remove(&to);
                if let Some(replaced) = self.names.insert(to, id) {
                    self.files.remove(&replaced);
                }
            }
            DiskOp::Remove { file } => self.remove(&file),
            DiskOp::Read { file, offset, len } => {
                done.data = vec![0; len];
                self.read(&file, offset, &mut done.data)?;
            }
            DiskOp::Finished(result) => result?,
            DiskOp::Compute(_) => unreachable!("it is made"),
        }
        Ok(done)
    }

    fn create(&mut self, name: &FileName, len: u64) -> io::Result<()> {
        if self.names.contains_key(name) {
            let what = format!("{name} exists");
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, what));
        }
        let log = if self.overwrites == Overwrites::Elsewhere { 16 << 10 } else { 0 };
        self.reserve(len + room_beside(name, len, self.capacity / 8, log))?;
        let file = File { bytes: vec![0; len as usize], len_durable: len, ..File::default() };
        self.file_next += 1;
        self.unlinked.remove(name);
        self.names.insert(name.clone(), self.file_next);
        self.files.insert(self.file_next, file);
        Ok(())
    }

    fn remove(&mut self, name: &FileName) {
        self.unlinked.remove(name);
        if let Some(id) = self.names.remove(name) {
            self.files.remove(&id);
        }
    }

    /// Fails if `more` bytes do not fit. A torn write can grow a file beyond the capacity. An
    /// operation that needs no space succeeds even then.
    fn reserve(&self, more: u64) -> io::Result<()> {
        if more > 0 && self.used() + more > self.capacity {
            let what = format!("{} of {} bytes are in use", self.used(), self.capacity);
            return Err(io::Error::new(io::ErrorKind::StorageFull, what));
        }
        Ok(())
    }

    /// Writes parts. `sync` says whether the same operation syncs them.
    fn write(&mut self, name: &FileName, parts: &[(u64, Buffer)], sync: bool) -> io::Result<()> {
        let step = self.tick();
        let len = self.file(name)?.bytes.len() as u64;
        let end = parts.iter().map(|(at, part)| at + part.len() as u64).max().unwrap_or(0);
        let mut needed = end.saturating_sub(len);
        if self.overwrites != Overwrites::InPlace {
            needed = parts.iter().map(|(_, part)| part.len() as u64).sum();
        }
        if let Err(error) = self.reserve(needed) {
            // The write may have partly succeeded: some overwritten blocks may have found space.
            let overwritten = |(at, part): &&(u64, Buffer)| at + part.len() as u64 <= len;
            if self.overwrites != Overwrites::InPlace {
                self.tear_write(name, parts.iter().filter(overwritten), &mut Loss::default());
            }
            return Err(error);
        }
        let file = self.file(name)?;
        for (offset, part) in parts {
            file.write(*offset as usize / SECTOR, part, (!sync).then_some(step));
        }
        Ok(())
    }

    /// Checks that data are durable before a superblock refers to them, or their file gets its final name.
    fn inspect(&mut self, op: &DiskOp) -> io::Result<()> {
        let found = match op {
            DiskOp::Write { file, parts, .. } if file.name().starts_with("superblock") => {
                parts.iter().try_for_each(|(_, copy)| self.inspect_superblock(copy))
            }
            DiskOp::Rename { from, .. } if !self.unlinked.contains(from) => {
                self.is_durable(from, None)
            }
            _ => return Ok(()),
        };
        self.findings.push(found.clone());
        found.map_err(|what| io::Error::other(format!("{op:?} is refused: {what}")))
    }

    fn inspect_superblock(&mut self, copy: &[u8]) -> Result<(), String> {
        let mut manifest = String::new();
        let files = files_behind(copy, |file, len| {
            manifest = file.to_string();
            let mut bytes = vec![0; len as usize];
            self.read(file, 0, &mut bytes).map(|()| bytes)
        });
        // Ignore files with injected damage: they say nothing about the order of writes.
        let damaged = self.damaged.clone();
        let excused = |what: String| match damaged.iter().any(|file| what.contains(file.name())) {
            true => Ok(()),
            false => Err(what),
        };
        match files {
            Ok(mut files) => {
                files.retain(|(file, _)| !self.is_work_of_tool(file));
                let mut files = files.iter();
                files.try_for_each(|(file, len)| self.is_durable(file, Some(*len)).or_else(excused))
            }
            Err(what) => excused(format!("{manifest}: {what}")),
        }
    }

    /// Checks that a file would survive a power failure unchanged, with the wanted length.
    fn is_durable(&mut self, name: &FileName, wanted: Option<u64>) -> Result<(), String> {
        let file = self.file(name).map_err(|error| error.to_string())?;
        let len = file.bytes.len() as u64;
        let unsynced = file.undo.iter().map(|replaced| replaced.old.len()).sum::<usize>();
        match unsynced == 0 && file.len_durable == len && wanted.is_none_or(|wanted| wanted == len)
        {
            true => Ok(()),
            false => Err(format!(
                "{name} has {len} bytes, {unsynced} of them written and not synced; {} would survive, {} are wanted",
                file.len_durable,
                wanted.unwrap_or(len)
            )),
        }
    }

    /// Interrupts an operation in progress. Each of its sectors or names is old or new, at random.
    fn tear(&mut self, op: DiskOp, loss: &mut Loss) {
        match op {
            DiskOp::Write { file, parts, .. } => self.tear_write(&file, parts.iter(), loss),
            DiskOp::Create { file, len } => {
                if self.rng.chance(50) {
                    // The file may exist with any length, because the operation has not returned.
                    let blocks = len / SECTOR as u64;
                    let kept = self.rng.between(0, blocks) * SECTOR as u64;
                    let _ = self.create(&file, kept);
                }
            }
            DiskOp::Rename { .. } | DiskOp::Remove { .. } => {
                if self.rng.chance(50) {
                    let step = self.tick();
                    let _ = self.perform(op, step, Covers::All);
                }
            }
            DiskOp::Read { .. } | DiskOp::Finished(_) => {}
            DiskOp::Compute(_) => unreachable!("it is made"),
        }
    }

    fn tear_write<'a>(
        &mut self,
        name: &FileName,
        parts: impl Iterator<Item = &'a (u64, Buffer)>,
        loss: &mut Loss,
    ) {
        let step = self.tick();
        for (offset, part) in parts {
            for (i, sector) in part.chunks(SECTOR).enumerate() {
                if self.rng.chance(50) {
                    loss.bytes_lost += sector.len() as u64;
                    continue;
                }
                let Ok(file) = self.file(name) else { return };
                file.write(*offset as usize / SECTOR + i, sector, Some(step));
            }
        }
    }

    fn lose_unsynced(&mut self, loss: &mut Loss) {
        self.files.values_mut().for_each(|file| file.lose_unsynced(&mut self.rng, loss));
    }
}

impl File {
    fn lose_unsynced(&mut self, rng: &mut Rng, loss: &mut Loss) {
        let undo = std::mem::take(&mut self.undo);
        let mut sectors: BTreeMap<usize, Vec<&[u8]>> = BTreeMap::new();
        for Replaced { sector, old, .. } in &undo {
            for (i, old) in old.chunks(SECTOR).enumerate() {
                sectors.entry(sector + i).or_default().push(old);
            }
        }
        for (sector, versions) in sectors {
            // The medium may have any version since the last sync.
            let kept = rng.below(versions.len() as u64 + 1) as usize;
            match versions.get(kept) {
                Some(old) => {
                    loss.bytes_lost += SECTOR as u64;
                    self.put(sector, old);
                }
                None => loss.bytes_kept += SECTOR as u64,
            }
        }
        if (self.bytes.len() as u64) > self.len_durable && rng.chance(50) {
            let len = rng.between(self.len_durable, self.bytes.len() as u64);
            self.bytes.truncate(len as usize / SECTOR * SECTOR);
        }
        self.len_durable = self.bytes.len() as u64;
    }

    /// Writes at a sector. With a `step`, the write is not durable yet, so the old data are kept
    /// for a crash. `step` is `None` if the same operation syncs the write.
    fn write(&mut self, sector: usize, bytes: &[u8], step: Option<u64>) {
        let start = sector * SECTOR;
        let end = start + bytes.len().next_multiple_of(SECTOR);
        if self.bytes.len() < end {
            self.bytes.resize(end, 0);
        }
        match step {
            Some(step) => {
                self.undo.push(Replaced { step, sector, old: self.bytes[start..end].to_vec() });
            }
            None => {
                self.forget(sector, end / SECTOR);
                self.len_durable = self.len_durable.max(end as u64);
            }
        }
        self.marks.retain(|marked, _| !(sector..end / SECTOR).contains(marked));
        self.put(sector, bytes);
    }

    /// Forgets the old data of these sectors, because the new data are durable.
    fn forget(&mut self, from: usize, below: usize) {
        for Replaced { step, sector, old } in std::mem::take(&mut self.undo) {
            let split = |at: usize| at.saturating_sub(sector).min(old.len() / SECTOR) * SECTOR;
            let (before, behind) = (&old[..split(from)], &old[split(below)..]);
            for (sector, old) in [(sector, before), (below.max(sector), behind)] {
                if !old.is_empty() {
                    self.undo.push(Replaced { step, sector, old: old.to_vec() });
                }
            }
        }
    }

    fn put(&mut self, sector: usize, bytes: &[u8]) {
        let start = sector * SECTOR;
        if let Some(place) = self.bytes.get_mut(start..start + bytes.len()) {
            place.copy_from_slice(bytes);
        }
    }

    /// A sync that was issued at `begun` has succeeded. The writes that had ended by then are
    /// durable.
    fn sync(&mut self, begun: u64) {
        self.undo.retain(|replaced| replaced.step > begun);
        self.len_durable = self.bytes.len() as u64;
    }
}

fn not_found(name: &FileName) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("there is no {name}"))
}
