//! A TCP proxy in front of each member's peer port. It cuts, delays and breaks the traffic of each
//! directed pair of members, and needs no root.
//!
//! All peers know a member by one URL. The proxy finds out who has dialled by looking for the other
//! end of the connection among the members' descriptors in `/proc`. It never reads the traffic, so
//! it works for etcd and under TLS, too.
//!
//! Laws:
//! 1. A cut link keeps its bytes and delivers them after the cut, as TCP does.
//! 2. The port of a member without a process refuses connections, because members notice that.
//! 3. The proxy closes a connection that no member has dialled.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Link, Links, sockets};
use crate::dice::Dice;
use crate::harness::retry;

/// How long TCP on Linux waits at least before it sends a lost packet again.
const RETRANSMISSION: Duration = Duration::from_millis(200);

pub(super) struct Proxy {
    runtime: Handle,
    state: watch::Sender<State>,
    listeners: BTreeMap<usize, JoinHandle<()>>,
    dice: Dice,
    /// Dropping it ends the proxy's thread.
    _alive: oneshot::Sender<()>,
}

#[derive(Default)]
struct State {
    links: Links,
    pids: BTreeMap<usize, u32>,
}

/// What the tasks of one connection need.
#[derive(Clone)]
struct Route {
    state: watch::Receiver<State>,
    /// The member that was dialled.
    member: usize,
    /// The port at which that member really listens.
    port: u16,
    dice: Dice,
}

impl Proxy {
    pub(super) fn start(dice: Dice) -> Result<Proxy, String> {
        sockets::probe()
            .map_err(|cause| format!("the proxy needs the kernel's tcp_diag: {cause}"))?;
        let (event_loop, (_alive, dropped)) = (crate::faults::event_loop()?, oneshot::channel());
        let runtime = event_loop.handle().clone();
        std::thread::spawn(move || event_loop.block_on(dropped));
        let state = watch::Sender::new(State::default());
        Ok(Proxy { runtime, state, listeners: BTreeMap::new(), dice, _alive })
    }

    /// Starts forwarding connections from `ports.0` to `ports.1`, for a member's new process `pid`.
    pub(super) fn open(&mut self, member: usize, pid: u32, ports: (u16, u16)) -> io::Result<()> {
        self.state.send_modify(|state| state.pids.extend([(member, pid)]));
        self.close(member);
        let listener = {
            let _within = self.runtime.enter();
            TcpListener::from_std(bind(ports.0)?)?
        };
        let dice = Dice::new(self.dice.any());
        let route = Route { state: self.state.subscribe(), member, port: ports.1, dice };
        self.listeners.insert(member, self.runtime.spawn(route.accept(listener)));
        Ok(())
    }

    pub(super) fn close(&mut self, member: usize) {
        self.listeners.remove(&member).inspect(|listener| listener.abort());
    }

    pub(super) fn set(&self, links: &Links) {
        self.state.send_modify(|state| state.links = links.clone());
    }
}

/// Binds the port with retries, because the proxy's thread may not have closed the earlier listener yet.
fn bind(port: u16) -> io::Result<std::net::TcpListener> {
    let attempt = || std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = retry(Duration::from_secs(6), Duration::from_millis(10), attempt)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

impl Route {
    async fn accept(mut self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            let Ok((socket, _)) = listener.accept().await else {
                sleep(Duration::from_millis(10)).await;
                continue;
            };
            let dice = Dice::new(self.dice.any());
            connections.spawn(Route { dice, ..self.clone() }.forward(socket));
        }
    }

    async fn forward(self, near: TcpStream) -> io::Result<()> {
        let dialler = self.dialler(&near)?;
        let far = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).await?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
        let dialled = (dialler, self.member);
        let forth = self.clone().pump(from_near, to_far, [dialled, dialled]);
        let back = self.pump(from_far, to_near, [(dialled.1, dialled.0), dialled]);
        tokio::try_join!(forth, back).map(drop)
    }

    /// The member whose process has the other end of a connection.
    fn dialler(&self, near: &TcpStream) -> io::Result<usize> {
        let inode = sockets::inode(near.peer_addr()?.port(), near.local_addr()?.port())?;
        let mut pids = self.state.borrow().pids.clone().into_iter();
        let owner = pids.find(|(_, pid)| sockets::is_open_in(inode, *pid));
        Ok(owner.ok_or(io::ErrorKind::NotFound)?.0)
    }

    /// Copies one direction of a connection. `link` is that direction, and `dialled` is the
    /// direction in which the connection was dialled.
    async fn pump(
        mut self,
        mut from: OwnedReadHalf,
        mut to: OwnedWriteHalf,
        [link, dialled]: [Link; 2],
    ) -> io::Result<()> {
        let (queue, mut queued) = mpsc::channel(256);
        let read = async {
            let mut buffer = vec![0; 16 << 10];
            loop {
                // An empty chunk marks the end of the stream. It waits in the queue like the bytes
                // before it.
                let length = from.read(&mut buffer).await.unwrap_or(0);
                let sent = queue.send((Instant::now(), buffer[..length].to_vec())).await;
                if length == 0 || sent.is_err() {
                    return Ok(());
                }
            }
        };
        let write = async {
            while let Some((arrived, chunk)) = queued.recv().await {
                self.hold(arrived, [link, dialled]).await?;
                if chunk.is_empty() {
                    break;
                }
                to.write_all(&chunk).await?;
            }
            to.shutdown().await
        };
        tokio::try_join!(read, write).map(drop)
    }

    /// Waits until a chunk may pass. An error breaks the connection, and loses its queued chunks.
    async fn hold(&mut self, arrived: Instant, [link, dialled]: [Link; 2]) -> io::Result<()> {
        let is_open = |state: &State| {
            !state.links.cut.contains(&link) && !state.links.cut_dials.contains(&dialled)
        };
        let (mut delay, is_lossy) = {
            let state = self.state.wait_for(is_open).await.map_err(io::Error::other)?;
            (state.links.delays.get(&link).copied(), state.links.lossy.contains(&link))
        };
        if is_lossy && self.dice.once_in(100) {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        if is_lossy && self.dice.once_in(10) {
            delay = Some(delay.unwrap_or_default() + RETRANSMISSION);
        }
        if let Some(delay) = delay {
            sleep_until(arrived + delay).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::harness::free_port;

    #[test]
    fn a_cut_holds_back_one_direction_until_it_ends() {
        let mut proxy = Proxy::start(Dice::new(1)).expect("it starts");
        let ports = (free_port().expect("a port"), free_port().expect("a port"));
        let member = TcpListener::bind(("127.0.0.1", ports.1)).expect("the port is free");
        // This process plays both members. The proxy treats the first member as the dialler.
        proxy.state.send_modify(|state| state.pids.extend([(0, std::process::id())]));
        proxy.open(1, std::process::id(), ports).expect("the port is free");
        proxy.set(&Links { cut: [(0, 1)].into(), ..Links::default() });
        let mut near = TcpStream::connect(("127.0.0.1", ports.0)).expect("the proxy listens");
        let (mut far, mut byte) = (member.accept().expect("the proxy dials").0, [0]);
        near.write_all(b"a").and_then(|()| far.write_all(b"b")).expect("both are open");
        near.read_exact(&mut byte).expect("the way back is open");
        far.set_read_timeout(Some(Duration::from_millis(50))).expect("it is above 0");
        assert!(byte == *b"b" && far.read(&mut byte).is_err());
        proxy.set(&Links::default());
        far.set_read_timeout(None).and_then(|()| far.read_exact(&mut byte)).expect("it arrives");
        assert_eq!(byte, *b"a");
    }
}
