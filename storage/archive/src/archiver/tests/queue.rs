//! Tests that the log is the archive's queue, and that the archiver reports what the archive lacks.

use holdfast_core::api::membership::MemberChange;
use holdfast_core::api::request::Op;
use holdfast_core::entry::command::Command;
use holdfast_core::id::{Incarnation, MemberId};

use super::*;

fn away() -> (bool, bool) {
    (true, false)
}

/// A leader that has archived the first entry.
fn begun() -> (Place, Member) {
    let mut place = Place::with_log(1, 1);
    let mut leader = Member::new(0, &place);
    leader.idle(&mut place, true, 4, 1);
    assert_eq!(place.stretches(), [(1, 1)]);
    (place, leader)
}

#[test]
fn a_burst_is_written_without_pauses() {
    let (mut place, mut leader) = begun();
    for _ in 0..20 {
        (0..50).for_each(|_| place.append(1));
        leader.turn(&mut place, true, &mut well);
        assert_eq!(place.restore(), Some(place.log.len() as u64));
    }
    assert_eq!((place.stretches(), leader.archiver.counts().gaps), (vec![(1, 1001)], 0));
}

#[test]
fn entries_before_the_checkpoint_are_read_from_the_log_after_a_restart() {
    let (mut place, mut leader) = begun();
    for second in 0..300 {
        place.append_after(1, 1 + second / 100);
        leader.turn(&mut place, true, &mut away);
    }
    let mut leader = leader.restarted(301, &place);
    leader.idle(&mut place, true, 2, 1);
    assert_eq!((place.stretches(), leader.archiver.counts().gaps), (vec![(1, 301)], 0));
    assert_eq!(leader.purged, 300, "the log is released, except for the anchor");
    for revision in 2..=301 {
        let plan =
            place.inventory().plan(Target::Revision(Revision(revision))).expect("it is there");
        let last = plan.logs.last().expect("no snapshot has it").name.end();
        assert!(last.at.index.0 >= revision as u64 && last.revision.0 <= last.at.index.0 as i64);
    }
}

#[test]
fn a_follower_archives_the_entries_that_the_leader_no_longer_has() {
    let (mut place, mut old) = begun();
    (0..30).for_each(|_| place.append(1));
    old.turn(&mut place, true, &mut away);
    // The new leader has received a snapshot.
    let mut new = Member::new(20, &place);
    new.idle(&mut place, true, 2, 1);
    assert_eq!(place.stretches(), [(1, 1), (31, 31)]);
    for _ in 0..40 {
        place.append(2);
        new.idle(&mut place, true, 1, 1);
        old.turn(&mut place, false, &mut well);
    }
    assert_eq!(place.stretches().len(), 1);
}

/// A member replays its log from the beginning, and is elected while its listing is under way.
#[test]
fn a_listing_from_before_the_election_begins_no_timeline() {
    let (mut place, _) = begun();
    let mut member = Member::new(0, &place);
    member.apply(&place);
    let seen = Seen { is_current: false, ..place.seen(Vec::new()) };
    let order = member.archiver.next(&seen).expect("it looks at the archive");
    member.archiver.leads(true, seen.durable);
    member.archiver.done(seen.now, place.carry_out(order, false, false));
    run(&mut place, &mut member, true);
    assert_eq!(member.archiver.timeline(), Some(Timeline::FIRST));
}

#[test]
fn a_gap_before_a_snapshot_is_reported_once() {
    let (mut place, _) = begun();
    (0..30).for_each(|_| place.append(1));
    place.put_base(place.moment(31));
    let mut leader = Member { purged: 30, ..Member::new(31, &place) };
    leader.idle(&mut place, true, 150, 1);
    assert!(matches!(leader.archiver.take_gap(), Some(Gap::After(end)) if end.at.index.0 == 1));
    assert_eq!(leader.archiver.counts().gaps, 1);
}

#[test]
fn a_stopping_follower_archives_its_remaining_entries() {
    let (mut place, _) = begun();
    let mut follower = Member::new(0, &place);
    (0..30).for_each(|_| place.append(1));
    follower.turn(&mut place, false, &mut well);
    follower.archiver.stop();
    assert!(follower.archiver.delays_stop());
    follower.turn(&mut place, false, &mut well);
    assert_eq!((place.stretches(), follower.archiver.delays_stop()), (vec![(1, 31)], false));

    place.append(1);
    let mut follower = follower.restarted(31, &place);
    follower.apply(&place);
    follower.archiver.stop();
    follower.turn(&mut place, false, &mut away);
    assert!(!follower.archiver.delays_stop(), "the entry stays in the log");
}

