//! Members in the client's own process. The client reaches them over a stream in memory.
//!
//! Law: a call fails with [`GONE`] when all members of its client have stopped permanently. A
//! client over the network cannot know that, and retries until its deadline.
//!
//! Worked example: a client has three local members, and the first one stops. The next call goes
//! to the second one.

use std::fmt::Debug;

use tokio::io::DuplexStream;
use tonic::transport::Endpoint;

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
