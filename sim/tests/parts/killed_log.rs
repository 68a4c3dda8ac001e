//! Tests a process that is killed while its log deletes a segment, followed by a power failure.
//!
//! The killed process has emptied the headers of the segment, but has not synced them. The power
//! failure can bring the segment back. If the next segments were deleted in the meantime, the log
//! would have a gap.

use bytes::Bytes;
use holdfast_core::entry::{Append, Entry, EntryKind, HardState};
use holdfast_core::id::{ClusterId, Incarnation, Index, MemberId, Position, Term};
use holdfast_core::support::rng::Rng;
use holdfast_sim::hardware::disk::{Latency, SimDisk};
use holdfast_storage::disk::{Disk, DiskOp, Token};
use holdfast_storage::wal::{Wal, WalIdentity, WalOptions};

const OPTIONS: WalOptions = WalOptions {
    segment_bytes: 64 << 10,
    first_segment_bytes: 64 << 10,
    depth: 1,
    group_bytes: 1,
    reserve_bytes: 16 << 10,
};

fn identity(run: u64) -> WalIdentity {
    let (cluster, member) = (ClusterId(1), MemberId(1));
    WalIdentity { cluster, member, incarnation: Incarnation(run), boot: 1 }
}

/// A log, with the disk operations that it has submitted.
struct Log<'d> {
    disk: &'d SimDisk,
    wal: Wal,
    ops: Vec<(Token, DiskOp)>,
}

impl Log<'_> {
    fn perform_all(&mut self) {
        while let Some((token, op)) = self.ops.pop() {
            let result = self.disk.perform(op);
            self.wal.completed(token.number, result, &mut self.ops).expect("the disk works");
        }
    }

    fn append(&mut self, indexes: std::ops::RangeInclusive<u64>) {
        for index in indexes {
            let at = Position::new(index, 1);
            let entry = Entry { at, kind: EntryKind::Normal, data: Bytes::from(vec![1; 4000]) };
            let hard_state = HardState { term: Term(1), vote: None, commit: Index(index) };
            let append = Append { seq: self.wal.next_seq(), hard_state, entries: vec![entry] };
            self.wal.append(append, &mut self.ops);
            self.perform_all();
        }
    }
}

#[test]
fn a_deleted_segment_does_not_come_back_after_a_kill_and_a_power_failure() {
    for seed in 0..200 {
        let disk = SimDisk::new(Rng::new(seed), Latency::default(), 64 << 20);
        let wal = Wal::create(&disk, identity(1), OPTIONS).expect("an empty disk takes a log");
        let mut log = Log { disk: &disk, wal, ops: Vec::new() };
        log.append(1..=60);
        log.wal.purge(Index(12), &mut log.ops);
        assert!(!log.ops.is_empty(), "the first segment goes");
        for (token, op) in log.ops {
            disk.begin(token, op);
        }
        disk.kill();

        let recovered = Wal::recover(&disk, identity(2), OPTIONS, Position::new(40, 1));
        let (wal, _) = recovered.expect("the log is whole");
        let mut log = Log { disk: &disk, wal, ops: Vec::new() };
        log.wal.purge(Index(40), &mut log.ops);
        log.perform_all();
        disk.crash();

        let recovered = Wal::recover(&disk, identity(3), OPTIONS, Position::new(40, 1));
        if let Err(fault) = recovered {
            panic!("seed {seed}: {fault}");
        }
    }
}
