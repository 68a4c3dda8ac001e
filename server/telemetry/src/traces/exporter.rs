//! Sends spans to the collector, on a thread of its own. A message has many spans. It is sent when
//! it is full, or [`PAUSE`] after its first span.
//!
//! Leaves out which calls have spans ([`holdfast_member::telemetry::spans::Spans`]).
//! Law: the number of waiting spans is bounded.
//! Further ones are counted and dropped.
//!
//! Worked example: the collector is not reachable for a minute. The log says so once. When the
//! collector is back, another line gives the number of spans that it has missed.

use std::io;
use std::time::Duration;

use holdfast_member::telemetry::spans::{Sink, Span};
use holdfast_net::proto::stub::Stub;
use holdfast_net::runtime::dial;
use holdfast_net::runtime::thread::OwnedThread;
use holdfast_net::runtime::tokio_runtime::prepared;
use holdfast_settings::config::TracingFlags;
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc::Receiver;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::Request;
use tonic::transport::Endpoint;
use tower::service_fn;
use tracing::{info, warn};

use super::otlp::{EXPORT, ExportRequest, ExportResponse, Source};

const BATCH_MAX: usize = 512;

/// How long a span waits for more spans to fill its batch.
const PAUSE: Duration = Duration::from_secs(1);

/// The longest wait for the collector's answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// How long a process that stops waits until its last spans are sent.
const LAST: Duration = Duration::from_secs(1);

/// How long the exiting thread waits for a pending DNS lookup, which may never finish.
const LOOKUP: Duration = Duration::from_millis(100);

/// Dropping it sends the remaining spans if the collector takes them soon, and ends the thread.
pub struct Exporter {
    /// Takes the spans of the edges.
    pub sink: Sink,
    /// Dropping it tells the thread to end.
    _stop: oneshot::Sender<()>,
    _thread: OwnedThread,
}

impl Exporter {
    /// Starts the thread. The collector need not be running yet.
    pub fn start(flags: &TracingFlags) -> io::Result<Exporter> {
        let (sink, spans) = Sink::new(flags.rate);
        let (stop, stopped) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let endpoint = Endpoint::from_shared(format!("http://{}", flags.address));
        let endpoint = endpoint.map_err(io::Error::other)?;
        let sender = SpanSender {
            spans,
            batch: Vec::new(),
            source: Source::new(&flags.service_name, &flags.instance_id),
            sink: sink.clone(),
            address: flags.address.clone(),
            missed: None,
        };
        let run = move || {
            runtime.block_on(sender.run(&endpoint, stopped));
            runtime.shutdown_timeout(LOOKUP);
        };
        Ok(Exporter { sink, _stop: stop, _thread: OwnedThread::spawn("holdfast-spans", run)? })
    }
}

struct SpanSender {
    spans: Receiver<Span>,
    batch: Vec<Span>,
    source: Source,
    sink: Sink,
    address: String,
    /// Number of spans that the collector has missed since it stopped answering. `None` while it
    /// answers.
    missed: Option<u64>,
}

impl SpanSender {
    async fn run(mut self, endpoint: &Endpoint, stopped: oneshot::Receiver<()>) {
        let connect = |uri: Uri| async move {
            let address = format!("{}:{}", uri.host().unwrap_or(""), uri.port_u16().unwrap_or(80));
            prepared(dial::tcp(&address, None).await?).map(TokioIo::new)
        };
        let stub = Stub::new(endpoint.connect_with_connector_lazy(service_fn(connect)));
        let work = async {
            while self.gather().await {
                self.export(&stub).await;
            }
        };
        tokio::select! {
            biased;
            _ = stopped => {}
            () = work => return,
        }
        let last = async {
            while !self.batch.is_empty() || !self.spans.is_empty() {
                let room = BATCH_MAX.saturating_sub(self.batch.len());
                if room > 0 && !self.spans.is_empty() {
                    self.spans.recv_many(&mut self.batch, room).await;
                }
                self.export(&stub).await;
            }
        };
        // Spans that are not sent in time are lost.
        drop(timeout(LAST, last).await);
    }

    /// Waits until there are spans to send. Returns false if there will be no more.
    async fn gather(&mut self) -> bool {
        if self.spans.recv_many(&mut self.batch, BATCH_MAX).await == 0 {
            return false;
        }
        let pause = sleep(PAUSE);
        tokio::pin!(pause);
        while self.batch.len() < BATCH_MAX {
            let room = BATCH_MAX - self.batch.len();
            tokio::select! {
                biased;
                () = &mut pause => break,
                count = self.spans.recv_many(&mut self.batch, room) => if count == 0 { break },
            }
        }
        true
    }

    async fn export(&mut self, stub: &Stub) {
        let request = Request::new(ExportRequest::of(&self.source, &self.batch));
        let sent = timeout(PATIENCE, stub.unary::<_, ExportResponse>(EXPORT, request)).await;
        let count = self.batch.len() as u64;
        self.batch.clear();
        let why = match sent {
            Ok(Ok(_)) => None,
            Ok(Err(status)) => Some(status.message().to_owned()),
            Err(_) => Some(format!("no answer within {PATIENCE:?}")),
        };
        let lost = self.sink.take_lost();
        match (why, self.missed) {
            (Some(error), None) => {
                self.missed = Some(lost + count);
                let address = &self.address;
                warn!(address, error, "the collector of traces takes no spans; they are left out");
            }
            (Some(_), Some(missed)) => self.missed = Some(missed + lost + count),
            (None, Some(missed)) => {
                self.missed = None;
                info!(address = self.address, missed, "the collector of traces takes spans again");
            }
            (None, None) if lost > 0 => {
                warn!(lost, "the collector of traces is too slow; some spans were left out");
            }
            (None, None) => {}
        }
    }
}
