//! Examples of times in an archive. The simulator compares restores with the true time.

use holdfast_core::entry::Entry;
use holdfast_core::id::{ClusterId, Index, Revision};
use holdfast_core::store::FaultKind;

use super::*;
use crate::inventory::Target;
use crate::name::{Content, Name, Timeline};

const YEAR: u64 = 365 * 24 * 60 * 60;

/// The time in the examples: seconds after a day in 2020.
fn at(seconds: u64) -> Time {
    Time((50 * YEAR + seconds) * 1000)
}

/// An archive in which entry N leads to revision N.
#[derive(Default)]
struct Example {
    objects: Vec<Object>,
    log_objects: Vec<LogObject>,
    last: u64,
}

impl Example {
    fn moment(&self, time: Time) -> Moment {
        Moment { at: Position::new(self.last, 1), revision: Revision(self.last as i64), time }
    }

    fn add(mut self, content: Content) -> Example {
        let name = Name { timeline: Timeline::FIRST, content };
        self.objects.push(Object { name, bytes: 1, written: name.end().time });
        self
    }

    fn base(self, seconds: u64) -> Example {
        let moment = self.moment(at(seconds));
        self.add(Content::Base(moment))
    }

    fn complete(self, seconds: u64) -> Example {
        let moment = self.moment(at(seconds));
        self.add(Content::Complete(moment))
    }

    fn gap(self, entries: u64) -> Example {
        Example { last: self.last + entries, ..self }
    }

    fn log_object(self, seconds: &[u64]) -> Example {
        self.log_object_of(seconds.iter().map(|seconds| (Some(at(*seconds)), at(*seconds))))
    }

    /// Adds a log object. Each item has the time inside the entry, if any, and the time in the log
    /// object.
    fn log_object_of(mut self, times: impl IntoIterator<Item = (Option<Time>, Time)>) -> Example {
        let before = Position::new(self.last, 1);
        let entries = times.into_iter().map(|(own, time)| {
            self.last += 1;
            let plain = codec::encode_entry(&[]);
            let data = own.map_or(plain.clone(), |own| codec::with_time(&plain, own.0));
            let at = Position::new(self.last, 1);
            Dated { entry: Entry { at, kind: EntryKind::Normal, data }, time }
        });
        let entries: Vec<Dated> = entries.collect();
        let end = self.moment(entries.last().expect("there is one").time);
        self.log_objects.push(LogObject {
            cluster: ClusterId(1),
            before,
            link: crate::log_object::Link::Absent,
            entries,
        });
        self.add(Content::Log { first: Index(before.index.0 + 1), end })
    }

    fn inventory(&self) -> Inventory {
        Inventory::new(self.objects.clone())
    }

    fn locate(&self, seconds: u64) -> Result<Located, String> {
        let read = |log: &Object| {
            let log_object = self.log_objects.iter().find(|log_object| log_object.is(&log.name));
            log_object.cloned().ok_or_else(|| FaultKind::DamagedSource.because("it is damaged"))
        };
        let located = self.inventory().locate(at(seconds), at(1000), &read)?;
        let end = located.plan.logs.last().unwrap_or(&located.plan.base).name.end().at;
        assert!(located.plan.base.name.end().at <= located.last && located.last <= end);
        Ok(located)
    }

    fn entry(&self, seconds: u64) -> u64 {
        self.locate(seconds).expect("the archive has it").last.index.0
    }

    #[track_caller]
    fn refuses(&self, seconds: u64, words: &str) {
        let why = self.locate(seconds).expect_err("the archive does not know it");
        assert!(why.contains(words), "{why}");
    }

    fn listed(&self) -> Vec<(Time, Time)> {
        self.inventory().stretches().iter().map(|one| (one.first.time, one.last.time)).collect()
    }
}

#[test]
fn a_time_after_the_last_entry_needs_a_completion_record() {
    let archive = Example::default().base(0).log_object(&[10, 20]).log_object(&[30]);
    assert_eq!([0, 9, 10, 25, 30].map(|seconds| archive.entry(seconds)), [0, 0, 1, 2, 3]);
    archive.refuses(31, "complete only up to");
    let archive = archive.base(50);
    archive.refuses(40, "complete only up to");
    let archive = archive.complete(60);
    assert_eq!([40, 60].map(|seconds| archive.entry(seconds)), [3, 3]);
    archive.refuses(61, "--to-revision 3");
    assert_eq!(archive.listed(), [(at(0), at(60))]);
}

#[test]
fn a_completion_record_does_not_cover_entries_that_are_missing() {
    let archive = Example::default().base(0).log_object(&[10]).gap(1).complete(60);
    archive.refuses(15, "complete only up to");
}

#[test]
fn a_clock_that_jumps_ahead_and_returns_spoils_no_later_time() {
    let within = Example::default().base(0).log_object(&[10, YEAR, 50, 90]);
    let across =
        Example::default().base(0).log_object(&[10, YEAR]).base(YEAR + 1).log_object(&[50, 90]);
    let briefly = Example::default().base(0).log_object(&[10, 80]).log_object(&[50, 90]);
    for archive in [within, across, briefly] {
        assert_eq!([10, 50, 70, 85, 90].map(|seconds| archive.entry(seconds)), [1, 3, 3, 3, 4]);
        archive.refuses(20, "clock was wrong");
        archive.refuses(91, "complete only up to");
        assert_eq!(archive.listed(), [(at(0), at(90))]);
    }
    let from_the_start = Example::default().base(YEAR).log_object(&[YEAR + 1]).log_object(&[50]);
    let archive = from_the_start.log_object(&[90]);
    assert_eq!((archive.entry(70), archive.listed()), (2, vec![(at(50), at(90))]));
    let archive = Example::default().base(YEAR).log_object(&[YEAR + 1, 50, 90]);
    assert_eq!(archive.entry(70), 2);
    archive.refuses(40, "clock was wrong");
    let archive = Example::default().base(0).log_object(&[10]).complete(YEAR);
    archive.refuses(20, "clock was wrong");
    assert_eq!(archive.complete(30).entry(20), 1);
}

