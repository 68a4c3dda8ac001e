//! Tests of a restored cluster that writes to the archive of a cluster that still runs.

use super::*;

/// The retention time of both clusters, in seconds.
const KEPT: u64 = 300;

/// A cluster of one member, with a log of its own.
struct Cluster {
    member: Member,
    log: Vec<Entry>,
}

impl Cluster {
    fn new(birth: u64, restored: Option<u64>) -> Cluster {
        let mut member = Member { birth, ..Member::new(0, &Place::default()) };
        member.archiver.retention.age = Some(KEPT * 1000);
        member.archiver.restored(restored);
        Cluster { member, log: Vec::new() }
    }

    fn turn(&mut self, place: &mut Place, writes: bool) {
        std::mem::swap(&mut self.log, &mut place.log);
        if writes {
            place.append(1);
        }
        self.member.turn(place, true, &mut well);
        std::mem::swap(&mut self.log, &mut place.log);
    }
}

/// Production writes for a minute. Then the restored cluster writes for ten retention times, and
/// production runs without changes for the first `shared` seconds of those.
fn after_a_restore(shared: u64) -> Catalog {
    let mut place = Place::default();
    let mut production = Cluster::new(1, None);
    let mut restored = Cluster::new(2, Some(0xffff_ff01_0000_0007));
    for seconds in (2..60 + 10 * KEPT).step_by(2) {
        place.seconds = seconds;
        if seconds < 60 + shared {
            production.turn(&mut place, seconds < 50);
        }
        if seconds >= 60 {
            restored.turn(&mut place, true);
        }
    }
    let catalog = Catalog::new(place.listed(None));
    let oldest = catalog.inventory(Timeline(2)).expect("it was written").bases()[0];
    assert!(oldest.written > Time(5 * KEPT * 1000), "its own first snapshots have expired");
    catalog
}

#[test]
fn a_restored_cluster_removes_only_a_timeline_that_had_ended_before_it_began() {
    for (shared, stays) in [(0, false), (30, true), (2 * KEPT, true), (10 * KEPT, true)] {
        let first = after_a_restore(shared).plan(Target::Newest, Some(Timeline::FIRST));
        assert_eq!(first.is_ok(), stays, "both have run for {shared} seconds");
    }
}

#[test]
fn an_idle_cluster_is_a_rival() {
    assert_eq!(after_a_restore(10 * KEPT).rivals(Timeline(2), Target::Newest), [Timeline::FIRST]);
}
