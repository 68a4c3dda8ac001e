//! The archive store of a real member: a thread that writes the archive's objects to a directory or
//! bucket.
//!
//! Laws:
//!  1. The driver's thread never waits for this thread.
//!  2. The member logs the first failure, and the first success after it, for each [`Topic`]
//!     separately. The metrics count every failure.
//!  3. A snapshot takes bounded memory, whatever its size.
//!  4. No order has a time limit, because a slow store may need any time. A request to a bucket
//!     fails by itself when it makes no progress.
//!  5. A member without keys writes nothing once a listing has shown that the archive is encrypted.
//!     Its orders fail as in an outage, so its log keeps the entries, and another member takes over.
//!
//! Worked example: the bucket cannot be reached for a minute. The member logs one warning, and then
//! "the archive can be written again".

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use holdfast_archive::archiver::{Done, Order};
use holdfast_archive::catalog::Listing;
use holdfast_archive::name::{Name, Timeline};
use holdfast_archive::time::Time;
use holdfast_core::id::Index;
use holdfast_core::mvcc::Budget;
use holdfast_core::store::{Cause, FaultKind};
use holdfast_member::archive::ArchiveStore;
use holdfast_member::backup::making::Making;
use holdfast_member::edge::ThreadWake;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::thread::OwnedThread;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_storage::snapshot::Snapshot;
use holdfast_tls::secrets::hidden;
use object_store::buffered::BufWriter;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tracing::{info, warn};

use super::keys::{PublicKeys, Sealing};
use super::location::{Folder, of_store};
use crate::datadir::cause::unfit;

pub(super) const NO_KEYS: &str = "the archive is encrypted, and this member has no keys: start it \
    with --archive-keys. An archive without encryption needs another --archive-url";

const RETRY: Duration = Duration::from_secs(10);

/// How long a snapshot waits for the repair of a damaged value. A snapshot that fails starts again
/// from its beginning.
const REPAIR_PATIENCE: Duration = Duration::from_secs(30);

/// How long the thread waits at its end for file operations and name lookups. A name server that
/// does not answer must not hold up the end of the process.
const SHUTDOWN: Duration = Duration::from_secs(1);

/// Most records and bytes that one step of a snapshot reads.
const STEP: (usize, usize) = (4096, 1 << 20);

/// The nice value of the thread: below the threads that serve clients.
const PRIORITY: i32 = 5;

/// An order for the thread. An order for a snapshot comes with the snapshot's content.
type Job = (Order, Option<Snapshot>);

type Finished = Arc<Mutex<Vec<Done>>>;

#[derive(Clone, Default)]
struct LastError(Arc<Mutex<Option<String>>>);

impl LastError {
    fn set(&self, error: &str) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(hidden(error).into_owned());
    }
}

pub(crate) struct Uploader {
    orders: UnboundedSender<Job>,
    done: Finished,
    fingerprint: Option<u64>,
    error: LastError,
    /// The last field, because the thread ends only when `orders` is dropped.
    _thread: OwnedThread,
}

impl Uploader {
    /// Starts the thread. It calls `open` until that succeeds, and calls `wake` after each order.
    pub(crate) fn start(
        open: impl Fn() -> Result<Folder, Cause> + Send + 'static,
        keys: Option<PublicKeys>,
        wake: ThreadWake,
    ) -> io::Result<Uploader> {
        let (orders, mut taken) = unbounded_channel();
        let done = Finished::default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (shared, fingerprint) = (done.clone(), keys.as_ref().map(PublicKeys::fingerprint));
        let error = LastError::default();
        let last_error = error.clone();
        let run = move || {
            holdfast_storage::seccomp::lower_priority(PRIORITY);
            runtime.block_on(async {
                let mut early = VecDeque::new();
                let gather = async {
                    while let Some(job) = taken.recv().await {
                        early.push_back(job);
                    }
                };
                let folder = tokio::select! {
                    biased;
                    folder = wait_for(open, &last_error, &wake) => folder,
                    // The channel is closed, so the member has stopped.
                    () = gather => return,
                };
                let (fails, lacks_keys) = Default::default();
                let work = Work { folder, keys, lacks_keys, done: shared, wake, fails, last_error };
                Arc::new(work).run(early, taken).await;
            });
            drop(runtime);
            holdfast_net::runtime::aside::finish(SHUTDOWN);
        };
        let _thread = OwnedThread::spawn("archive", run)?;
        Ok(Uploader { orders, done, fingerprint, error, _thread })
    }
}

