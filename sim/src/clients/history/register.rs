//! The search that decides whether the operation history of one register is linearizable.
//!
//! It uses only the times of the requests and their answers, never revisions. So it also finds
//! errors that other checkers miss, because they rely on revisions and on a copy of the log. The
//! algorithm is the search of Wing and Gong in the streaming form of Lowe, which carries a set of
//! configurations along the events.
//!
//! The fault test uses `porcupine-rs` for this search. That crate needs a thread to report which
//! access does not fit, and a thread and the real clock for its timeout. madsim allows no thread,
//! and a seed must have one verdict on every machine. The crate also lacks the two pruning rules of
//! [`search`], so each lost answer can double its work.
//!
//! Laws:
//!  1. A request takes effect at one instant between its invocation and its return. A request
//!     without a return takes effect at any later instant, or never.
//!  2. The register is empty at first.
//!
//! Worked example: `c1 write 1 0 5` and `c2 read none 6 9` have no valid order, because the write
//! had returned when the read began.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::api::query::{Answer, AnswerBody, OpAnswer, Query, Write};
use holdfast_core::api::request::{CompareTarget, KeyRange, RangeEnd, Txn, TxnOp};

use super::{Outcome, Record};
use crate::clients::pair::Pair;
use crate::clients::workload::register::PAIRED;

/// The effect of a request, with its answer. The answer is `None` if the client got none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Read(Option<u64>),
    Write(u64),
    /// Deleted the value. The answer says whether there was one.
    Delete(Option<bool>),
    /// Set `new` if the register had the value `old`.
    Swap {
        old: Option<u64>,
        new: u64,
        /// Whether the register had the expected value.
        done: Option<bool>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    pub client: u64,
    pub action: Action,
    /// The time of the request.
    pub invoked: u64,
    /// The time of the answer, or `None` if the outcome is unknown.
    pub returned: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is a valid order.
    Legal,
    /// There is no valid order. Holds the index of an access that fits into none.
    Illegal(usize),
    /// The search would have taken too long.
    Undecided,
}

/// The value of the register, and a bit set of the open accesses that have taken effect.
type Configuration = (Option<u64>, u128);

/// Searches an order of the accesses that explains every answer.
///
/// If several configurations can explain the same later events, the search keeps only one of them.
/// Otherwise each lost answer would double the work. Two rules select it:
///  1. An access that changes nothing and has returned takes effect as soon as the value explains
///     its answer.
///  2. An access without a return need not take effect. So a configuration that has applied fewer
///     such accesses is at least as good.
pub fn search(accesses: &[Access]) -> Verdict {
    let mut slots = Slots::default();
    let mut configurations: Vec<Configuration> = vec![(None, 0)];
    for (_, is_return, place) in events(accesses) {
        if !is_return {
            if !slots.open(place) {
                return Verdict::Undecided;
            }
            continue;
        }
        let slot = slots.slot_of(place);
        let Some(next) = linearize(&configurations, &slots, accesses, slot) else {
            return Verdict::Undecided;
        };
        if next.is_empty() {
            return Verdict::Illegal(place);
        }
        configurations =
            next.into_iter().map(|(value, done)| (value, done & !(1 << slot))).collect();
        slots.close(slot);
    }
    Verdict::Legal
}

/// All invocations and returns, in order of time. Accesses that meet at one instant are concurrent.
fn events(accesses: &[Access]) -> Vec<(u64, bool, usize)> {
    let mut events = Vec::new();
    for (place, access) in accesses.iter().enumerate() {
        events.push((access.invoked, false, place));
        events.extend(access.returned.map(|at| (at, true, place)));
    }
    events.sort();
    events
}

/// Extends every configuration by open accesses until the access in `slot` has taken effect.
fn linearize(
    from: &[Configuration],
    slots: &Slots,
    accesses: &[Access],
    slot: usize,
) -> Option<Vec<Configuration>> {
    let open: Vec<(usize, &Access)> =
        slots.all().map(|(other, place)| (other, &accesses[place])).collect();
    let lost = open.iter().filter(|(_, access)| access.returned.is_none());
    let lost = lost.fold(0, |mask, (other, _)| mask | 1 << other);
    let (mut seen, mut complete) = (Configurations::new(lost), Configurations::new(lost));
    let mut frontier = Vec::new();
    for (value, done) in from {
        let begun = (*value, with_looks(*value, *done, &open));
        if seen.insert(begun) {
            frontier.push(begun);
        }
    }
    while let Some((value, done)) = frontier.pop() {
        if done & (1 << slot) != 0 {
            complete.insert((value, done));
            continue;
        }
        for (other, access) in open.iter().filter(|(other, _)| done & (1 << other) == 0) {
            let Some(after) = access.action.apply(value) else { continue };
            if after == value && access.returned.is_none() {
                continue;
            }
            let next = (after, with_looks(after, done | 1 << other, &open));
            if seen.insert(next) {
                frontier.push(next);
            }
        }
        if seen.inserted > CONFIGURATIONS_MAX {
            return None;
        }
    }
    Some(complete.into_all())
}

