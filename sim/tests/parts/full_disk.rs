//! Tests a member on a full disk that never overwrites a block in place.
//!
//! btrfs, ZFS and thin volumes behave in this way.
//!
//! The member must behave as on any full disk. It refuses puts, but reads, deletes and restarts
//! work. When there is space again, it accepts puts.
//!
//! The member is alone in its cluster. The simulator's seeds test clusters and crashes on such
//! disks.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{
    Ask, DeleteRange, Identity, KeyRange, Op, Put, RangeEnd, Request,
};
use holdfast_core::api::response;
use holdfast_core::api::response::Response;
use holdfast_core::id::{ClusterId, Incarnation, MemberId, RequestId};
use holdfast_core::limits::Limits;
use holdfast_core::node::input::Input;
use holdfast_core::store::View;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_member::driver::recovery::{BootConfig, boot};
use holdfast_member::driver::{Driver, DriverInput, DriverOrder};
use holdfast_sim::hardware::disk::{Latency, Overwrites, SimDisk};
use holdfast_storage::disk::{Disk, DiskOp, FileName};
use holdfast_storage::engine::EngineOptions;
use holdfast_storage::wal::WalOptions;

const ROOM: u64 = 64 << 20;
const TURN: Duration = Duration::from_millis(10);

struct Alone {
    disk: Arc<SimDisk>,
    driver: Driver,
    now: Instant,
    inbox: Vec<DriverInput>,
    run: u64,
    asked: u64,
    /// The number of warnings about failed checkpoints.
    checkpoint_warnings: usize,
}

pub(crate) fn config(run: u64) -> BootConfig {
    let member = response::Member {
        id: MemberId(1),
        name: String::from("alone"),
        peer_urls: vec![String::from("http://alone:2380")],
        client_urls: Vec::new(),
        is_learner: false,
    };
    BootConfig {
        cluster: ClusterId(1),
        member: MemberId(1),
        incarnation: Incarnation(run),
        boot_id: 1,
        limits: Limits::default(),
        seed: run,
        genesis: vec![member],
        wal: WalOptions {
            segment_bytes: 64 << 10,
            reserve_bytes: 64 << 10,
            ..WalOptions::default()
        },
        engine: EngineOptions { seed: run, ..EngineOptions::default() },
        force_new: false,
        raise: Default::default(),
        accepted_copy: None,
        archives: false,
        advertised: None,
    }
}

fn start(disk: &Arc<SimDisk>, run: u64, now: Instant) -> Driver {
    let booted = boot(disk.clone(), &config(run), now).unwrap_or_else(|fault| panic!("{fault}"));
    Driver::new(booted, now)
}

impl Alone {
    fn new(overwrites: Overwrites) -> Alone {
        let disk = SimDisk::new(Rng::new(1), Latency::default(), ROOM).overwriting(overwrites);
        let disk = Arc::new(disk);
        let now = Instant(1);
        let driver = start(&disk, 1, now);
        let (inbox, checkpoint_warnings) = (Vec::new(), 0);
        let mut alone = Alone { disk, driver, now, inbox, run: 1, asked: 0, checkpoint_warnings };
        alone.put("a").expect("there is room");
        alone.put("b").expect("there is room");
        alone.pass(Duration::from_secs(2));
        alone
    }

    /// Restarts the member after its process was killed, or with `power` after a power failure.
    fn restart(&mut self, power: bool) {
        let _ = if power { self.disk.crash() } else { self.disk.kill() };
        self.run += 1;
        self.inbox.clear();
        self.driver = start(&self.disk, self.run, self.now);
        self.pass(Duration::from_secs(2));
    }