#[test]
fn an_emptied_or_replaced_archive_begins_again() {
    for (is_busy, is_replaced) in [(false, false), (true, false), (false, true), (true, true)] {
        let (mut place, mut leader) = begun();
        run(&mut place, &mut leader, true);
        (place.objects, place.owners) = Default::default();
        if is_replaced {
            place.put_base(Moment { at: Position::new(3, 1), ..Moment::default() });
            place.owners.push(Owner { timeline: Timeline::FIRST, birth: 99 });
        }
        for _ in 0..PACE.look.as_secs() + 4 {
            (0..u8::from(is_busy)).for_each(|_| place.append(2));
            leader.idle(&mut place, true, 1, 1);
        }
        leader.idle(&mut place, true, 2, 1);
        assert_eq!(place.restore(), Some(place.log.len() as u64));
        assert_eq!(leader.archiver.timeline(), Some(Timeline(1 + u32::from(is_replaced))));
        assert_eq!(leader.archiver.take_gap(), Some(Gap::Emptied));
        assert_eq!(leader.archiver.counts().gaps, 1);
    }
}

#[test]
fn a_snapshot_that_is_due_does_not_hide_that_the_archive_was_emptied() {
    let (mut place, mut leader) = begun();
    (place.objects, place.owners) = Default::default();
    (0..100).for_each(|_| place.append(1));
    (0..2).for_each(|_| leader.turn(&mut place, true, &mut well));
    assert_eq!((place.restore(), leader.archiver.take_gap()), (Some(101), None));
    leader.idle(&mut place, true, 10, 1);
    assert_eq!((leader.archiver.take_gap(), place.owners.len()), (Some(Gap::Emptied), 1));
}

#[test]
fn rare_writes_share_an_object() {
    let (mut place, mut leader) = begun();
    for _ in 0..12 {
        place.append(1);
        leader.idle(&mut place, true, 7, 1);
    }
    let inventory = place.inventory();
    assert_eq!((inventory.logs().len(), inventory.completions().len()), (3, 1));
    assert_eq!(place.restore(), Some(13));
}

#[test]
fn no_write_waits_for_a_listing_of_the_whole_archive() {
    let (mut place, leader) = begun();
    place.is_listing_endless = true;
    let mut leader = leader.restarted(1, &place);
    (0..10).for_each(|_| run(&mut place, &mut leader, true));
    assert_eq!(place.restore(), Some(61));
}

#[test]
fn failed_deletes_are_counted_and_delay_no_write() {
    let (mut place, mut leader) = begun();
    leader.archiver.retention = Retention { age: None, bytes: Some(1) };
    place.refuses_deletes = true;
    run(&mut place, &mut leader, true);
    let replaced = leader.archiver.counts().failed_deletes;
    assert_eq!(replaced, 3, "each piece has two versions");
    (0..20).for_each(|_| run(&mut place, &mut leader, true));
    assert_eq!(place.restore(), Some(127));
    let expired = leader.archiver.counts().failed_deletes;
    leader.idle(&mut place, true, 110, 1);
    assert!(
        leader.archiver.counts().failed_deletes > expired && place.inventory().bases().len() > 1
    );
    place.refuses_deletes = false;
    leader.idle(&mut place, true, 110, 1);
    assert_eq!(place.inventory().bases().len(), 1);
}

#[test]
fn clocks_that_jump_back_during_a_listing_remove_nothing_early() {
    let (mut place, mut leader) = begun();
    leader.archiver.retention = Retention { age: Some(100_000), bytes: None };
    place.is_listing_endless = true;
    while place.seconds < 110 {
        place.ahead = if place.seconds < 50 { 0 } else { 7_200 };
        (0..3).for_each(|_| place.append(1));
        leader.idle(&mut place, true, 1, 1);
    }
    let inventory = place.inventory();
    assert!(
        (11_000..50_000).contains(&inventory.bases()[1].written.0),
        "the first is still needed"
    );
    // The clocks jump back, and another member writes the last log object again.
    place.ahead = 0;
    let (last, log_object) =
        place.objects[&inventory.logs().last().unwrap().name.to_string()].clone();
    place.put(last.name, last.bytes, log_object);
    leader.archiver.done(place.now(), Done::Listed(Ok(place.listed(None))));
    leader.idle(&mut place, true, 5, 1);
    assert_eq!(place.inventory().bases()[0].name, inventory.bases()[0].name);
}

