//! [`Runtime`] on tokio: a current-thread runtime and its local tasks.

use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use holdfast_core::time::Instant;
use rustix::net::sockopt;
use tokio::net::{TcpSocket, TcpStream, UnixStream};

use super::aside;
use crate::grpc::Timer;
use crate::runtime::address::preferred_address;
use crate::runtime::kernel_timer::KernelTimer;
use crate::runtime::socket::{Listener, Socket, file_of};
use crate::runtime::{Runtime, RuntimeTimer, dial, socket};

/// Maximum number of connections that wait to be accepted: as many as Linux allows by default.
/// Further clients dial again a second later.
const BACKLOG: u32 = 4096;

/// The idle time after which a connection is probed, and the pause between probes. Linux closes the
/// connection after nine probes without an answer.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// The real clock and network. Instants count from the creation of this value.
#[derive(Clone, Copy, Debug)]
pub struct TokioRuntime {
    origin: std::time::Instant,
    reuse_port: bool,
    source: Option<IpAddr>,
}

impl TokioRuntime {
    /// A runtime whose clock starts now.
    pub fn new() -> TokioRuntime {
        TokioRuntime { origin: std::time::Instant::now(), reuse_port: false, source: None }
    }

    /// With `reuse_port`, other processes may listen on this runtime's ports at the same time
    /// (`--socket-reuse-port`).
    pub fn reusing_ports(self, reuse_port: bool) -> TokioRuntime {
        TokioRuntime { reuse_port, ..self }
    }

    /// With a `source`, this runtime's TCP connections leave from that address, and only go to
    /// addresses of the same IP version.
    pub fn dialling_from(self, source: Option<IpAddr>) -> TokioRuntime {
        TokioRuntime { source, ..self }
    }
}

impl Default for TokioRuntime {
    fn default() -> TokioRuntime {
        TokioRuntime::new()
    }
}

impl Runtime for TokioRuntime {
    type Stream = Socket;
    type Listener = Listener;

