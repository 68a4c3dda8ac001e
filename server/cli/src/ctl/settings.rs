//! The settings of a command, from the global flags and their variables.
//!
//! Law: a flag that cannot be used is an error here, before the client connects.
//!
//! Worked example: `--endpoints 10.0.0.1:2379,` with `ETCDCTL_WRITE_OUT=json` gives one endpoint
//! and output in JSON.

use std::time::Duration;

use bytes::Bytes;
use holdfast_client::exit::Exit;
use holdfast_client::options::{Caller, Options, RECEIVE_MAX, SEND_MAX};
use holdfast_client::secure::{ClientTls, Secure, TlsFlags};
use holdfast_core::api::auth::Secret;
use tokio::time::Instant;

use super::client::Client;
use super::command_line::{Action, Invocation};
use super::commands::auth::ask_password;
use super::flags::Flags;
use super::print::Printer;
use super::{Session, complain, env, lookup};

#[derive(Clone, Debug)]
pub struct Settings {
    pub endpoints: Vec<String>,
    pub printer: Printer,
    /// The time limit of a command. Commands that wait for something have none.
    pub time: Duration,
    pub deadline: Instant,
    pub dial_timeout: Duration,
    /// How often to check that the connection is alive, and how long to wait for the answer. An
    /// interval of 0 means never.
    pub keepalive: (Duration, Duration),
    /// The largest request to send, in bytes.
    pub send_max: usize,
    /// The largest answer to take, in bytes.
    pub receive_max: usize,
    pub secure: Secure,
    pub caller: Caller,
}

/// Reads the credentials from the flags whose names begin with the prefix `side`. A user without a
/// password counts as no user, as in etcd's client.
fn caller(flags: &Flags, side: &str, prompt: &str) -> Result<Caller, Exit> {
    let bytes = |name: &str| flags.bytes(&format!("{side}{name}"));
    let (user, password, token) = (bytes("user"), bytes("password"), bytes("auth-jwt-token"));
    let (name, password) = match user.iter().position(|byte| *byte == b':') {
        _ if !token.is_empty() => {
            return Ok(Caller::Token(Secret(Bytes::copy_from_slice(token))));
        }
        _ if user.is_empty() => return Ok(Caller::Nobody),
        _ if !password.is_empty() => (user, password.to_vec()),
        Some(colon) => (&user[..colon], user[colon + 1..].to_vec()),
        None => {
            let asked = ask_password(prompt);
            (user, asked.map_err(Exit::error)?)
        }
    };
    Ok(match name.is_empty() || password.is_empty() {
        true => Caller::Nobody,
        false => Caller::User(name.to_vec(), Secret(password.into())),
    })
}

impl Settings {
    /// Reads the environment and the global flags of a session.
    ///
    /// # Errors
    /// A flag and its variable are both set, or a flag has a wrong value or does not fit the
    /// others.
    pub async fn of(session: &mut Session) -> Result<Settings, Exit> {
        let warnings = env::apply(&mut session.invocation, &session.env)?;
        warnings
            .iter()
            .for_each(|variable| complain(&holdfast_client::exit::unrecognized(variable)));
        let flags = &session.invocation.flags;
        if flags.switch("debug") {
            let mut names = session.invocation.inherited.clone();
            names.sort_unstable();
            let line = |name| {
                let value = flags.printed(name);
                let value = match name {
                    "key" if !value.is_empty() => holdfast_tls::secrets::file(value.as_ref()),
                    _ => holdfast_tls::secrets::value(name, &value),
                };
                format!("{}={value}\n", env::variable(name))
            };
            names.into_iter().for_each(|name| complain(&line(name)));
        }
        for name in ["cert", "key", "cacert"] {
            if flags.changed(name) && flags.text(name).is_empty() {
                return Err(Exit::bad_args(format!("empty string is passed to --{name} option")));
            }
        }
        let (send, receive) = (flags.number("max-request-bytes"), flags.number("max-recv-bytes"));
        if receive > 0 && send > receive {
            let text = format!(
                "gRPC message recv limit ({receive} bytes) must be greater than send limit ({send} bytes)"
            );
            return Err(Exit::new(Exit::BAD_CONNECTION, text));
        }
        let (endpoints, secure) = places(flags).await?;
        let time = time_limit(&session.invocation);
        Ok(Settings {
            endpoints,
            printer: Printer::of(flags)?,
            time,
            deadline: Instant::now() + time,
            dial_timeout: flags.span("dial-timeout").min(LONGEST),
            keepalive: (flags.span("keepalive-time"), flags.span("keepalive-timeout")),
            send_max: bytes(send, SEND_MAX),
            receive_max: bytes(receive, RECEIVE_MAX),
            secure,
            caller: caller(flags, "", "Password: ")?,
        })
    }

