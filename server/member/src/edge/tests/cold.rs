//! Tests that an edge leaves values on the disk to its readers, which ask for many at a time.

use std::io;
use std::sync::Mutex;

use holdfast_core::api::response::TxnDone;
use holdfast_core::id::ClusterId;
use holdfast_core::node::output::Reclaim;
use holdfast_storage::disk::{DiskOp, DiskSpace, Done, FileName};
use holdfast_storage::engine::EngineIdentity;

use super::*;

/// A disk that records an `e` for each announced read, and an `r` for each actual read.
#[derive(Default)]
struct NotingDisk(MemoryDisk, Mutex<String>);

impl NotingDisk {
    fn take(&self) -> String {
        std::mem::take(&mut self.1.lock().expect("no holder panics"))
    }

    fn note(&self, what: char) {
        self.1.lock().expect("no holder panics").push(what);
    }
}

impl Disk for NotingDisk {
    fn list(&self, folder: &str) -> io::Result<Vec<(FileName, u64)>> {
        self.0.list(folder)
    }

    fn read(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.note('r');
        self.0.read(file, offset, into)
    }

    fn expect_read(&self, _: &FileName, _: u64, _: usize) {
        self.note('e');
    }

    fn perform(&self, op: DiskOp) -> io::Result<Done> {
        self.0.perform(op)
    }

    fn space(&self) -> io::Result<DiskSpace> {
        self.0.space()
    }
}

fn large_put(number: usize) -> Put {
    // Random bytes keep their size on the disk.
    let mut rng = holdfast_core::support::rng::Rng::new(number as u64);
    Put { value: (0..10_000).map(|_| rng.next() as u8).collect(), ..plain_put(number) }
}

/// An edge whose 500 values are on the disk only, each in a block of its own.
fn cold() -> (Rig, Arc<NotingDisk>) {
    let disk = Arc::new(NotingDisk::default());
    let mut rig = Rig::on(disk.clone(), &[MEMBER], aids::config(Limits::default()));
    for number in 0..500 {
        rig.apply(Op::Put(large_put(number * 7 % 500)));
    }
    rig.publish();
    aids::checkpoint(&mut rig.engine, &*disk, Reclaim::Nothing);
    rig.publish();
    let limit = rig.cache.counts().limit;
    rig.cache.set_limit(0);
    rig.cache.set_limit(limit);
    (rig, disk)
}

fn tick(engine: &mut Engine, disk: &NotingDisk) {
    let mut ops = Vec::new();
    engine.tick(&mut Vec::new(), &mut ops);
    aids::perform(engine, disk, ops);
}

#[test]
fn a_list_of_500_values_takes_five_growing_rounds_of_reads() {
    let (mut rig, disk) = cold();
    rig.ask(1, list());
    assert_eq!(disk.take(), "", "the edge does not wait for the disk");
    let AnswerBody::Range(page) = &rig.turn_until_idle()[&1].1.body else { panic!("no range") };
    assert_eq!(page.kvs.len(), 500);
    let rounds = [16, 32, 96, 275, 81].map(|count| "e".repeat(count) + &"r".repeat(count));
    assert_eq!(disk.take(), rounds.concat());
    rig.ask(2, list());
    assert!(rig.turn_until_idle().contains_key(&2) && disk.take().is_empty(), "they are cached");
}

#[test]
fn gets_of_values_on_the_disk_are_read_together() {
    let (mut rig, disk) = cold();
    (0..5).for_each(|call| rig.ask(call, get(call as usize)));
    assert_eq!(rig.turn_until_idle().len(), 5);
    assert_eq!(disk.take(), "eeeeerrrrr");
}

#[test]
fn a_watcher_gets_a_previous_pair_after_the_readers_have_loaded_it() {
    let (mut rig, disk) = cold();
    rig.watch(1, 0, true);
    rig.watch(2, 0, false);
    rig.poll();
    rig.put_all(0..3);
    assert_eq!((rig.poll(), disk.take()), (BTreeMap::from([(1, 0), (2, 3)]), "eee".into()));
    assert_eq!((rig.poll(), disk.take()), (BTreeMap::from([(1, 3)]), "rrr".into()));
}

#[test]
fn a_watcher_gets_past_events_after_the_readers_have_loaded_them() {
    let (mut rig, disk) = cold();
    rig.put_all(0..3);
    for (stream, start, events) in [(1, 502, 3), (2, 2, 503)] {
        rig.watch(stream, start, true);
        assert_eq!((rig.poll(), disk.take()), (BTreeMap::from([(stream, 0)]), String::new()));
        let polls = (0..1000).map(|_| rig.poll().values().sum::<usize>());
        assert_eq!(polls.sum::<usize>(), events);
        assert!(stream == 2 || disk.take() == "eeerrr", "the previous pairs are read together");
    }
}

