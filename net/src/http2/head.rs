//! Evaluates the header list of a request. The result is a call with its method, timeout and metadata, an
//! HTTP request that is not gRPC, a refusal with the text of etcd's gRPC library, or an HTTP/2 error.
//!
//! Not handled here: rules about single fields ([`super::field`]), and the message. Laws: (1) each
//! pseudo-header occurs once and before all other fields, and no required one is missing (RFC 9113,
//! 8.3); (2) only the parts of a request that are kept are allocated, so a request without metadata
//! allocates nothing.
//!
//! Worked example: `:path /etcdserverpb.KV/Lock` is refused with the HTTP status 200, the code
//! Unimplemented and the text `unknown method Lock for service etcdserverpb.KV`, as by gRPC.

use std::sync::Arc;
use std::time::Duration;

use super::field::{Encoding, Tag};
use super::gzip::Compressor;
use super::hpack::Field;
use crate::call::{Code, GrpcStatus, Metadata, Method};

/// The overhead that each field adds to the size of a header list (RFC 9113, 6.5.2).
const FIELD_OVERHEAD: usize = 32;

/// An error message quotes at most this many bytes of a client's text.
const SHOWN_BYTES_MAX: usize = 128;

/// The headers of a valid call.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) method: Method,
    pub(super) metadata: Metadata,
    /// How long the client waits.
    pub(super) timeout: Option<Duration>,
    /// Whether the client may compress its messages with gzip, and gets compressed answers.
    pub(super) gzip: bool,
    /// The request's `content-length`.
    pub(super) content_length: Option<u64>,
}

impl Head {
    /// The heap memory of the client's metadata, and of the compressor's state.
    fn heap_bytes(&self) -> usize {
        let text = |text: &Option<String>| text.as_ref().map_or(0, String::capacity);
        let Metadata { token, client_api_version, .. } = &self.metadata;
        let version = match client_api_version {
            Some(Ok(version)) => version.len(),
            Some(Err(())) | None => 0,
        };
        text(token) + version + if self.gzip { size_of::<Compressor>() } else { 0 }
    }
}

/// Which requests of a connection are served as plain HTTP instead of gRPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpMode {
    /// Those whose content type is not gRPC's.
    BesideGrpc,
    /// All requests.
    Only,
}

pub type HttpFields = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Debug, PartialEq, Eq)]
pub struct HttpHead {
    pub method: String,
    pub path: Vec<u8>,
    /// The fields without the pseudo-headers. Some may be missing if the path is a method of gRPC.
    pub fields: HttpFields,
    /// The request's `content-length`.
    pub content_length: Option<u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Request {
    Call(Head),
    /// A refused call. The answer has this `:status` and this gRPC status, and is sent at once.
    Refused(u16, GrpcStatus),
    /// A call with a compression that this server does not support.
    UnknownEncoding(GrpcStatus),
    Http(Box<HttpHead>),
    /// A valid HTTP/2 request that is not gRPC, and is not served.
    Foreign(NotGrpc),
    /// A header list that violates HTTP/2.
    Malformed,
    TooLarge,
}

impl Request {
    /// The heap memory that the stream holds for these headers until the request is complete.
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Request::Call(head) => head.heap_bytes(),
            Request::Http(head) => {
                let fields = head.fields.iter().map(|(name, value)| name.len() + value.len());
                let list = head.fields.capacity() * size_of::<[Vec<u8>; 2]>();
                size_of::<HttpHead>() + head.path.len() + list + fields.sum::<usize>()
            }
            Request::Foreign(foreign) => size_of::<NotGrpc>() + foreign.status.message.capacity(),
            Request::Refused(..)
            | Request::UnknownEncoding(_)
            | Request::Malformed
            | Request::TooLarge => 0,
        }
    }
}

/// A request that is not gRPC. It is answered after its end, with the status text as body.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NotGrpc {
    pub(super) http: u16,
    /// The corresponding gRPC status.
    pub(super) status: GrpcStatus,
    /// The request's `content-length`.
    pub(super) content_length: Option<u64>,
}

#[derive(Debug, Default)]
enum Path {
    #[default]
    None,
    Served(Method),
    Other(String),
}

/// The longest API version that is remembered for the client's next call.
const VERSION_BYTES_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct HeadReader {
    /// Cleared for each request.
    fields: Fields,
    /// The API version that the client sent last. Clients send the same version with every call.
    version: Option<Arc<str>>,
    /// `None` if the connection serves only gRPC.
    pub(super) http_requests: Option<HttpMode>,
}

