//! The connections of a process that has no identity yet: it asks its peers, and listens for them.
//!
//! Law: no task is started. So all connections and listeners are closed when their future is dropped,
//! and the member can then listen at the same addresses.
//!
//! Worked example: a peer's name has two addresses, and nobody answers at the first. The dial
//! connects to the second after 250 ms.

use std::io;
use std::net::ToSocketAddrs;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{pending, select_all, unfold};
use holdfast_core::store::Fault;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::address::{address_of, is_secure};
use holdfast_net::runtime::dial::race;
use holdfast_net::runtime::socket::{file_of, host_of};
use holdfast_net::tls::MaybeTls;
use holdfast_settings::config::MemberUrl;
use holdfast_tls::MemberTls;
use tokio::io::{AsyncRead, AsyncReadExt};

const ACCEPTED_MAX: usize = 64;

/// The pause after the system has failed to accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct PeerNetwork<'a, R> {
    pub runtime: &'a R,
    pub tls: &'a MemberTls,
}

pub(super) struct PeerListener<R: Runtime> {
    pub listener: R::Listener,
    pub has_tls: bool,
}

#[derive(Debug)]
pub(super) enum Unreached {
    /// There is no connection.
    Network(String),
    /// There is a connection, but no TLS session.
    Tls(String),
}

impl<R: Runtime> PeerNetwork<'_, R> {
    /// The result of `work`, or `None` if it takes longer than `patience`.
    pub(super) async fn within<T>(
        &self,
        patience: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.runtime.sleep(patience) => None,
        }
    }

    /// Connects to a peer URL. Each address of its host and the TLS handshake may take `patience`.
    pub(super) async fn dial(
        &self,
        url: &str,
        patience: Duration,
    ) -> Result<MaybeTls<R::Stream>, Unreached> {
        let address = address_of(url);
        let stream = self.connect(address, patience).await;
        let stream = stream.map_err(|error| Unreached::Network(error.to_string()))?;
        if !is_secure(url) {
            return Ok(MaybeTls::Plain(stream));
        }
        let credentials = self.tls.peers.as_ref();
        let credentials =
            credentials.ok_or(Unreached::Network("this member has no TLS for peers".into()))?;
        let handshake =
            holdfast_tls::dial::dial(self.runtime, credentials, stream, host_of(address));
        let session = self.within(patience, handshake).await;
        session
            .unwrap_or_else(|| Err("no answer".into()))
            .map(MaybeTls::Tls)
            .map_err(Unreached::Tls)
    }

    async fn connect(&self, address: &str, patience: Duration) -> io::Result<R::Stream> {
        let attempt = |place: String| async move {
            let connected = self.within(patience, self.runtime.connect(&place)).await;
            connected.unwrap_or_else(|| Err(io::Error::other("no answer")))
        };
        let name = address.to_owned();
        if file_of(address).is_some() {
            return attempt(name).await;
        }
        // A slow name server must not use up the time of the attempts.
        let places = self.runtime.compute(move || name.to_socket_addrs()).await?.collect();
        race(places, |place| attempt(place.to_string()), |pause| self.runtime.sleep(pause)).await
    }

    pub(super) async fn listen(&self, url: &MemberUrl) -> Result<PeerListener<R>, Fault> {
        let place = format!("{} of --listen-peer-urls", url.address());
        let refused = |error| Fault::system("cannot listen", place, error);
        let listener = self.runtime.listen(url.address()).await.map_err(refused)?;
        Ok(PeerListener { listener, has_tls: url.is_secure() })
    }

    /// Accepts connections until `closing` is ready, and passes each to `serve` for at most `patience`.
    /// Returns when the last one has ended.
    pub(super) async fn serve(
        &self,
        listeners: Vec<PeerListener<R>>,
        closing: impl Future<Output = ()>,
        patience: Duration,
        serve: impl AsyncFn(MaybeTls<R::Stream>),
    ) {
        let accepted = listeners.into_iter().map(|listener| {
            Box::pin(unfold(listener, |mut own| async {
                loop {
                    match self.runtime.accept(&mut own.listener).await {
                        Ok(stream) => return Some(((stream, own.has_tls), own)),
                        Err(_) => self.runtime.sleep(ACCEPT_PAUSE).await,
                    }
                }
            }))
        });
        let serve = &serve;
        let serve = |(stream, has_tls)| async move {
            let served = async {
                if let Some(stream) = self.secured(stream, has_tls).await {
                    serve(stream).await;
                }
            };
            self.within(patience, served).await;
        };
        let accepted = select_all(accepted).chain(pending()).take_until(closing);
        accepted.for_each_concurrent(ACCEPTED_MAX, serve).await;
    }

    async fn secured(&self, mut stream: R::Stream, has_tls: bool) -> Option<MaybeTls<R::Stream>> {
        if !has_tls {
            return Some(MaybeTls::Plain(stream));
        }
        let credentials = self.tls.peers.as_ref()?;
        let session = holdfast_tls::accept::accept(self.runtime, credentials, &mut stream, &[]);
        Some(MaybeTls::Tls(session.await?.on(stream)))
    }
}

/// Passes received bytes to `decode` until it has a result.
pub(super) async fn receive<T, E: ToString>(
    stream: &mut (impl AsyncRead + Unpin),
    mut decode: impl FnMut(&[u8]) -> Result<Option<T>, E>,
) -> Result<T, String> {
    let mut buffer = [0; 4096];
    loop {
        let read = stream.read(&mut buffer).await.map_err(|error| error.to_string())?;
        if read == 0 {
            return Err("it closes the connection".to_owned());
        }
        if let Some(decoded) = decode(&buffer[..read]).map_err(|error| error.to_string())? {
            return Ok(decoded);
        }
    }
}
