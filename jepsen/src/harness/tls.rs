//! Certificates for runs over TLS, and the sessions that use them.
//!
//! A folder has the authority's certificate `ca.crt`, and `own.crt` with its key `own.key`. Servers
//! and clients use the same certificate, which is for 127.0.0.1. Keys are ECDSA P-256.
//!
//! Sessions are never resumed, as with clients in Go. Cipher suites are offered in Go's order, too.
//! Otherwise a server that lets the client choose would encrypt with longer keys than a server that
//! chooses by itself.
//!
//! Worked example: `Tls::provide(&folder)?`, then `loadgen --tls FOLDER`.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{
    CipherSuite, ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection,
};

use super::{Authority, at};

/// The first bytes of an HTTP/2 client: the preface, and a frame of settings without entries.
const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Clients that connect at the same time in [`Tls::connections_per_second`].
const CONNECTING: u64 = 4;

/// The timeout for one connection of that measurement.
const PATIENCE: Duration = Duration::from_secs(5);

/// The TLS settings for both ends of a connection.
#[derive(Clone, Debug)]
pub struct Tls {
    folder: PathBuf,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl Tls {
    /// Reads the certificates of this folder. Makes them first if they are missing.
    pub fn provide(folder: &Path) -> Result<Tls, String> {
        Tls::read(folder).or_else(|_| Tls::make(folder, &Authority::new("holdfast")))
    }

    /// Writes new certificates of this authority into a folder.
    pub fn make(folder: &Path, authority: &Authority) -> Result<Tls, String> {
        Tls::make_for(folder, authority, &["127.0.0.1"])
    }

    /// Like [`Tls::make`], with a certificate for these hosts.
    pub(crate) fn make_for(
        folder: &Path,
        authority: &Authority,
        hosts: &[&str],
    ) -> Result<Tls, String> {
        fs::create_dir_all(folder).map_err(at(folder))?;
        let (own, key) = authority.make("own", hosts, 1);
        for (name, text) in
            [("ca.crt", &authority.certificate), ("own.crt", &own), ("own.key", &key)]
        {
            let path = folder.join(name);
            fs::write(&path, text).map_err(at(&path))?;
        }
        Tls::read(folder)
    }

    /// Reads the certificates and the key in a folder.
    pub fn read(folder: impl Into<PathBuf>) -> Result<Tls, String> {
        let folder = folder.into();
        let certificate = |name: &str| {
            let path = folder.join(name);
            CertificateDer::from_pem_file(&path).map_err(at(&path))
        };
        let (authority, own) = (certificate("ca.crt")?, certificate("own.crt")?);
        let key = folder.join("own.key");
        let key = PrivateKeyDer::from_pem_file(&key).map_err(at(&key))?;
        let (client, server) = configs(authority, own, key).map_err(|error| error.to_string())?;
        Ok(Tls { folder, client: Arc::new(client), server: Arc::new(server) })
    }

    /// The flags for a member that shows its certificate to clients and members, and demands
    /// theirs.
    pub fn flags(&self) -> Vec<String> {
        let file = |name: &str| self.folder.join(name).display().to_string();
        let files =
            [("cert-file", "own.crt"), ("key-file", "own.key"), ("trusted-ca-file", "ca.crt")];
        let mut flags = vec!["--client-cert-auth".to_owned(), "--peer-client-cert-auth".to_owned()];
        for (flag, name) in files {
            flags.extend([format!("--{flag}"), file(name), format!("--peer-{flag}"), file(name)]);
        }
        flags
    }

    pub fn client_flags(&self) -> [String; 3] {
        [("cacert", "ca.crt"), ("cert", "own.crt"), ("key", "own.key")]
            .map(|(flag, name)| format!("--{flag}={}", self.folder.join(name).display()))
    }

    /// A client of the HTTPS server at this port. `patience` is the timeout for each read.
    pub fn https(&self, port: u16, patience: std::time::Duration) -> super::Https {
        super::Https::new(&self.client, port, patience)
    }

    pub(crate) fn client_config(&self) -> Arc<ClientConfig> {
        self.client.clone()
    }

    /// A new session with the server at an address.
    pub fn connect(&self, address: SocketAddr) -> io::Result<ClientConnection> {
        let name = address.ip().into();
        ClientConnection::new(self.client.clone(), name).map_err(io::Error::other)
    }

    /// A new session with a client that has connected.
    pub fn accept(&self) -> io::Result<ServerConnection> {
        ServerConnection::new(self.server.clone()).map_err(io::Error::other)
    }

    /// The number of connections that four clients together open in a second. Each client opens its
    /// connections one at a time, each with a full handshake and the server's first answer. The
    /// clients' own computations take about half of the time.
    pub fn connections_per_second(&self, address: SocketAddr, seconds: f64) -> Result<f64, String> {
        let begun = Instant::now();
        let open = || {
            let mut opened = 0.0;
            while begun.elapsed().as_secs_f64() < seconds {
                self.greet(address).map_err(|error| format!("a new TLS connection: {error}"))?;
                opened += 1.0;
            }
            Ok(opened)
        };
        let opened: Result<f64, String> = std::thread::scope(|scope| {
            let clients: Vec<_> = (0..CONNECTING).map(|_| scope.spawn(open)).collect();
            clients.into_iter().map(|it| it.join().map_err(|_| "a client panicked")?).sum()
        });
        Ok(opened? / begun.elapsed().as_secs_f64())
    }

    /// Connects, sends the first frames of an HTTP/2 client, and waits for the header of the
    /// server's first frame. Only then has the server accepted the client's certificate.
    fn greet(&self, address: SocketAddr) -> io::Result<()> {
        let mut socket = TcpStream::connect_timeout(&address, PATIENCE)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        let mut session = self.connect(address)?;
        let mut stream = rustls::Stream::new(&mut session, &mut socket);
        stream.write_all(GREETING)?;
        stream.flush()?;
        stream.read_exact(&mut [0; 9])
    }
}

fn configs(
    authority: CertificateDer<'static>,
    own: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
) -> Result<(ClientConfig, ServerConfig), rustls::Error> {
    let provider = Arc::new(provider());
    let mut roots = RootCertStore::empty();
    roots.add(authority)?;
    let mut client = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![own.clone()], key.clone_key())?;
    client.resumption = Resumption::disabled();
    let mut server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![own], key)?;
    client.alpn_protocols = vec![b"h2".to_vec()];
    server.alpn_protocols = client.alpn_protocols.clone();
    Ok((client, server))
}

fn provider() -> CryptoProvider {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    provider
}
