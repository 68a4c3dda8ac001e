//! The HTTP/2 connections of a seed.
//!
//! A quarter of the seeds has the shipped transport and services between clients and members. In
//! the others, clients call the edge directly.
//!
//! The limits of a connection are sometimes so small that honest clients reach them: full output
//! while requests arrive, full streams, and windows of a few bytes.

use std::time::Duration;

use holdfast_core::support::rng::Rng;
use holdfast_net::http2::{Http2Options, KeepaliveOptions, Rate};

use super::pick;

/// The properties of the client connections. Shares are in percent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransportMix {
    /// The number of client processes. The clients of a process share its connections.
    pub hosts: usize,
    /// Whether watching clients have a process of their own.
    pub apart: bool,
    /// The most bytes on their way in one direction of a connection.
    pub pipe_bytes: usize,
    /// The most bytes that arrive together.
    pub piece_max: usize,
    /// The initial window that clients set for streams.
    pub window: u32,
    /// The size to which clients enlarge the window of a connection.
    pub connection: u32,
    /// The share of connections with slow clients.
    pub slow: u64,
    /// The share of frames that are padded or split.
    pub odd: u64,
    /// The share of requests that a client cancels when it gives them up. The others stay open.
    pub cancel: u64,
    /// The share of requests with a deadline of their own.
    pub deadline: u64,
    /// The share of connections that break after some bytes.
    pub cut: u64,
    /// The mean time between two hostile clients, or `None` without hostile clients.
    pub hostile: Option<Duration>,
    /// A stream counts as full when it has this many unsent bytes.
    pub stream_bytes_max: usize,
    /// The HTTP/2 limits of the members.
    pub options: Http2Options,
    /// Whether clients use TLS. Hostile clients never do.
    pub tls: bool,
    /// The ceiling for the memory of an edge's connections.
    pub ceiling_bytes: Option<usize>,
}

/// Draws the connection settings. `None` in the three quarters of seeds that do not use HTTP/2.
pub(super) fn draw(mut rng: Rng) -> Option<TransportMix> {
    rng.chance(25).then(|| draw_mix(&mut rng))
}

pub(super) fn draw_mix(rng: &mut Rng) -> TransportMix {
    TransportMix {
        hosts: rng.between(1, 3) as usize,
        apart: rng.chance(60),
        pipe_bytes: *pick(rng, &[256 << 10, 64 << 10, 16 << 10, 3_000]),
        piece_max: *pick(rng, &[64 << 10, 16 << 10, 1_460, 300]),
        window: *pick(rng, &[1 << 20, 65_535, 16_384, 1_000, 100, 0]),
        connection: *pick(rng, &[65_535, 65_535, 4_000, 800]),
        slow: *pick(rng, &[0, 0, 20, 60]),
        odd: *pick(rng, &[0, 5, 30]),
        cancel: *pick(rng, &[0, 50, 100]),
        deadline: *pick(rng, &[0, 10, 30]),
        cut: *pick(rng, &[0, 20, 50]),
        hostile: rng.chance(60).then(|| Duration::from_millis(rng.between(800, 6_000))),
        stream_bytes_max: *pick(rng, &[1 << 20, 64 << 10, 4 << 10, 300]),
        options: draw_options(rng),
        tls: rng.chance(30),
        ceiling_bytes: None,
    }
}

fn draw_options(rng: &mut Rng) -> Http2Options {
    let keepalive = KeepaliveOptions {
        interval: Duration::from_secs(rng.between(2, 20)),
        timeout: Duration::from_secs(rng.between(4, 10)),
    };
    Http2Options {
        concurrent_streams_max: *pick(rng, &[u32::MAX, u32::MAX, 100, 16]),
        stream_window: *pick(rng, &[1 << 20, 65_535]),
        connection_window: *pick(rng, &[16 << 20, 65_535]),
        unfinished_bytes_max: *pick(rng, &[64 << 20, 1 << 20]),
        unsent_bytes_max: *pick(rng, &[64 << 20, 256 << 10]),
        output_bytes_max: *pick(rng, &[256 << 10, 8 << 10, 1_000, 400]),
        cancels: Rate { burst: 1_000, per_second: 200 },
        idle_frames: Rate { burst: 1_000, per_second: 200 },
        handshake_timeout: Duration::from_secs(rng.between(15, 20)),
        drain_timeout: Duration::from_millis(rng.between(500, 5_000)),
        keepalive: rng.chance(60).then_some(keepalive),
        keepalive_min: Duration::from_secs(*pick(rng, &[5, 1])),
        ..Http2Options::default()
    }
}
