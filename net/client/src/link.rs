//! A connection to one endpoint, and calls over it whose messages are bytes.
//!
//! `client.rs` chooses the endpoint, and decides what happens after a failed call. Laws: 1. a
//! connection counts as open only once the server has sent something over it, so a server that
//! accepts it and stays silent is not connected; 2. a broken connection stays broken; 3. a `Fault`
//! says whether the request can have reached the server.
//!
//! Worked example: the server is killed while it answers. The call ends with the code Unavailable
//! and `error reading from server: ..`. From then on, `is_open` is false.

use std::error::Error;
use std::fmt::{self, Display, Formatter};
use std::future::{pending, ready};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready as poll_ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use holdfast_net::proto::stub::Raw;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tonic::client::Grpc;
use tonic::codegen::tokio_stream::Stream;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};

/// An HTTP/2 connection on which the server has already sent its first bytes.
#[derive(Clone, Debug)]
pub struct Link {
    grpc: Grpc<Channel>,
    phase: watch::Receiver<Phase>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing was received yet.
    Silent,
    /// The server has sent something.
    Open,
    /// Nothing more can be received.
    Broken,
}

#[derive(Debug)]
pub struct Fault {
    pub status: Status,
    /// Whether the request has certainly not reached the server.
    pub is_unsent: bool,
}

impl Link {
    /// Starts HTTP/2 on a stream, and waits until the server has sent something. Answers have at
    /// most `receive_max` bytes.
    pub async fn open(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        endpoint: &Endpoint,
        receive_max: usize,
    ) -> io::Result<Link> {
        Link::open_probing(stream, endpoint, receive_max, None).await
    }

    /// Like [`Link::open`], but sends a health check if the server is silent for `probe_after`. A
    /// fenced or withdrawn member, which serves no clients, sends nothing until it gets a call.
    pub(crate) async fn open_probing(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        endpoint: &Endpoint,
        receive_max: usize,
        probe_after: Option<Duration>,
    ) -> io::Result<Link> {
        let (said, mut phase) = watch::channel(Phase::Silent);
        let failure = Arc::new(OnceLock::new());
        let mut stream = Some(MonitoredStream { stream, said, failure: failure.clone() });
        // When the connection breaks, tonic asks for another stream and gets an error.
        let once = move |_: http::Uri| ready(stream.take().map(TokioIo::new).ok_or(Unsent));
        let channel = endpoint.connect_with_connector(tower::service_fn(once));
        let channel = channel.await.map_err(io::Error::other)?;
        // Sets no limit on requests, because the callers have already checked their size.
        let grpc = Grpc::new(channel).max_encoding_message_size(usize::MAX);
        let link = Link { grpc: grpc.max_decoding_message_size(receive_max), phase: phase.clone() };
        let probe = async {
            if let Some(pause) = probe_after {
                tokio::time::sleep(pause).await;
                drop(link.ask(HEALTH_CHECK, MetadataMap::new(), Bytes::new()).await);
            }
            pending().await
        };
        let heard = async { drop(phase.wait_for(|phase| *phase != Phase::Silent).await) };
        tokio::select! {
            biased;
            () = heard => {}
            () = probe => {}
        }
        if !link.is_open() {
            return Err(match failure.get() {
                Some(why) => io::Error::new(io::ErrorKind::InvalidData, why.as_str()),
                None => io::ErrorKind::UnexpectedEof.into(),
            });
        }
        Ok(link)
    }

    pub fn is_open(&self) -> bool {
        *self.phase.borrow() == Phase::Open
    }

    pub async fn broken(&self) {
        // An error means that the connection is gone, which also ends the wait.
        drop(self.phase.clone().wait_for(|phase| *phase == Phase::Broken).await);
    }

    pub fn is(&self, other: &Link) -> bool {
        self.phase.same_channel(&other.phase)
    }

