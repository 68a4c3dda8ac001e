//! Sends the requests of the web console to a member, over HTTP/1 at its endpoint.
//!
//! Laws:
//!  1. Requests go to one member until it fails or may be stale, because each member has its own
//!     charts. Then another endpoint is asked. No request changes data, so a retry does no harm.
//!  2. The caller is the user who has logged in on the web page, or else the command's user. The
//!     command's password and token never reach the browser.
//!  3. A request for the load of a certain member goes to that member. Its address comes from the
//!     cluster, never from the web page.
//!
//! Worked example: the token of `--user root` has expired. The member answers with the status 401.
//! The command logs in again and retries the request, and the web page notices nothing.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_ok;
use holdfast_client::exit::Exit;
use holdfast_client::options::Caller;
use holdfast_client::secure::Route;
use holdfast_http::client as http1;
use holdfast_http_api::http::console::local::Question;
use holdfast_http_api::http::console::{MARK, RELAYED, SOURCE};
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;

use crate::ctl::client::Client;

const REFUSAL_BYTES_MAX: usize = 4 << 10;
const CLUSTER_BYTES_MAX: usize = 4 << 20;
/// The time in which a member must confirm that it is current. Its own limit for that is 2 s.
const CONFIRMATION_MAX: Duration = Duration::from_secs(3);
const NO_CONSOLE: &str = "it has no console for this command: it is a peer port, etcd, a gRPC \
                          proxy, or an older release of Holdfast";

pub(super) struct Members {
    client: Client,
    routes: Vec<Route>,
    /// The index of the route that has answered last.
    at: Cell<usize>,
    login: RefCell<Option<HeaderValue>>,
}

impl Members {
    /// Logs in, and checks that a member answers.
    pub(super) async fn reach(client: Client) -> Result<Members, Exit> {
        let endpoints = &client.settings.endpoints;
        let secure = client.settings.secure.clone().for_endpoints(endpoints);
        let routes = endpoints.iter().map(|endpoint| secure.page(endpoint));
        let routes = routes.collect::<Result<_, _>>()?;
        let members = Members { client, routes, at: Cell::new(0), login: RefCell::default() };
        members.log_in().await?;
        members.find_current(None).await;
        let question = Question { name: "session".into(), login: None, body: Bytes::new() };
        let failed = |why: &str| Exit::new(Exit::BAD_CONNECTION, why);
        let answer = members.ask(&question).await.map_err(|status| failed(status.message()))?;
        match answer.status() {
            StatusCode::OK => Ok(members),
            // The web page will ask for a password.
            StatusCode::UNAUTHORIZED if members.login.borrow().is_none() => Ok(members),
            _ => match timeout(members.client.settings.time, reason(answer)).await {
                Ok(why) => Err(failed(&why)),
                Err(_) => Err(failed("the member refuses the console, and gives no reason")),
            },
        }
    }

    /// The answer of a member. Its body may be a stream.
    pub(super) async fn ask(&self, question: &Question) -> Result<Response<Incoming>, Status> {
        match question.body.strip_prefix(b"member=") {
            Some(id) if question.name == "load" => {
                self.ask_member(&String::from_utf8_lossy(id), question).await
            }
            _ if question.name == "freshness" => {
                self.find_current(question.login.clone()).await;
                self.ask_any(question).await
            }
            _ => self.ask_any(question).await,
        }
    }

    /// Moves to a member that is current, unless the present one is, or none is (law 1). Each open web
    /// page causes this every two seconds.
    async fn find_current(&self, login: Option<HeaderValue>) {
        let question = &Question { name: "freshness".into(), login, body: Bytes::new() };
        let confirm = |at: usize| {
            let is_current = async move {
                let answer = self.ask_logged_in(&self.routes[at], question).await.ok()?;
                let body = http1::collect(answer.into_body(), REFUSAL_BYTES_MAX).await;
                (body.unwrap_or_default() == "null").then_some(at)
            };
            Box::pin(async { timeout(CONFIRMATION_MAX, is_current).await.ok().flatten().ok_or(()) })
        };
        let present = self.at.get();
        let others = (0..self.routes.len()).filter(|at| *at != present);
        if self.routes.len() > 1
            && confirm(present).await.is_err()
            && let Ok((other, _)) = select_ok(others.map(confirm)).await
        {
            self.at.set(other);
        }
    }

    /// Sends a request to the member with this id, at the address that the cluster lists (law 3).
    async fn ask_member(
        &self,
        id: &str,
        question: &Question,
    ) -> Result<Response<Incoming>, Status> {
        let (settings, login) = (&self.client.settings, question.login.clone());
        let listing = Question { name: "cluster".into(), login, body: Bytes::new() };
        let listed = self.ask_any(&listing).await?;
        if listed.status() != StatusCode::OK {
            return Ok(listed);
        }
        let body = timeout(settings.time, async {
            http1::collect(listed.into_body(), CLUSTER_BYTES_MAX).await.unwrap_or_default()
        });
        let cluster: Value =
            serde_json::from_slice(&body.await.unwrap_or_default()).unwrap_or_default();
        if cluster["own"] == id {
            return self.ask_any(question).await;
        }
        let member = cluster["members"].as_array().into_iter().flatten().find(|it| it["id"] == id);
        let urls =
            member.and_then(|member| serde_json::from_value(member["client_urls"].clone()).ok());
        let mut why = "it has no usable client URL".to_owned();
        for url in settings.as_secure(urls.unwrap_or_default()) {
            let Ok(route) = settings.secure.page(&url) else { continue };
            why = match self.ask_logged_in(&route, question).await {
                // If the browser got this status, it would log the user out of the whole console.
                Ok(answer) if answer.status() == StatusCode::UNAUTHORIZED => {
                    "it does not know your login: log out, and log in again".into()
                }
                Ok(answer) => return Ok(answer),
                Err(why) => why,
            };
        }
        Err(Status::unavailable(holdfast_tls::secrets::hidden(&why)))
    }