#[test]
fn a_command_pauses_while_another_thread_reads_its_value() {
    let compare = Compare {
        keys: KeyRange::single(key(4)),
        result: CompareResult::Equal,
        target: CompareTarget::Value(large_put(4).value),
    };
    let keep = Put { ignore_value: true, value: Bytes::new(), ..large_put(3) };
    let txn = |compares, success| Op::Txn(Txn { compares, success, failure: Vec::new() });
    for op in
        [txn(vec![compare], vec![]), txn(vec![], vec![TxnOp::Put(keep.clone())]), Op::Put(keep)]
    {
        let (mut rig, disk) = cold();
        let id = RequestId { member: MEMBER, incarnation: Incarnation(1), sequence: 501 };
        let command = Command::new(id, Identity::default(), op);
        let mut applied = Applied::default();
        assert!(rig.engine.take_load().is_none());
        let mut advance = |rig: &mut Rig| {
            let (at, budget) = (Position::new(501, 1), &mut Budget::unbounded().without_waiting());
            rig.machine.advance((at, &command), &mut rig.engine, &mut applied, budget)
        };
        assert_eq!((advance(&mut rig), disk.take()), (Ok(false), String::new()));
        disk.perform(rig.engine.take_load().expect("it is wanted")).expect("it cannot fail");
        rig.engine.loaded();
        assert_eq!(disk.take(), "er");
        assert_eq!((advance(&mut rig), disk.take()), (Ok(true), String::new()));
        assert!(!matches!(
            applied.result,
            Err(_) | Ok(Body::Txn(TxnDone { succeeded: false, .. }))
        ));
    }
}

#[test]
fn hashes_and_filtered_ranges_of_old_revisions_are_left_to_the_readers() {
    let (mut rig, disk) = cold();
    rig.commit(put(0));
    let old = Range { serializable: true, revision: 501, mod_min: 2, ..Range::of(all()) };
    rig.ask(1, Query::Range(old));
    rig.ask(2, Query::HashKv { revision: 0 });
    assert_eq!(disk.take(), "");
    assert_eq!(rig.turn_until_idle().len(), 2);
}

#[test]
fn the_previous_pair_of_a_put_is_left_to_the_readers() {
    let (mut rig, disk) = cold();
    let put = Put { prev_kv: true, ..large_put(3) };
    rig.write(1, Query::Write(Write::Put(put.clone())), Op::Put(put));
    assert_eq!(disk.take(), "");
    assert!(matches!(rig.turn_until_idle()[&1].1.body, AnswerBody::Put(Some(_))));
    assert_eq!(disk.take(), "r");
}

#[test]
fn a_start_reads_the_values_ahead_as_far_as_memory_allows() {
    let (rig, disk) = cold();
    drop(rig);
    let start = |cache_bytes| {
        let (options, identity) =
            (EngineOptions::default(), EngineIdentity { cluster: ClusterId(1), member: MEMBER });
        options.cache.set_limit(cache_bytes);
        let mut engine = Engine::open(disk.clone(), identity, options).expect("it was saved");
        disk.take();
        (0..3).for_each(|_| tick(&mut engine, &disk));
        let (snapshot, noted) = (engine.publish(), disk.take());
        let values = (0..500).filter_map(|number| snapshot.row(&key(number)));
        (values.filter(|row| snapshot.is_in_memory(row.modified)).count(), noted)
    };
    let (cached, noted) = start(50 << 20);
    assert!(cached == 500 && noted.len() < 60, "{cached} values after {noted}");
    assert_eq!(start(1 << 20), (0, "eeee".to_owned()), "the system gets four pieces of 256 KiB");
    assert_eq!(start(0), (0, String::new()));
}

#[test]
fn many_misses_make_the_engine_fill_its_cache() {
    let (mut rig, disk) = cold();
    let snapshot = rig.engine.snapshot();
    let value = |number| snapshot.row(&key(number)).expect("it was put").modified;
    for (misses, is_filled) in [(0..5, false), (5..20, true)] {
        misses.for_each(|number| drop(snapshot.record(value(number))));
        tick(&mut rig.engine, &disk);
        assert_eq!((0..500).all(|number| snapshot.is_in_memory(value(number))), is_filled);
    }
    assert!(disk.take().len() < 60, "it reads many blocks at a time");
}
