//! Finds the entry that a time stands for, although clocks differ and jump.
//!
//! An entry has the time of the leader that appended it. The name of an object has the time of its
//! last entry. These times need not rise with the log.
//!
//! Laws:
//!  1. If the time goes backwards, the later reading is trusted. A step back of up to [`SKEW_MS_MAX`] only
//!     lowers the times before it. After a greater step, those times are unknown.
//!  2. The exception is a clock that jumps far back and later returns in one step, as on a machine
//!     that starts in 1970. The times between the jump and the return are unknown.
//!  3. A time stands for the last entry that is not later. It is refused if changes with unknown
//!     times follow that entry.
//!  4. A time is refused unless a later entry or a completion record proves that the archive has
//!     everything up to it. A snapshot proves nothing, because its member may have been behind.
//!
//! The simulator checks these laws with wall clocks that differ and jump. It compares restored
//! moments with what clients were told at the true time.
//!
//! Worked example: four entries have the times 10:00, next year, 10:05 and 10:09. The second time
//! is unknown. 10:07 stands for the third entry. 10:02 is refused by law 3, and 10:10 by law 4.

use holdfast_core::entry::{EntryKind, codec};
use holdfast_core::id::Position;
use holdfast_core::store::Cause;
use holdfast_core::time::SKEW_MS_MAX;

use super::{Inventory, Object, Plan, Retention, Stretch, describe, refused};
use crate::log_object::{Dated, LogObject};
use crate::name::Moment;
use crate::time::Time;

/// A clock counts as broken if it differs from another one by more than this many milliseconds.
pub(crate) const FAR_MS: u64 = 60 * 60 * 1000;

pub type ReadLogObject<'a> = dyn Fn(&Object) -> Result<LogObject, Cause> + 'a;

/// The position in the log that corresponds to a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located {
    /// The objects that lead there.
    pub plan: Plan,
    /// The last entry to apply.
    pub last: Position,
    /// Whether the next change has no time of its own. It was dated when it was archived, so it may
    /// be older than the wanted time.
    pub is_next_undated: bool,
}

/// Where a time comes from. Several times for one entry sort in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    /// An entry with the time of its leader.
    Change,
    /// An entry of commands without a time of its own.
    UndatedChange,
    /// An entry that changes nothing in a restore.
    OtherEntry,
    /// The name of a log object.
    LogObject,
    /// The name of a snapshot.
    Snapshot,
}

/// A time that was found for a position in the log.
#[derive(Clone, Copy, Debug)]
struct Reading {
    at: Position,
    time: Time,
    source: Source,
    /// Whether the time is trusted, and not from a wrong clock (laws 1 and 2).
    is_known: bool,
}

impl Reading {
    fn of_name(object: &Object, source: Source) -> Reading {
        let Moment { at, time, .. } = object.name.end();
        Reading { at, time, source, is_known: true }
    }

    fn of_entry(Dated { entry, time }: &Dated) -> Reading {
        // Prefer the time inside the entry: earlier releases archived the time at which they applied it.
        let (time, source) = match codec::time_of(&entry.data) {
            Some(own) => (Time(own), Source::Change),
            None if entry.kind != EntryKind::Normal || entry.data.is_empty() => {
                (*time, Source::OtherEntry)
            }
            None => (*time, Source::UndatedChange),
        };
        Reading { at: entry.at, time, source, is_known: true }
    }

    fn is_entry(&self) -> bool {
        self.source < Source::LogObject
    }
}

/// Corrects readings, in the order of the log, for clocks that jump (laws 1 and 2). Afterwards the
/// known times never decrease.
fn correct(readings: &mut [Reading]) {
    let (mut place, mut longest_rise) = (1, 0);
    while place < readings.len() {
        let (before, time) = (readings[place - 1].time, readings[place].time);
        longest_rise = longest_rise.max(time.since(before));
        let fall = before.since(time).saturating_sub(SKEW_MS_MAX);
        // A step back that undoes an earlier step forward only corrects a clock that was ahead.
        if fall > FAR_MS.max(longest_rise) {
            let rest = &mut readings[place..];
            let back = rest.iter().position(|one| before.since(one.time) <= SKEW_MS_MAX);
            if let Some(back) = back.filter(|at| rest[*at].time.since(rest[at - 1].time) >= fall) {
                rest[..back].iter_mut().for_each(|one| one.is_known = false);
                place += back;
            }
        }
        place += 1;
    }
    let mut least = Time(u64::MAX);
    for reading in readings.iter_mut().rev().filter(|one| one.is_known) {
        least = least.min(reading.time);
        reading.is_known = reading.time.since(least) <= SKEW_MS_MAX;
        reading.time = least;
    }
}

