//! Calls the client URLs of an etcd, for the parts of a comparison that its peer URLs do not serve.
//!
//! Law: this member has a client and a peer certificate, and an etcd's client URLs may trust
//! either. So after a failure, the next client for that etcd uses the other one.
//!
//! Worked example: etcd refuses `--cert-file`, which is only for servers. The next round uses `--peer-cert-file`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_client::client::Client;
use holdfast_client::options::{Caller, Options};
use holdfast_client::secure::{ClientTls, Secure};
use holdfast_core::id::MemberId;
use holdfast_core::store::{Cause, FaultKind};
use holdfast_net::proto::stub::Rpc;
use holdfast_settings::config::TlsFlags;
use prost::Message;
use tokio::time::Instant;
use tonic::Code;

use super::Pair;

/// The variable with the name and the password of a user who has the role root.
const USER_VARIABLE: &str = "HOLDFAST_TAKEOVER_USER";

const PATIENCE: Duration = Duration::from_secs(10);

/// For each etcd: the number of clients created so far, and the last client if it works.
#[derive(Default)]
pub(super) struct Sources(BTreeMap<MemberId, (usize, Option<Source>)>);

pub(super) struct Source {
    name: String,
    client: Client,
    /// The cached users and roles of etcd: their auth revision, and a description of each by its name.
    pub users: (u64, BTreeMap<String, String>),
}

impl Sources {
    pub(super) fn take(&mut self, pair: &Pair<'_>) -> Result<Source, Cause> {
        self.0.retain(|id, _| pair.takeover.etcd(*id).is_some());
        let (made, kept) = self.0.entry(pair.etcd.id).or_default();
        if let Some(source) = kept.take() {
            return Ok(source);
        }
        *made += 1;
        Ok(Source {
            name: pair.etcd.name.clone(),
            client: client(pair, *made - 1)?,
            users: Default::default(),
        })
    }

    /// Keeps a working client for the next round.
    pub(super) fn keep(&mut self, pair: &Pair<'_>, source: Source) {
        self.0.entry(pair.etcd.id).or_default().1 = Some(source);
    }
}

impl Source {
    /// Makes a call. An error includes advice for the operator.
    pub(super) async fn ask<Q: Message, A: Message + Default>(
        &self,
        method: &Rpc<Q, A>,
        request: Q,
    ) -> Result<A, Cause> {
        self.client.until(Instant::now() + PATIENCE).ask(method, &request).await.map_err(|failure| {
            let (kind, remedy) = match failure.status.code() {
                Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated | Code::FailedPrecondition => {
                    (FaultKind::Setting, format!("start this member with {USER_VARIABLE}=NAME:PASSWORD of a user with the role root"))
                }
                _ => (FaultKind::Connection, "check that this member reaches those URLs, and that they accept --cert-file or --peer-cert-file".into()),
            };
            let why = failure.status.message().escape_debug();
            kind.because(format!("a call to the client URLs of {:?} has failed ({why}). If that lasts, {remedy}", self.name))
        })
    }
}

/// Makes a client. Attempts alternate between this member's client and peer certificates.
fn client(pair: &Pair<'_>, attempt: usize) -> Result<Client, Cause> {
    let TlsFlags { clients, peers, .. } = &pair.takeover.tls;
    let tls = [clients, peers][attempt % 2];
    let files = tls.outgoing.as_ref().or(tls.own.as_ref());
    let text =
        |path: Option<&PathBuf>| path.map(|path| path.display().to_string()).unwrap_or_default();
    let secure = Secure::new(ClientTls {
        cacert: text(tls.trusted_ca.as_ref()),
        cert: text(files.map(|files| &files.certificate)),
        key: text(files.map(|files| &files.key)),
        insecure_transport: true,
        skip_verify: clients.auto,
        report: |error| tracing::warn!(error, "no TLS with a client URL of etcd"),
    });
    let caller = match std::env::var(USER_VARIABLE).ok().filter(|user| !user.is_empty()) {
        Some(user) => {
            let (name, password) = user.split_once(':').ok_or_else(|| {
                FaultKind::Setting.because(format!("{USER_VARIABLE} must be NAME:PASSWORD"))
            })?;
            Caller::User(name.into(), password.into())
        }
        None => Caller::Nobody,
    };
    let endpoints = pair.etcd.client_urls.clone();
    let options =
        Options { endpoints, dial_timeout: PATIENCE, secure, caller, ..Options::default() };
    Client::new(options).map_err(|exit| {
        FaultKind::Setting
            .because(format!("the client URLs of {:?} cannot be called: {exit:?}", pair.etcd.name))
    })
}
