//! Tests that messages survive encoding and decoding, and that damaged ones are errors.

use super::super::frame::FrameReader;
use holdfast_core::message::DistanceNote;

use super::*;
use holdfast_core::api::withdrawal::Trouble;
use holdfast_core::fencing::lineage::{Lineage, Point, Proof, Summary};
use holdfast_core::id::{RevSub, Revision};
use holdfast_core::message::repair::{Fragment, LogAnswer, RecordsAnswer, Repair};
use holdfast_core::message::{HashAsk, HealthNote, HealthReport, SpaceNote};
use holdfast_core::mvcc::hash::KvHash;
use holdfast_core::store::Record;
use proptest::collection::vec;
use proptest::prelude::*;

fn data() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        8 => vec(any::<u8>(), 0..40).prop_map(Bytes::from),
        1 => (16_000usize..17_000, any::<u8>()).prop_map(|(len, byte)| Bytes::from(vec![byte; len])),
    ]
}

fn position() -> impl Strategy<Value = Position> {
    (0..u64::MAX / 2, 0..u64::MAX / 2).prop_map(|(index, term)| Position::new(index, term))
}

fn meta() -> impl Strategy<Value = SnapshotMeta> {
    let members = || vec(any::<u64>().prop_map(MemberId), 0..5);
    (position(), members(), members()).prop_map(|(at, voters, learners)| SnapshotMeta {
        at,
        voters,
        learners,
    })
}

fn entries_after(log: Position) -> impl Strategy<Value = Vec<Entry>> {
    let kinds = prop_oneof![
        Just(EntryKind::Normal),
        Just(EntryKind::ConfChange),
        Just(EntryKind::ConfChangeV2)
    ];
    vec((0u64..2, kinds, data()), 0..6).prop_map(move |parts| {
        let mut before = log;
        let follow = |(newer, kind, data)| {
            before = Position::new(before.index.0 + 1, before.term.0 + newer);
            Entry { at: before, kind, data }
        };
        parts.into_iter().map(follow).collect()
    })
}

fn point() -> impl Strategy<Value = Point> {
    (position(), 0..3u64).prop_map(|(at, sum)| Point { at, fingerprint: sum.try_into().ok() })
}

fn summary() -> impl Strategy<Value = Summary> {
    (vec(point(), 0..5), any::<(u64, u64, bool, bool)>()).prop_map(|(mut points, rest)| {
        (1..).zip(&mut points).for_each(|(index, it)| it.at = Position::new(index, index / 2));
        let (committed, last, has_keys, wants_answer) = rest;
        let lineage = Lineage::of(points).expect("they are in order");
        Summary { lineage, committed: Index(committed), last: Index(last), has_keys, wants_answer }
    })
}

fn raft() -> impl Strategy<Value = RaftMessage> {
    let kind = (1u8..=15).prop_map(|n| RaftKind::from_wire(n).expect("1 to 15 are all kinds"));
    let log = position().prop_flat_map(|log| (Just(log), entries_after(log)));
    let numbers = any::<[u64; 7]>();
    let snapshot = proptest::option::of(meta());
    let proof = (point(), point()).prop_map(|(committed, entry)| Proof { committed, entry });
    let rest = (any::<(bool, i64)>(), proptest::option::of(proof));
    (kind, log, numbers, rest, snapshot, data()).prop_map(
        |(kind, (log, entries), numbers, ((reject, priority), proof), snapshot, context)| {
            let mut raft = RaftMessage {
                kind,
                from: MemberId(numbers[0]),
                to: MemberId(numbers[1]),
                term: Term(numbers[2]),
                log,
                entries,
                commit: Index(numbers[3]),
                commit_term: Term(numbers[4]),
                reject,
                reject_hint: Index(numbers[5]),
                request_snapshot: Index(numbers[6]),
                snapshot,
                context,
                priority,
                proof,
                extension: None,
            };
            raft.extension = take_extension(&mut raft).map(Box::new);
            raft
        },
    )
}

fn refused() -> impl Strategy<Value = ChangeRefused> {
    (any::<(u64, u64)>(), 0..refusal_reasons().count()).prop_map(|((sequence, run), why)| {
        let (incarnation, why) = (Incarnation(run), refusal_reasons().nth(why).unwrap());
        ChangeRefused { sequence, incarnation, why }
    })
}

