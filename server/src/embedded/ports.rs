//! Reserves the ports of a member before it starts.
//!
//! A reservation is a socket that is bound, but does not listen. Linux gives its port to nobody who
//! asks for a free one, and refuses connections to it. The member can listen on the port all the
//! same, because both sockets have SO_REUSEADDR. So a port is never free between its choice and
//! its use.
//!
//! Worked example: the member is to listen on `http://127.0.0.1:0`. If the reservation gets port
//! 40123, the member listens on `http://127.0.0.1:40123`, and advertises that URL.

use std::net::{Ipv4Addr, SocketAddr};

use holdfast_net::runtime::tokio_runtime::bind;
use holdfast_settings::config::{Config as Settings, MemberUrl};
use tokio::net::TcpSocket;

use crate::error::Error;

/// A port that stays reserved until this value is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    /// The address, with the real port.
    pub address: SocketAddr,
    _socket: TcpSocket,
}

impl Reservation {
    pub(super) fn new(address: SocketAddr) -> Result<Reservation, Error> {
        let refused = |error: std::io::Error| Error::Listen { address, kind: error.kind() };
        let socket = bind(address, false).map_err(refused)?;
        let port = socket.local_addr().map_err(refused)?.port();
        Ok(Reservation { address: SocketAddr::new(address.ip(), port), _socket: socket })
    }
}

/// Reserves all ports on which the member will listen, and replaces each port 0 with the real port.
pub(super) fn reserve(settings: &mut Settings) -> Result<Vec<Reservation>, Error> {
    let mut reservations = Vec::new();
    let listen = (settings.listen_client.iter_mut().chain(&mut settings.listen_peer))
        .chain(settings.listen_metrics.iter_mut().chain(&mut settings.http.listen));
    // With `--socket-reuse-port`, another process may listen on a given port.
    for url in listen.filter(|url| url.port() == 0 || !settings.reuse_port) {
        let Some(address) = socket_address(url) else { continue };
        let reservation = Reservation::new(address)?;
        fill_port(url, reservation.address.port());
        reservations.push(reservation);
    }
    let port = |urls: &[MemberUrl]| urls.iter().find_map(socket_address).map_or(0, |at| at.port());
    let (client_port, peer_port) = (port(&settings.listen_client), port(&settings.listen_peer));
    let own = settings.initial_cluster.iter_mut().filter(|member| member.name == settings.name);
    let own = own.flat_map(|member| &mut member.peer_urls);
    own.chain(&mut settings.initial_advertise_peer).for_each(|url| fill_port(url, peer_port));
    settings.advertise_client.iter_mut().for_each(|url| fill_port(url, client_port));
    Ok(reservations)
}

/// The address of a URL to listen on; `None` for a unix socket.
pub(super) fn socket_address(url: &MemberUrl) -> Option<SocketAddr> {
    match url.host() {
        _ if url.is_unix() => None,
        "localhost" => Some((Ipv4Addr::LOCALHOST, url.port()).into()),
        host => Some(SocketAddr::new(host.parse().ok()?, url.port())),
    }
}

/// Replaces port 0 in a URL with `port`.
fn fill_port(url: &mut MemberUrl, port: u16) {
    if let Some((start, _)) = url.as_str().rsplit_once(':')
        && url.port() == 0
        && !url.is_unix()
    {
        *url = MemberUrl::parse(&format!("{start}:{port}")).expect("only the port is new");
    }
}
