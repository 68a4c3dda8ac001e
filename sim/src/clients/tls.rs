//! TLS on simulated connections: the client's session, and the server's side for the members.
//!
//! Both sides are rustls, which does no I/O. The simulator tests how the production
//! [`TlsStream`](holdfast_net::tls::TlsStream) drives a session over pipes that are full, slow, and
//! break at any byte.
//!
//! Laws:
//!  1. The seed determines how many bytes are sent, and when. It does not determine the encrypted
//!     bytes, because rustls takes its keys from the operating system. So the trace covers lengths
//!     and decrypted bytes. The certificate's key is Ed25519, whose signatures all have the same
//!     length.
//!  2. A record that a client cannot decrypt ends the run: connections lose no bytes, so the member
//!     is at fault.
//!
//! Worked example: a client sends 100 bytes. The session makes a record of 122 bytes. The pipe
//! takes as many as it has room for, and the others when it has room again.

use std::io::{Read, Write};
use std::sync::{Arc, OnceLock};

use holdfast_net::tls::PLAIN_MAX;
use rcgen::{CertificateParams, KeyPair, PKCS_ED25519, SerialNumber};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::server::NoServerSessionStorage;
use rustls::{
    ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection,
};

use crate::hardware::pipe::Pipe;

const NAME: &str = "member";

pub(crate) struct ClientSession {
    session: ClientConnection,
    /// Encrypted bytes for which the pipe had no room.
    unsent: Vec<u8>,
}

impl Default for ClientSession {
    fn default() -> ClientSession {
        let name = ServerName::try_from(NAME).expect("the name is valid");
        let session = ClientConnection::new(configs().0.clone(), name).expect("the name is valid");
        ClientSession { session, unsent: Vec::new() }
    }
}

impl ClientSession {
    /// Encrypts bytes from the front of `plain` while the pipe has room.
    pub(crate) fn send(&mut self, plain: &mut Vec<u8>, pipe: &mut Pipe) {
        loop {
            let written = pipe.write(&self.unsent);
            self.unsent.drain(..written);
            if !self.unsent.is_empty() {
                return;
            }
            let piece = &plain[..plain.len().min(PLAIN_MAX)];
            let taken = self.session.writer().write(piece).expect("the session's buffer has room");
            plain.drain(..taken);
            while self.session.wants_write() {
                self.session.write_tls(&mut self.unsent).expect("a vector can be written to");
            }
            if self.unsent.is_empty() {
                return;
            }
        }
    }

    pub(crate) fn receive(&mut self, mut encrypted: &[u8]) -> Vec<u8> {
        let mut plain = Vec::new();
        while !encrypted.is_empty() {
            let read =
                self.session.read_tls(&mut encrypted).expect("the session's buffer is empty");
            self.session.process_new_packets().expect("a member's records can be decrypted");
            // An error says that there are no more bytes now, or that the member has ended the
            // session.
            let _ = self.session.reader().read_to_end(&mut plain);
            if read == 0 {
                break;
            }
        }
        plain
    }
}

pub(crate) fn server_session() -> Box<Connection> {
    let session = ServerConnection::new(configs().1.clone()).expect("the configuration is valid");
    Box::new(Connection::Server(session))
}

/// The configurations of both sides. All runs in a process share one certificate.
fn configs() -> &'static (Arc<ClientConfig>, Arc<ServerConfig>) {
    static CONFIGS: OnceLock<(Arc<ClientConfig>, Arc<ServerConfig>)> = OnceLock::new();
    CONFIGS.get_or_init(|| {
        let key = KeyPair::generate_for(&PKCS_ED25519).expect("a key can be made");
        let mut params = CertificateParams::new(vec![NAME.to_owned()]).expect("the name is valid");
        params.serial_number = Some(SerialNumber::from_slice(&[1]));
        let certificate = params.self_signed(&key).expect("the key can sign").der().clone();
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone()).expect("the certificate is valid");
        let mut client = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        // TLS session resumption would change the first message of later runs in this process.
        client.resumption = rustls::client::Resumption::disabled();
        let secret = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_no_client_auth()
            .with_single_cert(vec![certificate], secret)
            .expect("the key belongs to the certificate");
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        (Arc::new(client), Arc::new(server))
    })
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}
