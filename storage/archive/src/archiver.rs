//! Decides when a member writes which object of the archive.
//!
//! The member's log is the queue: it keeps the entries that the archive may lack, and the archiver
//! reads them from there. The leader writes the archive. The other members check it from time to
//! time. They write the entries that have waited too long, because the leader cannot reach the
//! archive or no longer has them. A stopping member writes its remaining entries. Committed entries
//! are the same on all members, so it does no harm if two members write the same ones.
//!
//! So the writers need no lock, and each object says which entries it has. The archiver keeps only
//! the terms and revisions of the waiting entries. It requests the entries from the log, one log
//! object at a time.
//!
//! One order (request to the object store) is in progress at a time. In addition, one snapshot may
//! be written, and one order may list or remove expired objects.
//!
//! Laws:
//!  1. Only entries that are durable on this member are written.
//!  2. The log may drop the entries up to [`Archiver::kept_after`]. If it drops later ones, the
//!     archive gets a gap and a snapshot after the gap. Each gap is reported.
//!  3. The pause before the next attempt grows with each failure, up to [`Pace::patience`]. For
//!     snapshots and for removals it grows up to [`Pace::clean`].
//!  4. No write waits for a listing of the whole archive.
//!  5. The member that writes the archive checks every [`Pace::look`] that the archive still exists.
//!  6. A member continues a timeline only if its log has the timeline's last entry with the same
//!     content. If the content differs, the member never writes that timeline again. If the log no
//!     longer has that entry, the member leaves a gap and writes a snapshot.
//!
//! Worked example: the bucket is down for an hour, and the member restarts meanwhile. Its log keeps
//! the entries of that hour, although checkpoints contain them. Then a listing shows where the
//! archive ends, and the member writes the entries after that end without pauses.
//!
//! Leaves out I/O, and the content of a snapshot.

use std::time::Duration;

use holdfast_core::entry::{Entry, codec};
use holdfast_core::id::{ClusterId, Index, Position, Revision};
use holdfast_core::store::Mark;
use holdfast_core::time::Instant;

use crate::backlog::{Backlog, Note};
use crate::catalog::Catalog;
use crate::inventory::{Inventory, Retention};
use crate::log_object::{Anchor, Dated, ENTRY_HEAD};
use crate::name::{Content, Moment, Name, Owner, Timeline};
use crate::time::Time;

mod anchors;
mod cleaning;
mod completion;
mod interface;
mod keys;
mod log_objects;
mod surveys;
mod timelines;

use cleaning::Cleaning;
use completion::Completion;
pub use interface::{Counts, Done, Gap, Order, Pace, Question, Seen};
use keys::Keys;
use log_objects::OpenLogObject;
pub use timelines::Fork;
use timelines::Timelines;

/// What the member that writes the archive knows about the archive.
#[derive(Debug, Default)]
struct Charge {
    /// The newest snapshot, if the archived log and this member's log have all entries after it.
    base: Option<Base>,
    /// Whether log objects are already written after a snapshot in progress, while `base` is `None`.
    follows_saving: bool,
    /// Bytes of the log after the snapshot `base`.
    log_bytes: u64,
    /// The last log object, while longer versions may still replace it.
    log_object: Option<OpenLogObject>,
    /// The archive's objects, if some of them lie beyond a gap in the archived entries.
    ahead: Option<Inventory>,
}

#[derive(Clone, Copy, Debug)]
struct Base {
    at: Position,
    made: Instant,
    bytes: u64,
}

/// A request to the object store or to the log that is in progress.
#[derive(Clone, Debug)]
enum UnderWay {
    /// Lists all timelines, to find the timeline of this cluster.
    Search {
        /// Whether the member was allowed to begin a timeline when it requested the listing. If
        /// not, it may have known too few births (data directory ids) of its cluster. Becoming the
        /// leader since then does not change that.
        may_begin: bool,
    },
    /// Lists this timeline, so that the member can continue writing it.
    Resume(Timeline),
    /// Lists the end of this timeline, from this entry on.
    Look(Timeline, Index),
    /// Reads the log up to this entry.
    Read(Index),
    /// Reads this entry to find an anchor (the last entry with commands).
    Anchor(Index, Option<anchors::Surveyed>),
    Write(Name),
    Complete(Name),
    Keys(Name),
    Sign(Vec<Owner>),
}

/// The progress of an orderly stop.
#[derive(Clone, Copy, Debug)]
struct Stop {
    /// The last entry that the member's clients can have seen.
    last: Index,
    /// Whether the member has given up, because the archive fails or the member cannot continue it.
    is_given_up: bool,
}

