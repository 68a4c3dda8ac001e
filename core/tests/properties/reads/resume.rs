//! Tests the cost of watchers that start in the past.

use holdfast_core::api::request::{KeyRange, Op, Put};
use holdfast_core::mvcc::Budget;
use holdfast_core::store::View;
use holdfast_core::time::Instant;
use holdfast_core::watch::{Hub, HubOptions, WatchCreate, WatchRequest, WatchStreamId};

use super::{Watched, World, all, put};

fn watch(keys: KeyRange, start: i64) -> WatchRequest {
    WatchRequest::Create(WatchCreate { keys, start, prev_kv: true, ..WatchCreate::default() })
}

const STREAM: WatchStreamId = WatchStreamId(1);

/// The watch state of an edge with one watcher of `keys`.
fn resuming(world: &World, keys: KeyRange, start: i64, has_loads: bool) -> Hub {
    let hub = Hub::new(HubOptions::default(), world.store.mark());
    let mut hub = if has_loads { hub.with_event_loads() } else { hub };
    hub.open(STREAM, Instant(0));
    hub.request(STREAM, watch(keys, start), &world.store);
    hub
}

/// Polls the stream once, and returns the number of its events.
fn poll(hub: &mut Hub, store: &Watched) -> usize {
    let (stream, mut out) = (hub.next_ready().expect("a watcher is behind"), Vec::new());
    hub.poll(stream, store, &mut Budget::new(256, 1 << 20), &mut out).expect("readable");
    out.iter().map(|response| response.events.len()).sum()
}

fn run_loads(hub: &mut Hub, store: &Watched) {
    while let Some(mut load) = hub.next_event_load() {
        while !load.step(store, &mut Budget::new(256, 1 << 20)) {}
        hub.events_loaded(load);
    }
}

/// Returns how many rows and records the watchers read to catch up, and how many events they get.
fn catch_up(world: &World, hub: &mut Hub) -> (usize, usize) {
    let mut events = 0;
    let cost = world.work(|store| {
        while hub.counts().behind > 0 {
            events += poll(hub, store);
            run_loads(hub, store);
        }
    });
    (cost, events)
}

fn resume(world: &World, keys: KeyRange, has_loads: bool) -> (usize, usize) {
    world.store.cached.take();
    catch_up(world, &mut resuming(world, keys, 2, has_loads))
}

#[test]
fn a_watcher_of_quiet_keys_resumes_at_the_same_cost_when_ten_times_as_far_behind() {
    let costs = [1000, 10_000].map(|keys| {
        let mut world = World::with_keys(keys);
        [60, 61, 60].into_iter().for_each(|key| world.put(key));
        world.delete(62..63);
        [false, true].map(|has_loads| {
            resume(&world, KeyRange::from_wire(put(60).key, put(70).key), has_loads)
        })
    });
    assert_eq!(costs[0], costs[1]);
    assert!(costs[0].iter().all(|(cost, events)| *cost < 80 && *events == 14), "{costs:?}");
}

/// The search for the watcher's changes is too long for one poll, so it continues as an `EventLoad`.
/// Thirty puts arrive meanwhile. If the hub searched again for these, the watcher would never catch up.
#[test]
fn a_watcher_gets_synced_although_writes_arrive_during_each_load() {
    let mut world = World::with_keys(200);
    (0..1000).for_each(|_| world.put(199));
    let mut hub = resuming(&world, KeyRange::from_wire(put(0).key, put(150).key), 2, true);
    let (mut out, mut loads) = (Vec::new(), 0);
    while let Some(stream) = hub.next_ready() {
        hub.poll(stream, &world.store, &mut Budget::new(256, 1 << 20), &mut out).expect("readable");
        while let Some(mut load) = hub.next_event_load() {
            loads += 1;
            assert!(loads < 5, "the watcher stays behind");
            for _ in 0..30 {
                let applied = world.apply(Op::Put(put(199))).expect("memory does not fail");
                hub.published(applied.events, world.store.mark());
            }
            while !load.step(&world.store, &mut Budget::unbounded()) {}
            hub.events_loaded(load);
        }
    }
    assert_eq!((hub.counts().behind, loads > 0), (0, true));
    assert_eq!(out.iter().map(|response| response.events.len()).sum::<usize>(), 150);
}

#[test]
fn a_search_reads_only_a_few_batches_of_large_values_before_the_first_event() {
    let mut world = World::with_keys(0);
    for _ in 0..40 {
        let value = vec![0; 1 << 20].into();
        world.apply(Op::Put(Put { value, ..put(0) })).expect("memory does not fail");
        (0..10).for_each(|_| world.put(1));
    }
    let mut hub = resuming(&world, KeyRange::single(put(0).key), 2, false);
    let cost = world.work(|store| while poll(&mut hub, store) == 0 {});
    assert!(cost < 20, "{cost} rows and records");
}

#[test]
fn a_search_reads_only_a_few_batches_of_large_previous_values_before_the_first_event() {
    let mut world = World::with_keys(0);
    for key in 0..40 {
        let value = vec![0; 1 << 20].into();
        world.apply(Op::Put(Put { value, ..put(key) })).expect("memory does not fail");
    }
    (0..40).for_each(|key| world.delete(key..key + 1));
    (0..1000).for_each(|_| world.put(99));
    let mut hub = resuming(&world, KeyRange::from_wire(put(0).key, put(40).key), 42, true);
    let cost = world.work(|store| {
        poll(&mut hub, store);
        run_loads(&mut hub, store);
    });
    assert!(cost < 40 + 30, "{cost} rows and records");
}

/// The key 61 was created at r63, which is on the disk. That record is the watcher's first change,
/// or the previous pair of that change.
#[test]
fn a_poll_reads_no_change_from_the_disk_that_has_left_the_cache_since_the_search() {
    for (start, expected) in [(2, 2), (100, 1)] {
        let mut world = World::with_keys(1000);
        world.put(61);
        let (store, mut events) = (&world.store, 0);
        let mut hub = resuming(&world, KeyRange::single(put(61).key), start, true);
        store.cached.take();
        poll(&mut hub, store);
        run_loads(&mut hub, store);
        assert_eq!(store.cached.take().len(), 1, "the search has read r63");
        while hub.counts().behind > 0 {
            let loaded = store.cached.borrow().len();
            events += poll(&mut hub, store);
            assert_eq!(store.cached.borrow().len(), loaded, "from r{start}");
            run_loads(&mut hub, store);
        }
        assert_eq!(events, expected);
    }
}

/// etcd's client resumes the watchers of a stream one after the other.
#[test]
fn a_quiet_watcher_that_joins_a_busy_one_costs_the_same_when_ten_times_as_far_behind() {
    let costs = [2000, 20_000].map(|puts| {
        let mut world = World::with_keys(10);
        (0..puts).for_each(|_| world.put(9));
        let start = world.store.mark().revision.0 - 999;
        let mut hub = resuming(&world, KeyRange::single(put(9).key), start, false);
        let first = std::iter::repeat_with(|| poll(&mut hub, &world.store)).find(|sent| *sent > 0);
        hub.request(STREAM, watch(KeyRange::single(put(0).key), 2), &world.store);
        let (cost, events) = catch_up(&world, &mut hub);
        assert_eq!(first.map(|first| first + events), Some(1001));
        cost
    });
    assert_eq!(costs[0], costs[1]);
}

#[test]
fn a_watcher_of_busy_keys_pays_little_for_the_search_that_gives_up() {
    let world = World::with_keys(5000);
    let (cost, events) = resume(&world, all().keys, false);
    assert_eq!(events, 5000);
    assert!(cost < 2 * events, "{cost} rows and records");
}
