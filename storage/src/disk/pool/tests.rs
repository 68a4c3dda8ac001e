//! Tests of the pool's laws, on a disk that can be stopped and made to fail.
//!
//! Left out: the disk itself, which has its own suite, and the rules for all queues
//! (`disk/queues.rs`).

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use super::Pool;
use crate::disk::{
    BLOCK, Buffer, Completion, Disk, DiskOp, DiskQueue, DiskSpace, Done, FileName, MemoryDisk,
    NoRoom, Owner, Token,
};

/// A disk in memory that records its writes, blocks them until the test opens the latch, and fails
/// writes of certain bytes.
#[derive(Default)]
struct Latch {
    disk: MemoryDisk,
    seen: Mutex<Vec<(u8, bool)>>,
    open: Mutex<bool>,
    opened: Condvar,
}

impl Latch {
    const BAD: u8 = 99;
    /// The disk has no room for writes that begin with this byte.
    const LARGE: u8 = 98;

    fn open(&self) {
        *self.open.lock().expect("not poisoned") = true;
        self.opened.notify_all();
    }
}

impl Disk for Latch {
    fn list(&self, folder: &str) -> io::Result<Vec<(FileName, u64)>> {
        self.disk.list(folder)
    }

    fn read(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.disk.read(file, offset, into)
    }

    fn perform(&self, op: DiskOp) -> io::Result<Done> {
        let mut open = self.open.lock().expect("not poisoned");
        while !*open {
            open = self.opened.wait(open).expect("not poisoned");
        }
        let DiskOp::Write { file, parts, sync } = op else { return self.disk.perform(op) };
        let byte = parts.first().map_or(0, |(_, part)| part[0]);
        self.seen.lock().expect("not poisoned").push((byte, sync));
        match byte {
            Latch::BAD => Err(io::ErrorKind::StorageFull.into()),
            Latch::LARGE => Err(NoRoom::error(io::ErrorKind::StorageFull.into(), file, parts)),
            _ => self.disk.perform(DiskOp::Write { file, parts, sync }),
        }
    }

    fn space(&self) -> io::Result<DiskSpace> {
        self.disk.space()
    }
}

fn create(file: &FileName) -> DiskOp {
    DiskOp::Create { file: file.clone(), len: 4 * BLOCK as u64 }
}

fn write(file: &FileName, byte: u8) -> DiskOp {
    let parts = vec![(0, Buffer::from_slice(&[byte; BLOCK]))];
    DiskOp::Write { file: file.clone(), parts, sync: true }
}

fn token(owner: Owner, number: u64) -> Token {
    Token { owner, number }
}

fn reap(pool: &Pool, count: usize) -> Vec<Completion> {
    let mut done = Vec::new();
    let start = Instant::now();
    while done.len() < count {
        assert!(start.elapsed() < Duration::from_secs(20), "{} of {count} completed", done.len());
        pool.reap(&mut done);
        std::thread::yield_now();
    }
    done
}

/// A pool with the files `wal/a` and `wal/b`. These writes, each of one byte value, have queued up
/// while its log thread was blocked in a write of the byte 1.
fn queued(writes: impl IntoIterator<Item = (&'static str, u8)>) -> (Arc<Latch>, Pool) {
    let (latch, file) = (Arc::new(Latch::default()), |name| FileName::new("wal", name));
    latch.disk.perform(create(&file("a"))).expect("creates");
    latch.disk.perform(create(&file("b"))).expect("creates");
    let pool = Pool::new(latch.clone(), Box::new(|| {}));
    pool.submit(token(Owner::Wal, 1), write(&file("a"), 1));
    // Wait until the thread has taken this write. Otherwise the next write would share its sync.
    while !pool.log.is_idle() {
        std::thread::yield_now();
    }
    for (number, (name, byte)) in (2..).zip(writes) {
        pool.submit(token(Owner::Wal, number), write(&file(name), byte));
    }
    latch.open();
    (latch, pool)
}

#[test]
fn writes_that_wait_for_one_file_share_a_sync() {
    let (latch, pool) = queued([("a", 2), ("a", 3), ("b", 4), ("a", 5)]);
    let done = reap(&pool, 5);
    let order: Vec<_> = done.iter().map(|completion| completion.token.number).collect();
    assert_eq!(order, [1, 2, 3, 4, 5], "in the order of submission");
    assert!(done.iter().all(|completion| completion.result.is_ok()));
    let seen = latch.seen.lock().expect("not poisoned").clone();
    assert_eq!(seen, [(1, true), (2, false), (3, true), (4, true), (5, true)]);
}

#[test]
fn writes_that_share_a_sync_with_a_failed_write_fail_too() {
    let (_, pool) = queued([("a", 2), ("a", Latch::BAD), ("a", 4)]);
    let done = reap(&pool, 4);
    let failed: Vec<_> = done.iter().map(|completion| completion.result.is_err()).collect();
    assert_eq!(failed, [false, true, true, true]);
    for completion in done.iter().skip(1) {
        let error = completion.result.as_ref().expect_err("failed");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull, "the kind survives");
    }
}

#[test]
fn a_write_to_a_full_disk_is_returned_with_the_writes_queued_behind_it() {
    let (latch, pool) = queued([("a", 2), ("a", Latch::LARGE), ("a", 4)]);
    let mut done = reap(&pool, 4).into_iter().skip(1).map(|completion| completion.result);
    assert!(done.next().is_some_and(|result| result.is_ok()), "the one before was written");
    for byte in [Latch::LARGE, 4] {
        let error = done.next().expect("there are three").expect_err("was not written");
        let order = NoRoom::take(error).expect("it comes back").into_order();
        let DiskOp::Write { file, parts, sync: true } = order else { panic!("{order:?}") };
        assert_eq!((file, parts[0].0, parts[0].1[0]), (FileName::new("wal", "a"), 0, byte));
    }
    let seen = latch.seen.lock().expect("not poisoned").clone();
    assert_eq!(seen, [(1, true), (2, false), (Latch::LARGE, false), (0, true)], "and synced");
}

#[test]
fn operations_of_the_log_and_of_the_engine_complete_and_wake_the_owner() {
    let disk = Arc::new(MemoryDisk::new());
    let wakes = Arc::new(AtomicU64::new(0));
    let counter = wakes.clone();
    let wake = Box::new(move || {
        counter.fetch_add(1, Ordering::SeqCst);
    });
    let pool = Pool::new(disk, wake);
    let file = FileName::new("wal", "x");
    pool.submit(token(Owner::Wal, 1), create(&file));
    assert_eq!(reap(&pool, 1)[0].token.number, 1, "making a file is not the log thread's");
    pool.submit(token(Owner::Engine, 2), write(&file, 2));
    pool.submit(token(Owner::Wal, 3), write(&file, 3));
    reap(&pool, 2);
    assert!(wakes.load(Ordering::SeqCst) >= 2);
}

#[test]
fn dropping_the_pool_performs_all_submitted_operations() {
    let (latch, pool) = queued((2..50).map(|byte| ("a", byte)));
    drop(pool);
    let mut bytes = [0; 1];
    latch.read(&FileName::new("wal", "a"), 0, &mut bytes).expect("reads");
    assert_eq!(bytes, [49]);
}
