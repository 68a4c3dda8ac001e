//! Checks the host and the origin of HTTP requests.
//!
//! `--host-whitelist` keeps web pages from reaching a member under their own host name (DNS
//! rebinding). `--cors` says which other origins' web pages may use the member.
//!
//! Laws:
//!  1. The list of hosts applies only to connections without TLS. With TLS, the browser itself
//!     refuses the certificate of another name.
//!  2. A browser sends its client certificate for any web page. So a cross-origin request with a
//!     certificate is refused, unless `--cors` lists its origin. `*` is not enough.
//!  3. If `--cors` has a list, the member refuses calls of the JSON gateway from other origins. A browser
//!     would only hide the answer of a POST, and would not even hide the messages of a WebSocket.
//!  4. A request without `Origin` and `Sec-Fetch-Site` is not from a browser, and is allowed.
//!
//! Worked example: with `--host-whitelist db.local`, a request with `Host: evil.example` is
//! answered with the status 421.

use std::collections::BTreeSet;

use http::{HeaderMap, HeaderValue, Request, StatusCode, header};

use crate::reply::{Reply, error};

/// A set of allowed names, or all names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allowed(Option<BTreeSet<String>>);

impl Allowed {
    /// As in etcd, an empty list or a list with `*` allows everything. A list of only "" does not.
    pub fn of<T: Into<String>>(names: impl IntoIterator<Item = T>) -> Allowed {
        let names: BTreeSet<String> = names.into_iter().map(Into::into).collect();
        let is_open = names.is_empty() || names.contains("*");
        Allowed((!is_open).then_some(names))
    }

    /// The listed names. There are none if everything is allowed.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flatten().map(String::as_str)
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|names| names.contains(name))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// `--cors`
    pub origins: Allowed,
    /// `--host-whitelist`
    pub hosts: Allowed,
}

/// What protects a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    #[default]
    Plain,
    /// TLS without a client certificate.
    Tls,
    /// TLS with a client certificate, whether or not that names a user.
    MutualTls,
}

impl Transport {
    /// The transport of a connection to a listener that may demand client certificates.
    pub fn of(is_secure: bool, demands_certificate: bool) -> Transport {
        match (is_secure, demands_certificate) {
            (false, _) => Transport::Plain,
            (true, false) => Transport::Tls,
            (true, true) => Transport::MutualTls,
        }
    }
}

impl Access {
    /// Refuses a request whose host is not allowed.
    pub fn refusal<B>(&self, request: &Request<B>) -> Option<Reply> {
        let field = request.headers().get(header::HOST);
        let field = field.map(|host| String::from_utf8_lossy(host.as_bytes()).into_owned());
        let authority = request.uri().authority().map(|authority| authority.as_str().to_owned());
        let place = authority.or(field).unwrap_or_default();
        let host = name_of(&place);
        if self.hosts.has(host) {
            return None;
        }
        let text = format!(
            "The host {host:?} of this request is not on the list of --host-whitelist.\n\
             Add it to the list if it is a name of this member.\n\
             The list protects against DNS rebinding (CVE-2018-5702)."
        );
        Some(error(StatusCode::MISDIRECTED_REQUEST, &text))
    }

    /// Refuses a cross-origin request that `--cors` does not allow, if it comes with a client
    /// certificate or calls the JSON gateway (laws 2 and 3).
    pub fn foreign_request<B>(&self, request: &Request<B>, over: Transport) -> Option<Reply> {
        let fields = request.headers();
        let rule = match over {
            Transport::MutualTls => "use a client certificate",
            _ if self.origins.0.is_some() && is_call(request.uri().path()) => "call this member",
            _ => return None,
        };
        let origin = fields.get(header::ORIGIN);
        if !is_foreign(fields, over) || origin.is_some_and(|origin| self.names(origin)) {
            return None;
        }
        let shown = origin.map(|origin| format!(" {origin:?}")).unwrap_or_default();
        let text = format!(
            "This request comes from a page of another origin{shown}.\n\
             Only the origins that a member lists in --cors may {rule}.\n\
             If you have followed a link, type its address instead."
        );
        Some(error(StatusCode::FORBIDDEN, &text))
    }

    /// Whether `--cors` lists an origin. Default ports are optional here: the flag demands a port,
    /// but browsers omit a default one.
    fn names(&self, origin: &HeaderValue) -> bool {
        let Ok(origin) = origin.to_str() else { return false };
        let port = if origin.starts_with("https://") { ":443" } else { ":80" };
        let spellings = self.origins.0.iter().flatten();
        let mut spellings = spellings.flat_map(|name| [Some(&**name), name.strip_suffix(port)]);
        spellings.any(|name| name.is_some_and(|name| name.eq_ignore_ascii_case(origin)))
    }

    /// Adds the CORS headers that let a web page of the request's origin read the response.
    pub fn allow(&self, request: &HeaderMap, response: &mut HeaderMap) {
        let origin = match (&self.origins.0, request.get(header::ORIGIN)) {
            (None, _) => HeaderValue::from_static("*"),
            (Some(_), Some(origin)) if self.names(origin) => origin.clone(),
            _ => return,
        };
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        let fields = HeaderValue::from_static("accept, content-type, authorization");
        response.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        response.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, fields);
    }
}

