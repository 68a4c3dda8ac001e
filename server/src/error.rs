//! The errors of the library, and their translation from those of the member and of gRPC.
//!
//! Worked example: a read at a compacted revision fails with
//! `Error::Rejected(Rejection::Compacted)`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::{fmt, io};

use holdfast_client::client::Failure;
use holdfast_client::local::GONE;
use holdfast_client::lock_queue::WaitError;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::{node, store};
use tonic::Code;

use crate::fault::Fault;

/// Why a member has ended, or why a call has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The configuration is invalid.
    Config(ConfigError),
    /// The member cannot listen on an address.
    Listen {
        /// The address.
        address: SocketAddr,
        /// The reason, such as [`io::ErrorKind::AddrInUse`].
        kind: io::ErrorKind,
    },
    /// Another member uses this data directory.
    DirectoryInUse(PathBuf),
    /// The member was removed from its cluster.
    Removed(Fault),
    /// The member cannot start or cannot go on, for example because its disk has failed.
    Fault(Fault),
    /// The member has stopped. For a `Cluster`'s client, it means that the cluster was dropped.
    Stopped,
    /// The cluster has refused the request, and has changed nothing.
    Rejected(Rejection),
    /// No answer came in time. A write may still take effect.
    Timeout,
    /// The connection broke during the call, or the cluster has no leader. A write may still take
    /// effect.
    Unavailable {
        /// A human-readable description.
        reason: String,
    },
    /// The lease of a lock or of a candidate has ended, or its key was deleted.
    LockLost,
    /// The member gave an answer that this client does not know.
    Unexpected {
        /// A human-readable description.
        reason: String,
    },
}

/// What is wrong with a [`Config`](crate::Config), or with [`Endpoints`](crate::Endpoints).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigError {
    /// The member's name is empty.
    EmptyName,
    /// The path of the data directory is empty.
    EmptyDataDir,
    /// The heartbeat interval is below 1 ms, or the election timeout is below five heartbeats or
    /// above 50 s.
    Timing,
    /// The setting with this name is zero or too large.
    OutOfRange(&'static str),
    /// This text is neither a host name nor an IP address.
    InvalidHost(String),
    /// The initial members do not include this name, which is the member's own.
    NotListed(String),
    /// The initial members have this peer URL twice.
    DuplicateUrl(String),
    /// The member has peers, but does not listen for them.
    NoPeerListener,
    /// TLS is configured, but this URL to listen on or to connect to has no TLS.
    UrlWithoutTls(String),
    /// The flags are invalid. The text is that of the program `holdfast`.
    Flags(String),
    /// The endpoints are invalid. In the text, `--cacert` stands for the file of `Endpoints::trust`, and
    /// `--cert` and `--key` for those of `Endpoints::certificate`.
    Endpoints(String),
}

impl Error {
    /// Translates the failure of a call.
    pub(crate) fn of_call(failure: Failure) -> Error {
        let reason = failure.status.message();
        match (Error::of_reason(reason), failure.status.code()) {
            (Error::Unexpected { .. }, Code::DeadlineExceeded) => Error::Timeout,
            (Error::Unexpected { reason }, Code::Unavailable) => Error::Unavailable { reason },
            // gRPC refuses a very large message before the services see it.
            (Error::Unexpected { .. }, Code::ResourceExhausted) => {
                Error::Rejected(Rejection::RequestTooLarge)
            }
            (error, _) => error,
        }
    }

    /// Translates a failed wait for a lock.
    pub(crate) fn of_wait(error: WaitError) -> Error {
        match error {
            WaitError::Call(failure) => Error::of_call(failure),
            WaitError::Watch(reason) => Error::of_reason(&reason),
            WaitError::Lost => Error::LockLost,
        }
    }

    /// Translates an error message. etcd's protocol distinguishes refusals only by their texts.
    /// When a watch ends, a gRPC code may precede the text.
    pub(crate) fn of_reason(reason: &str) -> Error {
        match Rejection::ALL.iter().find(|known| reason.ends_with(known.text())) {
            Some(
                Rejection::Timeout
                | Rejection::TimeoutLeaderFail
                | Rejection::TimeoutConnectionLost
                | Rejection::TimeoutWaitAppliedIndex,
            ) => Error::Timeout,
            Some(
                Rejection::NoLeader
                | Rejection::LeaderChanged
                | Rejection::Stopped
                | Rejection::Withdrawn,
            ) => Error::Unavailable { reason: reason.to_owned() },
            Some(rejection) => Error::Rejected(*rejection),
            None if reason.ends_with(GONE) => Error::Stopped,
            None => Error::Unexpected { reason: reason.to_owned() },
        }
    }
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Error {
        Error::Config(error)
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Error {
        Error::Fault(fault)
    }
}

impl From<store::Fault> for Error {
    fn from(fault: store::Fault) -> Error {
        match node::is_removal(&fault) {
            true => Error::Removed(fault.into()),
            false => Error::Fault(fault.into()),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Config(error) => write!(f, "invalid configuration: {error}"),
            Error::Listen { address, kind } => write!(f, "cannot listen on {address}: {kind}"),
            Error::DirectoryInUse(path) => {
                write!(f, "another member uses the data directory {}", path.display())
            }
            Error::Removed(fault) | Error::Fault(fault) => fault.fmt(f),
            Error::Stopped => f.write_str("the member has stopped"),
            Error::Rejected(rejection) => rejection.fmt(f),
            Error::Timeout => f.write_str("no answer came in time"),
            Error::Unavailable { reason } => write!(f, "the cluster is unavailable: {reason}"),
            Error::LockLost => f.write_str("the lock or the leadership is lost"),
            Error::Unexpected { reason } => write!(f, "unexpected answer: {reason}"),
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigError::EmptyName => f.write_str("the name is empty"),
            ConfigError::EmptyDataDir => f.write_str("the path of the data directory is empty"),
            ConfigError::Timing => f.write_str(
                "the heartbeat interval must be at least 1 ms, and the election timeout between \
                 five heartbeats and 50 s",
            ),
            ConfigError::OutOfRange(setting) => write!(f, "{setting} is zero or too large"),
            ConfigError::InvalidHost(host) => write!(f, "{host:?} is no host name or IP address"),
            ConfigError::NotListed(name) => write!(f, "the initial members lack {name:?}"),
            ConfigError::DuplicateUrl(url) => write!(f, "the initial members have {url} twice"),
            ConfigError::NoPeerListener => f.write_str("a member with peers needs listen_peers"),
            ConfigError::UrlWithoutTls(url) => {
                write!(f, "TLS is configured, but {url} has none: use https")
            }
            ConfigError::Flags(message) | ConfigError::Endpoints(message) => f.write_str(message),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Error::Config(error) => Some(error),
            Error::Removed(fault) | Error::Fault(fault) => Some(fault),
            Error::Rejected(rejection) => Some(rejection),
            _ => None,
        }
    }
}

impl std::error::Error for ConfigError {}
