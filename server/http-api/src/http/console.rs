//! Serves the console below `/ui/`: its files, and the JSON that its web pages request.
//!
//! The web pages are in `server/console/web`. Each *question* (API request) is a POST to `/ui/api/NAME`,
//! so keys stay out of URLs and of the logs of proxies. These paths are private to the console. `ctl
//! console` serves the same files on another machine, and sends the questions to [`RELAYED`].
//!
//! Laws:
//!  1. No question changes data. A login is the usual call Authenticate, and a logout ends its token.
//!  2. The edge decides what the [`Viewer`] may see. Details of the cluster need the role root.
//!  3. Web pages of other origins can neither send API requests, nor read or frame answers ([`policy`]).
//!  4. Each answer is bounded. Scans and conversions run on another thread, one at a time.
//!  5. No key is shown before the member is ready, because its state may have old permissions.
//!     An empty state has no users, so only local viewers get the overview without a login then.
//!  6. Every port for gRPC answers below [`RELAYED`], but not to a browser. The same permissions
//!     apply there (law 2).
//!  7. Each answer names its member in the header [`SOURCE`], because `ctl console` changes members.
//!
//! Worked example: bob may read `/app/`, and requests `folder` for `/`. The answer has the one row
//! `/app/`. His request `cluster` is refused with the status 403.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::{AnswerBody, Query};
use holdfast_core::id::LeaseId;
use holdfast_member::member::Member;
use holdfast_member::reception::Readiness;
use holdfast_member::services::EdgeServices;
use holdfast_net::runtime::aside::aside;
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_settings::config::Config;
use holdfast_telemetry::monitor::{Samples, key_text, leases};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::Status;
use tracing::info;

use super::json_gateway::{Gateway, Held, http_status};
use super::{Body, HangUp, Reply, RequestBody, client_ports, path, typed};
pub use archive::ArchiveTimes;
use freshness::Freshness;
pub use overview::Overview;
pub(super) use overview::SUMMARY_PATH;
pub use policy::MARK;
use policy::Policy;
use viewer::Viewer;

mod accounts;
mod archive;
mod background;
mod files;
mod folders;
mod freshness;
pub mod local;
mod overview;
mod policy;
mod search;
mod treemap;
mod values;
mod viewer;
mod watch;

pub(super) const ROOT: &str = "/ui/";
/// The path prefix of the API requests that `ctl console` relays.
pub const RELAYED: &str = "/holdfast/console/";
/// The header with the name of the member that has answered, percent-encoded.
pub const SOURCE: &str = "x-holdfast-member";
pub(super) const OFF: &str = "404 page not found\nThis member serves no console to browsers. \
    Run `holdfast ctl console`, or start the member with --enable-console.";

/// The path prefix of API requests, relative to the console's files.
const QUESTIONS: &str = "api/";

/// The most bytes of a login, and of any other API request. The text of a key can be long.
const LOGIN_BYTES_MAX: usize = 16 << 10;
const QUESTION_BYTES_MAX: usize = 8 << 20;
const FIELDS_MAX: usize = 4;
/// The most concurrent API requests that hold a snapshot or a value.
const QUESTIONS_MAX: usize = 16;
/// The longest wait for the body of an API request, and for earlier scans to finish.
const PATIENCE: Duration = Duration::from_secs(10);
/// The longest wait for the leader's answer about a lease.
const LEASE_PATIENCE: Duration = Duration::from_secs(1);

/// Whether a request is for the console. For `/`, which is 404 in etcd, that holds only for browsers.
pub(super) fn takes<B>(request: &Request<B>) -> bool {
    match request.uri().path() {
        "/" => request
            .headers()
            .get(header::ACCEPT)
            .is_some_and(|it| it.as_bytes().starts_with(b"text/html")),
        path => path == "/ui" || path.starts_with(ROOT),
    }
}

pub struct Console {
    /// `None` if only `ctl console` is served.
    policy: Option<Policy>,
    name: String,
    id: String,
    freshness: Rc<Freshness>,
    services: Rc<RefCell<EdgeServices>>,
    ready: Readiness,
    /// Makes the gRPC calls for watches, and has the memory budget for large requests and answers.
    gateway: Gateway,
    overview: Rc<Overview>,
    samples: Rc<RefCell<Samples>>,
    archive: Option<ArchiveTimes>,
    slots: Arc<Semaphore>,
    worker: Arc<Semaphore>,
}

/// The body of an API request: a few lines `name=value`. A missing field is empty or 0.
struct Question(String);

