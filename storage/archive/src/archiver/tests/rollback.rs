//! Tests of a member whose disk was rolled back. Its new entries have the indexes, terms and
//! revisions of entries that the archive has.

use super::*;
use crate::log_object::Link;

/// Appends an entry that the leader has dated.
fn write(place: &mut Place) {
    place.append_after(3, 2);
    let data = codec::with_time(&codec::encode_entry(&[]), place.time().0);
    place.log.last_mut().expect("it was appended").data = data;
}

fn write_and_archive(place: &mut Place, member: &mut Member) {
    for _ in 0..10 {
        write(place);
        member.turn(place, true, &mut well);
    }
}

/// An archive that ends with entry 10, or with an entry 11 without commands. Also returns its writer.
fn begun(ends_empty: bool) -> (Place, Member) {
    let mut place = Place::default();
    let mut member = Member::new(0, &place);
    write_and_archive(&mut place, &mut member);
    if ends_empty {
        append_empty(&mut place);
        member.turn(&mut place, true, &mut well);
    }
    (place, member)
}

/// Whether each log object names the last entry with commands before it.
fn is_linked(place: &Place) -> bool {
    let mut log_objects = place.objects.values().filter_map(|(_, log_object)| log_object.as_ref());
    log_objects.all(|log_object| matches!(log_object.link, Link::To(_)))
}

fn append_empty(place: &mut Place) {
    write(place);
    place.log.last_mut().expect("it was appended").data.clear();
}

#[test]
fn a_member_continues_a_timeline_only_if_its_log_has_the_same_last_entry() {
    let cases = [0, 10, 14].map(|checkpoint| [(checkpoint, false), (checkpoint, true)]);
    for (checkpoint, ends_empty) in cases.concat() {
        for kept in [9, 10] {
            let (mut place, _) = begun(ends_empty);
            let old = place.objects.clone();
            place.log.truncate(kept);
            (kept..10).for_each(|_| write(&mut place));
            append_empty(&mut place);
            (0..4).for_each(|_| write(&mut place));
            let mut member = Member { purged: 0, ..Member::new(checkpoint, &place) };
            write_and_archive(&mut place, &mut member);
            let fork = (kept == 9).then_some(Fork::Diverged(Timeline::FIRST));
            assert_eq!(member.archiver.take_fork(), fork, "from the checkpoint {checkpoint}");
            assert_eq!(place.restore(), Some(place.log.len() as u64));
            assert!(kept == 10 || old.iter().all(|(name, one)| place.objects[name] == *one));
            assert!(is_linked(&place));
        }
    }
}

#[test]
fn a_member_that_is_rolled_back_with_its_memory_leaves_its_timeline() {
    let (mut place, mut copy) = begun(false);
    let mut original = Member::new(0, &place);
    write_and_archive(&mut place, &mut original);
    place.log.truncate(10);
    write_and_archive(&mut place, &mut copy);
    assert_eq!((copy.archiver.timeline(), place.restore()), (Some(Timeline(2)), Some(20)));
}

#[test]
fn a_member_does_not_fill_a_gap_that_follows_entries_of_another_history() {
    let (mut place, _) = begun(false);
    place.log.truncate(5);
    (0..10).for_each(|_| write(&mut place));
    let mut without_log = Member::new(15, &place);
    write_and_archive(&mut place, &mut without_log);
    let mut with_log = Member { purged: 0, ..Member::new(20, &place) };
    write_and_archive(&mut place, &mut with_log);
    assert_eq!((place.stretches()[0].1, place.restore()), (10, Some(35)));
}

#[test]
fn a_log_that_begins_right_after_the_archive_does_not_continue_it() {
    let (mut place, _) = begun(false);
    place.log.truncate(5);
    (0..10).for_each(|_| write(&mut place));
    for checkpoint in [10, 15] {
        let mut place = place.clone();
        let mut member = Member { purged: 10, ..Member::new(checkpoint, &place) };
        write_and_archive(&mut place, &mut member);
        assert_eq!((place.stretches()[0].1, place.restore()), (10, Some(25)));
    }
}

#[test]
fn a_log_that_begins_right_after_an_older_timeline_stays_with_the_newest() {
    let (mut place, _) = begun(false);
    place.log.truncate(5);
    let mut member = Member::new(0, &place);
    (0..5).for_each(|_| write(&mut place));
    write_and_archive(&mut place, &mut member);
    place.log.truncate(15);
    (0..5).for_each(|_| write(&mut place));
    let mut member = Member { purged: 10, ..Member::new(20, &place) };
    write_and_archive(&mut place, &mut member);
    assert_eq!((member.archiver.timeline(), place.restore()), (Some(Timeline(3)), Some(30)));
}

#[test]
fn an_entry_without_commands_does_not_continue_a_later_history() {
    let mut place = Place::default();
    (0..9).for_each(|_| write(&mut place));
    append_empty(&mut place);
    let earlier = std::mem::take(&mut place.log);
    let mut member = Member::new(0, &place);
    write_and_archive(&mut place, &mut member);
    place.log = earlier;
    write(&mut place);
    let mut member = Member { purged: 0, ..Member::new(11, &place) };
    write_and_archive(&mut place, &mut member);
    assert_eq!((place.stretches()[0].1, place.restore()), (10, Some(21)));
}

#[test]
fn the_log_keeps_the_entry_that_is_needed_to_compare_it_with_the_archives_end() {
    for ends_empty in [false, true] {
        let (mut place, mut member) = begun(ends_empty);
        member.turn(&mut place, true, &mut well);
        (0..3).for_each(|_| write(&mut place));
        let mut member = member.restarted(place.log.len() as u64, &place);
        write_and_archive(&mut place, &mut member);
        assert_eq!(place.stretches().len(), 1);
        assert!(is_linked(&place));
    }
}

#[test]
fn a_snapshot_dated_by_a_leader_without_a_log_does_not_cause_a_new_timeline() {
    let mut place = Place::default();
    (0..10).for_each(|_| write(&mut place));
    let mut without_log = Member::new(10, &place);
    append_empty(&mut place);
    for _ in 0..5 {
        without_log.turn(&mut place, true, &mut well);
        place.seconds += 3;
    }
    assert_eq!(place.restore(), Some(11));
    let mut with_log = Member::new(0, &place);
    write_and_archive(&mut place, &mut with_log);
    assert_eq!(with_log.archiver.take_fork(), None);
    assert_eq!((with_log.archiver.timeline(), place.restore()), (Some(Timeline::FIRST), Some(21)));
}
