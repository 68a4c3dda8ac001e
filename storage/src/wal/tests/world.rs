//! A log on a disk in memory, with a simple model that remembers every state of the log.
//!
//! Disk operations wait in a list until the test performs them, in any order. A crash writes some
//! sectors of the parts that were waiting. Left out: the choice of the next step, which a random
//! test or a scene makes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use holdfast_core::entry::{Append, Entry, EntryKind, HardState};
use holdfast_core::id::{ClusterId, Incarnation, Index, MemberId, Position, Term};
use holdfast_core::message::SnapshotMeta;
use holdfast_core::store::Fault;
use holdfast_core::support::rng::Rng;

use crate::disk::{Buffer, Disk, DiskOp, DiskSpace, FileName, Image, MemoryDisk, Token};
use crate::wal::{RecoveredLog, Wal, WalIdentity, WalOptions};

/// The size of the segments in most tests.
pub(super) const SMALL: u64 = 64 << 10;

/// The unit that a disk writes as a whole, in bytes.
const SECTOR: usize = 512;

pub(super) fn identity(incarnation: u64) -> WalIdentity {
    let (cluster, member) = (ClusterId(0xc1), MemberId(0x1));
    WalIdentity { cluster, member, incarnation: Incarnation(incarnation), boot: 7 }
}

pub(super) fn entry(index: u64, term: u64, len: usize) -> Entry {
    let name = [index.to_le_bytes(), term.to_le_bytes()].concat();
    let at = Position::new(index, term);
    Entry { at, kind: EntryKind::Normal, data: name.into_iter().cycle().take(len).collect() }
}

pub(super) fn hard_state(term: u64, vote: u64, commit: u64) -> HardState {
    let vote = Some(vote).filter(|vote| *vote != 0).map(MemberId);
    HardState { term: Term(term), vote, commit: Index(commit) }
}

