//! A TLS connection over any byte stream.
//!
//! [`TlsStream`] drives the state machine of rustls, which does no I/O itself. Each write of the
//! caller becomes one write to the socket. The bytes of each read from the socket are decrypted
//! within the caller's buffer.
//!
//! Not handled here: certificates, and the server's handshake. The server finishes the handshake
//! before it creates the stream ([`TlsStream::new`]), so that another thread can do the expensive
//! steps.
//!
//! Laws:
//! 1. At most [`PLAIN_MAX`] bytes are encrypted before the socket takes them. So a client that does
//!    not read ties up no more memory than that.
//! 2. One poll reads a limited number of times, however many records without content a client
//!    sends.
//! 3. A connection may end without TLS's `close_notify`. gRPC and HTTP detect incomplete messages
//!    themselves.
//! 4. After its [`Cutoff`] is cut, a stream passes no more bytes in either direction, not even
//!    those in its buffers.
//!
//! Worked example: one `poll_write_vectored` has 16 answers. They become one write to the socket.

use std::io::{self, IoSlice, Read, Write};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use futures_util::task::AtomicWaker;
use rustls::{AlertDescription, Connection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most bytes that are encrypted at once. With the record headers, they just fit into one TCP
/// segment on loopback.
pub const PLAIN_MAX: usize = 64_800;

/// The most bytes that a record can contain.
const RECORD_MAX: usize = 16 << 10;

/// One poll gives up after this many socket reads that yield no data for the caller.
const READS_MAX: usize = 8;

/// Go's error text for a TLS alert from the other side. Scripts wait for this text, and people
/// search for it.
pub fn remote_error(alert: AlertDescription) -> String {
    let name = match alert {
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::CertificateRequired => "certificate required",
        other => return format!("remote error: tls: {other:?}"),
    };
    format!("remote error: tls: {name}")
}

/// Lets another thread end a [`TlsStream`], also an idle one. One task must do all of the stream's
/// reads and writes.
#[derive(Debug, Default)]
pub struct Cutoff {
    why: OnceLock<String>,
    task: AtomicWaker,
}

impl Cutoff {
    /// Makes all reads and writes of the stream fail with this text. Its owner then drops the socket.
    pub fn cut(&self, why: String) {
        self.why.get_or_init(|| why);
        self.task.wake();
    }
}

pub struct TlsStream<IO> {
    io: IO,
    session: Box<Connection>,
    /// Whether the other side sends no more.
    ended: bool,
    /// Whether `close_notify` was sent.
    closed: bool,
    cutoff: Option<Arc<Cutoff>>,
}

impl<IO> TlsStream<IO> {
    /// Wraps `io` with the TLS session that began on it. A client's session may not have begun yet.
    pub fn new(io: IO, mut session: Box<Connection>) -> TlsStream<IO> {
        session.set_buffer_limit(Some(PLAIN_MAX));
        TlsStream { io, session, ended: false, closed: false, cutoff: None }
    }

    /// Lets the stream work only until `cutoff` is cut.
    #[must_use]
    pub fn until(self, cutoff: Option<Arc<Cutoff>>) -> TlsStream<IO> {
        TlsStream { cutoff, ..self }
    }

    /// Fails if the stream is cut off (law 4). Otherwise a later cut wakes the task.
    fn check_cutoff(&self, cx: &Context<'_>) -> io::Result<()> {
        let Some(cutoff) = &self.cutoff else { return Ok(()) };
        cutoff.task.register(cx.waker());
        let failure = |why: &String| Err(io::Error::new(io::ErrorKind::InvalidData, why.clone()));
        cutoff.why.get().map_or(Ok(()), failure)
    }

    pub fn session(&self) -> &Connection {
        &self.session
    }

    pub fn inner(&self) -> &IO {
        &self.io
    }

    /// Returns the connection and the session, to continue elsewhere. The session contains the
    /// bytes that were read but not taken. The caller must pass the [`Cutoff`] on.
    pub fn into_parts(self) -> (IO, Box<Connection>) {
        (self.io, self.session)
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> TlsStream<IO> {
    /// Performs the handshake as a client.
    pub async fn connect(io: IO, session: Box<Connection>) -> io::Result<TlsStream<IO>> {
        let mut stream = TlsStream::new(io, session);
        std::future::poll_fn(|cx| stream.poll_handshake(cx)).await?;
        Ok(stream)
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.session.is_handshaking() {
            ready!(self.poll_send(cx))?;
            if self.session.is_handshaking() && ready!(self.poll_receive(cx))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        self.poll_send(cx)
    }

    /// Writes records until none is waiting.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.session.wants_write() {
            let mut socket = Socket { io: &mut self.io, cx };
            match self.session.write_tls(&mut socket) {
                Ok(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Poll::Pending,
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Reads bytes of records from the socket. Returns 0 at the end of the connection.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut socket = Socket { io: &mut self.io, cx };
        let count = match self.session.read_tls(&mut socket) {
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Poll::Pending,
            Err(error) => return Poll::Ready(Err(error)),
        };
        self.process(cx)?;
        Poll::Ready(Ok(count))
    }

    /// Processes the bytes that were read. The answers of rustls, including its alerts about
    /// errors, are sent if the socket has room.
    fn process(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let processed = self.session.process_new_packets();
        let failed = processed.is_err();
        if self.session.wants_write() {
            let sent = self.poll_send(cx);
            if let (false, Poll::Ready(Err(error))) = (failed, sent) {
                return Err(error);
            }
        }
        match processed {
            Ok(_) => Ok(()),
            Err(rustls::Error::AlertReceived(alert)) => {
                Err(io::Error::new(io::ErrorKind::InvalidData, remote_error(alert)))
            }
            Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }

    /// Moves decrypted bytes to `out`. Returns their number.
    fn take(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut taken = 0;
        while taken < out.len() {
            match self.session.reader().read(&mut out[taken..]) {
                Ok(0) => {
                    self.ended = true;
                    break;
                }
                Ok(count) => taken += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    self.ended = true;
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(taken)
    }

    /// Reads once from the socket into `buffer` at offset [`RECORD_MAX`], and decrypts to the
    /// front. Plaintext never overwrites unread ciphertext, because a record that began in an
    /// earlier read adds at most that many bytes.
    fn poll_fill(&mut self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut into = ReadBuf::new(&mut buffer[RECORD_MAX..]);
        ready!(Pin::new(&mut self.io).poll_read(cx, &mut into))?;
        let end = RECORD_MAX + into.filled().len();
        if end == RECORD_MAX {
            self.ended = true;
            return Poll::Ready(Ok(0));
        }
        let (mut at, mut plain) = (RECORD_MAX, 0);
        while at < end {
            let fed = self.session.read_tls(&mut &buffer[at..end])?;
            at += fed;
            self.process(cx)?;
            plain += self.take(&mut buffer[plain..at])?;
            if self.ended || fed == 0 {
                break;
            }
        }
        Poll::Ready(Ok(plain))
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<IO> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        stream.check_cutoff(cx)?;
        let buffer = buf.initialize_unfilled();
        if buffer.is_empty() {
            return Poll::Ready(Ok(()));
        }
        if stream.session.wants_write() {
            // Records that found the socket full must leave even if the caller writes nothing more.
            let _ = stream.poll_send(cx);
        }
        let mut count = stream.take(buffer)?;
        for _ in 0..READS_MAX {
            if count > 0 || stream.ended {
                buf.advance(count);
                return Poll::Ready(Ok(()));
            }
            if buffer.len() >= 2 * RECORD_MAX {
                count = ready!(stream.poll_fill(cx, buffer))?;
            } else {
                stream.ended = ready!(stream.poll_receive(cx))? == 0;
                count = stream.take(buffer)?;
            }
        }
        buf.advance(count);
        if count == 0 && !stream.ended {
            // Yields, so that records without content cannot starve other tasks (law 2).
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<IO> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        stream.check_cutoff(cx)?;
        // Sends the earlier records before encrypting more, which bounds the buffer (law 1).
        ready!(stream.poll_send(cx))?;
        let count = stream.session.writer().write_vectored(slices)?;
        match stream.poll_send(cx) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            // The rest leaves with the next write or flush.
            Poll::Ready(Ok(())) | Poll::Pending => Poll::Ready(Ok(count)),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        stream.check_cutoff(cx)?;
        ready!(stream.poll_send(cx))?;
        Pin::new(&mut stream.io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        stream.check_cutoff(cx)?;
        if !std::mem::replace(&mut stream.closed, true) {
            stream.session.send_close_notify();
        }
        ready!(stream.poll_send(cx))?;
        Pin::new(&mut stream.io).poll_shutdown(cx)
    }
}

/// Adapts a connection to the blocking interface of rustls. It returns `WouldBlock` instead of
/// waiting.
struct Socket<'a, 'b, IO> {
    io: &'a mut IO,
    cx: &'a mut Context<'b>,
}

impl<IO: AsyncRead + Unpin> Read for Socket<'_, '_, IO> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(bytes);
        match Pin::new(&mut *self.io).poll_read(self.cx, &mut buffer) {
            Poll::Ready(Ok(())) => Ok(buffer.filled().len()),
            Poll::Ready(Err(error)) => Err(error),
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

impl<IO: AsyncWrite + Unpin> Write for Socket<'_, '_, IO> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match Pin::new(&mut *self.io).poll_write_vectored(self.cx, slices) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A connection with or without TLS, for code that need not be compiled for each of them.
pub enum MaybeTls<IO> {
    Plain(IO),
    Tls(TlsStream<IO>),
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncRead for MaybeTls<IO> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            MaybeTls::Plain(io) => Pin::new(io).poll_read(cx, buf),
            MaybeTls::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncWrite for MaybeTls<IO> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            MaybeTls::Plain(io) => Pin::new(io).poll_write(cx, bytes),
            MaybeTls::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            MaybeTls::Plain(io) => Pin::new(io).poll_write_vectored(cx, slices),
            MaybeTls::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            MaybeTls::Plain(io) => io.is_write_vectored(),
            MaybeTls::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            MaybeTls::Plain(io) => Pin::new(io).poll_flush(cx),
            MaybeTls::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            MaybeTls::Plain(io) => Pin::new(io).poll_shutdown(cx),
            MaybeTls::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests;
