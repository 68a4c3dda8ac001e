//! Connections over TCP or over a unix socket, behind one type.
//!
//! An address is `host:port`, or `//` and the path of the socket's file.
//!
//! Laws: (1) as in etcd, the file of a socket is replaced if nobody listens on it. A socket in use
//! and any other file are left alone. (2) The file is removed with its listener.
//!
//! Worked example: `--listen-client-urls unix:///run/etcd.sock` listens on `///run/etcd.sock`.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

#[derive(Debug)]
pub enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// A connection on its way to another thread.
pub enum Detached {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl Socket {
    /// Removes the connection from this thread's event loop.
    pub fn detach(self) -> io::Result<Detached> {
        match self {
            Socket::Tcp(stream) => stream.into_std().map(Detached::Tcp),
            Socket::Unix(stream) => stream.into_std().map(Detached::Unix),
        }
    }

    /// The address of the other end, if it has one.
    pub fn peer(&self) -> Option<SocketAddr> {
        match self {
            Socket::Tcp(stream) => stream.peer_addr().ok(),
            Socket::Unix(_) => None,
        }
    }
}

impl Detached {
    /// Adds the connection to this thread's event loop.
    pub fn attach(self) -> io::Result<Socket> {
        match self {
            Detached::Tcp(stream) => TcpStream::from_std(stream).map(Socket::Tcp),
            Detached::Unix(stream) => UnixStream::from_std(stream).map(Socket::Unix),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_read(context, buffer),
            Socket::Unix(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_write(context, bytes),
            Socket::Unix(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_write_vectored(context, parts),
            Socket::Unix(stream) => Pin::new(stream).poll_write_vectored(context, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_flush(context),
            Socket::Unix(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Tcp(stream) => Pin::new(stream).poll_shutdown(context),
            Socket::Unix(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

#[derive(Debug)]
pub enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener, FileOfSocket),
}

impl Listener {
    pub async fn accept(&self) -> io::Result<Socket> {
        match self {
            Listener::Tcp(listener) => Ok(Socket::Tcp(listener.accept().await?.0)),
            Listener::Unix(listener, _) => Ok(Socket::Unix(listener.accept().await?.0)),
        }
    }
}

/// The path in the address of a unix socket. `None` for other addresses.
pub fn file_of(address: &str) -> Option<&Path> {
    address.strip_prefix("//").map(Path::new)
}

/// The name that the server's certificate at this address must have.
pub fn host_of(address: &str) -> &str {
    if file_of(address).is_some() { "localhost" } else { address }
}

/// Listens on a unix socket.
pub fn listen(path: &Path) -> io::Result<Listener> {
    match std::fs::symlink_metadata(path) {
        Ok(meta) if !meta.file_type().is_socket() => {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the file is no socket"));
        }
        Ok(_) => match std::os::unix::net::UnixStream::connect(path) {
            Ok(_) => return Err(io::ErrorKind::AddrInUse.into()),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                std::fs::remove_file(path)?;
            }
            // The file is kept: its socket may be in use by another user, or for datagrams.
            Err(error) => return Err(error),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let listener = UnixListener::bind(path)?;
    Ok(Listener::Unix(listener, FileOfSocket(path.to_owned())))
}

/// Removes the socket's file when it is dropped.
#[derive(Debug)]
pub struct FileOfSocket(PathBuf);

impl Drop for FileOfSocket {
    fn drop(&mut self) {
        // If the removal fails, the next listener removes the file.
        let _ = std::fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn the_file_of_a_socket_is_removed_with_its_listener() {
        let scratch = tempfile::tempdir().expect("a folder");
        let path = scratch.path().join("s");
        let listener = listen(&path).expect("is free");
        let taken = listen(&path).expect_err("somebody listens");
        assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
        // The second `listen` probed the socket, and its connection still waits to be accepted.
        drop(listener.accept().await.expect("it has connected"));
        let mut client = UnixStream::connect(&path).await.expect("it listens");
        let accepted = listener.accept().await.expect("it has connected");
        assert_eq!(accepted.peer(), None);
        let mut accepted = accepted.detach().and_then(Detached::attach).expect("changes hands");
        client.write_all(b"hello").await.expect("it reads");
        let mut read = [0; 5];
        accepted.read_exact(&mut read).await.expect("it writes");
        assert_eq!(&read, b"hello");
        drop(listener);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn only_a_socket_without_a_listener_is_replaced() {
        let scratch = tempfile::tempdir().expect("a folder");
        let path = scratch.path().join("s");
        drop(std::os::unix::net::UnixListener::bind(&path).expect("is free"));
        assert!(path.exists(), "nobody has removed it");
        drop(listen(&path).expect("is replaced"));
        std::fs::write(&path, "data").expect("is written");
        let error = listen(&path).expect_err("is a file");
        assert_eq!(error.to_string(), "the file is no socket");
        assert_eq!(std::fs::read_to_string(&path).expect("is read"), "data");
        let path = scratch.path().join("datagrams");
        let _other = std::os::unix::net::UnixDatagram::bind(&path).expect("is free");
        listen(&path).expect_err("another program listens, though not for connections");
        assert!(path.exists());
    }
}
