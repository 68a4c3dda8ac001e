//! Compares RangeStream with Range, over random stores and requests. The pieces, merged as protobuf
//! merges them, must be the answer of Range, or both calls must be refused alike. Requests that
//! only RangeStream refuses are refused in etcd's words.
//!
//! Worked example: with the sort target version and no sort order, twelve keys come in Range's
//! order, not in key order.

use bytes::{Bytes, BytesMut};
use holdfast_core::api::query::Query;
use holdfast_core::api::request::{DeleteRange, KeyRange, Op};
use holdfast_core::id::{ClusterId, LeaseId, MemberId, Revision};
use holdfast_member::services::multi_step::{MultiStepCall, Step};
use holdfast_net::call::{Code, GrpcStatus, Method};
use holdfast_net::proto::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use holdfast_net::wire::{self, Origin, WireLimits};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::Message;

use crate::multi_step::world::{World, put_op};

const ORIGIN: Origin = Origin { cluster: ClusterId(1), member: MemberId(2) };

/// Keys `00` to `39`.
const KEYS: u8 = 40;

fn key(number: u8) -> Bytes {
    format!("{:02}", number % KEYS).into()
}

/// Mostly puts, so that many ranges need several pieces. Some values are large enough to fill a
/// piece.
fn op() -> impl Strategy<Value = Op> {
    let value = prop_oneof![
        20 => (0..4u8).prop_map(|byte| vec![byte; usize::from(byte)]),
        1 => (0..4u8).prop_map(|byte| vec![byte; 20_000]),
    ];
    let put = (any::<u8>(), value, 0..2i64)
        .prop_map(|(number, value, lease)| put_op(key(number), value.into(), LeaseId(lease)));
    let delete = any::<u8>().prop_map(|number| {
        Op::DeleteRange(DeleteRange { keys: KeyRange::single(key(number)), prev_kv: false })
    });
    prop_oneof![12 => put, 1 => delete]
}

/// Any request that a client may send. Filters are rare, because they are refused.
fn request() -> impl Strategy<Value = RangeRequest> {
    let start = prop_oneof![3 => Just(Bytes::from("\0")), 1 => any::<u8>().prop_map(key)];
    let end = prop_oneof![
        1 => Just(Bytes::new()),
        4 => Just(Bytes::from("\0")),
        2 => any::<u8>().prop_map(key),
    ];
    let revision = prop_oneof![3 => Just(0), 1 => -1..90i64];
    let limit = prop_oneof![1 => Just(0), 1 => -1..45i64];
    let order = prop_oneof![8 => Just(0), 2 => Just(1), 1 => Just(2)];
    let filter = || prop_oneof![30 => Just(0), 1 => 0..90i64];
    let filters = (filter(), filter(), filter(), filter());
    let answers = (any::<bool>(), proptest::bool::weighted(0.1), any::<bool>());
    ((start, end), (revision, limit), (order, 0..5i32), answers, filters).prop_map(
        |((key, range_end), (revision, limit), (sort_order, sort_target), answers, filters)| {
            let (keys_only, count_only, serializable) = answers;
            let (min_mod_revision, max_mod_revision, min_create_revision, max_create_revision) =
                filters;
            RangeRequest {
                key,
                range_end,
                limit,
                revision,
                sort_order,
                sort_target,
                serializable,
                keys_only,
                count_only,
                min_mod_revision,
                max_mod_revision,
                min_create_revision,
                max_create_revision,
            }
        },
    )
}

fn unary(world: &mut World, message: &Bytes) -> Result<RangeResponse, GrpcStatus> {
    let query = wire::decode_query(Method::Range, message, &WireLimits::default())?;
    let answer = world.ask(query).map_err(wire::status_of)?;
    let payload = wire::answer_payload(ORIGIN, &answer, &mut BytesMut::new());
    let encoded = Bytes::from_iter(payload.pieces().flatten().copied());
    Ok(RangeResponse::decode(encoded).expect("an answer can be read"))
}

