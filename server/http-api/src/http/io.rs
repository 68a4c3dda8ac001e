//! Adapts a connection to hyper.
//!
//! The adapter replays the bytes that were already read, records whether bytes have arrived since
//! the last request, and tells when the client has gone.
//!
//! Law: if a client reads nothing of its answer for too long, its connection is closed, and the
//! memory of the answer is free.
//!
//! Worked example: the server has read `GE` to recognise HTTP/1. hyper first reads `GE` again, and
//! then `T / …`.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use holdfast_http::activity::Reads;
use hyper::rt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Sleep;

/// The most bytes that are read before hyper asks for them.
const AHEAD_BYTES_MAX: usize = 4096;

pub struct HyperConnection<T> {
    line: Rc<RefCell<Line<T>>>,
    reads: Rc<Reads>,
    stall: WriteTimeout,
}

struct WriteTimeout {
    /// The timeout for a client that reads nothing.
    patience: Duration,
    since: Option<Sleep>,
    is_over: bool,
}

impl WriteTimeout {
    /// Returns the result of a write, or an error if the writes have made no progress for too long.
    fn fail_if_stalled<V>(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<V>>,
    ) -> Poll<io::Result<V>> {
        if written.is_ready() {
            self.since = None;
            return written;
        }
        let WriteTimeout { patience, since, is_over } = self;
        if !*is_over {
            let timer = since.get_or_insert_with(|| Box::pin(tokio::time::sleep(*patience)));
            ready!(timer.as_mut().poll(context));
            (*since, *is_over) = (None, true);
        }
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

/// A connection, and the bytes that were read from it and not yet returned.
struct Line<T> {
    io: T,
    first: BytesMut,
    ended: bool,
}

impl<T: AsyncRead + AsyncWrite + Unpin + 'static> HyperConnection<T> {
    /// `first` holds the bytes that were already read from `io`.
    pub fn new(io: T, first: &[u8], reads: Rc<Reads>, patience: Duration) -> HyperConnection<T> {
        let line = Line { io, first: BytesMut::from(first), ended: false };
        let stall = WriteTimeout { patience, since: None, is_over: false };
        HyperConnection { line: Rc::new(RefCell::new(line)), reads, stall }
    }

    /// Tells when the client has gone, even while hyper does not read.
    pub fn hang_up(&self) -> HangUp {
        HangUp(self.line.clone())
    }
}

trait Listen {
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()>;
}

impl<T: AsyncRead + Unpin> Listen for Line<T> {
    /// Ready when the client has stopped sending. The bytes that arrive before are kept for hyper.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while !self.ended {
            if self.first.len() >= AHEAD_BYTES_MAX {
                return Poll::Pending;
            }
            let mut chunk = [0; AHEAD_BYTES_MAX];
            let mut buffer = ReadBuf::new(&mut chunk);
            let read = ready!(Pin::new(&mut self.io).poll_read(cx, &mut buffer));
            self.ended = read.is_err() || buffer.filled().is_empty();
            self.first.extend_from_slice(buffer.filled());
            // hyper may be waiting for these bytes.
            cx.waker().wake_by_ref();
        }
        Poll::Ready(())
    }
}

#[derive(Clone)]
pub struct HangUp(Rc<RefCell<dyn Listen>>);

/// The future completes when the client has gone, and is then replaced by `None`.
impl Listen for Option<Sleep> {
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(gone) = self {
            ready!(gone.as_mut().poll(cx));
            *self = None;
        }
        Poll::Ready(())
    }
}

impl HangUp {
    /// Reports the client as gone when the future `gone` completes.
    pub(super) fn when(gone: impl Future<Output = ()> + 'static) -> HangUp {
        let gone: Option<Sleep> = Some(Box::pin(gone));
        HangUp(Rc::new(RefCell::new(gone)))
    }

    /// Never reports the client as gone. For a call that is dropped anyway when its client has gone.
    pub(crate) fn never() -> HangUp {
        HangUp::when(std::future::pending())
    }

    /// Returns when the client has gone, or has said that it will send no more.
    pub(crate) async fn wait(&self) {
        poll_fn(|cx| self.0.borrow_mut().poll_end(cx)).await;
    }
}

impl<T: AsyncRead + Unpin> rt::Read for HyperConnection<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut into: rt::ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let mut line = self.line.borrow_mut();
        if !line.first.is_empty() {
            let count = line.first.len().min(into.remaining());
            into.put_slice(&line.first[..count]);
            line.first.advance(count);
            self.reads.note();
            return Poll::Ready(Ok(()));
        }
        if line.ended {
            return Poll::Ready(Ok(()));
        }
        // This makes one extra copy of the bytes. Avoiding it would need `unsafe`.
        let mut chunk = [0; 16 << 10];
        let size = chunk.len().min(into.remaining());
        let mut buffer = ReadBuf::new(&mut chunk[..size]);
        ready!(Pin::new(&mut line.io).poll_read(context, &mut buffer))?;
        if !buffer.filled().is_empty() {
            self.reads.note();
        }
        into.put_slice(buffer.filled());
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> rt::Write for HyperConnection<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.line.borrow_mut().io).poll_write(context, bytes);
        self.stall.fail_if_stalled(context, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.line.borrow_mut().io).poll_flush(context);
        self.stall.fail_if_stalled(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shut = Pin::new(&mut self.line.borrow_mut().io).poll_shutdown(context);
        self.stall.fail_if_stalled(context, shut)
    }
}

#[cfg(test)]
mod tests {
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_client_that_reads_nothing_loses_its_connection() {
        let (mut client, server) = duplex(10);
        let mut server =
            TokioIo::new(HyperConnection::new(server, b"", Rc::default(), Duration::ZERO));
        let error = server.write_all(&[7; 100]).await.expect_err("nobody reads");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        server.flush().await.expect("a pipe has nothing to flush");
        server.write_all(&[7]).await.expect_err("it is not waited for again");
        client.read_exact(&mut [0; 10]).await.expect("they are there");
    }
}
