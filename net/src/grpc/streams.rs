//! The open calls of a worker, with the connection of each. A worker is a thread that serves
//! clients. The services send their replies here.
//!
//! One [`Streams`] serves all connections of a worker. A reply finds its connection by an index in
//! its [`StreamId`], and is written into the connection's output at once. The connection's task is
//! woken once for all replies that are given before it runs. Not handled here: HTTP/2.
//!
//! ```text
//!  StreamId   worker : 8 | use : 36 | entry : 20    entry: index in the table; use: counts calls
//! ```
//!
//! Laws: (1) a process never gives the same id twice: workers have different numbers, and `use`
//! does not overflow while a process lives; (2) a reply to a call that has ended changes nothing;
//! (3) the services get no more events of a call after their last reply or after `Cancelled`.
//!
//! The price of the id's layout: a worker can have at most 1,048,576 open calls. More are refused.
//!
//! Worked example: the driver answers 16 puts of a connection. The first reply wakes the task, each
//! reply writes its frames into the output, and the task writes the output to the socket once.

mod sharing;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use holdfast_core::support::arena::Arena;
use holdfast_core::time::Instant;

use super::Ceiling;
use super::pools::Pools;
use super::tally::CallStatistics;
use crate::call::{Code, FromClient, GrpcStatus, Method, Reply, StreamId};
use crate::http2::{Connection, Http2Options, MemoryUse, Names, Taken};

const ENTRY_BITS: u32 = 20;
const USE_BITS: u32 = 36;

/// Bytes read from a socket at once; one buffer serves all connections of a worker.
const READ_BYTES: usize = 64 << 10;

/// The part of a connection that its task and the services share.
pub(super) struct SharedConnection {
    pub(super) connection: RefCell<Connection>,
    /// Set by [`Streams::drain`].
    pub(super) draining: Cell<bool>,
    pub remote: Option<SocketAddr>,
    number: u64,
    /// The connection's memory use as last counted in the pools.
    counted: Cell<MemoryUse>,
    /// The connection's memory use as last counted against the ceiling.
    below_ceiling: Cell<usize>,
    /// The calls that were refused for overload since the connection's last pause.
    refusals: Cell<u32>,
    /// Whether the connection has granted or renewed a lease, so that it may send renewals.
    renews: Cell<bool>,
    rung: Cell<bool>,
    awake: Cell<bool>,
    task: RefCell<Option<Waker>>,
}

impl SharedConnection {
    /// Marks the task as running, and keeps its waker.
    pub(super) fn wake_up(&self, task: &Waker) {
        let mut known = self.task.borrow_mut();
        if !known.as_ref().is_some_and(|known| known.will_wake(task)) {
            *known = Some(task.clone());
        }
        self.awake.set(true);
    }

    /// Whether there is new work since the last call of this function.
    pub(super) fn take_ring(&self) -> bool {
        self.rung.replace(false)
    }

    pub(super) fn sleep(&self) {
        self.awake.set(false);
    }

    /// Announces new work: wakes the task, or makes a running task loop once more.
    fn ring(&self) {
        if !self.rung.replace(true)
            && !self.awake.get()
            && let Some(task) = &*self.task.borrow()
        {
            task.wake_by_ref();
        }
    }
}

struct Entry {
    id: StreamId,
    owner: Option<(Rc<SharedConnection>, u32)>,
    called: Called,
}

/// The properties of a call that the statistics need when it ends.
#[derive(Clone, Copy)]
struct Called {
    method: Method,
    since: Instant,
    until: Instant,
    /// Whether the call is a transaction that only reads.
    reads: bool,
}

impl Called {
    /// The value for a call that was not passed to the services yet.
    const UNTOLD: Called =
        Called { method: Method::Range, since: Instant(0), until: Instant::NEVER, reads: false };
}

/// A listener for the ends of calls that were selected with [`Streams::watch_end`].
pub trait EndListener {
    /// The call has ended. The status is `None` if it succeeded.
    fn ended(&self, stream: StreamId, status: Option<&GrpcStatus>);
}

