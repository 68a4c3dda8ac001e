//! HTTP for clients: sets up the JSON gateway in front of the member's services, and the listeners
//! of `--listen-client-http-urls`.
//!
//! Leaves out the answers ([`crate::http`], [`crate::http::json_gateway`]). Law: if there are such listeners,
//! the ports of `--listen-client-urls` serve only gRPC and `ctl console`.
//!
//! Worked example: a web page requests `http://10.0.0.1:8080/v3/kv/range` and is served. At
//! `http://10.0.0.1:2379` its connection is closed, because that port is for gRPC.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_core::store::{Fault, FaultKind};
use holdfast_member::member::Member;
use holdfast_member::reception::{ConnectionLimit, HttpHandler};
use holdfast_net::grpc::http_requests::HttpRequest;
use holdfast_net::grpc::{GrpcOptions, Sleep};
use holdfast_net::runtime::RuntimeTimer;
use holdfast_net::runtime::address::{address_of, is_secure};
use holdfast_net::runtime::socket::{Listener, Socket, file_of};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_net::tls::MaybeTls;
use holdfast_settings::config::{HttpFlags, MemberUrl};
use holdfast_tls::Credentials;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;
use tracing::info;

use crate::http::Relaying;
use crate::http::console::RELAYED;
use crate::http::json_gateway::{Gateway, MemberServices, MemoryBudget};
use crate::http::member_pages::{MemberHttpHandler, MemberProbe, accept_within, bind};

/// The most JSON bytes per message byte. Base64 adds a third, and field names and spaces add more.
const JSON_PER_MESSAGE: usize = 2;

/// The memory budget for JSON is a quarter of the budget for answers, and comes on top of it.
const ROOM_SHARE: usize = 4;

/// The longest wait for the beginning of a request on a port for gRPC.
const PATIENCE: Duration = Duration::from_secs(10);

pub struct ClientHttp {
    handler: Rc<MemberHttpHandler>,
    urls: Vec<MemberUrl>,
    /// The listeners that accept no connections yet. The credentials are `None` for URLs with `http`.
    listeners: Vec<(Listener, Option<Arc<Credentials>>)>,
    runtime: TokioRuntime,
    limit: ConnectionLimit,
}

impl ClientHttp {
    /// Opens the listeners. They accept no connections yet.
    ///
    /// # Errors
    /// The process cannot listen on an address, or there is no certificate for a URL with `https`.
    pub async fn open(
        member: &Member<TokioRuntime>,
        probe: Rc<MemberProbe>,
        flags: HttpFlags,
    ) -> Result<ClientHttp, Fault> {
        let runtime = member.runtime;
        let gateway = flags.gateway.then(|| Rc::new(gateway(member)));
        let mut listeners = Vec::new();
        for url in &flags.listen {
            let credentials = member.config.tls.clients.clone().filter(|_| url.is_secure());
            if url.is_secure() && credentials.is_none() {
                let cause = "this URL needs a certificate: set --cert-file and --key-file";
                return Err(Fault::of(
                    FaultKind::Setting,
                    "cannot serve HTTPS",
                    url.as_str(),
                    cause,
                ));
            }
            let listener = bind(runtime, url.address(), "--listen-client-http-urls").await?;
            listeners.push((listener, credentials));
        }
        let tls = member.config.tls.clients.as_deref();
        let names_users = tls.is_some_and(|tls| tls.options().cert_auth);
        let handler = Rc::new(
            MemberHttpHandler::for_clients(probe, (&flags, gateway), names_users).behind(tls),
        );
        let urls = flags.listen;
        Ok(ClientHttp {
            urls,
            handler,
            listeners,
            runtime,
            limit: member.limit("http", member.places.clone()),
        })
    }

    /// Serves the connections to `--listen-client-urls` that are not gRPC.
    pub fn beside_grpc(&self) -> Rc<dyn HttpHandler<Socket>> {
        let handler = self.handler.clone();
        if self.urls.is_empty() {
            Rc::new(BesideGrpc(handler))
        } else {
            Rc::new(OnlyRelayed(handler))
        }
    }

    /// Begins to accept connections, before the member is ready.
    pub fn accept(&mut self) {
        for listener in self.listeners.drain(..) {
            accept_within(self.runtime, listener, self.handler.clone(), self.limit.clone());
        }
    }

    /// Accepts connections, and logs that the member serves them.
    pub fn start(mut self) {
        self.accept();
        self.urls.iter().for_each(|url| log_serving("http", url.as_str()));
    }
}

pub(super) fn gateway(member: &Member<TokioRuntime>) -> Gateway {
    let sleep = |duration| -> Sleep { Box::pin(tokio::time::sleep(duration)) };
    let mut options = GrpcOptions::new(Rc::new(RuntimeTimer(member.runtime)));
    *options = member.config.connections.clone();
    // No keepalive: the gRPC client is in this process, and may stop reading for a while if its
    // HTTP client reads slowly.
    options.keepalive = None;
    let limits = &member.config.boot.limits;
    Gateway {
        inside: MemberServices {
            services: member.services.clone(),
            streams: member.streams.clone(),
            options,
        },
        room: MemoryBudget::new(limits.answer_bytes_max / ROOM_SHARE, sleep),
        json_bytes_max: limits.message_bytes_max() * JSON_PER_MESSAGE,
        sleep,
    }
}

/// Serves the HTTP endpoints and `ctl console`.
struct BesideGrpc(Rc<MemberHttpHandler>);

impl HttpHandler<Socket> for BesideGrpc {
    fn serve(&self, io: MaybeTls<Socket>, first: Bytes) -> Sleep {
        self.0.serve_http1(io, first, Relaying::BesideHttp)
    }

    fn answer(&self, request: HttpRequest) -> Sleep {
        self.0.answer(request)
    }
}

/// Closes every connection that does not begin with a `ctl console` request. That command must be
/// served here, because it knows only the gRPC ports.
struct OnlyRelayed(Rc<MemberHttpHandler>);

impl HttpHandler<Socket> for OnlyRelayed {
    fn serve(&self, mut io: MaybeTls<Socket>, first: Bytes) -> Sleep {
        let handler = self.0.clone();
        Box::pin(async move {
            let (wanted, mut first) = (format!("POST {RELAYED}"), BytesMut::from(first));
            let read = async {
                while first.len() < wanted.len() && wanted.as_bytes().starts_with(&first) {
                    io.read_buf(&mut first).await.ok().filter(|read| *read > 0)?;
                }
                first.starts_with(wanted.as_bytes()).then_some(())
            };
            if timeout(PATIENCE, read).await == Ok(Some(())) {
                handler.serve_http1(io, first.freeze(), Relaying::Once).await;
            }
        })
    }
}

/// Logs that a listener for clients accepts connections, in etcd's words. `place` begins with
/// `https://` for TLS.
pub fn log_serving(traffic: &str, place: &str) {
    info!("ready to serve client requests");
    let address = address_of(place);
    let address = file_of(address).map_or(address.into(), Path::to_string_lossy);
    let address = &*address;
    match is_secure(place) {
        true => info!(traffic, address, "serving client traffic securely"),
        false => {
            info!(
                traffic,
                address, "serving client traffic insecurely; this is strongly discouraged!"
            );
        }
    }
}