#[test]
fn only_a_leader_with_a_majority_records_that_the_archive_is_complete() {
    let (mut place, mut leader) = begun();
    let complete = |place: &Place| place.inventory().stretches()[0].last.time;
    leader.idle(&mut place, true, 1000, 1);
    assert!(place.time().since(complete(&place)) <= 12_000);
    leader.archiver.stop();
    leader.turn(&mut place, true, &mut well);
    assert_eq!((complete(&place), leader.archiver.delays_stop()), (place.time(), false));
    let cut_off = place.time();
    leader.has_majority = false;
    leader.idle(&mut place, true, 100, 1);
    assert_eq!((complete(&place), place.inventory().completions().len()), (cut_off, 1));
}

/// Appends the two entries of `--force-new-cluster`.
fn force(place: &mut Place) {
    (0..2).for_each(|_| place.append(2));
    let op = Op::Member(MemberChange::ForceNew { id: MemberId(1) });
    let data = codec::encode_entry(&[Command::own(MemberId(1), Incarnation(1), op)]);
    let last = place.log.last_mut().expect("it was appended");
    (last.kind, last.data) = (EntryKind::ConfChange, data);
}

/// The new entries have the terms and the revisions of the lost ones, and the member restarts before
/// it reaches the archive.
#[test]
fn a_forced_cluster_never_continues_lost_entries() {
    for kept_max in [5, u64::MAX] {
        let mut place = archived();
        place.log.truncate(20);
        force(&mut place);
        (0..40).for_each(|_| place.append(2));
        let mut leader = Member { kept_max, ..Member::new(0, &place) };
        leader.turn(&mut place, true, &mut away);
        for _ in 0..2 {
            leader = leader.restarted(leader.applied, &place);
            leader.archiver.forced(Some(77));
            run(&mut place, &mut leader, true);
            assert_eq!(leader.archiver.timeline(), Some(Timeline(2)));
            assert_eq!(place.restore(), Some(place.log.len() as u64));
        }
    }
}

#[test]
fn a_forced_cluster_that_has_lost_nothing_keeps_its_timeline() {
    let mut place = archived();
    let mut leader = Member::new(30, &place);
    force(&mut place);
    for _ in 0..2 {
        leader.archiver.forced(Some(77));
        run(&mut place, &mut leader, true);
        assert_eq!((leader.archiver.timeline(), place.stretches().len()), (Some(Timeline(1)), 1));
        leader = leader.restarted(leader.applied, &place);
    }
}

/// After the archive was emptied, a partitioned follower has written a snapshot of its older state.
#[test]
fn the_snapshot_of_another_member_does_not_hide_that_the_archive_was_emptied() {
    let (mut place, mut leader) = begun();
    run(&mut place, &mut leader, true);
    place.objects.clear();
    place.put_base(place.moment(2));
    place.append(2);
    // The next log object is written before the next check of the archive's end.
    leader.archiver.next_look = place.now() + PACE.look;
    leader.idle(&mut place, true, 20, 1);
    assert_eq!((place.restore(), leader.archiver.counts().gaps), (Some(8), 1));
}

#[test]
fn a_follower_that_cannot_date_its_state_continues_the_snapshot_of_another_member() {
    let mut place = Place::with_log(10, 1);
    let mut follower = Member { purged: 0, ..Member::new(10, &place) };
    follower.idle(&mut place, false, 40, 1);
    assert_eq!(place.restore(), None);
    place.put_base(Moment { time: Time(0), ..place.moment(5) });
    follower.idle(&mut place, false, 15, 1);
    assert_eq!(place.restore(), Some(10));
}

#[test]
fn a_follower_that_has_begun_writing_also_writes_the_entries_that_are_not_overdue() {
    let (mut place, _) = begun();
    let mut follower = Member::new(0, &place);
    while place.restore() == Some(1) {
        place.seconds += 1;
        (0..5).for_each(|_| place.append(1));
        follower.turn(&mut place, false, &mut well);
    }
    assert_eq!(place.restore(), Some(place.log.len() as u64));
}
