//! Opens a TCP connection to a host name. Its addresses are tried concurrently, as in Happy
//! Eyeballs (RFC 8305).
//!
//! Leaves out the limit on the whole time, which the caller sets. The system's resolver returns the
//! addresses of both IP versions together, in the order of its preference.
//!
//! Laws:
//!  1. The attempts alternate between the IP versions, and begin with the first address.
//!  2. An attempt begins [`HEAD_START`] after the one before it, or as soon as an attempt fails.
//!  3. The first connection wins, and all other attempts end.
//!
//! Worked example: a name has `2001:db8::1` and 10.0.0.1, and a firewall drops IPv6. The connection to
//! 10.0.0.1 opens after 250 ms.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpSocket, TcpStream};

use super::aside::resolve;

/// The delay between two attempts that section 5 of RFC 8305 recommends.
const HEAD_START: Duration = Duration::from_millis(250);

/// Connects to `host:port`. With a `source`, the connection leaves from that address.
pub async fn tcp(address: &str, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let places = resolve(address).await?;
    race(places, |place| attempt(place, source), tokio::time::sleep).await
}

async fn attempt(place: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let Some(source) = source else { return TcpStream::connect(place).await };
    if source.is_ipv4() != place.is_ipv4() {
        return Err(ErrorKind::AddrNotAvailable.into());
    }
    let socket = if place.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind((source, 0).into())?;
    socket.connect(place).await
}

/// Runs `attempt` for each address, with staggered starts. The first success wins.
///
/// # Errors
/// All attempts have failed. The error is the one that says most about the other end.
pub async fn race<T, A: Future<Output = io::Result<T>>, S: Future<Output = ()>>(
    places: Vec<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> A,
    sleep: impl Fn(Duration) -> S,
) -> io::Result<T> {
    let (mut waiting, mut running) = (alternating(places).into_iter(), FuturesUnordered::new());
    let mut failure = io::Error::new(ErrorKind::AddrNotAvailable, "the name has no address");
    loop {
        running.extend(waiting.next().map(&attempt));
        let ended = tokio::select! {
            biased;
            ended = running.next() => ended,
            () = sleep(HEAD_START), if waiting.len() > 0 => continue,
        };
        match ended {
            Some(Ok(stream)) => return Ok(stream),
            Some(Err(error)) if weight(&error) >= weight(&failure) => failure = error,
            Some(Err(_)) => {}
            None => return Err(failure),
        }
    }
}

/// Orders the addresses so that IPv4 and IPv6 alternate (law 1).
fn alternating(places: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let first = places.first().map(SocketAddr::is_ipv4);
    let (preferred, others): (Vec<_>, Vec<_>) =
        places.into_iter().partition(|place| Some(place.is_ipv4()) == first);
    let mut others = others.into_iter();
    let pairs = preferred.into_iter().flat_map(|place| [Some(place), others.next()]);
    let mut all: Vec<SocketAddr> = pairs.flatten().collect();
    all.extend(others);
    all
}

/// Ranks an error by how much it says about the other end. An error about an address that this
/// machine cannot use ranks lowest.
fn weight(error: &io::Error) -> u8 {
    match error.kind() {
        ErrorKind::AddrNotAvailable
        | ErrorKind::HostUnreachable
        | ErrorKind::NetworkUnreachable => 0,
        ErrorKind::ConnectionRefused => 2,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::time::{Instant, sleep};

    use super::*;

    /// In these tests, the port of an address selects how an attempt behaves.
    const SILENT: u16 = 1;
    const REFUSES: u16 = 2;
    const NO_ROUTE: u16 = 3;
    const ACCEPTS: u16 = 4;
    const ACCEPTS_LATE: u16 = 5;

    /// Races addresses, each given by its IP version and its port. Returns the port of the winner, and
    /// the IP version and the simulated millisecond of each attempt.
    async fn run(places: &[(u8, u16)]) -> (Result<u16, ErrorKind>, Vec<(u8, u128)>) {
        let ip = |version| if version == 4 { [0; 4].into() } else { IpAddr::from([0; 16]) };
        let places = places.iter().map(|(version, port)| (ip(*version), *port).into()).collect();
        let (start, begun) = (Instant::now(), &RefCell::new(Vec::new()));
        let attempt = |place: SocketAddr| async move {
            let version = if place.is_ipv4() { 4 } else { 6 };
            begun.borrow_mut().push((version, start.elapsed().as_millis()));
            match place.port() {
                SILENT => std::future::pending().await,
                REFUSES => return Err(ErrorKind::ConnectionRefused.into()),
                NO_ROUTE => return Err(ErrorKind::NetworkUnreachable.into()),
                ACCEPTS_LATE => sleep(Duration::from_secs(3)).await,
                _ => {}
            }
            Ok(place.port())
        };
        (race(places, attempt, sleep).await.map_err(|error| error.kind()), begun.take())
    }

    #[tokio::test(start_paused = true)]
    async fn silent_addresses_of_one_ip_version_delay_the_other_version_only_once() {
        let places = [(6, SILENT), (6, SILENT), (6, SILENT), (4, ACCEPTS)];
        assert_eq!(run(&places).await, (Ok(ACCEPTS), vec![(6, 0), (4, 250)]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_begins_the_next_attempt_and_a_slow_attempt_goes_on() {
        let places = [(4, ACCEPTS_LATE), (6, NO_ROUTE), (6, SILENT), (6, REFUSES)];
        let begun = vec![(4, 0), (6, 250), (6, 250), (6, 500)];
        assert_eq!(run(&places).await, (Ok(ACCEPTS_LATE), begun));
        assert_eq!(run(&[(4, ACCEPTS), (6, ACCEPTS)]).await.1, [(4, 0)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_connection_is_reported_in_preference_to_a_missing_route() {
        for places in [[(6, NO_ROUTE), (4, REFUSES)], [(4, REFUSES), (6, NO_ROUTE)]] {
            assert_eq!(run(&places).await.0, Err(ErrorKind::ConnectionRefused));
        }
        assert_eq!(run(&[]).await.0, Err(ErrorKind::AddrNotAvailable));
    }
}
