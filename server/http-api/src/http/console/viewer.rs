//! The user who looks at the console, with the token or the certificate of one request.
//!
//! Law: the edge checks each query and each range of keys, as for a gRPC call of this user. The
//! user's roles only suggest which ranges to check.
//!
//! Worked example: bob may read `/app/a/` and `/db`. He may not read all of `/app/`, so that prefix
//! is cut to his grants. The edge permits the result, `/app/a/`.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use holdfast_core::api::auth::{AuthOp, AuthQuery, AuthReply, Permission};
use holdfast_core::api::query::{AnswerBody, Query};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::machine;
use holdfast_core::machine::guard::Act;
use holdfast_member::auth::{Credential, tokens};
use holdfast_member::services::EdgeServices;
use holdfast_net::call::Metadata;
use holdfast_net::wire::status_of;
use holdfast_storage::snapshot::Snapshot;
use http::{Request, header};
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::folders::{Readable, Span};
use crate::http::Visitor;

pub(super) struct Viewer {
    pub by: Credential,
    pub visitor: Visitor,
    services: Rc<RefCell<EdgeServices>>,
}

impl Viewer {
    pub(super) fn of<B>(request: &Request<B>, services: Rc<RefCell<EdgeServices>>) -> Viewer {
        let visitor = request.extensions().get::<Visitor>().cloned().unwrap_or_default();
        let field = request.headers().get(header::AUTHORIZATION).and_then(|it| it.to_str().ok());
        let token = field.and_then(|field| field.strip_prefix("Bearer ")).map(str::to_owned);
        let metadata = Metadata {
            token,
            certified_user: visitor.certified_user.clone(),
            ..Metadata::default()
        };
        Viewer { by: Credential::of(metadata), visitor, services }
    }

    pub(super) async fn query(&self, query: Query) -> Result<AnswerBody, Status> {
        let answer = self.services.borrow_mut().query_as(self.by.clone(), query);
        answer.await.unwrap_or(Err(Rejection::Stopped)).map(|answer| answer.body).map_err(refusal)
    }

    pub(super) async fn log_in(&self, name: &str, password: &str) -> Result<Value, Status> {
        if self.services.borrow().view().status().leader.is_none() {
            return Err(Status::unavailable(
                "this member has no leader, and a login needs one. /metrics needs no login",
            ));
        }
        let login = AuthQuery::Authenticate { name: name.into(), password: password.into() };
        match self.query(Query::Auth(login)).await {
            Ok(AnswerBody::Auth(AuthReply::Authenticated { token, .. })) => {
                Ok(json!({ "token": String::from_utf8_lossy(&token.0) }))
            }
            // A stranger must not learn which users have no password.
            Err(status) if status.message() != Rejection::NoPasswordUser.text() => Err(status),
            _ => Err(refusal(Rejection::AuthFailed)),
        }
    }

    /// Ends a simple token on all members. No member can end a signed token.
    pub(super) async fn log_out(&self) -> Result<Value, Status> {
        let token = match &self.by {
            Credential::Token(token) if tokens::assigned_at(&token.0).is_some() => &*token.0,
            _ => return Ok(json!({ "has_ended": false })),
        };
        // The log ends the token, whoever asks: this member may have forgotten a token that others know.
        let logout = Query::Auth(AuthQuery::Op(AuthOp::LogOut { token: token.into() }));
        let answer = self.services.borrow_mut().query_as(Credential::None, logout);
        match answer.await.unwrap_or(Err(Rejection::Stopped)) {
            // An applied logout has one of these refusals.
            Ok(_) | Err(Rejection::AuthFailed | Rejection::AuthNotEnabled) => {
                Ok(json!({ "has_ended": true }))
            }
            Err(rejection) => Err(refusal(rejection)),
        }
    }

    /// Empty while authentication is off.
    pub(super) fn name(&self) -> Bytes {
        self.services.borrow_mut().edge().user(&self.by)
    }

    pub(crate) fn is_local_or_named(&self) -> bool {
        self.visitor.remote.is_some_and(|remote| remote.ip().to_canonical().is_loopback())
            || !self.name().is_empty()
    }

    pub(crate) fn require_root(&self) -> Result<(), Status> {
        self.permit(Act::Admin).map_err(refusal)
    }

    /// The newest state, whatever the viewer may see of it.
    pub(super) fn state(&self) -> Snapshot {
        self.services.borrow().view().snapshot().clone()
    }

    /// The keys with a prefix that the viewer may read.
    pub(super) fn readable(&self, prefix: &[u8]) -> Result<Readable<Snapshot>, Status> {
        let (state, whole) = (self.state(), Span::of_prefix(prefix));
        match self.permit(Act::Range(&whole.range())) {
            Ok(()) => return Ok(Readable { state, spans: vec![whole] }),
            Err(Rejection::PermissionDenied) => {}
            Err(rejection) => return Err(refusal(rejection)),
        }
        let roles = machine::user(&state, &self.name()).unwrap_or_default().roles;
        let grants = roles
            .iter()
            .filter_map(|name| machine::role(&state, name))
            .flat_map(|role| role.permissions);
        let spans = grants.filter_map(|grant| span(&grant).within(&whole));
        let spans = Span::merged(
            spans.filter(|span| self.permit(Act::Range(&span.range())).is_ok()).collect(),
        );
        Ok(Readable { state, spans })
    }

    fn permit(&self, act: Act<'_>) -> Result<(), Rejection> {
        self.services.borrow_mut().edge().permit(&self.by, act)
    }
}

fn span(grant: &Permission) -> Span {
    let end = match &grant.range_end[..] {
        b"" => Some([&grant.key[..], b"\0"].concat()),
        b"\0" => None,
        end => Some(end.to_vec()),
    };
    Span { start: grant.key.to_vec(), end }
}

/// A missing or outdated login gets the code Unauthenticated, so that the web page asks for a password.
fn refusal(rejection: Rejection) -> Status {
    let code = match rejection {
        Rejection::UserEmpty | Rejection::AuthOldRevision => Code::Unauthenticated,
        _ => Code::from_i32(status_of(rejection).code as i32),
    };
    Status::new(code, rejection.text())
}
