//! Tests of keepalive streams over an edge.

use std::rc::Rc;

use holdfast_net::call::{Call, FromClient, Metadata, Method};
use holdfast_net::grpc::{Services, Streams};
use holdfast_net::wire::{Origin, WireLimits};

use super::*;
use crate::services::{EdgeServices, ServicesConfig};
use crate::telemetry::slow_log::SlowOptions;

/// Whether a stream with two renewals stays open when the first fails for this reason.
fn awaits_second_renewal(rejection: Rejection) -> bool {
    let Rig { edge, now, .. } = Rig::new(0, 100);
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
    let mut services = EdgeServices::new(edge, config);
    let (stream, method, metadata) = (StreamId(1), Method::LeaseKeepAlive, Metadata::default());
    let call = Call { stream, method, metadata, timeout: None, message: Bytes::new() };
    services.handle(FromClient::Call(call));
    for _ in 0..2 {
        services.handle(FromClient::Message { stream, message: Bytes::from_static(b"\x08\x07") });
    }
    let mut inbox = Vec::new();
    services.collect(&mut inbox);
    let [DriverInput::Request(first), _] = &inbox[..] else { panic!("two renewals are asked") };
    services.edge().replied(first.id, Err(rejection));
    services.deliver();
    services.method_of(stream).is_some()
}

#[test]
fn a_timeout_ends_a_stream_without_waiting_for_later_renewals() {
    assert!(!awaits_second_renewal(Rejection::Timeout));
    assert!(awaits_second_renewal(Rejection::TooManyRequests));
}
