//! Tests of the services over an edge: keepalive streams, and calls that are refused.

use std::rc::Rc;

use holdfast_core::api::withdrawal::Withdrawal;
use holdfast_core::fencing::advice::Finding;
use holdfast_net::call::{Call, FromClient, Metadata, Method};
use holdfast_net::grpc::{Services, Streams};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::wire::{Origin, WireLimits};
use prost::Message;

use super::*;
use crate::services::{EdgeServices, ServicesConfig};
use crate::telemetry::slow_log::SlowOptions;

fn services() -> EdgeServices {
    let Rig { edge, now, .. } = Rig::new(0, 100);
    services_at(now, edge)
}

fn services_at(now: Instant, edge: Edge) -> EdgeServices {
    let config = ServicesConfig {
        origin: Origin::default(),
        limits: WireLimits { txn_ops_max: 128, request_bytes_max: 1 << 20 },
        election_timeout: Duration::from_secs(1),
        streams: Rc::new(Streams::new(0, 1 << 20)),
        clock: Rc::new(move || now),
        wake: Rc::new(|| ()),
        slow: SlowOptions::default(),
        reports: Default::default(),
    };
    EdgeServices::new(edge, config)
}

fn call(stream: StreamId, method: Method, metadata: Metadata, message: Bytes) -> FromClient {
    FromClient::Call(Call { stream, method, metadata, timeout: None, message })
}

/// Whether a stream with two renewals stays open when the first fails for this reason.
fn awaits_second_renewal(rejection: Rejection) -> bool {
    let mut services = services();
    let stream = StreamId(1);
    services.handle(call(stream, Method::LeaseKeepAlive, Metadata::default(), Bytes::new()));
    for _ in 0..2 {
        services.handle(FromClient::Message { stream, message: Bytes::from_static(b"\x08\x07") });
    }
    let mut inbox = Vec::new();
    services.collect(&mut inbox);
    let [DriverInput::Core(Input::Request(first)), _] = &inbox[..] else {
        panic!("two renewals are asked")
    };
    services.edge().replied(first.id, Err(rejection));
    services.deliver();
    services.method_of(stream).is_some()
}

#[test]
fn a_timeout_ends_a_stream_without_waiting_for_later_renewals() {
    assert!(!awaits_second_renewal(Rejection::Timeout));
    assert!(awaits_second_renewal(Rejection::TooManyRequests));
}

#[test]
fn a_call_is_refused_for_the_first_reason_that_holds_for_its_method() {
    use Method::*;
    let streams = [Watch, LeaseKeepAlive, HealthWatch, Snapshot, RangeStream, Observe];
    let multi_step = [Lock, Unlock, Campaign, Proclaim, Leader, Resign];
    for case in 0..1 << 8 {
        let [stops, fenced, is_whole, withdrawn, bad_version, learner, require_leader, leaderless] =
            std::array::from_fn(|bit| (case >> bit) & 1 == 1);
        let mut services = services();
        let mut status = services.view().status();
        status.fence = fenced.then_some(Finding::Contradicted);
        status.offers_rescue = fenced && is_whole;
        status.withdrawal = withdrawn.then_some(Withdrawal::Finding(Finding::Stalled));
        status.role = if learner { Role::Learner } else { Role::Follower };
        status.leader = (!leaderless).then_some(MemberId(2));
        services.edge().turned(status, &[]);
        if stops {
            services.stop();
        }
        let client_api_version = Some(if bad_version { Err(()) } else { Ok("3.6".into()) });
        let metadata = Metadata { require_leader, client_api_version, ..Metadata::default() };
        for method in Method::all() {
            let may_last = streams.contains(&method) || multi_step.contains(&method);
            let needs_vote = ![Range, Status, Snapshot].contains(&method);
            let rescues = status.offers_rescue && [Snapshot, Authenticate].contains(&method);
            let is_served = method == Status || rescues;
            let reasons = [
                (stops && may_last, Rejection::Stopped),
                (fenced && !is_served, Rejection::Fenced),
                (withdrawn && !is_served, Rejection::Stopped),
                (bad_version, Rejection::InvalidClientApiVersion),
                (learner && needs_vote, Rejection::NotSupportedForLearner),
                (require_leader && leaderless, Rejection::NoLeader),
            ];
            let first = reasons.into_iter().find_map(|(holds, why)| holds.then_some(why));
            assert_eq!(services.refusal(method, &metadata), first, "{method:?} in {case:08b}");
        }
    }
}

/// A range, or a transaction that writes, in a message of this length.
fn request_of(method: Method, bytes: usize) -> Bytes {
    let encode = |len| {
        let key = vec![b'k'; len].into();
        if method == Method::Range {
            return pb::RangeRequest { key, ..Default::default() }.encode_to_vec();
        }
        let put = pb::request_op::Request::RequestPut(pb::PutRequest { key, ..Default::default() });
        let success = vec![pb::RequestOp { request: Some(put) }];
        pb::TxnRequest { success, ..Default::default() }.encode_to_vec()
    };
    (0..bytes).rev().map(encode).find(|it| it.len() == bytes).expect("one key fits").into()
}

#[test]
fn long_requests_are_bounded_by_their_bytes_until_their_calls_end() {
    use Method::{Range, Txn};
    let mut services = services();
    // Reads are accepted up to four times this size, and writes up to eight times.
    services.edge().config.writes = WriteMemory::new(2_500, 0);
    let calls = [
        (Range, 2_048, true),
        (Range, 9_999, true),
        (Range, 5_000, true),
        (Range, 2_049, false),
        (Txn, 5_001, true),
        (Txn, 2_049, false),
        (Txn, 2_048, true),
        (Range, 2_048, true),
    ];
    for (first, is_cancelled) in [(10, true), (20, false), (30, true)] {
        let streams = (first..).map(StreamId).take(calls.len());
        for (stream, (method, bytes, is_taken)) in streams.clone().zip(calls) {
            services.handle(call(stream, method, Metadata::default(), request_of(method, bytes)));
            assert_eq!(services.method_of(stream).is_some(), is_taken, "{stream:?}");
        }
        if is_cancelled {
            streams.for_each(|stream| services.handle(FromClient::Cancelled { stream }));
        }
        let mut inbox = Vec::new();
        services.collect(&mut inbox);
        for input in inbox {
            let DriverInput::Core(Input::Request(request)) = input else { continue };
            services.edge().replied(request.id, Err(Rejection::Timeout));
        }
        services.deliver();
    }
}

/// The metrics sample the first requests, and look up the caller's token before the edge does.
#[test]
fn a_token_expires_while_its_edge_is_idle() {
    for (idle_seconds, user) in [(290, "bob"), (301, "")] {
        let mut rig = auth::Rig::populated(Default::default());
        let bob = rig.log_in("bob", "b").expect("the right password");
        let Credential::Token(token) = &bob else { panic!("a login gives a token") };
        let metadata = Metadata { token: Some(token.0.to_string()), ..Metadata::default() };
        // The edge has its last turn while the token is valid.
        rig.edge.flush(rig.now + Duration::from_secs(280), &mut Vec::new());
        let mut services = services_at(rig.now + Duration::from_secs(idle_seconds), rig.edge);
        services.handle(call(StreamId(1), Method::Range, metadata, request_of(Method::Range, 3)));
        assert_eq!(services.edge().user(&bob), user, "after {idle_seconds} s");
    }
}
