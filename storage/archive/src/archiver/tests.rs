//! Tests of members that write one archive, in an object store that sometimes fails.

use std::collections::BTreeMap;

use holdfast_core::entry::EntryKind;
use holdfast_core::support::rng::Rng;

use super::timelines::LISTINGS_MIN;
use super::*;
use crate::catalog::{Catalog, Listing};
use crate::inventory::{Object, Target};
use crate::log_object::LogObject;

mod drill;
mod keys;
mod queue;
mod rollback;

const PACE: Pace = Pace {
    pause: Duration::from_secs(2),
    piece_bytes: 200,
    piece_versions: 4,
    waiting_bytes: 1000,
    base_bytes: 1500,
    base_age: Duration::from_secs(1000),
    patience: Duration::from_secs(10),
    look: Duration::from_secs(5),
    late: Duration::from_secs(20),
    clean: Duration::from_secs(100),
};

/// The object store, and the log that all members apply.
#[derive(Clone, Default)]
struct Place {
    objects: BTreeMap<String, (Object, Option<LogObject>)>,
    owners: Vec<Owner>,
    begun: BTreeMap<Timeline, Time>,
    log: Vec<Entry>,
    seconds: u64,
    /// The seconds by which all wall clocks are ahead.
    ahead: u64,
    /// Whether a listing of the whole archive never ends.
    is_listing_endless: bool,
    refuses_deletes: bool,
}

struct Member {
    archiver: Archiver,
    applied: u64,
    /// The log has dropped the entries up to this one.
    purged: u64,
    /// The most entries that the log keeps for the archive.
    kept_max: u64,
    saving: Option<Name>,
    birth: u64,
    /// Whether a majority answers its requests for a read index.
    has_majority: bool,
}

impl Place {
    fn with_log(entries: u64, term: u64) -> Place {
        let mut place = Place::default();
        (0..entries).for_each(|_| place.append(term));
        place
    }

    fn now(&self) -> Instant {
        Instant::default() + Duration::from_secs(self.seconds)
    }

    fn time(&self) -> Time {
        Time((self.seconds + self.ahead) * 1000)
    }

    fn append(&mut self, term: u64) {
        let at = Position::new(self.log.len() as u64 + 1, term);
        let data = at.to_string().into_bytes().into();
        self.log.push(Entry { at, kind: EntryKind::Normal, data });
    }

    /// Lets some seconds pass, and appends an entry.
    fn append_after(&mut self, seconds: u64, term: u64) {
        self.seconds += seconds;
        self.append(term);
    }

    fn put(&mut self, name: Name, bytes: u64, log_object: Option<LogObject>) {
        let object = Object { name, bytes, written: self.time() };
        self.objects.insert(name.to_string(), (object, log_object));
    }

    /// Stores a snapshot in the first timeline, as another member would.
    fn put_base(&mut self, end: Moment) {
        self.put(Name { timeline: Timeline::FIRST, content: Content::Base(end) }, 300, None);
    }

    /// The moment after an entry of the log, at the present time.
    fn moment(&self, index: usize) -> Moment {
        Moment { at: self.log[index - 1].at, revision: Revision(index as i64), time: self.time() }
    }

    /// What a current member sees that has applied the whole log.
    fn seen(&self, births: Vec<u64>) -> Seen {
        let applied = self.log.last().map_or(Position::default(), |last| last.at);
        let (durable, revision) = (applied.index, Revision(applied.index.0 as i64));
        let (now, time) = (self.now(), self.time());
        Seen { now, time, is_current: true, durable, applied, revision, births }
    }

    fn listed(&self, after: Option<(Timeline, Index)>) -> Listing {
        let objects = self.objects.values().map(|(object, _)| *object);
        let objects = objects.filter(|object| object.name.is_in(after)).collect();
        let owners = if after.is_none() { self.owners.clone() } else { Vec::new() };
        Listing { objects, owners, begun: self.begun.clone() }
    }

