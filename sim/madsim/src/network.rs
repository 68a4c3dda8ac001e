//! Wraps madsim's network, and adds what it lacks of a kernel's TCP: resets, and unresponsive connections.
//!
//! Laws:
//!  1. A dial across a cut link, or to a machine without power, gets no answer until the link or
//!     the power is back.
//!  2. A connection to a machine without power stays silent. It ends when the power returns.
//!  3. A write is sent at once, and a flush does nothing. madsim sends a packet even for an empty
//!     flush, so that two ends of HTTP/2 would answer each other for ever.
//!  4. A firewall stops only dials between members. An open connection carries bytes both ways.
//!
//! Worked example: h1 loses its power. h0 goes on writing to its connection, and notices the loss
//! only because its ping gets no answer.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

pub(crate) use holdfast_sim::faults::schedule::Firewall;
use madsim::net::{NetSim, TcpStream};
use madsim::task::NodeId;
use madsim::time::TimeHandle;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The time after which a kernel repeats a dial.
const DIAL_AGAIN: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(crate) struct Network(Rc<RefCell<Links>>);

#[derive(Default)]
struct Links {
    nodes: BTreeMap<IpAddr, NodeId>,
    /// The number of faults that cut each link, given as sender and receiver.
    cuts: BTreeMap<(IpAddr, IpAddr), u32>,
    without_power: BTreeSet<IpAddr>,
    firewalls: Vec<(IpAddr, Firewall)>,
    ends: Vec<Weak<RefCell<End>>>,
    /// When a dial has last succeeded, by dialler and acceptor.
    dials: BTreeMap<(IpAddr, IpAddr), Duration>,
}

impl Links {
    fn firewall(&self, from: IpAddr, to: IpAddr) -> Option<Firewall> {
        let between_members = self.nodes.contains_key(&from) && self.nodes.contains_key(&to);
        let mut all = self.firewalls.iter().filter(|_| between_members);
        all.find(|(at, wall)| *at == if wall.is_inbound { to } else { from }).map(|(_, wall)| *wall)
    }
}

pub(crate) struct Stream(Rc<RefCell<End>>);

struct End {
    /// `None` after a reset.
    stream: Option<TcpStream>,
    own: IpAddr,
    remote: SocketAddr,
    /// Whether the remote machine has no power, so that the connection stays silent (law 2).
    is_silent: bool,
    reader: Option<Waker>,
}

impl Network {
    pub(crate) fn add_node(&self, address: IpAddr, node: NodeId) {
        self.0.borrow_mut().nodes.insert(address, node);
    }

    /// Cuts links, or takes back one cut of each.
    pub(crate) fn set_cut(&self, links: &[(IpAddr, IpAddr)], is_cut: bool) {
        let Links { nodes, cuts, .. } = &mut *self.0.borrow_mut();
        for (from, to) in links {
            let count = cuts.entry((*from, *to)).or_default();
            *count = if is_cut { *count + 1 } else { *count - 1 };
            match *count {
                0 => NetSim::current().unclog_link(nodes[from], nodes[to]),
                _ => NetSim::current().clog_link(nodes[from], nodes[to]),
            }
        }
    }

    /// Raises a firewall, and resets the connections between its machine and the other members.
    pub(crate) fn raise(&self, machine: IpAddr, firewall: Firewall) {
        self.0.borrow_mut().firewalls.push((machine, firewall));
        self.reset_peers(machine);
    }

    /// Takes back one [`Network::raise`].
    pub(crate) fn lower(&self, machine: IpAddr, firewall: Firewall) {
        let firewalls = &mut self.0.borrow_mut().firewalls;
        let place = firewalls.iter().position(|one| *one == (machine, firewall));
        firewalls.remove(place.expect("it was raised"));
    }

    /// Resets the connections between a machine and the other members.
    pub(crate) fn reset_peers(&self, machine: IpAddr) {
        self.reset(|own, remote| own == machine && self.0.borrow().nodes.contains_key(&remote));
    }

    pub(crate) fn set_power(&self, machine: IpAddr, is_on: bool) {
        let has_changed = match is_on {
            true => self.0.borrow_mut().without_power.remove(&machine),
            false => self.0.borrow_mut().without_power.insert(machine),
        };
        if has_changed {
            self.change(|end| {
                if end.remote.ip() == machine {
                    end.is_silent = !is_on;
                }
            });
        }
    }

    pub(crate) fn reset(&self, is_hit: impl Fn(IpAddr, IpAddr) -> bool) {
        self.change(|end| drop(end.stream.take_if(|_| is_hit(end.own, end.remote.ip()))));
    }

    /// Applies `change` to each end of each connection, and wakes that end's reader.
    fn change(&self, change: impl Fn(&mut End)) {
        let ends: Vec<_> = self.0.borrow().ends.iter().filter_map(Weak::upgrade).collect();
        for end in ends {
            change(&mut end.borrow_mut());
            end.borrow_mut().reader.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Connects to `host:port`.
    pub(crate) async fn dial(&self, own: IpAddr, address: &str) -> io::Result<Stream> {
        let remote: SocketAddr = address.parse().map_err(io::Error::other)?;
        let is_silent = || {
            let links = self.0.borrow();
            let is_cut = |link| links.cuts.get(&link).is_some_and(|count| *count > 0);
            let other = remote.ip();
            is_cut((own, other))
                || is_cut((other, own))
                || links.without_power.contains(&other)
                || links.firewall(own, other).is_some_and(|firewall| firewall.is_silent)
        };
        while is_silent() {
            madsim::time::sleep(DIAL_AGAIN).await;
        }
        if self.0.borrow().firewall(own, remote.ip()).is_some() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let stream = TcpStream::connect(remote).await?;
        self.0.borrow_mut().dials.insert((own, remote.ip()), TimeHandle::current().elapsed());
        Ok(self.add_end(stream, own, remote))
    }

    /// Whether a dial has succeeded within this time.
    pub(crate) fn has_dialled(&self, from: IpAddr, to: IpAddr, within: Duration) -> bool {
        let now = TimeHandle::current().elapsed();
        self.0.borrow().dials.get(&(from, to)).is_some_and(|at| now - *at <= within)
    }

    pub(crate) fn add_end(&self, stream: TcpStream, own: IpAddr, remote: SocketAddr) -> Stream {
        let end = End { stream: Some(stream), own, remote, is_silent: false, reader: None };
        let (end, ends) = (Rc::new(RefCell::new(end)), &mut self.0.borrow_mut().ends);
        ends.retain(|end| end.strong_count() > 0);
        ends.push(Rc::downgrade(&end));
        Stream(end)
    }
}

impl Stream {
    pub(crate) fn remote(&self) -> SocketAddr {
        self.0.borrow().remote
    }
}

impl End {
    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        self.stream.as_mut().map(Pin::new).ok_or(io::ErrorKind::ConnectionReset.into())
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let end = &mut *self.0.borrow_mut();
        end.reader = Some(cx.waker().clone());
        if end.is_silent { Poll::Pending } else { end.stream()?.poll_read(cx, into) }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let end = &mut *self.0.borrow_mut();
        if bytes.is_empty() || end.is_silent {
            return Poll::Ready(Ok(bytes.len()));
        }
        let written = ready!(end.stream()?.poll_write(cx, bytes))?;
        ready!(end.stream()?.poll_flush(cx))?;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.borrow_mut().stream()?.poll_shutdown(cx)
    }
}