/// The search gives up when it has more configurations than this.
const CONFIGURATIONS_MAX: usize = 50_000;

/// Adds to `done` each open access that is read-only and has an answer that agrees with `value`.
fn with_looks(value: Option<u64>, done: u128, open: &[(usize, &Access)]) -> u128 {
    let looks = open.iter().filter(|(_, access)| {
        access.returned.is_some()
            && access.action.is_read_only()
            && access.action.apply(value).is_some()
    });
    looks.fold(done, |done, (slot, _)| done | 1 << slot)
}

/// A set of configurations, with dominated ones pruned. One dominates another if both have the same
/// value and answered accesses, and it has used only a subset of the other's unanswered accesses.
struct Configurations {
    /// A bit set of the accesses that never get an answer.
    lost: u128,
    /// By value and set of used answered accesses: the minimal sets of used unanswered accesses.
    sets: BTreeMap<Configuration, Vec<u128>>,
    /// The number of configurations that were ever inserted.
    inserted: usize,
}

impl Configurations {
    fn new(lost: u128) -> Configurations {
        Configurations { lost, sets: BTreeMap::new(), inserted: 0 }
    }

    /// Inserts a configuration unless it is dominated. Returns whether it was inserted.
    fn insert(&mut self, (value, done): Configuration) -> bool {
        let used = done & self.lost;
        let sets = self.sets.entry((value, done & !self.lost)).or_default();
        if sets.iter().any(|fewer| fewer & !used == 0) {
            return false;
        }
        sets.retain(|more| used & !more != 0);
        sets.push(used);
        self.inserted += 1;
        true
    }

    fn into_all(self) -> Vec<Configuration> {
        let sets = self.sets.into_iter();
        sets.flat_map(|((value, done), sets)| {
            sets.into_iter().map(move |used| (value, done | used))
        })
        .collect()
    }
}

impl Action {
    fn is_read_only(self) -> bool {
        match self {
            Action::Read(_) => true,
            Action::Write(_) => false,
            Action::Delete(found) => found == Some(false),
            Action::Swap { done, .. } => done == Some(false),
        }
    }

    /// The value after the action, or `None` if its answer does not fit `value`.
    fn apply(self, value: Option<u64>) -> Option<Option<u64>> {
        match self {
            Action::Read(seen) => (seen == value).then_some(value),
            Action::Write(new) => Some(Some(new)),
            Action::Delete(None) => Some(None),
            Action::Delete(Some(found)) => (found == value.is_some()).then_some(None),
            Action::Swap { old, new, done } => match (done, old == value) {
                (Some(said), holds) if said != holds => None,
                (_, true) => Some(Some(new)),
                (_, false) => Some(value),
            },
        }
    }
}

/// The open accesses, each with its bit in a configuration.
#[derive(Default)]
struct Slots(Vec<Option<usize>>);

impl Slots {
    fn open(&mut self, place: usize) -> bool {
        if let Some(free) = self.0.iter_mut().find(|slot| slot.is_none()) {
            *free = Some(place);
            return true;
        }
        self.0.push(Some(place));
        self.0.len() <= 128
    }

    fn slot_of(&self, place: usize) -> usize {
        let found = self.0.iter().position(|slot| *slot == Some(place));
        found.expect("a return follows its invocation")
    }

    fn close(&mut self, slot: usize) {
        self.0[slot] = None;
    }

    fn all(&self) -> impl Iterator<Item = (usize, usize)> + '_ {
        self.0.iter().enumerate().filter_map(|(slot, place)| Some((slot, (*place)?)))
    }
}

