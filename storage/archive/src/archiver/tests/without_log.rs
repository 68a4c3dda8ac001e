//! Tests of a caller that provides no log: it only passes applied entries and carries out orders.

use super::*;

/// A member that never calls `log_begins`, and answers none of the archiver's questions.
struct Caller {
    archiver: Archiver,
    applied: usize,
    saving: Option<Name>,
}

impl Caller {
    /// A leader that has archived the first entry.
    fn begun(pace: Pace) -> (Place, Caller) {
        let mut place = Place::default();
        place.append(1);
        let archiver = Archiver::new(ClusterId(7), &Mark::EMPTY, Retention::default(), pace);
        let mut caller = Caller { archiver, applied: 0, saving: None };
        caller.idle(&mut place);
        assert_eq!(place.stretches(), [(1, 1)]);
        (place, caller)
    }

    fn apply(&mut self, place: &Place) {
        for entry in &place.log[self.applied..] {
            let revision = Revision(entry.at.index.0 as i64);
            self.archiver.applied(entry.clone(), revision, (place.now(), place.time()));
        }
        self.applied = place.log.len();
    }

    /// Runs for a second, in which all orders but snapshots fail if `fails` is set.
    fn turn(&mut self, place: &mut Place, fails: bool) {
        place.seconds += 1;
        self.apply(place);
        let now = place.now();
        if let Some(name) = self.saving.take() {
            place.put(name, 300, None);
            self.archiver.done(now, Done::Saved(Ok(300)));
        }
        let seen = place.seen(vec![1]);
        self.archiver.leads(true, seen.durable);
        if now < self.archiver.deadline() {
            return;
        }

        while let Some(order) = self.archiver.next(&seen) {
            match order {
                Order::Save(name) => self.saving = Some(name),
                order => self.archiver.done(now, place.carry_out(order, fails, false)),
            }
        }
    }

    fn idle(&mut self, place: &mut Place) {
        (0..30).for_each(|_| self.turn(place, false));
    }
}

#[test]
fn every_entry_is_archived() {
    let (mut place, mut caller) = Caller::begun(PACE);
    for _ in 0..10 {
        for _ in 0..10 {
            (0..3).for_each(|_| place.append(1));
            caller.turn(&mut place, false);
        }
        caller.idle(&mut place);
        assert_eq!(place.restore(), Some(place.log.len() as u64));
    }
    assert_eq!((place.stretches(), caller.archiver.counts().gaps), (vec![(1, 301)], 0));
    assert_eq!(caller.archiver.lacks_since(), None);
}

#[test]
fn entries_that_do_not_fit_into_memory_become_a_gap_and_a_snapshot_ends_it() {
    let (mut place, mut caller) = Caller::begun(PACE);
    for _ in 0..80 {
        place.append(1);
        caller.turn(&mut place, true);
    }
    assert_eq!((caller.archiver.counts().gaps, place.restore()), (1, Some(1)));
    caller.idle(&mut place);
    place.append(1);
    caller.idle(&mut place);
    assert_eq!((place.stretches(), caller.archiver.counts().gaps), (vec![(1, 1), (81, 82)], 1));
}

#[test]
fn by_default_up_to_64_mib_of_entries_wait_in_memory() {
    let (mut place, mut caller) = Caller::begun(Pace::default());
    let data = bytes::Bytes::from(vec![0_u8; 1 << 20]);
    for count in 1..=64 {
        place.append(1);
        place.log.last_mut().expect("it was appended").data = data.clone();
        caller.apply(&place);
        assert_eq!(caller.archiver.counts().gaps, u64::from(count == 64));
    }
}

#[test]
fn the_archive_goes_on_after_a_snapshot_of_another_member() {
    let (mut place, mut caller) = Caller::begun(PACE);
    place.append(1);
    caller.apply(&place);
    (0..8).for_each(|_| place.append(1));
    caller.applied = 9;
    caller.idle(&mut place);
    place.append(1);
    caller.idle(&mut place);
    assert_eq!((place.stretches(), place.restore()), (vec![(1, 1), (10, 11)], Some(11)));
}