/// The header fields read so far. The struct is kept small, because it is moved and cleared for
/// each request.
#[derive(Debug, Default)]
struct Fields {
    size: usize,
    malformed: bool,
    regular: bool,
    authority: bool,
    scheme: bool,
    /// Whether there is a `:method`. It is POST unless [`Rare`] has another one.
    has_method: bool,
    path: Path,
    grpc: bool,
    content_length: Option<u64>,
    timeout: Option<Duration>,
    gzip: bool,
    has_leader: Option<bool>,
    token: Option<String>,
    authorization: Option<String>,
    client_api_version: Option<Result<Arc<str>, ()>>,
    rare: Option<Box<Rare>>,
}

/// Header values that no valid gRPC call has. They are kept for error messages and for plain HTTP
/// requests.
#[derive(Debug, Default)]
struct Rare {
    method: Option<String>,
    content_type: Option<String>,
    timeout: Option<String>,
    encoding: Option<String>,
    path: Vec<u8>,
    /// The fields that arrived after the request was found not to be a valid gRPC call.
    fields: HttpFields,
}

impl HeadReader {
    /// Adds a field. The whole list may have `size_max` bytes.
    #[inline(always)]
    pub(super) fn take(&mut self, field: Field<'_>, size_max: usize) {
        let fields = &mut self.fields;
        fields.size += field.name.len() + field.value.len() + FIELD_OVERHEAD;
        if fields.size > size_max {
            return;
        }
        if field.tag.is_pseudo() {
            fields.malformed |= fields.regular;
            fields.take_pseudo(field);
        } else {
            fields.regular = true;
            if let Some(rare) = &mut fields.rare {
                rare.keep_field(field);
            }
            match field.tag {
                Tag::ClientApiVersion => self.take_version(field.value),
                _ => fields.take_regular(field),
            }
        }
    }

    fn take_version(&mut self, value: &[u8]) {
        if self.fields.client_api_version.is_some() {
            return;
        }
        let known = self.version.as_ref().filter(|known| known.as_bytes() == value);
        let version = match known {
            Some(known) => Ok(known.clone()),
            None => std::str::from_utf8(value).map(Arc::from).map_err(|_| ()),
        };
        if let Ok(version) = &version
            && known.is_none()
            && version.len() <= VERSION_BYTES_MAX
        {
            self.version = Some(version.clone());
        }
        self.fields.client_api_version = Some(version);
    }

    /// Evaluates the complete list.
    pub(super) fn finish(&mut self, size_max: usize) -> Request {
        let fields = std::mem::take(&mut self.fields);
        if fields.size > size_max { Request::TooLarge } else { fields.request(self.http_requests) }
    }
}

impl Rare {
    #[cold]
    fn keep_field(&mut self, field: Field<'_>) {
        self.fields.push((field.name.to_vec(), field.value.to_vec()));
    }
}

impl Fields {
    fn take_pseudo(&mut self, field: Field<'_>) {
        let again = match field.tag {
            Tag::MethodPost => std::mem::replace(&mut self.has_method, true),
            Tag::MethodOther => {
                self.rare().method = Some(shown(field.value));
                std::mem::replace(&mut self.has_method, true)
            }
            Tag::Scheme => std::mem::replace(&mut self.scheme, true),
            Tag::Authority => std::mem::replace(&mut self.authority, true),
            Tag::Path(method) => self.set_path(Path::Served(method)),
            _ => {
                self.rare().path = field.value.to_vec();
                self.set_path(Path::Other(shown(field.value)))
            }
        };
        self.malformed |= again;
    }

    fn set_path(&mut self, path: Path) -> bool {
        !matches!(std::mem::replace(&mut self.path, path), Path::None)
    }