/// The trusted times in the names of a timeline's objects.
pub(crate) struct Dates<'h> {
    inventory: &'h Inventory,
    /// Sorted by log position, and thereby also by time.
    known: Vec<Reading>,
}

impl<'h> Dates<'h> {
    pub(crate) fn of(inventory: &'h Inventory) -> Dates<'h> {
        let mut known = names(inventory);
        correct(&mut known);
        known.retain(|one| one.is_known);
        Dates { inventory, known }
    }

    /// The last known reading that is not later than `time`.
    fn until(&self, time: Time) -> Option<&Reading> {
        self.known[..self.known.partition_point(|one| one.time <= time)].last()
    }

    /// The snapshot with which a restore of `time` begins.
    pub(crate) fn base_for(&self, time: Time) -> Option<&'h Object> {
        let at = self.until(time)?.at;
        self.inventory.bases().iter().rfind(|base| base.name.end().at <= at)
    }

    /// Whether the names alone show that the timeline goes on until `time`.
    pub(crate) fn reaches(&self, time: Time) -> bool {
        let recorded =
            self.inventory.last().and_then(|last| recorded(self.inventory, last.at).max());
        self.known.last().map(|last| last.time).max(recorded) >= Some(time)
    }

    /// Gives a stretch the first and the last time that it restores. A stretch without a known time
    /// gets `otherwise`.
    pub(crate) fn dated(&self, Stretch { first, last }: Stretch, otherwise: Time) -> Stretch {
        let from = self.known.partition_point(|one| one.at < first.at);
        let to = self.known.partition_point(|one| one.at <= last.at);
        let begins = self.known[from..to].first().map_or(otherwise, |one| one.time);
        let log_object = self.known[..to].iter().rfind(|one| one.source == Source::LogObject);
        // Sets the times of a stretch to the first and the last time that it can restore. A stretch
        // without a trusted time gets `otherwise`.
        let next = self.known.get(to).map_or(Time(u64::MAX), |next| next.time);
        let records =
            recorded(self.inventory, last.at).filter(|time| time.since(next) <= SKEW_MS_MAX);
        let ends = log_object.map(|one| one.time).max(records.max());
        let ends = ends.map_or(begins, |ends| ends.max(begins));
        Stretch { first: Moment { time: begins, ..first }, last: Moment { time: ends, ..last } }
    }

    /// The objects that restore a time, as far as their names tell.
    pub(crate) fn plan(&self, time: Time) -> Result<Plan, Cause> {
        // Ignore completion records that are dated later than the entries after the gap: their
        // clock was ahead.
        let is_unknown = |base: &&Object| self.known.iter().all(|one| one.at != base.name.end().at);
        let Some(base) = self.base_for(time).or(self.inventory.bases().first().filter(is_unknown))
        else {
            return Err(match self.inventory.stretches().first() {
                Some(one) => {
                    refused(format!("its history begins later, with {}", describe(&one.first)))
                }
                None => refused("there is no snapshot in it yet"),
            });
        };
        let first = base.name.end();
        let mut logs = self.inventory.log_objects_after(first.at);
        let last = self.inventory.end_after(base, &logs);
        let later =
            self.known.iter().find(|one| one.time > time && one.source == Source::LogObject);
        let enough =
            later.and_then(|later| logs.iter().position(|log| log.name.end().at >= later.at));
        let end = self.dated(Stretch { first, last }, first.time).last;
        match enough {
            Some(enough) => logs.truncate(enough + 1),
            None if time <= end.time => {}
            None => return Err(refused(incomplete(self.inventory, &end))),
        }
        Ok(Plan { base: *base, logs })
    }
}

/// The times in the names of snapshots and log objects, in the order of the log.
fn names(inventory: &Inventory) -> Vec<Reading> {
    let log_objects = inventory.logs().iter().map(|log| Reading::of_name(log, Source::LogObject));
    let bases = inventory.bases().iter().map(|base| Reading::of_name(base, Source::Snapshot));
    let mut names: Vec<Reading> = log_objects.chain(bases).collect();
    names.sort_by_key(|one| (one.at, one.source, one.time));
    names
}

/// The times at which no entry after `at` had been committed, according to the completion records.
fn recorded(inventory: &Inventory, at: Position) -> impl Iterator<Item = Time> {
    let records = inventory.completions().iter().map(|record| record.name.end());
    records.filter(move |record| record.at == at).map(|record| record.time)
}

/// Says why no time after `end` can be restored.
fn incomplete(inventory: &Inventory, end: &Moment) -> String {
    let later = inventory.objects().map(|one| one.name.end()).filter(|one| one.at > end.at);
    match later.min_by_key(|one| one.at) {
        Some(later) => format!("it has a gap between {} and {}", describe(end), describe(&later)),
        None => format!(
            "it is complete only up to {}, and later changes may be missing; its last state is {}",
            end.time,
            inventory.flag_for(end)
        ),
    }
}

