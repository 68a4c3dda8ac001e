//! Members in the client's own process. The client reaches them over a stream in memory.
//!
//! Law: a call fails with [`GONE`] when all members of its client have stopped permanently. A
//! client over the network cannot know that, and retries until its deadline.
//!
//! Worked example: a client has three local members, and the first one stops. The next call goes
//! to the second one.

use std::fmt::Debug;
use std::time::Duration;

use tokio::io::DuplexStream;
use tonic::transport::Endpoint;

use crate::options::{Caller, Options, RECEIVE_MAX};
use crate::secure::{ClientTls, Secure};

/// The error message of a call when all of the client's members have stopped for good.
pub const GONE: &str = "all members of this client have stopped";

pub trait LocalMember: Debug + Send + Sync {
    /// A new connection to the member's gRPC services; `None` while the member does not serve.
    fn connect(&self) -> Option<DuplexStream>;

    fn is_serving(&self) -> bool;

    /// Whether the member will never serve again.
    fn is_gone(&self) -> bool;

    /// The settings of HTTP/2 for a connection.
    fn endpoint(&self) -> Endpoint {
        Endpoint::from_static("http://localhost")
    }
}

/// The settings of a client of local members. It needs no pings and no TLS, and the members check
/// the sizes of requests.
pub(crate) fn options() -> Options {
    Options {
        endpoints: Vec::new(),
        dial_timeout: Duration::ZERO,
        keepalive: (Duration::ZERO, Duration::ZERO),
        send_max: usize::MAX,
        receive_max: RECEIVE_MAX,
        secure: Secure::new(ClientTls::default()),
        caller: Caller::Nobody,
    }
}
