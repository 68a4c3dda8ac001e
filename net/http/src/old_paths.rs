//! Earlier public methods, so that programs that use them keep compiling.

use http::Request;

use crate::access::{Access, Transport};
use crate::reply::Reply;

impl Access {
    #[doc(hidden)]
    pub fn foreign_page<B>(&self, request: &Request<B>) -> Option<Reply> {
        self.foreign_request(request, Transport::Plain)
    }
}
