//! Checks the host and the origin of HTTP requests.
//!
//! A browser lets every web page send requests to a member, even to one on loopback. A page can also
//! point its own host name at the member (DNS rebinding), and then counts as the member's origin.
//!
//! Laws:
//!  1. A page of another origin is refused unless `--cors` allows it. A browser would only hide the
//!     answer of a POST, and would not even hide the messages of a WebSocket. A link may lead to any
//!     path outside the JSON gateway, because the linking page cannot read the answer.
//!  2. A browser sends its client certificate for any web page. With a certificate, links are
//!     refused, too, and `--cors` must list the origin. `*` is not enough.
//!  3. A browser must address the member by an IP address, `localhost`, an advertised name, or a
//!     name on `--host-whitelist`. `*` in either flag ends this rule.
//!  4. Other programs may use any host, unless `--host-whitelist` has a list.
//!  5. Hosts are checked only on connections without TLS. With TLS, the browser itself refuses the
//!     certificate of another name.
//!
//! Worked example: `evil.example` resolves to 127.0.0.1. A POST with `Host: evil.example` gets the
//! status 421 if it has an `Origin`, and is served if it comes from curl.

use std::collections::BTreeSet;
use std::net::IpAddr;

use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};

use crate::reply::{Reply, error};

/// The value of a flag that allows names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Allowed {
    #[default]
    Unset,
    /// The list has `*`.
    All,
    Listed(BTreeSet<String>),
}

impl Allowed {
    pub fn of<T: Into<String>>(names: impl IntoIterator<Item = T>) -> Allowed {
        match names.into_iter().map(Into::into).collect::<BTreeSet<String>>() {
            names if names.is_empty() => Allowed::Unset,
            names if names.contains("*") => Allowed::All,
            names => Allowed::Listed(names),
        }
    }

