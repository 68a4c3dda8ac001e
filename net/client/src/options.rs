//! The settings of a client.

use std::time::Duration;

use holdfast_core::api::auth::Secret;

use crate::secure::Secure;

/// The settings of a client.
#[derive(Clone, Debug)]
pub struct Options {
    /// The endpoints to connect to. There is at least one.
    pub endpoints: Vec<String>,
    /// How long one attempt to connect may take.
    pub dial_timeout: Duration,
    /// How often to check that the connection is alive, and how long to wait for the answer. An
    /// interval of 0 means never.
    pub keepalive: (Duration, Duration),
    /// The largest request to send, in bytes.
    pub send_max: usize,
    /// The largest answer to take, in bytes.
    pub receive_max: usize,
    /// Which endpoints use TLS, and how.
    pub secure: Secure,
    /// The identity of the caller.
    pub caller: Caller,
}

/// The identity of a caller.
#[derive(Clone, Debug)]
pub enum Caller {
    /// No user.
    Nobody,
    /// A user with a password.
    User(Vec<u8>, Secret),
    /// A token.
    Token(Secret),
}

/// The largest request that etcd's client sends by default, in bytes.
pub const SEND_MAX: usize = 2 * 1024 * 1024;

/// The largest answer that etcd's client takes by default, in bytes.
pub const RECEIVE_MAX: usize = i32::MAX as usize;
