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
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_core::store::{Fault, FaultKind};
use holdfast_member::member::Member;
use holdfast_member::reception::HttpHandler;
use holdfast_net::grpc::http_requests::HttpRequest;
use holdfast_net::grpc::{GrpcOptions, Sleep};
use holdfast_net::runtime::RuntimeTimer;
use holdfast_net::runtime::address::{address_of, is_secure};
use holdfast_net::runtime::socket::{Socket, file_of};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_net::tls::MaybeTls;
use holdfast_settings::config::{HttpFlags, MemberUrl};
use tokio::io::AsyncReadExt;
use tokio::time::timeout;
use tracing::info;

use crate::http::console::RELAYED;
use crate::http::json_gateway::{Gateway, MemberServices, MemoryBudget};
use crate::http::member_pages::{MemberHttpHandler, MemberProbe, accept_within, bind};
use crate::http::{HttpOptions, Relaying, Surface};

/// The most JSON bytes per message byte. Base64 adds a third, and field names and spaces add more.
const JSON_PER_MESSAGE: usize = 2;

/// The memory budget for JSON is a quarter of the budget for answers, and comes on top of it.
const ROOM_SHARE: usize = 4;

/// The longest wait for the beginning of a request on a port for gRPC.
const PATIENCE: Duration = Duration::from_secs(10);

pub struct ClientHttp {
    handler: Rc<MemberHttpHandler>,
    urls: Vec<MemberUrl>,
}

impl ClientHttp {
    /// Opens the listeners, and accepts connections before the member is ready.
    ///
    /// # Errors
    /// The process cannot listen on an address, or there is no certificate for a URL with `https`.
    pub async fn open(
        member: &Member<TokioRuntime>,
        probe: Rc<MemberProbe>,
        flags: HttpFlags,
    ) -> Result<ClientHttp, Fault> {
        let (runtime, tls) = (member.runtime, &member.config.tls.clients);
        let gateway = flags.gateway.then(|| Rc::new(gateway(member)));
        let mut listeners = Vec::new();
        for url in &flags.listen {
            let credentials = tls.clone().filter(|_| url.is_secure());
            if url.is_secure() && credentials.is_none() {
                let cause = "this URL needs a certificate: set --cert-file and --key-file";
                return Err(FaultKind::Setting
                    .because(cause)
                    .at("cannot serve HTTPS", url.as_str()));
            }
            let listener = bind(runtime, url.address(), "--listen-client-http-urls").await?;
            listeners.push((listener, credentials));
        }
        let HttpFlags { access, profiles, listen: urls, .. } = flags;
        let options =
            HttpOptions { access, gateway, profiles, ..HttpOptions::new(Surface::Client) };
        let handler = MemberHttpHandler::new(probe, options, tls.as_deref());
        let limit = member.limit("http", member.places.clone());
        for listener in listeners {
            accept_within(runtime, listener, handler.clone(), limit.clone());
        }
        Ok(ClientHttp { handler, urls })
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

    pub fn log_addresses(&self) {
        self.urls.iter().for_each(|url| log_serving("http", url.as_str()));
    }
}

pub(super) fn gateway(member: &Member<TokioRuntime>) -> Gateway {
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
        room: MemoryBudget::new(limits.answer_bytes_max / ROOM_SHARE),
        json_bytes_max: limits.message_bytes_max() * JSON_PER_MESSAGE,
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
