//! Answers HTTP requests about a member: health checks, which really read a key, and the metrics text.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_core::api::query::{Answered, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{KeyRange, Range};
use holdfast_core::api::response::{AlarmKind, Member};
use holdfast_core::api::status::Role;
use holdfast_core::machine;
use holdfast_core::store::{Fault, View};
use holdfast_http::access::{Access, Allowed};
use holdfast_member::auth::Credential;
use holdfast_member::reception::{ConnectionLimit, HttpHandler, Readiness, serve_only_http};
use holdfast_member::services::EdgeServices;
use holdfast_net::grpc::Sleep;
use holdfast_net::grpc::http_requests::HttpRequest;
use holdfast_net::runtime::Runtime;
use holdfast_net::runtime::aside::aside;
use holdfast_net::runtime::socket::{Listener, Socket};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_net::tls::MaybeTls;
use holdfast_net::wire::STORAGE_VERSION;
use holdfast_settings::config::HttpFlags;
use holdfast_telemetry::edge_reports::EdgeReports;
use holdfast_telemetry::metrics::{Check, Metrics, StoreFacts, largest};
use holdfast_tls::Credentials;
use holdfast_tls::accept::{Speaks, accept as handshake, common_name};
use tracing::warn;

use crate::http::console::Console;
use crate::http::{self, HttpOptions, Probe, Relaying, Surface, Transport, Versions, Visitor};

/// Gives health checks and metrics their access to a member.
pub struct MemberProbe {
    services: Rc<RefCell<EdgeServices>>,
    threads: Rc<dyn EdgeReports>,
    metrics: Rc<Metrics>,
    /// When to search for the largest prefixes again.
    parts_due: Cell<Option<Instant>>,
    ready: Readiness,
    console: Rc<Console>,
}

/// The period of the search for the largest prefixes. Each search takes some milliseconds on
/// another thread.
const PARTS_PERIOD: Duration = Duration::from_secs(30);

impl MemberProbe {
    /// `threads` serve some of the member's clients.
    pub fn new(
        member: &holdfast_member::member::Member<TokioRuntime>,
        threads: Rc<dyn EdgeReports>,
        metrics: Rc<Metrics>,
        console: Rc<Console>,
    ) -> MemberProbe {
        let (services, ready) = (member.sessions.clone(), member.readiness());
        MemberProbe { services, threads, metrics, parts_due: Cell::default(), ready, console }
    }

    /// The members in this member's state, in the order of their ids.
    pub(super) fn members(&self) -> Vec<Member> {
        machine::members(self.services.borrow().view().snapshot())
    }

    fn why_unready(&self) -> &'static str {
        if self.lacks_data() {
            "it waits for the repair of its files"
        } else if self.has_leader() {
            "it is catching up with the leader"
        } else {
            "it has no leader"
        }
    }

    /// Does the slow part of a scrape on another thread: writes most of the metrics text, and
    /// searches for the largest prefixes if the last search is old. Only one of several concurrent
    /// scrapes starts the search.
    async fn work_elsewhere(&self) -> String {
        let now = Instant::now();
        let due = self.metrics.has_key_names && self.parts_due.get().is_none_or(|due| due <= now);
        if due {
            self.parts_due.set(Some(now + PARTS_PERIOD));
        }
        let snapshot = due.then(|| self.services.borrow().view().snapshot().clone());
        let rest = self.metrics.rest();
        let work = aside(move || {
            let mut page = String::new();
            rest.render(&mut page);
            (page, snapshot.map(|snapshot| largest(&snapshot)))
        });
        let (page, parts) = work.await;
        if let Some(parts) = parts {
            self.metrics.set_parts(parts);
        }
        page
    }
}