    /// Carries out an order, unless it `fails`. With `leaves`, a failed write still stores its object.
    fn carry_out(&mut self, order: Order, fails: bool, leaves: bool) -> Done {
        match order {
            Order::List(_) if fails => Done::Listed(Err(())),
            Order::List(after) => Done::Listed(Ok(self.listed(after))),
            Order::Survey(_) if fails => Done::Surveyed(Err(())),
            Order::Survey(scope) => Done::Surveyed(Ok(self.listed(None).surveyed(scope))),
            Order::Complete { .. } if fails => Done::Written(Err(())),
            Order::Complete { name, replaces } => {
                self.put(name, 0, None);
                self.remove(&replaces);
                Done::Written(Ok(0))
            }
            Order::Remove(_) if fails || self.refuses_deletes => Done::Removed(Err(())),
            Order::Remove(names) => {
                self.remove(&names);
                Done::Removed(Ok(()))
            }
            Order::Write { name, segment: log_object, replaces } => {
                let bytes = log_object.encode().len() as u64;
                if !fails || leaves {
                    self.put(name, bytes, Some(log_object));
                }
                if fails {
                    return Done::Written(Err(()));
                }
                self.remove(replaces.as_slice());
                Done::Written(Ok(bytes))
            }
            Order::Sign(_) if fails => Done::Signed(Err(())),
            Order::Sign(owners) => {
                let time = self.time();
                self.begun.entry(owners[0].timeline).or_insert(time);
                self.owners.extend(owners);
                Done::Signed(Ok(()))
            }
            Order::Save(_) => unreachable!("snapshots end later"),
        }
    }

    fn remove(&mut self, names: &[Name]) {
        for name in names.iter().filter(|_| !self.refuses_deletes) {
            self.objects.remove(&name.to_string());
        }
    }

    /// The inventory of the newest timeline.
    fn inventory(&self) -> Inventory {
        let catalog = Catalog::new(self.listed(None));
        catalog.timelines().next_back().map(|(_, inventory)| inventory.clone()).unwrap_or_default()
    }

    /// The first and the last index of each gapless range of entries that can be restored.
    fn stretches(&self) -> Vec<(u64, u64)> {
        let stretches = self.inventory().stretches();
        stretches.iter().map(|one| (one.first.at.index.0, one.last.at.index.0)).collect()
    }

    /// Restores the newest moment, checks every entry, and returns the index of the last one.
    fn restore(&self) -> Option<u64> {
        let plan = Catalog::new(self.listed(None)).plan(Target::Newest, None).ok()?;
        let mut at = plan.base.name.end().at;
        for log in &plan.logs {
            let (_, log_object) = &self.objects[&log.name.to_string()];
            let log_object = log_object.as_ref().expect("it is a piece of the log");
            for Dated { entry, .. } in &log_object.entries {
                if entry.at.index == at.index.next() {
                    assert_eq!(*entry, self.log[at.index.0 as usize], "the log as it was");
                    at = entry.at;
                }
            }
            assert_eq!(at, log.name.end().at, "no gap before {}", log.name);
        }
        Some(at.index.0)
    }
}

impl Member {
    fn new(applied: u64, place: &Place) -> Member {
        let applied_last =
            place.log[..applied as usize].last().map_or(Position::default(), |it| it.at);
        let revision = Revision(applied as i64);
        let before = Mark { applied: applied_last, revision, ..Mark::EMPTY };
        let archiver = Archiver::new(ClusterId(7), &before, Retention::default(), PACE);
        let (purged, kept_max) = (applied, u64::MAX);
        Member { archiver, applied, purged, kept_max, saving: None, birth: 1, has_majority: true }
    }

    /// The member after a restart from a checkpoint that ends with the entry `applied`.
    fn restarted(&self, applied: u64, place: &Place) -> Member {
        let new = Member::new(applied.max(self.purged), place);
        Member { purged: self.purged, kept_max: self.kept_max, birth: self.birth, ..new }
    }

