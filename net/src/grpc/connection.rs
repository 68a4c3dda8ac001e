//! The task of one connection. It connects the socket, the clock and the services with
//! [`crate::http2`].
//!
//! A turn of this task (not of the driver) writes the waiting output, reads once, passes the events
//! of that read to the services as one batch, and writes the replies that they give at once. Turns
//! follow each other while there is work. After [`TURNS_MAX`] turns other tasks run.
//!
//! Not handled here: HTTP/2, and etcd's methods. Laws: (1) the services get `Cancelled` exactly once for
//! each call that they have got and not answered, also when the connection or its task ends; (2) all
//! waiting replies leave in one write; (3) the socket is flushed only after a write. (madsim's socket
//! sends a packet for each flush, so two ends that flush without data would wake each other forever.)
//!
//! Worked example: the driver answers 16 puts of a connection. The first reply wakes the task. The
//! task finds 16 answers in the output, and writes them before it reads.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use holdfast_core::time::Instant;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::http_requests::HttpRequests;
use super::streams::{Naming, SharedConnection, Streams};
use super::{LoopTimer, ServeError, Services, Sleep, Timer};
use crate::call::FromClient;
use crate::http2::End;

/// The most rounds of writing and reading in one wake-up.
const TURNS_MAX: usize = 8;

/// The size of a read while the worker refuses calls for overload.
const SHORT_READ: usize = 16 << 10;

/// The largest number of buffers in one write. This is enough for about a hundred events whose
/// key-value pairs are not copied.
const SLICES_MAX: usize = 256;

/// The largest size of one TCP segment, on loopback and with segmentation offload. A write of 64
/// KiB would need a second segment for its last bytes, which costs nearly as much as the first.
/// Measured with the Kubernetes workload: 3 to 5 % less CPU, p99 a seventh lower.
const SEGMENT: usize = 65_000;

/// The number of bytes that all backlogged connections together write per wake-up: about a fifth of
/// a millisecond of work. Then other connections run, also those that have only just received data.
const WRITTEN_MAX: usize = 8 * SEGMENT;

/// The smallest write allowance of a backlogged connection per wake-up. With less, the fixed cost
/// of a write would exceed the cost of its bytes.
const WRITTEN_MIN: usize = 16 << 10;

/// The longest duration of each step in which a connection is closed: writing the remaining output,
/// flushing it, and waiting until the client closes its side.
const LINGER: Duration = Duration::from_secs(1);

type Served = Result<(), ServeError>;

enum Phase {
    Serving,
    /// The written output is flushed, and the client is told that no more follows. This takes at
    /// most [`LINGER`], because TLS may hold records for a client that does not read.
    Ending(Served, Sleep),
    /// Waits while the client reads the remaining output. Its input is read and dropped, because
    /// closing the socket with unread data would reset the connection.
    Lingering(Served, Sleep),
}

/// A guard that counts a connection as backlogged: it has more to write than it may in one wake-up.
struct Backlogged(Rc<Streams>);

impl Backlogged {
    fn new(streams: &Rc<Streams>) -> Backlogged {
        streams.bulk.set(streams.bulk.get() + 1);
        Backlogged(streams.clone())
    }
}

impl Drop for Backlogged {
    fn drop(&mut self) {
        self.0.bulk.set(self.0.bulk.get() - 1);
    }
}

pub(super) struct Task<IO: AsyncRead + AsyncWrite + Unpin> {
    pub(super) io: IO,
    shared: Rc<SharedConnection>,
    streams: Rc<Streams>,
    services: Rc<RefCell<dyn Services>>,
    timer: Rc<dyn Timer>,
    deadline: LoopTimer,
    pub(super) certified_user: Option<Arc<str>>,
    /// `None` if the connection serves only gRPC.
    pub(super) http_requests: Option<HttpRequests>,
    events: Vec<FromClient>,
    unflushed: bool,
    /// Bytes written in this wake-up, and the most that may be written.
    written: usize,
    share: usize,
    /// Set while the connection is backlogged.
    bulk: Option<Backlogged>,
    phase: Phase,
    /// Limits the time for writing the remaining output after the connection has ended.
    patience: Option<Sleep>,
}

impl<IO: AsyncRead + AsyncWrite + Unpin> Task<IO> {
    pub(super) fn new(
        io: IO,
        shared: Rc<SharedConnection>,
        services: Rc<RefCell<dyn Services>>,
        streams: Rc<Streams>,
        timer: Rc<dyn Timer>,
    ) -> Task<IO> {
        Task {
            io,
            shared,
            streams,
            services,
            timer,
            deadline: LoopTimer::default(),
            certified_user: None,
            http_requests: None,
            events: Vec::new(),
            unflushed: false,
            written: 0,
            share: WRITTEN_MAX,
            bulk: None,
            phase: Phase::Serving,
            patience: None,
        }
    }

