//! One memory budget for the answers of a member, shared by all its edges.
//!
//! An answer that needs more than a small allowance takes memory from the budget while it is read,
//! step by step. When a part of a complete answer was sent, its memory returns to the budget.
//! Leaves out which answers wait for memory, and for how long (the edge).
//!
//! Laws, with `max` the budget:
//!  1. A *hold* is the memory reserved for one answer. It is open while its answer grows. Open
//!     holds are ordered by a ticket, which each draws when it first asks for memory. Any open hold
//!     may grow while all holds, open and complete, stay within max/2.
//!  2. The oldest open hold may also grow while it and the complete answers stay within max/2, or
//!     if there is no complete answer. So answers that wait for memory cannot block each other: the
//!     oldest waits only for clients.
//!  3. So all holds together have at most max, or max/2 plus one larger answer. Such an answer is
//!     served while no other is in progress. Most long answers need no large hold, because they are
//!     sent in pieces (`api/unread.rs`).
//!  4. Dropping a hold or a part of it returns its memory.
//!  5. No answer grows beyond [`ANSWER_BYTES_MAX`], since no client could receive it. No hold grows beyond
//!     the limit of [`AnswerMemory::with_hold_limit`].
//!  6. Answers that are [expected](Hold::expect) to exceed [`LARGE_BYTES`] have a *lane* (a
//!     separate account) of their own. Laws 1 to 3 hold for each lane, with max/4 instead of max/2
//!     in the lane for large answers. So a page of a list never waits for a huge answer. The other
//!     lane stays near max/2, because its answers are small.
//!  7. A large answer takes its expected size at once, and holds nothing while it waits. Large answers
//!     begin in the order of their tickets. The oldest may also grow while its lane stays within max/2.
//!
//! Buffers of sent answers are kept for reuse, up to max/64 or 32 MiB in addition to the budget. A large
//! list takes thousands of buffers. Without reuse, the sending thread would free them while the reading
//! thread allocates, and both would wait for the allocator's locks. Puts would wait, too.
//!
//! This budget does not count an answer's allowance of 64 KiB, its parts below 4 KiB, or what
//! watches hold. The memory limit of the connections counts these once they wait for their client,
//! and ends the calls of a client that does not read (`net/src/grpc/ceiling.rs`).
//!
//! Worked example with max = 8 MiB: A and B take 2 MiB each, and by law 1 neither may grow. A is
//! older and grows to 4 MiB by law 2. It is complete, and half of it is sent. Now B may have 2 MiB,
//! which it has already. It waits until more of A is sent.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

/// The budget. Clones share it.
#[derive(Clone, Debug)]
pub struct AnswerMemory(Arc<Account>);

#[derive(Debug)]
struct Account {
    max: usize,
    hold_bytes_max: usize,
    /// Separate accounts for small answers and for large answers.
    books: [Mutex<Books>; 2],
    /// Empty buffers for reuse, each of [`BUFFER_BYTES`].
    buffers: Mutex<Vec<Vec<u8>>>,
}

/// Size of the buffers for long answers. It is small enough for the allocator's heap, which reuses
/// memory that was touched before.
pub const BUFFER_BYTES: usize = 64 << 10;

/// The longest message that gRPC clients accept.
pub const ANSWER_BYTES_MAX: usize = i32::MAX as usize;

/// The size from which an answer counts as large, and uses a separate account.
pub(crate) const LARGE_BYTES: usize = 4 << 20;

/// This bit is set in the tickets of large answers.
pub const LARGE_TICKETS: u64 = 1 << 63;

#[derive(Debug, Default)]
struct Books {
    ticket: u64,
    /// The bytes reserved for each growing answer, by its ticket (order of arrival).
    open: BTreeMap<u64, usize>,
    /// The sum of `open`.
    growing: usize,
    /// Bytes of complete answers.
    complete: usize,
}

impl AnswerMemory {
    /// A budget of `max` bytes
    /// ([`Limits::answer_bytes_max`](crate::limits::Limits::answer_bytes_max)).
    pub fn new(max: usize) -> AnswerMemory {
        AnswerMemory::with_hold_limit(max, ANSWER_BYTES_MAX)
    }