fn outcome() -> impl Strategy<Value = LeaseOutcome> {
    prop_oneof![
        any::<(i64, i64, u64)>().prop_map(|(ttl, granted, applied)| {
            LeaseOutcome::Alive { ttl, granted, applied: Index(applied) }
        }),
        Just(LeaseOutcome::Missing),
        Just(LeaseOutcome::NotLeader),
    ]
}

fn transfer() -> impl Strategy<Value = Transfer> {
    let files = vec(("[a-z0-9.é]{0,12}", any::<u64>()), 0..4);
    prop_oneof![
        (any::<[u64; 2]>(), meta(), files).prop_map(|([number, term], meta, files)| {
            Transfer::Offer { number, meta, term: Term(term), files }
        }),
        (any::<(u64, u32, u64)>(), data()).prop_map(|((number, file, offset), data)| {
            Transfer::Chunk { number, file, offset, data }
        }),
        any::<(u64, u32, u64)>().prop_map(|(number, file, offset)| Transfer::Have {
            number,
            file,
            offset
        }),
        any::<u64>().prop_map(|number| Transfer::Probe { number }),
        any::<u64>().prop_map(|number| Transfer::Stop { number }),
    ]
}

fn hash_outcome() -> impl Strategy<Value = HashOutcome> {
    prop_oneof![
        any::<(u32, i64, i64)>().prop_map(|(hash, compacted, revision)| {
            let (compacted, revision) = (Revision(compacted), Revision(revision));
            HashOutcome::Hash(KvHash { hash, compacted, revision })
        }),
        Just(HashOutcome::Compacted),
        Just(HashOutcome::Future),
        Just(HashOutcome::Unreadable),
    ]
}

fn repair() -> impl Strategy<Value = Repair> {
    let revision = || (1..1_000i64, any::<u32>()).prop_map(|(main, sub)| RevSub::new(main, sub));
    let index = || proptest::option::of((1..1_000u64).prop_map(Index));
    let record =
        (revision(), any::<(bool, bool)>(), data()).prop_map(|(at, (has_prev, tombstone), kv)| {
            Record { at, prev: has_prev.then_some(RevSub::new(at.main.0 - 1, 7)), tombstone, kv }
        });
    let fragment = (1..1_000u64, any::<u64>(), data()).prop_map(|(index, term, data)| {
        let entry = Entry { at: Position::new(index, 5), kind: EntryKind::Normal, data };
        Fragment { prev_term: Term(term), entry }
    });
    let log =
        (0..9u64, [position(), position(), position()], [index(), index()], vec(fragment, 0..4));
    prop_oneof![
        (any::<u64>(), revision(), revision())
            .prop_map(|(number, from, below)| Repair::AskRecords { number, from, below }),
        (any::<(u64, i64)>(), revision(), vec(record, 0..4)).prop_map(
            |((number, compacted), below, records)| {
                Repair::Records {
                    number,
                    answer: RecordsAnswer { records, below, compacted: Revision(compacted) },
                }
            }
        ),
        (any::<u64>(), index()).prop_map(|(number, from)| Repair::AskEntries { number, from }),
        log.prop_map(|(number, [last, tail, commit], [from, next], fragments)| {
            let (leads_in, applied) = ((number > 0).then_some(Term(number)), Index(number + 1));
            let answer = LogAnswer { leads_in, last, tail, commit, applied, from, fragments, next };
            Repair::Entries { number, answer: Box::new(answer) }
        }),
        any::<u64>().prop_map(|number| Repair::IsCopy { number }),
        any::<u64>().prop_map(|least| Repair::AskState { least: Index(least) }),
    ]
}

fn space_note() -> impl Strategy<Value = SpaceNote> {
    prop_oneof![
        any::<u64>().prop_map(|clear_below_bytes| SpaceNote::Full { clear_below_bytes }),
        Just(SpaceNote::HasRoom),
        Just(SpaceNote::Spared),
        Just(SpaceNote::Needed),
    ]
}