/// Opens the archive, however long that takes. Meanwhile the member serves clients.
async fn wait_for(
    open: impl Fn() -> Result<Folder, Cause>,
    last_error: &LastError,
    wake: &ThreadWake,
) -> Folder {
    let mut is_told = false;
    loop {
        let error = match open() {
            Ok(folder) => return folder,
            Err(error) => error,
        };
        last_error.set(&error.text);
        wake();
        if !is_told {
            warn!(error = error.text, "the archive cannot be reached yet");
        }
        is_told = true;
        tokio::time::sleep(RETRY).await;
    }
}

impl ArchiveStore for Uploader {
    fn time(&self) -> Time {
        holdfast_member::archive::wall_clock()
    }

    fn start(&mut self, order: Order, state: &dyn Fn() -> Snapshot) {
        let state = matches!(order, Order::Save(_)).then(state);
        // This only fails if the thread has panicked, which the panic hook has reported. Then the
        // archive lags, and the metrics show it.
        let _ = self.orders.send((order, state));
    }

    fn take_done(&mut self, done: &mut Vec<Done>) {
        done.append(&mut self.done.lock().unwrap_or_else(PoisonError::into_inner));
    }

    fn fingerprint(&self) -> Option<u64> {
        self.fingerprint
    }

    fn last_error(&self) -> Option<String> {
        self.error.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

struct Work {
    folder: Folder,
    keys: Option<PublicKeys>,
    /// Whether the archive is encrypted, and this member has no keys (law 5).
    lacks_keys: AtomicBool,
    done: Finished,
    wake: ThreadWake,
    /// Whether the last request has failed, for each topic.
    fails: [AtomicBool; 4],
    last_error: LastError,
}

/// A kind of request that can fail while the other kinds work.
#[derive(Clone, Copy)]
enum Topic {
    Listings,
    Writes,
    Snapshots,
    Deletes,
}

impl Work {
    /// Carries out the orders that came before the archive was open (`early`), then all later ones.
    async fn run(self: Arc<Work>, mut early: VecDeque<Job>, mut orders: UnboundedReceiver<Job>) {
        while let Some((order, state)) = match early.pop_front() {
            None => orders.recv().await,
            job => job,
        } {
            let work = self.clone();
            // A snapshot may take long, and log objects are written meanwhile.
            tokio::spawn(async move {
                let done = work.carry_out(order, state).await;
                work.done.lock().unwrap_or_else(PoisonError::into_inner).extend(done);
                (work.wake)();
            });
        }
    }

    async fn carry_out(&self, order: Order, state: Option<Snapshot>) -> Vec<Done> {
        let done = match order {
            Order::List(after) => {
                let listed = self.folder.list(after).await;
                Done::Listed(
                    self.reported(Topic::Listings, listed.map(|contents| contents.listing())),
                )
            }
            Order::Survey(scope) => Done::Surveyed(self.survey(scope).await),
            Order::Write { name, segment: piece, replaces } => {
                let written = self.write(&name, piece.encode()).await;
                return self.replace(written, replaces.as_slice()).await;
            }
            Order::Complete { name, replaces } => {
                let written = self.folder.put(&name, Bytes::new(), false).await;
                return self.replace(written.map(|()| 0), &replaces).await;
            }
            Order::Remove(names) => {
                Done::Removed(self.reported(Topic::Deletes, self.folder.remove(&names).await))
            }
            Order::Sign(owners) => {
                Done::Signed(self.reported(Topic::Writes, self.folder.sign(&owners).await))
            }
            Order::Save(name) => {
                let state = state.expect("a snapshot has a content");
                Done::Saved(self.reported(Topic::Snapshots, self.save(&name, state).await))
            }
        };
        vec![done]
    }

    async fn survey(&self, scope: Option<(Timeline, Index)>) -> Result<Listing, ()> {
        let contents = self.reported(Topic::Listings, self.folder.survey(scope).await)?;
        // Only a listing of all timelines can show that nothing is encrypted.
        if self.keys.is_none() && (scope.is_none() || contents.is_encrypted()) {
            // A restore with other initial flags gives the same data a new cluster id.
            let is_encrypted = match contents.found.is_empty() {
                true => self.reported(Topic::Listings, self.folder.is_url_encrypted().await)?,
                false => contents.is_encrypted(),
            };
            self.lacks_keys.store(is_encrypted, Ordering::Relaxed);
        }
        match self.check_keys() {
            Ok(()) => Ok(contents.listing()),
            Err(why) => self.reported(Topic::Writes, Err(why)),
        }
    }

    fn check_keys(&self) -> Result<(), Cause> {
        if self.lacks_keys.load(Ordering::Relaxed) { Err(unfit(NO_KEYS)) } else { Ok(()) }
    }

    /// Removes the objects that a new one replaces, if that one was written.
    async fn replace(&self, written: Result<u64, Cause>, replaced: &[Name]) -> Vec<Done> {
        let written = self.reported(Topic::Writes, written);
        let is_left = written.is_ok()
            && !replaced.is_empty()
            && self.reported(Topic::Deletes, self.folder.remove(replaced).await).is_err();
        [Done::Written(written)].into_iter().chain(is_left.then_some(Done::Left)).collect()
    }

    async fn write(&self, name: &Name, content: Bytes) -> Result<u64, Cause> {
        self.check_keys()?;
        let mut sealing = Sealing::begin(self.keys.as_ref());
        let content = [sealing.add(content), sealing.end()].concat();
        let bytes = content.len() as u64;
        self.folder.put(name, content.into(), self.keys.is_some()).await?;
        Ok(bytes)
    }

    async fn save(&self, name: &Name, state: Snapshot) -> Result<u64, Cause> {
        self.check_keys()?;
        // Check first that the store is reachable, so that the member's data is not read in vain.
        self.folder.list(Some((name.timeline, name.end().at.index))).await?;
        let mut writer = self.folder.write(name, self.keys.is_some());
        let bytes = match self.make(state, &mut writer).await {
            Ok(bytes) => bytes,
            Err(error) => {
                // If the abort fails, too, the parts stay until a rule of the bucket removes them.
                drop(writer.abort().await);
                return Err(error);
            }
        };
        // After the shutdown has begun, the writer takes no more data, and cannot be aborted.
        writer.shutdown().await.map_err(of_store)?;
        info!(%name, bytes, "wrote a snapshot to the archive");
        Ok(bytes)
    }

    /// Streams the snapshot to `writer` while it is generated.
    async fn make(&self, state: Snapshot, writer: &mut BufWriter) -> Result<u64, Cause> {
        let unreadable =
            |_| FaultKind::Unreadable(None).because("this member cannot read its own data");
        let mut making = Making::new(state).map_err(unreadable)?.with_patience(REPAIR_PATIENCE);
        let mut sealing = Sealing::begin(self.keys.as_ref());
        let (mut bytes, clock) = (0, TokioRuntime::new());
        loop {
            making.tick(clock.now());
            let made = making.next(&mut Budget::new(STEP.0, STEP.1)).map_err(unreadable)?;
            let Some(piece) = made else {
                match making.pause() {
                    Duration::ZERO => tokio::task::yield_now().await,
                    pause => tokio::time::sleep(pause).await,
                }
                continue;
            };
            bytes += self.store(writer, sealing.add(piece.blob)).await?;
            if piece.is_last {
                break;
            }
        }
        bytes += self.store(writer, sealing.end()).await?;
        Ok(bytes)
    }

    async fn store(&self, writer: &mut BufWriter, part: Bytes) -> Result<u64, Cause> {
        let bytes = part.len() as u64;
        if bytes > 0 {
            writer.put(part).await.map_err(of_store)?;
        }
        Ok(bytes)
    }

    /// Reports the first failure, and the first success after it (law 2).
    fn reported<T>(&self, topic: Topic, result: Result<T, Cause>) -> Result<T, ()> {
        let failed = self.fails[topic as usize].swap(result.is_err(), Ordering::Relaxed);
        let (failure, recovery) = match topic {
            Topic::Listings => (
                "the archive cannot be written, because it cannot be listed",
                "the archive can be listed again",
            ),
            Topic::Writes => ("the archive cannot be written", "the archive can be written again"),
            Topic::Snapshots => (
                "no snapshot can be written to the archive",
                "snapshots can be written to the archive again",
            ),
            Topic::Deletes => (
                "objects of the archive cannot be deleted, so it grows beyond its limits",
                "objects of the archive can be deleted again",
            ),
        };
        match &result {
            Err(error) if !failed => warn!(error = error.text, "{failure}"),
            Ok(_) if failed => info!("{recovery}"),
            _ => {}
        }
        result.map_err(|error| self.last_error.set(&error.text))
    }
}