    /// Keeps only the URLs with TLS if any endpoint uses TLS, so that the password is not sent in clear.
    pub(crate) fn as_secure(&self, mut urls: Vec<String>) -> Vec<String> {
        let has_tls = |url: &String| self.secure.route(url).is_ok_and(|route| route.tls.is_some());
        if self.endpoints.iter().any(has_tls) {
            urls.retain(has_tls);
        }
        urls
    }

    /// The same settings for another cluster, to which the flags `--dest-*` belong. `endpoints` is
    /// a comma-separated list.
    ///
    /// # Errors
    /// There is no endpoint, or no password.
    pub(crate) fn of_destination(&self, flags: &Flags, endpoints: &str) -> Result<Settings, Exit> {
        Ok(Settings {
            endpoints: named(endpoints.split(','))?,
            secure: Secure::of(flags, "dest-"),
            caller: caller(flags, "dest-", "Destination Password: ")?,
            ..self.clone()
        })
    }

    /// The same settings for only one endpoint, with a time limit that starts now.
    pub(crate) fn for_endpoint(&self, endpoint: &str) -> Settings {
        Settings { endpoints: vec![endpoint.to_owned()], ..self.with_new_deadline() }
    }

    pub(crate) fn with_new_deadline(&self) -> Settings {
        Settings { deadline: Instant::now() + self.time, ..self.clone() }
    }

    pub(super) fn options(&self) -> Options {
        Options {
            endpoints: self.endpoints.clone(),
            dial_timeout: self.dial_timeout,
            keepalive: self.keepalive,
            send_max: self.send_max,
            receive_max: self.receive_max,
            secure: self.secure.clone(),
            caller: self.caller.clone(),
        }
    }

    /// A client that has connected to one of the endpoints, within the time limit.
    ///
    /// # Errors
    /// No endpoint answers, or the login fails.
    pub async fn connect(&self) -> Result<Client, Exit> {
        let client = Client::new(self.clone())?;
        client.connect().await?;
        Ok(client)
    }
}

/// The time limit of a command. For a command that waits, such as `lock`, it covers only the first
/// connection, and 0 means no limit, because etcdctl sets none.
fn time_limit(invocation: &Invocation) -> Duration {
    let given = invocation.flags.span("command-timeout").min(LONGEST);
    match invocation.action {
        // No default limit, because a mirror may be started before its clusters are up.
        Action::MakeMirror if !invocation.flags.changed("command-timeout") => LONGEST,
        Action::Lock | Action::Elect | Action::LeaseKeepAlive | Action::MakeMirror
            if given.is_zero() =>
        {
            LONGEST
        }
        _ => given,
    }
}

/// The endpoints, and the TLS settings for them. The endpoints come from DNS if `--discovery-srv`
/// is given, otherwise from `--endpoints`.
async fn places(flags: &Flags) -> Result<(Vec<String>, Secure), Exit> {
    let (domain, secure) = (flags.text("discovery-srv"), Secure::of(flags, ""));
    if domain.is_empty() {
        return Ok((named(flags.list("endpoints").iter().map(String::as_str))?, secure));
    }
    let found = lookup::endpoints(domain, flags.text("discovery-srv-name")).await;
    let found = found.map_err(Exit::error)?;
    match flags.switch("insecure-discovery") {
        true => Ok((found, secure)),
        // Forged DNS records could name an attacker's host that has a valid certificate. So each
        // certificate must be valid for the domain itself.
        false => Ok((lookup::secure_only(found, domain)?, secure.for_domain(domain))),
    }
}

fn named<'a>(names: impl Iterator<Item = &'a str>) -> Result<Vec<String>, Exit> {
    let names = names.map(|name| name.trim().to_owned()).filter(|name| !name.is_empty());
    match names.collect::<Vec<_>>() {
        none if none.is_empty() => {
            Err(Exit::new(Exit::BAD_CONNECTION, "etcdclient: no available endpoints"))
        }
        names => Ok(names),
    }
}

/// The limit that a flag gives. 0 and less mean the default, as in etcd's client.
pub(crate) fn bytes(given: i64, default: usize) -> usize {
    usize::try_from(given).ok().filter(|bytes| *bytes > 0).unwrap_or(default)
}

/// A year: longer than any wait, but short enough not to overflow an `Instant`.
const LONGEST: Duration = Duration::from_secs(365 * 24 * 3600);

impl TlsFlags for Flags {
    fn tls(&self, prefix: &str) -> ClientTls {
        let text = |name: &str| self.text(&format!("{prefix}{name}")).to_owned();
        let [cacert, cert, key] = ["cacert", "cert", "key"].map(text);
        ClientTls {
            cacert,
            cert,
            key,
            insecure_transport: self.switch(&format!("{prefix}insecure-transport")),
            skip_verify: self.switch(&format!("{prefix}insecure-skip-tls-verify")),
            report: |why| complain(&format!("{why}\n")),
        }
    }
}
