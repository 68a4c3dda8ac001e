//! Chooses the HTTP proxy for a request from `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and
//! `NO_PROXY`. A variable in lower case wins over its upper case.
//!
//! Laws:
//!  1. A malformed variable fails the requests that need it, so that they do not bypass the proxy.
//!     Only `ALL_PROXY` is ignored if it has another scheme, because it often names a SOCKS proxy.
//!  2. No error contains a variable's value, which can hold a password.
//!  3. A request to a loopback address skips a proxy on another machine, because that proxy would
//!     connect to its own loopback.
//!
//! Worked example: with `HTTPS_PROXY=proxy:3128` and `NO_PROXY=.internal,10.0.0.0/8`, a request to
//! `https://s3.amazonaws.com` goes through the proxy, and one to `https://minio.internal` does not.

pub(crate) use holdfast_client::http_proxy::Proxy;
use holdfast_client::http_proxy::{ip, is_loopback};
use holdfast_core::store::Cause;
use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use url::Url;

use crate::datadir::cause::unfit;

pub(crate) struct Proxies {
    secure: Option<Named>,
    plain: Option<Named>,
    exceptions: String,
}

struct Named {
    proxy: Result<Proxy, Cause>,
    is_on_loopback: bool,
}

impl Proxies {
    /// `variable` returns the value of a variable that is set.
    pub(crate) fn read<'a>(variable: impl Fn(&str) -> Option<&'a str>) -> Proxies {
        let first = |names: &[&str]| {
            let mut names = names.iter().flat_map(|name| [name.to_string(), name.to_uppercase()]);
            names.find_map(|name| Some((variable(&name)?, name)))
        };
        let proxy = |name| {
            let (value, name) = first(&[name, "all_proxy"])?;
            let form = "write it as http://host:port or http://user:password@host:port";
            let url = url_of(value);
            let is_on_loopback = url.as_ref().and_then(Url::host_str).is_some_and(is_loopback);
            let proxy = url.as_ref().and_then(Proxy::at);
            let proxy = proxy.ok_or_else(|| unfit(format!("{name} is no HTTP proxy: {form}")));
            let scheme = value.split_once("://").map(|(scheme, _)| scheme.to_lowercase());
            let is_for_http = matches!(scheme.as_deref(), None | Some("http" | "https"));
            let counts = is_for_http || !name.eq_ignore_ascii_case("all_proxy");
            counts.then_some(Named { proxy, is_on_loopback })
        };
        let exceptions = first(&["no_proxy"]).map_or("", |(value, _)| value).to_lowercase();
        Proxies { secure: proxy("https_proxy"), plain: proxy("http_proxy"), exceptions }
    }

    pub(crate) fn of(&self, uri: &Uri) -> Result<Option<&Proxy>, Cause> {
        let host = uri.host().unwrap_or_default().to_lowercase();
        if is_excepted(&self.exceptions, uri) {
            return Ok(None);
        }
        let named = if super::is_secure(uri) { &self.secure } else { &self.plain };
        let named = named.as_ref().filter(|named| named.is_on_loopback || !is_loopback(&host));
        named.map(|named| named.proxy.as_ref().map_err(Cause::clone)).transpose()
    }
}

fn url_of(text: &str) -> Option<Url> {
    let scheme = if text.contains("://") { "" } else { "http://" };
    Url::parse(&format!("{scheme}{text}")).ok()
}

/// Whether `NO_PROXY` covers a server. The matcher knows no ports, spaces, brackets or `*.domain`,
/// and its `*` covers no address. So the items are rewritten first.
fn is_excepted(exceptions: &str, uri: &Uri) -> bool {
    let port = format!(":{}", super::port_of(uri));
    let items = exceptions.split([',', ' ']).map(|item| {
        match item.strip_suffix(&port).filter(|_| ip(item).is_none()).unwrap_or(item) {
            "*" => "*,0.0.0.0/0,::/0,".to_owned(),
            name => name.trim_start_matches(['*', '.']).replace(['[', ']'], "") + ",",
        }
    });
    Matcher::builder().all("proxy").no(String::from_iter(items)).build().intercept(uri).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(variables: &[(&str, &str)], url: &str) -> Result<Option<String>, String> {
        let value = |name: &str| variables.iter().find(|one| one.0 == name).map(|one| one.1);
        let proxies = Proxies::read(value);
        Ok(proxies.of(&url.parse().expect("a URL"))?.map(|proxy| proxy.address.clone()))
    }

    #[test]
    fn the_scheme_of_a_request_chooses_the_proxy_variable() {
        let variables =
            [("HTTPS_PROXY", "a:1"), ("https_proxy", "b:2"), ("ALL_PROXY", "https://c")];
        assert_eq!(chosen(&variables, "https://s3"), Ok(Some("b:2".to_owned())));
        assert_eq!(chosen(&variables, "http://s3"), Ok(Some("c:443".to_owned())));
        assert_eq!(chosen(&variables[..2], "http://s3"), Ok(None));
        for wrong in ["socks5://a:1", "http://ann:12/hunter2@a:1", "http://ann:hunter2@"] {
            let why = chosen(&[("HTTP_PROXY", wrong)], "http://s3").expect_err(wrong);
            assert!(why.starts_with("HTTP_PROXY is no") && !why.contains("hunter2"), "{why}");
        }
    }

    #[test]
    fn a_store_on_loopback_is_reached_only_through_a_proxy_on_loopback() {
        for store in ["http://127.0.0.2:9000", "http://LocalHost", "http://[::1]:9000"] {
            for remote in ["a:1", "http://10.0.0.1:1", "socks5://a:1", "http://"] {
                assert_eq!(chosen(&[("HTTP_PROXY", remote)], store), Ok(None), "{remote} {store}");
            }
            for local in ["127.0.0.1:1", "localhost:1", "[::1]:1"] {
                assert_eq!(chosen(&[("HTTP_PROXY", local)], store), Ok(Some(local.to_owned())));
            }
        }
    }

    #[test]
    fn a_socks_url_in_all_proxy_is_ignored() {
        for name in ["ALL_PROXY", "all_proxy"] {
            assert_eq!(chosen(&[(name, "socks5://a:1")], "https://s3"), Ok(None));
            let mistyped = chosen(&[(name, "http://user:pa#ss@proxy:3128")], "https://s3");
            assert!(mistyped.is_err_and(|why| why.contains(name) && !why.contains("pa#ss")));
        }
    }

    #[test]
    fn no_proxy_matches_domains_addresses_and_networks() {
        for (exceptions, url, is_direct) in [
            ("*", "http://s3", true),
            ("*", "http://10.1.2.3", true),
            ("*:80", "http://[fd12::1]", true),
            ("x *.example.org", "http://s3.example.org", true),
            ("", "http://s3", false),
            ("x, Example.org", "http://s3.example.org", true),
            (".example.org", "http://example.org", true),
            ("example.org", "http://badexample.org", false),
            ("example.org:80", "http://example.org", true),
            ("example.org:9000", "http://example.org", false),
            ("10.0.0.0/8", "http://10.1.2.3:9000", true),
            ("10.0.0.0/16", "http://10.1.2.3", false),
            ("2.3", "http://10.1.2.3", false),
            ("::1", "http://[::1]:1", true),
            ("[::1]:80", "http://[::1]", true),
            ("fd00::/8", "http://[fd12::1]", true),
        ] {
            let proxy = chosen(&[("http_proxy", "a:1"), ("NO_PROXY", exceptions)], url);
            assert_eq!(proxy.map(|proxy| proxy.is_none()), Ok(is_direct), "{exceptions} {url}");
        }
    }
}
