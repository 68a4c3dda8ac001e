//! Groups linearizable reads, so that they share a read index (thesis 6.4).
//!
//! A reader joins the next batch. Each batch asks the leader once. While few batches are in flight, the
//! next one leaves at once. Further ones are spaced evenly over the round trip: if they left together,
//! the next reader would wait for their answers first.
//!
//! The crate `raft` drops a request without notice if the leader has not committed an entry of its
//! term yet. It also ignores a context that it has seen before. So a batch without an answer is
//! asked again, and every attempt has a context of its own (member, incarnation, number). An
//! answer to an earlier attempt still counts, because on a slow link every answer is late.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::{Incarnation, Index, MemberId};
use crate::time::Instant;

/// This many batches may wait for the leader before further ones are spaced. A higher number would
/// split up readers that can share a batch.
const PROMPT_BATCHES: usize = 4;

/// Under load, this many gaps lie between the batches in flight. A reader waits for half a gap on average.
const GAPS: u32 = 7;

/// The shortest gap. Near members answer sooner, so they get only the prompt batches.
const GAP_LEAST: Duration = Duration::from_millis(1);

#[derive(Debug)]
struct Batch<T> {
    asked: Instant,
    readers: Vec<T>,
}

/// Readers that wait for a read index. The node chooses their type `T`.
#[derive(Debug)]
pub(crate) struct Reads<T> {
    member: MemberId,
    incarnation: Incarnation,
    retry_after: Duration,
    next: u64,
    gathering: Vec<T>,
    asked: BTreeMap<u64, Batch<T>>,
    /// Batches whose read index is known. Their readers leave when this member has applied that
    /// index.
    indexed: Vec<(Index, Vec<T>)>,
    /// Number of batches at the front of `indexed` that [`Reads::confirmed`] has returned.
    confirmed_count: usize,
}

impl<T> Reads<T> {
    pub(crate) fn new(
        member: MemberId,
        incarnation: Incarnation,
        retry_after: Duration,
    ) -> Reads<T> {
        Reads {
            member,
            incarnation,
            retry_after,
            next: 0,
            gathering: Vec::new(),
            asked: BTreeMap::new(),
            indexed: Vec::new(),
            confirmed_count: 0,
        }
    }

    pub(crate) fn join(&mut self, reader: T) {
        self.gathering.push(reader);
    }

    /// Takes a reader whose read index is known already.
    pub(crate) fn join_at(&mut self, index: Index, reader: T) {
        match self.indexed[self.confirmed_count..].last_mut().filter(|(last, _)| *last == index) {
            Some((_, readers)) => readers.push(reader),
            None => self.indexed.push((index, vec![reader])),
        }
    }

    /// Starts the next batch, and returns the context to ask the leader with. Returns `None` if no
    /// reader waits, or if the batch is not due yet. After a timeout, the next batch starts
    /// even without new readers, because its answer also serves the earlier batches.
    pub(crate) fn ask(&mut self, now: Instant) -> Option<Vec<u8>> {
        let is_recent = |batch: &Batch<T>| now.since(batch.asked) < self.retry_after;
        self.asked.retain(|_, batch| is_recent(batch) || !batch.readers.is_empty());
        let is_overdue = self.asked.last_key_value().is_some_and(|(_, last)| !is_recent(last));
        if now < self.deadline() && !is_overdue {
            return None;
        }
        self.next += 1;
        let readers = std::mem::take(&mut self.gathering);
        self.asked.insert(self.next, Batch { asked: now, readers });
        Some(self.context(self.next))
    }

    /// When the next batch is due; [`Instant::NEVER`] if no reader waits for it.
    pub(crate) fn deadline(&self) -> Instant {
        let mut times = self.asked.values().map(|batch| batch.asked);
        match (times.next(), times.next_back()) {
            _ if self.gathering.is_empty() => Instant::NEVER,
            (Some(first), Some(last)) if self.asked.len() >= PROMPT_BATCHES => {
                last + GAP_LEAST.max(last.since(first).min(self.retry_after) / GAPS)
            }
            _ => Instant(0),
        }
    }

