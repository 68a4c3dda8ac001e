//! The reads of an edge: short ones are answered at once, long ones piece by piece.
//!
//! Laws:
//!  1. A new read is answered at once if no earlier read waits, the turn's budget is not spent, and
//!     the first piece completes it. It then enters no queue.
//!  2. Waiting reads begin in the order of their arrival. A read that is not complete after its
//!     first piece continues outside of the edge ([`super::readers`]) and returns later. So no read
//!     waits for a long one. The first piece ends before a value that is on the disk. A hash goes to the
//!     readers at once.
//!  3. A read keeps the snapshot that it has begun with. A waiting read begins with the newest
//!     snapshot, which is at least as new as its read index. The values of a write's answer are
//!     read from the snapshot that was published with it. Each piece of a long answer is a read of its own.
//!  4. A read whose answer cannot grow, because other answers hold the member's memory for answers,
//!     waits in a separate queue. The queue is ordered by the tickets that the reads have drawn for
//!     memory. Its first read is tried in every turn and every [`RETRY_PERIOD`], and the others
//!     wait behind it. So the oldest read of the member continues as soon as it may, without busy
//!     waiting. Reads that need little memory never enter this queue. Large answers have a queue of
//!     their own, because they have their own part of the memory.
//!  5. A read that has waited in that queue for the request timeout is refused, and its memory is
//!     returned. A write that was already applied gets a timeout instead, so that its caller does
//!     not assume that it has failed.
//!  6. Reads of one key each are checked for permission on arrival, and are then gathered and
//!     answered together: at most [`POINTS`], and always before the next state is published and
//!     before the turn ends.
//!  7. A read that meets damage is retried every [`RETRY_PERIOD`], where it has stopped. It waits for each
//!     damaged place for half the request timeout, so that a client with the usual deadline still gets the
//!     error. The answer of an applied write is a timeout then, as in law 5.
//!  8. A long answer is returned before its pairs are read, together with its snapshot. The
//!     services ask for its pieces when the stream has room. A stalled client may hold all memory
//!     for answers, so a piece never waits for that memory. The bytes of a piece count against the
//!     connections' memory ceiling instead.
//!
//! Worked example: a list of a million keys does its first piece here and continues outside. A get
//! that arrives meanwhile is answered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::{Answer, AnswerBody, Downgrade, Header};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Range, Txn};
use holdfast_core::api::unread::Unread;
use holdfast_core::id::{LeaseId, Revision};
use holdfast_core::inspector::CompactionHashes;
use holdfast_core::machine;
use holdfast_core::machine::guard::{Act, KeyReader};
use holdfast_core::mvcc::hash::{Audience, HashAll, HashKv};
use holdfast_core::mvcc::list_cache::ListCache;
use holdfast_core::mvcc::preload::Preload;
use holdfast_core::mvcc::range::RangeScan;
use holdfast_core::mvcc::resolve::Resolution;
use holdfast_core::mvcc::{Budget, Pairs, ReadError, point};
use holdfast_core::pieces::{Piece, PieceRead};
use holdfast_core::support::answer_memory::{AnswerMemory, Hold, LARGE_TICKETS};
use holdfast_core::time::Instant;
use holdfast_core::watch::{EventLoad, Hub, SharedView};
use holdfast_net::call::StreamId;
use holdfast_storage::snapshot::Snapshot;

use super::EdgeConfig;
use super::access::Access;
use super::calls::Answers;
use super::login::Login;
use super::maintenance::downgrade;
use super::maintenance::hashes::CompactionHasher;
use super::readers::{Readers, Reading, State};
use super::slice::Slice;
use super::work::{Lease, LeasesLeft, PieceWork, ReadWork};
use crate::auth::Credential;

#[derive(Clone, Debug)]
pub(super) struct PendingRead {
    pub call: StreamId,
    pub by: Credential,
    pub read: Read,
}

#[derive(Clone, Debug)]
pub(super) enum Read {
    /// A check of a password. The edge makes it itself, once the state is new enough.
    Login(Login),
    Range(Range),
    /// A piece of a RangeStream. Only the last piece has the count of keys.
    Piece(Range),
    Txn(Txn),
    Members,
    Downgrade(Downgrade),
    /// All leases, in the order of their remaining time if the leader has given it.
    Leases(Option<Arc<[LeaseId]>>),
    LeaseKeys(Lease),
    HashKv(i64, Audience),
    Hash,
}