pub struct Streams {
    worker: u8,
    stream_bytes_max: usize,
    table: RefCell<Table>,
    pub(super) read_buffer: RefCell<Vec<u8>>,
    /// The number of connections that have more to write than they may in one wake-up.
    pub(super) bulk: Cell<usize>,
    /// The memory that holds requests until they are proposed or read.
    messages: RefCell<Arena>,
    refusing_until: Cell<Instant>,
    ends: OnceCell<Rc<dyn EndListener>>,
    tallies: Arc<CallStatistics>,
    now: Cell<Instant>,
    /// The client address of the most recently cancelled call.
    left: Cell<Option<SocketAddr>>,
    /// `None` if the connections do not share their memory.
    pools: Option<RefCell<Pools>>,
    ceiling: Ceiling,
}

/// A table with at most this many entries is never shrunk.
const PLACES_KEPT: usize = 4096;

#[derive(Default)]
struct Table {
    entries: Vec<Entry>,
    free: Vec<u32>,
    uses: u64,
    open: usize,
    connections: BTreeMap<u64, Rc<SharedConnection>>,
    last_connection: u64,
    draining: bool,
}

impl StreamId {
    /// The index of the call in its worker's table. Open calls of a worker have different indices,
    /// and the indices are dense.
    pub fn place(self) -> usize {
        (self.0 & ((1 << ENTRY_BITS) - 1)) as usize
    }
}

impl Table {
    fn find(&mut self, id: StreamId) -> Option<(u32, &mut Entry)> {
        let index = id.place();
        let entry = self.entries.get_mut(index)?;
        (entry.id == id && entry.owner.is_some()).then_some((index as u32, entry))
    }

    fn remove(&mut self, id: StreamId) -> Option<(Rc<SharedConnection>, u32, Called)> {
        let (index, entry) = self.find(id)?;
        let called = entry.called;
        let (shared, slot) = entry.owner.take()?;
        self.free.push(index);
        self.open -= 1;
        Some((shared, slot, called))
    }
}

impl Streams {
    /// Creates the table of one worker thread. `worker` must be unique within the process. A stream
    /// whose client reads slowly is full at `stream_bytes_max` unsent bytes.
    pub fn new(worker: u8, stream_bytes_max: usize) -> Streams {
        Streams {
            worker,
            stream_bytes_max,
            table: RefCell::default(),
            read_buffer: RefCell::new(vec![0; READ_BYTES]),
            bulk: Cell::new(0),
            messages: RefCell::default(),
            refusing_until: Cell::new(Instant(0)),
            ends: OnceCell::new(),
            tallies: Arc::default(),
            now: Cell::new(Instant(0)),
            left: Cell::default(),
            pools: None,
            ceiling: Ceiling::default(),
        }
    }

    /// Frees the unused entries that a burst of calls has left at the table's end. Returns the
    /// number of entries.
    pub fn shrink(&self) -> usize {
        let Table { entries, free, open, .. } = &mut *self.table.borrow_mut();
        if entries.len() > PLACES_KEPT.max(4 * *open) {
            while entries.pop_if(|entry| entry.owner.is_none()).is_some() {}
            free.retain(|index| (*index as usize) < entries.len());
            // New calls take the lowest indices, so that the table's end becomes free.
            free.sort_unstable_by(|a, b| b.cmp(a));
            entries.shrink_to_fit();
            free.shrink_to_fit();
        }
        entries.len()
    }

    /// Counts the calls in `tallies`. No other worker may count there.
    pub fn counting(self, tallies: Arc<CallStatistics>) -> Streams {
        Streams { tallies, ..self }
    }

    pub fn tallies(&self) -> &Arc<CallStatistics> {
        &self.tallies
    }

    /// Sets the current time. The statistics use it for the events and replies that follow.
    pub fn set_now(&self, now: Instant) {
        self.now.set(now);
    }

    pub fn now(&self) -> Instant {
        self.now.get()
    }

    /// The address of a call's client. The call must be open, or be the most recently cancelled one.
    pub fn remote(&self, stream: StreamId) -> Option<SocketAddr> {
        let table = self.table.borrow();
        let entry = table.entries.get(stream.place());
        let entry = entry.filter(|entry| [stream, hidden(stream)].contains(&entry.id));
        match entry.and_then(|entry| entry.owner.as_ref()) {
            Some((shared, _)) => shared.remote,
            None => self.left.get(),
        }
    }

    /// Marks an open call as a transaction that only reads.
    pub fn set_reading(&self, stream: StreamId) {
        let mut table = self.table.borrow_mut();
        let entry = table.entries.get_mut(stream.place());
        if let Some(entry) = entry.filter(|entry| [stream, hidden(stream)].contains(&entry.id)) {
            entry.called.reads = true;
        }
    }