    fn now(&self) -> Instant {
        Instant(u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    async fn listen(&self, address: &str) -> io::Result<Listener> {
        if let Some(file) = file_of(address) {
            return socket::listen(file);
        }
        let places = aside::resolve(address).await?;
        let place = preferred_address(&places).ok_or(io::ErrorKind::AddrNotAvailable)?;
        bind(place, self.reuse_port)?.listen(BACKLOG).map(Listener::Tcp)
    }

    async fn accept(&self, listener: &mut Listener) -> io::Result<Socket> {
        match listener.accept().await? {
            Socket::Tcp(stream) => prepared(stream).map(Socket::Tcp),
            unix => Ok(unix),
        }
    }

    async fn connect(&self, address: &str) -> io::Result<Socket> {
        if let Some(file) = file_of(address) {
            return UnixStream::connect(file).await.map(Socket::Unix);
        }
        prepared(dial::tcp(address, self.source).await?).map(Socket::Tcp)
    }

    async fn connect_from(&self, source: IpAddr, address: &str) -> io::Result<Socket> {
        self.dialling_from(Some(source)).connect(address).await
    }

    fn remote(&self, stream: &Socket) -> Option<SocketAddr> {
        stream.peer()
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        aside::aside(work).await
    }

    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        tokio::task::spawn_local(task);
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        tokio::time::sleep(duration)
    }

    fn single_timer(&self) -> Box<dyn Timer> {
        match KernelTimer::new(*self) {
            Ok(timer) => Box::new(timer),
            Err(_) => Box::new(RuntimeTimer(*self)),
        }
    }
}

/// Creates a socket that is bound to `place`, and does not listen yet. `0.0.0.0` also covers IPv6,
/// if the machine supports it.
///
/// # Errors
/// Another socket listens there, or the address does not belong to this machine.
pub fn bind(place: SocketAddr, reuse_port: bool) -> io::Result<TcpSocket> {
    if place.ip() == Ipv4Addr::UNSPECIFIED {
        let both = bind_exactly((Ipv6Addr::UNSPECIFIED, place.port()).into(), reuse_port);
        if !both.as_ref().is_err_and(has_no_ipv6) {
            return both;
        }
    }
    bind_exactly(place, reuse_port)
}

/// Binds to exactly `place`. `[::]` also accepts IPv4, whatever the system's default is.
fn bind_exactly(place: SocketAddr, reuse_port: bool) -> io::Result<TcpSocket> {
    let socket = if place.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if place.ip() == Ipv6Addr::UNSPECIFIED {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    socket.set_reuseaddr(true)?;
    if reuse_port {
        socket.set_reuseport(true)?;
    }
    socket.bind(place)?;
    Ok(socket)
}

fn has_no_ipv6(error: &io::Error) -> bool {
    let code = error.raw_os_error().map(rustix::io::Errno::from_raw_os_error);
    matches!(code, Some(rustix::io::Errno::AFNOSUPPORT | rustix::io::Errno::ADDRNOTAVAIL))
}

/// Sets TCP_NODELAY and keepalive on a new connection. If the system's default is BBR, a connection
/// within the machine is switched to Reno. Such a connection loses and queues no packets, but BBR
/// waits for a timer after each 64 KiB. Those timers take a fifth of the CPU for a range of 10,000
/// keys, and two fifths for a megabyte of pods.
pub fn prepared(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    // Keepalive with Go's intervals. Without probes, a quiet watch over HTTP/1 would never end if
    // its client loses power.
    sockopt::set_socket_keepalive(&stream, true)?;
    sockopt::set_tcp_keepidle(&stream, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(&stream, KEEPALIVE)?;
    let is_local = stream.peer_addr().is_ok_and(|peer| peer.ip().to_canonical().is_loopback());
    if is_local && sockopt::tcp_congestion(&stream).is_ok_and(|name| name.starts_with("bbr")) {
        // The connection also works if the system forbids the change.
        let _ = sockopt::set_tcp_congestion(&stream, "reno");
    }
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn port_of(listener: &Listener) -> u16 {
        let Listener::Tcp(listener) = listener else { panic!("it has no port: {listener:?}") };
        listener.local_addr().expect("it listens").port()
    }

    #[tokio::test]
    async fn a_port_is_shared_if_both_want_that() {
        let [alone, shared] = [false, true].map(|reuse| TokioRuntime::new().reusing_ports(reuse));
        let first = shared.listen("127.0.0.1:0").await.expect("a port is free");
        let address = format!("127.0.0.1:{}", port_of(&first));
        shared.listen(&address).await.expect("it is shared");
        assert!(alone.listen(&address).await.is_err());
    }

    #[tokio::test]
    async fn connections_leave_from_the_chosen_address() {
        let source = IpAddr::from([127, 0, 0, 7]);
        let runtime = TokioRuntime::new().dialling_from(Some(source));
        let mut listener = runtime.listen("127.0.0.1:0").await.expect("a port is free");
        let address = format!("127.0.0.1:{}", port_of(&listener));
        let _dialled = runtime.connect(&address).await.expect("it listens");
        let accepted = runtime.accept(&mut listener).await.expect("somebody has dialled");
        assert_eq!(runtime.remote(&accepted).map(|remote| remote.ip()), Some(source));
    }

    #[tokio::test]
    async fn connections_have_tcp_keepalive() {
        let runtime = TokioRuntime::new();
        let mut listener = runtime.listen("127.0.0.1:0").await.expect("a port is free");
        let address = format!("127.0.0.1:{}", port_of(&listener));
        let dialled = runtime.connect(&address).await.expect("it listens");
        let accepted = runtime.accept(&mut listener).await.expect("somebody has dialled");
        for stream in [dialled, accepted] {
            let Socket::Tcp(stream) = stream else { panic!("{address} is no file") };
            assert_eq!(sockopt::socket_keepalive(&stream), Ok(true));
            assert_eq!(sockopt::tcp_keepidle(&stream), Ok(KEEPALIVE));
        }
    }

    #[tokio::test]
    async fn the_unspecified_ipv4_address_also_accepts_ipv6() {
        let listener = TokioRuntime::new().listen("0.0.0.0:0").await.expect("a port is free");
        let port = port_of(&listener);
        TcpStream::connect(("127.0.0.1", port)).await.expect("by IPv4");
        if TcpListener::bind("[::1]:0").await.is_ok() {
            TcpStream::connect(("::1", port)).await.expect("by IPv6");
        } else {
            holdfast_storage::test_aids::skipped("there is no IPv6 here, so only IPv4 was tried");
        }
    }
}