#[derive(Debug, Default)]
pub struct Archiver {
    cluster: ClusterId,
    retention: Retention,
    pace: Pace,
    backlog: Backlog,
    /// Whether the entries that were in the log at the start have yet to be added to the backlog.
    is_backlog_new: bool,
    /// Up to this moment, the archive needs no more entries from this member.
    archived: Moment,
    /// Bytes of the entries applied since the last read of the log, or the last check of the
    /// archive's end.
    fresh_bytes: u64,
    /// The end of this follower's backlog when it last found that the archive lacks overdue entries.
    late_upto: Index,
    timelines: Timelines,
    keys: Keys,
    /// If set, the next order lists this timeline after this entry, so that writing can continue.
    resume: Option<(Timeline, Index)>,
    charge: Option<Charge>,
    under_way: Option<UnderWay>,
    questions: Vec<Question>,
    /// The snapshot that is being written. Its size is not known yet.
    saving: Option<Base>,
    cleaning: Cleaning,
    completion: Completion,
    next: Instant,
    next_look: Instant,
    next_save: Instant,
    next_search: Instant,
    /// Consecutive failures to write a snapshot. `failures` counts those of the `under_way` orders.
    save_failures: u32,
    failures: u32,
    /// Consecutive failures to read the log.
    read_failures: u32,
    /// When this member took charge of the archive, while it has not listed it or it lacks a snapshot.
    incomplete_since: Option<Instant>,
    /// The oldest snapshot of this cluster's timeline, according to the last listing that showed a
    /// snapshot.
    oldest_base: Option<Name>,
    /// Whether the present gap has been counted. The next snapshot ends the gap.
    is_gap_counted: bool,
    /// The gaps that begin before this entry have been counted already.
    gaps_counted: Index,
    unreported_gap: Option<Gap>,
    /// The member's wall clock.
    time: Time,
    leads: bool,
    stop: Option<Stop>,
    counts: Counts,
}

