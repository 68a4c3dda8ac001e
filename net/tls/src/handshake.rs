//! The steps of a TLS handshake, as a server or as a client.
//!
//! The thread of the connection reads and writes the bytes. Another thread ([`Runtime::compute`])
//! computes and reads files, because a signature with RSA takes as long as some hundred requests.
//!
//! The callers limit the time and report failures.
//!
//! Law: between two steps, a handshake holds at most [`READ_BYTES`] of input and one message of
//! rustls.
//!
//! Worked example: another thread gets a client's first bytes, reads the certificate if its file
//! has changed, and signs an answer. The connection's thread sends the answer and waits for the
//! client's next bytes.

use std::sync::Arc;

use holdfast_net::runtime::Runtime;
use holdfast_net::tls::{Cutoff, TlsStream, remote_error};
use rustls::pki_types::ServerName;
use rustls::server::Acceptor;
use rustls::{CertificateError, ClientConnection, Connection, Error, NamedGroup, ServerConnection};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use crate::Credentials;
use crate::verify::NOT_ALLOWED;

/// The most bytes that are read for one step. Their plaintext always fits into rustls's buffer.
const READ_BYTES: usize = 4096;

#[derive(Clone, Debug)]
pub(crate) enum Role {
    /// The other side has connected to this member.
    Server,
    /// This member has connected to a server that must have this name.
    Client(ServerName<'static>),
}

#[derive(Debug)]
pub(crate) enum Failure {
    /// The connection was closed or broke during the handshake.
    Gone(String),
    /// The handshake was refused: a wrong message, certificate or address, or the time limit.
    Refused(String),
}

/// The result of one step, with the bytes to send.
struct Step {
    connection: Option<Box<Connection>>,
    answer: Vec<u8>,
    result: Result<(), Failure>,
}

pub(crate) struct Handshake {
    pub credentials: Arc<Credentials>,
    pub role: Role,
    /// `None` before the first step.
    pub connection: Option<Box<Connection>>,
    /// `None` before the last step, and without a revocation list.
    pub cutoff: Option<Arc<Cutoff>>,
}

impl Handshake {
    pub(crate) fn new(credentials: &Arc<Credentials>, role: Role) -> Handshake {
        Handshake { credentials: credentials.clone(), role, connection: None, cutoff: None }
    }

    /// Makes the handshake. `first` holds the bytes that were already read from `stream`.
    pub(crate) async fn make<R: Runtime>(
        &mut self,
        runtime: &R,
        stream: &mut R::Stream,
        first: &[u8],
    ) -> Result<(), Failure> {
        let mut came = first.to_vec();
        if came.is_empty() && matches!(self.role, Role::Server) {
            came = receive(stream).await?;
        }
        loop {
            let step = self.step(runtime, came).await;
            self.connection = step.connection;
            if !step.answer.is_empty() {
                let sent = stream.write_all(&step.answer).await;
                if step.result.is_ok() {
                    sent.map_err(|error| Failure::Gone(error.to_string()))?;
                }
            }
            step.result?;
            if let Some(done) = self.connection.as_ref().filter(|it| !it.is_handshaking()) {
                let admitted = self.credentials.connections.as_ref().map(|open| open.admit(done));
                self.cutoff = admitted.transpose().map_err(Failure::Refused)?;
                return Ok(());
            }
            came = receive(stream).await?;
        }
    }

    /// Passes received bytes to rustls on another thread.
    async fn step<R: Runtime>(&mut self, runtime: &R, came: Vec<u8>) -> Step {
        let _hand = self.credentials.hands.acquire().await.expect("nobody closes it");
        let (credentials, role) = (self.credentials.clone(), self.role.clone());
        let connection = self.connection.take();
        runtime.compute(move || step(&credentials, role, connection, &came)).await
    }

