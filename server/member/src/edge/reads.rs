//! The reads of an edge: short ones are answered at once, long ones piece by piece.
//!
//! Laws:
//!  1. A new read is answered at once if no earlier read waits, the turn's budget is not spent, and
//!     the first piece completes it. It then enters no queue.
//!  2. Waiting reads begin in the order of their arrival. A read that is not complete after its
//!     first piece continues outside of the edge ([`super::readers`]) and returns later. So no read
//!     waits for a long one. The first piece ends before a value that is on the disk, except in
//!     hashes, compares of values, and filtered or sorted ranges of an old revision.
//!  3. A read keeps the snapshot that it has begun with. A waiting read begins with the newest
//!     snapshot, which is at least as new as its read index. The values of a write's answer are
//!     read from the snapshot that was published with it.
//!  4. A read whose answer cannot grow, because other answers hold the member's memory for answers,
//!     waits in a separate queue. The queue is ordered by the tickets that the reads have drawn for
//!     memory. Its first read is tried in every turn and every [`LOOK`], and the others wait behind
//!     it. So the oldest read of the member continues as soon as it may, without busy waiting.
//!     Reads that need little memory never enter this queue.
//!  5. A read that has waited there for the time of a request is refused, and its memory is
//!     returned. The answer of a write that was applied before is a timeout, not a refusal: its
//!     caller must not take the write for undone.
//!  6. Reads of one key each are checked for permission on arrival, and are then gathered and
//!     answered together: at most [`POINTS`], and always before the next state is published and
//!     before the turn ends.
//!
//! Worked example: a list of a million keys does its first piece here and continues outside. A get
//! that arrives meanwhile is answered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::api::query::{Answer, AnswerBody, Answered, Downgrade, Header};
use holdfast_core::api::rejection::Rejection;
use holdfast_core::api::request::{Range, Txn};
use holdfast_core::id::{LeaseId, Revision};
use holdfast_core::machine;
use holdfast_core::machine::guard::{Act, KeyReader};
use holdfast_core::mvcc::answer_memory::AnswerMemory;
use holdfast_core::mvcc::hash::{HashAll, HashKv, KvHash};
use holdfast_core::mvcc::list_cache::ListCache;
use holdfast_core::mvcc::preload::Preload;
use holdfast_core::mvcc::range::RangeScan;
use holdfast_core::mvcc::resolve::Resolution;
use holdfast_core::mvcc::{Budget, Pairs, ReadError, point};
use holdfast_core::time::Instant;
use holdfast_net::call::StreamId;
use holdfast_storage::snapshot::Snapshot;

use super::access::Access;
use super::login::Login;
use super::maintenance::downgrade;
use super::readers::{Readers, Reading, State};
use super::slice::Slice;
use super::work::{Lease, LeasesLeft, Work};
use crate::auth::Credential;

/// A call that reads.
#[derive(Clone, Debug)]
pub(super) struct PendingRead {
    pub call: StreamId,
    pub by: Credential,
    pub read: Read,
}

/// The read that a call wants.
#[derive(Clone, Debug)]
pub(super) enum Read {
    /// Whether a password is right. The edge does this itself, once the state is new enough.
    Login(Login),
    Range(Range),
    /// A piece of a RangeStream. It is counted only if it is the last one.
    Piece(Range),
    Txn(Txn),
    Members,
    Downgrade(Downgrade),
    /// All leases, in the order of their remaining time if the leader has given it.
    Leases(Option<Arc<[LeaseId]>>),
    LeaseKeys(Lease),
    /// The hash at this revision, if it is remembered as that of a compaction. Otherwise it is
    /// computed.
    HashKv(i64, Option<KvHash>),
    Hash,
}

/// A snapshot, and the header of the answers that are read from it.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub header: Header,
    pub snapshot: Snapshot,
}

#[derive(Debug)]
enum Coming {
    Read(PendingRead),
    Reading(Box<Reading>),
}