impl Probe for MemberProbe {
    async fn range(&self, serializable: bool) -> Result<(), String> {
        let status = self.services.borrow().view().status();
        if let Some(finding) = status.fence.filter(|_| !serializable) {
            return Err(format!("this member is fenced: {}", finding.message()));
        }
        if let Some(withdrawal) = status.withdrawal.filter(|_| !serializable) {
            return Err(withdrawal.message());
        }
        if !serializable && !self.ready.is_ready() {
            return Err(format!("this member does not serve clients yet: {}", self.why_unready()));
        }
        // A count reads no value, so a liveness probe does not kill a member that is repairing this
        // key's value.
        let keys = KeyRange::single(Bytes::from_static(b"a"));
        let query = Query::Range(Range { serializable, count_only: true, ..Range::of(keys) });
        let answer = self.services.borrow_mut().query_as(Credential::System, query);
        let answered: Answered = answer.await.unwrap_or(Err(Rejection::Stopped));
        answered.map(drop).map_err(|rejection| rejection.to_string())
    }

    async fn until_ready(&self) {
        self.ready.wait().await;
    }

    fn has_leader(&self) -> bool {
        self.services.borrow().view().status().leader.is_some()
    }

    fn is_learner(&self) -> bool {
        self.services.borrow().view().status().role == Role::Learner
    }

    fn alarms(&self) -> Vec<AlarmKind> {
        let services = self.services.borrow();
        let alarms = machine::alarms(services.view().snapshot());
        alarms.into_iter().map(|alarm| alarm.kind).collect()
    }

    fn lacks_data(&self) -> bool {
        self.metrics.lacks_data()
    }

    fn is_spared(&self) -> bool {
        self.metrics.is_spared()
    }

    fn is_auth_enabled(&self) -> bool {
        machine::auth_state(self.services.borrow().view().snapshot()).enabled
    }

    fn versions(&self) -> Versions {
        let services = self.services.borrow();
        let cluster = machine::cluster_version(services.view().snapshot());
        let cluster = cluster.map(|version| version.to_string());
        Versions { cluster, storage: Some(STORAGE_VERSION.into()) }
    }

    async fn metrics(&self, surface: Surface) -> String {
        let counts = self.services.borrow().counts();
        let counts = self.threads.add_counts(counts).await;
        let delays = self.services.borrow().delays();
        self.metrics.set_delays(self.threads.add_delays(delays).await);
        let mut page = self.work_elsewhere().await;
        let services = self.services.borrow();
        let snapshot = services.view().snapshot();
        let mark = snapshot.mark();
        let size_bytes = machine::stored_bytes(snapshot);
        let all = KeyRange::from_wire(Bytes::from_static(b"\0"), Bytes::from_static(b"\0"));
        self.metrics.set_store(StoreFacts {
            revision: mark.revision,
            compacted: mark.compacted,
            keys: snapshot.count(&all),
            size_bytes,
            size_in_use_bytes: size_bytes,
            quota_bytes: services.view().quota(),
            auth_revision: machine::auth_state(snapshot).revision,
            index_bytes: snapshot.index_bytes(),
            unsaved_bytes: snapshot.unsaved_bytes(),
        });
        if let Some(version) = machine::cluster_version(snapshot) {
            self.metrics.set_cluster_version(&format!("{}.{}", version.major, version.minor));
        }
        let report = services.comparisons().lock().expect("nothing panics with the lock").clone();
        self.metrics.attention.differs_from_etcd.set(!report.difference.is_empty());
        self.metrics.set_alarms(machine::alarms(snapshot));
        self.metrics.set_edges(counts.edge, counts.heat);
        self.metrics.render(&mut page);
        // Anybody can read the metrics on a client port. So while authentication is on, key and
        // user names appear only on the metrics ports.
        if self.metrics.has_key_names
            && (surface == Surface::Metrics || !machine::auth_state(snapshot).enabled)
        {
            self.metrics.render_usage(&mut page);
        }
        page
    }

    fn console(&self) -> Option<Rc<Console>> {
        Some(self.console.clone())
    }

    fn checked(&self, check: Check, failure: Option<&str>) {
        self.metrics.checked(check, failure.is_none());
        if let Some(reason) = failure {
            warn!(reason, "serving a health check: unhealthy");
        }
    }
}

