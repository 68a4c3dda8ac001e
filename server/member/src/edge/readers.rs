//! Continues long reads outside of the edge, so that they do not delay the edge's thread, which may
//! also be the driver's.
//!
//! A read has a snapshot that never changes, so it needs nothing from the edge until it is
//! complete. [`ThreadReaders`] uses threads of its own. [`InlineReaders`] serves runs that must be
//! repeatable.
//!
//! Laws:
//!  1. Each read returns once: complete, failed, or because it must wait for memory or a repair. A cancelled
//!     read may return earlier and without a result. The readers free its partial answer, because
//!     that can take milliseconds that the edge's thread must not spend.
//!  2. The reads take turns, a bounded number of pieces each, so that a short read need not wait
//!     for the end of a long one ([`turns`]).
//!  3. The caller of `submit` bounds the number of reads under way.
//!  4. The pieces of RangeStreams are read one after the other, on a thread of their own, and more slowly
//!     while the edge is busy ([`super::pace`]). The hashes of compactions are computed in the same way.
//!
//! The price: a read is handed over twice, and each handover takes up to a scheduler's tick if all
//! cores are busy. That is why the edge does the first piece itself.
//!
//! Worked example: a list of 10,000 keys is not complete after its first piece, so the edge calls
//! `submit`. The thread reads the rest in a few pieces and wakes the edge. `reap` returns the
//! complete list, and the edge answers.

mod turns;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;

use holdfast_core::api::query::AnswerBody;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::id::Revision;
use holdfast_core::mvcc::{Budget, ReadError};
use holdfast_core::pieces::Piece;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_core::watch::EventLoad;
use holdfast_net::call::StreamId;
use holdfast_net::runtime::on_demand::OnDemandThread;
use tracing::warn;

use super::maintenance::hashes::HashSlice;
use super::pace::{Pace, Rest};
use super::reads::Source;
use super::work::ReadWork;
use turns::Turns;

/// A read that has begun, or that needs a particular snapshot.
#[derive(Debug)]
pub struct Reading {
    pub(super) call: StreamId,
    pub(super) source: Source,
    /// The answer if the read waits too long for memory.
    pub(super) late: Rejection,
    /// When the wait for memory times out. `None` until the read first waits for memory.
    pub(super) deadline: Option<Instant>,
    /// The last damaged place that this read has met, and the deadline for its repair.
    pub(super) damage: Option<(String, Instant)>,
    pub(super) state: State,
    /// Set by the edge when the call is cancelled.
    pub(super) is_unwanted: Arc<AtomicBool>,
    /// Whether the read is a piece of a RangeStream, or a part of a compaction's hash (law 4).
    pub(super) is_bulk: bool,
}

#[derive(Debug)]
pub(super) enum State {
    Going(ReadWork),
    /// The read waits for memory with this ticket.
    Starved(u64, ReadWork),
    /// The read waits for the repair of this place on the disk.
    Damaged(String, ReadWork),
    Complete(AnswerBody),
    /// The next piece of a long message is read.
    PieceRead(Box<Piece>),
    /// The previous pairs for the events from this revision on are loaded.
    Preloaded(Revision),
    /// The next past events of a watch stream are loaded.
    EventsLoaded(EventLoad),
    /// A part of a compaction's hash is computed.
    Hashed(Box<HashSlice>),
    Failed(ReadError),
    Dropped,
}

impl Reading {
    pub(super) fn new(call: StreamId, source: Source, work: ReadWork, late: Rejection) -> Reading {
        let (state, is_unwanted) = (State::Going(work), Arc::default());
        Reading {
            call,
            source,
            late,
            deadline: None,
            damage: None,
            state,
            is_unwanted,
            is_bulk: false,
        }
    }

    /// Whether the call was cancelled, or was already answered.
    pub(super) fn is_unwanted(&self) -> bool {
        self.is_unwanted.load(Ordering::Relaxed)
    }

    /// Does one piece. Returns whether the read can continue at once.
    pub(super) fn step(&mut self, piece: &mut Budget) -> bool {
        let state = std::mem::replace(&mut self.state, State::Dropped);
        let (State::Going(mut work) | State::Starved(_, mut work) | State::Damaged(_, mut work)) =
            state
        else {
            return false;
        };
        let whole = *piece;
        let done = work.step(&self.source.snapshot, piece);
        // Charges at least one key for each step, so that the loops of a turn end.
        piece.spend((*piece == whole).into(), 0);
        self.state = match done {
            Ok(false) => match work.starved() {
                Some(ticket) => State::Starved(ticket, work),
                None => State::Going(work),
            },
            Ok(true) => match work {
                ReadWork::Preload(preload) => State::Preloaded(preload.from()),
                ReadWork::History(load) => State::EventsLoaded(load),
                ReadWork::HashSlice(slice) => State::Hashed(slice),
                ReadWork::Piece(work) => match work.read.into_piece(&work.asked) {
                    Ok(piece) => State::PieceRead(Box::new(piece)),
                    Err(fault) => State::Failed(fault.into()),
                },
                work => State::Complete(work.into_answer()),
            },
            Err(ReadError::Fault(fault)) if fault.is_damage() => State::Damaged(fault.place, work),
            Err(error) => State::Failed(error),
        };
        matches!(self.state, State::Going(_))
    }

    fn is_for_watchers(&self) -> bool {
        matches!(self.state, State::Going(ReadWork::Preload(_) | ReadWork::History(_)))
    }

    fn goes_on(&mut self, mut piece: Budget) -> bool {
        if self.is_unwanted() {
            self.state = State::Dropped;
        }
        self.step(&mut piece)
    }
}