impl Archiver {
    /// Creates the archiver of a member with the state `before`.
    pub fn new(cluster: ClusterId, before: &Mark, retention: Retention, pace: Pace) -> Archiver {
        Archiver {
            cluster,
            retention,
            pace,
            backlog: Backlog::new(before.applied, before.revision),
            is_backlog_new: true,
            archived: Moment { at: before.applied, ..Moment::default() },
            ..Archiver::default()
        }
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// The timeline that has this cluster's history, once it is known.
    pub fn timeline(&self) -> Option<Timeline> {
        self.timelines.own()
    }

    /// The log must keep the entries after this index for the archive. They include the last
    /// archived entry with commands, which the member compares with the archive at its next start.
    pub fn kept_after(&self) -> Index {
        let stored = self.stored_upto();
        let anchor = self.backlog.anchor(stored).ok().flatten();
        let first = anchor.map_or(stored, |anchor| anchor.index);
        Index(first.0.saturating_sub(1))
    }

    /// The index up to which the archive certainly needs no more entries from this member.
    fn stored_upto(&self) -> Index {
        let is_unsure = self.saving.is_some() && !self.has_base();
        if is_unsure { self.backlog.before().index } else { self.archived() }
    }

    /// The time since which the archive lacks data that this member must write.
    pub fn lacks_since(&self) -> Option<Instant> {
        match self.has_base() {
            true => self.backlog.since(self.archived()),
            false => self.incomplete_since,
        }
    }

    /// Whether the last attempt has failed to read or write something that is still needed.
    pub fn is_failing(&self, now: Instant) -> bool {
        self.failures > 0 || (self.save_failures > 0 && self.is_base_due(now))
    }

    /// Whether the archive has long lacked data, as when a request never ends. A large snapshot may
    /// take any time.
    pub fn is_late(&self, now: Instant) -> bool {
        let is_late = |since| now.since(since) >= self.pace.late;
        self.saving.is_none() && self.lacks_since().is_some_and(is_late)
    }

    /// Takes the gap that was found since the last call.
    pub fn take_gap(&mut self) -> Option<Gap> {
        self.unreported_gap.take()
    }

    /// If this member has begun a new timeline since the last call, returns the reason. `None` also
    /// if the operator has asked for the new history.
    pub fn take_fork(&mut self) -> Option<Fork> {
        self.timelines.take_fork()
    }

    /// The number of a stopping member's entries that it does not know to be archived.
    pub fn entries_left(&self) -> u64 {
        self.stop.map_or(0, |stop| stop.last.0.saturating_sub(self.stored_upto().0))
    }

    /// Takes a request that [`Archiver::next`] has queued for the caller.
    pub fn take_question(&mut self) -> Option<Question> {
        self.questions.pop()
    }

    /// Tells the archiver that the member has answered its last client. The archiver then writes
    /// the waiting entries without pauses, whether the member leads or not.
    pub fn stop(&mut self) {
        if self.stop.is_none() {
            self.stop = Some(Stop { last: self.backlog.last().index, is_given_up: false });
            self.completion.renew();
            self.next = Instant::default();
        }
    }

    /// Whether a stopping member should wait, because it can still archive more entries.
    pub fn delays_stop(&self) -> bool {
        let lacks_record = self.leads && !(self.has_base() && self.completion.is_renewed());
        self.stop
            .is_some_and(|stop| !stop.is_given_up && (self.archived() < stop.last || lacks_record))
    }

    /// Takes an entry that was applied, and the newest revision after it.
    pub fn applied(&mut self, entry: Entry, revision: Revision, (now, time): (Instant, Time)) {
        let (at, last) = (entry.at, self.backlog.last().index);
        if at.index != last.next() {
            self.is_backlog_new = true;
            return self.replace_backlog(at, revision);
        }
        self.timelines.applied(&entry);
        let before = self.fresh_bytes;
        self.fresh_bytes += (entry.data.len() + ENTRY_HEAD) as u64;
        let has_own_time = codec::time_of(&entry.data).is_some();
        let previous = self.backlog.note_upto(last);
        let time_before = previous.and_then(|note| note.time);
        let anchor = Anchor::of(&entry).or(previous.and_then(|note| note.anchor));
        let (index, time) = (at.index, Some(Dated::new(entry, time_before, time).time));
        self.backlog.push(at, Note { index, revision, time, has_own_time, anchor, since: now });
        // After a burst of writes, a follower checks the archive early, so that its log can drop
        // the entries that are archived.
        let enough = if self.leads { self.pace.piece_bytes } else { self.pace.base_bytes };
        let is_full = before < enough && self.fresh_bytes >= enough && self.failures == 0;
        if is_full || self.timelines.is_proven_by(at.index) {
            self.next = Instant::default();
        }
    }

    /// Tells the archiver, after the applied entries of a turn, that the log begins with the entry
    /// `first`. `terms` returns the entry before that one, then the first entry of each later term.
    /// It must be called before [`Archiver::next`].
    pub fn log_begins(&mut self, now: Instant, first: Index, terms: &dyn Fn() -> Vec<Position>) {
        if std::mem::take(&mut self.is_backlog_new) {
            self.backlog.extend_back(&terms(), now);
            self.forget_archive();
        }
        self.lose(now, Index(first.0.saturating_sub(1)));
    }

    /// Records whether the member leads, and where its log ends. A new leader continues the archive
    /// at once.
    pub fn leads(&mut self, leads: bool, log_last: Index) {
        if leads && !self.leads {
            (self.next, self.next_search) = (Instant::default(), Instant::default());
        }
        self.timelines.leads(leads, log_last);
        self.leads = leads;
    }

    /// Records the id that the last `--force-new-cluster` has given the history, if there was one.
    pub fn forced(&mut self, inventory: Option<u64>) {
        if self.timelines.set_forced(inventory) {
            self.oldest_base = None;
            self.forget_archive();
        }
    }

    /// Records the id that a restore has given the history, if the cluster began with one.
    pub fn restored(&mut self, inventory: Option<u64>) {
        self.timelines.set_restored(inventory);
    }

    /// The time at which [`Archiver::next`] may have an order even if no turn happens.
    pub fn deadline(&self) -> Instant {
        if self.under_way.is_some() { Instant::NEVER } else { self.next }
    }

    /// The next order, if it is time for one. May queue a question for the caller instead.
    pub fn next(&mut self, seen: &Seen) -> Option<Order> {
        if self.under_way.is_some() || seen.now < self.next {
            return None;
        }
        if seen.applied.index > self.backlog.last().index {
            self.replace_backlog(seen.applied, seen.revision);
        }
        self.timelines.set_births(&seen.births);
        self.time = seen.time;
        self.find_expired();
        let soon = seen.now + self.pace.pause / 40;
        if self.leads && (!seen.is_current || seen.births.is_empty()) {
            // The leader knows its cluster's members for certain when it has applied an entry of
            // its own term. That takes a moment after an election.
            self.incomplete_since = self.incomplete_since.or(Some(seen.now));
            self.next = soon;
            return None;
        }
        if !self.leads && self.may_begin(seen.now) {
            self.late_upto = self.backlog.last().index;
        }
        let is_in_charge = self.is_in_charge(seen.now) && !seen.births.is_empty();
        let order = if is_in_charge { self.order(seen) } else { self.watch() };
        if order.is_none() && self.under_way.is_none() {
            self.next = match is_in_charge {
                true if self.delays_stop() => soon,
                true => seen.now + self.pace.pause,
                false => seen.now + self.pace.look,
            };
        }
        order
    }

    pub fn done(&mut self, now: Instant, done: Done) {
        match done {
            Done::Saved(saved) => self.saved(now, saved),
            Done::Listed(listed) => self.listed_all(now, listed),
            Done::Removed(removed) => self.removed(now, removed),
            Done::Left => self.left(),
            Done::Surveyed(Err(())) | Done::Written(Err(())) | Done::Signed(Err(())) => {
                self.under_way = None;
                self.failed(now);
            }
            done => {
                match (self.under_way.take().expect("it was ordered"), done) {
                    (UnderWay::Write(name), Done::Written(Ok(bytes))) => {
                        self.written(now, name, bytes);
                    }
                    (UnderWay::Complete(name), _) => self.completed(now, name),
                    (UnderWay::Keys(name), _) => self.keys.recorded(name),
                    (UnderWay::Sign(owners), _) => self.timelines.signed(owners),
                    // A successful listing does not reset `failures`, because writes may still be
                    // failing.
                    (survey, Done::Surveyed(Ok(listing))) => {
                        return self.surveyed(now, survey, Catalog::new(listing));
                    }
                    (order, done) => unreachable!("{done:?} is no result of {order:?}"),
                }
                self.failures = 0;
            }
        }
    }

    fn failed(&mut self, now: Instant) {
        self.counts.failures += 1;
        self.failures = self.failures.saturating_add(1);
        self.next = now + self.pause_after(self.failures).min(self.pace.patience);
        self.give_up_stop();
    }

    fn give_up_stop(&mut self) {
        if let Some(stop) = &mut self.stop {
            stop.is_given_up = true;
        }
    }

    fn pause_after(&self, failures: u32) -> Duration {
        self.pace.pause * (1_u32 << failures.min(12))
    }

    fn archived(&self) -> Index {
        self.archived.at.index
    }

    fn has_base(&self) -> bool {
        self.charge.as_ref().is_some_and(|charge| charge.base.is_some())
    }

    /// Whether this member writes the archive now. A follower that has begun writing continues
    /// beyond the overdue entries: the leader may lack the newer ones, and the follower may be
    /// removed before they are overdue.
    fn is_in_charge(&self, now: Instant) -> bool {
        let is_catching_up = self.has_base() && self.archived() < self.late_upto;
        self.may_begin(now) || self.delays_stop() || is_catching_up
    }

    /// Whether this member may begin a timeline or write a snapshot: it leads, or an entry has
    /// waited too long for the leader to write it.
    fn may_begin(&self, now: Instant) -> bool {
        let since = self.backlog.since(self.archived());
        self.leads || since.is_some_and(|since| now.since(since) >= self.pace.late)
    }

    /// The next order of a member that only checks whether another one writes the archive.
    fn watch(&mut self) -> Option<Order> {
        (self.resume, self.charge, self.incomplete_since) = (None, None, None);
        (self.fresh_bytes, self.is_gap_counted) = (0, false);
        (self.archived() < self.backlog.last().index).then(|| self.look())
    }

    /// The next order of the member that writes the archive.
    fn order(&mut self, seen: &Seen) -> Option<Order> {
        if !self.has_base() {
            self.incomplete_since = self.incomplete_since.or(Some(seen.now));
        }
        if let Some(survey) = self.survey(seen.now) {
            return Some(survey);
        }
        if let Some(unsigned) = self.timelines.unsigned() {
            self.under_way = Some(UnderWay::Sign(unsigned.clone()));
            return Some(Order::Sign(unsigned));
        }
        if let Some(fingerprint) = self.keys.unrecorded() {
            return self.record_keys(fingerprint, seen);
        }
        if self.wants_base(seen) {
            let Some(index) = self.unread(seen.applied.index) else { return Some(self.save(seen)) };
            self.read_anchor(index, None);
            return None;
        }
        if let Some(order) = self.clean(seen.now) {
            return Some(order);
        }
        let charge = self.charge.as_ref()?;
        if charge.base.is_none() && !charge.follows_saving {
            return None;
        }
        self.complete(seen).or_else(|| self.write(seen.durable))
    }

    fn wants_base(&self, seen: &Seen) -> bool {
        let is_possible = self.saving.is_none() && seen.applied.index <= seen.durable;
        // A follower may be far behind, so it dates a snapshot by its entries' times, not by its clock.
        let is_dated = || match self.leads {
            true => !self.awaits_anchor(seen),
            false => self.backlog.is_dated(seen.applied.index),
        };
        let is_allowed =
            is_possible && seen.now >= self.next_save && self.may_begin(seen.now) && is_dated();
        is_allowed && self.is_base_due(seen.now)
    }

    fn is_base_due(&self, now: Instant) -> bool {
        let Some(charge) = &self.charge else { return false };
        charge.base.is_none_or(|base| {
            charge.log_bytes >= base.bytes.max(self.pace.base_bytes)
                || (charge.log_bytes > 0 && now.since(base.made) >= self.pace.base_age)
                || self.keys.have_changed(base.at.index, self.backlog.last().index)
        })
    }

    /// Whether a snapshot should wait for an entry with commands. Without such an entry, other
    /// members could not recognise the snapshot by its name.
    fn awaits_anchor(&self, seen: &Seen) -> bool {
        let applied = self.backlog.note_upto(seen.applied.index).filter(|note| note.time.is_some());
        self.backlog.anchor(seen.applied.index) == Ok(None)
            && applied.is_some_and(|note| seen.now.since(note.since) < self.pace.pause * 2)
    }

    fn save(&mut self, seen: &Seen) -> Order {
        let note = self.backlog.note_upto(seen.applied.index);
        let anchor = self.backlog.anchor(seen.applied.index).ok().flatten();
        let time = anchor.and_then(|anchor| anchor.time).or(note.and_then(|note| note.time));
        let time = time.unwrap_or(seen.time);
        let end = Moment { at: seen.applied, revision: seen.revision, time };
        if let Some(charge) = self.charge.as_mut().filter(|charge| charge.base.is_none()) {
            // The snapshot contains all entries up to `end`, and the log continues after it.
            *charge = Charge { follows_saving: true, ..Charge::default() };
            self.archived = end;
        }
        self.backlog.own_snapshot = Some(end);
        self.saving = Some(Base { at: seen.applied, made: seen.now, bytes: 0 });
        Order::Save(self.name(Content::Base(end)))
    }

    fn saved(&mut self, now: Instant, saved: Result<u64, ()>) {
        let saving = self.saving.take().expect("it was ordered");
        if !self.has_base() {
            // The archive is listed again to find where the log continues. The failed request may have
            // stored the snapshot after all, and another member may have stored an earlier one.
            self.forget_archive();
            self.next = self.next.min(now);
        }
        let Ok(bytes) = saved else {
            self.counts.failures += 1;
            self.save_failures += 1;
            // Snapshots back off longer, because each attempt may read all data.
            self.next_save = now + self.pause_after(self.save_failures).min(self.pace.clean);
            return self.give_up_stop();
        };
        self.save_failures = 0;
        self.count(bytes);
        if let Some(charge) = &mut self.charge {
            (charge.base, charge.log_bytes) = (Some(Base { bytes, ..saving }), 0);
        }
    }

    /// Forgets which of the member's entries the archive has.
    fn forget_archive(&mut self) {
        (self.resume, self.charge) = (None, None);
        self.archived = Moment { at: self.backlog.before(), ..Moment::default() };
    }

    fn name(&self, content: Content) -> Name {
        Name { timeline: self.timeline().expect("it is known to the member in charge"), content }
    }

    fn count(&mut self, bytes: u64) {
        self.counts.objects += 1;
        self.counts.bytes += bytes;
    }

    /// Restarts the backlog after a peer's snapshot has replaced the member's state and log.
    fn replace_backlog(&mut self, at: Position, revision: Revision) {
        self.backlog = Backlog::new(at, revision);
        self.forget_archive();
    }

    /// Records that the log no longer has the entries up to `upto`.
    fn lose(&mut self, now: Instant, upto: Index) {
        if upto <= self.backlog.before().index {
            return;
        }
        let since = self.backlog.since(self.archived()).unwrap_or(now);
        self.backlog.forget(upto);
        let log_object = self.charge.as_ref().and_then(|charge| charge.log_object.as_ref());
        if log_object.map_or(self.archived(), OpenLogObject::last) >= self.backlog.before().index {
            return;
        }
        if self.leads && self.has_base() {
            self.report(Gap::After(self.archived));
            self.incomplete_since = Some(since);
        }
        self.forget_archive();
    }

    fn report(&mut self, gap: Gap) {
        if !std::mem::replace(&mut self.is_gap_counted, true) {
            self.counts.gaps += 1;
            self.gaps_counted = self.backlog.last().index;
            self.unreported_gap = Some(gap);
        }
    }
}

#[cfg(test)]
mod tests;