    /// Sets the listener for the ends of calls. Only the first call of this function has an effect.
    pub fn set_end_listener(&self, listener: Rc<dyn EndListener>) {
        drop(self.ends.set(listener));
    }

    /// Asks that the listener be told when this call ends. The call's entry gets a disguised id, so a
    /// normal lookup misses it. Only a miss checks for such an id, so other calls are not slowed down.
    pub fn watch_end(&self, stream: StreamId) {
        if let Some((_, entry)) = self.table.borrow_mut().find(stream) {
            entry.id = hidden(stream);
        }
    }

    /// Restores the real id in the entry of a call that `watch_end` has selected. False for any
    /// other call.
    fn reveal(&self, stream: StreamId) -> bool {
        let mut table = self.table.borrow_mut();
        let entry = table.entries.get_mut(stream.place());
        match entry.filter(|entry| entry.id == hidden(stream) && entry.owner.is_some()) {
            Some(entry) => {
                entry.id = stream;
                true
            }
            None => false,
        }
    }

    fn tell_end(&self, stream: StreamId, status: Option<&GrpcStatus>) {
        if let Some(listener) = self.ends.get() {
            listener.ended(stream, status.filter(|status| status.code != Code::Ok));
        }
    }

    #[cold]
    fn reply_watched(&self, reply: Reply) -> Taken {
        let (stream, last, status) = match &reply {
            Reply::Message { stream, last, .. } | Reply::Part { stream, last, .. } => {
                (*stream, *last, None)
            }
            Reply::End { stream, status } => (*stream, true, Some(status.clone())),
        };
        if !self.reveal(stream) {
            return Taken::Gone;
        }
        let taken = self.reply(reply);
        match last {
            true => self.tell_end(stream, status.as_ref()),
            false => self.watch_end(stream),
        }
        taken
    }

    #[cold]
    fn is_news_of_watched(&self, event: &FromClient) -> bool {
        let (stream, is_over) = match event {
            FromClient::Call(_) => return true,
            FromClient::Message { stream, .. }
            | FromClient::HalfClosed { stream }
            | FromClient::Writable { stream } => (*stream, false),
            FromClient::Cancelled { stream } => (*stream, true),
        };
        if !self.reveal(stream) {
            return false;
        }
        let is_known = self.is_known(event);
        if is_over {
            let message = "the client has gone, or its time is over".to_owned();
            self.tell_end(stream, Some(&GrpcStatus { code: Code::Canceled, message }));
        } else {
            self.watch_end(stream);
        }
        is_known
    }

    /// Gives a reply to its connection; it leaves when the connection's task next runs.
    pub fn reply(&self, reply: Reply) -> Taken {
        let (stream, last) = match &reply {
            Reply::Message { stream, last, .. } | Reply::Part { stream, last, .. } => {
                (*stream, *last)
            }
            Reply::End { stream, .. } => (*stream, true),
        };
        let mut table = self.table.borrow_mut();
        let found = if last {
            table.remove(stream)
        } else {
            table.find(stream).and_then(|(_, entry)| {
                let (shared, slot) = entry.owner.clone()?;
                Some((shared, slot, entry.called))
            })
        };
        drop(table);
        let Some((shared, slot, called)) = found else { return self.reply_watched(reply) };
        self.count_reply(called, &reply);
        let taken = shared.connection.borrow_mut().reply(slot, reply);
        shared.ring();
        taken
    }

    #[inline]
    fn count_reply(&self, called: Called, reply: &Reply) {
        let ending = match reply {
            Reply::Part { part, rest: 1.., .. } => return self.tallies.sent_part(part.len()),
            Reply::Message { message, last, .. } | Reply::Part { part: message, last, .. } => {
                self.tallies.sent(called.method, message.len());
                last.then_some(Code::Ok)
            }
            Reply::End { status, .. } => Some(status.code),
        };
        if let Some(code) = ending {
            self.count_end(called, code);
        }
    }

    fn count_end(&self, called: Called, code: Code) {
        let Called { method, since, reads, .. } = called;
        let took_ns = self.now.get().0.saturating_sub(since.0);
        self.tallies.ended(method, code, took_ns, reads);
    }

