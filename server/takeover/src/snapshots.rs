//! Sends snapshots to etcds, and receives theirs. `server/member/src/takeover.rs` converts them.
//!
//! Laws:
//!  1. The member receives one snapshot at a time, and sends one at a time to each etcd.
//!  2. etcd's request is answered only when the snapshot is installed. etcd keeps its log until 30 s after
//!     the answer. An earlier answer would let a large import miss the entries that follow it.
//!  3. A request to etcd begins only when the first bytes of the database are ready, because etcd closes
//!     a connection that is silent for 5 s.
//!  4. After its second failed snapshot in a row, the member backs off: it answers no etcd leader
//!     for a while. etcd sends no snapshot to a silent member, and would otherwise read its
//!     database without a pause.
//!
//! Worked example: a database of 4 GB arrives in the folder `snapshot-from-etcd`. A thread imports it there.
//! The member copies the new files, and the folder is removed.

use std::cell::Cell;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::{iter, poll_fn};
use holdfast_core::id::MemberId;
use holdfast_core::message::{Message, Transfer};
use holdfast_core::mvcc::Budget;
use holdfast_core::node::input::Input;
use holdfast_core::store::{Cause, FaultKind, SystemError, View};
use holdfast_core::takeover::Release;
use holdfast_etcd_peer::stream::{Kind, Reader};
use holdfast_etcd_peer::{invalid, raftpb};
use holdfast_etcdfile::ReadAt;
use holdfast_http::client::streamed;
use holdfast_member::identity::{self, Hex};
use holdfast_member::restore::engine_options;
use holdfast_member::takeover::{Imported, Shipment};
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::aside::start_aside;
use holdfast_storage::disk::{FileDisk, FileOptions};
use holdfast_storage::engine::{EngineIdentity, EngineOptions, Import};
use http::Method;
use hyper::body::Incoming;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use super::Takeover;
use super::client::{self, next_piece, within};

/// The longest wait for the next bytes, or for the member's next answer.
const PATIENCE: Duration = Duration::from_secs(60);

/// The timeout for sending a snapshot. etcd reads a request for five minutes at most, and then
/// flushes the file.
const SENDING: Duration = Duration::from_secs(420);

/// How long etcd's request may stay open after its last byte arrives. etcd's leader keeps its whole
/// log in memory meanwhile. The download has no timeout, because a retry would be as slow.
const RECEIVING: Duration = Duration::from_secs(900);

/// The longest wait for the installation of complete files.
const INSTALLING: Duration = Duration::from_secs(10);

/// The first backoff after failed snapshots (law 4). Each further one is twice as long, up to 64
/// times this.
const FIRST_REST: Duration = Duration::from_secs(10);

/// The bytes of a database that are written and flushed together.
const WRITE_BYTES: usize = 8 << 20;

/// The number of snapshots that have failed in a row, and the end of the backoff (law 4).
#[derive(Default)]
pub(super) struct Failures(Cell<(u32, Option<Instant>)>);

impl Failures {
    pub(crate) fn is_resting(&self) -> bool {
        self.0.get().1.is_some_and(|end| Instant::now() < end)
    }

    fn note(&self, has_failed: bool) {
        let count = if has_failed { self.0.get().0 + 1 } else { 0 };
        self.0.set((
            count,
            count.checked_sub(2).map(|times| Instant::now() + FIRST_REST * (1 << times.min(6))),
        ));
    }
}

