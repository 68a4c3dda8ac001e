//! Connects the client to members in other processes. They may be Holdfast's or etcd's.
//!
//! Worked example: `Client::connect("10.0.0.1:2379,10.0.0.2:2379")` calls the first member that
//! answers, and the other one when that member fails.

use std::path::Path;

use holdfast_client::client::Client as Transport;
use holdfast_client::options::{Caller, Options, PINGS, RECEIVE_MAX};
use holdfast_client::secure::{ClientTls, Secure};
use holdfast_client::target::Target;

use super::{Client, TIMEOUT};
use crate::error::{ConfigError, Error};

impl Client {
    /// Connects to a cluster of Holdfast or of etcd over the network. Pass [`Endpoints`], or their
    /// URLs separated by commas. [`Client::with_user`] adds a login.
    ///
    /// The client changes to another member when its connection breaks, or has been silent for 15
    /// seconds during a call or a watch. The runtime must have I/O and timers.
    ///
    /// # Errors
    /// - [`Error::Config`]: an endpoint is no address, or a file for TLS cannot be used.
    /// - [`Error::Unavailable`]: no member has answered in ten seconds. The reason names each endpoint.
    pub async fn connect(endpoints: impl Into<Endpoints>) -> Result<Client, Error> {
        let client = Client { transport: endpoints.into().transport()?, timeout: TIMEOUT };
        let attempt = client.timed().explaining();
        match attempt.connect().await {
            Ok(()) => Ok(client),
            Err(_) => Err(Error::Unavailable { reason: attempt.unreached().join("; ") }),
        }
    }
}

/// The addresses of a cluster's members, and the client's TLS files, which are in PEM format.
///
/// A URL with `https://` uses TLS. One without a scheme uses TLS if any file is given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Endpoints {
    urls: Vec<String>,
    /// Whether a URL had a user or a password. The URLs are not kept then, so that no message shows them.
    has_login: bool,
    authority: Option<String>,
    /// The certificate and its key.
    own: Option<(String, String)>,
}

impl Endpoints {
    /// URLs as `etcdctl --endpoints` takes them, such as `https://10.0.0.1:2379`.
    pub fn new(urls: impl IntoIterator<Item = impl AsRef<str>>) -> Endpoints {
        let urls = urls.into_iter().map(|url| url.as_ref().trim().to_owned());
        let urls: Vec<_> = urls.filter(|url| !url.is_empty()).collect();
        match urls.iter().any(|url| url.contains('@') && !url.starts_with("unix")) {
            true => Endpoints { has_login: true, ..Endpoints::default() },
            false => Endpoints { urls, ..Endpoints::default() },
        }
    }

    /// Trusts the certificate authorities in this file, instead of the system's.
    pub fn trust(self, authority: impl AsRef<Path>) -> Endpoints {
        Endpoints { authority: Some(text(authority)), ..self }
    }

    /// Presents this certificate to the members. Each new connection reads the files again.
    pub fn certificate(self, certificate: impl AsRef<Path>, key: impl AsRef<Path>) -> Endpoints {
        Endpoints { own: Some((text(certificate), text(key))), ..self }
    }

    fn transport(self) -> Result<Transport, ConfigError> {
        if self.has_login {
            let advice = "an endpoint has a user or a password: give them to Client::with_user";
            return Err(ConfigError::Endpoints(advice.into()));
        }
        if self.urls.is_empty() {
            return Err(ConfigError::Endpoints("there is no endpoint: give a member's URL".into()));
        }
        let has_files = self.authority.is_some() || self.own.is_some();
        let is_plain = |url: &&String| Target::of(url).is_ok_and(|it| it.is_secure == Some(false));
        if let Some(url) = self.urls.iter().find(is_plain).filter(|_| has_files) {
            return Err(ConfigError::UrlWithoutTls(url.clone()));
        }
        let (cacert, (cert, key)) =
            (self.authority.unwrap_or_default(), self.own.unwrap_or_default());
        let (insecure_transport, skip_verify) = (!has_files, false);
        let report = |why: &str| tracing::warn!(why, "cannot connect to a member");
        let tls = ClientTls { cacert, cert, key, insecure_transport, skip_verify, report };
        let options = Options {
            endpoints: self.urls,
            dial_timeout: TIMEOUT,
            keepalive: PINGS,
            // The members check the sizes of requests.
            send_max: usize::MAX,
            receive_max: RECEIVE_MAX,
            secure: Secure::new(tls),
            caller: Caller::Nobody,
        };
        Transport::new(options)
            .map_err(|exit| ConfigError::Endpoints(without_flags(exit.sentence())))
    }
}

/// Rewords a transport error that names flags of `holdfast ctl`, which a library caller has not used.
fn without_flags(message: &str) -> String {
    let message = message.replace("--cacert ", "the authority ");
    message.replace("--cert ", "the certificate ").replace("--key ", "the key ")
}

/// URLs separated by commas, as in the variable `ETCD_ENDPOINTS` of `holdfast test-cluster`.
impl<S: AsRef<str>> From<S> for Endpoints {
    fn from(urls: S) -> Endpoints {
        Endpoints::new(urls.as_ref().split(','))
    }
}

fn text(path: impl AsRef<Path>) -> String {
    path.as_ref().to_string_lossy().into_owned()
}