impl Question {
    fn text(&self, name: &str) -> &str {
        let mut fields = self.0.split('\n').take(FIELDS_MAX);
        fields.find_map(|field| field.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
    }

    fn key(&self, name: &str) -> Bytes {
        key_text::bytes(self.text(name)).into()
    }

    fn number(&self, name: &str) -> i64 {
        self.text(name).parse().unwrap_or(0).max(0)
    }

    fn lease(&self, name: &str) -> LeaseId {
        LeaseId(i64::from_str_radix(self.text(name), 16).unwrap_or(i64::MIN))
    }
}

impl Console {
    pub fn new(
        member: &Member<TokioRuntime>,
        config: &Config,
        overview: Rc<Overview>,
        samples: Rc<RefCell<Samples>>,
        archive: Option<ArchiveTimes>,
    ) -> Rc<Console> {
        Rc::new(Console {
            policy: Policy::of(config),
            name: config.name.clone(),
            id: format!("{:x}", member.config.boot.member.0),
            freshness: Freshness::new(
                member.sessions.clone(),
                samples.clone(),
                config.limits.election_timeout,
            ),
            services: member.sessions.clone(),
            ready: member.readiness(),
            gateway: client_ports::gateway(member),
            overview,
            samples,
            archive,
            slots: Arc::new(Semaphore::new(QUESTIONS_MAX)),
            worker: Arc::new(Semaphore::new(1)),
        })
    }

    pub fn log_addresses(&self) {
        let addresses = self.policy.iter().flat_map(|policy| &policy.addresses);
        addresses.for_each(|url| info!(url, "serving the console"));
    }

    pub(super) fn serves_browsers(&self) -> bool {
        self.policy.is_some()
    }

    pub(super) async fn answer(&self, request: Request<RequestBody>, line: HangUp) -> Reply {
        let path = request.uri().path().to_owned();
        let refusal = self.policy.as_ref().and_then(|policy| policy.refusal(&request));
        let mut reply = match (refusal, path.strip_prefix(ROOT)) {
            (Some(refusal), _) => refusal,
            (None, None) => path::redirect(request.method(), ROOT),
            (None, Some(file)) => match file.strip_prefix(QUESTIONS) {
                Some(_) if !policy::is_from_own_page(&request) => not_own_page(),
                Some(name) => self.signed_answer(name, request, line).await,
                None => files::answer(file, request.method()),
            },
        };
        policy::protect(reply.headers_mut());
        reply
    }

    /// Answers a request below [`RELAYED`].
    pub(super) async fn answer_relayed(
        &self,
        request: Request<RequestBody>,
        line: HangUp,
    ) -> Reply {
        if !policy::is_from_program(&request) {
            return failure(&Status::permission_denied("only `ctl console` may ask this"));
        }
        let name = request.uri().path()[RELAYED.len()..].to_owned();
        self.signed_answer(&name, request, line).await
    }

    async fn signed_answer(
        &self,
        name: &str,
        request: Request<RequestBody>,
        line: HangUp,
    ) -> Reply {
        match self.ask(name, request, line).await {
            Ok(mut reply) => {
                let member = key_text::text(self.name.as_bytes());
                let member = utf8_percent_encode(&member, NON_ALPHANUMERIC).to_string();
                reply.headers_mut().insert(SOURCE, member.try_into().expect("it is ASCII"));
                reply
            }
            Err(status) => failure(&status),
        }
    }

    async fn ask(
        &self,
        name: &str,
        request: Request<RequestBody>,
        line: HangUp,
    ) -> Result<Reply, Status> {
        let viewer = Viewer::of(&request, self.services.clone());
        if name == "login" {
            let (question, _room) = self.read(request, LOGIN_BYTES_MAX).await?;
            return Ok(reply(
                viewer.log_in(question.text("name"), question.text("password")).await?.to_string(),
            ));
        }
        if name == "logout" {
            return Ok(reply(viewer.log_out().await?.to_string()));
        }
        // The Status query waits until the member knows the token, and refuses an anonymous viewer.
        viewer.query(Query::Status).await?;
        let (question, _room) = self.read(request, QUESTION_BYTES_MAX).await?;
        let is_overview = ["session", "freshness", "cluster", "history"].contains(&name);
        if !(self.ready.is_ready() || is_overview && viewer.is_local_or_named()) {
            return Err(Status::unavailable(super::UNREADY));
        }
        let _slot = if is_overview { None } else { Some(turn(&self.slots).await?) };
        let (prefix, key) = (question.key("prefix"), question.key("key"));
        match name {
            "session" => {
                let (user, is_root) =
                    (key_text::text(&viewer.name()), viewer.require_root().is_ok());
                Ok(reply(
                    json!({ "member": self.name, "user": user, "is_root": is_root }).to_string(),
                ))
            }
            "folder" => {
                let (keys, from) = (viewer.readable(&prefix)?, question.key("from"));
                self.apart(move || folders::page(&keys, &prefix, &from)).await
            }
            "treemap" => {
                let keys = viewer.readable(&prefix)?;
                self.apart(move || treemap::of(&keys, &prefix)).await
            }
            "search" => {
                let (keys, from) = (viewer.readable(&prefix)?, question.key("from"));
                self.apart(move || search::page(&keys, &question.key("text"), &from)).await
            }
            "freshness" => Ok(reply(self.freshness.check().await.to_string())),
            "versions" => {
                let (from, count) = (question.number("from"), question.number("count"));
                Ok(reply(values::versions(&viewer, key, from, count).await?.to_string()))
            }
            "value" => {
                let found = values::read(&viewer, key, question.number("revision")).await?;
                self.apart(move || values::shown(&found, question.text("reveal") == "true")).await
            }
            "bytes" => {
                let found = values::read(&viewer, key, question.number("revision")).await?;
                self.apart(move || values::bytes(&found, question.text("reveal") == "true")).await
            }
            "watch" => watch::answer(self, viewer, prefix, question.number("from"), line).await,
            _ => self.ask_as_root(name, &question, &viewer).await,
        }
    }