    /// Logs in again if the member does not know the command's token. A restart makes it forget that.
    async fn ask_logged_in(
        &self,
        route: &Route,
        question: &Question,
    ) -> Result<Response<Incoming>, String> {
        let used = self.login.borrow().clone();
        let answer = self.ask_in_time(route, question).await?;
        let is_renewable =
            question.login.is_none() && matches!(self.client.settings.caller, Caller::User(..));
        if answer.status() != StatusCode::UNAUTHORIZED || !is_renewable {
            return Ok(answer);
        }
        // Another request may have logged in meanwhile.
        if *self.login.borrow() == used && self.log_in().await.is_err() {
            return Ok(answer);
        }
        self.ask_in_time(route, question).await
    }

    async fn log_in(&self) -> Result<(), Exit> {
        let login = match &self.client.with_token().await?.settings.caller {
            Caller::Token(token) => {
                let token = token.0.strip_prefix(b"Bearer ").unwrap_or(&token.0);
                let login = HeaderValue::from_bytes(&[b"Bearer ", token].concat());
                let text = "the token has characters that no token has";
                Some(login.map_err(|_| Exit::bad_args(text))?)
            }
            _ => None,
        };
        self.login.replace(login);
        Ok(())
    }

    async fn ask_any(&self, question: &Question) -> Result<Response<Incoming>, Status> {
        let (first, count, mut failures) = (self.at.get(), self.routes.len(), Vec::new());
        for at in (first..count).chain(0..first) {
            match self.ask_logged_in(&self.routes[at], question).await {
                Ok(answer) => {
                    // A late answer must not undo a move.
                    self.at.update(|present| if present == first { at } else { present });
                    return Ok(answer);
                }
                Err(why) => failures.push(why),
            }
        }
        Err(Status::unavailable(holdfast_tls::secrets::hidden(&failures.join("; "))))
    }

    async fn ask_in_time(
        &self,
        route: &Route,
        question: &Question,
    ) -> Result<Response<Incoming>, String> {
        let asked = timeout(self.client.settings.time, self.ask_one(route, question)).await;
        asked.unwrap_or_else(|_| Err(route.unreached(&ErrorKind::TimedOut.into())))
    }

    /// Sends a request to one endpoint. Returns an error if another endpoint is worth trying.
    async fn ask_one(
        &self,
        route: &Route,
        question: &Question,
    ) -> Result<Response<Incoming>, String> {
        let mut answer =
            self.send(route, question).await.map_err(|error| route.unreached(&error))?;
        if let Ok(address) = HeaderValue::from_str(&route.authority().replace('%', "%25")) {
            answer.headers_mut().entry(SOURCE).or_insert(address);
        }
        let kind = answer.headers().get(header::CONTENT_TYPE);
        let why = match (answer.status(), kind.is_some_and(|kind| kind == "application/json")) {
            (StatusCode::NOT_FOUND, false) => NO_CONSOLE.to_owned(),
            (StatusCode::SERVICE_UNAVAILABLE, _) | (_, false) => reason(answer).await,
            (_, true) => return Ok(answer),
        };
        Err(format!("{}: {why}", route.address))
    }

    async fn send(&self, route: &Route, question: &Question) -> io::Result<Response<Incoming>> {
        let mut request = Request::post(format!("{RELAYED}{}", question.name))
            .header(header::HOST, route.authority())
            .header(MARK, "1")
            .body(http1::whole(question.body.clone()))
            .map_err(io::Error::other)?;
        let login = question.login.clone().or_else(|| self.login.borrow().clone());
        request.headers_mut().extend(login.map(|login| (header::AUTHORIZATION, login)));
        let opened = http1::Client::open(Box::new(route.connect().await?), JoinSet::spawn).await;
        let mut connection = opened.map_err(|error| broken(&error))?;
        let answer = connection.send(request).await;
        connection.finish().detach_all();
        answer.map_err(|error| broken(&error))
    }
}

/// The error of the socket or of TLS. With TLS 1.3, a refused certificate shows only here.
fn broken(error: &hyper::Error) -> io::Error {
    match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
        None => ErrorKind::UnexpectedEof.into(),
    }
}

/// Why an endpoint has refused a request: the message in its JSON, or else the first line of its text.
async fn reason(answer: Response<Incoming>) -> String {
    let status = answer.status();
    let body = http1::collect(answer.into_body(), REFUSAL_BYTES_MAX).await.unwrap_or_default();
    let (json, text) =
        (serde_json::from_slice::<Value>(&body).ok(), String::from_utf8_lossy(&body));
    let message = json.as_ref().and_then(|json| json["message"].as_str()).or(text.lines().next());
    message.map_or_else(|| status.to_string(), |text| text.replace(char::is_control, " "))
}