    /// Makes a call with one request and one answer. The future is boxed, so that only this crate
    /// compiles tonic's code for calls.
    pub fn ask(
        &self,
        path: &'static str,
        metadata: MetadataMap,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, Fault>> {
        Box::pin(async move {
            let mut grpc = self.ready().await?;
            let request = Request::from_parts(metadata, Default::default(), request);
            let result = grpc.unary(request, PathAndQuery::from_static(path), Raw).await;
            result.map(tonic::Response::into_inner).map_err(Fault::of)
        })
    }

    /// Makes a call with many requests and many answers.
    pub async fn converse(
        &self,
        path: &'static str,
        metadata: MetadataMap,
        requests: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Streaming<Bytes>, Fault> {
        self.streaming(path, metadata, Box::pin(requests)).await
    }

    fn streaming(
        &self,
        path: &'static str,
        metadata: MetadataMap,
        requests: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'_, Result<Streaming<Bytes>, Fault>> {
        Box::pin(async move {
            let mut grpc = self.ready().await?;
            let request = Request::from_parts(metadata, Default::default(), requests);
            let result = grpc.streaming(request, PathAndQuery::from_static(path), Raw).await;
            result.map(tonic::Response::into_inner).map_err(Fault::of)
        })
    }

    async fn ready(&self) -> Result<Grpc<Channel>, Fault> {
        let mut grpc = self.grpc.clone();
        grpc.ready().await.map_err(|cause| Fault::of(Status::from_error(cause.into())))?;
        Ok(grpc)
    }
}

impl Fault {
    /// Distinguishes the server's errors from connection errors, and words the latter as etcd's
    /// client does.
    pub fn of(status: Status) -> Fault {
        let causes = || std::iter::successors(status.source(), |cause| (**cause).source());
        if causes().any(|cause| cause.is::<Unsent>()) {
            return Fault { status: Status::unavailable("connection lost"), is_unsent: true };
        }
        let is_unsent = causes().filter_map(|cause| cause.downcast_ref()).any(is_refusal);
        let status = match (causes().last(), status.message()) {
            (Some(cause), _) => Status::unavailable(format!("error reading from server: {cause}")),
            (None, text) if text.contains(CUT_SHORT) => {
                Status::unavailable("error reading from server: EOF")
            }
            (None, text) => match text.strip_prefix(TOO_LARGE).and_then(sizes) {
                Some((found, limit)) => Status::new(
                    Code::ResourceExhausted,
                    format!("grpc: received message larger than max ({found} vs. {limit})"),
                ),
                None => status,
            },
        };
        Fault { status, is_unsent }
    }
}

/// Whether the server has said that it did not process the request (RFC 9113, section 8.7). h2 passes
/// the reason of a GOAWAY only to the streams after the last one that the server has accepted.
fn is_refusal(error: &h2::Error) -> bool {
    error.is_remote() && error.reason() == Some(h2::Reason::REFUSED_STREAM)
}

const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
/// The start of tonic's message about an answer over the limit.
const TOO_LARGE: &str = "Error, decoded message length too large: found ";
/// tonic's message if the end of the server's answer is missing.
const CUT_SHORT: &str = "missing grpc-status trailer";

/// The two numbers in `20047 bytes, the limit is: 1000 bytes`.
fn sizes(text: &str) -> Option<(&str, &str)> {
    let (found, rest) = text.split_once(" bytes, the limit is: ")?;
    Some((found, rest.strip_suffix(" bytes")?))
}

/// The connection had broken before the call.
#[derive(Debug)]
struct Unsent;

impl Display for Unsent {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str("the connection was lost before the request was sent")
    }
}

impl Error for Unsent {}

/// A stream that records whether the server has sent something.
struct MonitoredStream<T> {
    stream: T,
    said: watch::Sender<Phase>,
    /// The TLS error that has ended the stream. With TLS 1.3, a client learns only at its first
    /// read that the server refuses its certificate.
    failure: Arc<OnceLock<String>>,
}

impl<T> MonitoredStream<T> {
    fn note(&self, now: Phase) {
        self.said.send_if_modified(|phase| std::mem::replace(phase, now) != now);
    }
}

impl<T> Drop for MonitoredStream<T> {
    fn drop(&mut self) {
        self.note(Phase::Broken);
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for MonitoredStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let result = poll_ready!(Pin::new(&mut self.stream).poll_read(context, into));
        if let Err(error) = &result
            && error.kind() == io::ErrorKind::InvalidData
        {
            self.failure.get_or_init(|| error.to_string());
        }
        let is_end = result.is_err() || (into.filled().len() == before && into.remaining() > 0);
        self.note(if is_end { Phase::Broken } else { Phase::Open });
        Poll::Ready(result)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for MonitoredStream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use h2::Reason;

    use super::*;

    /// The fault of a call that the server accepts, and then ends by a reset or by a GOAWAY.
    async fn ended(reason: Reason, is_reset: bool) -> Fault {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let mut server = h2::server::handshake(far).await.expect("the client speaks HTTP/2");
            while let Some(Ok((_request, mut answer))) = server.accept().await {
                if is_reset { answer.send_reset(reason) } else { server.abrupt_shutdown(reason) }
            }
        });
        let link = Link::open(near, &Endpoint::from_static("http://a"), 100).await;
        let link = link.expect("the server sends its settings");
        link.ask(HEALTH_CHECK, MetadataMap::new(), Bytes::new()).await.expect_err("it is ended")
    }

    #[tokio::test]
    async fn only_a_stream_that_the_server_has_refused_counts_as_unsent() {
        assert!(ended(Reason::REFUSED_STREAM, true).await.is_unsent);
        assert!(!ended(Reason::INTERNAL_ERROR, true).await.is_unsent);
        assert!(!ended(Reason::REFUSED_STREAM, false).await.is_unsent);
        let same_words = io::Error::other(Reason::REFUSED_STREAM.to_string());
        assert!(!Fault::of(Status::from_error(same_words.into())).is_unsent);
    }
}
