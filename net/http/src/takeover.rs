//! What the pages of a member need from etcd's peer protocol, with which they share the peer URLs.
//!
//! `holdfast-takeover` implements these traits, and `holdfast-pages` calls them. So neither crate waits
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
    /// Whether the state is mixed, and does not list this member yet.
    fn is_joining(&self) -> bool;

    /// The body of a page at a peer's URLs, whichever program the peer runs. `None` if the peer has no
    /// such page.
    fn page_of<'a>(
        &'a self,
        peer: MemberId,
        urls: &'a [String],
        path: &'a str,
    ) -> LocalBoxFuture<'a, Result<Option<Bytes>, String>>;

    /// The release of a peer that is an etcd. It is empty while the peer does not answer.
    fn etcd_release(&self, peer: MemberId) -> Option<String>;

    /// Begins a connection at a peer URL. `identified` is called when a request shows that the other end
    /// is an etcd of this cluster.
    fn visit<'a>(self: Rc<Self>, identified: &'a dyn Fn()) -> Box<dyn EtcdVisit + 'a>;
}

/// One connection at a peer URL, which may be an etcd's.
pub trait EtcdVisit {
    /// Whether the connection may carry further requests.
    fn stays_open(&self) -> bool;

    /// Waits until the connection has been idle for long, or its stream is stuck.
    fn abandoned(&self) -> LocalBoxFuture<'_, ()>;

    /// Whether [`EtcdVisit::answer`] is for this request.
    fn takes(&self, request: &Request<Incoming>) -> bool;

    /// `members` makes the page `/members`.
    fn answer<'a>(
        &'a self,
        request: Request<Incoming>,
        members: &'a dyn Fn() -> String,
    ) -> LocalBoxFuture<'a, Reply>;
}
