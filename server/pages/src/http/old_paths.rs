//! Earlier public functions, so that programs that use them keep compiling.

use std::rc::Rc;
use std::sync::Arc;

use holdfast_member::reception::{ConnectionLimit, HttpHandler};
use holdfast_net::runtime::socket::{Listener, Socket};
use holdfast_net::runtime::tokio_runtime::TokioRuntime;
use holdfast_tls::Credentials;
use http::{Request, Response};
use hyper::body::Incoming;
use tokio::sync::Semaphore;

use super::member_pages::accept_within;
use super::{Body, Gateway, HangUp, RequestBody};

pub fn accept(
    runtime: TokioRuntime,
    listener: (Listener, Option<Arc<Credentials>>),
    handler: Rc<impl HttpHandler<Socket> + 'static>,
    places: Arc<Semaphore>,
) {
    accept_within(runtime, listener, handler, ConnectionLimit::new("http", places, None));
}

impl Gateway {
    #[doc(hidden)]
    pub async fn answer(
        self: Rc<Gateway>,
        request: Request<Incoming>,
        line: HangUp,
    ) -> Response<Body> {
        self.answer_any(request.map(RequestBody::from), line).await
    }
}