/// The register access of a request, with the name of the register. `None` if the request uses no
/// register, or had no effect.
pub(crate) fn access_of(record: &Record) -> Option<(Vec<u8>, Access)> {
    let answer = match &record.outcome {
        Outcome::Answered(answer) => Some(answer),
        Outcome::Unknown | Outcome::Pending => None,
        Outcome::Rejected(_) => return None,
    };
    let (key, action) = match &record.query {
        Query::Write(Write::Put(put)) => (&put.key, Action::Write(number(&put.value)?)),
        Query::Range(range) if !range.serializable && range.revision == 0 => {
            let AnswerBody::Range(found) = &answer?.body else { return None };
            (&range.keys.start, looked(keys_of(&range.keys), found.kvs.iter())?)
        }
        Query::Write(Write::DeleteRange(delete)) => {
            (&delete.keys.start, deleted(keys_of(&delete.keys), answer)?)
        }
        Query::Txn(txn) if !txn.is_serializable() => transacted(txn, answer)?,
        _ => return None,
    };
    let name = match key.windows(PAIRED.len()).position(|part| part == PAIRED.as_bytes()) {
        Some(at) => &key[..at + PAIRED.len()],
        None => &key[..],
    };
    let returned = answer.and(record.returned).map(|at| at.0);
    let client = record.client as u64;
    Some((name.to_vec(), Access { client, action, invoked: record.invoked.0, returned }))
}

/// Stands for an answer in which the keys of one register have different values. No client writes
/// this value, so the search reports it.
const TORN: Action = Action::Read(Some(u64::MAX));

/// The number of keys of a register in a range: a register has one or two keys.
fn keys_of(keys: &KeyRange) -> usize {
    if keys.end == RangeEnd::Single { 1 } else { 2 }
}

fn number(value: &[u8]) -> Option<u64> {
    std::str::from_utf8(value).ok()?.parse().ok()
}

/// The read action for an answer with the pairs `found`, from a register with `keys` keys. Ignores
/// their revisions.
fn looked<'a>(keys: usize, found: impl Iterator<Item = &'a [u8]>) -> Option<Action> {
    let values = found.map(|pair| number(&Pair::decode(pair)?.value));
    let values = values.collect::<Option<Vec<u64>>>()?;
    let Some(first) = values.first() else { return Some(Action::Read(None)) };
    let whole = values.len() == keys && values.iter().all(|value| value == first);
    Some(if whole { Action::Read(Some(*first)) } else { TORN })
}

fn deleted(keys: usize, answer: Option<&Answer>) -> Option<Action> {
    let Some(answer) = answer else { return Some(Action::Delete(None)) };
    let AnswerBody::DeleteRange(delete) = &answer.body else { return None };
    Some(match delete.deleted as usize {
        0 => Action::Delete(Some(false)),
        some if some == keys => Action::Delete(Some(true)),
        _ => TORN,
    })
}

/// The register and the action of a transaction: a read of both keys, a write of one or both, or a
/// compare-and-swap.
fn transacted<'a>(txn: &'a Txn, answer: Option<&Answer>) -> Option<(&'a Bytes, Action)> {
    let received = answer.map(|answer| match &answer.body {
        AnswerBody::Txn(received) => Some(received),
        _ => None,
    });
    match (txn.compares.first(), txn.success.first()?) {
        (None, TxnOp::Range(range)) => {
            let found = received??.ops.iter().filter_map(|op| match op {
                OpAnswer::Range(_, found) => Some(found.kvs.iter()),
                _ => None,
            });
            Some((&range.keys.start, looked(txn.success.len(), found.flatten())?))
        }
        (None, TxnOp::Put(put)) => Some((&put.key, Action::Write(number(&put.value)?))),
        (Some(compare), TxnOp::Put(put)) => {
            let old = match &compare.target {
                CompareTarget::Value(value) => Some(number(value)?),
                _ => None,
            };
            let done = received.flatten().map(|received| received.succeeded);
            Some((&put.key, Action::Swap { old, new: number(&put.value)?, done }))
        }
        _ => None,
    }
}

/// Parses an operation history. Each line has the form `client action … invoked returned`. `#`
/// begins a comment, `?` is an unknown return, and `none` is an empty register.
pub fn parse(text: &str) -> Result<Vec<Access>, String> {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or("").trim());
    lines.filter(|line| !line.is_empty()).map(parse_line).collect()
}

