//! Limits and timeouts of one HTTP/2 connection.
//!
//! Everything that a client can make grow has its limit here. Constants of the protocol are in
//! `frame.rs`.
//!
//! Worked example: `output_bytes_max` is 256 KiB. A client that never reads its answers takes that
//! much memory, and in addition the limit of each of its streams. Then the server reads nothing
//! more from it.

use std::time::Duration;

use holdfast_core::limits::Limits;

use super::keepalive::KeepaliveOptions;
use super::police::Rate;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http2Options {
    /// The largest request message. In etcd this is `--max-request-bytes` plus 512 KiB.
    pub recv_bytes_max: usize,
    /// `--max-concurrent-streams`. With `u32::MAX` the client is told no limit.
    pub concurrent_streams_max: u32,
    /// The largest header list of a request. A header block may be four times as large.
    pub header_bytes_max: u32,
    /// Bytes that a client may send on one stream before the server has handled them.
    pub stream_window: u32,
    /// Bytes that a client may send on all streams of a connection before the server has handled them.
    pub connection_window: u32,
    /// A stream whose client reads slowly is full at this many unsent bytes.
    pub stream_bytes_max: usize,
    /// A connection's memory limit for incomplete requests, and for the metadata and slots of its
    /// open calls.
    pub unfinished_bytes_max: usize,
    /// Once a connection has this many unsent bytes, each of its streams with unsent bytes is full.
    /// If very many calls also wait for the client to read, new calls are refused.
    pub unsent_bytes_max: usize,
    /// With this many bytes waiting for the socket, nothing is read from the client, and no more
    /// messages are written to the output.
    pub output_bytes_max: usize,
    /// One rate limit for a client that cancels streams that it has just opened, violates the rules
    /// of a stream, makes calls that are refused at once, or sends frames for streams that it knows
    /// are closed.
    pub cancels: Rate,
    /// How often a client may send frames without effect.
    pub idle_frames: Rate,
    /// How long a client may take to send the preface and SETTINGS.
    pub handshake_timeout: Duration,
    /// How long open calls may take to end once the connection drains.
    pub drain_timeout: Duration,
    /// Pings to silent clients. `None` turns them off.
    pub keepalive: Option<KeepaliveOptions>,
    /// The least time between a client's pings (`--grpc-keepalive-min-time`).
    pub keepalive_min: Duration,
    /// Whether calls keep their client's `traceparent`
    /// ([`Metadata::trace_parent`](crate::call::Metadata)).
    pub keeps_trace_parents: bool,
}

impl Default for Http2Options {
    /// etcd's values, where etcd has any.
    fn default() -> Http2Options {
        Http2Options {
            recv_bytes_max: Limits::default().message_bytes_max(),
            concurrent_streams_max: u32::MAX,
            header_bytes_max: 64 << 10,
            stream_window: 1 << 20,
            connection_window: 16 << 20,
            stream_bytes_max: 1 << 20,
            // Clients send large requests in parallel. This is enough for more than a hundred of
            // the largest requests that etcd accepts.
            unfinished_bytes_max: 256 << 20,
            unsent_bytes_max: 64 << 20,
            output_bytes_max: 256 << 10,
            // A cancelled call costs about as much as an answered one, and answered calls have no
            // rate limit. So this rate is high, and only stops floods.
            cancels: Rate { burst: 10_000, per_second: 5_000 },
            idle_frames: Rate { burst: 1_000, per_second: 100 },
            handshake_timeout: Duration::from_secs(20),
            drain_timeout: Duration::from_secs(5),
            keepalive: Some(KeepaliveOptions {
                interval: Duration::from_secs(2 * 3600),
                timeout: Duration::from_secs(20),
            }),
            keepalive_min: Duration::from_secs(5),
            keeps_trace_parents: false,
        }
    }
}
