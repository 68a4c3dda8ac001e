//! The client of a command: a client of the cluster with the command's time limit and output format.

use std::ops::Deref;
use std::sync::Arc;

use holdfast_client::client::{Client as ClusterClient, text};
use holdfast_client::exit::Exit;
use holdfast_client::method as pb;
use holdfast_client::options::Caller;
use holdfast_core::api::rejection::Rejection;
use holdfast_net::proto::stub::Rpc;
use prost::Message;

use super::Session;
use super::print::Answer;
use super::settings::Settings;

/// Calls one cluster. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Client {
    pub settings: Arc<Settings>,
    cluster: ClusterClient,
}

impl Client {
    /// A client for a command, with the settings of its flags.
    pub async fn of(session: &mut Session) -> Result<Client, Exit> {
        Client::new(Settings::of(session).await?)
    }

    /// A client that connects when it is first needed. If it gets no connection, it prints the
    /// causes to the standard error.
    ///
    /// # Errors
    /// An endpoint is no address, or a file for TLS cannot be used.
    pub fn new(settings: Settings) -> Result<Client, Exit> {
        let Client { settings, cluster } = Client::quiet(settings)?;
        Ok(Client { settings, cluster: cluster.explaining() })
    }

    /// Like [`Client::new`], but prints nothing. For a caller that expects endpoints to be down, or
    /// has a log.
    pub(crate) fn quiet(settings: Settings) -> Result<Client, Exit> {
        let cluster = ClusterClient::new(settings.options())?.until(settings.deadline);
        Ok(Client { settings: Arc::new(settings), cluster })
    }

    /// The same client without a time limit for its calls.
    pub fn patient(&self) -> Client {
        Client { settings: self.settings.clone(), cluster: self.cluster.patient() }
    }

    /// The same client with a time limit that starts now.
    pub(crate) fn restarted(&self) -> Client {
        let settings = self.settings.with_new_deadline();
        Client { cluster: self.cluster.until(settings.deadline), settings: Arc::new(settings) }
    }

    /// A client with the same login, a new connection, and a time limit that starts now.
    pub(crate) async fn connect_again(&self) -> Result<Client, Exit> {
        let (settings, cluster) = (self.settings.clone(), self.cluster.with_same_login().await);
        let client = Client { settings, cluster }.restarted();
        client.connect().await?;
        Ok(client)
    }

    /// A client with a token in place of the password. A learner refuses logins, but accepts a
    /// voter's token.
    pub(crate) async fn with_token(&self) -> Result<Client, Exit> {
        let Caller::User(name, password) = &self.settings.caller else { return Ok(self.clone()) };
        let request = pb::AuthenticateRequest { name: text(name)?, password: text(&password.0)? };
        let caller = match self.restarted().ask_idempotent(&pb::AUTHENTICATE, &request).await {
            Ok(answer) => Caller::Token(answer.token.as_str().into()),
            Err(failure) if failure.is(Rejection::AuthNotEnabled) => Caller::Nobody,
            Err(failure) => return Err(failure.into()),
        };
        Client::new(Settings { caller, ..self.settings.with_new_deadline() })
    }

    /// Makes a call and prints its answer. No call is made if the chosen output format does not
    /// support the answer.
    ///
    /// # Errors
    /// As [`ClusterClient::ask`], or the answer does not have the output format.
    pub async fn perform<Q: Message, A: Message + Default>(
        &self,
        method: &Rpc<Q, A>,
        request: &Q,
        shown: impl Fn(A) -> Answer,
    ) -> Result<(), Exit> {
        self.settings.printer.text(&shown(A::default()))?;
        let answer = self.ask(method, request).await?;
        self.settings.printer.show(&shown(answer))
    }
}

impl Deref for Client {
    type Target = ClusterClient;

    fn deref(&self) -> &ClusterClient {
        &self.cluster
    }
}
