//! Timeouts that count only the time in which a connection transfers no byte.
//!
//! Law: time counts only while somebody waits. A reader that pauses for an hour causes no timeout.
//!
//! Worked example: with a limit of 30 seconds, 16 MiB go through an uplink of 10 kB a second in
//! half an hour. A server that stops sending in the middle of an object causes an error after 30
//! seconds.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use holdfast_http::client::Io;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::io::{InspectReader, InspectWriter};

#[derive(Clone)]
pub(super) struct Meter {
    limit: Duration,
    read: Arc<AtomicU64>,
    written: Arc<AtomicU64>,
}

impl Meter {
    pub(super) fn new(limit: Duration) -> Meter {
        Meter { limit, read: Arc::default(), written: Arc::default() }
    }

    pub(super) fn on(&self, stream: TcpStream) -> impl Io + use<> {
        let count = |sum: Arc<AtomicU64>| {
            move |bytes: &[u8]| _ = sum.fetch_add(bytes.len() as u64, Relaxed)
        };
        let reader = InspectReader::new(stream, count(self.read.clone()));
        InspectWriter::new(reader, count(self.written.clone()))
    }

    /// Waits for `work`. Times out if the connection stops transferring bytes.
    pub(crate) async fn while_moving<T>(&self, work: impl Future<Output = T>) -> io::Result<T> {
        self.wait(work, 0).await
    }

    /// Waits for the answer to a request. Bytes that have left this machine may still be buffered
    /// in a proxy or in the server's kernel, where their progress is not visible. So the timeout is
    /// extended by its own length for each MiB sent, up to [`BUFFERED_MIB_MAX`].
    pub(crate) async fn while_sending<T>(&self, work: impl Future<Output = T>) -> io::Result<T> {
        self.wait(work, BUFFERED_MIB_MAX << 20).await
    }

    async fn wait<T>(&self, work: impl Future<Output = T>, buffered_max: u64) -> io::Result<T> {
        let moved = || (self.read.load(Relaxed), self.written.load(Relaxed));
        let (mut work, mut idle) = (pin!(work), 0);
        loop {
            let before = moved();
            if let Ok(done) = timeout(self.limit / CHECKS, &mut work).await {
                return Ok(done);
            }
            idle = if moved() == before { idle + 1 } else { 0 };
            let further = (before.1.min(buffered_max) * u64::from(CHECKS)) >> 20;
            if u64::from(idle) >= u64::from(CHECKS) + further {
                let why = format!("no byte has moved for {:?}", self.limit / CHECKS * idle);
                return Err(io::Error::new(io::ErrorKind::TimedOut, why));
            }
        }
    }
}

/// How often progress is checked within the limit.
const CHECKS: u32 = 10;

/// About the largest buffer that Linux gives a socket by default.
const BUFFERED_MIB_MAX: u64 = 4;