impl Coming {
    fn call(&self) -> StreamId {
        match self {
            Coming::Read(asking) => asking.call,
            Coming::Reading(reading) => reading.call,
        }
    }
}

/// The reads of an edge.
pub(super) struct Reads {
    slice: Slice,
    /// Permitted reads of one key each, for the current state (law 6).
    points: Vec<(StreamId, Range)>,
    /// Reads that wait because the turn's budget was spent.
    coming: VecDeque<Coming>,
    /// Continue long reads outside of the edge.
    readers: Box<dyn Readers>,
    /// The cancel flag of each read that the readers have, by its call.
    in_readers: BTreeMap<StreamId, Arc<AtomicBool>>,
    /// The reads that return from the readers. Kept to reuse its memory.
    #[expect(clippy::vec_box, reason = "they come in their boxes, and are large")]
    back: Vec<Box<Reading>>,
    /// Reads that wait for memory, by their tickets (law 4).
    waiting_for_memory: BTreeMap<u64, Reading>,
    /// When these are tried next.
    look_at: Instant,
    memory: AnswerMemory,
    lists: ListCache,
    /// How long a read may wait for memory.
    patience: Duration,
    now: Instant,
    /// Complete answers, in the order of their completion.
    pub answers: Vec<(StreamId, Answered)>,
    /// The preloads that have ended, by their first revisions.
    pub preloaded: Vec<Revision>,
}

impl Reads {
    /// An edge's reads, none yet. `slice` is the budget of each turn, and `readers` continue long
    /// reads. A read waits at most `patience` for the memory for answers.
    pub(super) fn new(
        slice: Slice,
        readers: Box<dyn Readers>,
        (memory, lists): (AnswerMemory, ListCache),
        patience: Duration,
    ) -> Reads {
        Reads {
            slice,
            points: Vec::new(),
            coming: VecDeque::new(),
            readers,
            in_readers: BTreeMap::new(),
            back: Vec::new(),
            waiting_for_memory: BTreeMap::new(),
            look_at: Instant(0),
            memory,
            lists,
            patience,
            now: Instant(0),
            answers: Vec::new(),
            preloaded: Vec::new(),
        }
    }