/// A snapshot, and the header of the answers that are read from it.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub header: Header,
    pub snapshot: Snapshot,
}

/// A read that waits for the budget of the next turn.
#[derive(Debug)]
enum Queued {
    Read(PendingRead),
    Reading(Box<Reading>),
}

impl Queued {
    fn call(&self) -> StreamId {
        match self {
            Queued::Read(pending) => pending.call,
            Queued::Reading(reading) => reading.call,
        }
    }
}

pub(super) struct Reads {
    slice: Slice,
    /// Permitted reads of one key each, for the current state (law 6).
    points: Vec<(StreamId, Range)>,
    /// Reads that wait because the turn's budget was spent.
    queued: VecDeque<Queued>,
    /// The workers that continue long reads outside of the edge.
    readers: Box<dyn Readers>,
    /// The cancel flag of each read that the readers have, by its call.
    in_readers: BTreeMap<StreamId, Arc<AtomicBool>>,
    /// The reads that return from the readers. Kept to reuse its memory.
    #[expect(clippy::vec_box, reason = "they come in their boxes, and are large")]
    back: Vec<Box<Reading>>,
    /// Reads that wait for memory, by their tickets (law 4).
    waiting_for_memory: BTreeMap<u64, Reading>,
    /// Reads that wait for a repair (law 7).
    waiting_for_repair: Vec<Reading>,
    retry_at: Instant,
    memory: AnswerMemory,
    /// An unlimited pool that only recycles the buffers of pieces (law 8).
    piece_memory: AnswerMemory,
    /// Which calls accept their answers in pieces, and the longest answer that is sent whole (law 8).
    pub(super) takes_pieces: fn(StreamId) -> bool,
    whole_bytes_max: usize,
    /// The snapshots of long answers, and the pieces that were read, until the services take them.
    pub(super) long_sources: BTreeMap<StreamId, Snapshot>,
    pub(super) pieces: Vec<(StreamId, Piece)>,
    lists: ListCache,
    /// When unused pieces of lists and spare buffers are freed next. Each scan sets this time.
    ages_at: Instant,
    ageing_period: Duration,
    /// How long a read may wait for memory.
    memory_timeout: Duration,
    now: Instant,
    /// The preloads that have ended, by their first revisions.
    preloaded: Vec<Revision>,
    loaded_histories: Vec<EventLoad>,
    compaction_hashes: CompactionHashes,
    hasher: CompactionHasher,
}

