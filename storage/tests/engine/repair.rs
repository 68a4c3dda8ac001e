//! Tests the limits and the validation of repair requests for records, and of their answers.

use holdfast_core::api::kv::KeyValue;
use holdfast_core::id::{LeaseId, MemberId, Position, RevSub, Revision};
use holdfast_core::message::repair::{RecordsAnswer, Repair};
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::{Batch, Change, Mark, Record, Row, Store, View};
use holdfast_core::support::rng::Rng;

use super::rig::Rig;

const PEER: MemberId = MemberId(2);

/// A block takes three pairs of this size.
const PAIR_BYTES: usize = 5_000;

fn at(main: i64) -> RevSub {
    RevSub::new(main, 0)
}

/// A record whose encoded pair is `bytes` long, and does not compress.
fn record(main: i64, bytes: usize) -> Record {
    let key = main.to_be_bytes();
    let mut rng = Rng::new(main as u64);
    let noise: Vec<u8> = (0..bytes).map(|_| rng.next() as u8).collect();
    let pair = |len: usize| {
        KeyValue { key: &key, value: &noise[..len], version: 1, ..KeyValue::default() }.encode()
    };
    let overhead = pair(bytes).len() - bytes;
    Record { at: at(main), prev: None, tombstone: false, kv: pair(bytes - overhead) }
}

/// A member with one uncompressed value file, which has the revisions from 2 to `last`.
fn holding(last: i64, bytes: usize) -> Rig {
    let mut rig = Rig::empty(1, 3);
    rig.model.mark = Mark { applied: Position::new(9, 1), revision: Revision(last), ..Mark::EMPTY };
    let mut batch = Batch::new(rig.model.mark);
    for main in 2..=last {
        let (modified, created) = (at(main), Revision(main));
        let row = Row { modified, created, version: 1, lease: LeaseId::NONE, value_len: 0 };
        let key = main.to_be_bytes().to_vec().into();
        batch.push(Change::Write { key, row, record: record(main, bytes) });
    }
    rig.engine.absorb(&mut batch);
    rig.save(Reclaim::SmallFiles);
    rig
}

/// A member that has found its first blocks damaged.
fn lacking(blocks: usize) -> Rig {
    let last = 3 * blocks as i64 + 2;
    let mut rig = holding(last, PAIR_BYTES);
    rig.disk.damage(&rig.disk.find(".values"), |bytes| bytes[..blocks * 3 * PAIR_BYTES].fill(0));
    rig.engine = rig.open(3);
    rig.engine.set_peers(vec![PEER]);
    assert!((2..last).all(|main| rig.engine.record(at(main)).is_err()));
    rig
}

/// The messages that the member sends until it has to wait.
fn sent_repairs(rig: &mut Rig) -> Vec<Repair> {
    let mut sent = Vec::new();
    while let Some(out) = rig.engine.continue_repairs(&mut rig.ops) {
        sent.extend(out.messages.into_iter().map(|(_, message)| message));
        rig.perform_all();
    }
    sent
}

fn answer(number: u64, mains: impl IntoIterator<Item = i64>, below: RevSub) -> Repair {
    let records = mains.into_iter().map(|main| record(main, PAIR_BYTES)).collect();
    let answer = RecordsAnswer { records, below, compacted: Mark::EMPTY.compacted };
    Repair::Records { number, answer }
}

#[test]
fn at_most_sixteen_repair_requests_are_answered_at_a_time() {
    let mut rig = holding(2, PAIR_BYTES);
    for asked in [15, 16, 17, 1, 40, 16] {
        for number in 0..asked {
            rig.engine
                .repair_message(PEER, Repair::AskRecords { number, from: at(2), below: at(3) });
        }
        assert_eq!(sent_repairs(&mut rig).len() as u64, asked.min(16), "{asked} questions");
    }
}

#[test]
fn an_answer_ends_with_the_record_that_brings_it_to_a_mebibyte() {
    // A record counts for 32 bytes in addition to its pair.
    let half = (1 << 19) - 32;
    for (bytes, below) in [(half - 1, 5), (half, 4)] {
        let mut rig = holding(5, bytes);
        rig.engine
            .repair_message(PEER, Repair::AskRecords { number: 1, from: at(2), below: at(9) });
        let sent = sent_repairs(&mut rig);
        let [Repair::Records { answer, .. }] = &sent[..] else { panic!("one answer") };
        assert_eq!(answer.below, at(below));
        assert!(answer.records.iter().map(|record| record.at).eq((2..below).map(at)));
    }
}

#[test]
fn eight_damaged_blocks_are_fetched_at_a_time_until_none_is_left() {
    let mut rig = lacking(17);
    for expected in [8, 8, 1, 0] {
        let questions = sent_repairs(&mut rig);
        assert_eq!(questions.len(), expected);
        for question in questions {
            let Repair::AskRecords { number, from, below } = question else { panic!("a question") };
            rig.engine.repair_message(PEER, answer(number, from.main.0..below.main.0, below));
        }
    }
    assert!(!rig.engine.damage().lacks_values);
}

#[test]
fn only_a_valid_answer_to_the_request_repairs_a_damaged_block() {
    let cases: [(&str, MemberId, u64, &[i64], i64); 9] = [
        ("sound", PEER, 0, &[2, 3, 4], 5),
        ("another peer", MemberId(3), 0, &[2, 3, 4], 5),
        ("another question", PEER, 1, &[2, 3, 4], 5),
        ("no progress", PEER, 0, &[], 2),
        ("ends behind the gap", PEER, 0, &[2, 3, 4], 6),
        ("a record before the gap", PEER, 0, &[1, 3, 4], 5),
        ("a record at the end", PEER, 0, &[2, 3, 5], 5),
        ("a record twice", PEER, 0, &[2, 3, 3], 5),
        ("out of order", PEER, 0, &[2, 4, 3], 5),
    ];
    for (what, peer, flip, mains, below) in cases {
        let mut rig = lacking(1);
        let [Repair::AskRecords { number, .. }] = sent_repairs(&mut rig)[..] else {
            panic!("one question")
        };
        rig.engine.repair_message(peer, answer(number ^ flip, mains.iter().copied(), at(below)));
        assert!(sent_repairs(&mut rig).is_empty(), "{what}: the peer is not asked again at once");
        assert_eq!(rig.engine.damage().lacks_values, what != "sound", "{what}");
    }
}

#[test]
fn a_peer_is_asked_again_only_if_it_answers_a_probe_first() {
    for is_lost in [false, true] {
        let mut rig = lacking(1);
        let [Repair::AskRecords { mut number, .. }] = sent_repairs(&mut rig)[..] else {
            panic!("one question")
        };
        let mut probes = Vec::new();
        while probes.len() < 3 {
            rig.tick(&mut Vec::new());
            for message in sent_repairs(&mut rig) {
                let Repair::AskRecords { number, from, below } = message else { panic!("a probe") };
                assert_eq!(from, below, "a probe asks for no records");
                probes.push(number);
            }
        }
        if is_lost {
            let mut asked = Vec::new();
            for probe in probes {
                rig.engine.repair_message(PEER, answer(probe, [], at(2)));
                asked.extend(sent_repairs(&mut rig));
            }
            let [Repair::AskRecords { number: again, below, .. }] = asked[..] else {
                panic!("one question for three answers")
            };
            assert_eq!(below, at(5));
            number = again;
        }
        rig.engine.repair_message(PEER, answer(number, 2..5, at(5)));
        sent_repairs(&mut rig);
        assert!(!rig.engine.damage().lacks_values);
    }
}
