//! Tests of what a compaction means for the calls and the watchers of an edge.

use holdfast_core::node::output::Reclaim;

use super::*;

/// An edge with 300 keys, which a watcher needs several turns to read.
fn scene() -> (Rig, Arc<MemoryDisk>) {
    let disk = Arc::new(MemoryDisk::new());
    let limits = Limits { edge_slice_keys: 64, ..Limits::default() };
    let mut rig = Rig::on(disk.clone(), &[MEMBER], aids::config(limits));
    rig.put_all(0..300);
    (rig, disk)
}

impl Rig {
    /// Applies an entry that deletes all keys, and is too large to be published with its events.
    fn delete_all(&mut self) {
        self.apply(Op::DeleteRange(DeleteRange { keys: all(), prev_kv: false }));
        self.events.clear();
    }

    /// Puts a key, decides a compaction to that revision, and publishes both.
    fn put_and_compact(&mut self) -> Revision {
        let revision = self.apply(put(0)).revision;
        self.commit(Op::Compact { revision });
        revision
    }

    fn finish_compaction(&mut self) {
        while self.machine.compaction_pending() {
            let finished = self.machine.compact_slice(&mut self.engine);
            self.publish();
            let fact = finished.map(|revision| Fact::CompactionFinished { revision });
            self.edge.turned(Status::default(), fact.as_slice());
        }
    }

    /// Removes the compacted records from the newest state.
    fn reclaim(&mut self, disk: &MemoryDisk) {
        self.finish_compaction();
        aids::checkpoint(&mut self.engine, disk, Reclaim::SparseFiles);
        self.publish();
    }

    /// Runs turns, each of which takes `pause`. Returns the number of events of a stream's watcher,
    /// and whether it was cancelled.
    fn listen(&mut self, stream: u64, turns: usize, pause: Duration) -> (usize, bool) {
        let mut out = Vec::new();
        for _ in 0..turns {
            self.let_pass(pause);
            self.answers();
            self.edge.watches().0.resume(WatchStreamId(stream));
            while let Some(ready) = self.edge.next_watch() {
                if ready.0 == stream {
                    self.edge.poll_watch_within(ready, usize::MAX, &mut out).expect("memory works");
                }
            }
        }
        let events = out.iter().map(|response| response.events.len()).sum();
        (events, out.iter().any(|response| response.canceled))
    }

    fn let_pass(&mut self, time: Duration) {
        self.now = self.now + time;
        self.edge.watches().0.tick(self.now);
    }

    /// Whether the hub keeps a snapshot for watchers, which sets a timer that is due within a
    /// second. The progress timer is minutes away.
    fn keeps_a_state(&mut self) -> bool {
        self.edge.watches().0.deadline() < self.now + Duration::from_secs(1)
    }
}

const MOMENT: Duration = Duration::from_millis(1);

#[test]
fn a_watcher_gets_a_large_entry_whenever_the_compaction_comes() {
    // `None`: the entry and the compaction are in one publication.
    for turns_between in [None].into_iter().chain((0..25).map(Some)) {
        let (mut rig, disk) = scene();
        rig.watch(1, 0, true);
        rig.delete_all();
        let (early, _) = turns_between.map_or((0, false), |turns| {
            rig.publish();
            rig.listen(1, turns, MOMENT)
        });
        rig.put_and_compact();
        rig.reclaim(&disk);
        rig.put_and_compact();
        rig.reclaim(&disk);
        let (late, is_cancelled) = rig.listen(1, 250, MOMENT);
        assert_eq!((early + late, is_cancelled), (302, false), "{turns_between:?}");
        assert!(!rig.keeps_a_state(), "{turns_between:?}");
    }
}

#[test]
fn a_compaction_loses_no_events_that_were_queued_before_a_large_entry() {
    let (mut rig, disk) = scene();
    rig.watch(1, 0, false);
    rig.apply(put(1));
    rig.put_and_compact();
    rig.delete_all();
    rig.publish();
    rig.reclaim(&disk);
    rig.listen(2, 30, MOMENT);
    assert_eq!(rig.listen(1, 200, MOMENT), (302, false));
}

#[test]
fn a_snapshot_kept_after_a_compaction_serves_a_slow_watcher_but_no_new_one() {
    let (mut rig, disk) = scene();
    rig.watch(1, 0, false);
    rig.delete_all();
    let large = rig.engine.mark().revision;
    rig.put_and_compact();
    rig.reclaim(&disk);
    rig.watch(2, large.0, false);
    assert_eq!(rig.listen(2, 30, MOMENT), (0, true));
    assert_eq!(rig.listen(1, 200, Duration::from_secs(2)), (301, false));
}

#[test]
fn a_watcher_that_does_not_read_pins_no_snapshot_for_long() {
    let (mut rig, disk) = scene();
    rig.watch(1, 0, false);
    rig.delete_all();
    rig.put_and_compact();
    rig.reclaim(&disk);
    rig.listen(2, 30, Duration::from_millis(100));
    assert!(rig.keeps_a_state());
    rig.let_pass(Duration::from_secs(5));
    assert!(!rig.keeps_a_state());
    assert_eq!(rig.listen(1, 5, MOMENT), (0, true));
}

/// Asks for a physical compaction, which the driver refuses.
fn compact_again(rig: &mut Rig, revision: Revision) {
    rig.ask(1, Query::Write(Write::Compact { revision: revision.0, physical: true }));
    let asked = rig.asked();
    rig.edge.replied(asked, Err(Rejection::Compacted));
}

const REFUSED: [(StreamId, Answered); 1] = [(StreamId(1), Err(Rejection::Compacted))];

#[test]
fn a_physical_compaction_of_a_compacted_revision_waits_for_the_running_one() {
    let (mut rig, _) = scene();
    rig.delete_all();
    let revision = rig.put_and_compact();
    compact_again(&mut rig, Revision(2));
    assert!(rig.taken().is_empty(), "the deleted keys are still in the index");
    rig.finish_compaction();
    assert_eq!(rig.taken(), REFUSED);
    compact_again(&mut rig, revision);
    assert_eq!(rig.taken(), REFUSED, "nothing runs any more");
}

#[test]
fn a_physical_compaction_waits_after_a_restart_until_a_compacted_snapshot_arrives() {
    let (mut rig, _) = scene();
    rig.delete_all();
    let revision = rig.put_and_compact();
    rig.edge = Edge::new(rig.edge.config.clone(), rig.engine.snapshot(), Helpers::inline(1));
    compact_again(&mut rig, revision);
    assert!(rig.taken().is_empty(), "the compaction begins again");
    while rig.machine.compact_slice(&mut rig.engine).is_none() {}
    let (snapshot, events, tokens) = (rig.engine.publish(), Vec::new(), Vec::new());
    rig.edge.published(rig.now, Publication { snapshot, events, tokens, restored: true });
    assert_eq!(rig.taken(), REFUSED);
}