    /// Answers the archiver's questions. Returns whether there was one.
    fn answer(&mut self, place: &Place) -> bool {
        match self.archiver.take_question() {
            Some(Question::Entries { from, below, bytes_max }) => {
                assert!(from.0 > self.purged, "the log has entry {from}");
                let mut bytes = 0;
                let entries = place.log[from.0 as usize - 1..below.0 as usize - 1].iter();
                let entries = entries.take_while(|entry| {
                    bytes += (entry.data.len() + ENTRY_HEAD) as u64;
                    entry.at.index == from || bytes <= bytes_max
                });
                self.archiver.read(place.now(), Ok(entries.cloned().collect()));
            }
            Some(Question::ReadIndex) if self.has_majority => self.archiver.confirmed(),
            Some(Question::ReadIndex) => {}
            None => return false,
        }
        true
    }

    fn apply(&mut self, place: &Place) {
        for entry in &place.log[self.applied as usize..] {
            let revision = Revision(entry.at.index.0 as i64);
            self.archiver.applied(entry.clone(), revision, (place.now(), place.time()));
        }
        self.applied = place.log.len() as u64;
        let terms = || {
            let first = (self.purged == 0).then(Position::default);
            let entries = place.log[self.purged.saturating_sub(1) as usize..].iter();
            let mut terms: Vec<_> = first.into_iter().chain(entries.map(|one| one.at)).collect();
            terms.dedup_by_key(|at| at.term);
            terms
        };
        self.archiver.log_begins(place.now(), Index(self.purged + 1), &terms);
        // A checkpoint follows every turn, so the log keeps only what the archive needs.
        let kept_after = self.archiver.kept_after().0.min(self.applied);
        self.purged = self.purged.max(kept_after).max(self.applied.saturating_sub(self.kept_max));
        self.archiver.log_begins(place.now(), Index(self.purged + 1), &Vec::new);
    }

    /// Runs turns in which nothing fails and the log does not grow. Each begins after some seconds.
    fn idle(&mut self, place: &mut Place, leads: bool, turns: u64, seconds: u64) {
        for _ in 0..turns {
            place.seconds += seconds;
            self.turn(place, leads, &mut well);
        }
    }

    fn turn(&mut self, place: &mut Place, leads: bool, chance: &mut dyn FnMut() -> (bool, bool)) {
        self.apply(place);
        let now = place.now();
        if let Some(name) = self.saving.take() {
            let (fails, _) = chance();
            if !fails {
                place.put(name, 300, None);
            }
            self.archiver.done(now, Done::Saved(if fails { Err(()) } else { Ok(300) }));
        }
        let seen = place.seen(vec![self.birth]);
        self.archiver.leads(leads, seen.durable);
        loop {
            match self.archiver.next(&seen) {
                Some(Order::Save(name)) => self.saving = Some(name),
                Some(Order::List(None)) if place.is_listing_endless => {}
                Some(order) => {
                    let replaces = matches!(order, Order::Write { replaces: Some(_), .. });
                    let (fails, leaves) = chance();
                    let done = place.carry_out(order, fails, leaves);
                    self.archiver.done(now, done);
                    if replaces && !fails && place.refuses_deletes {
                        self.archiver.done(now, Done::Left);
                    }
                }
                None if self.answer(place) => {}
                None => return,
            }
        }
    }
}

fn well() -> (bool, bool) {
    (false, false)
}

#[test]
fn a_longer_log_object_replaces_the_previous_version() {
    let mut place = Place::with_log(4, 1);
    let mut leader = Member::new(0, &place);
    for seconds in 1..=8 {
        place.seconds = seconds * 2;
        place.append(1);
        leader.turn(&mut place, true, &mut well);
    }
    assert_eq!(place.restore(), Some(12));
    assert!(place.inventory().objects().count() <= 4, "{:?}", place.objects.keys());
    assert_eq!(leader.archiver.lacks_since(), None);
    assert_eq!(leader.archiver.counts().gaps, 0);
}

#[test]
fn entries_that_the_log_cannot_keep_become_a_gap_and_a_snapshot_ends_it() {
    let mut place = Place::with_log(1, 1);
    let mut leader = Member { kept_max: 40, ..Member::new(0, &place) };
    leader.idle(&mut place, true, 3, 2);
    let before = place.restore();
    for _ in 0..60 {
        place.append_after(1, 1);
        leader.turn(&mut place, true, &mut || (true, false));
    }
    assert_eq!((leader.archiver.counts().gaps, place.restore()), (1, before));
    assert!(matches!(leader.archiver.take_gap(), Some(Gap::After(end)) if end.at.index.0 == 1));
    let since = leader.archiver.lacks_since().expect("much is missing");
    assert!(place.now().since(since) > Duration::from_secs(20));
    leader.idle(&mut place, true, 10, 3);
    assert_eq!((leader.archiver.lacks_since(), place.restore()), (None, Some(61)));
    assert_eq!((place.stretches().len(), leader.archiver.counts().gaps), (2, 1));
}