    /// Retries all unanswered batches once a new leader can answer, because the requests to the
    /// previous leader may be lost. Also retries the batches whose read index is above `commit`: that
    /// entry may have been replaced, and the new log may never reach its index.
    pub(crate) fn ask_again(&mut self, commit: Index) {
        let uncommitted = self.indexed.extract_if(.., |(index, _)| *index > commit);
        self.gathering.extend(uncommitted.flat_map(|(_, readers)| readers));
        self.confirm_again();
        let asked = std::mem::take(&mut self.asked);
        self.gathering.extend(asked.into_values().flat_map(|batch| batch.readers));
    }

    /// Takes the read index for a batch: its readers may read once this member has applied that
    /// index. Earlier batches were asked earlier, so the index serves them too.
    pub(crate) fn answered(&mut self, context: &[u8], index: Index) {
        let Some(number) = self.number(context) else { return };
        if number > self.next || self.asked.range(..=number).next().is_none() {
            return; // the batch was never sent, is answered, or has joined a later batch
        }
        let later = self.asked.split_off(&(number + 1));
        let done = std::mem::replace(&mut self.asked, later);
        let readers = done.into_values().flat_map(|batch| batch.readers).collect();
        self.indexed.push((index, readers));
    }

    /// Removes and returns the readers whose read index is applied.
    pub(crate) fn take_ready(&mut self, applied: Index) -> Vec<T> {
        let (mut ready, mut place, mut gone) = (Vec::new(), 0, 0);
        let shown = self.confirmed_count;
        self.indexed.retain_mut(|(index, readers)| {
            let due = *index <= applied;
            if due {
                ready.append(readers);
                gone += usize::from(place < shown);
            }
            place += 1;
            !due
        });
        self.confirmed_count -= gone;
        ready
    }

    /// Readers whose read index is known but not applied yet. Returns each of them once.
    pub(crate) fn confirmed(&mut self) -> impl Iterator<Item = &T> {
        let shown = std::mem::replace(&mut self.confirmed_count, self.indexed.len());
        self.indexed[shown..].iter().flat_map(|(_, readers)| readers)
    }

    /// Makes [`Reads::confirmed`] return again the readers that it has already returned.
    pub(crate) fn confirm_again(&mut self) {
        self.confirmed_count = 0;
    }

    /// Calls `take` for each reader that [`Reads::confirmed`] would return, with its read index.
    /// Removes the readers for which `take` has a result, and returns these results.
    pub(crate) fn take_early<U>(&mut self, mut take: impl FnMut(Index, &T) -> Option<U>) -> Vec<U> {
        let mut taken = Vec::new();
        let emptied = self.indexed.extract_if(self.confirmed_count.., |(index, readers)| {
            readers.retain(|reader| take(*index, reader).map(|one| taken.push(one)).is_none());
            readers.is_empty()
        });
        emptied.for_each(drop);
        taken
    }

    /// All readers whose read index is known but not applied yet.
    pub(crate) fn awaiting_apply(&self) -> impl Iterator<Item = &T> {
        self.indexed.iter().flat_map(|(_, readers)| readers)
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        self.gathering.retain(&mut keep);
        for batch in self.asked.values_mut() {
            batch.readers.retain(&mut keep);
        }
        for (_, readers) in &mut self.indexed {
            readers.retain(&mut keep);
        }
    }

    fn context(&self, number: u64) -> Vec<u8> {
        let (member, incarnation) = (self.member, self.incarnation);
        ReadContext { member, incarnation, number }.encode()
    }

    fn number(&self, context: &[u8]) -> Option<u64> {
        let asked = ReadContext::decode(context)?;
        let is_own = (asked.member, asked.incarnation) == (self.member, self.incarnation);
        is_own.then_some(asked.number)
    }
}

/// Identifies a batch of reads in all messages about its read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadContext {
    pub member: MemberId,
    pub incarnation: Incarnation,
    /// The batch's number within this incarnation, from 1.
    pub number: u64,
}

impl ReadContext {
    pub(super) fn encode(self) -> Vec<u8> {
        let numbers = [self.member.0, self.incarnation.0, self.number];
        numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
    }

    /// `None` for bytes that no member sends.
    pub(super) fn decode(bytes: &[u8]) -> Option<ReadContext> {
        let bytes: &[u8; 24] = bytes.try_into().ok()?;
        let number = |at: usize| {
            let bytes = bytes[at..at + 8].try_into().expect("8 of the 24 bytes");
            u64::from_be_bytes(bytes)
        };
        Some(ReadContext {
            member: MemberId(number(0)),
            incarnation: Incarnation(number(8)),
            number: number(16),
        })
    }
}
