//! TLS connections to endpoints, as etcdctl makes them.
//!
//! Laws, which are etcdctl's: 1. an endpoint with `https://` uses TLS, and one with `http://` does
//! not, whatever the flags say; 2. an endpoint without a scheme uses TLS if `--cacert`, `--cert` or
//! `--key` is given, or `--insecure-transport=false`; 3. without `--cacert`, the system's
//! certificates are trusted; 4. each handshake uses the certificates that the files hold at that
//! time; 5. `HTTPS_PROXY` and `NO_PROXY` decide whether a connection goes through an HTTP proxy.
//!
//! Worked example: with `--cacert ca.crt --endpoints 10.0.0.1:2379`, the server needs a certificate
//! for 10.0.0.1 that `ca.crt` has signed.

pub(crate) mod unreached;

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_net::runtime::dial;
use holdfast_net::runtime::socket::Socket;
use holdfast_net::runtime::tokio_runtime::prepared;
use holdfast_net::tls::{MaybeTls, TlsStream};
use holdfast_tls::KeyFiles;
use holdfast_tls::dial::name_of;
use holdfast_tls::files::Identity;
use holdfast_tls::names::Names;
use holdfast_tls::suites::Protocol;
use holdfast_tls::verify::{Trust, Trusted, TrustedFile, certified, client};
use rustix::net::sockopt;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ClientConnection, Connection, SignatureScheme};
use tokio::net::{TcpStream, UnixStream};
use tonic::transport::{self, Endpoint};
use tracing::warn;

use crate::exit::Exit;
use crate::http_proxy::Proxy;
use crate::proxy_variables::proxy_for;
use crate::target::Target;

/// The TLS settings of a client, named after etcdctl's flags. An empty path means that the flag is
/// not given.
#[derive(Clone, Debug)]
pub struct ClientTls {
    /// The file with the trusted authorities.
    pub cacert: String,
    pub cert: String,
    pub key: String,
    /// Whether an endpoint without a scheme is called without TLS. Any TLS file overrides this.
    pub insecure_transport: bool,
    /// Whether the server's certificate is accepted without verification.
    pub skip_verify: bool,
    /// Tells the user why a handshake has failed.
    pub report: fn(&str),
}

impl Default for ClientTls {
    /// The defaults of etcdctl's flags. Nobody is told of a failure.
    fn default() -> ClientTls {
        let [cacert, cert, key] = Default::default();
        ClientTls {
            cacert,
            cert,
            key,
            insecure_transport: true,
            skip_verify: false,
            report: |_| {},
        }
    }
}

pub trait TlsFlags {
    /// The settings from the flags whose names begin with `prefix`.
    fn tls(&self, prefix: &str) -> ClientTls;
}

/// Decides which endpoints use TLS, and with which certificates.
#[derive(Clone, Debug)]
pub struct Secure {
    /// The prefix of the flags' names: `dest-` for the destination of a mirror.
    side: &'static str,
    tls: ClientTls,
    /// The name that the server's certificate must have, if it is not that of the endpoint.
    domain: Option<String>,
    /// Whether an endpoint without a scheme uses TLS (law 2).
    preferred: bool,
    /// Whether no endpoint is reached through an HTTP proxy.
    is_direct: bool,
    /// The failures that were already reported to the user.
    explained: Arc<Mutex<BTreeSet<String>>>,
}

#[derive(Clone, Debug)]
pub struct Route {
    /// `host:port`, or the path of a unix socket.
    pub address: String,
    is_unix: bool,
    /// The TLS configuration; `None` without TLS.
    pub tls: Option<Arc<ClientConfig>>,
    /// The name that the server's certificate must have, if it is not the host in the address.
    domain: Option<String>,
    proxy: Option<Proxy>,
}

impl Secure {
    /// Files are read only when an endpoint needs them.
    pub fn new(tls: ClientTls) -> Secure {
        let given = [&tls.cacert, &tls.cert, &tls.key].iter().any(|text| !text.is_empty());
        let preferred = given || !tls.insecure_transport;
        Secure {
            side: "",
            tls,
            domain: None,
            preferred,
            is_direct: false,
            explained: Arc::default(),
        }
    }

    /// Reads the flags whose names begin with `side`.
    pub fn of(flags: &impl TlsFlags, side: &'static str) -> Secure {
        Secure { side, ..Secure::new(flags.tls(side)) }
    }

    /// Requires every server to have a certificate for `domain`.
    pub fn for_domain(self, domain: &str) -> Secure {
        Secure { domain: Some(domain.to_owned()), preferred: true, ..self }
    }

