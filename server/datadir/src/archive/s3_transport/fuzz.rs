//! The fuzz target `s3`. It opens no connection.

use bytes::Bytes;
use futures_util::FutureExt;
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use object_store::client::HttpRequest;

use super::Service;
use super::answers::Asked;
use super::proxy::{Proxies, Proxy};

const TOKEN: &str = "the-token-of-the-session";

/// Parses `data` as the answer to each kind of request, as the answer of a proxy, and as the
/// variables that name a proxy. Panics only if a law of these parsers is broken.
pub fn fuzz_s3(data: &[u8]) {
    let store = |path: &str, body: &[u8]| checked(&Service::Store, path, StatusCode::OK, body);
    for path in ["/b?delete", "/b/k?uploads", "/b?session"] {
        drop(store(path, data));
    }
    if let Some(page) = store("/b?list-type=2", data) {
        let again = store("/b?list-type=2", &page);
        assert!(again.is_none_or(|again| again == page), "no foreign key is left");
    }
    if let Some(reason) = checked(&Service::Store, "/b/k", StatusCode::FORBIDDEN, data) {
        assert!(!String::from_utf8_lossy(&reason).contains(TOKEN), "no error has the token");
    }
    let service = Service::Credentials { token_file: None };
    if let Some(word) = checked(&service, "/api/token", StatusCode::OK, data) {
        assert!(HeaderValue::from_bytes(&word).is_ok(), "a token fits into a header");
    }
    let proxy = Proxy { address: String::new(), is_secure: false, authorization: None };
    let mut stream = tokio::io::join(data, tokio::io::sink());
    assert!(proxy.tunnel(&mut stream, "store:443").now_or_never().is_some(), "reading ends");
    choose_proxy(&String::from_utf8_lossy(data));
}

/// The body that the S3 client gets, unless the answer is refused.
fn checked(service: &Service, path: &str, status: StatusCode, body: &[u8]) -> Option<Bytes> {
    let request = Request::get(path).header("x-amz-security-token", TOKEN);
    let request: HttpRequest = request.body(Vec::<u8>::new().into()).expect("it is valid");
    let mut answer = Response::new(Bytes::copy_from_slice(body));
    *answer.status_mut() = status;
    Asked::of(&request, service).checked(answer).ok().map(Response::into_body)
}

/// The first line names the proxy, and the rest is `NO_PROXY`.
fn choose_proxy(text: &str) {
    let (proxy, exceptions) = text.split_once('\n').unwrap_or((text, ""));
    let proxies = Proxies::read(|name| Some(if name == "no_proxy" { exceptions } else { proxy }));
    for store in ["https://s3.example.org", "http://10.1.2.3:9000", "http://[::1]"] {
        drop(proxies.of(&Uri::from_static(store)));
    }
}
