//! Passes HTTP/2 requests that are not gRPC to the [`HttpHandler`], which runs on the driver's thread.
//!
//! Laws: (1) a connection that was admitted early for an HTTP request gets no gRPC answer until the
//! member is ready; (2) a connection to a port without gRPC is closed when it is idle.
//!
//! Worked example: a further edge serves a proxy's connection. It answers the puts itself, and sends
//! `GET /health` through the [`HttpRelay`].

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_net::call::{Code, FromClient, GrpcStatus, Reply};
use holdfast_net::grpc::http_requests::HttpRequest;
use holdfast_net::grpc::{self, GrpcOptions, Services, Streams};
use holdfast_net::http2::HttpMode;
use holdfast_net::runtime::{Runtime, RuntimeTimer};
use holdfast_tls::accept::Session;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::{HttpHandler, Readiness};
use crate::config::STREAM_BYTES_MAX;

/// The idle timeout of a connection to a port without gRPC. Scrapers come once a minute.
const IDLE: Duration = Duration::from_secs(300);

/// The queue from the further edges to the HTTP handler. Each connection limits its own requests.
pub(crate) struct HttpRelay {
    pub sender: UnboundedSender<HttpRequest>,
    receiver: Cell<Option<UnboundedReceiver<HttpRequest>>>,
}

impl Default for HttpRelay {
    fn default() -> HttpRelay {
        let (sender, receiver) = unbounded_channel();
        HttpRelay { sender, receiver: Cell::new(Some(receiver)) }
    }
}

impl HttpRelay {
    /// Passes all requests to `handler` from now on.
    pub(crate) fn start<R: Runtime>(&self, runtime: &R, handler: Rc<dyn HttpHandler<R::Stream>>) {
        let Some(mut requests) = self.receiver.take() else { return };
        let own = runtime.clone();
        runtime.spawn(async move {
            while let Some(request) = requests.recv().await {
                own.spawn(handler.answer(request));
            }
        });
    }
}

/// Refuses calls until the member is ready (law 1).
pub(super) struct WhenReady {
    pub services: Rc<RefCell<dyn Services>>,
    pub streams: Rc<Streams>,
    pub ready: Readiness,
}

impl Services for WhenReady {
    fn handle(&mut self, event: FromClient) {
        match event {
            FromClient::Call(call) if !self.ready.answers() => {
                let message = "this member does not serve clients yet".to_owned();
                let status = GrpcStatus { code: Code::Unavailable, message };
                self.streams.reply(Reply::End { stream: call.stream, status });
            }
            event => self.services.borrow_mut().handle(event),
        }
    }

    fn batch_end(&mut self) {
        self.services.borrow_mut().batch_end();
    }
}

/// Refuses an HTTP request on a port that serves only gRPC.
pub(super) async fn refuse(request: HttpRequest) {
    let kind = (b"content-type".to_vec(), b"text/plain; charset=utf-8".to_vec());
    let Ok(writer) = request.answer.begin(415, vec![kind]).await else { return };
    if writer.write(Bytes::from_static(b"this port serves only gRPC\n")).await.is_ok() {
        writer.end().await;
    }
}

struct NoServices;

impl Services for NoServices {
    fn handle(&mut self, _: FromClient) {}

    fn batch_end(&mut self) {}
}

/// Serves HTTP/2 on a port without gRPC, until the connection ends.
pub async fn serve_only_http<R: Runtime>(
    runtime: &R,
    session: Session,
    io: R::Stream,
    handler: Rc<dyn HttpHandler<R::Stream>>,
) {
    let mut options = GrpcOptions::new(Rc::new(RuntimeTimer(runtime.clone())));
    options.certified_user.clone_from(&session.user);
    options.remote = runtime.remote(&io);
    // The numbers of requests that have begun, and that have ended.
    let counts = Rc::new([Cell::new(0_u64), Cell::new(0)]);
    let (own, counted) = (runtime.clone(), counts.clone());
    options.serve_http(HttpMode::Only, move |request| {
        let (answer, counts) = (handler.answer(request), counted.clone());
        counts[0].update(|begun| begun + 1);
        own.spawn(async move {
            answer.await;
            counts[1].update(|ended| ended + 1);
        });
    });
    let streams = Rc::new(Streams::new(0, STREAM_BYTES_MAX));
    let services = Rc::new(RefCell::new(NoServices));
    let served = grpc::serve(session.on(io), Bytes::new(), services, streams.clone(), options);
    let close_if_idle = async {
        loop {
            let ended = counts[1].get();
            runtime.sleep(IDLE).await;
            if counts[0].get() == ended {
                streams.drain();
            }
        }
    };
    tokio::select! {
        biased;
        // Errors concern only this client.
        _ = served => {}
        () = close_if_idle => {}
    }
}