    /// The listed names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let names = if let Allowed::Listed(names) = self { Some(names) } else { None };
        names.into_iter().flatten().map(String::as_str)
    }

    /// False only if there is a list, and the list lacks the name.
    pub fn has(&self, name: &str) -> bool {
        !matches!(self, Allowed::Listed(names) if !names.contains(name))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// `--cors`
    pub origins: Allowed,
    /// `--host-whitelist`
    pub hosts: Allowed,
    /// The hosts of `--advertise-client-urls`.
    pub advertised: Vec<String>,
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
    /// Refuses a request whose host is not on the list of `--host-whitelist` (law 4).
    pub fn refusal<B>(&self, request: &Request<B>) -> Option<Reply> {
        let host = host_of(request);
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

    /// Refuses a request that a browser sends for a foreign web page (laws 1 to 3).
    pub fn foreign_request<B>(&self, request: &Request<B>, over: Transport) -> Option<Reply> {
        let is_open = self.origins == Allowed::All || self.hosts == Allowed::All;
        let needs_host = over == Transport::Plain && !is_open && is_from_browser(request);
        let unknown = needs_host.then(|| self.unknown_host(request)).flatten();
        unknown.or_else(|| self.foreign_origin(request, over))
    }

    /// Refuses a request whose host may belong to a foreign web page (law 3).
    pub fn unknown_host<B>(&self, request: &Request<B>) -> Option<Reply> {
        let host = host_of(request).trim_matches(['[', ']']);
        let advertised = self.advertised.iter().map(String::as_str);
        let mut own = advertised.chain(self.hosts.names()).chain(["localhost"]);
        if host.parse::<IpAddr>().is_ok() || own.any(|name| name.eq_ignore_ascii_case(host)) {
            return None;
        }
        let text = format!(
            "A browser may not use the host {host:?}, because that name may belong to a foreign page.\n\
             Use an IP address. On a member, you can also use a name of --advertise-client-urls, or \
             list all its names and addresses in --host-whitelist."
        );
        Some(error(StatusCode::MISDIRECTED_REQUEST, &text))
    }

    fn foreign_origin<B>(&self, request: &Request<B>, over: Transport) -> Option<Reply> {
        let origin = request.headers().get(header::ORIGIN);
        let is_link = origin.is_none() && !is_call(request.uri().path());
        let rule = match over {
            Transport::MutualTls => "use a client certificate",
            _ if self.origins == Allowed::All || is_link => return None,
            _ => "call this member",
        };
        if !is_foreign(request.headers(), over) || origin.is_some_and(|origin| self.names(origin)) {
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
        let listed = self.origins.names();
        let mut spellings = listed.flat_map(|name| [Some(name), name.strip_suffix(port)]);
        spellings.any(|name| name.is_some_and(|name| name.eq_ignore_ascii_case(origin)))
    }

    /// Adds the CORS headers that let a web page of the request's origin read the response.
    pub fn allow(&self, request: &HeaderMap, response: &mut HeaderMap) {
        let origin = match (&self.origins, request.get(header::ORIGIN)) {
            (Allowed::All, _) => HeaderValue::from_static("*"),
            (_, Some(origin)) if self.names(origin) => origin.clone(),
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

/// Whether a browser has sent the request.
///
/// Without TLS, a GET for the page's own origin has neither `Origin` nor any `Sec-Fetch-` header. It
/// has `Accept-Language`, which a script cannot remove. Node.js sends that, too, but always together
/// with `Sec-Fetch-Mode`.
fn is_from_browser<B>(request: &Request<B>) -> bool {
    let has = |name: &str| request.headers().contains_key(name);
    has("origin")
        || has("sec-fetch-site")
        || request.method() == Method::GET && has("accept-language") && !has("sec-fetch-mode")
}

/// The host that a request is addressed to. Empty if it has none, or one that is not ASCII.
fn host_of<B>(request: &Request<B>) -> &str {
    let field = || request.headers().get(header::HOST)?.to_str().ok();
    let authority = request.uri().authority().map(|authority| authority.as_str());
    name_of(authority.or_else(field).unwrap_or_default())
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
    fn only_own_and_allowed_web_pages_are_served() {
        let own = Access { advertised: vec!["db".into()], ..Access::default() };
        let settings = [
            own.clone(),
            Access { origins: Allowed::of(["http://page:80"]), ..own.clone() },
            Access { origins: Allowed::All, ..own.clone() },
            Access { hosts: Allowed::All, ..own.clone() },
            Access { hosts: Allowed::of(["other"]), ..own },
        ];
        let rebound = [421, 421, 200, 200, 200];
        let foreign = [403, 403, 200, 403, 403];
        for (line, fields, statuses) in [
            ("POST /v3/watch", "host=other", [200; 5]),
            ("POST /v3/watch", "host=DB:1 origin=https://DB:1", [200; 5]),
            ("POST /v3/watch", "host=[::1]:1 origin=http://[::1]:1", [200; 5]),
            ("POST /v3/watch", "host=db:1 origin=http://page", [403, 200, 200, 403, 403]),
            ("POST /v3/watch", "host=db:1 origin=http://db:2", foreign),
            ("POST /v3/watch", "host=db:1 origin=null", foreign),
            ("POST /v3/watch", "host=db:1 origin=db:1", foreign),
            ("POST /v3/watch", "host=other origin=http://other", rebound),
            ("GET /metrics", "host=localhost origin=http://other", foreign),
            ("GET /metrics", "host=localhost sec-fetch-site=cross-site", [200; 5]),
            ("GET /metrics", "host=other accept-language=en", rebound),
            ("GET /metrics", "host=other accept-language=* sec-fetch-mode=cors", [200; 5]),
        ] {
            let (method, path) = line.split_once(' ').expect("a method and a path");
            let request = Request::builder().method(method).uri(path);
            let pairs = fields.split(' ').filter_map(|field| field.split_once('='));
            let request = pairs.fold(request, |all, (name, value)| all.header(name, value));
            let request = request.body(()).expect("is valid");
            let found = settings.each_ref().map(|access| {
                let refusal = access.foreign_request(&request, Transport::Plain);
                refusal.map_or(200, |reply| reply.status().as_u16())
            });
            assert_eq!(found, statuses, "{line} {fields}");
        }
    }

    #[test]
    fn a_client_certificate_is_refused_for_foreign_origins_unless_they_are_listed() {
        let listed = Allowed::of(["https://Page:443", "http://page:8080"]);
        // `passes`: whether the request is allowed with `--cors=*`, and with the list above.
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
            let found = [Allowed::All, listed.clone()].map(|origins| {
                let access = Access { origins, ..Access::default() };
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