/// Reads that continue outside of the edge.
pub trait Readers {
    /// Takes a read that is not complete.
    fn submit(&mut self, now: Instant, reading: Box<Reading>);

    /// Returns the reads that have ended or must wait for memory.
    fn reap(&mut self, now: Instant, back: &mut Vec<Box<Reading>>);

    /// When to call `reap` next, if no wake-up announces finished reads.
    fn deadline(&self) -> Instant {
        Instant::NEVER
    }
}

/// The most keys of a piece. A piece takes at most a millisecond, unless it reads from the disk.
const PIECE_KEYS: usize = 4096;

/// The most bytes of a piece. A read reserves memory only between pieces, so it may exceed its
/// reservation by this much.
const PIECE_BYTES: usize = 128 << 10;

pub struct ThreadReaders {
    reads: OnDemandThread<Box<Reading>>,
    bulk: OnDemandThread<Box<Reading>>,
    pace: Pace,
    back: Receiver<Box<Reading>>,
}

/// Returns a read to the edge. The result is false if the edge is gone.
type Give = Arc<dyn Fn(Box<Reading>) -> bool + Send + Sync>;

impl ThreadReaders {
    /// The threads run while they have reads, and call `wake` after each read that returns.
    /// If a thread cannot be started later, the edge's thread does the reads.
    pub fn start(wake: impl Fn() + Send + Sync + 'static) -> ThreadReaders {
        let (give, back) = channel();
        let give: Give = Arc::new(move |reading| give.send(reading).map(|()| wake()).is_ok());
        let (pace, give_bulk) = (Pace::default(), give.clone());
        let rest = pace.rest.clone();
        let read = move |first, orders: &_| take_turns(first, orders, &give);
        let reads = OnDemandThread::new("holdfast-reader", read);
        let read = move |reading, _: &_| read_and_rest(reading, &give_bulk, &rest);
        let bulk = OnDemandThread::new("holdfast-bulk", read);
        ThreadReaders { reads, bulk, pace, back }
    }
}

/// Does pieces of all reads in rotation (law 2). Ends when no read is left, or when the edge is gone.
fn take_turns(first: Box<Reading>, orders: &Receiver<Box<Reading>>, give: &Give) {
    let (mut turns, mut first) = (Turns::default(), Some(first));
    loop {
        loop {
            match first.take().map_or_else(|| orders.try_recv(), Ok) {
                Ok(reading) => turns.push(reading.is_for_watchers(), reading),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return,
            }
        }
        if turns.is_empty() {
            return;
        }
        turns.round(&mut |mut reading| {
            if reading.goes_on(Budget::new(PIECE_KEYS, PIECE_BYTES)) {
                return Some(reading);
            }
            give(reading);
            None
        });
    }
}

/// Does one bulk read, and then pauses if the edge is busy (law 4).
fn read_and_rest(mut reading: Box<Reading>, give: &Give, rest: &Rest) {
    let began = std::time::Instant::now();
    while reading.goes_on(Budget::new(PIECE_KEYS, PIECE_BYTES)) {}
    let took = began.elapsed();
    if give(reading) {
        std::thread::sleep(rest.after(took));
    }
}

impl Drop for ThreadReaders {
    /// Waits for the threads, because a read may hold files of a member that is about to be
    /// reopened.
    fn drop(&mut self) {
        self.reads.finish();
        self.bulk.finish();
    }
}

impl Readers for ThreadReaders {
    fn submit(&mut self, now: Instant, reading: Box<Reading>) {
        if reading.is_bulk {
            self.pace.observe(now);
        }
        let thread = if reading.is_bulk { &mut self.bulk } else { &mut self.reads };
        if let Err(error) = thread.send(reading) {
            warn!(%error, "no thread starts for long reads, so they delay other work: raise this process's limit of threads");
        }
    }

    fn reap(&mut self, _: Instant, back: &mut Vec<Box<Reading>>) {
        back.extend(self.back.try_iter());
    }
}

/// Readers for repeatable runs. Each piece is done after a random time of the simulated clock.
#[derive(Debug)]
pub struct InlineReaders {
    rng: Rng,
    /// The budget of a piece, and the longest time before it in microseconds.
    piece: Budget,
    us_max: u64,
    under_way: VecDeque<(Instant, Box<Reading>)>,
}

impl InlineReaders {
    /// `seed` determines the times. `piece` is the budget of a piece, and `us_max` the longest time
    /// before it.
    pub fn new(seed: u64, piece: Budget, us_max: u64) -> InlineReaders {
        InlineReaders { rng: Rng::new(seed), piece, us_max, under_way: VecDeque::new() }
    }

    fn push(&mut self, now: Instant, reading: Box<Reading>) {
        let takes = Duration::from_micros(self.rng.between(0, self.us_max));
        self.under_way.push_back((now + takes, reading));
    }
}

impl Readers for InlineReaders {
    fn submit(&mut self, now: Instant, reading: Box<Reading>) {
        self.push(now, reading);
    }

    fn reap(&mut self, now: Instant, back: &mut Vec<Box<Reading>>) {
        for (at, mut reading) in std::mem::take(&mut self.under_way) {
            if at > now {
                self.under_way.push_back((at, reading));
            } else if reading.goes_on(self.piece) {
                self.push(now, reading);
            } else {
                back.push(reading);
            }
        }
    }

    fn deadline(&self) -> Instant {
        let next = self.under_way.iter().map(|(at, _)| *at).min();
        next.unwrap_or(Instant::NEVER)
    }
}