impl Inventory {
    /// Finds the entry that `time` stands for. Reads the log objects around that time. `now`
    /// is the clock of the machine that restores.
    ///
    /// # Errors
    /// A log object cannot be read, or the archive does not know the state at that time (laws 3 and 4).
    pub fn locate(
        &self,
        time: Time,
        now: Time,
        read: &ReadLogObject<'_>,
    ) -> Result<Located, Cause> {
        let dates = Dates::of(self);
        let Plan { base, logs: needed } = dates.plan(time)?;
        let first = base.name.end();
        let mut logs = self.log_objects_after(first.at);
        let earlier = dates.until(time).map_or(first.at, |one| one.at.max(first.at));
        let skipped = logs.partition_point(|log| log.name.end().at <= earlier);
        let from = logs[..skipped].last().unwrap_or(&base).name.end().at;
        let entries = entries(&logs[skipped..], needed.len() - skipped, from, time, read)?;
        let upto = entries.last().map_or(from, |last| last.at);
        let mut readings = names(self);
        let after = |at| readings.partition_point(|one| one.at <= at);
        let replaced = after(from)..after(upto);
        readings.splice(replaced, entries);
        correct(&mut readings);
        readings.retain(|one| first.at <= one.at && one.at <= upto);

        let place = readings.iter().rposition(|one| one.is_known && one.time <= time);
        let Some((last, rest)) = place.and_then(|place| readings[place..].split_first()) else {
            return Err(unknown(time));
        };
        let next = rest.iter().position(|one| one.is_known && one.is_entry());
        let is_change =
            |one: &&Reading| !matches!(one.source, Source::OtherEntry | Source::Snapshot);
        let mut between = rest[..next.unwrap_or(rest.len())].iter().filter(is_change);
        if last.time < time {
            let end = logs.last().unwrap_or(&base).name.end();
            let record = recorded(self, end.at).filter(|recorded| *recorded >= time).min();
            let Some(proof) = next.map(|next| rest[next].time).or(record) else {
                return Err(refused(incomplete(self, &Moment { time: last.time, ..end })));
            };
            // If the clock was still ahead when the archive ended, no later step back reveals that.
            // So compare with `now`.
            let is_ahead = time <= now && proof.since(now) > FAR_MS;
            if is_ahead || between.any(|one| !one.is_known && one.at > last.at) {
                return Err(unknown(time));
            }
        }
        let next = rest.iter().find(is_change);
        let is_next_undated = next.is_some_and(|one| one.source == Source::UndatedChange);
        let before = logs.partition_point(|log| log.name.end().at < last.at);
        logs.truncate(if last.at == first.at { 0 } else { before + 1 });
        Ok(Located { plan: Plan { base, logs }, last: last.at, is_next_undated })
    }

    /// The time from which `retention` counts back, if the member's clock shows `now`. The longest
    /// pause between two objects does not count, because it may be a jump of the clock.
    pub(crate) fn time_for_retention(&self, retention: Retention, now: Time) -> Time {
        let Some(age) = retention.age else { return now };
        let dates = self.objects().map(|object| object.written).filter(|written| *written < now);
        let mut dates: Vec<Time> = dates.chain([now]).collect();
        dates.sort_unstable();
        let recent = dates.windows(2).filter(|pair| now.since(pair[1]) < age);
        Time(now.0 - recent.map(|pair| pair[1].since(pair[0])).max().unwrap_or(0))
    }
}

/// Reads the times of the entries after `from`: from the first `needed` log objects, and on until an
/// entry is later than `time`. Then reads one more object, which may show that the clock was ahead.
fn entries(
    logs: &[Object],
    needed: usize,
    mut from: Position,
    time: Time,
    read: &ReadLogObject<'_>,
) -> Result<Vec<Reading>, Cause> {
    let mut readings: Vec<Reading> = Vec::new();
    for (place, log) in logs.iter().enumerate() {
        let is_extra = place >= needed && readings.last().is_some_and(|last| last.time > time);
        let log_object = match read(log) {
            // The extra log object is optional, so its damage does not prevent the restore.
            Err(_) if is_extra => break,
            read => read?,
        };
        // A member may have replaced the log object by a longer one.
        let end = log.name.end().at;
        let indexes = from.index.next()..=end.index;
        let new = log_object.entries.iter().filter(|one| indexes.contains(&one.entry.at.index));
        readings.extend(new.map(Reading::of_entry));
        from = end;
        if is_extra {
            break;
        }
    }
    Ok(readings)
}

fn unknown(time: Time) -> Cause {
    refused(format!(
        "the leader's clock was wrong around {time}, so the times of the changes are unknown; \
         choose another time, or use --to-revision"
    ))
}

#[cfg(test)]
mod tests;
