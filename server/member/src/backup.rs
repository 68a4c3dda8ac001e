//! Maintenance.Snapshot: sends a state as a database file of etcd, in pieces, and then the file's
//! SHA-256.
//!
//! `etcdutl snapshot restore` of etcd and of Holdfast make a data directory from it. The file only
//! has records that some revision can still read, so members at the same log entry send the same
//! keys.
//!
//! Reading all values keeps a disk and a core busy. So a thread of its own makes the pieces, and
//! the edge only sends them. Runs that must be repeatable have no threads: there the edge makes the
//! pieces, a bounded step in each turn. It also does so if [`THREADS_MAX`] snapshots are being made
//! already.
//!
//! Laws: (1) at most [`PIECES_MAX`] pieces wait for a client that does not read; (2) the thread
//! ends soon after its client has gone.
//!
//! Worked example: a client asks for 1 GB. The thread fills the queue with 32 pieces of 32 KiB and
//! waits. The edge takes them as the client reads, and the thread goes on.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::mvcc::Budget;
use holdfast_core::time::Instant;
use holdfast_net::proto::etcdserverpb::SnapshotResponse;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::thread::OwnedThread;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_net::wire::STORAGE_VERSION;
use holdfast_storage::snapshot::Snapshot;
use prost::Message as _;
use tracing::warn;

use crate::edge::ThreadWake;
use making::Making;

pub mod making;
pub mod state;

/// Maximum number of threads that make snapshots at the same time, in the whole process.
const THREADS_MAX: usize = 4;

/// Maximum number of pieces that are made ahead of the client.
const PIECES_MAX: usize = 32;

/// The records and bytes to process between two checks for a disconnected client.
const STEP: (usize, usize) = (4096, 1 << 20);

type Message = (Bytes, bool);

/// The message for a piece. As in etcd, it has no header.
fn message(piece: making::Piece) -> Message {
    let making::Piece { blob, remaining_bytes, is_last } = piece;
    let version = STORAGE_VERSION.into();
    let response = SnapshotResponse { header: None, remaining_bytes, blob, version };
    (response.encode_to_vec().into(), is_last)
}

pub enum Backup {
    OnEdge(Box<Making>),
    OnThread(Beside),
}

/// The edge's connection to a thread that makes a snapshot.
pub struct Beside {
    pieces: Receiver<Result<Message, Rejection>>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    waiting: AtomicUsize,
    is_unwanted: AtomicBool,
}

impl Backup {
    /// Begins a snapshot file, and holds the state until the file is sent. With `wake`, a thread
    /// makes the file and wakes the edge for each piece. `patience` is the longest wait for the
    /// repair of each damaged place.
    ///
    /// # Errors
    /// The state does not fit into the format.
    pub fn begin(
        snapshot: Snapshot,
        wake: Option<ThreadWake>,
        patience: Duration,
    ) -> Result<Backup, Rejection> {
        let making = move || Ok(Making::new(snapshot.clone())?.with_patience(patience));
        match wake.zip(Permit::take()) {
            Some((wake, permit)) => Beside::start(making, wake, permit),
            None => Ok(Backup::OnEdge(Box::new(making()?))),
        }
    }

    pub(crate) fn tick(&mut self, now: Instant) {
        if let Backup::OnEdge(making) = self {
            making.tick(now);
        }
    }

    /// When [`Backup::next`] next has work, unless a thread wakes the edge earlier.
    pub(crate) fn deadline(&self) -> Instant {
        match self {
            Backup::OnEdge(making) => making.deadline(),
            Backup::OnThread(_) if self.is_ready() => Instant(0),
            Backup::OnThread(_) => Instant::NEVER,
        }
    }

    pub fn is_ready(&self) -> bool {
        match self {
            Backup::OnEdge(making) => making.pause().is_zero(),
            Backup::OnThread(beside) => beside.shared.waiting.load(Ordering::Acquire) > 0,
        }
    }

    /// The next message, and whether it is the last. `None` if there is none yet.
    pub fn next(&mut self, budget: &mut Budget) -> Result<Option<(Bytes, bool)>, Rejection> {
        match self {
            Backup::OnEdge(making) => Ok(making.next(budget)?.map(message)),
            Backup::OnThread(beside) => match beside.pieces.try_recv() {
                Ok(piece) => {
                    beside.shared.waiting.fetch_sub(1, Ordering::AcqRel);
                    let (message, last) = piece?;
                    budget.spend(1, message.len());
                    Ok(Some((message, last)))
                }
                Err(TryRecvError::Empty) => Ok(None),
                // The thread has panicked, and the panic hook has reported it.
                Err(TryRecvError::Disconnected) => Err(Rejection::Corrupt),
            },
        }
    }
}

thread_local! {
    /// The threads that this edge has started. They are joined when the edge's thread ends. A join
    /// at the end of each call would make all other calls wait for that thread.
    static THREADS: RefCell<Vec<OwnedThread>> = const { RefCell::new(Vec::new()) };
}

impl Beside {
    fn start(
        making: impl Fn() -> Result<Making, Rejection> + Clone + Send + 'static,
        wake: ThreadWake,
        permit: Permit,
    ) -> Result<Backup, Rejection> {
        let (give, pieces) = sync_channel(PIECES_MAX);
        let shared = Arc::new(Shared::default());
        let (told, begin) = (shared.clone(), making.clone());
        let started = OwnedThread::spawn("snapshot", move || {
            let _permit = permit;
            make(begin(), &give, &told, &wake);
        });
        match started {
            Ok(thread) => {
                THREADS.with_borrow_mut(|threads| {
                    threads.retain(|thread| !thread.is_finished());
                    threads.push(thread);
                });
                Ok(Backup::OnThread(Beside { pieces, shared }))
            }
            Err(error) => {
                warn!(%error, "no thread for a snapshot: it is made beside other calls");
                Ok(Backup::OnEdge(Box::new(making()?)))
            }
        }
    }
}

impl Drop for Beside {
    fn drop(&mut self) {
        self.shared.is_unwanted.store(true, Ordering::Relaxed);
    }
}

/// Makes pieces until all are sent, or the client has gone.
fn make(
    mut making: Result<Making, Rejection>,
    give: &SyncSender<Result<Message, Rejection>>,
    shared: &Shared,
    wake: &ThreadWake,
) {
    let clock = TokioRuntime::new();
    while !shared.is_unwanted.load(Ordering::Relaxed) {
        let piece = match &mut making {
            Ok(making) => {
                std::thread::sleep(making.pause());
                making.tick(clock.now());
                let piece = making.next(&mut Budget::new(STEP.0, STEP.1)).transpose();
                piece.map(|piece| piece.map(message))
            }
            Err(rejection) => Some(Err(*rejection)),
        };
        let Some(piece) = piece else { continue };
        let is_last = piece.as_ref().map_or(true, |(_, last)| *last);
        // The piece is counted before it is sent, because the edge may take it before this thread goes on.
        shared.waiting.fetch_add(1, Ordering::AcqRel);
        if give.send(piece).is_err() {
            return;
        }
        wake();
        if is_last {
            return;
        }
    }
}

/// A permit for one of the limited threads that make snapshots.
struct Permit;

static TAKEN: AtomicUsize = AtomicUsize::new(0);

impl Permit {
    fn take() -> Option<Permit> {
        let more = |taken| (taken < THREADS_MAX).then_some(taken + 1);
        TAKEN.fetch_update(Ordering::AcqRel, Ordering::Acquire, more).ok().map(|_| Permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        TAKEN.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests;
