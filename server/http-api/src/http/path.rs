//! Reads the path of a request as etcd's router does.
//!
//! Laws: (1) a path with empty segments, `.` or `..` is redirected, never served; (2) all other
//! spellings of a path become one, before any check looks at the path; (3) a redirect stays on this
//! host.
//!
//! Worked example: `/v3beta/kv/%72ange` becomes `/v3/kv/range`. `/v3//kv/range` is answered with the
//! status 307 and `Location: /v3/kv/range`.

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use percent_encoding::percent_decode_str;

use super::{Body, Reply, error, typed};

/// Normalizes the path of a request. `has_gateway` tells whether `/v3/` is served. Returns a
/// response if the path is malformed or is redirected.
pub(crate) fn normalize<B>(request: &mut Request<B>, has_gateway: bool) -> Option<Reply> {
    let malformed = || Some(error(StatusCode::BAD_REQUEST, "400 Bad Request"));
    let given = request.uri().path();
    if !given.starts_with('/') {
        return None;
    }
    let Some(mut path) = decoded(given) else { return malformed() };
    let mut escaped = given.to_owned();
    if has_gateway && let Some(rest) = path.strip_prefix("/v3beta/") {
        // This is an old name of `/v3/`.
        path = format!("/v3/{rest}");
        escaped.clone_from(&path);
    }
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut clean = cleaned(&escaped);
    if has_gateway && clean == "/v3" {
        clean.push('/');
    }
    if clean != escaped {
        // Escapes backslashes: browsers read them as slashes, and `//` would redirect to another host.
        return Some(redirect(request.method(), &(clean.replace('\\', "%5C") + &query)));
    }
    if path.starts_with("/v3/") {
        // Only the gateway treats an escaped slash as a separator.
        path = path.replace("%2F", "/").replace("%2f", "/");
    }
    if path != given {
        let mut parts = request.uri().clone().into_parts();
        parts.path_and_query = (path + &query).parse().ok();
        let Ok(place) = Uri::from_parts(parts) else { return malformed() };
        *request.uri_mut() = place;
    }
    None
}

/// Decodes the characters that need no escape (RFC 3986, 2.3). `None` if an escape is malformed.
fn decoded(path: &str) -> Option<String> {
    let mut parts = path.split('%');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        let escape = format!("%{digits}");
        let [byte] = percent_decode_str(&escape).collect::<Vec<u8>>()[..] else { return None };
        match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            true => text.push(char::from(byte)),
            false => text.push_str(&escape),
        }
        text.push_str(rest);
    }
    Some(text)
}

/// Removes empty segments, `.` and `..`. A slash at the end stays.
fn cleaned(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    if path.ends_with('/') {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

pub(super) fn redirect(method: &Method, place: &str) -> Reply {
    let mut reply = Response::new(Body::whole(Bytes::new()));
    if [Method::GET, Method::HEAD].contains(method) {
        let escapes = [("&", "&amp;"), ("<", "&lt;"), (">", "&gt;"), ("\"", "&#34;")];
        let link = escapes.iter().fold(place.to_owned(), |text, (from, to)| text.replace(from, to));
        let page = format!("<a href=\"{link}\">Temporary Redirect</a>.\n\n");
        reply = typed(StatusCode::OK, "text/html; charset=utf-8", page);
    }
    *reply.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    if let Ok(place) = HeaderValue::from_str(place) {
        reply.headers_mut().insert(header::LOCATION, place);
    }
    reply
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The normalized path that is served, or else the status and the `Location` of the response.
    fn routed(place: &str) -> Result<String, (u16, String)> {
        let mut request = Request::post(place).body(()).expect("it is a URI");
        let Some(reply) = normalize(&mut request, true) else {
            return Ok(request.uri().to_string());
        };
        let location = reply.headers().get(header::LOCATION).map(HeaderValue::as_bytes);
        Err((reply.status().as_u16(), String::from_utf8_lossy(location.unwrap_or(b"")).into()))
    }

    /// The results are those of etcd 3.7.1.
    #[test]
    fn spellings_of_a_path_are_served_or_redirected_as_by_etcd() {
        for place in [
            "/v3/kv/%72ange",
            "/v3/kv%2Frange",
            "/%763/kv/range",
            "/v3beta/kv/%72ange",
            "/v3%62eta/kv/range",
        ] {
            assert_eq!(routed(place), Ok("/v3/kv/range".into()), "{place}");
        }
        assert_eq!(routed("http://a/h%65alth?b=%20"), Ok("http://a/health?b=%20".into()));
        for unknown in ["/v3%2Fkv/range", "/v3/kv/%2572ange", "/v3beta", "/health/", "/v3/kv/%ff"] {
            assert_eq!(routed(unknown), Ok(unknown.into()));
        }
        for (place, location) in [
            ("/v3//kv/range", "/v3/kv/range"),
            ("//v3/kv/range?a=%20b", "/v3/kv/range?a=%20b"),
            ("/v3/kv/./range", "/v3/kv/range"),
            ("/v3/x/../kv/range", "/v3/kv/range"),
            ("/v3beta//kv/range", "/v3/kv/range"),
            ("/v3/kv/range//", "/v3/kv/range/"),
            ("/v3", "/v3/"),
            ("/v3/.", "/v3/"),
            ("/v3/..", "/"),
            ("/version/.", "/version"),
        ] {
            assert_eq!(routed(place), Err((307, location.into())), "{place}");
        }
        assert_eq!(routed("/v3/kv/%zz"), Err((400, String::new())));
    }

    proptest! {
        #[test]
        fn a_redirect_stays_on_this_host(place in r"/(/|\.|\\|%|2e|2F|5C|v3|beta|a|é){0,12}") {
            prop_assume!(place.parse::<Uri>().is_ok());
            if let Err((307, location)) = routed(&place) {
                prop_assert!(location.starts_with('/') && !location[1..].starts_with(['/', '\\']));
            }
        }
    }
}