    /// Like `new`, but an answer is refused if it needs more than `hold_bytes_max` at a time.
    pub fn with_hold_limit(max: usize, hold_bytes_max: usize) -> AnswerMemory {
        AnswerMemory(Arc::new(Account {
            max,
            hold_bytes_max: hold_bytes_max.min(ANSWER_BYTES_MAX),
            books: Default::default(),
            buffers: Mutex::default(),
        }))
    }

    /// A budget that lets no answer wait. It only keeps buffers for reuse.
    pub fn unlimited() -> AnswerMemory {
        AnswerMemory::new(usize::MAX)
    }

    /// An empty memory reservation for one answer.
    pub fn hold(&self) -> Hold {
        let memory = self.clone();
        Hold {
            memory,
            ticket: None,
            expected: None,
            taken: 0,
            kept: 0,
            unread: 0,
            whole_bytes_max: usize::MAX,
            starved: false,
            is_too_long: false,
        }
    }

    pub fn used(&self) -> usize {
        let used = |is_large| {
            let books = self.books(is_large);
            books.growing + books.complete
        };
        used(false) + used(true)
    }

    /// An empty buffer that another answer no longer needs.
    pub(crate) fn used_buffer(&self) -> Option<Vec<u8>> {
        self.buffers().pop()
    }

    pub fn free_buffers(&self) {
        let buffers = std::mem::take(&mut *self.buffers());
        drop(buffers);
    }

    /// Keeps a buffer for reuse, if nobody else uses it, it has the right size, and there is room.
    fn reuse(&self, bytes: Bytes) {
        let Ok(mut bytes) = bytes.try_into_mut() else { return };
        bytes.clear();
        let buffer = Vec::from(bytes);
        let mut buffers = self.buffers();
        if buffer.capacity() == BUFFER_BYTES
            && (buffers.len() + 1) * BUFFER_BYTES <= self.0.max.min(ANSWER_BYTES_MAX) / 64
        {
            buffers.push(buffer);
        }
    }