    /// Adapts the settings to a client's endpoints. If the first endpoint needs no HTTP proxy, no
    /// endpoint gets one, not even those learnt later. etcd's client does the same.
    pub fn for_endpoints(self, endpoints: &[String]) -> Secure {
        let first = endpoints.first().and_then(|endpoint| Target::of(endpoint).ok());
        let is_direct = first
            .is_some_and(|first| !first.is_unix && matches!(self.proxy(&first.address), Ok(None)));
        Secure { is_direct, ..self }
    }

    /// How to connect to an endpoint for an HTTP/1 request.
    pub fn page(&self, endpoint: &str) -> Result<Route, Exit> {
        let mut target = self.route(endpoint)?;
        if let Some(config) = &mut target.tls {
            Arc::make_mut(config).alpn_protocols = vec![b"http/1.1".to_vec()];
        }
        Ok(target)
    }

    /// How to connect to an endpoint.
    pub fn route(&self, endpoint: &str) -> Result<Route, Exit> {
        let Target { address, is_unix, is_secure } = Target::of(endpoint)?;
        let config = || self.config().map_err(Exit::bad_args);
        let tls = is_secure.unwrap_or(self.preferred).then(config).transpose()?;
        let proxy = if is_unix || self.is_direct { None } else { self.proxy(&address)? };
        Ok(Route { address, is_unix, tls, domain: self.domain.clone(), proxy })
    }

    fn proxy(&self, address: &str) -> Result<Option<Proxy>, Exit> {
        let proxy = proxy_for(address, |name| std::env::var(name).ok());
        if cfg!(not(feature = "http-proxy")) {
            // An invalid proxy is an error: a direct connection would bypass the proxy that the
            // operator has asked for.
            return proxy.map_err(Exit::bad_args);
        }
        Ok(proxy.map_err(|why| self.report_once(why)).unwrap_or_default())
    }

    /// Reports why a TLS handshake or a proxy tunnel has failed, because retries do not fix a wrong
    /// certificate or proxy. Each cause is reported once. An endpoint that accepts no connection is
    /// not reported.
    pub fn explain(&self, route: &Route, error: &io::Error) {
        if is_tunnel(error) || error.kind() == io::ErrorKind::InvalidData {
            self.report_once(unreached::line(route, error));
        }
    }

    pub(crate) fn report_once(&self, why: String) {
        let mut explained = self.explained.lock().unwrap_or_else(PoisonError::into_inner);
        if explained.insert(why.clone()) {
            (self.tls.report)(&why);
        }
    }

    fn config(&self) -> Result<Arc<ClientConfig>, String> {
        let ClientTls { cacert, cert, key, skip_verify, .. } = &self.tls;
        let flag = |name: &str| format!("--{}{name}", self.side);
        let trust = match (skip_verify, cacert.as_str()) {
            (true, _) => Trust::All,
            (false, "") => Trust::These(Trusted::by_the_system()?),
            (false, path) => Trust::File(TrustedFile::open(Path::new(path), &flag("cacert"))?),
        };
        let files = KeyFiles { certificate: cert.into(), key: key.into() };
        let shown = match (cert.is_empty(), key.is_empty()) {
            (true, true) => None,
            (false, false) => Some(Identity::read(&files, &flag("cert"), &flag("key"))?),
            _ => {
                let key = if key.is_empty() {
                    "".into()
                } else {
                    holdfast_tls::secrets::file(&files.key)
                };
                return Err(format!(
                    "KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"
                ));
            }
        };
        let unusable =
            |error| format!("{} {cert} with its key {key}: cannot be used: {error}", flag("cert"));
        let mut config = client(trust, None, &Protocol::default()).map_err(unusable)?;
        if let Some(shown) = shown {
            let shown = certified(&shown, &Protocol::default().provider()).map_err(unusable)?;
            let (is_nameless, last) = (name(&shown)?.is_empty(), Mutex::new(Arc::new(shown)));
            config.client_auth_cert_resolver =
                Arc::new(ReloadedCertificate { files, is_nameless, last });
        }
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }
}

impl Route {
    /// The host and port in requests.
    pub fn authority(&self) -> &str {
        if self.is_unix { "localhost" } else { &self.address }
    }

