//! Remembers why a client has no connection, as one line of text for each endpoint.
//!
//! `client.rs` decides when the user is told. Law: a connection to any endpoint clears all causes.
//!
//! Worked example: nothing listens at `10.0.0.1:2379`. Its line is
//! `10.0.0.1:2379: no connection: connection refused`.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::{Route, Secure, is_tunnel};

/// A line for each endpoint that was tried since the last connection, by the endpoint's index.
#[derive(Debug, Default)]
pub(crate) struct Unreached(Mutex<BTreeMap<usize, String>>);

impl Unreached {
    pub(crate) fn note(&self, at: usize, route: &Route, error: &io::Error) {
        self.lines().insert(at, line(route, error));
    }

    /// Records that a member has accepted the connection, but has refused a call because it serves
    /// no clients.
    pub(crate) fn note_refusal(&self, text: &str) {
        self.lines().insert(usize::MAX, format!("an endpoint has answered: {text}"));
    }

    pub(crate) fn clear(&self) {
        self.lines().clear();
    }

    /// Shows the user the lines that were not shown before.
    pub(crate) fn report(&self, secure: &Secure) {
        self.lines().values().for_each(|line| secure.report_once(line.clone()));
    }

    pub(crate) fn lines(&self) -> MutexGuard<'_, BTreeMap<usize, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The address of an endpoint, and why an attempt to connect has failed.
pub(super) fn line(route: &Route, error: &io::Error) -> String {
    let address = match route.address.rsplit_once('@') {
        // Omits the part before `@`, because it can hold a password.
        Some((_, host)) if !route.is_unix => host,
        _ => &route.address,
    };
    let has_name = !route.is_unix && address.parse::<SocketAddr>().is_err();
    let text = error.to_string();
    let cause = match error.kind() {
        _ if is_tunnel(error) => return format!("{address}: {text}"),
        ErrorKind::InvalidData => return format!("{address}: no TLS connection: {text}"),
        ErrorKind::TimedOut if has_name => "the endpoint or the name server does not answer",
        ErrorKind::TimedOut => "the endpoint does not answer",
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            match route.tls {
                Some(_) => {
                    "the endpoint has closed it: check that it uses TLS, and accepts the client's certificate"
                }
                None => {
                    "the endpoint has closed it: if it uses TLS, name it with https:// or unixs://"
                }
            }
        }
        _ => &text.split(" (os error ").next().unwrap_or_default().to_lowercase(),
    };
    format!("{address}: no connection: {cause}")
}