    /// Handles bytes that were read before the task existed.
    pub(super) fn receive(&mut self, bytes: &[u8]) {
        let mut naming = Naming { streams: &self.streams, shared: &self.shared };
        self.streams.share_memory(&self.shared, &*self.timer);
        let now = self.look_at_clock();
        self.shared.connection.borrow_mut().receive(now, bytes, &mut naming);
    }

    /// Reads the clock, and passes the time to the call statistics.
    fn look_at_clock(&self) -> Instant {
        let now = self.timer.now();
        self.streams.set_now(now);
        now
    }

    /// Serves the connection. Ready when it has ended.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Served> {
        self.shared.wake_up(cx.waker());
        self.written = 0;
        self.share = share(self.streams.bulk.get());
        for _ in 0..TURNS_MAX {
            if let Phase::Serving = self.phase {
                match self.turn(cx) {
                    Ok(true) => continue,
                    Ok(false) => {}
                    Err(error) => return Poll::Ready(Err(broken(&error))),
                }
            }
            if !matches!(self.phase, Phase::Serving) {
                return self.finish(cx);
            }
            self.shared.sleep();
            let has_more = self.has_written_its_share();
            if has_more != self.bulk.is_some() {
                self.bulk = has_more.then(|| Backlogged::new(&self.streams));
            }
            if has_more {
                // `yield_now` wakes this task after the runtime has polled all sockets.
                let _ = pin!(tokio::task::yield_now()).poll(cx);
            }
            return Poll::Pending;
        }
        self.shared.sleep();
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Runs one round of writing, reading and handling events. True if there may be more to do at once.
    fn turn(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let shared = self.shared.clone();
        shared.take_ring();
        if shared.draining.get() {
            shared.connection.borrow_mut().drain(self.timer.now());
        }
        self.write(cx)?;
        self.streams.share_memory(&shared, &*self.timer);
        let asked = shared.connection.borrow().wants_input();
        let read = asked && self.read(cx)?;
        let mut naming = Naming { streams: &self.streams, shared: &shared };
        let more = shared.connection.borrow_mut().resume(&mut naming);
        self.keep_time(cx);
        self.tell_services();
        if let Some(http_requests) = &mut self.http_requests {
            http_requests.poll(cx, &shared, self.certified_user.as_ref());
        }
        let written = self.written;
        self.write(cx)?;
        self.streams.share_memory(&shared, &*self.timer);
        // A write may have made room for the next part of an HTTP response.
        let has_http =
            self.http_requests.as_ref().is_some_and(|http_requests| !http_requests.is_empty());
        let more = more || has_http && self.written > written;
        let connection = shared.connection.borrow();
        if let Some(end) = connection.end() {
            // A client that does not read delays the end by at most `LINGER`.
            let patience = self.patience.get_or_insert_with(|| self.timer.sleep(LINGER));
            if connection.output().is_empty() || patience.as_mut().poll(cx).is_ready() {
                self.phase = Phase::Ending(served(end), self.timer.sleep(LINGER));
            }
            return Ok(false);
        }
        // The last write may have made room to handle buffered input. Nothing else would wake the
        // task for that.
        let roomy = connection.is_resumable() || !asked && connection.wants_input();
        Ok(read || more || roomy || shared.take_ring())
    }