    /// The number of calls that wait for their last reply.
    pub fn open(&self) -> usize {
        self.table.borrow().open
    }

    pub fn connections(&self) -> usize {
        self.table.borrow().connections.len()
    }

    /// Prepares a shutdown. All connections, also future ones, tell their clients to go elsewhere,
    /// finish their open calls, and end.
    pub fn drain(&self) {
        self.table.borrow_mut().draining = true;
        self.drain_present();
    }

    /// Like [`Streams::drain`], but future connections are not drained.
    pub fn drain_present(&self) {
        let connections = self.table.borrow().connections.clone();
        for shared in connections.into_values() {
            shared.draining.set(true);
            shared.ring();
        }
    }

    pub(super) fn join(
        &self,
        mut options: Http2Options,
        now: Instant,
        remote: Option<SocketAddr>,
    ) -> Rc<SharedConnection> {
        options.stream_bytes_max = self.stream_bytes_max;
        options.connection_window = options.connection_window.min(self.ceiling.window_max());
        let mut table = self.table.borrow_mut();
        let connection = match self.pools {
            Some(_) => Connection::share_memory(options, now),
            None => Connection::new(options, now),
        };
        table.last_connection += 1;
        let shared = Rc::new(SharedConnection {
            connection: RefCell::new(connection),
            number: table.last_connection,
            counted: Cell::default(),
            below_ceiling: Cell::new(0),
            refusals: Cell::new(0),
            renews: Cell::new(false),
            draining: Cell::new(table.draining),
            remote,
            rung: Cell::new(false),
            awake: Cell::new(false),
            task: RefCell::new(None),
        });
        table.connections.insert(shared.number, shared.clone());
        shared
    }

    /// Removes a connection that has ended. All its calls were cancelled before
    /// ([`Streams::accept_event`]).
    pub(super) fn leave(&self, shared: &Rc<SharedConnection>) {
        self.table.borrow_mut().connections.remove(&shared.number);
        self.return_memory(shared);
    }

    /// Adds a new call in a connection's slot. `None` if the table is full.
    fn add(&self, shared: &Rc<SharedConnection>, slot: u32) -> Option<StreamId> {
        let mut table = self.table.borrow_mut();
        let index = match table.free.pop() {
            Some(index) => index,
            None if table.entries.len() < 1 << ENTRY_BITS => {
                let index = table.entries.len() as u32;
                let called = Called::UNTOLD;
                table.entries.push(Entry { id: StreamId(0), owner: None, called });
                index
            }
            None => return None,
        };
        table.uses += 1;
        let used = (table.uses & ((1 << USE_BITS) - 1)) << ENTRY_BITS;
        let worker = u64::from(self.worker) << (ENTRY_BITS + USE_BITS);
        let id = StreamId(worker | used | u64::from(index));
        let owner = Some((shared.clone(), slot));
        table.entries[index as usize] = Entry { id, owner, called: Called::UNTOLD };
        table.open += 1;
        Some(id)
    }

    /// Whether to pass this event to the services: they get none after a call has ended (law 3). An
    /// accepted event is counted here. A cancelled call is removed from the table.
    pub(super) fn accept_event(&self, event: &FromClient) -> bool {
        self.is_known(event) || self.is_news_of_watched(event)
    }

    fn is_known(&self, event: &FromClient) -> bool {
        let mut table = self.table.borrow_mut();
        match event {
            FromClient::Call(call) => {
                let (method, since) = (call.method, self.now.get());
                let until = call.timeout.map_or(Instant::NEVER, |timeout| since + timeout);
                if let Some((_, entry)) = table.find(call.stream) {
                    entry.called = Called { method, since, until, reads: false };
                    let is_of_lease = matches!(method, Method::LeaseGrant | Method::LeaseKeepAlive);
                    if let (true, Some((shared, _))) = (is_of_lease, &entry.owner) {
                        shared.renews.set(true);
                    }
                }
                self.tallies.began(method, &call.metadata, call.message.len());
                true
            }
            FromClient::Message { stream, message } => {
                let found = table.find(*stream);
                if let Some((_, entry)) = &found {
                    self.tallies.received(entry.called.method, message.len());
                }
                found.is_some()
            }
            FromClient::HalfClosed { stream } | FromClient::Writable { stream } => {
                table.find(*stream).is_some()
            }
            FromClient::Cancelled { stream } => {
                let Some((shared, _, called)) = table.remove(*stream) else { return false };
                self.left.set(shared.remote);
                let late = called.until <= self.now.get();
                let code = if late { Code::DeadlineExceeded } else { Code::Canceled };
                self.count_end(called, code);
                true
            }
        }
    }
}

