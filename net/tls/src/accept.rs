//! TLS handshakes with clients and members that connect, and the log lines about failed ones.
//!
//! Laws: (1) a handshake fails after [`PATIENCE`], whatever the other side does; (2) log lines
//! about rejected connections are rate-limited, because anybody who reaches the port can cause any
//! number of them; the next line says how many were left out.
//!
//! Worked example: curl connects without a certificate to a port that demands one. It gets the
//! alert `certificate required`, and the log has `rejected connection on client endpoint` with
//! curl's address.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use holdfast_net::runtime::Runtime;
use holdfast_net::tls::{Cutoff, TlsStream};
use rustls::Connection;
use tracing::{debug, warn};

use crate::handshake::{Failure, Handshake, NOT_TLS, Role};
use crate::names::Names;
use crate::{Credentials, Side, remote};

/// How long a handshake may take (etcd's bound).
const PATIENCE: Duration = Duration::from_secs(10);

/// A TLS session after a successful handshake. If a certificate was demanded from the other side,
/// it has been accepted.
pub struct Session {
    pub connection: Box<Connection>,
    /// The protocol that ALPN has chosen, if any.
    pub speaks: Option<Speaks>,
    /// The common name of the client's certificate if it is a user name (`--client-cert-auth`).
    pub user: Option<Arc<str>>,
    /// Ends the connection when its certificate is revoked. `None` without a revocation list.
    pub cutoff: Option<Arc<Cutoff>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speaks {
    /// `h2`: gRPC.
    Http2,
    Http1,
}

impl Session {
    /// Wraps the connection on which the handshake was made.
    pub fn on<IO>(self, io: IO) -> TlsStream<IO> {
        TlsStream::new(io, self.connection).until(self.cutoff)
    }
}

/// Performs the handshake as a server. `first` holds the bytes that were already read from
/// `stream`. `None` if the handshake failed; the reason is logged.
pub async fn accept<R: Runtime>(
    runtime: &R,
    credentials: &Arc<Credentials>,
    stream: &mut R::Stream,
    first: &[u8],
) -> Option<Session> {
    let address = runtime.remote(stream);
    let mut handshake = Handshake::new(credentials, Role::Server);
    let result = tokio::select! {
        biased;
        result = handshake.make(runtime, stream, first) => result,
        () = runtime.sleep(PATIENCE) => {
            Err(Failure::Refused("the TLS handshake took longer than 10 s".to_owned()))
        }
    };
    let result = match result {
        Ok(()) => check_address(runtime, &handshake, address).await,
        Err(failure) => Err(failure),
    };
    match result {
        Ok(()) => session(handshake),
        Err(failure) => {
            let name = match handshake.connection.as_deref() {
                Some(Connection::Server(connection)) => connection.server_name(),
                _ => None,
            };
            handshake.credentials.tell(address, name, &failure);
            None
        }
    }
}

/// Checks that a member's certificate is valid for the address that the member connects from.
async fn check_address<R: Runtime>(
    runtime: &R,
    handshake: &Handshake,
    address: Option<SocketAddr>,
) -> Result<(), Failure> {
    let checked = handshake.credentials.options.checks_address;
    let shown = handshake.connection.as_deref().and_then(names);
    let (Some(address), Some(names), true) = (address, shown, checked) else {
        return Ok(());
    };
    // The check may block on DNS lookups.
    let check = move || remote::check(&names, address.ip().to_canonical(), &remote::System);
    runtime.compute(check).await.map_err(Failure::Refused)
}

/// The names in the certificate of the other side, if it has sent one.
fn names(connection: &Connection) -> Option<Names> {
    Names::of(connection.peer_certificates()?.first()?).ok()
}

/// The common name in the certificate of the other side, if it has one.
pub fn common_name(connection: &Connection) -> Option<String> {
    names(connection).map(|names| names.common_name).filter(|name| !name.is_empty())
}

fn session(handshake: Handshake) -> Option<Session> {
    let connection = handshake.connection?;
    let is_user = handshake.credentials.options.cert_auth;
    // A certificate without a common name gives an empty user name, which no user can have.
    let user = if is_user { names(&connection).map(|names| names.common_name) } else { None };
    let speaks = match connection.alpn_protocol() {
        Some(b"h2") => Some(Speaks::Http2),
        Some(b"http/1.1") => Some(Speaks::Http1),
        _ => None,
    };
    Some(Session { connection, speaks, user: user.map(Arc::from), cutoff: handshake.cutoff })
}

/// Rate-limits the log lines about rejected connections (law 2).
#[derive(Debug, Default)]
pub struct LogLimit(Mutex<LineBudget>);

#[derive(Debug, Default)]
struct LineBudget {
    /// The time up to which the budget is spent. Each log line advances it by one second.
    spent: Option<Instant>,
    left_out: u64,
}

/// How far `spent` may run ahead of the clock. This allows a burst of one line for each second.
const BURST: Duration = Duration::from_secs(20);

impl LogLimit {
    /// Asks to write a line. `None` if none is allowed now, otherwise the number of lines that were
    /// suppressed since the last one.
    fn take(&self, now: Instant) -> Option<u64> {
        let mut purse = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let due = purse.spent.map_or(now, |spent| spent.max(now));
        if due.duration_since(now) >= BURST {
            purse.left_out += 1;
            return None;
        }
        purse.spent = Some(due + Duration::from_secs(1));
        Some(std::mem::take(&mut purse.left_out))
    }
}

impl Credentials {
    /// Reports a connection that does not begin with a TLS handshake, on a port that serves only
    /// TLS.
    pub fn tell_of_plain(&self, address: Option<SocketAddr>) {
        self.tell(address, None, &Failure::Refused(NOT_TLS.to_owned()));
    }

    /// Writes etcd's log line, which tools wait for.
    fn tell(&self, address: Option<SocketAddr>, name: Option<&str>, failure: &Failure) {
        let address = address.map(|address| address.to_string()).unwrap_or_default();
        let name = name.unwrap_or_default();
        let message = match self.options.side {
            Side::Clients => "rejected connection on client endpoint",
            Side::Peers => "rejected connection on peer endpoint",
        };
        match failure {
            // Load balancers and port scanners often connect and close at once.
            Failure::Gone(why) => {
                debug!("remote-addr" = address, "server-name" = name, error = why, "{message}");
            }
            Failure::Refused(why) => {
                self.tallies.rejected.fetch_add(1, Ordering::Relaxed);
                let Some(left_out) = self.complaints.take(Instant::now()) else { return };
                let left_out = Some(left_out).filter(|left_out| *left_out > 0);
                warn!(
                    "remote-addr" = address,
                    "server-name" = name,
                    error = why,
                    left_out,
                    "{message}"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_lines_are_rate_limited_and_the_dropped_ones_are_counted() {
        let (complaints, start) = (LogLimit::default(), Instant::now());
        let burst = (0..100).filter(|_| complaints.take(start).is_some()).count();
        assert_eq!(burst, 20);
        let later = start + Duration::from_secs(3);
        assert_eq!(complaints.take(later), Some(80));
        assert_eq!(complaints.take(later), Some(0));
    }
}
