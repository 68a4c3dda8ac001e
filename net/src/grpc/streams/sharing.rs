//! Connects the connections of a worker with its [`Pools`]: counts their memory, passes on the
//! grants of memory for large requests, and tells the services how much a stream may be given.
//!
//! Law: a connection's task counts its memory before it reads and after it writes. Each reply wakes
//! that task. So memory that a reply frees is granted to others without a timer.

use std::cell::RefCell;
use std::time::Duration;

use holdfast_core::time::Instant;

use super::{SharedConnection, Streams, hidden};
use crate::call::{ConnectionId, StreamId};
use crate::grpc::pools::{Pools, TransportDelays};
use crate::grpc::{Ceiling, Timer};
use crate::http2::{MemoryUse, Pressure};

/// A shorter wait for a grant of memory does not count as a delay.
const NOTED_WAIT: Duration = Duration::from_millis(1);

/// For this long after a refusal, requests share no buffer: a waiting put would keep the refused requests
/// in the same buffer alive. Socket reads are short, too, so that no flood occupies the worker for long.
const REFUSING_TIME: Duration = Duration::from_secs(1);

impl Streams {
    /// Lets the connections share a pool of `request_bytes` and one of `unsent_bytes`
    /// (`grpc/pools.rs`). Without this, each connection has only the limits of its options.
    pub fn sharing_memory(self, request_bytes: usize, unsent_bytes: usize) -> Streams {
        Streams { pools: Some(RefCell::new(Pools::new(request_bytes, unsent_bytes))), ..self }
    }

    /// Counts the connections' memory against a ceiling. It needs [`Streams::sharing_memory`].
    pub fn below(self, ceiling: Ceiling) -> Streams {
        Streams { ceiling, ..self }
    }

    /// Whether the connection of a call is above its share of the memory ceiling, and so gets no
    /// more memory (`grpc/ceiling.rs`).
    pub fn is_above_share(&self, stream: StreamId) -> bool {
        self.with_owner(stream, |shared, _| shared.connection.borrow().is_refused()) == Some(true)
    }

    /// See [`Ceiling::set_over_budget`].
    pub fn is_over_budget(&self) -> bool {
        self.ceiling.is_over_budget()
    }

    /// Sets the memory that the services hold for a call, in addition to the fixed amount per call.
    pub fn set_held(&self, stream: StreamId, bytes: usize) {
        self.with_owner(stream, |shared, slot| {
            shared.connection.borrow_mut().set_of_services(slot, bytes);
        });
    }

    pub fn connection(&self, stream: StreamId) -> ConnectionId {
        let id = |shared: &SharedConnection, _| ConnectionId {
            number: shared.number,
            client: shared.remote.map(|remote| remote.ip().to_canonical()),
        };
        self.with_owner(stream, id).unwrap_or_default()
    }

    /// The most bytes that the services should send on a stream now. 0 means that the stream is
    /// full: the services get `Writable` when it has room again.
    pub fn room(&self, stream: StreamId) -> usize {
        let Some(mut pools) = self.pools.as_ref().map(RefCell::borrow_mut) else {
            return usize::MAX;
        };
        let Some(most) = pools.message_max(self.open()) else { return usize::MAX };
        let room = self.with_owner(stream, |shared, slot| {
            let room = shared.connection.borrow_mut().room_or_park(slot);
            if room == 0 {
                shared.ring();
            }
            room
        });
        pools.delays.slow_readers += u64::from(room == Some(0));
        // `None`: the call has ended. The services learn that at their next reply.
        room.map_or(most, |room| room.min(most))
    }

    /// Counts a call that is refused for overload, before its reply. Such calls slow their connection
    /// down (law 4 of `grpc/pools.rs`).
    pub fn count_refusal(&self, stream: StreamId) {
        self.with_owner(stream, |shared, _| shared.refusals.update(|it| it.saturating_add(1)));
        self.refusing_until.set(self.now() + REFUSING_TIME);
    }

    /// Like [`Streams::drain`], for the connection of one open call.
    pub fn drain_connection_of(&self, stream: StreamId) {
        self.with_owner(stream, |shared, _| {
            shared.draining.set(true);
            shared.ring();
        });
    }

    /// Whether a call was refused lately.
    #[inline]
    pub(in crate::grpc) fn is_refusing(&self) -> bool {
        self.now() < self.refusing_until.get()
    }

    pub fn delays(&self) -> TransportDelays {
        self.pools.as_ref().map_or_else(TransportDelays::default, |pools| pools.borrow().delays)
    }

    /// Counts a connection's memory, pauses it after refused calls, and grants memory to waiting
    /// large requests.
    pub(in crate::grpc) fn share_memory(&self, shared: &SharedConnection, timer: &dyn Timer) {
        let Some(mut pools) = self.pools.as_ref().map(RefCell::borrow_mut) else { return };
        let mut connection = shared.connection.borrow_mut();
        shared.refusals.update(|before| before.saturating_add(connection.take_refusals()));
        if shared.refusals.get() > 0
            && !connection.is_paused()
            && let Some(until) =
                pools.pause_after(timer.now(), shared.refusals.get(), shared.renews.get())
        {
            shared.refusals.set(0);
            pools.delays.backlogs += 1;
            connection.pause(until);
            // The task sets its timer for the pause in its next round.
            shared.ring();
        }
        if self.ceiling.pressure(shared.below_ceiling.get()) != Pressure::None {
            connection.free_unused();
        }
        let used = connection.memory_use();
        pools.count(shared.counted.replace(used), used);
        shared.below_ceiling.update(|before| self.ceiling.count(before, used.all));
        if connection.press(self.ceiling.pressure(shared.below_ceiling.get()), pools.is_full()) {
            shared.ring();
        }
        pools.delays.stalled += connection.take_stalled();
        // New requests are queued before ended ones are removed, so that the connection keeps its
        // place in the queue.
        connection.ask_for_grants(pools.incomplete_max(), |it| pools.want(shared.number, it));
        connection.take_withdrawn().for_each(|ticket| pools.withdraw(ticket));
        drop(connection);
        self.give_grants(&mut pools, || timer.now());
    }

    pub(super) fn return_memory(&self, shared: &SharedConnection) {
        let Some(mut pools) = self.pools.as_ref().map(RefCell::borrow_mut) else { return };
        pools.count(shared.counted.take(), MemoryUse::default());
        self.ceiling.count(shared.below_ceiling.take(), 0);
        self.give_grants(&mut pools, || self.now());
    }

    fn give_grants(&self, pools: &mut Pools, now: impl Fn() -> Instant) {
        while let Some((number, request)) = pools.next_grant() {
            let table = self.table.borrow();
            let Some(shared) = table.connections.get(&number) else { continue };
            let now = now().max(request.since);
            if shared.connection.borrow_mut().grant(now, request) {
                pools.delays.large_requests += u64::from(now.since(request.since) >= NOTED_WAIT);
                let before = shared.counted.get();
                let used = MemoryUse { granted: before.granted + request.bytes, ..before };
                pools.count(before, used);
                shared.counted.set(used);
                shared.ring();
            }
        }
    }

    /// Calls `look` with an open call's connection and its slot in that connection.
    fn with_owner<T>(
        &self,
        stream: StreamId,
        look: impl FnOnce(&SharedConnection, u32) -> T,
    ) -> Option<T> {
        let table = self.table.borrow();
        let entry = table.entries.get(stream.place())?;
        let (shared, slot) = entry.owner.as_ref()?;
        [stream, hidden(stream)].contains(&entry.id).then(|| look(shared, *slot))
    }
}