    /// The settings of HTTP/2 for a connection, with the interval and the timeout of its pings.
    pub fn endpoint(
        &self,
        pings: Option<(Duration, Duration)>,
    ) -> Result<Endpoint, transport::Error> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{}", self.authority()))?;
        let Some((interval, wait)) = pings else { return Ok(endpoint) };
        Ok(endpoint.http2_keep_alive_interval(interval).keep_alive_timeout(wait))
    }

    /// The address, and why the endpoint was not reached, as a line for the user.
    pub fn unreached(&self, error: &io::Error) -> String {
        unreached::line(self, error)
    }

    pub fn direct(self) -> Route {
        Route { proxy: None, ..self }
    }

    /// Connects, and makes the TLS handshake if the endpoint uses TLS.
    pub async fn connect(&self) -> io::Result<MaybeTls<Socket>> {
        let stream = match self.is_unix {
            true => Socket::Unix(UnixStream::connect(&self.address).await?),
            false => Socket::Tcp(self.connect_tcp().await?),
        };
        let Some(config) = self.tls.clone() else { return Ok(MaybeTls::Plain(stream)) };
        // For a unix socket, the host name is the socket's file name, as in etcdctl.
        let place = self.address.rsplit('/').next().filter(|_| self.is_unix);
        let host = self.domain.as_deref().or(place).unwrap_or(&self.address);
        let name = name_of(host).map_err(io::Error::other)?;
        let session = ClientConnection::new(config, name).map_err(io::Error::other)?;
        let session = Box::new(Connection::Client(session));
        TlsStream::connect(stream, session).await.map(MaybeTls::Tls)
    }

    async fn connect_tcp(&self) -> io::Result<TcpStream> {
        let Some(proxy) = &self.proxy else { return tcp(&self.address).await };
        let tunnel = async {
            let mut stream = tcp(&proxy.address).await?;
            proxy.tunnel(&mut stream, &self.address).await.map(|()| stream)
        };
        let failed = |cause| io::Error::other(NoTunnel { proxy: proxy.address.clone(), cause });
        tunnel.await.map_err(failed)
    }
}

async fn tcp(address: &str) -> io::Result<TcpStream> {
    let stream = prepared(dial::tcp(address, None).await?)?;
    sockopt::set_tcp_user_timeout(&stream, UNHEARD_MS_MAX)?;
    Ok(stream)
}

fn is_tunnel(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<NoTunnel>())
}

/// The HTTP proxy cannot be reached, or has not connected to the endpoint.
#[derive(Debug)]
struct NoTunnel {
    proxy: String,
    cause: io::Error,
}

impl Display for NoTunnel {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let NoTunnel { proxy, cause } = self;
        write!(out, "no connection through the proxy {proxy} (HTTPS_PROXY, NO_PROXY): {cause}")
    }
}

impl std::error::Error for NoTunnel {}

/// How long a server may take to acknowledge sent bytes. By default, Linux would wait a quarter of
/// an hour for a server that has lost its power, and the calls would wait, too.
const UNHEARD_MS_MAX: u32 = 30_000;

/// A client certificate that is reloaded from its files, as in etcd's client. So the files can be
/// renewed while a proxy or a mirror runs.
#[derive(Debug)]
struct ReloadedCertificate {
    files: KeyFiles,
    /// Whether the first certificate had no common name. A reloaded certificate with a common name
    /// is then refused, because members would treat all clients of a proxy as that user.
    is_nameless: bool,
    /// The last usable content of the files.
    last: Mutex<Arc<CertifiedKey>>,
}

impl ReloadedCertificate {
    fn read(&self) -> Result<CertifiedKey, String> {
        let shown = Identity::read(&self.files, "--cert", "--key")?;
        let shown = certified(&shown, &Protocol::default().provider());
        let place = self.files.certificate.display();
        let shown = shown.map_err(|error| format!("--cert {place}: cannot be used: {error}"))?;
        match name(&shown)? {
            name if self.is_nameless && !name.is_empty() => Err(format!(
                "--cert {place}: it has the common name {name}, and the one before had none"
            )),
            _ => Ok(shown),
        }
    }
}

/// The common name of a certificate; empty without one.
fn name(shown: &CertifiedKey) -> Result<String, String> {
    shown.cert.first().map_or(Ok(String::new()), |first| Ok(Names::of(first)?.common_name))
}

impl ResolvesClientCert for ReloadedCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        match self.read() {
            Ok(shown) => *last = Arc::new(shown),
            Err(error) => warn!(error, "the certificate from before is shown"),
        }
        Some(last.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_server_that_has_lost_its_power_is_noticed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let route = Secure::new(ClientTls::default()).route(&url).expect("it is an address");
        let connected = route.connect().await.expect("it listens");
        let MaybeTls::Plain(Socket::Tcp(stream)) = connected else { panic!("{url} has no TLS") };
        assert_eq!(sockopt::socket_keepalive(&stream), Ok(true));
        assert_eq!(sockopt::tcp_user_timeout(&stream), Ok(UNHEARD_MS_MAX));
    }
}