    fn turn(&mut self) {
        self.now = self.now + TURN;
        let turned = self.driver.turn(self.now, &mut self.inbox);
        turned.unwrap_or_else(|fault| panic!("it halts: {fault}"));
        let warnings = self.driver.output.warnings.iter();
        self.checkpoint_warnings += warnings.filter(|text| text.contains("no checkpoint")).count();
        for order in self.driver.output.orders.drain(..) {
            let DriverOrder::Disk(token, op) = order else { continue };
            self.disk.begin(token, op);
            self.inbox.extend(self.disk.finish(token).map(DriverInput::Completed));
        }
    }

    fn pass(&mut self, time: Duration) {
        (0..time.as_millis() / TURN.as_millis()).for_each(|_| self.turn());
    }

    fn ask(&mut self, ask: Ask) -> Result<Response, Rejection> {
        self.asked += 1;
        let (member, incarnation) = (MemberId(1), Incarnation(self.run));
        let id = RequestId { member, incarnation, sequence: self.asked };
        let deadline = self.now + Duration::from_secs(7);
        let request = Request { id, identity: Identity::default(), ask, deadline };
        self.inbox.push(DriverInput::Core(Input::Request(request)));
        for _ in 0..1_000 {
            self.turn();
            if let Some(reply) = self.driver.output.replies.drain(..).find(|reply| reply.id == id) {
                return reply.result;
            }
        }
        panic!("no answer in ten seconds")
    }

    fn put(&mut self, key: &'static str) -> Result<Response, Rejection> {
        let put = Put { key: key.into(), value: "value".into(), ..Put::default() };
        self.ask(Ask::Propose(Op::Put(put)))
    }

    fn delete(&mut self, key: &'static str) -> Result<Response, Rejection> {
        let keys = KeyRange { start: key.into(), end: RangeEnd::Single };
        self.ask(Ask::Propose(Op::DeleteRange(DeleteRange { keys, prev_kv: false })))
    }

    /// The keys that exist, among all keys that these tests use.
    fn keys(&self) -> Vec<&'static str> {
        let state = self.driver.engine().snapshot();
        let is_there =
            |key: &&str| state.row(key.as_bytes()).is_some_and(|row| !row.is_tombstone());
        ["a", "b", "c", "d"].into_iter().filter(is_there).collect()
    }

    /// Fills the disk. The first put after that may still find space.
    fn fill(&mut self) {
        self.disk.set_capacity(self.disk.used());
        let _ = self.put("c");
    }
}

#[test]
fn a_full_disk_that_overwrites_elsewhere_refuses_puts_and_nothing_else() {
    refuses_puts_and_nothing_else(Overwrites::Elsewhere);
}

/// The disk needs free space to overwrite a block, but does not report that.
#[test]
fn a_full_thin_volume_refuses_puts_and_nothing_else() {
    refuses_puts_and_nothing_else(Overwrites::ElsewhereUnseen);
}

fn refuses_puts_and_nothing_else(overwrites: Overwrites) {
    let mut alone = Alone::new(overwrites);
    alone.fill();
    assert_eq!(alone.put("d"), Err(Rejection::NoSpace));
    alone.ask(Ask::ReadIndex).expect("reads go on");
    assert_eq!(alone.keys(), ["a", "b", "c"]);
    alone.delete("a").expect("deletes go on");
    alone.delete("c").expect("deletes go on");
    for power in [false, true] {
        alone.restart(power);
        assert_eq!(alone.keys(), ["b"], "nothing acknowledged is lost");
        alone.ask(Ask::ReadIndex).expect("it leads again, and reads go on");
        assert_eq!(alone.put("d"), Err(Rejection::NoSpace));
        alone.delete("c").expect("deletes go on");
    }
    alone.disk.set_capacity(ROOM);
    alone.pass(Duration::from_secs(5));
    alone.put("d").expect("there is room again");
    alone.restart(true);
    assert_eq!(alone.keys(), ["b", "d"]);
}