pub(super) fn snapshot(at: Position) -> SnapshotMeta {
    SnapshotMeta { at, voters: Vec::new(), learners: Vec::new() }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct State {
    pub base: u64,
    pub entries: BTreeMap<u64, Entry>,
    pub hard_state: HardState,
}

impl State {
    pub(super) fn last(&self) -> u64 {
        self.entries.keys().next_back().copied().unwrap_or(self.base)
    }

    pub(super) fn take(&mut self, append: &Append) {
        if let Some(first) = append.entries.first() {
            self.entries.split_off(&first.at.index.0);
        }
        self.entries.extend(append.entries.iter().map(|entry| (entry.at.index.0, entry.clone())));
        self.hard_state = append.hard_state;
    }

    /// The result that recovery must return for this state.
    pub(super) fn expected(&self, after: u64) -> (Vec<Entry>, HardState) {
        let entries = self.entries.range(after + 1..).map(|(_, entry)| entry.clone()).collect();
        let mut hard_state = self.hard_state;
        hard_state.commit = Index(hard_state.commit.0.min(self.last()).max(after));
        (entries, hard_state)
    }
}

pub(super) struct World {
    pub disk: MemoryDisk,
    pub wal: Wal,
    pub options: WalOptions,
    pub waiting: Vec<(Token, DiskOp)>,
    /// The states by append number. The first is the empty log.
    pub states: Vec<State>,
    pub after: Position,
    pub incarnation: u64,
}

impl World {
    pub(super) fn new(segment_bytes: u64, depth: usize) -> World {
        World::on(MemoryDisk::new(), segment_bytes, depth)
    }

    pub(super) fn on(disk: MemoryDisk, segment_bytes: u64, depth: usize) -> World {
        World::growing(disk, segment_bytes..=segment_bytes, depth)
    }

    pub(super) fn growing(disk: MemoryDisk, lengths: RangeInclusive<u64>, depth: usize) -> World {
        let (first_segment_bytes, segment_bytes) = lengths.into_inner();
        let reserve_bytes = if disk.overwrites_need_room() { 16 << 10 } else { 0 };
        let options = WalOptions {
            segment_bytes,
            first_segment_bytes,
            depth,
            reserve_bytes,
            ..WalOptions::default()
        };
        let wal = Wal::create(&disk, identity(1), options).expect("an empty folder takes a log");
        let states = vec![State::default()];
        let (waiting, after) = (Vec::new(), Position::default());
        World { disk, wal, options, waiting, states, after, incarnation: 1 }
    }

    pub(super) fn state(&self) -> &State {
        self.states.last().expect("there is the empty one")
    }

    pub(super) fn append(&mut self, entries: Vec<Entry>, hard_state: HardState) {
        let append = Append { seq: self.wal.next_seq(), hard_state, entries };
        let mut state = self.state().clone();
        state.take(&append);
        self.states.push(state);
        self.wal.append(append, &mut self.waiting);
        assert_eq!(self.states.len() as u64, self.wal.next_seq().0);
    }

    /// Appends, and performs all operations that follow.
    pub(super) fn write(&mut self, entries: Vec<Entry>, hard_state: HardState) {
        self.append(entries, hard_state);
        self.perform_all();
    }

    /// Purges the log, and performs all operations that follow.
    pub(super) fn purge(&mut self, upto: u64) {
        self.wal.purge(Index(upto), &mut self.waiting);
        self.perform_all();
    }

    /// Limits the free space of the disk.
    pub(super) fn leave(&self, bytes: u64) {
        let DiskSpace { free, total } = self.disk.space().expect("is known");
        self.disk.set_capacity(total - free + bytes);
    }

    /// The image of the disk, with a change in one file.
    pub(super) fn changed(&self, file: &FileName, change: impl FnOnce(&mut Vec<u8>)) -> Image {
        let mut image = self.disk.image();
        change(image.get_mut(file).expect("it is there"));
        image
    }

    /// The image of the disk, with only the files for which `stays` holds.
    pub(super) fn only(&self, stays: impl Fn(&FileName) -> bool) -> Image {
        self.disk.image().into_iter().filter(|(file, _)| stays(file)).collect()
    }

    /// Recovers another log from an image, with the options and the checkpoint of this one.
    pub(super) fn recovered(&self, image: Image) -> Result<RecoveredLog, Fault> {
        let disk = MemoryDisk::from_image(image);
        Wal::recover(&disk, identity(99), self.options, self.after).map(|(_, log)| log)
    }

    pub(super) fn perform(&mut self, at: usize) {
        let (token, op) = self.waiting.swap_remove(at);
        let result = self.disk.perform(op);
        let before = self.wal.synced();
        let synced = self.wal.completed(token.number, result, &mut self.waiting);
        let synced = synced.expect("this disk does not fail");
        assert_eq!(synced.unwrap_or(before), self.wal.synced());
    }

    pub(super) fn perform_all(&mut self) {
        while !self.waiting.is_empty() {
            self.perform(0);
        }
        assert!(self.wal.is_full() || self.wal.queued_bytes() == 0, "nothing waits");
    }

    /// The disk as a crash might leave it.
    pub(crate) fn torn_image(&self, rng: &mut Rng) -> Image {
        let disk = MemoryDisk::from_image(self.disk.image());
        for (_, op) in &self.waiting {
            match op {
                DiskOp::Write { file, parts, .. } => {
                    let parts = parts.iter().filter_map(|(at, bytes)| {
                        let mut old = vec![0; bytes.len()];
                        disk.read(file, *at, &mut old).ok()?;
                        Some((*at, torn(&old, bytes, rng)))
                    });
                    let (parts, file) = (parts.collect(), file.clone());
                    disk.perform(DiskOp::Write { file, parts, sync: false }).expect("it exists");
                }
                DiskOp::Create { file, len } if rng.chance(50) => {
                    let len = if rng.chance(50) { *len } else { len / 8192 * 4096 };
                    let file = file.clone();
                    disk.perform(DiskOp::Create { file, len }).expect("it is new");
                }
                DiskOp::Rename { from, to } if rng.chance(50) => {
                    let (from, to) = (from.clone(), to.clone());
                    disk.perform(DiskOp::Rename { from, to }).expect("it exists");
                }
                DiskOp::Remove { file } if rng.chance(50) => {
                    disk.perform(DiskOp::Remove { file: file.clone() }).expect("removes");
                }
                _ => {}
            }
        }
        disk.image()
    }

    pub(super) fn restart(&mut self, image: Image) -> RecoveredLog {
        self.try_restart(image).unwrap_or_else(|fault| panic!("{fault}"))
    }

    pub(crate) fn try_restart(&mut self, image: Image) -> Result<RecoveredLog, Fault> {
        self.incarnation += 1;
        let capacity = self.disk.space().expect("is known").total;
        let disk = MemoryDisk::from_image(image);
        disk.set_capacity(capacity);
        self.disk = match self.disk.overwrites_need_room() {
            true => disk.overwriting_elsewhere(),
            false => disk,
        };
        let identity = identity(self.incarnation);
        let (wal, log) = Wal::recover(&self.disk, identity, self.options, self.after)?;
        self.wal = wal;
        self.waiting.clear();
        Ok(log)
    }

    /// Restarts the log from an image, and compares it with the model. Everything that was synced
    /// must be there, and the log must be in the state after some append.
    pub(crate) fn restart_checked(&mut self, image: Image) -> RecoveredLog {
        let synced = self.wal.synced().0;
        let log = self.restart(image);
        let seq = log.last_seq.0;
        assert!(seq >= synced, "w{synced} was synced, the log ends with w{seq}");
        assert!((seq as usize) < self.states.len(), "w{seq} was never appended");
        self.states.truncate(seq as usize + 1);
        let (entries, hard_state) = self.state().expected(self.after.index.0);
        assert_eq!(log.entries, entries, "the entries of w{seq}");
        assert_eq!(log.hard_state, hard_state, "the hard state of w{seq}");
        self.states.last_mut().expect("it is there").hard_state = hard_state;
        assert_eq!((self.wal.synced(), self.wal.next_seq()), (log.last_seq, log.last_seq.next()));
        log
    }
}

/// A mix of old and new sectors.
fn torn(old: &[u8], new: &[u8], rng: &mut Rng) -> Buffer {
    let percent = [0, 10, 50, 90, 100][rng.below(5) as usize];
    let mut bytes = old.to_vec();
    let sectors = bytes.chunks_mut(SECTOR).zip(new.chunks(SECTOR));
    for (old, new) in sectors {
        if rng.chance(percent) {
            old.copy_from_slice(new);
        }
    }
    Buffer::from_slice(&bytes)
}
