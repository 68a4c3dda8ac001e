//! A server that answers every call at once with a prepared message. The throughput against it is
//! the limit of the load generator itself.
//!
//! The server has one thread, stores nothing and checks nothing. It ignores the client's
//! flow-control windows, so only this load generator can be its client. Each change makes an event
//! for each watch, as on a real server.
//!
//! Worked example: `Null::start(&config)?`, then the same config with
//! `endpoints = vec![null.address()]`.

mod canned;
mod peer;

use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;

use rustix::event::epoll;
use rustix::event::epoll::{CreateFlags, EventData, EventFlags};
use rustix::time::Timespec;
use rustls::Connection;

use super::http2::socket::Socket;
use super::{Config, Tls};
use canned::Canned;
use peer::Peer;

/// The maximum number of events that one epoll call returns.
const EVENTS: usize = 256;
const LISTENER: u64 = u64::MAX;
/// The interval at which the server checks whether it must stop.
const SLEEP: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };

/// A running null server; dropping it ends it.
pub(crate) struct Null {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Null {
    /// Starts a server with answers that fit this run.
    pub(crate) fn start(config: &Config) -> io::Result<Null> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let (address, poll) = (listener.local_addr()?, epoll::create(CreateFlags::CLOEXEC)?);
        epoll::add(&poll, &listener, EventData::new_u64(LISTENER), EventFlags::IN)?;
        let stop = Arc::new(AtomicBool::new(false));
        let mut server = Server {
            poll,
            listener,
            peers: Vec::new(),
            watches: Vec::new(),
            canned: Canned::new(config),
            tls: config.tls.clone(),
        };
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || server.serve(&stopped));
        Ok(Null { address, stop, thread: Some(thread) })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Null {
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            // If the thread has panicked, it has printed that, and the run that used it has failed.
            let _ = thread.join();
        }
    }
}

struct Server {
    poll: OwnedFd,
    listener: TcpListener,
    peers: Vec<Peer>,
    /// The connection and the stream of each watch.
    watches: Vec<(usize, u32)>,
    canned: Canned,
    tls: Option<Tls>,
}

impl Server {
    fn serve(&mut self, stop: &AtomicBool) {
        let mut events = [const { MaybeUninit::uninit() }; EVENTS];
        while !stop.load(Relaxed) {
            let Ok((ready, _)) = epoll::wait(&self.poll, &mut events, Some(&SLEEP)) else {
                continue;
            };
            for event in ready {
                let (name, flags) = (event.data.u64(), event.flags);
                match name {
                    LISTENER => self.accept(),
                    nth => self.attend(nth as usize, flags.contains(EventFlags::OUT)),
                }
            }
        }
    }

    fn accept(&mut self) {
        loop {
            let socket = match self.listener.accept() {
                Ok((socket, _)) => socket,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(_) => return, // nothing to accept, or a failure that the client will report
            };
            let flags = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
            let nth = self.peers.len();
            let session = self.tls.as_ref().map(|tls| tls.accept().map(Connection::Server));
            let socket = session.transpose().and_then(|session| Socket::new(socket, session));
            let Ok(socket) = socket else { continue };
            if epoll::add(&self.poll, socket.tcp(), EventData::new_u64(nth as u64), flags).is_ok() {
                self.peers.push(Peer::new(socket));
            }
        }
    }

    fn attend(&mut self, nth: usize, writable: bool) {
        let Some(peer) = self.peers.get_mut(nth) else { return };
        let noticed = peer.attend(writable, &mut self.canned);
        self.watches.extend(noticed.watches.into_iter().map(|stream| (nth, stream)));
        if noticed.changes == 0 || self.watches.is_empty() {
            return;
        }
        for (nth, stream) in &self.watches {
            for _ in 0..noticed.changes {
                self.peers[*nth].tell(*stream, self.canned.event());
            }
        }
        for peer in &mut self.peers {
            peer.flush();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loadgen::{Op, run};

    fn drive(mut config: Config) -> crate::loadgen::Report {
        let null = Null::start(&config).expect("a null server");
        config.endpoints = vec![null.address()];
        (config.conns, config.inflight) = (2, 4);
        (config.warmup, config.duration, config.keys) = (0.02, 0.1, 1000);
        run(&config).expect("a run")
    }

    #[test]
    fn the_null_server_answers_every_op_without_errors() {
        let ops = [
            Op::Put,
            Op::Range,
            Op::RangeSerializable,
            Op::Cas,
            Op::Mixed,
            Op::Kubernetes,
            Op::Delete,
            Op::LeaseGrant,
            Op::LeaseKeepalive,
            Op::Load,
            Op::Compact,
        ];
        for op in ops {
            let report = drive(Config::new(op, &[]));
            assert_eq!(report.errors(), 0, "{op:?}: {report}");
            assert_eq!(report.tally.misses, 0, "{op:?}");
            assert!(report.tally.counted > 0, "{op:?}");
        }
    }

    #[test]
    fn the_null_server_answers_runs_over_tls() {
        let folder = tempfile::tempdir().expect("a folder");
        let tls = Tls::provide(folder.path()).expect("certificates");
        for op in [Op::Put, Op::Kubernetes] {
            let config = Config { tls: Some(tls.clone()), val_max: 4096, ..Config::new(op, &[]) };
            let report = drive(config);
            assert_eq!((report.errors(), report.tally.misses), (0, 0), "{op:?}: {report}");
            assert!(report.tally.counted > 0, "{op:?}");
        }
        let null = Null::start(&Config { tls: Some(tls), ..Config::new(Op::Put, &[]) });
        let null = null.expect("a null server");
        let again = Tls::provide(folder.path()).expect("the same certificates");
        assert!(again.connections_per_second(null.address(), 0.1).expect("is accepted") > 0.0);
    }

    #[test]
    fn the_null_server_answers_long_ranges_and_counts_with_all_keys() {
        for (span, count_only) in [(1000, false), (1000, true)] {
            let report = drive(Config { span, count_only, ..Config::new(Op::Range, &[]) });
            assert_eq!((report.errors(), report.tally.misses), (0, 0), "{report}");
        }
    }

    #[test]
    fn each_change_reaches_each_watch() {
        let config = Config { watchers: 150, rate: 200.0, ..Config::new(Op::Put, &[]) };
        let report = drive(config);
        assert_eq!(report.errors(), 0, "{report}");
        assert!(report.events > 0 && report.events == report.events_expected);
    }
}