    /// If a field is repeated, its first value counts, as in etcd's gRPC library. Of several
    /// encodings the last one counts.
    fn take_regular(&mut self, field: Field<'_>) {
        let value = field.value;
        match field.tag {
            Tag::Ordinary => {}
            Tag::ContentTypeGrpc => {
                let other = self.rare.as_ref().is_some_and(|rare| rare.content_type.is_some());
                self.grpc |= !other;
            }
            Tag::ContentTypeOther if self.grpc => {}
            Tag::ContentTypeOther => keep(&mut self.rare().content_type, || shown(value)),
            Tag::ContentLength(length) => {
                self.malformed |= self.content_length.is_some_and(|before| before != length);
                self.content_length = Some(length);
            }
            Tag::Timeout(timeout) => self.timeout = self.timeout.or(Some(timeout)),
            Tag::TimeoutMalformed => keep(&mut self.rare().timeout, || shown(value)),
            Tag::Encoding(encoding) => {
                self.gzip = encoding == Encoding::Gzip;
                if encoding == Encoding::Unknown {
                    self.rare().encoding = Some(shown(value));
                } else if let Some(rare) = &mut self.rare {
                    rare.encoding = None;
                }
            }
            Tag::HasLeader(yes) => self.has_leader = self.has_leader.or(Some(yes)),
            Tag::Token => keep(&mut self.token, || lossy(value)),
            Tag::Authorization => keep(&mut self.authorization, || lossy(value)),
            _ => self.malformed = true,
        }
    }

    fn rare(&mut self) -> &mut Rare {
        self.rare.get_or_insert_default()
    }

    #[cold]
    fn into_http(self) -> Request {
        let Rare { method, path, fields, .. } = *self.rare.unwrap_or_default();
        let path = if let Path::Served(method) = self.path { method.path().into() } else { path };
        let method = method.unwrap_or_else(|| "POST".to_owned());
        let content_length = self.content_length;
        Request::Http(Box::new(HttpHead { method, path, fields, content_length }))
    }

    fn request(self, http_requests: Option<HttpMode>) -> Request {
        let rare = self.rare.as_deref();
        let other_method = rare.and_then(|rare| rare.method.as_deref());
        let connect = other_method == Some("CONNECT");
        let named = !matches!(self.path, Path::None) && self.scheme;
        if self.malformed || !self.has_method || connect == named {
            return Request::Malformed;
        }
        if http_requests.is_some_and(|mode| !self.grpc || mode == HttpMode::Only) && !connect {
            return self.into_http();
        }
        if !self.grpc {
            let shown = rare.and_then(|rare| rare.content_type.as_deref()).unwrap_or_default();
            let text = format!("invalid gRPC request content-type {shown:?}");
            return foreign(415, self.content_length, status(Code::InvalidArgument, text));
        }
        if let Some(shown) = rare.and_then(|rare| rare.timeout.as_deref()) {
            return refused(400, Code::Internal, format!("malformed grpc-timeout: {shown:?}"));
        }
        if let Some(method) = other_method {
            let text =
                format!("Received a HEADERS frame with :method {method:?} which should be POST");
            return foreign(405, self.content_length, status(Code::Internal, text));
        }
        let method = match &self.path {
            Path::Served(method) => *method,
            Path::Other(path) => return refused(200, Code::Unimplemented, unknown(path)),
            Path::None => return Request::Malformed,
        };
        if let Some(name) = rare.and_then(|rare| rare.encoding.as_deref()) {
            let text = format!("grpc: Decompressor is not installed for grpc-encoding {name:?}");
            return Request::UnknownEncoding(status(Code::Unimplemented, text));
        }
        let token = self.token.or(self.authorization).map(without_bearer);
        let metadata = Metadata {
            require_leader: self.has_leader == Some(true),
            token,
            client_api_version: self.client_api_version,
            certified_user: None,
            trace_parent: None,
        };
        Request::Call(Head {
            method,
            metadata,
            timeout: self.timeout,
            gzip: self.gzip,
            content_length: self.content_length,
        })
    }
}

fn refused(http: u16, code: Code, message: String) -> Request {
    Request::Refused(http, status(code, message))
}

fn foreign(http: u16, content_length: Option<u64>, status: GrpcStatus) -> Request {
    Request::Foreign(NotGrpc { http, status, content_length })
}

fn status(code: Code, message: String) -> GrpcStatus {
    GrpcStatus { code, message }
}

fn keep<T>(place: &mut Option<T>, value: impl FnOnce() -> T) {
    if place.is_none() {
        *place = Some(value());
    }
}

fn lossy(value: &[u8]) -> String {
    String::from_utf8_lossy(value).into_owned()
}

fn shown(value: &[u8]) -> String {
    lossy(&value[..value.len().min(SHOWN_BYTES_MAX)])
}

