//! Fills each bounded part of the node to its limit, and empties it in every possible way.

use std::time::Duration;

use super::{OWN, command, config, request_id};
use crate::api::rejection::Rejection;
use crate::entry::{Entry, EntryKind, codec};
use crate::id::{Incarnation, Index, MemberId, Position, Term};
use crate::limits::Limits;
use crate::node::applier::Applier;
use crate::node::checkpoints::unsaved::Unsaved;
use crate::node::proposer::in_flight::InFlight;
use crate::node::requests::Requests;
use crate::node::requests::held::HeldWrites;
use crate::raft::reads::Reads;
use crate::store::Mark;
use crate::time::Instant;

#[test]
fn proposals_free_their_bytes_however_they_end() {
    let limits = Limits { uncommitted_bytes_max: 10, ..Limits::default() };
    for end in ["applied", "answered", "lost", "forgotten"] {
        let mut kept = InFlight::default();
        kept.keep(Term(1), vec![0; 10].into(), Vec::new(), &limits);
        kept.note_term(Term(2));
        match end {
            "applied" => kept.drop_applied(|_| false),
            "answered" => kept.drop_answered(&Requests::new(&config())),
            "lost" => drop(kept.take_lost()),
            _ => kept.forget(),
        }
        for bytes in [6, 5, 4, 1] {
            kept.keep(Term(2), vec![0; bytes].into(), Vec::new(), &limits);
        }
        kept.note_term(Term(3));
        let sizes: Vec<_> = kept.take_lost().iter().map(|lost| lost.encoded.len()).collect();
        assert_eq!(sizes, [6, 4], "{end}");
    }
}

#[test]
fn held_writes_free_their_bytes_however_they_leave() {
    let put = |sequence| command(sequence, "a=1").expect("it is a put");
    let limits = Limits { queued_bytes_max: 2 * codec::encoded_len(&put(1)), ..Limits::default() };
    let mut held = HeldWrites::default();
    for way in ["singly", "late", "together", "singly"] {
        let results = [1, 2, 3].map(|sequence| held.hold(put(sequence), &limits));
        assert_eq!(results, [Ok(()), Ok(()), Err(Rejection::TooManyRequests)], "before {way}");
        match way {
            "singly" => assert_eq!((1..=3).filter_map(|it| held.take(request_id(it))).count(), 2),
            "late" => held.drop_late(&Requests::new(&config())),
            _ => assert_eq!(held.take_all().len(), 2),
        }
    }
}

#[test]
fn committed_entries_count_until_they_are_applied_or_in_a_snapshot() {
    let mut applier = Applier::new(&config(), Mark::EMPTY);
    let mark = |index| Mark { applied: Position::new(index, 1), ..Mark::EMPTY };
    for (index, bytes) in [(1, 2), (2, 30), (3, 400), (4, 5000)] {
        let at = Position::new(index, 1);
        applier.push(Entry { at, kind: EntryKind::Normal, data: vec![0; bytes].into() });
    }
    applier.finish(mark(1));
    assert_eq!(applier.bytes(), 5430);
    applier.state_replaced(mark(3));
    assert_eq!(applier.bytes(), 5000);
}

#[test]
fn a_checkpoint_frees_only_the_bytes_from_before_its_start() {
    let mut unsaved = Unsaved::new(&Limits { unsaved_bytes_max: 64, ..Limits::default() });
    for _ in 0..3 {
        unsaved.grow(16);
        unsaved.ordered();
        unsaved.grow(31);
        assert!(!unsaved.is_high());
        unsaved.grow(1);
        assert!(unsaved.is_high());
        unsaved.saved();
        assert_eq!(unsaved.due_bytes(Instant(0)), 32);
        unsaved.state_replaced();
    }
}

#[test]
fn a_small_delete_of_large_values_causes_one_checkpoint_after_a_while() {
    let limits = Limits::default();
    let mut unsaved = Unsaved::new(&limits);
    let is_aged = |unsaved: &mut Unsaved, seconds, replaced| {
        unsaved.is_aged(Instant(0) + Duration::from_secs(seconds), replaced, &limits)
    };
    unsaved.grow(1000);
    assert!(!is_aged(&mut unsaved, 0, 1 << 30) && !is_aged(&mut unsaved, 30, 1 << 30));
    assert!(!is_aged(&mut unsaved, 31, 2 << 30) && is_aged(&mut unsaved, 41, 2 << 30));
    unsaved.ordered();
    unsaved.saved();
    unsaved.grow(1000);
    assert!(!is_aged(&mut unsaved, 72, 2 << 30) && !is_aged(&mut unsaved, 131, 2 << 30));
    assert!(is_aged(&mut unsaved, 132, 2 << 30), "a few bytes wait for a minute at most");
}

#[test]
fn at_most_four_read_batches_are_in_flight_until_an_answer_for_this_run_arrives() {
    let run = |member, run| Reads::new(member, Incarnation(run), Duration::from_secs(1));
    let ask = |reads: &mut Reads<()>| {
        reads.join(());
        reads.ask(Instant(0))
    };
    for (member, number, frees) in [(OWN, 1, true), (OWN, 2, false), (MemberId(2), 1, false)] {
        let mut reads = run(OWN, 1);
        assert_eq!((0..5).filter_map(|_| ask(&mut reads)).count(), 4);
        reads.answered(&ask(&mut run(member, number)).expect("it has room"), Index(1));
        assert_eq!((0..5).filter_map(|_| ask(&mut reads)).count(), usize::from(frees));
    }
}