/// Sends a snapshot, and reports its end to the driver.
pub(super) async fn send(takeover: Rc<Takeover>, shipment: Shipment) {
    let (to, index, began) = (shipment.to, shipment.state.mark().applied.index.0, Instant::now());
    let Some(link) = takeover.etcd(to) else {
        return takeover.shipped.borrow_mut().push((to, false));
    };
    // If a snapshot is already being sent to this etcd, its result also counts for this one.
    let Ok(_only) = link.shipping.try_lock() else { return };
    let (maker, mut pieces) = mpsc::channel(32);
    let making = start_aside(move || {
        make(shipment, &maker).map_err(|why| maker.blocking_send(Err(io::Error::other(why))))
    });
    if let Err(error) = making {
        takeover.warn(to, &format!("a snapshot was not sent, because no thread starts: {error}"));
        return takeover.shipped.borrow_mut().push((to, false));
    }
    let body = iter(pieces.recv().await).chain(poll_fn(move |context| pieces.poll_recv(context)));
    let call = link.client.call(&takeover, Method::POST, "/raft/snapshot", streamed(body));
    let sent = within(SENDING, call).await.and_then(client::success);
    match &sent {
        Ok(_) => {
            info!("snapshot-index" = index, "remote-peer-id" = %Hex(to.0), took = ?began.elapsed(), "sent database snapshot")
        }
        Err(why) => takeover.warn(to, &format!("a snapshot was not sent: {why}")),
    }
    takeover.shipped.borrow_mut().push((to, sent.is_ok()));
}

/// Produces the body of the snapshot request. Stops early if the receiver of `pieces` is dropped.
fn make(shipment: Shipment, pieces: &mpsc::Sender<io::Result<Bytes>>) -> Result<(), Cause> {
    let ((message, mut making), mut out) = (shipment.begin().map_err(unreadable)?, BytesMut::new());
    Kind::Messages.write(&message, &mut out);
    while !pieces.is_closed() {
        match making.next(&mut Budget::new(4096, 1 << 20)).map_err(unreadable)? {
            Some(checksum) if checksum.is_last => break,
            Some(piece) => {
                out.extend_from_slice(&piece.blob);
                pieces.blocking_send(Ok(out.split().freeze())).map_err(client::broken)?;
            }
            None => {}
        }
    }
    Ok(())
}

/// Receives a snapshot, and installs it. The work goes on if the request's connection ends.
pub(super) async fn receive(
    takeover: &Rc<Takeover>,
    from: MemberId,
    release: Release,
    body: Incoming,
) -> Result<(), Cause> {
    if takeover.receiving.borrow().is_some() {
        sleep(Duration::from_secs(1)).await;
        return Err(FaultKind::Other.because("another snapshot is being imported"));
    }
    let ((sender, answers), takeover) = (mpsc::channel(64), takeover.clone());
    takeover.receiving.replace(Some(sender));
    let (downloading, download_ended) = oneshot::channel();
    let task = spawn_local(async move {
        let (folder, began) = (takeover.scratch_folder(), Instant::now());
        info!("remote-snapshot-sender-id" = %Hex(from.0), "receiving database snapshot");
        let done = match import(&takeover, release, body, downloading).await {
            Ok(imported) => install(&takeover, from, Arc::new(imported), answers).await,
            Err(why) => Err(why),
        };
        match &done {
            Ok(()) => info!(took = ?began.elapsed(), "imported and installed database snapshot"),
            Err(error) => {
                warn!(error = error.text, folder = %takeover.data_dir.path().join(super::SCRATCH).display(),
                    "a snapshot of etcd was not installed, and etcd will send another; if the disk is full, free twice the database's size"
                )
            }
        }
        drop(takeover.apart(|_| fs::remove_dir_all(folder)).await);
        takeover.receiving.take();
        takeover.failed_snapshots.note(done.is_err());
        done
    });
    _ = download_ended.await;
    within(RECEIVING, async { task.await.map_err(|error| FaultKind::Other.because(error))? }).await
}

