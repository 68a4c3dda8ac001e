//! Runs `holdfast grpc-proxy`, which serves etcd's gRPC API to many clients over few connections to
//! the members.
//!
//! | file | content |
//! |---|---|
//! | `options.rs` | the flags |
//! | `calls.rs` | the calls of clients |
//! | `upstream.rs` | the connections to members |
//! | `watches.rs`, `watching.rs` | watches of the same range share one watch at a member |
//! | `admission.rs` | a member decides on each new watch and each cached read |
//! | `renewals.rs` | renewals of the same lease share one request |
//! | `reads.rs` | answers to serializable reads, which are kept for a second |
//! | `space.rs`, `confinement.rs` | `--namespace`: the prefix of keys, and the calls that are refused |
//! | `members.rs` | the list of proxies |
//! | `pages.rs` | health and metrics over HTTP/1 |
//!
//! The server's own code serves the connections ([`holdfast_member::reception`]).
//!
//! Worked example: 1,000 clients watch the same prefix through a proxy. The members see one
//! connection with one watch.

mod admission;
mod calls;
mod confinement;
mod members;
mod options;
mod pages;
mod reads;
mod renewal_call;
mod renewals;
mod space;
mod upstream;
mod watches;
mod watching;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::store::Fault;
use holdfast_host::start::supervisor::Signals;
use holdfast_host::start::{announce_readiness, connections_max};
use holdfast_http_api::http::member_pages::{accept_within, bind};
use holdfast_member::reception::{
    Accepted, ClientPort, ConnectionAcceptor, ConnectionLimit, Readiness, Spread,
};
use holdfast_net::grpc::GrpcOptions;
use holdfast_net::runtime::RuntimeTimer;
use holdfast_net::runtime::socket::{Listener, Socket};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use tokio::sync::Semaphore;
use tokio::task::spawn_local;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{accept, endpoints, fault};
use crate::ctl::flags::Flags;
use calls::{Proxy, ProxyServices};
use members::{Members, Registration};
pub(crate) use options::FLAGS;
use options::Options;
use pages::Pages;
use upstream::Upstream;

/// How long the proxy waits for its clients to disconnect before it ends.
const DRAIN: Duration = Duration::from_secs(1);

/// The most connections to `--metrics-addr` at a time.
const SCRAPERS_MAX: usize = 256;

/// Lets this thread serve all connections.
struct ThisThread;

impl Spread<Socket> for ThisThread {
    fn give(&self, _: usize, accepted: Accepted<Socket>) -> Option<Accepted<Socket>> {
        Some(accepted)
    }
}

/// Serves clients until a signal comes.
///
/// # Errors
/// The flags do not fit together, no member is named, or an address cannot be listened on.
pub(crate) async fn run(flags: &Flags, mut signals: Signals) -> Result<i32, Fault> {
    let started = tokio::select! {
        biased;
        signal = signals.next() => return Ok(signal),
        started = start(flags) => started?,
    };
    let (listener, port, reception) = started;
    let receive = |client, place| {
        let (reception, port) = (reception.clone(), port.clone());
        spawn_local(async move { reception.receive(&port, client, place).await });
    };
    let signal = accept(listener, connections_max(), &mut signals, receive).await;
    reception.streams.drain();
    let gone = async {
        while reception.streams.connections() > 0 {
            sleep(Duration::from_millis(10)).await;
        }
    };
    // Watches do not end by themselves, so this wait has a limit.
    let _ = tokio::time::timeout(DRAIN, gone).await;
    Ok(signal)
}

async fn start(
    flags: &Flags,
) -> Result<(Listener, Rc<ClientPort>, Rc<ConnectionAcceptor<TokioRuntime>>), Fault> {
    let options =
        Options::of(flags).map_err(|why| fault("cannot use the flags", "grpc-proxy", why))?;
    options.warnings.iter().for_each(|warning| warn!("{warning}"));
    let targets = endpoints::of(flags, "cacert").await?;
    let urls: Vec<String> = targets.into_iter().map(|target| target.url).collect();
    let failed =
        |why: String| fault("cannot prepare the connections to members", &urls.join(","), why);
    let client = options::client(flags, &urls).await.map_err(failed)?;
    let upstream = Upstream::new(options.upstream(flags, &client), &urls).map_err(failed)?;
    if let Some(every) = Some(flags.span("endpoints-auto-sync-interval")).filter(|it| !it.is_zero())
    {
        spawn_local(upstream.clone().synchronize(every));
    }
    let mut proxy = Proxy::new(flags, upstream, options.confinement.clone());
    let advertised = flags.text("advertise-client-url");
    if !advertised.is_empty() {
        let members = Rc::new(Members::new(advertised));
        if let Some((prefix, ttl)) = &options.resolver {
            let by = Registration { client, prefix: proxy.space.key(prefix.as_bytes()), ttl: *ttl };
            spawn_local(members.clone().register(by.clone()));
            spawn_local(members.clone().observe(by));
        }
        proxy.members = Some(members);
    }
    let proxy = Rc::new(proxy);
    let runtime = TokioRuntime::new();
    let credentials = options.credentials(flags.text("data-dir").as_ref());
    let credentials = credentials.map_err(|why| fault("cannot prepare TLS", "--cert-file", why))?;
    let listener = bind(runtime, &options.address, "--listen-addr").await?;
    let demands_certificate =
        credentials.as_ref().is_some_and(|it| it.options().demands_certificate());
    let pages = |profiles| Rc::new(Pages { proxy: proxy.clone(), profiles, demands_certificate });
    if let Some(url) = &options.metrics {
        let listener = bind(runtime, url.address(), "--metrics-addr").await?;
        info!(address = url.as_str(), "gRPC proxy listening for metrics");
        let credentials = credentials.clone().filter(|_| url.is_secure());
        let places = Arc::new(Semaphore::new(SCRAPERS_MAX));
        let limit = ConnectionLimit::new("http", places, None);
        accept_within(runtime, (listener, credentials), pages(false), limit);
    }
    let mut grpc = GrpcOptions::new(Rc::new(RuntimeTimer(runtime)));
    *grpc = options.connections.clone();
    let port = ClientPort {
        address: options.address.clone(),
        plain: credentials.is_none(),
        secure: credentials.is_some(),
    };
    let reception = ConnectionAcceptor {
        runtime,
        services: Rc::new(std::cell::RefCell::new(ProxyServices(proxy.clone()))),
        streams: proxy.streams.clone(),
        options: grpc,
        handler: pages(flags.switch("enable-pprof")),
        spread: Rc::new(ThisThread),
        credentials,
        ready: Readiness::at_once(),
    };
    info!(address = options.address, endpoints = urls.join(","), "started gRPC proxy");
    announce_readiness("proxy");
    Ok((listener, Rc::new(port), Rc::new(reception)))
}