fn health_note() -> impl Strategy<Value = HealthNote> {
    (0..7, any::<(u64, u64, bool)>(), 0..=Trouble::ALL.len()).prop_map(|(tag, drawn, trouble)| {
        let ((number, other, flag), trouble) = (drawn, Trouble::ALL.get(trouble).copied());
        let (at, fingerprint) = (Position::new(other, number), std::num::NonZeroU64::new(other));
        let state = holdfast_core::fencing::lineage::Point { at, fingerprint };
        [
            HealthNote::Report(HealthReport { trouble, drops_entries: flag, kept_bytes: number }),
            HealthNote::Verdict { has_majority: flag, commit: Index(number) },
            HealthNote::AskToDiscard { number, state },
            HealthNote::MayDiscard { number },
            HealthNote::AskWhole { number, state },
            HealthNote::IsWhole { number },
            HealthNote::SavesVote { term: Term(number), candidate: MemberId(other) },
        ][tag as usize]
    })
}

fn distance_note() -> impl Strategy<Value = DistanceNote> {
    let time = || (0..u64::MAX).prop_map(std::time::Duration::from_nanos);
    let sent = || any::<u64>().prop_map(holdfast_core::time::Instant);
    prop_oneof![
        sent().prop_map(|sent| DistanceNote::Ask { sent }),
        (sent(), time(), proptest::option::of(time())).prop_map(|(sent, flush, to_majority)| {
            DistanceNote::Answer { sent, flush, to_majority }
        }),
        Just(DistanceNote::Stay),
        Just(DistanceNote::Nearer),
    ]
}

fn message() -> impl Strategy<Value = Message> {
    prop_oneof![
        3 => raft().prop_map(Message::Raft),
        1 => refused().prop_map(Message::ChangeRefused),
        1 => any::<(u64, i64, i64)>().prop_map(|(number, revision, compacted)| {
            let (revision, compacted) = (Revision(revision), Revision(compacted));
            Message::HashAsk(HashAsk { number, revision, compacted })
        }),
        1 => (any::<(u64, i64)>(), hash_outcome()).prop_map(|((number, revision), outcome)| {
            Message::HashAnswer(HashAnswer { number, revision: Revision(revision), outcome })
        }),
        1 => (any::<(u64, i64, bool)>(), 0..3u64).prop_map(|((number, id, renew), term)| {
            Message::LeaseAsk(LeaseAsk { number, id: LeaseId(id), renew, term: Term(term) })
        }),
        1 => (any::<u64>(), outcome())
            .prop_map(|(number, outcome)| Message::LeaseAnswer(LeaseAnswer { number, outcome })),
        2 => transfer().prop_map(Message::Transfer),
        3 => repair().prop_map(Message::Repair),
        1 => summary().prop_map(Message::Summary),
        1 => space_note().prop_map(Message::Space),
        2 => health_note().prop_map(Message::Health),
        1 => distance_note().prop_map(Message::Distance),
    ]
}

fn encoded(message: &Message) -> BytesMut {
    let mut bytes = BytesMut::new();
    encode_frame(message, &mut bytes);
    bytes
}

fn decoded(bytes: &[u8]) -> Result<Message, FrameError> {
    let mut reader = FrameReader::new(1 << 20);
    reader.push(bytes);
    let frame = reader.pop()?.expect("the test gives whole frames");
    decode(&frame)
}

proptest! {
    #[test]
    fn messages_survive_encoding_and_decoding(message in message()) {
        let bytes = encoded(&message);
        prop_assert_eq!(bytes.len(), frame_len(&message));
        prop_assert_eq!(decoded(&bytes), Ok(message));
    }

    #[test]
    fn a_damaged_frame_is_an_error(message in message(), at in any::<prop::sample::Index>(), bit in 0u8..8) {
        let mut bytes = encoded(&message);
        let at = at.index(bytes.len());
        bytes[at] ^= 1 << bit;
        prop_assert!(decoded(&bytes).is_err());
    }

    /// The payload is damaged but its checksum is correct, as from a faulty or hostile member.
    #[test]
    fn a_damaged_payload_is_an_error_or_another_message(
        message in message(),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut payload = encoded(&message).split_off(HEADER);
        for (at, byte) in damage {
            let at = at.index(payload.len());
            payload[at] = byte;
        }
        payload.truncate(payload.len() - cut.index(payload.len()).min(3));
        let kinds = [
            Kind::Raft,
            Kind::LeaseAsk,
            Kind::LeaseAnswer,
            Kind::Transfer,
            Kind::HashAsk,
            Kind::HashAnswer,
            Kind::Repair,
            Kind::Space,
            Kind::Health,
        ];
        for kind in kinds {
            let frame = Frame { kind, payload: payload.clone().freeze() };
            if let Ok(message) = decode(&frame) {
                prop_assert_eq!(&encoded(&message)[HEADER..], &frame.payload[..]);
            }
        }
    }

    #[test]
    fn decoding_any_bytes_does_not_panic(mut bytes in vec(any::<u8>(), 0..300), kind in 0u8..26) {
        super::super::fuzz_peer_frame(&bytes);
        if let (Some(kind), false) = (Kind::from_wire(kind), bytes.is_empty()) {
            let cut = bytes.remove(0);
            let mut framed = BytesMut::from(&[cut][..]);
            write_frame(kind, &mut framed, |out| out.put_slice(&bytes));
            super::super::fuzz_peer_frame(&framed);
        }
    }
}