impl Reads {
    /// `readers` continue the long reads.
    pub(super) fn new(config: &EdgeConfig, readers: Box<dyn Readers>) -> Reads {
        let limits = &config.limits;
        let are_compared = config.hash_checks.compactions_every.is_some();
        Reads {
            slice: Slice::new(Budget::new(limits.edge_slice_keys, limits.edge_slice_bytes)),
            points: Vec::new(),
            queued: VecDeque::new(),
            readers,
            in_readers: BTreeMap::new(),
            back: Vec::new(),
            waiting_for_memory: BTreeMap::new(),
            waiting_for_repair: Vec::new(),
            retry_at: Instant(0),
            memory: config.answers.clone(),
            piece_memory: AnswerMemory::unlimited(),
            takes_pieces: |_| false,
            whole_bytes_max: limits.whole_answer_bytes_max,
            long_sources: BTreeMap::new(),
            pieces: Vec::new(),
            lists: ListCache::new(limits.list_cache_bytes, limits.list_piece_bytes),
            ages_at: Instant::NEVER,
            // The cached pieces of lists are copies of cached values. They help only if lists
            // follow each other closely.
            ageing_period: limits.ageing_period / 10,
            memory_timeout: limits.request_timeout,
            now: Instant(0),
            preloaded: Vec::new(),
            loaded_histories: Vec::new(),
            compaction_hashes: config.compaction_hashes.clone(),
            hasher: CompactionHasher::new(config.compaction_hashes.clone(), are_compared),
        }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    /// When to retry the reads that wait for memory, to collect those of the readers, or to go on
    /// with the hash of a compaction.
    pub(super) fn deadline(&self) -> Instant {
        let retry_at = if self.has_waiting() { self.retry_at } else { Instant::NEVER };
        retry_at.min(self.readers.deadline()).min(self.hasher.deadline()).min(self.ages_at)
    }

    /// Whether reads wait for the next turn.
    pub(super) fn is_busy(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Number of reads that have their read index, or need none, and are not answered.
    pub(super) fn len(&self) -> usize {
        self.points.len()
            + self.queued.len()
            + self.in_readers.len()
            + self.waiting_for_memory.len()
            + self.waiting_for_repair.len()
    }

    fn has_waiting(&self) -> bool {
        !self.waiting_for_memory.is_empty() || !self.waiting_for_repair.is_empty()
    }

    /// Tells the watch hub which loads from the disk are complete. Then submits the loads of past
    /// events that its streams wait for to the reader threads.
    pub(super) fn exchange_loads(&mut self, hub: &mut Hub, source: &Source) {
        self.preloaded.drain(..).for_each(|from| hub.preloaded(from));
        self.loaded_histories.drain(..).for_each(|load| hub.events_loaded(load));
        while let Some(load) = hub.next_event_load() {
            self.submit_unawaited(ReadWork::History(load), source);
        }
    }

    /// The part of this turn's budget that the reads have left for watches and other long streams.
    pub(super) fn stream_budget(&mut self) -> &mut Budget {
        self.slice.watches()
    }

    /// Answers a new read at once if possible, and otherwise queues it (law 1).
    pub(super) fn read(
        &mut self,
        pending: PendingRead,
        source: &Source,
        access: &mut Access,
        answers: &mut Answers,
    ) {
        if self.may_begin() {
            self.begin(pending, source, access, answers);
        } else {
            self.queued.push_back(Queued::Read(pending));
        }
    }

    /// Reads the values for a write's answer, by their positions, from the snapshot published with it.
    pub(super) fn resolve(
        &mut self,
        call: StreamId,
        source: Source,
        resolution: Resolution,
        answers: &mut Answers,
    ) {
        let work = ReadWork::Resolution(Box::new(resolution.with_memory(self.hold(call))));
        let reading = Reading::new(call, source, work, Rejection::Timeout);
        if self.may_begin() {
            self.advance(reading, answers);
        } else {
            self.queued.push_back(Queued::Reading(Box::new(reading)));
        }
    }

    /// Begins the next piece of a long message, from `view` (law 8).
    pub(super) fn read_piece(
        &mut self,
        call: StreamId,
        asked: Unread,
        view: SharedView,
        bytes_max: usize,
        source: &Source,
    ) {
        let read =
            PieceRead::new(&*view, asked.clone(), bytes_max, self.piece_memory.hold(), &self.lists);
        let work = ReadWork::Piece(Box::new(PieceWork { read, asked, view }));
        let reading = Reading::new(call, source.clone(), work, Rejection::NoAnswerMemory);
        self.submit(Reading { deadline: Some(Instant::NEVER), ..reading });
    }

    /// The memory reservation for the answer to a range or a transaction.
    fn hold(&self, call: StreamId) -> Hold {
        let hold = self.memory.hold();
        if (self.takes_pieces)(call) { hold.in_pieces_above(self.whole_bytes_max) } else { hold }
    }

    fn submit(&mut self, reading: Reading) {
        self.in_readers.insert(reading.call, reading.is_unwanted.clone());
        self.readers.submit(self.now, Box::new(reading));
    }

    /// Lets the readers load previous pairs for watchers.
    pub(super) fn preload(&mut self, preload: Preload, source: &Source) {
        self.submit_unawaited(ReadWork::Preload(preload), source);
    }

    fn submit_unawaited(&mut self, work: ReadWork, source: &Source) {
        let reading = Reading::new(NO_CALL, source.clone(), work, Rejection::Timeout);
        self.readers.submit(self.now, Box::new(reading));
    }

    /// Starts hashing for a compaction from `before` to `revision`. `source` is the state published
    /// with it.
    pub(super) fn compacted(&mut self, revision: Revision, before: Revision, source: &Source) {
        self.hasher.begin(self.now, source.snapshot.clone(), revision, before);
    }

    /// Drops the cached lists, because the state was replaced.
    pub(super) fn restored(&mut self) {
        self.lists = self.lists.anew();
        self.hasher.limit(self.now);
    }

    /// Removes the reads of cancelled calls. A read that has begun may hold much memory,
    /// so it is only marked here, and the readers drop it.
    pub(super) fn forget(&mut self, cancelled: &BTreeSet<StreamId>) {
        self.long_sources.retain(|call, _| !cancelled.contains(call));
        self.points.retain(|(call, _)| !cancelled.contains(call));
        self.queued.retain(|queued| !cancelled.contains(&queued.call()));
        let in_readers = cancelled.iter().filter_map(|call| self.in_readers.get(call));
        let starved = self.waiting_for_memory.values().chain(&self.waiting_for_repair);
        let starved = starved.filter(|reading| cancelled.contains(&reading.call));
        for is_unwanted in in_readers.chain(starved.map(|reading| &reading.is_unwanted)) {
            is_unwanted.store(true, Ordering::Relaxed);
        }
    }

    /// Does the turn's waiting reads: new ones that had to wait, then those that return from the
    /// readers, then those that wait for memory.
    pub(super) fn work(&mut self, source: &Source, access: &mut Access, answers: &mut Answers) {
        self.answer_points(source, answers);
        self.begin_waiting(source, access, answers);
        self.slice.begin_continued_reads();
        self.collect_returned(answers);
        self.retry_starved(answers);
        self.begin_waiting(source, access, answers);
        self.answer_points(source, answers);
        self.slice.end_reads();
        if self.ages_at <= self.now {
            self.memory.free_buffers();
            self.piece_memory.free_buffers();
            self.queued.shrink_to_fit();
            // Unsent answers return their buffers later, so another pass is needed.
            let has_more = self.lists.age() || self.memory.used() + self.piece_memory.used() > 0;
            self.ages_at = if has_more { self.now + self.ageing_period } else { Instant::NEVER };
        }
        if let Some(slice) = self.hasher.next_slice(self.now, &source.snapshot) {
            let work = ReadWork::HashSlice(slice);
            let reading = Reading::new(NO_CALL, source.clone(), work, Rejection::Timeout);
            self.readers.submit(self.now, Box::new(Reading { is_bulk: true, ..reading }));
        }
    }

    fn collect_returned(&mut self, answers: &mut Answers) {
        let mut back = std::mem::take(&mut self.back);
        self.readers.reap(self.now, &mut back);
        for reading in back.drain(..) {
            self.in_readers.remove(&reading.call);
            match reading.is_unwanted() {
                true => self.discard(*reading),
                false => self.dispatch(*reading, answers),
            }
        }
        self.back = back;
    }

    /// Continues the reads that wait for memory or for a repair.
    fn retry_starved(&mut self, answers: &mut Answers) {
        if !self.has_waiting() {
            return;
        }
        if self.retry_at <= self.now {
            self.retry_at = self.now + RETRY_PERIOD;
            self.expire_starved(answers);
            self.retry_damaged(answers);
        }
        self.retry_lane(0..=LARGE_TICKETS - 1, answers);
        self.retry_lane(LARGE_TICKETS..=u64::MAX, answers);
    }

    /// Continues the reads with these tickets, in order, up to the first that still gets no memory.
    fn retry_lane(&mut self, tickets: RangeInclusive<u64>, answers: &mut Answers) {
        while !self.slice.reads().is_spent()
            && let Some((ticket, reading)) =
                self.waiting_for_memory.extract_if(tickets.clone(), |_, _| true).next()
        {
            match reading.is_unwanted() {
                true => self.discard(reading),
                false => self.advance(reading, answers),
            }
            if self.waiting_for_memory.contains_key(&ticket) {
                break;
            }
        }
    }

    /// Lets the reads that have met damage try again, or refuses them (law 7).
    fn retry_damaged(&mut self, answers: &mut Answers) {
        for reading in std::mem::take(&mut self.waiting_for_repair) {
            let is_late = reading.damage.as_ref().is_some_and(|(_, until)| *until <= self.now);
            if is_late && !reading.is_unwanted() {
                let is_applied = reading.late == Rejection::Timeout;
                answers.refuse(
                    reading.call,
                    if is_applied { reading.late } else { Rejection::Corrupt },
                );
            }
            if is_late || reading.is_unwanted() {
                self.discard(reading);
            } else {
                self.submit(reading);
            }
        }
    }

    /// Refuses the reads that have waited too long for memory (law 5).
    fn expire_starved(&mut self, answers: &mut Answers) {
        let now = self.now;
        let over = self.waiting_for_memory.extract_if(.., |_, reading| {
            let late = reading.deadline.is_some_and(|deadline| deadline <= now);
            if late && !reading.is_unwanted() {
                answers.refuse(reading.call, reading.late);
            }
            late || reading.is_unwanted()
        });
        for (_, reading) in over.collect::<Vec<_>>() {
            self.discard(reading);
        }
    }

    /// Drops a read that nobody wants any more. The readers free the memory of its partial answer.
    fn discard(&mut self, reading: Reading) {
        if !matches!(reading.state, State::Dropped) {
            reading.is_unwanted.store(true, Ordering::Relaxed);
            self.readers.submit(self.now, Box::new(reading));
        }
    }

    fn may_begin(&mut self) -> bool {
        self.queued.is_empty() && !self.slice.reads().is_spent()
    }

    fn begin_waiting(&mut self, source: &Source, access: &mut Access, answers: &mut Answers) {
        while !self.slice.reads().is_spent()
            && let Some(queued) = self.queued.pop_front()
        {
            match queued {
                Queued::Read(pending) => self.begin(pending, source, access, answers),
                Queued::Reading(reading) => self.advance(*reading, answers),
            }
        }
    }

    /// Begins a read. The caller's permissions are checked against the state that is read.
    fn begin(
        &mut self,
        pending: PendingRead,
        source: &Source,
        access: &mut Access,
        answers: &mut Answers,
    ) {
        let PendingRead { call, by, read } = pending;
        let reader = match permitted(&by, &read, source, access) {
            Ok(reader) => reader,
            Err(rejection) => {
                self.slice.reads().spend(1, 0);
                return answers.refuse(call, rejection);
            }
        };
        let work = match read {
            Read::Range(range) if point::is_newest(&range) => {
                // The read costs two keys of the budget: the row in the index, and the pair.
                self.slice.reads().spend(2, 0);
                self.points.push((call, range));
                if self.points.len() >= POINTS {
                    self.answer_points(source, answers);
                }
                return;
            }
            Read::Range(range) => return self.scan(call, &range, false, source, answers),
            Read::Piece(range) => return self.scan(call, &range, true, source, answers),
            Read::HashKv(at, audience) => {
                return self.hash_kv(call, at, audience, source, answers);
            }
            Read::Hash => match HashAll::new(&source.snapshot) {
                Ok(hash) => ReadWork::Hash(hash),
                Err(rejection) => return self.refuse(call, rejection, answers),
            },
            Read::Txn(txn) => {
                let resolution = Resolution::of_reads(txn).with_memory(self.hold(call));
                ReadWork::Resolution(Box::new(resolution))
            }
            Read::LeaseKeys(lease) => {
                // The lease may have ended since the leader's answer. Then it has no time left
                // either.
                let gone = machine::lease_ttl(&source.snapshot, lease.id).is_none();
                let lease = if gone { Lease { ttl: -1, granted: 0, ..lease } } else { lease };
                let (from, hold) = (Some(Bytes::new()), self.memory.hold());
                ReadWork::LeaseKeys { reader, lease, from, found: Pairs::default(), hold }
            }
            Read::Leases(order) => {
                let attached = reader.map(|reader| (reader, LeaseId(i64::MIN), Bytes::new()));
                let (found, hold) = (Pairs::default(), self.memory.hold());
                ReadWork::Leases { attached, rest: LeasesLeft::new(order), found, hold }
            }
            Read::Login(_) => unreachable!("the edge has taken it"),
            Read::Downgrade(asked) => {
                self.slice.reads().spend(1, 0);
                let version = downgrade::answer(&asked, machine::cluster_version(&source.snapshot));
                let body = version.map(AnswerBody::Downgrade);
                return answers.push(call, body.map(|body| Answer { header: source.header, body }));
            }
            Read::Members => {
                let members = machine::members(&source.snapshot);
                self.slice.reads().spend(members.len(), 0);
                return answers.answer(call, source.header, AnswerBody::MemberList(members));
            }
        };
        self.start(call, work, source, answers);
    }

    /// Answers the gathered reads of one key each. Call it before the state changes, so that they
    /// are read from the state that their permissions were checked in.
    pub(super) fn answer_points(&mut self, source: &Source, answers: &mut Answers) {
        if self.points.is_empty() {
            return;
        }
        let points = std::mem::take(&mut self.points);
        let keys: Vec<&[u8]> = points.iter().map(|(_, range)| &range.keys.start[..]).collect();
        let (mut answered, mut large, mut bytes) = (vec![false; points.len()], Vec::new(), 0);
        let read = point::read(&source.snapshot, &keys, &mut |place, answer| {
            answered[place] = true;
            let Some(answer) = answer else { return large.push(place) };
            bytes += answer.kvs.encoded_len();
            answers.answer(points[place].0, source.header, AnswerBody::Range(answer));
        });
        self.slice.reads().spend(0, bytes);
        if let Err(fault) = read {
            let left = points.iter().zip(answered).filter(|(_, answered)| !answered);
            let refusal = refusal(fault.into());
            left.for_each(|((call, _), _)| answers.refuse(*call, refusal));
        }
        for (call, range) in large.into_iter().map(|place| &points[place]) {
            self.scan(*call, range, false, source, answers);
        }
        self.points = points;
        self.points.clear();
    }

    /// Begins a range, or a piece of a RangeStream.
    fn scan(
        &mut self,
        call: StreamId,
        range: &Range,
        is_bulk: bool,
        source: &Source,
        answers: &mut Answers,
    ) {
        let scan = match RangeScan::new(&source.snapshot, range) {
            Ok(scan) => scan.with_memory(Some(self.hold(call))),
            Err(rejection) => return self.refuse(call, rejection, answers),
        };
        // A stream bypasses the cache of lists, because it would evict the pieces of all other lists.
        let scan = if is_bulk { scan.without_count() } else { scan.with_lists(&self.lists) };
        let late = Rejection::NoAnswerMemory;
        let reading = Reading::new(call, source.clone(), ReadWork::Range(scan), late);
        self.advance(Reading { is_bulk, ..reading }, answers);
    }

    /// Begins a HashKV. At the revision of a compaction, the answer is the hash from before that
    /// compaction.
    fn hash_kv(
        &mut self,
        call: StreamId,
        revision: i64,
        audience: Audience,
        source: &Source,
        answers: &mut Answers,
    ) {
        // Revision 0 means the newest revision, even after a compaction to 0.
        let compaction = Some(Revision(revision)).filter(|_| revision != 0);
        let unfinished = compaction.and_then(|at| self.compaction_hashes.begin_again(at));
        if let Some(hash) = compaction.and_then(|at| self.compaction_hashes.find_for(at, audience))
        {
            self.slice.reads().spend(1, 0);
            return answers.answer(call, source.header, AnswerBody::HashKv(hash));
        }
        let work = match unfinished {
            Some(hash) => Ok(ReadWork::CompactionHash(hash, audience)),
            None => {
                HashKv::new(&source.snapshot, revision).map(|it| ReadWork::HashKv(it, audience))
            }
        };
        match work {
            Ok(work) => self.start(call, work, source, answers),
            Err(rejection) => self.refuse(call, rejection, answers),
        }
    }

    fn start(&mut self, call: StreamId, work: ReadWork, source: &Source, answers: &mut Answers) {
        let is_hash =
            matches!(work, ReadWork::Hash(_) | ReadWork::HashKv(..) | ReadWork::CompactionHash(..));
        let reading = Reading::new(call, source.clone(), work, Rejection::NoAnswerMemory);
        if is_hash {
            self.slice.reads().spend(1, 0);
            self.dispatch(reading, answers);
        } else {
            self.advance(reading, answers);
        }
    }

    fn refuse(&mut self, call: StreamId, rejection: Rejection, answers: &mut Answers) {
        self.slice.reads().spend(1, 0);
        answers.refuse(call, rejection);
    }

    /// Does the first piece of a read, also after it has waited for memory (law 2).
    fn advance(&mut self, mut reading: Reading, answers: &mut Answers) {
        let step = self.slice.step().without_waiting();
        self.slice.reads().lend(step, |piece| reading.step(piece));
        self.dispatch(reading, answers);
    }

    fn dispatch(&mut self, mut reading: Reading, answers: &mut Answers) {
        self.ages_at = self.ages_at.min(self.now + self.ageing_period);
        match reading.state {
            State::Going(_) => self.submit(reading),
            State::Starved(ticket, _) => self.starve(ticket, reading),
            State::Damaged(ref place, _) => {
                reading.damage.take_if(|(before, _)| before != place);
                reading
                    .damage
                    .get_or_insert_with(|| (place.clone(), self.now + self.memory_timeout / 2));
                self.plan_retry();
                self.waiting_for_repair.push(reading);
            }
            State::Complete(body) => {
                if body.has_unread() {
                    self.long_sources.insert(reading.call, reading.source.snapshot);
                }
                answers.answer(reading.call, reading.source.header, body);
            }
            State::PieceRead(piece) => self.pieces.push((reading.call, *piece)),
            // An applied write gets a timeout here, so that its caller does not think it was
            // refused (law 5).
            State::Failed(ReadError::Rejection(Rejection::NoAnswerMemory)) => {
                answers.refuse(reading.call, reading.late);
            }
            State::Failed(error) => answers.refuse(reading.call, refusal(error)),
            State::Preloaded(from) => self.preloaded.push(from),
            State::EventsLoaded(load) => self.loaded_histories.push(load),
            State::Hashed(slice) => self.hasher.returned(self.now, *slice),
            State::Dropped => {}
        }
    }

    /// Puts a read into the queue for memory. Its timeout counts from its first wait.
    fn starve(&mut self, ticket: u64, mut reading: Reading) {
        reading.deadline.get_or_insert(self.now + self.memory_timeout);
        self.plan_retry();
        self.waiting_for_memory.insert(ticket, reading);
    }

    /// Schedules the next retry, unless reads already wait. Call it before a read begins to wait.
    fn plan_retry(&mut self) {
        if !self.has_waiting() {
            self.retry_at = self.now + RETRY_PERIOD;
        }
    }
}

/// The placeholder id for a read without a call. No stream gets this id.
const NO_CALL: StreamId = StreamId(u64::MAX);

/// Maximum number of reads of single keys that are answered together.
const POINTS: usize = 64;

/// How often reads that wait for memory or for a repair are tried when nothing else happens.
const RETRY_PERIOD: Duration = Duration::from_millis(10);

/// Checks whether the caller may do this read. Returns a `KeyReader` if each key must be checked, too.
fn permitted(
    by: &Credential,
    read: &Read,
    source: &Source,
    access: &mut Access,
) -> Result<Option<KeyReader>, Rejection> {
    let act = match read {
        Read::Range(range) | Read::Piece(range) => Act::Range(&range.keys),
        Read::Txn(txn) => return access.permit_txn(&source.snapshot, by, txn).map(|()| None),
        Read::Members | Read::Login(_) => Act::Identified,
        Read::Downgrade(_) | Read::HashKv(..) | Read::Hash => Act::Admin,
        Read::Leases(_) | Read::LeaseKeys(_) => return access.reader(&source.snapshot, by),
    };
    access.permit(&source.snapshot, by, act).map(|()| None)
}

/// A member that cannot read its own data returns an error, and never an empty result.
fn refusal(error: ReadError) -> Rejection {
    match error {
        ReadError::Rejection(rejection) => rejection,
        ReadError::Fault(_) => Rejection::Corrupt,
    }
}
