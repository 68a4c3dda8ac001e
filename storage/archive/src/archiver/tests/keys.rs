//! Tests of members that encrypt the archive for different keys.

use super::*;

/// An object store, with the fingerprint of the keys for which each object was encrypted.
#[derive(Default)]
struct Sealed {
    place: Place,
    keys: BTreeMap<String, u64>,
}

impl Sealed {
    /// Restarts a member with other keys. Each start adds an entry to the log.
    fn restart(&mut self, member: &Member, keys: u64) -> Member {
        let mut member = member.restarted(member.applied, &self.place);
        member.archiver.encrypts(Some(keys));
        // Only the keys cause snapshots.
        (member.archiver.pace.base_bytes, member.archiver.pace.base_age) =
            (u64::MAX, Duration::MAX);
        self.place.append(1);
        member
    }

    fn turn(&mut self, member: &mut Member, keys: u64, leads: bool, fails: bool) {
        self.place.seconds += 1;
        member.turn(&mut self.place, leads, &mut || (fails, false));
        for name in self.place.objects.keys() {
            self.keys.entry(name.clone()).or_insert(keys);
        }
    }

    fn lead(&mut self, member: &mut Member, keys: u64) {
        for turn in 0..20 {
            if turn < 10 {
                self.place.append(1);
            }
            self.turn(member, keys, true, false);
        }
    }

    /// The last entry that these keys alone restore.
    fn restored_by(&self, keys: u64) -> Option<usize> {
        let all = self.place.inventory();
        let own = all.objects().filter(|object| self.keys[&object.name.to_string()] == keys);
        Inventory::new(own.copied()).end().map(|end| end.at.index.0 as usize)
    }
}

#[test]
fn a_change_of_keys_begins_with_one_snapshot_and_leaves_no_gap() {
    let mut sealed = Sealed::default();
    let mut member = Member::new(0, &sealed.place);
    for (keys, snapshots) in [(1, 1), (1, 1), (2, 2), (2, 2), (1, 3)] {
        member = sealed.restart(&member, keys);
        sealed.lead(&mut member, keys);
        assert_eq!(sealed.restored_by(keys), Some(sealed.place.log.len()));
        assert_eq!(sealed.place.inventory().bases().len(), snapshots);
        assert_eq!((sealed.place.stretches().len(), member.archiver.counts().gaps), (1, 0));
    }
}

#[test]
fn a_snapshot_for_new_keys_is_written_although_the_first_writer_is_killed() {
    let mut sealed = Sealed::default();
    let mut member = sealed.restart(&Member::new(0, &Place::default()), 1);
    sealed.lead(&mut member, 1);
    member = sealed.restart(&member, 2);
    sealed.turn(&mut member, 2, true, false);
    assert!(member.saving.is_some() && sealed.restored_by(2).is_none());
    member = sealed.restart(&member, 2);
    sealed.lead(&mut member, 2);
    assert_eq!(sealed.restored_by(2), Some(sealed.place.log.len()));
}

#[test]
fn a_follower_that_stops_with_the_old_keys_writes_nothing() {
    let mut sealed = Sealed::default();
    let mut leader = sealed.restart(&Member::new(0, &Place::default()), 2);
    sealed.lead(&mut leader, 2);
    let mut follower = sealed.restart(&leader, 1);
    follower.apply(&sealed.place);
    follower.archiver.stop();
    (0..5).for_each(|_| sealed.turn(&mut follower, 1, false, false));
    assert!(!follower.archiver.delays_stop() && sealed.keys.values().all(|keys| *keys == 2));
}

#[test]
fn a_leader_writes_a_snapshot_after_a_follower_with_other_keys_has_stood_in() {
    let mut sealed = Sealed::default();
    let mut leader = sealed.restart(&Member::new(0, &Place::default()), 2);
    sealed.lead(&mut leader, 2);
    let mut follower = sealed.restart(&leader, 1);
    for _ in 0..40 {
        sealed.place.append(1);
        sealed.turn(&mut leader, 2, true, true);
        sealed.turn(&mut follower, 1, false, false);
    }
    assert!(sealed.keys.values().any(|keys| *keys == 1), "the follower has written");
    (0..2).for_each(|_| sealed.lead(&mut leader, 2));
    assert_eq!(sealed.restored_by(2), Some(sealed.place.log.len()));
}