/// The merged pieces of a RangeStream, and their number. An operation from `between` runs before
/// each piece except the first.
fn streamed(
    world: &mut World,
    message: &Bytes,
    limits: &WireLimits,
    between: &[Op],
) -> Result<(RangeResponse, usize), GrpcStatus> {
    let (mut call, mut step) = MultiStepCall::begin(Method::RangeStream, message, ORIGIN, limits)?;
    let (mut whole, mut pieces) = (RangeResponse::default(), 0);
    let mut merge = |message: holdfast_net::payload::Payload| {
        let bytes: Vec<u8> = message.pieces().flatten().copied().collect();
        let piece = RangeStreamResponse::decode(&bytes[..]).expect("a piece can be read");
        let piece = piece.range_response.expect("each message has a piece");
        assert!(whole.header.is_none(), "nothing follows the piece with the header");
        assert!(piece.header.is_some() || !piece.more && piece.count == 0);
        whole.merge(&piece.encode_to_vec()[..]).expect("it was encoded just now");
        pieces += 1;
        pieces
    };
    loop {
        step = match step {
            Step::Ask(query) => {
                assert!(matches!(query, Query::Range(_) | Query::RangePiece(_)));
                call.answered(world.ask(query))
            }
            Step::Send(message) => {
                let next = merge(message);
                between.get(next).into_iter().for_each(|op| drop(world.write(op.clone())));
                call.sent()
            }
            Step::Done(message) => {
                merge(message);
                return Ok((whole, pieces));
            }
            Step::End(status) => return Err(status),
            other => panic!("a stream does not do this: {other:?}"),
        };
    }
}

/// The error text, if RangeStream refuses a request that Range allows.
fn refusal(request: &RangeRequest) -> Option<&'static str> {
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    if request.sort_order == 2 || request.sort_order == 1 && request.sort_target != 0 {
        Some("RangeStream does not support custom sort orders")
    } else if filters != [0; 4] {
        Some("RangeStream does not support revision filters")
    } else {
        None
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(130),
        failure_persistence: None,
        ..ProptestConfig::with_cases(400)
    })]

    #[test]
    fn merged_pieces_are_the_answer_of_range(
        history in vec(op(), 0..90),
        requests in vec((request(), prop_oneof![Just(50), Just(1000), Just(1 << 20)]), 1..12),
        between in vec(op(), 8),
        compacted in prop_oneof![Just(0), 0..60i64],
    ) {
        let mut world = World::new();
        world.write(Op::LeaseGrant { id: LeaseId(1), ttl: 60 }).expect("a new lease");
        for op in history {
            world.write(op).expect("it is in order");
        }
        // Ignore the error: the compaction is refused if its revision is in the future.
        let _ = world.write(Op::Compact { revision: Revision(compacted) });
        for (request, request_bytes_max) in requests {
            let message = request.encode_to_vec().into();
            let limits = WireLimits { request_bytes_max, ..WireLimits::default() };
            let expected = unary(&mut world, &message);
            let found = streamed(&mut world, &message, &limits, &between);
            match (refusal(&request), found) {
                (Some(text), found) => {
                    let refused = GrpcStatus { code: Code::Unimplemented, message: text.into() };
                    prop_assert_eq!(found, Err(refused));
                }
                (None, found) => {
                    prop_assert_eq!(found.map(|(whole, _)| whole), expected, "{:?}", request);
                }
            }
        }
    }
}

/// Shows that the property test is not vacuous: some sorted answers have several pieces, and are
/// not in key order.
#[test]
fn a_sorted_answer_comes_in_pieces() {
    let mut world = World::new();
    for number in 0..KEYS {
        let value = vec![KEYS - number; 20_000].into();
        world.write(put_op(key(number), value, LeaseId::NONE)).expect("there is room");
    }
    let all = RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        sort_target: 4,
        ..RangeRequest::default()
    };
    let limits = WireLimits { request_bytes_max: 100_000, ..WireLimits::default() };
    let (whole, pieces) = streamed(&mut world, &all.encode_to_vec().into(), &limits, &[])
        .expect("a target without an order is served");
    assert_eq!(whole.kvs.first().map(|kv| &kv.key[..]), Some(&b"39"[..]));
    assert_eq!((whole.kvs.len(), whole.count, pieces), (usize::from(KEYS), 40, 8));
}