/// Whether a browser has sent the request for a web page of another origin. Scripts cannot set the
/// headers that show this.
///
/// Links, images and scripts have no `Origin`. WebSockets and requests without TLS may have no
/// `Sec-Fetch-Site`. HTTP/2 has no `Host`, so there only `Sec-Fetch-Site` can show that the origin
/// is the same.
pub fn is_foreign(fields: &HeaderMap, over: Transport) -> bool {
    let field = |name| fields.get(name).map(HeaderValue::as_bytes);
    match (field("sec-fetch-site"), field("origin")) {
        // `none` means that the user has typed the address.
        (Some(b"same-origin"), _) | (None | Some(b"none"), None) => false,
        (Some(_), _) => true,
        (None, Some(origin)) => {
            // Accepts an `https` origin on a plain port, too, because a proxy may terminate TLS.
            let plain = origin.strip_prefix(b"http://").filter(|_| over == Transport::Plain);
            let place = origin.strip_prefix(b"https://").or(plain);
            place.is_none() || place != field("host")
        }
    }
}

/// Whether a path belongs to the JSON gateway.
pub fn is_call(path: &str) -> bool {
    path.starts_with("/v3/")
}

/// The host of `host:port`. An IPv6 address loses its brackets.
pub fn name_of(place: &str) -> &str {
    match place.strip_prefix('[').and_then(|rest| rest.split_once("]:")) {
        Some((address, _)) => address,
        None => match place.split_once(':') {
            Some((host, port)) if !port.contains(':') => host,
            _ => place,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_host_omits_its_port() {
        for (place, name) in [
            ("a", "a"),
            ("a:2379", "a"),
            ("127.0.0.1:2379", "127.0.0.1"),
            ("[::1]:2379", "::1"),
            ("[::1]", "[::1]"),
            ("", ""),
        ] {
            assert_eq!(name_of(place), name, "{place}");
        }
    }

    #[test]
    fn web_pages_may_connect_from_listed_origins_and_from_this_host() {
        let refuses = |origins: Allowed, origin: &str| {
            let request = Request::get("/v3/watch").header("host", "db:2379");
            let request = match origin {
                "" => request,
                origin => request.header("origin", origin),
            };
            let access = Access { origins, ..Access::default() };
            access.foreign_request(&request.body(()).expect("is valid"), Transport::Plain).is_some()
        };
        let listed = || Allowed::of(["http://page:80"]);
        for (origin, is_refused) in [
            ("", false),
            ("http://page:80", false),
            ("https://db:2379", false),
            ("http://db:80", true),
            ("null", true),
            ("db:2379", true),
        ] {
            assert_eq!(refuses(listed(), origin), is_refused, "{origin}");
            assert!(!refuses(Allowed::default(), origin), "{origin}");
        }
    }

    #[test]
    fn a_client_certificate_is_refused_for_foreign_origins_unless_they_are_listed() {
        let listed = Allowed::of(["https://Page:443", "http://page:8080"]);
        // `passes`: whether the request is allowed without `--cors`, and with the list above.
        for (origin, site, passes) in [
            ("", "", [true, true]),
            ("", "none", [true, true]),
            ("", "same-origin", [true, true]),
            ("https://db:2379", "", [true, true]),
            ("https://proxy", "same-origin", [true, true]),
            ("https://page", "cross-site", [false, true]),
            ("http://page:8080", "", [false, true]),
            ("http://page", "cross-site", [false, false]),
            ("https://page:8443", "", [false, false]),
            ("http://db:2379", "", [false, false]),
            ("https://db:2380", "same-site", [false, false]),
            ("chrome-extension://a", "none", [false, false]),
            ("null", "", [false, false]),
            ("*", "", [false, false]),
            ("", "same-site", [false, false]),
            ("", "cross-site", [false, false]),
        ] {
            let fields = [("host", "db:2379"), ("origin", origin), ("sec-fetch-site", site)];
            let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
            let request = fields.fold(Request::get("/metrics"), |all, (n, v)| all.header(n, v));
            let request = request.body(()).expect("is valid");
            let found = [Allowed::default(), listed.clone()].map(|origins| {
                let access = Access { origins, ..Access::default() };
                assert!(access.foreign_request(&request, Transport::Tls).is_none());
                access.foreign_request(&request, Transport::MutualTls).is_none()
            });
            assert_eq!(found, passes, "{origin} {site}");
        }
    }

    #[test]
    fn an_empty_list_or_a_star_allows_every_name() {
        for names in [vec!["*"], vec![], vec!["a", "*"]] {
            assert!(Allowed::of(names.clone()).has("x"), "{names:?}");
        }
        let allowed = Allowed::of(["a", "b"]);
        assert!(allowed.has("a") && !allowed.has("x") && !allowed.has("*") && !allowed.has(""));
    }
}
