//! Passes HTTP/1 requests that arrive at a peer URL to the HTTP handler.
//!
//! Laws: (1) with TLS, a request arrives only after the same handshake and checks as a member's
//! greeting; (2) its connection counts among those whose other end has not identified itself, and
//! ends within [`SILENCE`].
//!
//! Worked example: a script sends `GET /members`. No member's greeting begins with a letter, so the
//! request is answered, and the connection is closed.

use std::cell::Cell;
use std::pin::Pin;

use holdfast_net::runtime::Runtime;
use holdfast_net::sniff::{PREFACE, Sniffed, sniff};
use tokio::io::{AsyncRead, AsyncWrite};

use super::strangers::Stranger;
use super::{ONE_TOO_MANY, Peers, SILENCE};

pub trait Duplex: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Duplex for T {}

/// Serves HTTP/1 at the peer URLs.
pub trait PeerHttpHandler {
    /// Answers one request. `first` has the bytes that were already read. Returns a warning for the
    /// log if the request does not belong here. Calls `identified` if the other end is an etcd of
    /// this cluster, which lifts the limits for unidentified connections (law 2).
    fn serve<'a>(
        &'a self,
        io: &'a mut dyn Duplex,
        first: &'a [u8],
        identified: &'a dyn Fn(),
    ) -> Pin<Box<dyn Future<Output = Option<String>> + 'a>>;
}

impl Peers {
    /// Sets the HTTP handler. Without one, each HTTP request is refused.
    pub fn set_http(&self, http_requests: Box<dyn PeerHttpHandler>) {
        // Called once. A second call would have no effect.
        let _ = self.http_requests.set(http_requests);
    }

    /// Whether the first bytes of a connection begin an HTTP request. The method's name may still
    /// be incomplete.
    pub(super) fn is_http(&self, first: &[u8]) -> bool {
        let is_http = match sniff(first) {
            Sniffed::Http1 => true,
            Sniffed::More => first[0].is_ascii_uppercase() && !first.starts_with(&PREFACE[..2]),
            Sniffed::Http2 | Sniffed::Tls | Sniffed::Garbage => false,
        };
        is_http && self.http_requests.get().is_some()
    }

    pub(super) async fn serve_http<R: Runtime>(
        &self,
        runtime: &R,
        io: &mut dyn Duplex,
        first: &[u8],
        stranger: &Stranger<'_>,
    ) {
        let Some(http_requests) = self.http_requests.get() else { return };
        let is_member = Cell::new(false);
        let identified = || {
            is_member.set(true);
            stranger.leave();
        };
        let late = async {
            runtime.sleep(SILENCE).await;
            !is_member.get()
        };
        let warning = tokio::select! {
            biased;
            warning = http_requests.serve(io, first, &identified) => warning,
            true = late => None,
            () = stranger.displaced() => Some(ONE_TOO_MANY.to_owned()),
        };
        if let Some(warning) = warning {
            self.complain_limited(runtime, None, &warning);
        }
    }
}