fn parse_line(line: &str) -> Result<Access, String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let wrong = || format!("cannot read {line:?}");
    let value = |word: &str| match word {
        "none" => Ok(None),
        _ => word.parse().map(Some).map_err(|_| wrong()),
    };
    let said = |word: &str| match word {
        "yes" => Ok(Some(true)),
        "no" => Ok(Some(false)),
        "?" => Ok(None),
        _ => Err(wrong()),
    };
    let (head, times) = words.split_at(words.len().saturating_sub(2));
    let action = match head {
        [_, "read", seen] => Action::Read(value(seen)?),
        [_, "write", new] => Action::Write(value(new)?.ok_or_else(wrong)?),
        [_, "delete", found] => Action::Delete(said(found)?),
        [_, "swap", old, new, done] => Action::Swap {
            old: value(old)?,
            new: value(new)?.ok_or_else(wrong)?,
            done: said(done)?,
        },
        _ => return Err(wrong()),
    };
    let [invoked, returned] = times else { return Err(wrong()) };
    Ok(Access {
        client: words[0].trim_start_matches('c').parse().map_err(|_| wrong())?,
        action,
        invoked: invoked.parse().map_err(|_| wrong())?,
        returned: match *returned {
            "?" => None,
            at => Some(at.parse().map_err(|_| wrong())?),
        },
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_core::support::rng::Rng;

    use super::*;

    /// The search without its two pruning rules: it keeps all configurations.
    fn search_plainly(accesses: &[Access]) -> Verdict {
        let mut slots = Slots::default();
        let mut all: BTreeSet<Configuration> = [(None, 0)].into();
        for (_, is_return, place) in events(accesses) {
            if !is_return {
                assert!(slots.open(place));
                continue;
            }
            let slot = slots.slot_of(place);
            let mut frontier: Vec<Configuration> = all.iter().copied().collect();
            while let Some((value, done)) = frontier.pop() {
                for (other, place) in slots.all().filter(|(other, _)| done & (1 << other) == 0) {
                    let after = accesses[place].action.apply(value);
                    let next = after.map(|after| (after, done | 1 << other));
                    frontier.extend(next.filter(|next| all.insert(*next)));
                }
            }
            all.retain(|(_, done)| done & (1 << slot) != 0);
            if all.is_empty() {
                return Verdict::Illegal(place);
            }
            all = all.into_iter().map(|(value, done)| (value, done & !(1 << slot))).collect();
            slots.close(slot);
        }
        Verdict::Legal
    }

    /// A random access, whose answer may be wrong.
    fn draw(rng: &mut Rng, client: u64, invoked: u64) -> Access {
        let mut value = || Some(rng.below(4)).filter(|value| *value > 0);
        let (old, new) = (value(), value().unwrap_or(4));
        let returned = rng.chance(75).then(|| invoked + rng.below(8));
        let said = rng.chance(50);
        let said = returned.map(|_| said);
        let action = match rng.below(10) {
            0..=4 => Action::Read(old),
            5..=6 => Action::Write(new),
            7 => Action::Delete(said),
            _ => Action::Swap { old, new, done: said },
        };
        Access { client, action, invoked, returned }
    }

    #[test]
    fn the_pruning_rules_change_no_verdict() {
        let mut rng = Rng::new(7);
        let (mut legal, mut late) = (0, 0);
        for round in 0..20_000 {
            let accesses: Vec<Access> =
                (0..rng.between(2, 9)).map(|n| draw(&mut rng, n, n * 2)).collect();
            let verdict = search_plainly(&accesses);
            assert_eq!(search(&accesses), verdict, "round {round}: {accesses:#?}");
            legal += u64::from(verdict == Verdict::Legal);
            late += u64::from(matches!(verdict, Verdict::Illegal(place) if place > 3));
        }
        assert!(legal > 1_500 && late > 1_500, "{legal} were legal, {late} broke late");
    }

    fn verdict(text: &str) -> Verdict {
        search(&parse(text).expect("the history is well formed"))
    }

    #[test]
    fn concurrent_accesses_may_take_effect_in_either_order() {
        for seen in ["none", "1"] {
            let history = format!("c1 write 1 0 10\nc2 read {seen} 5 6");
            assert_eq!(verdict(&history), Verdict::Legal);
        }
        assert_eq!(verdict("c1 write 1 0 10\nc2 read 2 5 6"), Verdict::Illegal(1));
    }

    #[test]
    fn an_unknown_write_may_take_effect_late_or_never_but_only_once() {
        let late = "c1 write 1 0 ?\nc2 read none 5 6\nc2 read 1 7 8";
        assert_eq!(verdict(late), Verdict::Legal);
        let twice = "c1 write 1 0 ?\nc2 read 1 5 6\nc2 delete yes 7 8\nc2 read 1 9 10";
        assert_eq!(verdict(twice), Verdict::Illegal(3));
    }

    #[test]
    fn only_one_of_two_swaps_from_the_same_value_can_succeed() {
        let both = "c1 swap none 1 yes 0 9\nc2 swap none 2 yes 0 9";
        assert!(matches!(verdict(both), Verdict::Illegal(_)));
        assert_eq!(verdict("c1 swap none 1 yes 0 9\nc2 swap none 2 no 0 9"), Verdict::Legal);
    }
}