fn without_bearer(value: String) -> String {
    value.strip_prefix("Bearer ").map(String::from).unwrap_or(value)
}

fn unknown(path: &str) -> String {
    let path = path.split('?').next().unwrap_or_default();
    let parts = path.strip_prefix('/').and_then(|path| path.rsplit_once('/'));
    match parts {
        None => format!("malformed method name: {path:?}"),
        Some((service, method)) if Method::is_service(service) => {
            format!("unknown method {method} for service {service}")
        }
        Some((service, _)) => format!("unknown service {service}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 1000;

    fn parse(fields: &[(&str, &[u8])]) -> Request {
        let mut reader = HeadReader::default();
        for (name, value) in fields {
            let name = name.as_bytes();
            reader.take(Field { name, value, tag: Tag::of(name, value) }, MAX);
        }
        reader.finish(MAX)
    }

    fn call(path: &str, more: &[(&str, &[u8])]) -> Request {
        let mut fields: Vec<(&str, &[u8])> =
            vec![(":method", b"POST"), (":scheme", b"http"), (":path", path.as_bytes())];
        fields.push(("content-type", b"application/grpc+proto"));
        fields.extend_from_slice(more);
        parse(&fields)
    }

    const PUT: &str = "/etcdserverpb.KV/Put";

    #[test]
    fn the_headers_of_a_valid_call_are_parsed() {
        let Request::Call(head) = call(
            PUT,
            &[
                ("te", b"trailers"),
                ("hasleader", b"true"),
                ("authorization", b"Bearer abc"),
                ("grpc-timeout", b"250m"),
                ("client-api-version", b"3.5"),
                ("content-length", b"7"),
            ],
        ) else {
            panic!("a good call")
        };
        assert_eq!((head.method, head.timeout), (Method::Put, Some(Duration::from_millis(250))));
        let metadata = Metadata {
            require_leader: true,
            token: Some("abc".into()),
            client_api_version: Some(Ok("3.5".into())),
            certified_user: None,
            trace_parent: None,
        };
        assert_eq!((head.metadata, head.content_length), (metadata, Some(7)));
    }

    #[test]
    fn the_first_token_wins_and_an_invalid_api_version_is_reported() {
        let more: [(&str, &[u8]); 4] = [
            ("authorization", b"other"),
            ("token", b"Bearer first"),
            ("token", b"second"),
            ("client-api-version", b"\xff"),
        ];
        let Request::Call(head) = call(PUT, &more) else { panic!("a good call") };
        assert_eq!(head.metadata.token.as_deref(), Some("first"));
        assert_eq!(head.metadata.client_api_version, Some(Err(())));
        assert!(!head.metadata.require_leader);
    }

    /// A long version is not remembered, because the connection would keep it until its end.
    #[test]
    fn a_repeated_api_version_shares_one_allocation() {
        let mut reader = HeadReader::default();
        let mut version = |text: &[u8]| {
            let fields: [(&[u8], &[u8]); 5] = [
                (b":method", b"POST"),
                (b":scheme", b"http"),
                (b":path", PUT.as_bytes()),
                (b"content-type", b"application/grpc"),
                (b"client-api-version", text),
            ];
            for (name, value) in fields {
                reader.take(Field { name, value, tag: Tag::of(name, value) }, MAX);
            }
            let Request::Call(head) = reader.finish(MAX) else { panic!("a good call") };
            head.metadata.client_api_version.expect("it was sent")
        };
        let [first, second] = [(); 2].map(|()| version(b"3.7").expect("it is text"));
        assert!(Arc::ptr_eq(&first, &second) && *first == *"3.7");
        let long = [b'3'; VERSION_BYTES_MAX + 1];
        let [first, second] = [(); 2].map(|()| version(&long).expect("it is text"));
        assert!(!Arc::ptr_eq(&first, &second) && first == second);
        assert_eq!((version(b"\xff"), version(b"3.6")), (Err(()), Ok("3.6".into())));
    }

    #[test]
    fn unknown_paths_are_refused_with_grpcs_error_texts() {
        for (path, text) in [
            ("/etcdserverpb.KV/Nope", "unknown method Nope for service etcdserverpb.KV"),
            ("/etcdserverpb.Nope/Put", "unknown service etcdserverpb.Nope"),
            ("/a/b/Put", "unknown service a/b"),
            ("/Put", "malformed method name: \"/Put\""),
        ] {
            assert_eq!(call(path, &[]), refused(200, Code::Unimplemented, text.into()));
        }
    }

    fn http_of(request: &Request) -> Option<u16> {
        match request {
            Request::Foreign(foreign) => Some(foreign.http),
            _ => None,
        }
    }

    #[test]
    fn the_last_encoding_counts_and_one_that_is_unknown_is_refused() {
        for (encodings, gzip) in [
            (&["gzip"][..], Some(true)),
            (&["identity"], Some(false)),
            (&[""], Some(false)),
            (&["snappy", "gzip"], Some(true)),
            (&["gzip", "identity"], Some(false)),
            (&["gzip", "snappy"], None),
            (&["GZIP"], None),
        ] {
            let fields: Vec<(&str, &[u8])> =
                encodings.iter().map(|name| ("grpc-encoding", name.as_bytes())).collect();
            match call(PUT, &fields) {
                Request::Call(head) => assert_eq!(Some(head.gzip), gzip, "{encodings:?}"),
                Request::UnknownEncoding(status) => {
                    assert_eq!((status.code, gzip), (Code::Unimplemented, None), "{encodings:?}");
                }
                other => panic!("{encodings:?}: {other:?}"),
            }
        }
        let nope = call("/etcdserverpb.KV/Nope", &[("grpc-encoding", b"snappy")]);
        assert!(matches!(nope, Request::Refused(200, _)), "its method is looked at first");
    }

    #[test]
    fn a_request_that_is_not_grpc_is_refused_with_an_http_status() {
        let post: (&str, &[u8]) = (":method", b"POST");
        let place: [(&str, &[u8]); 2] = [(":scheme", b"http"), (":path", PUT.as_bytes())];
        let grpc: (&str, &[u8]) = ("content-type", b"application/grpc");
        let get = "Received a HEADERS frame with :method \"GET\" which should be POST";
        let request = [(":method", &b"GET"[..]), place[0], place[1], grpc];
        assert_eq!(parse(&request), foreign(405, None, status(Code::Internal, get.into())));
        for kind in [&b"application/json"[..], b"application/grpcx", b""] {
            let request = parse(&[post, place[0], place[1], ("content-type", kind)]);
            assert_eq!(http_of(&request), Some(415), "{request:?}");
        }
        assert_eq!(http_of(&parse(&[post, place[0], place[1]])), Some(415));
        assert!(matches!(call(PUT, &[("grpc-timeout", b"5")]), Request::Refused(400, _)));
        assert_eq!(http_of(&parse(&[(":method", b"CONNECT"), grpc])), Some(405));
    }

    #[test]
    fn header_lists_that_violate_http2_are_malformed() {
        let good: [(&str, &[u8]); 4] = [
            (":method", b"POST"),
            (":scheme", b"http"),
            (":path", PUT.as_bytes()),
            ("content-type", b"application/grpc"),
        ];
        for missing in 0..3 {
            let rest: Vec<_> = (0..4).filter(|at| *at != missing).map(|at| good[at]).collect();
            assert_eq!(parse(&rest), Request::Malformed, "without {}", good[missing].0);
        }
        for twice in 0..3 {
            let more = [&good[..3], &good[twice..=twice], &good[3..]].concat();
            assert_eq!(parse(&more), Request::Malformed, "{} twice", good[twice].0);
        }
        assert_eq!(parse(&[good[3], good[0], good[1], good[2]]), Request::Malformed);
        for field in [("connection", &b"close"[..]), ("te", b"gzip"), ("X", b"y"), (":x", b"y")] {
            assert_eq!(call(PUT, &[field]), Request::Malformed, "{}", field.0);
        }
        let lengths: [(&str, &[u8]); 2] = [("content-length", b"1"), ("content-length", b"2")];
        assert_eq!(call(PUT, &lengths), Request::Malformed);
    }

    #[test]
    fn a_header_list_that_is_too_large_is_refused_and_the_reader_is_reset() {
        let long = vec![b'x'; MAX];
        assert_eq!(call(PUT, &[("x", &long)]), Request::TooLarge);
        let mut reader = HeadReader::default();
        reader.take(Field { name: b"x", value: &long, tag: Tag::Ordinary }, MAX);
        assert_eq!(reader.finish(MAX), Request::TooLarge);
        assert_eq!(reader.fields.size, 0);
    }
}