#[test]
fn a_clock_that_starts_in_1970_spoils_no_earlier_time() {
    let early = [5, 6].map(|time| (Some(Time(time)), Time(time)));
    let archive =
        Example::default().base(0).log_object(&[10, 20]).log_object_of(early).log_object(&[50, 60]);
    assert_eq!([15, 55].map(|seconds| archive.entry(seconds)), [1, 5]);
    archive.refuses(30, "clock was wrong");
}

#[test]
fn clocks_of_two_leaders_may_differ_a_little() {
    let archive = Example::default().base(0).log_object(&[10, 21, 20, 30]);
    assert_eq!([19, 20].map(|seconds| archive.entry(seconds)), [1, 3]);
}

/// Earlier releases dated a snapshot when they wrote it, and entries when they applied them.
#[test]
fn every_listed_time_is_restored_although_a_late_member_wrote_a_snapshot() {
    let archive =
        Example::default().base(0).log_object(&[10]).gap(5).base(45).log_object(&[30, 40]);
    let archive = archive.log_object(&[50]);
    assert_eq!(archive.listed(), [(at(0), at(10)), (at(40), at(50))]);
    assert_eq!([10, 40, 44, 50].map(|seconds| archive.entry(seconds)), [1, 8, 8, 9]);
    archive.refuses(20, "gap between revision 1 ");
}

/// The log object before a gap is dated later than the whole stretch after the gap.
#[test]
fn a_log_object_of_a_late_member_does_not_hide_a_later_gap() {
    let archive = Example::default().base(0).log_object(&[10]).log_object_of([(None, at(60))]);
    let archive = archive.gap(5).base(30).log_object(&[35]).gap(5).base(45).log_object(&[70]);
    assert_eq!(archive.listed(), [(at(0), at(10)), (at(30), at(35)), (at(45), at(70))]);
    archive.refuses(40, "gap between revision 8 ");
}

#[test]
fn the_own_time_of_an_entry_counts_if_an_earlier_release_archived_it() {
    let replayed = |seconds: [u64; 2]| seconds.map(|own| (Some(at(own)), at(100)));
    let archive = Example::default().base(0).log_object_of(replayed([10, 20]));
    let archive = archive.log_object_of(replayed([30, 40])).log_object_of(replayed([50, 60]));
    assert_eq!([15, 55].map(|seconds| archive.entry(seconds)), [1, 5]);
    archive.refuses(70, "complete only up to");
}

#[test]
fn entries_without_a_time_are_restored_by_the_time_of_their_log_object() {
    let archive = Example::default().base(0).log_object_of([10, 20].map(|time| (None, at(time))));
    let archive = archive.log_object(&[30]);
    let found =
        |seconds| archive.locate(seconds).map(|one| (one.last.index.0, one.is_next_undated));
    assert_eq!([15, 25].map(found), [Ok((1, true)), Ok((2, false))]);
}

#[test]
fn a_damaged_log_object_after_the_wanted_time_does_not_prevent_the_restore() {
    let mut archive = Example::default().base(0).log_object(&[10, 20]).log_object(&[30]);
    archive.log_objects.pop();
    assert_eq!(archive.entry(15), 1);
    archive.refuses(25, "damaged");
    assert!(archive.inventory().plan(Target::Time(at(25))).is_ok());
}

#[test]
fn a_jump_of_the_clock_removes_nothing_early() {
    let retention = Retention { age: Some(100_000), bytes: None };
    let expired = |archive: &Example, now| {
        let inventory = archive.inventory();
        inventory.expired(retention, inventory.time_for_retention(retention, now)).len()
    };
    let steady = |archive: Example, from: u64| {
        (from..from + 40).step_by(10).fold(archive, |archive, time| archive.log_object(&[time]))
    };
    let archive = steady(steady(Example::default().base(0), 10).base(45), 50);
    let archive = archive.log_object(&[YEAR]).base(YEAR);
    assert_eq!(expired(&archive, at(YEAR + 1)), 0, "the clock is ahead");
    let mut archive = steady(archive, 90);
    assert_eq!(expired(&archive, at(130)), 0, "it has returned");
    archive.last += 1;
    let moment = archive.moment(Time(5));
    let archive = steady(archive.add(Content::Base(moment)), 130);
    assert_eq!(expired(&archive, at(140)), 0, "a snapshot from 1970 is not old");
    let archive = steady(steady(steady(archive.base(170), 180), 220), 260);
    assert!(expired(&archive, at(300)) > 12, "the snapshot of next year does not stay");
}

#[test]
fn a_stretch_without_known_times_lists_no_time_of_a_log_object_without_a_snapshot() {
    let ahead = Example::default().gap(1).base(YEAR).log_object(&[YEAR + 1]);
    let inventory = ahead.gap(5).log_object(&[10]).gap(5).base(20).log_object(&[21]).inventory();
    assert_eq!(inventory.stretches()[0].first.time, at(20));
}

#[test]
fn a_stretch_written_under_a_wrong_clock_is_dated_at_the_start_of_the_next_stretch() {
    let archive = Example::default().base(YEAR).log_object(&[YEAR + 1]);
    let archive = archive.gap(5).base(YEAR + 2).log_object(&[50]).log_object(&[90]);
    assert_eq!(archive.listed(), [(at(50), at(50)), (at(50), at(90))]);
    assert_eq!(archive.entry(50), 7);
}