    async fn ask_as_root(
        &self,
        name: &str,
        question: &Question,
        viewer: &Viewer,
    ) -> Result<Reply, Status> {
        viewer.require_root()?;
        let answer = match (name, &self.archive) {
            ("cluster", _) => self.overview.cluster().await,
            ("history", _) => self.samples.borrow().after(question.number("after").unsigned_abs()),
            ("archive", Some(archive)) => archive.get().await,
            ("archive", None) => Value::Null,
            ("leases", _) => leases_with_times(viewer, question.lease("from")).await,
            ("ttl", _) => {
                let asked = Query::LeaseTimeToLive { id: question.lease("id"), keys: false };
                match viewer.query(asked).await? {
                    AnswerBody::LeaseTimeToLive { ttl: ttl @ 0.., granted, .. } => {
                        json!({ "left": ttl, "granted": granted })
                    }
                    _ => Value::Null,
                }
            }
            ("lease", _) => {
                let (state, id, from) =
                    (viewer.state(), question.lease("id"), question.key("from"));
                return self.apart(move || leases::keys(&state, id, &from)).await;
            }
            ("users" | "roles", _) => {
                let page = if name == "users" { accounts::users } else { accounts::roles };
                let (state, from) = (viewer.state(), question.key("from"));
                return self.apart(move || page(&state, &from)).await;
            }
            ("load", _) if !["", &self.id].contains(&question.text("member")) => {
                return Err(Status::failed_precondition("its client URL leads to another member"));
            }
            ("load", _) => {
                return Ok(reply(self.services.borrow().load_report().json(&viewer.state())));
            }
            _ => {
                return Err(Status::not_found(
                    "this member does not know the question: reload the page",
                ));
            }
        };
        Ok(reply(answer.to_string()))
    }

    async fn read(
        &self,
        request: Request<RequestBody>,
        bytes_max: usize,
    ) -> Result<(Question, Option<OwnedSemaphorePermit>), Status> {
        let length = hyper::body::Body::size_hint(request.body()).exact();
        let length = length.map_or(bytes_max, |length| length.min(bytes_max as u64) as usize);
        // Reserve four times the length, because a key is copied a few times.
        let room = self.gateway.room.take(4 * length).await?;
        let invalid = |why: &dyn ToString| {
            Status::invalid_argument(format!("the question cannot be read: {}", why.to_string()))
        };
        let body = timeout(PATIENCE, Limited::new(request.into_body(), length).collect()).await;
        let body =
            body.map_err(|late| invalid(&late))?.map_err(|error| invalid(&error))?.to_bytes();
        String::from_utf8(body.into())
            .map(|text| (Question(text), room))
            .map_err(|error| invalid(&error))
    }

    /// Computes an answer on another thread, because this is the driver's thread (law 4).
    async fn apart(&self, work: impl FnOnce() -> Value + Send + 'static) -> Result<Reply, Status> {
        let turn = turn(&self.worker).await?;
        let (json, _turn) = aside(move || (work().to_string(), turn)).await;
        let _room = self.gateway.room.take(json.len()).await?;
        Ok(reply(Bytes::from_owner(Held { json: json.into(), _room })))
    }
}

async fn turn(permits: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Status> {
    let permit = timeout(PATIENCE, permits.clone().acquire_owned()).await;
    permit
        .ok()
        .and_then(Result::ok)
        .ok_or_else(|| Status::resource_exhausted("the console is busy: try again"))
}

/// One page of the list of leases. Only the leader knows their remaining times, so these may be missing.
async fn leases_with_times(viewer: &Viewer, from: LeaseId) -> Value {
    let (rows, next) = leases::page(&viewer.state(), from);
    let rows = rows.into_iter().map(|(id, mut row)| async move {
        let asked = viewer.query(Query::LeaseTimeToLive { id, keys: false });
        if let Ok(Ok(AnswerBody::LeaseTimeToLive { ttl, .. })) =
            timeout(LEASE_PATIENCE, asked).await
        {
            row["left"] = ttl.max(0).into();
        }
        row
    });
    json!({ "rows": futures_util::future::join_all(rows).await, "next": next.map(leases::id_text) })
}

const JSON: &str = "application/json";

fn failure(status: &Status) -> Reply {
    typed(http_status(status.code()), JSON, json!({ "message": status.message() }).to_string())
}

fn not_own_page() -> Reply {
    failure(&Status::permission_denied("only the pages of the console may ask this"))
}

fn reply(json: impl Into<Bytes>) -> Reply {
    typed(StatusCode::OK, JSON, String::new()).map(|_| Body::whole(json.into()))
}