    /// Reads from the socket once. True if bytes arrived or the client has closed its side.
    fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let mut bytes = self.streams.read_buffer.borrow_mut();
        let most = if self.streams.is_refusing() { SHORT_READ } else { bytes.len() };
        let mut buffer = ReadBuf::new(&mut bytes[..most]);
        match Pin::new(&mut self.io).poll_read(cx, &mut buffer) {
            Poll::Pending => return Ok(false),
            Poll::Ready(result) => result?,
        }
        let mut connection = self.shared.connection.borrow_mut();
        if buffer.filled().is_empty() {
            connection.hang_up();
        } else {
            let mut naming = Naming { streams: &self.streams, shared: &self.shared };
            connection.receive(self.look_at_clock(), buffer.filled(), &mut naming);
        }
        Ok(true)
    }

    fn has_written_its_share(&self) -> bool {
        self.written >= self.share && !self.shared.connection.borrow().output().is_empty()
    }

    /// Writes until nothing is left, the socket is full, or the byte limit of this wake-up is reached.
    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut connection = self.shared.connection.borrow_mut();
        while !connection.output().is_empty() && self.written < self.share {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let left = self.share - self.written;
            let count = connection.output_slices(&mut slices, left);
            let polled = Pin::new(&mut self.io).poll_write_vectored(cx, &slices[..count]);
            connection.set_blocked(polled.is_pending());
            match polled {
                Poll::Pending => return Ok(()),
                Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(result) => {
                    let count = result?;
                    connection.wrote(count);
                    self.written += count;
                }
            }
            self.unflushed = true;
        }
        drop(connection);
        match self.flush(cx) {
            Poll::Ready(result) => result,
            Poll::Pending => Ok(()),
        }
    }

    fn flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.unflushed {
            ready!(Pin::new(&mut self.io).poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Handles deadlines that have passed, and sets the timer for the next one.
    fn keep_time(&mut self, cx: &mut Context<'_>) {
        let mut connection = self.shared.connection.borrow_mut();
        loop {
            let next = connection.deadline();
            if next == Instant::NEVER {
                return;
            }
            let timer = &self.timer;
            let set = || timer.sleep(next.since(timer.now()));
            if self.deadline.poll(cx, next, set).is_pending() {
                return;
            }
            connection.tick(self.look_at_clock());
        }
    }

    fn tell_services(&mut self) {
        std::mem::swap(&mut self.events, self.shared.connection.borrow_mut().events());
        if self.events.is_empty() {
            return;
        }
        if let Some(user) = &self.certified_user {
            for event in &mut self.events {
                if let FromClient::Call(call) = event {
                    call.metadata.certified_user = Some(user.clone());
                }
            }
        }
        let mut services = self.services.borrow_mut();
        for event in self.events.drain(..) {
            // The services may have answered the call meanwhile, even in this loop.
            if self.streams.accept_event(&event) {
                services.handle(event);
            }
        }
        services.batch_end();
    }

    /// Closes the connection after it has ended.
    fn finish(&mut self, cx: &mut Context<'_>) -> Poll<Served> {
        if let Phase::Ending(result, patience) = &mut self.phase {
            let shut = match Pin::new(&mut self.io).poll_shutdown(cx) {
                Poll::Ready(shut) => shut,
                Poll::Pending => {
                    ready!(patience.as_mut().poll(cx));
                    Err(io::ErrorKind::TimedOut.into())
                }
            };
            let result = std::mem::replace(result, Ok(()));
            // The client is gone, so there is no need to wait until it has read the rest.
            if shut.is_err() || matches!(result, Err(ServeError::KeepaliveTimeout)) {
                return Poll::Ready(result);
            }
            self.phase = Phase::Lingering(result, self.timer.sleep(LINGER));
        }
        let Phase::Lingering(result, patience) = &mut self.phase else { return Poll::Pending };
        if patience.as_mut().poll(cx).is_pending() {
            let mut bytes = self.streams.read_buffer.borrow_mut();
            for _ in 0..TURNS_MAX {
                let mut buffer = ReadBuf::new(&mut bytes);
                match ready!(Pin::new(&mut self.io).poll_read(cx, &mut buffer)) {
                    Ok(()) if !buffer.filled().is_empty() => {}
                    Ok(()) | Err(_) => return Poll::Ready(std::mem::replace(result, Ok(()))),
                }
            }
        }
        // The time is over, or the client does not stop sending.
        Poll::Ready(std::mem::replace(result, Ok(())))
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> Drop for Task<IO> {
    fn drop(&mut self) {
        let mut connection = self.shared.connection.borrow_mut();
        connection.hang_up();
        self.events.append(connection.events());
        drop(connection);
        // The borrow fails only if the services themselves drop this task. They then need no events.
        let mut services = self.services.try_borrow_mut().ok();
        let told = !self.events.is_empty();
        for event in self.events.drain(..) {
            if self.streams.accept_event(&event)
                && let Some(services) = &mut services
            {
                services.handle(event);
            }
        }
        self.streams.leave(&self.shared);
        if let (Some(services), true) = (&mut services, told) {
            services.batch_end();
        }
    }
}

/// Bytes that each of `connections` backlogged connections may write per wake-up.
fn share(connections: usize) -> usize {
    let share = WRITTEN_MAX / connections.max(1);
    if share > SEGMENT { share - share % SEGMENT } else { share.max(WRITTEN_MIN) }
}

fn served(end: End) -> Served {
    match end {
        End::Closed => Ok(()),
        End::HandshakeTimeout => Err(ServeError::HandshakeTimeout),
        End::KeepaliveTimeout => Err(ServeError::KeepaliveTimeout),
        End::Broken(why) => Err(ServeError::Http2(why.text.to_string())),
    }
}

fn broken(error: &io::Error) -> ServeError {
    ServeError::Http2(error.to_string())
}
