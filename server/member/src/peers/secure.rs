//! Peer connections over TLS.
//!
//! The members' protocol is the same with and without TLS. Laws: (1) a URL's scheme alone decides,
//! on both sides; (2) during its handshake, an accepted connection counts among those whose other
//! end has not identified itself; (3) after a peer has closed a TLS connection before its greeting, the
//! next one leaves from the address that this member advertises. The peer checks the certificate against
//! the source address, and a machine with several addresses may choose one that the certificate lacks.
//!
//! Worked example: m2's peer URL is `https://10.0.0.2:2380`. m1 dials 10.0.0.2:2380, demands a
//! certificate for 10.0.0.2 and shows its own. Then both exchange the same greetings as without
//! TLS.

use std::fmt;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use holdfast_core::id::MemberId;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::address::{address_of, is_secure};
use holdfast_net::runtime::socket::host_of;
use holdfast_net::tls::MaybeTls;
use holdfast_tls::Credentials;
use holdfast_tls::accept::accept;
use holdfast_tls::dial::dial;

use super::{ONE_TOO_MANY, Peers, within};

impl Peers {
    /// Sets the certificates and keys for URLs with `https`.
    pub fn secure(&self, credentials: Arc<Credentials>) {
        // Called once. A second call would have no effect.
        let _ = self.credentials.set(credentials);
    }

    /// Like [`Peers::listen_to`], after a TLS handshake.
    pub(crate) async fn listen_securely<R: Runtime>(
        self: &std::rc::Rc<Peers>,
        runtime: &R,
        mut stream: R::Stream,
    ) {
        let Some(credentials) = self.credentials.get() else { return };
        let stranger = self.strangers.enter();
        let session = tokio::select! {
            biased;
            session = accept(runtime, credentials, &mut stream, &[]) => session,
            () = stranger.displaced() => return self.complain_limited(runtime, None, ONE_TOO_MANY),
        };
        drop(stranger);
        if let Some(session) = session {
            let has_certificate = session.connection.peer_certificates().is_some();
            let security = if has_certificate { Security::Certified } else { Security::Encrypted };
            self.serve(runtime, session.on(stream), security).await;
        }
    }

    /// Connects to a peer's address for another protocol. Warns if TLS fails.
    pub async fn connect<R: Runtime>(
        &self,
        runtime: &R,
        peer: MemberId,
        place: &str,
    ) -> Option<MaybeTls<R::Stream>> {
        self.reach(runtime, peer, place, None).await.ok()
    }

    /// This member's advertised address, as the source address of a connection to `place` (law 3).
    pub(super) fn own_address(&self, place: &str) -> Option<IpAddr> {
        let local = self.local.borrow();
        let addresses = local.urls.iter().map(|url| address_of(url).parse::<SocketAddr>());
        addresses.flatten().map(|own| own.ip()).find(|_| is_secure(place))
    }

    /// Connects to an address, with TLS if it is `https`. Warns if TLS fails.
    ///
    /// # Errors
    /// There is no connection.
    pub(super) async fn reach<R: Runtime>(
        &self,
        runtime: &R,
        peer: MemberId,
        place: &str,
        source: Option<IpAddr>,
    ) -> Result<MaybeTls<R::Stream>, Unreached> {
        let address = address_of(place);
        let connected = match source {
            Some(source) => within(runtime, runtime.connect_from(source, address)).await,
            None => within(runtime, runtime.connect(address)).await,
        };
        let stream = match connected {
            Some(Ok(stream)) => stream,
            Some(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                return Err(Unreached::Refused);
            }
            Some(Err(error)) => return Err(Unreached::Otherwise(error.to_string())),
            None => return Err(Unreached::Otherwise("no answer".into())),
        };
        if !is_secure(place) {
            return Ok(MaybeTls::Plain(stream));
        }
        let Some(credentials) = self.credentials.get() else {
            self.complain(peer, NO_CREDENTIALS);
            return Err(Unreached::Otherwise("no TLS".into()));
        };
        match within(runtime, dial(runtime, credentials, stream, host_of(address))).await {
            Some(Ok(stream)) => Ok(MaybeTls::Tls(stream)),
            Some(Err(why)) => {
                self.complain(peer, &format!("no TLS with {address}: {why}"));
                Err(Unreached::Otherwise(why))
            }
            None => Err(Unreached::Otherwise("no answer to the TLS handshake".into())),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Security {
    Plain,
    Encrypted,
    /// Encrypted, and the other end has shown a peer certificate.
    Certified,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Unreached {
    Refused,
    /// The address does not answer, or TLS has failed.
    Otherwise(String),
}

impl fmt::Display for Unreached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unreached::Refused => f.write_str("connection refused"),
            Unreached::Otherwise(why) => f.write_str(why),
        }
    }
}

const NO_CREDENTIALS: &str = "its peer URL says https, and this member has no TLS for its peers: start it with \
                              --peer-trusted-ca-file, --peer-cert-file and --peer-key-file";