/// The data directory has no `wal/reserve`, because an old release made it, and the disk is almost
/// full.
#[test]
fn a_start_recreates_a_missing_reserve_file_on_an_almost_full_disk() {
    let mut alone = Alone::new(Overwrites::Elsewhere);
    let reserve = FileName::new("wal", "reserve");
    alone.disk.perform(DiskOp::Remove { file: reserve.clone() }).expect("it is there");
    alone.disk.set_capacity(alone.disk.used() + (96 << 10));
    alone.restart(false);
    alone.put("d").expect("there is room for puts");
    alone.disk.perform(DiskOp::Remove { file: reserve }).expect("it is there again");
}

/// A member that has started on a full disk, with a log that no checkpoint has shortened.
fn restarted_with_a_long_log() -> Alone {
    let mut alone = Alone::new(Overwrites::Elsewhere);
    (0..100).for_each(|_| drop(alone.put("a").expect("there is room")));
    let revision = alone.driver.engine().snapshot().mark().revision;
    let compact = Op::Compact { revision };
    alone.ask(Ask::Propose(compact)).expect("it is a revision");
    alone.pass(Duration::from_secs(2));
    // Removes the log's spare segments. With no next segment and no space for the superblock, the
    // disk still counts as full after the restart.
    for (file, _) in alone.disk.list("wal").expect("it is there") {
        let mut header = [0; 8];
        alone.disk.read(&file, 0, &mut header).expect("it is there");
        if header == [0; 8] {
            alone.disk.perform(DiskOp::Remove { file }).expect("it is there");
        }
    }
    alone.disk.set_capacity(alone.disk.used());
    alone.restart(false);
    assert_eq!(alone.put("d"), Err(Rejection::NoSpace));
    alone
}

/// This much space is enough for a checkpoint. Only that checkpoint frees enough for a log segment.
const ROOM_FOR_A_CHECKPOINT: u64 = 200 << 10;

#[test]
fn a_checkpoint_that_waits_for_the_superblock_is_made_as_soon_as_there_is_room() {
    let mut alone = restarted_with_a_long_log();
    alone.disk.set_capacity(alone.disk.used() + ROOM_FOR_A_CHECKPOINT);
    alone.pass(Duration::from_secs(3));
    alone.put("d").expect("there is room again");
    assert_eq!(alone.keys(), ["a", "b", "d"]);
}

#[test]
fn a_checkpoint_that_has_failed_for_minutes_is_made_when_there_is_room() {
    let mut alone = restarted_with_a_long_log();
    alone.pass(Duration::from_secs(300));
    assert!((5..=11).contains(&alone.checkpoint_warnings), "{}", alone.checkpoint_warnings);
    assert_eq!(alone.put("d"), Err(Rejection::NoSpace));
    alone.disk.set_capacity(alone.disk.used() + ROOM_FOR_A_CHECKPOINT);
    alone.pass(Duration::from_secs(33));
    alone.put("d").expect("there is room again");
    assert_eq!(alone.keys(), ["a", "b", "d"]);
}

/// Other users of the disk have taken the space of the reserve. Writes must wait for space.
#[test]
fn without_a_reserve_file_reads_go_on_and_writes_wait_for_room() {
    let mut alone = Alone::new(Overwrites::ElsewhereUnseen);
    let reserve = FileName::new("wal", "reserve");
    alone.disk.perform(DiskOp::Remove { file: reserve }).expect("it is there");
    alone.fill();
    let refused = alone.put("d").expect_err("there is no room");
    assert!(matches!(refused, Rejection::NoSpace | Rejection::Timeout), "{refused:?}");
    alone.ask(Ask::ReadIndex).expect("reads go on");
    assert_eq!(alone.keys(), ["a", "b"]);
    for power in [false, true] {
        alone.restart(power);
        assert_eq!(alone.keys(), ["a", "b"], "it starts, and shows what it has");
    }
    alone.disk.set_capacity(ROOM);
    alone.pass(Duration::from_secs(5));
    alone.put("d").expect("there is room again");
    alone.restart(true);
    assert!(alone.keys().ends_with(&["d"]));
}
