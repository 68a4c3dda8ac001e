//! Sends HTTP requests over TLS to a port of this machine, such as that of a Kubernetes API server.
//!
//! Each request has a connection of its own. The client speaks HTTP/1.0, where the response ends
//! with the connection.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConfig, ClientConnection, StreamOwned};

#[derive(Clone, Debug)]
pub struct Https {
    tls: Arc<ClientConfig>,
    port: u16,
    /// The longest wait for the next bytes of an answer.
    patience: Duration,
}

impl Https {
    pub(crate) fn new(tls: &ClientConfig, port: u16, patience: Duration) -> Https {
        let mut tls = tls.clone();
        tls.alpn_protocols.clear();
        Https { tls: tls.into(), port, patience }
    }

    /// Sends a request such as `GET /readyz`. Returns the status and the body of the answer.
    ///
    /// # Errors
    /// The server cannot be reached, stays silent, or does not speak HTTP.
    pub fn send(&self, request: &str, headers: &[&str], body: &str) -> io::Result<(u16, String)> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        socket.set_read_timeout(Some(self.patience))?;
        socket.set_nodelay(true)?;
        let session = ClientConnection::new(self.tls.clone(), Ipv4Addr::LOCALHOST.into());
        let mut stream = StreamOwned::new(session.map_err(io::Error::other)?, socket);
        let headers = String::from_iter(headers.iter().flat_map(|header| [*header, "\r\n"]));
        let length = body.len();
        let text = format!("{request} HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
        stream.write_all(text.as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        Ok((status.ok_or_else(|| io::Error::other("the answer has no status"))?, body.to_owned()))
    }
}