    fn buffers(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.0.buffers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Bytes that an answer may use without taking any from the budget.
    fn allowance(&self) -> usize {
        (self.0.max / 32).min(ALLOWANCE_BYTES)
    }

    /// Locks the accounts. Ignores poisoning, because their updates cannot fail halfway.
    fn books(&self, is_large: bool) -> MutexGuard<'_, Books> {
        self.0.books[usize::from(is_large)].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Most bytes that an answer may use without taking any from the budget.
pub const ALLOWANCE_BYTES: usize = 64 << 10;

/// A reservation grows by this many bytes if it can, so that a long answer needs few steps.
const STEP_BYTES: usize = 1 << 20;

/// The memory of an answer that is being read.
#[derive(Debug)]
pub struct Hold {
    memory: AnswerMemory,
    /// The place in the queue for memory, drawn at the first request for memory.
    ticket: Option<u64>,
    /// The size that the answer is expected to have, if that was estimated.
    expected: Option<usize>,
    taken: usize,
    /// Bytes of the answer's parts that are complete.
    kept: usize,
    /// Bytes of the answer's complete parts that were counted, but are not held in memory.
    unread: usize,
    /// An answer keeps its pairs up to this size, and only counts further ones.
    whole_bytes_max: usize,
    starved: bool,
    is_too_long: bool,
}

impl Hold {
    /// Lets the answer be sent in pieces if it has more than `whole_bytes_max`.
    pub fn in_pieces_above(mut self, whole_bytes_max: usize) -> Hold {
        self.whole_bytes_max = whole_bytes_max;
        self
    }

    /// The bytes of pairs that the answer may still keep.
    pub(crate) fn whole_bytes_left(&self) -> usize {
        self.whole_bytes_max.saturating_sub(self.kept)
    }

    /// Like [`Hold::is_too_long`], but also counts `pairs_len` bytes of pairs that are being added.
    pub(crate) fn is_too_long_with(&self, pairs_len: usize) -> bool {
        self.is_too_long || self.unread.saturating_add(pairs_len) > ANSWER_BYTES_MAX
    }

    /// Like [`Hold::keep`], for a part of `len` bytes of which only `held` are in memory.
    pub(crate) fn keep_part(&mut self, len: usize, held: usize) {
        self.keep(held);
        self.unread = self.unread.saturating_add(len.saturating_sub(held));
    }

    /// Reserves `used` bytes in addition to the answer's complete parts. Returns false if the
    /// budget has too little memory now.
    pub fn cover(&mut self, used: usize) -> bool {
        let used = self.kept.saturating_add(used);
        self.is_too_long = used > self.memory.0.hold_bytes_max;
        self.starved = used > self.taken
            && used > self.memory.allowance()
            && !{
                let wanted = self.expected.filter(|_| self.is_large()).unwrap_or(0).max(used);
                let debt = wanted - self.taken;
                let step = STEP_BYTES.min(self.memory.0.max / 16);
                !self.is_too_long && ((step > debt && self.grow(step)) || self.grow(debt))
            };
        !self.starved
    }

    /// Classifies the answer as small or large by an estimate of its size (law 6). Call it before
    /// [`Hold::cover`]. `estimate` is called once, and only if the answer needs memory from the budget.
    pub(crate) fn expect(&mut self, used: usize, estimate: impl FnOnce() -> usize) {
        let is_new = self.ticket.is_none() && self.expected.is_none();
        if is_new && self.kept.saturating_add(used) > self.memory.allowance() {
            let bytes = self.kept.saturating_add(estimate());
            self.expected = Some(bytes.min(self.memory.0.hold_bytes_max));
        }
    }

    fn is_large(&self) -> bool {
        self.expected.is_some_and(|bytes| bytes > LARGE_BYTES)
    }

    /// Whether the answer is too long for any client, or needs too much memory (law 5).
    pub(crate) fn is_too_long(&self) -> bool {
        self.is_too_long
    }

    /// Counts a complete part of the answer, which stays in memory while other parts are read.
    pub fn keep(&mut self, bytes: usize) {
        self.kept = self.kept.saturating_add(bytes);
    }

    pub fn memory(&self) -> &AnswerMemory {
        &self.memory
    }

    /// The place in the queue for memory, if the last attempt to grow has failed.
    pub fn starved(&self) -> Option<u64> {
        self.ticket.filter(|_| self.starved)
    }

    /// Marks the answer as complete, so that its reservation grows no further.
    pub fn seal(mut self) -> Sealed {
        if let Some(ticket) = self.ticket.take() {
            let mut books = self.memory.books(self.is_large());
            books.open.remove(&ticket);
            books.growing -= self.taken;
            books.complete += self.taken;
        }
        let bytes = std::mem::take(&mut self.taken);
        Sealed { memory: self.memory.clone(), bytes, is_large: self.is_large() }
    }

    /// Takes more memory if the budget has room (law 1). The oldest growing answer may take more (law 2).
    fn grow(&mut self, bytes: usize) -> bool {
        let is_large = self.is_large();
        let half = self.memory.0.max / if is_large { 4 } else { 2 };
        let books = &mut *self.memory.books(is_large);
        let ticket = *self.ticket.get_or_insert_with(|| {
            books.ticket += 1;
            let ticket = books.ticket | if is_large { LARGE_TICKETS } else { 0 };
            books.open.insert(ticket, 0);
            ticket
        });
        let fits = |held: usize| held.saturating_add(bytes) <= half;
        let oldest = books.open.first_key_value().is_some_and(|(first, _)| *first == ticket);
        let alone = oldest && (books.complete == 0 || fits(books.complete + self.taken));
        let would_pass =
            is_large && self.taken == 0 && books.open.range(..ticket).any(|(_, held)| *held == 0);
        let lane = books.growing + books.complete;
        let fills_lane = oldest && lane.saturating_add(bytes) <= self.memory.0.max / 2;
        let grows = alone || fills_lane || (!would_pass && fits(lane));
        if grows {
            self.taken += bytes;
            books.growing += bytes;
            books.open.insert(ticket, self.taken);
        }
        grows
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            let mut books = self.memory.books(self.is_large());
            books.open.remove(&ticket);
            books.growing -= self.taken;
        }
    }
}

/// The memory of a complete answer, or of a part of it.
#[derive(Debug)]
pub struct Sealed {
    memory: AnswerMemory,
    bytes: usize,
    is_large: bool,
}

impl Sealed {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn reuse(&self, bytes: Bytes) {
        self.memory.reuse(bytes);
    }

