//! What a running member shares with its owner: orders to stop, its readiness, its leader, and
//! connections in memory. The owner may be on any thread.
//!
//! Law: an order to stop is never taken back, and an abrupt stop overrides an orderly one.
//!
//! Worked example: the owner waits for [`Control::ready`], and calls the member over the stream of
//! [`Control::connect`]. After [`Control::stop`] the member gives no more streams.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use holdfast_core::id::MemberId;
use holdfast_core::store::Fault;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{SetOnce, oneshot, watch};

/// The buffer size for each direction of an in-memory connection.
const PIPE_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stop {
    /// The member hands over the leadership, lets open calls end, and saves its state.
    Orderly,
    /// The member drops all work, as a killed process does.
    Abrupt,
}

/// Why a member has ended without an order.
#[derive(Debug)]
pub enum Failure {
    /// Another member uses the data directory.
    InUse(Fault),
    /// The member cannot start for another reason.
    Refused(Fault),
    /// A fault has halted the running member.
    Halted(Fault),
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Failure {
        Failure::Refused(fault)
    }
}

/// What the owner wants from a member that is ready.
#[derive(Debug)]
pub(super) enum Request {
    Serve(DuplexStream),
    /// Report the peers to which the member can send messages.
    ConnectedPeers(oneshot::Sender<Vec<MemberId>>),
    /// Block the member's thread until the sender is dropped.
    Freeze(mpsc::Receiver<()>),
}

/// Cuts a test cluster's member off from its peers, until this value is dropped.
struct Isolation<'a>(&'a AtomicUsize);

impl Drop for Isolation<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
pub struct Control {
    stop: watch::Sender<Option<Stop>>,
    /// Set when the member is ready.
    requests: SetOnce<UnboundedSender<Request>>,
    /// 0 until it is known. It changes if the member finds that it has lost its identity.
    id: AtomicU64,
    /// 0 without a leader, because no member has that id.
    leader: AtomicU64,
    /// Whether the log was repaired from the archive. This happens before the metrics exist.
    pub(super) has_repaired_log: AtomicBool,
    /// The number of faults that cut the member off from its peers.
    pub(super) isolations: Arc<AtomicUsize>,
}

impl Control {
    pub fn stop(&self, how: Stop) {
        self.stop.send_modify(|stop| *stop = Some(how).max(*stop));
    }

    /// Waits until the member is ready. Never returns if the member ends first.
    pub async fn ready(&self) {
        self.requests.wait().await;
    }

    /// Whether the member is ready, and has neither ended nor begun to stop.
    pub fn is_serving(&self) -> bool {
        !self.is_stopping() && self.requests.get().is_some_and(|queue| !queue.is_closed())
    }

    /// A new connection to the member's gRPC services, if the member serves.
    pub fn connect(&self) -> Option<DuplexStream> {
        let queue = self.requests.get().filter(|_| !self.is_stopping())?;
        let (own, members) = duplex(PIPE_BYTES);
        queue.send(Request::Serve(members)).ok().map(|()| own)
    }

    /// The peers to which the member can send messages; `None` if the member does not serve.
    pub async fn connected_peers(&self) -> Option<Vec<MemberId>> {
        let (answer, answered) = oneshot::channel();
        self.requests.get()?.send(Request::ConnectedPeers(answer)).ok()?;
        answered.await.ok()
    }

    /// Blocks the thread of a ready member during `work`. That thread must not be the caller's.
    pub async fn frozen<T>(&self, work: impl Future<Output = T>) -> T {
        let (_thaw, thawed) = mpsc::channel();
        drop(self.requests.get().map(|queue| queue.send(Request::Freeze(thawed))));
        work.await
    }

    /// Drops all messages between a ready member and its peers during `work`.
    pub async fn isolated<T>(&self, work: impl Future<Output = T>) -> T {
        self.isolations.fetch_add(1, Ordering::Relaxed);
        let _isolation = Isolation(&self.isolations);
        work.await
    }

    /// The member's id, once its data directory is open.
    pub fn id(&self) -> Option<MemberId> {
        Some(MemberId(self.id.load(Ordering::Acquire))).filter(|id| id.0 != 0)
    }

    pub fn leader(&self) -> Option<MemberId> {
        Some(MemberId(self.leader.load(Ordering::Acquire))).filter(|id| id.0 != 0)
    }

    pub(super) fn was_ready(&self) -> bool {
        self.requests.initialized()
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stop.borrow().is_some()
    }

    pub(super) async fn stopping(&self) {
        self.ordered(Stop::Orderly).await;
    }

    /// Waits for the order to stop abruptly.
    pub(super) async fn killed(&self) {
        self.ordered(Stop::Abrupt).await;
    }

    async fn ordered(&self, least: Stop) {
        // The wait cannot fail, because `self` has the sender.
        drop(self.stop.subscribe().wait_for(|stop| *stop >= Some(least)).await);
    }

    /// Returns the queue of the owner's requests.
    pub(super) fn set_ready(&self) -> UnboundedReceiver<Request> {
        let (queue, requests) = unbounded_channel();
        self.requests.set(queue).expect("each run of a member has a control of its own");
        requests
    }

    pub(super) fn set_id(&self, id: MemberId) {
        self.id.store(id.0, Ordering::Release);
    }

    pub(super) fn set_leader(&self, leader: Option<MemberId>) {
        self.leader.store(leader.map_or(0, |id| id.0), Ordering::Release);
    }
}