/// Downloads and imports a snapshot. Drops `downloading` when the body has ended.
async fn import(
    takeover: &Takeover,
    release: Release,
    mut body: Incoming,
    downloading: oneshot::Sender<()>,
) -> Result<Imported, Cause> {
    let mut reader = Reader::new(Kind::Messages, 0, 0);
    let message = loop {
        match reader.pop()? {
            Some(message) => break message,
            None => reader.push(
                &next_piece(&mut body, PATIENCE)
                    .await?
                    .ok_or_else(|| invalid("its message is incomplete"))?,
            ),
        }
    };
    if (message.kind, message.to) != (raftpb::SNAPSHOT, takeover.own().0) {
        return Err(invalid("its message is no snapshot for this member"));
    }
    let folder = takeover.scratch_folder();
    let file = download(takeover, &folder, reader.into_rest().into(), body).await?;
    drop(downloading);
    let owner = EngineIdentity { cluster: takeover.config.boot.cluster, member: takeover.own() };
    let imported = takeover.apart(move |is_wanted| {
        // A crash loses nothing here, because etcd sends the snapshot again.
        let disk = Arc::new(FileDisk::open_with(&folder, FileOptions { no_fsync: true })?);
        let options = EngineOptions { seed: random()?, ..engine_options() };
        let store = Import::new(disk.clone(), owner, options);
        Imported::new(&message, release, &WhileWanted { file, is_wanted }, store?, disk)
    });
    imported.await
}

/// Writes the rest of a body to an unnamed file. `bytes` are the body's beginning.
async fn download(
    takeover: &Takeover,
    folder: &Path,
    mut bytes: Vec<u8>,
    mut body: Incoming,
) -> Result<File, Cause> {
    DirBuilder::new().mode(0o700).create(folder)?;
    let mut file = tempfile::tempfile_in(folder)?;
    loop {
        let piece = next_piece(&mut body, PATIENCE).await?;
        bytes.extend_from_slice(piece.as_deref().unwrap_or_default());
        if piece.is_none() || bytes.len() >= WRITE_BYTES {
            let full = std::mem::take(&mut bytes);
            // Flushes as it goes: gigabytes of dirty memory pages would delay the flushes of every
            // log on this disk.
            let write =
                move || file.write_all(&full).and_then(|()| file.sync_data()).map(|()| file);
            file = takeover.runtime.compute(write).await?;
        }
        if piece.is_none() {
            return Ok(file);
        }
    }
}

/// Passes the files to the member, and waits until its state includes the snapshot.
async fn install(
    takeover: &Takeover,
    from: MemberId,
    imported: Arc<Imported>,
    mut answers: mpsc::Receiver<Transfer>,
) -> Result<(), Cause> {
    let number = random()?;
    let tell =
        |transfer| takeover.tell(Input::Message { from, message: Message::Transfer(transfer) });
    let is_installed = || takeover.state().mark().applied.index >= imported.at().index;
    let (mut heard, mut sent) = (Instant::now(), None);
    tell(imported.offer(number));
    loop {
        match timeout(Duration::from_secs(1), answers.recv()).await {
            Ok(Some(Transfer::Have { file, .. })) if imported.is_complete(file) => break,
            Ok(Some(Transfer::Have { file, offset, .. })) => {
                heard = Instant::now();
                if sent.replace((file, offset)) != Some((file, offset)) {
                    let files = imported.clone();
                    takeover
                        .runtime
                        .compute(move || files.chunk(number, file, offset))
                        .await?
                        .into_iter()
                        .for_each(tell);
                }
            }
            _ if is_installed() => break,
            Err(_) if heard.elapsed() < PATIENCE => {
                sent = None;
                tell(imported.offer(number));
            }
            _ => {
                return Err(
                    FaultKind::Other.because("this member could not copy the imported files")
                );
            }
        }
    }
    // Raft discards a snapshot from a deposed leader, so this wait needs a timeout.
    while !is_installed() && heard.elapsed() < INSTALLING {
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}

/// A database whose reads fail when the member stops, so that the import ends.
struct WhileWanted<'a> {
    file: File,
    is_wanted: &'a dyn Fn() -> bool,
}

impl ReadAt for WhileWanted<'_> {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn fill(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        match (self.is_wanted)() {
            true => self.file.fill(into, offset),
            false => Err(io::Error::other("this member stops")),
        }
    }
}

fn random() -> Result<u64, Cause> {
    identity::random().map_err(|error| FaultKind::System(SystemError::of(&error)).because(error))
}

fn unreadable(error: impl std::fmt::Display) -> Cause {
    FaultKind::Unreadable(None).because(error)
}