    /// Wraps `io` with this handshake's TLS session. `None` before the first step.
    pub(crate) fn on<IO>(self, io: IO) -> Option<TlsStream<IO>> {
        self.connection.map(|connection| TlsStream::new(io, connection).until(self.cutoff))
    }
}

async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>, Failure> {
    let mut came = vec![0; READ_BYTES];
    match stream.read(&mut came).await {
        Ok(0) => Err(Failure::Gone("EOF".to_owned())),
        Ok(count) => {
            came.truncate(count);
            Ok(came)
        }
        Err(error) => Err(Failure::Gone(error.to_string())),
    }
}

fn step(
    credentials: &Credentials,
    role: Role,
    connection: Option<Box<Connection>>,
    came: &[u8],
) -> Step {
    let is_first = connection.is_none();
    let mut connection = match connection.map_or_else(|| begin(credentials, role, came), Ok) {
        Ok(connection) => connection,
        Err(why) => return Step { connection: None, answer: Vec::new(), result: Err(why) },
    };
    let fed = feed(&mut connection, came);
    let result =
        fed.map_err(|error| Failure::Refused(in_go_s_words(&error, &connection, is_first)));
    let mut answer = Vec::new();
    while connection.wants_write() {
        connection.write_tls(&mut answer).expect("memory can be written to");
    }
    Step { connection: Some(connection), answer, result }
}

fn begin(credentials: &Credentials, role: Role, came: &[u8]) -> Result<Box<Connection>, Failure> {
    let connection = match role {
        Role::Server => credentials.accepted(came).map(Connection::Server),
        Role::Client(name) => credentials.dialled(name).map(Connection::Client),
    };
    connection.map(Box::new).map_err(Failure::Refused)
}

impl Credentials {
    /// A new session as a server. `came` holds the client's first bytes, which select the
    /// configuration. Blocks while it reads files, so it must not run on the driver's thread.
    pub fn accepted(&self, came: &[u8]) -> Result<ServerConnection, String> {
        let configs = self.look().server;
        let configs = configs.ok_or("this member has no certificate for this port")?;
        let config = if offers_usual_group(came) { configs.quick } else { configs.any };
        ServerConnection::new(config).map_err(|error| error.to_string())
    }

    /// A new session as a client of the server `name`. Blocks while it reads files, so it must not
    /// run on the driver's thread.
    ///
    /// # Errors
    /// These are the credentials of a client port, or rustls cannot start a session.
    pub fn dialled(&self, name: ServerName<'static>) -> Result<ClientConnection, String> {
        let config = self.look().client.ok_or("these certificates are for those who connect")?;
        ClientConnection::new(config, name).map_err(|error| error.to_string())
    }
}

/// Whether `came` holds a whole ClientHello that offers X25519 or P-256 for the key exchange.
fn offers_usual_group(mut came: &[u8]) -> bool {
    let mut acceptor = Acceptor::default();
    if acceptor.read_tls(&mut came).is_err() {
        return false;
    }
    let Ok(Some(accepted)) = acceptor.accept() else { return false };
    let hello = accepted.client_hello();
    let groups = hello.named_groups().unwrap_or_default();
    [NamedGroup::X25519, NamedGroup::secp256r1].iter().any(|usual| groups.contains(usual))
}

fn feed(connection: &mut Connection, mut came: &[u8]) -> Result<(), Error> {
    while !came.is_empty() {
        let read = connection.read_tls(&mut came);
        let read = read.map_err(|error| Error::General(error.to_string()))?;
        connection.process_new_packets()?;
        if read == 0 {
            break;
        }
    }
    Ok(())
}

/// Go's message for a first record that is not TLS.
pub(crate) const NOT_TLS: &str = "tls: first record does not look like a TLS handshake";

/// Go's text for a common error, since people search for that text. Other errors keep the text of rustls.
pub(crate) fn in_go_s_words(error: &Error, connection: &Connection, is_first: bool) -> String {
    match error {
        Error::InvalidMessage(_) if is_first => NOT_TLS.to_owned(),
        Error::NoCertificatesPresented => "tls: client didn't provide a certificate".to_owned(),
        Error::AlertReceived(alert) => remote_error(*alert),
        Error::InvalidCertificate(why) if *why == NOT_ALLOWED => match connection {
            Connection::Server(_) => "client certificate authentication failed".to_owned(),
            Connection::Client(_) => "the other member's certificate has no name that \
                                      --peer-cert-allowed-cn or --peer-cert-allowed-hostname allows"
                .to_owned(),
        },
        Error::InvalidCertificate(CertificateError::Other(why)) => {
            format!("tls: failed to verify certificate: {}", why.0)
        }
        Error::Other(why) => why.0.to_string(),
        error => format!("tls: {error}"),
    }
}