    /// Splits off `bytes`, or all that is left. The new part returns its memory when it is dropped.
    pub fn split(&mut self, bytes: usize) -> Sealed {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Sealed { memory: self.memory.clone(), bytes, is_large: self.is_large }
    }
}

impl Drop for Sealed {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.memory.books(self.is_large).complete -= self.bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn without_a_limit_no_answer_waits_for_unsent_ones() {
        let memory = AnswerMemory::unlimited();
        let complete =
            |_| Some(memory.hold()).and_then(|mut it| it.cover(1 << 30).then(|| it.seal()));
        let unsent: Option<Vec<Sealed>> = (0..100).map(complete).collect();
        assert!(unsent.is_some() && memory.used() == 100 << 30);
    }

    #[test]
    fn the_oldest_answer_may_grow_and_an_answer_above_the_budget_is_served_alone() {
        let memory = AnswerMemory::new(3200);
        let [mut a, mut b, mut c] = [memory.hold(), memory.hold(), memory.hold()];
        assert!(a.cover(100) && memory.used() == 0, "the allowance");
        assert!(a.cover(700) && b.cover(800) && !c.cover(400));
        assert!((a.starved(), b.starved(), c.starved()) == (None, None, Some(3)));
        assert!(!b.cover(1500) && a.cover(10_000), "the oldest may, whatever it takes");
        let mut a = a.seal();
        assert!(!b.cover(1500) && !c.cover(400), "a client has not taken what is complete");
        let rest = a.split(750);
        drop(a);
        assert!(b.cover(850) && !b.cover(851), "what is complete leaves so much to the oldest");
        drop(rest);
        assert!(b.cover(9000) && !c.cover(400));
        drop(b);
        assert!(c.cover(400) && memory.used() == 400, "dropped before it was complete");
        drop(c);
        let mut huge = memory.hold();
        assert!(huge.cover(ANSWER_BYTES_MAX) && !huge.cover(ANSWER_BYTES_MAX + 1));
        assert!(huge.is_too_long());
        drop(huge);
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn a_small_answer_never_waits_for_large_ones_which_hold_no_memory_while_they_wait() {
        let memory = AnswerMemory::new(128 << 20);
        let begin = |expected: usize| {
            let mut hold = memory.hold();
            hold.expect(100 << 10, || expected);
            (hold.cover(100 << 10), hold)
        };
        let [(has_memory, first), (second_has_memory, mut second)] = [200 << 20; 2].map(begin);
        assert!(has_memory && !second_has_memory && memory.used() == 200 << 20);
        assert!(second.starved().is_some_and(|ticket| ticket >= LARGE_TICKETS));
        let unsent = first.seal();
        let (has_memory, mut page) = begin(2 << 20);
        assert!(has_memory && page.cover(2 << 20) && !second.cover(100 << 10));
        drop(unsent);
        assert!(second.cover(100 << 10), "the page does not delay it either");
        drop((second, page));
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn a_huge_answer_is_not_overtaken_by_later_large_answers() {
        let memory = AnswerMemory::new(128 << 20);
        let [mut first, mut huge, mut later] = [5 << 20, 200 << 20, 5 << 20].map(|expected| {
            let mut hold = memory.hold();
            hold.expect(100 << 10, || expected);
            hold
        });
        assert!(first.cover(100 << 10) && !huge.cover(100 << 10) && !later.cover(100 << 10));
        drop(first);
        assert!(!later.cover(100 << 10) && huge.cover(100 << 10));
    }

    #[test]
    fn a_large_answer_is_served_beside_an_unread_one_if_both_fit_into_half_of_the_budget() {
        let memory = AnswerMemory::new(256 << 20);
        let [mut unread, mut second, mut third] = [20 << 20, 60 << 20, 60 << 20].map(|expected| {
            let mut hold = memory.hold();
            hold.expect(100 << 10, || expected);
            hold
        });
        assert!(unread.cover(20 << 20));
        let _unread = unread.seal();
        assert!(second.cover(60 << 20));
        let _second = second.seal();
        assert!(!third.cover(100 << 10));
    }

    #[test]
    fn a_buffer_is_reused_once_nobody_reads_it() {
        let memory = AnswerMemory::new(64 * BUFFER_BYTES);
        let sent = || Bytes::from(vec![7; BUFFER_BYTES]);
        let read = sent();
        memory.reuse(read.clone());
        assert!(memory.used_buffer().is_none(), "somebody reads it");
        (0..2).for_each(|_| memory.reuse(sent()));
        let buffer = memory.used_buffer().expect("there was room for one");
        assert!(buffer.is_empty() && buffer.capacity() == BUFFER_BYTES);
        assert!(memory.used_buffer().is_none(), "and for no other");
        drop(read);
    }

    #[derive(Clone, Debug)]
    enum Move {
        Begin,
        Cover(usize, usize),
        Seal(usize),
        Split(usize, usize),
        Drop(usize),
        Send(usize),
    }

    fn moves() -> impl Strategy<Value = Vec<Move>> {
        let one = prop_oneof![
            2 => Just(Move::Begin),
            8 => (0..9usize, 0..3000usize).prop_map(|(nth, more)| Move::Cover(nth, more)),
            2 => (0..9usize).prop_map(Move::Seal),
            2 => (0..9usize, 0..2000usize).prop_map(|(nth, bytes)| Move::Split(nth, bytes)),
            1 => (0..9usize).prop_map(Move::Drop),
            3 => (0..9usize).prop_map(Move::Send),
        ];
        vec(one, 0..120)
    }

    /// A simple model: sums over lists, in the order of the tickets.
    #[derive(Default)]
    struct Model {
        open: Vec<(u64, usize)>,
        complete: Vec<usize>,
    }

    impl Model {
        fn used(&self) -> usize {
            self.open.iter().map(|(_, bytes)| bytes).sum::<usize>()
                + self.complete.iter().sum::<usize>()
        }

        fn grows(&self, ticket: u64, bytes: usize, max: usize) -> bool {
            let complete: usize = self.complete.iter().sum();
            let own = self.open.iter().find(|(other, _)| *other == ticket).map_or(0, |one| one.1);
            let first = self.open.first().is_none_or(|(oldest, _)| *oldest >= ticket);
            self.used() + bytes <= max / 2
                || (first && (complete == 0 || complete + own + bytes <= max / 2))
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]

        #[test]
        fn the_memory_of_answers_is_bounded_and_is_returned_to_the_budget(max in 1..20_000usize, moves in moves()) {
            let memory = AnswerMemory::new(max);
            let (mut model, mut holds, mut sealed) = (Model::default(), Vec::new(), Vec::new());
            let mut largest = 0;
            for next in moves {
                match next {
                    Move::Begin => holds.push((memory.hold(), 0)),
                    Move::Cover(nth, more) if nth < holds.len() => {
                        let (hold, used) = &mut holds[nth];
                        *used += more;
                        let before = hold.taken;
                        let asks = *used > before && *used > memory.allowance();
                        let ticket = hold.ticket.unwrap_or(u64::MAX);
                        let expected = !asks || model.grows(ticket, *used - before, max);
                        prop_assert_eq!(hold.cover(*used), expected);
                        prop_assert_eq!(hold.starved().is_some(), !expected);
                        prop_assert!(!expected || hold.taken.max(memory.allowance()) >= *used);
                        if let Some(ticket) = hold.ticket {
                            model.open.retain(|(other, _)| *other != ticket);
                            model.open.push((ticket, hold.taken));
                            model.open.sort_unstable();
                        }
                        largest = largest.max(hold.taken);
                    }
                    Move::Seal(nth) if nth < holds.len() => {
                        let (hold, _) = holds.remove(nth);
                        model.open.retain(|(other, _)| Some(*other) != hold.ticket);
                        sealed.push(hold.seal());
                    }
                    Move::Split(nth, bytes) if nth < sealed.len() => {
                        let part = sealed[nth].split(bytes);
                        sealed.push(part);
                    }
                    Move::Drop(nth) if nth < holds.len() => {
                        let (hold, _) = holds.remove(nth);
                        model.open.retain(|(other, _)| Some(*other) != hold.ticket);
                    }
                    Move::Send(nth) if nth < sealed.len() => drop(sealed.remove(nth)),
                    _ => {}
                }
                model.complete = sealed.iter().map(Sealed::bytes).collect();
                prop_assert_eq!(memory.used(), model.used());
                prop_assert!(memory.used() <= max.max(max / 2 + largest));
            }
            drop((holds, sealed));
            prop_assert_eq!(memory.used(), 0);
            prop_assert!(memory.books(false).open.is_empty());
        }
    }
}