    /// Advances the time to `now`.
    pub(super) fn tick(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    /// When to look at the reads that wait for memory, or that return from the readers.
    pub(super) fn deadline(&self) -> Instant {
        let look_at =
            if self.waiting_for_memory.is_empty() { Instant::NEVER } else { self.look_at };
        look_at.min(self.readers.deadline())
    }

    /// Whether reads wait for the next turn.
    pub(super) fn is_busy(&self) -> bool {
        !self.coming.is_empty()
    }

    /// Number of reads that are not answered.
    pub(super) fn len(&self) -> usize {
        self.points.len()
            + self.coming.len()
            + self.in_readers.len()
            + self.waiting_for_memory.len()
    }

    /// The budget of watches.
    pub(super) fn watches(&mut self) -> &mut Budget {
        self.slice.watches()
    }

    /// Takes a read (law 1).
    pub(super) fn read(&mut self, asking: PendingRead, source: &Source, access: &mut Access) {
        if self.may_begin() {
            self.begin(asking, source, access);
        } else {
            self.coming.push_back(Coming::Read(asking));
        }
    }

    /// Takes the positions of values in the answer of a write. They are read from the snapshot
    /// published with it.
    pub(super) fn resolve(&mut self, call: StreamId, source: Source, resolution: Resolution) {
        let work = Work::Resolution(Box::new(resolution.with_memory(self.memory.hold())));
        let reading = Reading::new(call, source, work, Rejection::Timeout);
        if self.may_begin() {
            self.advance(reading);
        } else {
            self.coming.push_back(Coming::Reading(Box::new(reading)));
        }
    }

    /// Lets the readers load previous pairs for watchers.
    pub(super) fn preload(&mut self, preload: Preload, source: &Source) {
        let reading =
            Reading::new(NO_CALL, source.clone(), Work::Preload(preload), Rejection::Timeout);
        self.readers.submit(self.now, Box::new(reading));
    }

    /// The state was replaced, so cached lists of the old one are invalid.
    pub(super) fn restored(&mut self) {
        self.lists = self.lists.anew();
    }

    /// Removes the answers and the reads of cancelled calls. A read that has begun may hold much
    /// memory, so it is only marked here, and the readers drop it.
    pub(super) fn forget(&mut self, cancelled: &BTreeSet<StreamId>) {
        self.answers.retain(|(call, _)| !cancelled.contains(call));
        self.points.retain(|(call, _)| !cancelled.contains(call));
        self.coming.retain(|coming| !cancelled.contains(&coming.call()));
        let in_readers = cancelled.iter().filter_map(|call| self.in_readers.get(call));
        let starved = self.waiting_for_memory.values();
        let starved = starved.filter(|reading| cancelled.contains(&reading.call));
        for is_unwanted in in_readers.chain(starved.map(|reading| &reading.is_unwanted)) {
            is_unwanted.store(true, Ordering::Relaxed);
        }
    }

    /// Does the turn's waiting reads: new ones that had to wait, then those that return from the
    /// readers, then those that wait for memory.
    pub(super) fn work(&mut self, source: &Source, access: &mut Access) {
        self.answer_points(source);
        self.begin_waiting(source, access);
        self.slice.go_on();
        self.come_back();
        self.feed();
        self.begin_waiting(source, access);
        self.answer_points(source);
        self.slice.end_reads();
    }

    fn come_back(&mut self) {
        let mut back = std::mem::take(&mut self.back);
        self.readers.reap(self.now, &mut back);
        for reading in back.drain(..) {
            self.in_readers.remove(&reading.call);
            match reading.is_unwanted() {
                true => self.discard(*reading),
                false => self.settle(*reading),
            }
        }
        self.back = back;
    }

    /// Continues the reads that wait for memory, in order, up to the first that still gets none.
    fn feed(&mut self) {
        if self.waiting_for_memory.is_empty() {
            return;
        }
        if self.look_at <= self.now {
            self.look_at = self.now + LOOK;
            self.give_up();
        }
        while !self.slice.reads().is_spent()
            && let Some((ticket, reading)) = self.waiting_for_memory.pop_first()
        {
            match reading.is_unwanted() {
                true => self.discard(reading),
                false => self.advance(reading),
            }
            if self.waiting_for_memory.contains_key(&ticket) {
                break;
            }
        }
    }

    /// Refuses the reads that have waited too long for memory (law 5).
    fn give_up(&mut self) {
        let (now, answers) = (self.now, &mut self.answers);
        let over = self.waiting_for_memory.extract_if(.., |_, reading| {
            let late = reading.deadline.is_some_and(|deadline| deadline <= now);
            if late && !reading.is_unwanted() {
                answers.push((reading.call, Err(reading.late)));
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
        self.coming.is_empty() && !self.slice.reads().is_spent()
    }

    fn begin_waiting(&mut self, source: &Source, access: &mut Access) {
        while !self.slice.reads().is_spent()
            && let Some(coming) = self.coming.pop_front()
        {
            match coming {
                Coming::Read(asking) => self.begin(asking, source, access),
                Coming::Reading(reading) => self.advance(*reading),
            }
        }
    }

    /// Begins a read. The caller's permissions are those of the state that it reads.
    fn begin(&mut self, asking: PendingRead, source: &Source, access: &mut Access) {
        let PendingRead { call, by, read } = asking;
        let reader = match permitted(&by, &read, source, access) {
            Ok(reader) => reader,
            Err(rejection) => {
                self.slice.reads().spend(1, 0);
                return self.answers.push((call, Err(rejection)));
            }
        };
        let work = match read {
            Read::Range(range) if point::is_newest(&range) => {
                // Two keys: the row in the index and the pair.
                self.slice.reads().spend(2, 0);
                self.points.push((call, range));
                if self.points.len() >= POINTS {
                    self.answer_points(source);
                }
                return;
            }
            Read::Range(range) => return self.scan(call, &range, false, source),
            Read::Piece(range) => return self.scan(call, &range, true, source),
            Read::HashKv(_, Some(hash)) => {
                self.slice.reads().spend(1, 0);
                let (header, body) = (source.header, AnswerBody::HashKv(hash));
                return self.answers.push((call, Ok(Answer { header, body })));
            }
            Read::HashKv(revision, None) => match HashKv::new(&source.snapshot, revision) {
                Ok(hash) => Work::HashKv(hash),
                Err(rejection) => return self.refuse(call, rejection),
            },
            Read::Hash => match HashAll::new(&source.snapshot) {
                Ok(hash) => Work::Hash(hash),
                Err(rejection) => return self.refuse(call, rejection),
            },
            Read::Txn(txn) => {
                let resolution = Resolution::of_reads(txn).with_memory(self.memory.hold());
                Work::Resolution(Box::new(resolution))
            }
            Read::LeaseKeys(lease) => {
                // The lease may have ended since the leader's answer. Then it has no time left
                // either.
                let gone = machine::lease_ttl(&source.snapshot, lease.id).is_none();
                let lease = if gone { Lease { ttl: -1, granted: 0, ..lease } } else { lease };
                let (from, hold) = (Some(Bytes::new()), self.memory.hold());
                Work::LeaseKeys { reader, lease, from, found: Pairs::default(), hold }
            }
            Read::Leases(order) => {
                let attached = reader.map(|reader| (reader, LeaseId(i64::MIN), Bytes::new()));
                let (found, hold) = (Pairs::default(), self.memory.hold());
                Work::Leases { attached, rest: LeasesLeft::new(order), found, hold }
            }
            Read::Login(_) => unreachable!("the edge has taken it"),
            Read::Downgrade(asked) => {
                self.slice.reads().spend(1, 0);
                let version = downgrade::answer(&asked, machine::cluster_version(&source.snapshot));
                let answer = |version| Answer {
                    header: source.header,
                    body: AnswerBody::Downgrade(version),
                };
                return self.answers.push((call, version.map(answer)));
            }
            Read::Members => {
                let members = machine::members(&source.snapshot);
                self.slice.reads().spend(members.len(), 0);
                let (header, body) = (source.header, AnswerBody::MemberList(members));
                return self.answers.push((call, Ok(Answer { header, body })));
            }
        };
        self.start(call, work, source);
    }

    /// Answers the gathered reads of one key each. Call it before the state changes, so that they
    /// are read from the state that their permissions were checked in.
    pub(super) fn answer_points(&mut self, source: &Source) {
        if self.points.is_empty() {
            return;
        }
        let points = std::mem::take(&mut self.points);
        let keys: Vec<&[u8]> = points.iter().map(|(_, range)| &range.keys.start[..]).collect();
        let (mut answered, mut large, mut bytes) = (vec![false; points.len()], Vec::new(), 0);
        let answers = &mut self.answers;
        let read = point::read(&source.snapshot, &keys, &mut |place, answer| {
            answered[place] = true;
            let Some(answer) = answer else { return large.push(place) };
            bytes += answer.kvs.encoded_len();
            let body = AnswerBody::Range(answer);
            answers.push((points[place].0, Ok(Answer { header: source.header, body })));
        });
        self.slice.reads().spend(0, bytes);
        if let Err(fault) = read {
            let left = points.iter().zip(answered).filter(|(_, answered)| !answered);
            let refusal = refusal(fault.into());
            self.answers.extend(left.map(|((call, _), _)| (*call, Err(refusal))));
        }
        for (call, range) in large.into_iter().map(|place| &points[place]) {
            self.scan(*call, range, false, source);
        }
        self.points = points;
        self.points.clear();
    }

    /// Begins a range, or a piece of a RangeStream.
    fn scan(&mut self, call: StreamId, range: &Range, is_bulk: bool, source: &Source) {
        let scan = match RangeScan::new(&source.snapshot, range) {
            Ok(scan) => scan.with_memory(Some(self.memory.hold())),
            Err(rejection) => return self.refuse(call, rejection),
        };
        // A stream would push the pieces of all other lists out of their cache.
        let scan = if is_bulk { scan.without_count() } else { scan.with_lists(&self.lists) };
        let late = Rejection::NoAnswerMemory;
        let reading = Reading::new(call, source.clone(), Work::Range(scan), late);
        self.advance(Reading { is_bulk, ..reading });
    }

    fn start(&mut self, call: StreamId, work: Work, source: &Source) {
        self.advance(Reading::new(call, source.clone(), work, Rejection::NoAnswerMemory));
    }

    fn refuse(&mut self, call: StreamId, rejection: Rejection) {
        self.slice.reads().spend(1, 0);
        self.answers.push((call, Err(rejection)));
    }

    /// Does the first piece of a read, also after it has waited for memory (law 2).
    fn advance(&mut self, mut reading: Reading) {
        let step = self.slice.step().without_waiting();
        self.slice.reads().lend(step, |piece| reading.step(piece));
        self.settle(reading);
    }

    fn settle(&mut self, reading: Reading) {
        match reading.state {
            State::Going(_) => {
                self.in_readers.insert(reading.call, reading.is_unwanted.clone());
                self.readers.submit(self.now, Box::new(reading));
            }
            State::Starved(ticket, _) => self.starve(ticket, reading),
            State::Complete(body) => {
                let header = reading.source.header;
                self.answers.push((reading.call, Ok(Answer { header, body })));
            }
            State::Failed(error) => self.answers.push((reading.call, Err(refusal(error)))),
            State::Preloaded(from) => self.preloaded.push(from),
            State::Dropped => {}
        }
    }

    /// Puts a read into the queue for memory. Its time runs from its first wait.
    fn starve(&mut self, ticket: u64, mut reading: Reading) {
        let deadline = self.now + self.patience;
        reading.deadline.get_or_insert(deadline);
        if self.waiting_for_memory.is_empty() {
            self.look_at = self.now + LOOK;
        }
        self.waiting_for_memory.insert(ticket, reading);
    }
}

/// Stands for the call of a read that has none. No stream gets this id.
const NO_CALL: StreamId = StreamId(u64::MAX);

/// Maximum number of reads of single keys that are answered together.
const POINTS: usize = 64;

/// How often reads that wait for memory are tried when nothing else happens.
const LOOK: Duration = Duration::from_millis(10);

/// Checks whether the caller may do this read. Returns a reader if each key must be checked during
/// the read.
fn permitted(
    by: &Credential,
    read: &Read,
    source: &Source,
    access: &mut Access,
) -> Result<Option<KeyReader>, Rejection> {
    let act = match read {
        Read::Range(range) | Read::Piece(range) => Act::Range(&range.keys),
        Read::Txn(txn) => Act::Txn(txn),
        Read::Members | Read::Login(_) => Act::Identified,
        Read::Downgrade(_) | Read::HashKv(..) | Read::Hash => Act::Admin,
        Read::Leases(_) | Read::LeaseKeys(_) => return access.reader(&source.snapshot, by),
    };
    access.permit(&source.snapshot, by, act).map(|()| None)
}

/// A member that cannot read its own data reports that, and never answers as if there were none.
fn refusal(error: ReadError) -> Rejection {
    match error {
        ReadError::Rejection(rejection) => rejection,
        ReadError::Fault(_) => Rejection::Corrupt,
    }
}