fn append(log: Position, at: Position) -> Message {
    let entry = Entry { at, kind: EntryKind::Normal, data: Bytes::from_static(b"x") };
    let plain = RaftMessage::new(RaftKind::Append, MemberId(1), MemberId(2), Term(9));
    Message::Raft(RaftMessage { log, entries: vec![entry], ..plain })
}

#[test]
fn extensions_travel_in_unused_fields() {
    let (lost, term) = (Extension::LostEntry(Position::new(9, 4)), Extension::SenderTerm(Term(5)));
    // From, to, term, the log's term and index, the commit index and its term.
    for (kind, extension, numbers) in [
        (7, Some(lost), [1, 2, 5, 4, 9, 0, 0]),
        (7, None, [1, 2, 5, 0, 0, 0, 0]),
        (1, Some(term), [1, 2, 0, 0, 0, 0, 5]),
        (1, None, [1, 2, 0, 0, 0, 0, 0]),
        (10, Some(term), [1, 2, 0, 0, 0, 0, 5]),
    ] {
        let payload = [&[kind, 0], numbers.map(u64::to_le_bytes).as_flattened(), &[0; 32]].concat();
        let kind = RaftKind::from_wire(kind).expect("it is a kind");
        let plain = RaftMessage::new(kind, MemberId(1), MemberId(2), Term(numbers[2]));
        let message = Message::Raft(RaftMessage { extension: extension.map(Box::new), ..plain });
        assert_eq!(encoded(&message)[HEADER..], payload[..]);
        assert_eq!(decode(&Frame { kind: Kind::Raft, payload: payload.into() }), Ok(message));
    }
}

#[test]
fn the_entries_of_an_append_must_follow_its_log_position() {
    let log = Position::new(10, 4);
    assert!(decoded(&encoded(&append(log, Position::new(11, 4)))).is_ok());
    for at in [Position::new(12, 4), Position::new(10, 4), Position::new(11, 3)] {
        let error = decoded(&encoded(&append(log, at)));
        assert!(
            matches!(error, Err(FrameError::Malformed { what: "sequence of entries", .. })),
            "{at}"
        );
    }
    let last = Position::new(u64::MAX, 4);
    assert!(
        decoded(&encoded(&append(last, Position::new(0, 4)))).is_err(),
        "an index wraps nowhere"
    );
}

#[test]
fn a_count_without_bytes_allocates_nothing() {
    let mut payload = encoded(&append(Position::new(1, 1), Position::new(2, 1))).split_off(HEADER);
    payload[82..86].copy_from_slice(&u32::MAX.to_le_bytes());
    let frame = Frame { kind: Kind::Raft, payload: payload.freeze() };
    assert!(matches!(decode(&frame), Err(FrameError::Malformed { .. })));
}

#[test]
fn only_large_data_shares_the_received_buffer() {
    for (length, shared) in [(SHARED_BYTES_MIN - 1, false), (SHARED_BYTES_MIN, true)] {
        let data = Bytes::from(vec![7; length]);
        let chunk = Message::Transfer(Transfer::Chunk { number: 1, file: 0, offset: 0, data });
        let mut payload = encoded(&chunk);
        payload.advance(HEADER);
        let payload = payload.freeze();
        let within = payload.as_ptr_range();
        let frame = Frame { kind: Kind::Transfer, payload };
        let Ok(Message::Transfer(Transfer::Chunk { data, .. })) = decode(&frame) else {
            panic!("a chunk comes back")
        };
        assert_eq!(within.contains(&data.as_ptr()), shared, "{length} bytes");
    }
}
