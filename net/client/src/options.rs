//! The settings of a client.

use std::time::Duration;

use holdfast_core::api::auth::Secret;

use crate::secure::{ClientTls, Secure};

#[derive(Clone, Debug)]
pub struct Options {
    /// The endpoints to connect to. There is at least one.
    pub endpoints: Vec<String>,
    /// How long one attempt to connect may take. 0 means no limit. Other values below 20 seconds
    /// count as 20 seconds, as in etcd's client.
    pub dial_timeout: Duration,
    /// How often to check that the connection is alive, and how long to wait for the answer. An
    /// interval of 0 means never, and a wait of 0 means 20 seconds.
    pub keepalive: (Duration, Duration),
    /// The largest request to send, in bytes.
    pub send_max: usize,
    /// The largest answer to take, in bytes.
    pub receive_max: usize,
    /// Which endpoints use TLS, and how.
    pub secure: Secure,
    pub caller: Caller,
}

impl Default for Options {
    /// No endpoint yet, no pings, no TLS, no user, and the size limits of etcd's client.
    fn default() -> Options {
        Options {
            endpoints: Vec::new(),
            dial_timeout: Duration::ZERO,
            keepalive: (Duration::ZERO, Duration::ZERO),
            send_max: SEND_MAX,
            receive_max: RECEIVE_MAX,
            secure: Secure::new(ClientTls::default()),
            caller: Caller::Nobody,
        }
    }
}

impl Options {
    pub(crate) fn dial_limit(&self) -> Duration {
        if self.dial_timeout.is_zero() { Duration::MAX } else { self.dial_timeout.max(DIAL_MIN) }
    }
}

/// Adjusts the ping interval and the ping timeout as etcd's client does. `None` means no pings.
pub fn pings((interval, wait): (Duration, Duration)) -> Option<(Duration, Duration)> {
    let wait = if wait.is_zero() { PING_WAIT } else { wait };
    (!interval.is_zero()).then_some((interval.max(PING_INTERVAL_MIN), wait))
}

#[derive(Clone, Debug)]
pub enum Caller {
    Nobody,
    User(Vec<u8>, Secret),
    Token(Secret),
}

/// The interval between pings while a call or a watch is open, and the wait for their answers. etcd
/// closes a connection that pings more often than every five seconds.
pub const PINGS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(5));

/// The largest request that etcd's client sends by default, in bytes.
pub const SEND_MAX: usize = 2 * 1024 * 1024;

/// The largest answer that etcd's client takes by default, in bytes.
pub const RECEIVE_MAX: usize = i32::MAX as usize;

/// The least time that gRPC for Go gives an attempt to connect.
const DIAL_MIN: Duration = Duration::from_secs(20);

/// The shortest interval between pings in gRPC for Go, and its default wait for their answers.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(10);
const PING_WAIT: Duration = Duration::from_secs(20);