#[test]
fn a_member_counts_as_failing_only_until_the_archive_works_again() {
    let mut place = archived();
    let mut members = [Member::new(0, &place), Member::new(0, &place)];
    for fails in [false, true, false] {
        for _ in 0..30 {
            place.append_after(1, 2);
            for (member, leads) in members.iter_mut().zip([true, false]) {
                member.turn(&mut place, leads, &mut || (fails, false));
            }
        }
        assert!(members.iter().all(|member| member.archiver.is_failing(place.now()) == fails));
        assert_eq!(members[0].archiver.is_late(place.now()), fails);
    }
}

#[test]
fn a_follower_writes_what_the_leader_cannot() {
    let mut place = Place::with_log(1, 1);
    let mut members = [Member::new(0, &place), Member::new(0, &place)];
    for second in 0..60 {
        place.append_after(1, 1);
        let [leader, follower] = &mut members;
        leader.turn(&mut place, true, &mut || (second > 5, false));
        follower.turn(&mut place, false, &mut well);
    }
    assert!(place.restore().is_some_and(|end| end > 35), "{:?}", place.restore());
}

#[test]
fn a_follower_does_not_date_an_old_state_by_its_own_clock() {
    let mut place = Place::with_log(10, 1);
    let mut follower = Member { purged: 0, ..Member::new(10, &place) };
    let mut pass = |place: &mut Place| {
        follower.idle(place, false, 60, 1);
        place.inventory().bases().first().map(|base| base.name.end().time)
    };
    assert_eq!(pass(&mut place), None, "it does not know the time of its state");
    place.append(1);
    place.log[10].data = codec::with_time(&codec::encode_entry(&[]), 7_000);
    assert_eq!(pass(&mut place), Some(Time(7_000)));
}

/// Finishing a snapshot makes a follower forget its position in the archive.
#[test]
fn a_listing_of_the_archives_end_does_not_count_earlier_missing_entries_as_archived() {
    let mut place = Place::default();
    let mut leader = Member::new(0, &place);
    for _ in 0..30 {
        place.append_after(2, 1);
        leader.turn(&mut place, true, &mut well);
    }
    (0..10).for_each(|_| place.append(1));
    place.put_base(place.moment(40));
    let mut follower = Member::new(0, &place);
    follower.apply(&place);
    let archiver = &mut follower.archiver;
    archiver.timelines.set_births(&[1]);
    let mut look = |archiver: &mut Archiver, forgets: bool| {
        let order = archiver.look();
        if forgets {
            archiver.forget_archive();
        }
        let done = place.carry_out(order, false, false);
        archiver.done(place.now(), done);
        archiver.kept_after().0
    };
    look(archiver, false);
    let archived = look(archiver, false);
    assert!((20..40).contains(&archived), "{archived}");
    archiver.backlog.forget(Index(10));
    assert!(look(archiver, true) <= archived, "the log keeps what the archive lacks");
}

#[test]
fn a_new_leader_writes_the_archive_at_once() {
    let mut place = Place::with_log(1, 1);
    let mut member = Member::new(0, &place);
    member.turn(&mut place, false, &mut well);
    assert_eq!(place.restore(), None);
    member.idle(&mut place, true, 2, 0);
    assert_eq!(place.restore(), Some(1));
}

