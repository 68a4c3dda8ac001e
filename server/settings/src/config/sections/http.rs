//! Reads the flags of HTTP for clients: URLs, allowed origins and hosts, the JSON gateway, and
//! profiles.
//!
//! Worked example: with `--listen-client-http-urls http://10.0.0.1:8080`, HTTP is served at that
//! URL, and the URLs of `--listen-client-urls` serve only gRPC.

use holdfast_http::access::{Access, Allowed};

use super::places::bindable;
use crate::config::scan::Values;
use crate::config::{Config, ConfigError, MemberUrl};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpFlags {
    /// `--listen-client-http-urls`; may be empty.
    pub listen: Vec<MemberUrl>,
    /// `--cors`, `--host-whitelist`. [`Config::access`] adds the advertised hosts.
    pub access: Access,
    /// `--enable-console`; `None` for `auto`.
    pub console: Option<bool>,
    /// `--enable-grpc-gateway`
    pub gateway: bool,
    /// `--enable-pprof`. The log level `debug` switches it on, too, as in etcd.
    pub profiles: bool,
}

/// Reads the flags. `clients` are the URLs of `--listen-client-urls`.
pub(in crate::config) fn read(
    values: &Values,
    clients: &[MemberUrl],
) -> Result<HttpFlags, ConfigError> {
    let listen = bindable(values.urls("listen-client-http-urls"))?;
    if let Some(both) = listen.iter().find(|url| clients.iter().any(|own| own.is_same_place(url))) {
        return Err(ConfigError::unfit(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {both}"
        )));
    }
    let hosts = Allowed::of(values.list("host-whitelist"));
    let console =
        (values.text("enable-console") != "auto").then(|| values.switch("enable-console"));
    Ok(HttpFlags {
        listen,
        access: Access { origins: origins(&values.list("cors"))?, hosts, advertised: Vec::new() },
        console,
        gateway: values.switch("enable-grpc-gateway"),
        profiles: values.switch("enable-pprof") || values.text("log-level") == "debug",
    })
}

impl Config {
    /// The origins and hosts that HTTP requests may have. A program that embeds a member may change
    /// the advertised URLs after the flags are read.
    pub fn access(&self) -> Access {
        let advertised = self.advertise_client.iter().map(|url| url.host().to_owned()).collect();
        Access { advertised, ..self.http.access.clone() }
    }
}

/// Reads `--cors`: `*`, nothing, or URLs without a path.
fn origins(origins: &[&str]) -> Result<Allowed, ConfigError> {
    for origin in origins.iter().filter(|_| origins != ["*"]) {
        MemberUrl::parse(origin).map_err(|error| {
            let text = origins.join(",");
            ConfigError::usage(format!("invalid value {text:?} for flag -cors: {error}"))
        })?;
    }
    Ok(Allowed::of(origins.iter().copied()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_urls() {
        let origins = |text| origins(&crate::config::value::list(text));
        assert_eq!(["", "*"].map(origins), [Ok(Allowed::Unset), Ok(Allowed::All)]);
        let two = origins("https://a.example:443, http://b:80");
        assert_eq!(two, Ok(Allowed::of(["https://a.example:443", "http://b:80"])));
        for bad in ["a", "http://a", "http://a:80/x", "*,http://a:80", "ftp://a:80", ","] {
            assert_eq!(origins(bad).expect_err(bad).exit_code, 2, "{bad}");
        }
    }
}
