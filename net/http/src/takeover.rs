//! What a member's HTTP endpoints need from etcd's peer protocol. Both are served at the peer URLs.
//!
//! `holdfast-takeover` implements these traits, and `holdfast-http-api` calls them. So neither crate waits
//! for the other in a build.

use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use holdfast_core::id::MemberId;
use http::Request;
use hyper::body::Incoming;

use crate::reply::Reply;

/// One member's side of etcd's peer protocol.
pub trait EtcdProtocol {
    /// Whether this member's state belongs to a cluster that etcd founded, and does not list this
    /// member yet.
    fn is_joining(&self) -> bool;

    /// Fetches the body of an HTTP endpoint at a peer's URLs, whether the peer is etcd or Holdfast.
    /// `None` if the peer has no such endpoint.
    fn page_of<'a>(
        &'a self,
        peer: MemberId,
        urls: &'a [String],
        path: &'a str,
    ) -> LocalBoxFuture<'a, Result<Option<Bytes>, String>>;

    /// The version of a peer that runs etcd. The text is empty while the peer does not answer.
    fn etcd_release(&self, peer: MemberId) -> Option<String>;

    /// Begins to serve a connection at a peer URL. `identified` is called when a request shows that
    /// the other end is an etcd of this cluster.
    fn visit<'a>(self: Rc<Self>, identified: &'a dyn Fn()) -> Box<dyn EtcdVisit + 'a>;
}

/// One incoming connection at a peer URL, possibly from an etcd.
pub trait EtcdVisit {
    /// Whether the connection may carry further requests.
    fn stays_open(&self) -> bool;

    /// Waits until the connection has been idle for long, or its stream is stuck.
    fn abandoned(&self) -> LocalBoxFuture<'_, ()>;

    /// Whether [`EtcdVisit::answer`] handles this request.
    fn takes(&self, request: &Request<Incoming>) -> bool;

    /// Answers a request. `members` makes the response body for `/members`.
    fn answer<'a>(
        &'a self,
        request: Request<Incoming>,
        members: &'a dyn Fn() -> String,
    ) -> LocalBoxFuture<'a, Reply>;
}
