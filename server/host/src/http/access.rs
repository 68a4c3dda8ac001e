//! Checks the host and the origin of HTTP requests.
//!
//! `--host-whitelist` keeps web pages from reaching a member under a name of their own (DNS
//! rebinding). `--cors` tells browsers whose pages may read the answers.
//!
//! Law: the list of hosts applies only to connections without TLS. With TLS, the browser itself
//! refuses the certificate of another name.
//!
//! Worked example: with `--host-whitelist db.local`, a request with `Host: evil.example` is
//! answered with the status 421.

use http::{HeaderMap, HeaderValue, Request, StatusCode, header};

use super::{Reply, error};
use crate::config::Access;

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

    /// Refuses a WebSocket to a page that may not read answers. Browsers let every page connect,
    /// and leave it to the server to check the page's origin. Pages from this host are allowed.
    pub fn foreign_page<B>(&self, request: &Request<B>) -> Option<Reply> {
        let field = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
        let origin = request.headers().get(header::ORIGIN)?;
        let origin = String::from_utf8_lossy(origin.as_bytes());
        let place = origin.split_once("://").map(|(_, place)| place);
        if self.origins.has(&origin) || (place.is_some() && place == field(header::HOST)) {
            return None;
        }
        let text = format!("The origin {origin:?} of this page is not on the list of --cors.");
        Some(error(StatusCode::FORBIDDEN, &text))
    }

    /// Adds the fields that a browser needs to show an answer to a page of the request's origin.
    pub fn allow(&self, request: &HeaderMap, response: &mut HeaderMap) {
        let origin = match (&self.origins.0, request.get(header::ORIGIN)) {
            (None, _) => HeaderValue::from_static("*"),
            (Some(_), Some(origin)) if origin.to_str().is_ok_and(|name| self.origins.has(name)) => {
                origin.clone()
            }
            _ => return,
        };
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        let fields = HeaderValue::from_static("accept, content-type, authorization");
        response.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        response.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, fields);
    }
}

/// `host` of `host:port`; an address of IPv6 without its brackets.
pub(super) fn name_of(place: &str) -> &str {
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
    use crate::config::Allowed;

    #[test]
    fn a_host_is_named_without_its_port() {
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
    fn pages_may_connect_from_listed_origins_and_from_this_host() {
        let refuses = |origins: Allowed, origin: &str| {
            let request = Request::get("/v3/watch").header("host", "db:2379");
            let request = match origin {
                "" => request,
                origin => request.header("origin", origin),
            };
            let access = Access { origins, ..Access::default() };
            access.foreign_page(&request.body(()).expect("is valid")).is_some()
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
    fn no_names_allow_everything() {
        for names in [vec!["*"], vec![""], vec![], vec!["a", "*"]] {
            assert!(Allowed::of(names.clone()).has("x"), "{names:?}");
        }
        let allowed = Allowed::of(["a", "b"]);
        assert!(allowed.has("a") && !allowed.has("x") && !allowed.has("*") && !allowed.has(""));
    }
}