pub struct MemberHttpHandler {
    probe: Rc<MemberProbe>,
    options: Rc<HttpOptions>,
    /// Whether the common names of certificates are names of users (`--client-cert-auth`).
    names_users: bool,
    /// Whether each connection with TLS has a client certificate.
    demands_certificate: bool,
}

impl MemberHttpHandler {
    /// Serves connections to `--listen-metrics-urls`. `--cors` does not apply there.
    pub fn for_metrics(
        probe: Rc<MemberProbe>,
        flags: &HttpFlags,
        tls: Option<&Credentials>,
    ) -> Rc<MemberHttpHandler> {
        let access = Access { origins: Allowed::Unset, ..flags.access.clone() };
        let options = HttpOptions { access, ..HttpOptions::new(Surface::Metrics) };
        MemberHttpHandler::new(probe, options, tls)
    }

    /// `tls` has the credentials of the listeners.
    pub(super) fn new(
        probe: Rc<MemberProbe>,
        options: HttpOptions,
        tls: Option<&Credentials>,
    ) -> Rc<MemberHttpHandler> {
        let tls = tls.map(Credentials::options);
        Rc::new(MemberHttpHandler {
            probe,
            names_users: options.surface == Surface::Client && tls.is_some_and(|tls| tls.cert_auth),
            demands_certificate: tls.is_some_and(|tls| tls.demands_certificate()),
            options: Rc::new(options),
        })
    }

    pub(super) fn serve_http1(
        &self,
        io: MaybeTls<Socket>,
        first: Bytes,
        relaying: Relaying,
    ) -> Sleep {
        let (socket, name) = match &io {
            MaybeTls::Tls(stream) => (stream.inner(), common_name(stream.session())),
            MaybeTls::Plain(socket) => (socket, None),
        };
        let certified_user = name.filter(|_| self.names_users).map(Arc::from);
        let transport = Transport::of(matches!(io, MaybeTls::Tls(_)), self.demands_certificate);
        let visitor = Visitor { remote: socket.peer(), transport, certified_user, relaying };
        Box::pin(http::serve(io, first, visitor, self.probe.clone(), self.options.clone()))
    }
}

impl HttpHandler<Socket> for MemberHttpHandler {
    fn serve(&self, io: MaybeTls<Socket>, first: Bytes) -> Sleep {
        self.serve_http1(io, first, Relaying::No)
    }

    fn answer(&self, request: HttpRequest) -> Sleep {
        let transport = Transport::of(true, self.demands_certificate);
        let (probe, options) = (self.probe.clone(), self.options.clone());
        Box::pin(http::serve_http2_request(request, transport, probe, options))
    }
}

/// Listens on an address that was given in `flag`.
///
/// # Errors
/// The process cannot listen there.
pub async fn bind(runtime: TokioRuntime, address: &str, flag: &str) -> Result<Listener, Fault> {
    let cause = |error| Fault::system("cannot listen", format!("{address} of {flag}"), error);
    runtime.listen(address).await.map_err(cause)
}

/// Serves all connections to an HTTP-only listener. With credentials, each connection begins with a
/// TLS handshake.
pub fn accept_within(
    runtime: TokioRuntime,
    (mut listener, tls): (Listener, Option<Arc<Credentials>>),
    handler: Rc<dyn HttpHandler<Socket>>,
    mut limit: ConnectionLimit,
) {
    runtime.clone().spawn(async move {
        loop {
            let (mut stream, place) = limit.accept(&runtime, &mut listener).await;
            let (handler, tls) = (handler.clone(), tls.clone());
            runtime.spawn(async move {
                let stream = match &tls {
                    None => MaybeTls::Plain(stream),
                    Some(tls) => match handshake(&runtime, tls, &mut stream, &[]).await {
                        Some(session) if session.speaks == Some(Speaks::Http2) => {
                            return serve_only_http(&runtime, session, stream, handler).await;
                        }
                        Some(session) => MaybeTls::Tls(session.on(stream)),
                        None => return,
                    },
                };
                handler.serve(stream, Bytes::new()).await;
                drop(place);
            });
        }
    });
}