/// Members fail to write, stop, start again, and take over the lead. After the last failure the
/// archive becomes complete, has no gap, and all its entries are those of the log.
#[test]
fn the_archive_becomes_complete_again_after_random_failures() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut place = Place::default();
        let (mut term, mut leader) = (1, 0);
        place.append(term);
        let mut members: Vec<Member> = (0..3).map(|_| Member::new(0, &place)).collect();
        for _ in 0..400 {
            place.seconds += rng.below(3);
            (0..rng.below(4)).for_each(|_| place.append(term));
            if rng.below(40) == 0 {
                (term, leader) = (term + 1, rng.below(3) as usize);
                place.append(term);
            }
            if rng.below(50) == 0 {
                // The member applies the entries after its checkpoint again.
                let one = rng.below(3) as usize;
                let checkpoint = members[one].applied.saturating_sub(rng.below(20));
                members[one] = members[one].restarted(checkpoint, &place);
            }
            let bad = rng.below(3) == 0;
            for (number, member) in members.iter_mut().enumerate() {
                let mut chance = || (bad && rng.below(2) == 0, rng.below(2) == 0);
                member.turn(&mut place, number == leader, &mut chance);
            }
            place.restore();
        }
        for _ in 0..40 {
            place.seconds += 5;
            members.iter_mut().enumerate().for_each(|(number, member)| {
                member.turn(&mut place, number == leader, &mut well);
            });
        }
        assert_eq!(place.restore(), Some(place.log.len() as u64), "seed {seed}");
        assert_eq!(members[leader].archiver.lacks_since(), None, "seed {seed}");
        assert_eq!(place.stretches().len(), 1, "seed {seed}: {:?}", place.stretches());
    }
}

/// Runs the member for some seconds in which the log grows.
fn run(place: &mut Place, member: &mut Member, leads: bool) {
    for _ in 0..6 {
        place.append_after(3, 2);
        member.turn(place, leads, &mut well);
    }
}

/// An archive that ends with entry 36.
fn archived() -> Place {
    let mut place = Place::with_log(30, 2);
    let mut leader = Member::new(0, &place);
    run(&mut place, &mut leader, true);
    assert_eq!((place.restore(), leader.archiver.timeline()), (Some(36), Some(Timeline::FIRST)));
    place
}

/// All entries have the same term, so only the births (ids of the data directories) tell the
/// histories apart.
#[test]
fn a_restored_cluster_begins_a_timeline() {
    for entries in [5, 36, 100] {
        let mut place = archived();
        let old: Vec<String> = place.objects.keys().cloned().collect();
        place.log.clear();
        (0..entries).for_each(|_| place.append(2));
        let [mut leader, mut follower] = [entries, 0].map(|applied| Member::new(applied, &place));
        (leader.birth, follower.birth) = (2, 2);
        run(&mut place, &mut follower, false);
        assert_eq!(place.objects.len(), old.len(), "a follower only looks at first");
        leader.turn(&mut place, true, &mut well);
        assert_eq!(leader.archiver.timeline(), Some(Timeline(2)));
        run(&mut place, &mut leader, true);
        for mut member in [follower, Member::new(0, &place), Member::new(entries + 3, &place)] {
            member.birth = 2;
            run(&mut place, &mut member, true);
            assert_eq!(member.archiver.timeline(), Some(Timeline(2)));
        }
        assert_eq!(place.restore(), Some(place.log.len() as u64));
        assert!(old.iter().all(|name| place.objects.contains_key(name)));
        let mut first = Member::new(0, &place);
        run(&mut place, &mut first, true);
        assert_ne!(first.archiver.timeline(), Some(Timeline(2)), "the old cluster still runs");
    }
}

/// `--force-new-cluster` keeps the member's birth (id of its data directory), and loses archived entries.
#[test]
fn a_leader_that_lacks_archived_entries_confirms_its_lead_before_it_begins_a_timeline() {
    for commits in [false, true] {
        let mut place = archived();
        place.log.truncate(20);
        let mut leader = Member::new(0, &place);
        for listings in 1..=LISTINGS_MIN {
            assert_eq!(leader.archiver.timeline(), None, "after {listings} listings");
            place.seconds += 2;
            if commits && listings == 3 {
                place.append(2);
                leader.turn(&mut place, true, &mut well);
                break;
            }
            leader.turn(&mut place, true, &mut well);
        }
        assert_eq!(leader.archiver.timeline(), Some(Timeline(2)));
        run(&mut place, &mut leader, true);
        assert_eq!(place.restore(), Some(place.log.len() as u64));
    }
}