/// The disguised id of a call that `watch_end` has selected. No call has this id, because its
/// lowest bits name another entry.
fn hidden(stream: StreamId) -> StreamId {
    StreamId(!stream.0)
}

/// Gives ids to the calls of one connection.
pub(super) struct Naming<'a> {
    pub(super) streams: &'a Streams,
    pub(super) shared: &'a Rc<SharedConnection>,
}

impl Names for Naming<'_> {
    fn name(&mut self, slot: u32) -> Option<StreamId> {
        self.streams.add(self.shared, slot)
    }

    fn keep(&mut self, message: &[u8]) -> Bytes {
        match self.streams.is_refusing() {
            true => Bytes::copy_from_slice(message),
            false => self.streams.messages.borrow_mut().copy(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::call::{Call, GrpcStatus, Metadata};
    use crate::grpc::tally::Latency;

    fn last(stream: StreamId) -> Reply {
        Reply::Message { stream, message: "x".into(), last: true }
    }

    #[test]
    fn an_id_is_used_once_though_its_entry_is_used_again() {
        let streams = Streams::new(3, 100);
        let shared = streams.join(Http2Options::default(), Instant(0), None);
        let first = streams.add(&shared, 0).expect("there is room");
        assert_eq!(streams.open(), 1);
        assert!(streams.accept_event(&FromClient::HalfClosed { stream: first }));
        assert!(streams.accept_event(&FromClient::Cancelled { stream: first }));
        assert!(!streams.accept_event(&FromClient::HalfClosed { stream: first }));
        assert_eq!((streams.open(), streams.reply(last(first))), (0, Taken::Gone));
        let second = streams.add(&shared, 0).expect("there is room");
        assert_ne!(first, second);
        assert_eq!(first.0 & 0xFFFFF, second.0 & 0xFFFFF, "the same entry");
        assert_eq!(first.0 >> 56, 3);
        assert!(!streams.accept_event(&FromClient::Cancelled { stream: first }));
        assert_eq!(streams.open(), 1, "an old name removes nothing");
    }

    /// Adds a call of this method, and passes it to the services.
    fn call(
        streams: &Streams,
        shared: &Rc<SharedConnection>,
        method: Method,
        timeout_ms: u64,
    ) -> StreamId {
        let stream = streams.add(shared, 0).expect("there is room");
        let timeout = Some(Duration::from_millis(timeout_ms));
        let (metadata, message) = (Metadata::default(), Bytes::from_static(b"asked"));
        assert!(streams.accept_event(&FromClient::Call(Call {
            stream,
            method,
            metadata,
            timeout,
            message
        })));
        stream
    }

    #[test]
    fn calls_are_counted_by_how_they_end() {
        let streams = Streams::new(0, 100);
        let shared = streams.join(Http2Options::default(), Instant(0), None);
        let (ms, tallies) = (|ms: u64| Instant(ms * 1_000_000), streams.tallies().clone());
        streams.set_now(ms(10));
        let calls = [(); 4].map(|()| call(&streams, &shared, Method::Txn, 50));
        streams.set_reading(calls[0]);
        streams.set_now(ms(13));
        streams.reply(last(calls[0]));
        let status = GrpcStatus { code: Code::NotFound, message: String::new() };
        streams.reply(Reply::End { stream: calls[1], status });
        streams.accept_event(&FromClient::Cancelled { stream: calls[2] });
        streams.set_now(ms(60));
        streams.accept_event(&FromClient::Cancelled { stream: calls[3] });
        assert_eq!(streams.reply(last(calls[3])), Taken::Gone, "and is not counted");
        let txns = tallies.of(Method::Txn);
        assert_eq!((txns.begun.get(), txns.received.get(), txns.sent.get()), (4, 4, 1));
        let ended = |code: Code| txns.ended[code as usize].get();
        let codes = [Code::Ok, Code::NotFound, Code::Canceled, Code::DeadlineExceeded];
        assert_eq!(codes.map(ended), [1; 4]);
        assert_eq!((txns.good.within(3200), txns.good.within(2000), txns.bad.count()), (1, 0, 3));
        assert_eq!(tallies.reading_txns.each_ref().map(Latency::count), [1, 0]);
        assert_eq!((tallies.received_bytes.get(), tallies.sent_bytes.get()), (20, 1));

        let watch = call(&streams, &shared, Method::Watch, 1000);
        for _ in 0..3 {
            streams.accept_event(&FromClient::Message { stream: watch, message: "ask".into() });
            streams.reply(Reply::Message { stream: watch, message: "told".into(), last: false });
        }
        let watches = tallies.of(Method::Watch);
        assert_eq!((watches.begun.get(), watches.received.get(), watches.sent.get()), (1, 3, 3));
        assert!(watches.ended.iter().all(|count| count.get() == 0), "it goes on");
    }

    #[test]
    fn the_listener_is_told_once_about_the_end_of_a_selected_call() {
        #[derive(Default)]
        struct Told(RefCell<Vec<(StreamId, Option<Code>)>>);
        impl EndListener for Told {
            fn ended(&self, stream: StreamId, status: Option<&GrpcStatus>) {
                self.0.borrow_mut().push((stream, status.map(|status| status.code)));
            }
        }

        let (streams, told) = (Streams::new(0, 100), Rc::new(Told::default()));
        streams.set_end_listener(told.clone());
        let shared = streams.join(Http2Options::default(), Instant(0), None);
        let [watched, plain, gone] =
            [0, 1, 2].map(|_| streams.add(&shared, 9).expect("there is room"));
        streams.watch_end(watched);
        streams.watch_end(gone);
        assert!(streams.accept_event(&FromClient::HalfClosed { stream: watched }));
        assert!(streams.accept_event(&FromClient::Cancelled { stream: gone }));
        assert!(!streams.accept_event(&FromClient::Cancelled { stream: gone }));
        // These calls have no stream in the connection. The listener is still told of their end.
        for (stream, last) in [(watched, false), (watched, true), (plain, true)] {
            streams.reply(Reply::Message { stream, message: "x".into(), last });
            assert_eq!(
                streams.reply(Reply::Message { stream: gone, message: "x".into(), last }),
                Taken::Gone
            );
        }
        assert_eq!(streams.open(), 0);
        assert_eq!(*told.0.borrow(), [(gone, Some(Code::Canceled)), (watched, None)]);
    }

    #[test]
    fn the_client_address_of_a_call_is_known() {
        let streams = Streams::new(0, 100);
        let [near, far] = [1, 2].map(|port| Some(SocketAddr::from(([10, 0, 0, 1], port))));
        let connections =
            [near, far].map(|at| streams.join(Http2Options::default(), Instant(0), at));
        let [one, two] = connections.map(|shared| streams.add(&shared, 0).expect("there is room"));
        streams.watch_end(two);
        assert_eq!([one, two].map(|call| streams.remote(call)), [near, far]);
        assert!(streams.accept_event(&FromClient::Cancelled { stream: one }));
        assert_eq!(streams.remote(one), near, "for whoever handles this event");
    }

    #[test]
    fn a_connection_that_joins_after_the_drain_began_is_drained() {
        let streams = Streams::new(0, 100);
        let early = streams.join(Http2Options::default(), Instant(0), None);
        streams.drain();
        let late = streams.join(Http2Options::default(), Instant(0), None);
        assert!(early.draining.get() && late.draining.get());
        streams.leave(&early);
        assert_eq!(streams.connections(), 1);
    }

    #[test]
    fn new_work_wakes_a_sleeping_task_once_and_keeps_a_running_task_awake() {
        use std::sync::Arc;
        use std::sync::atomic::AtomicUsize;
        use std::sync::atomic::Ordering::SeqCst;
        use std::task::Wake;

        #[derive(Default)]
        struct Count(AtomicUsize);
        impl Wake for Count {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, SeqCst);
            }
        }

        let count = Arc::new(Count::default());
        let shared = Streams::new(0, 100).join(Http2Options::default(), Instant(0), None);
        shared.wake_up(&Waker::from(count.clone()));
        shared.ring();
        assert_eq!(
            (count.0.load(SeqCst), shared.take_ring(), shared.take_ring()),
            (0, true, false)
        );
        shared.sleep();
        shared.ring();
        shared.ring();
        assert_eq!(count.0.load(SeqCst), 1);
    }
}
