//! Decides when a member writes which object of the archive.
//!
//! Every member keeps the applied entries that the archive may lack. The leader writes them. The
//! other members list the archive from time to time. If the archive lags, because the leader cannot
//! reach it, they write the entries, too. Committed entries are the same on all members, so it does
//! no harm if two members write the same ones.
//!
//! The caller carries out one order at a time. Only a snapshot may be written beside another order.
//!
//! Laws:
//!  1. Only entries that are durable on this member are written.
//!  2. A member drops an entry when the archive has it, or when too many entries wait. In the
//!     second case the archive gets a gap, and a snapshot after the gap.
//!  3. The pause before the next attempt grows with each failure, up to [`Pace::patience`]. For
//!     snapshots it grows up to [`Pace::clean`].
//!  4. A timeline holds one history. A member begins a new timeline if no timeline has the birth of
//!     a member of its cluster. A leader also begins one if its timeline has entries that its log
//!     lacks, as after `--force-new-cluster`. But a leader that was replaced and has not noticed it
//!     lacks entries, too. So a leader first waits until it commits an entry that it appended after
//!     the listing, or until it has seen [`LISTINGS_MIN`] listings.
//!
//! Worked example: entries 5 to 7 are written as one object. Two seconds later there is entry 8. An
//! object with the entries 5 to 8 replaces the first one. Once an object is large enough, or a
//! pause has brought no new entry, the next object begins after it. So there are few objects.
//!
//! Leaves out I/O, and the content of a snapshot.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_core::entry::Entry;
use holdfast_core::id::{ClusterId, Index, Position, Revision};
use holdfast_core::store::Mark;
use holdfast_core::time::Instant;

use crate::backlog::{Backlog, Waiting};
use crate::catalog::{Catalog, Listing};
use crate::history::{History, Retention};
use crate::name::{Content, Moment, Name, Owner, Timeline};
use crate::segment::{Dated, Segment};
use crate::time::Time;

/// The archiver's pauses and sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// The pause between two objects of the log. There is none if the waiting entries fill an
    /// object.
    pub pause: Duration,
    /// An object of the log is replaced by longer ones until it has this size.
    pub piece_bytes: u64,
    /// The largest number of versions that an object of the log has, each longer than the one
    /// before.
    pub piece_versions: u32,
    /// The largest size of the entries that wait in memory to be written.
    pub waiting_bytes: u64,
    /// A snapshot is made when the log after the last snapshot has at least this size, and at least
    /// the size of that snapshot.
    pub base_bytes: u64,
    /// A snapshot is also made when the last one is this old and the log has grown since.
    pub base_age: Duration,
    /// The longest pause after a failure.
    pub patience: Duration,
    /// The pause between two listings by a member that does not lead.
    pub look: Duration,
    /// How long the archive may lack an entry before a member that does not lead writes it.
    pub late: Duration,
    /// The pause between two searches for objects that can be deleted.
    pub clean: Duration,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace {
            pause: Duration::from_secs(2),
            piece_bytes: 4 << 20,
            piece_versions: 64,
            waiting_bytes: 64 << 20,
            base_bytes: 64 << 20,
            base_age: Duration::from_secs(24 * 60 * 60),
            patience: Duration::from_secs(30),
            look: Duration::from_secs(30),
            late: Duration::from_secs(60),
            clean: Duration::from_secs(60 * 60),
        }
    }
}

/// Most names in one order to remove objects (S3's limit for one request).
const REMOVED_MAX: usize = 1000;

/// A leader begins a new timeline after this number of listings, even if it has committed nothing,
/// because its cluster may be idle. A leader without a majority steps down long before.
const LISTINGS_MIN: u32 = 20;

/// The member's state after a turn.
#[derive(Clone, Debug)]
pub struct Seen {
    /// Its monotonic clock.
    pub now: Instant,
    /// Its wall clock.
    pub time: Time,
    /// Whether it has applied an entry of its own term.
    pub is_current: bool,
    /// The last entry of the log on its disk.
    pub durable: Index,
    /// The last entry that its published state has applied.
    pub applied: Position,
    /// The newest revision in that state.
    pub revision: Revision,
    /// The births of the cluster's members in that state.
    pub births: Vec<u64>,
}

/// A task for the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// List all objects, or only the pieces of one timeline's log that end after an entry.
    List(Option<(Timeline, Index)>),
    /// Write an object, then remove the one that it replaces.
    Write {
        /// Its name.
        name: Name,
        /// Its content.
        segment: Segment,
        /// The object to remove.
        replaces: Option<Name>,
    },
    /// Remove these objects.
    Remove(Vec<Name>),
    /// Write an empty object for each of these names.
    Sign(Vec<Owner>),
    /// Write the currently published state as an object of this name.
    Save(Name),
}

/// The result of an order. `Err` stands for a failure that the caller has reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// For [`Order::List`].
    Listed(Result<Listing, ()>),
    /// For [`Order::Write`]: the size.
    Written(Result<u64, ()>),
    /// For [`Order::Remove`].
    Removed(Result<(), ()>),
    /// For [`Order::Sign`].
    Signed(Result<(), ()>),
    /// For [`Order::Save`]: the size.
    Saved(Result<u64, ()>),
}

/// Counters for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Objects written.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Orders that have failed.
    pub failures: u64,
    /// How often entries were dropped from memory before the archive had them.
    pub gaps: u64,
}

/// The archive's state, as the member that writes it knows it.
#[derive(Clone, Copy, Debug)]
struct ArchiveState {
    /// The archive has the log up to this entry.
    end: Position,
    /// The newest snapshot, if the log leads from there to `end` without a gap.
    base: Option<Base>,
    /// Bytes of the log after that snapshot.
    log_bytes: u64,
    /// The object of the log that the next one replaces.
    piece: Option<Piece>,
}

#[derive(Clone, Copy, Debug)]
struct Base {
    made: Instant,
    bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Piece {
    name: Name,
    bytes: u64,
    versions: u32,
}

/// An order that has not ended.
#[derive(Clone, Debug)]
enum UnderWay {
    /// Lists the archive to see how far another member has written it.
    Look,
    /// Lists the archive to begin writing it, or to find objects that can be removed.
    Survey,
    Write(Name),
    Remove,
    Sign(Vec<Owner>),
}

/// A timeline of this cluster with entries that the leader lacks.
#[derive(Clone, Copy, Debug)]
struct SuspectTimeline {
    timeline: Timeline,
    /// The end of the leader's log when a listing first had these entries.
    log_last: Index,
    listings: u32,
}

/// A snapshot that is being written.
#[derive(Clone, Copy, Debug)]
struct Saving {
    made: Instant,
    /// Whether the log cannot continue from this snapshot, because of a gap or a new timeline.
    is_outdated: bool,
}

/// Decides when this member writes which object.
#[derive(Debug)]
pub struct Archiver {
    cluster: ClusterId,
    retention: Retention,
    pace: Pace,
    backlog: Backlog,
    charge: Option<ArchiveState>,
    under_way: Option<UnderWay>,
    saving: Option<Saving>,
    unneeded: Vec<Name>,
    next: Instant,
    next_save: Instant,
    next_survey: Instant,
    /// Consecutive failures to write a snapshot. `failures` counts those of all other orders.
    save_failures: u32,
    failures: u32,
    /// When this member took over an archive that it has not listed yet, or that needs a snapshot.
    incomplete_since: Option<Instant>,
    /// The timeline with this cluster's history, once it is known (law 4).
    timeline: Option<Timeline>,
    /// A timeline of this cluster that may hold another history (law 4).
    unfamiliar: Option<SuspectTimeline>,
    /// The births of the cluster's members.
    births: Vec<u64>,
    /// The member's wall clock.
    time: Time,
    /// The time of the last applied entry.
    entry_time: Option<Time>,
    /// The owners that the archive has.
    owners: BTreeSet<Owner>,
    leads: bool,
    /// The end of the member's log, whether it is committed or not.
    log_last: Index,
    is_stopping: bool,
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
            charge: None,
            under_way: None,
            saving: None,
            unneeded: Vec::new(),
            next: Instant::default(),
            next_save: Instant::default(),
            next_survey: Instant::default(),
            save_failures: 0,
            failures: 0,
            incomplete_since: None,
            timeline: None,
            unfamiliar: None,
            births: Vec::new(),
            time: Time::default(),
            entry_time: None,
            owners: BTreeSet::new(),
            leads: false,
            log_last: Index(0),
            is_stopping: false,
            counts: Counts::default(),
        }
    }

    /// For metrics.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// The timeline that has this cluster's history, once it is known.
    pub fn timeline(&self) -> Option<Timeline> {
        self.timeline
    }

    /// The time since which the archive lacks data that this member must write.
    pub fn lacks_since(&self) -> Option<Instant> {
        match self.charge {
            Some(charge) if charge.base.is_some() => self.backlog.since(charge.end.index),
            _ => self.incomplete_since,
        }
    }

    /// Tells the archiver that the member is about to stop. Then it writes the waiting entries
    /// without pauses.
    pub fn stop(&mut self) {
        (self.is_stopping, self.next) = (true, Instant::default());
    }

    /// Takes an entry that was applied, and the newest revision after it.
    pub fn applied(&mut self, entry: Entry, revision: Revision, (now, time): (Instant, Time)) {
        let at = entry.at;
        if at.index != self.backlog.last().index.next() {
            // A snapshot of another member has replaced the state. The archive needs a new
            // snapshot, too, which will contain this entry.
            self.backlog = Backlog::new(at, revision);
            self.entry_time = Some(Dated::new(entry, None, time).time);
            self.charge = None;
            if let Some(saving) = &mut self.saving {
                saving.is_outdated = true;
            }
            return;
        }
        let entry = Dated::new(entry, self.entry_time, time);
        self.entry_time = Some(entry.time);
        self.backlog.push(Waiting { entry, revision, since: now });
        if self.unfamiliar.is_some_and(|archive| at.index == archive.log_last.next()) {
            // The leader has committed an entry that it appended after the listing (law 4).
            self.next = Instant::default();
        }
        if self.charge.is_some_and(|charge| at.index == charge.end.index && at != charge.end) {
            // The archive has a different entry here, so it holds another history.
            self.charge = None;
        }
        if self.backlog.bytes() > self.pace.waiting_bytes {
            self.make_room();
        }
    }

    /// Records whether the member leads, and where its log ends. A new leader continues the archive
    /// at once.
    pub fn leads(&mut self, leads: bool, log_last: Index) {
        if leads && !self.leads {
            self.next = Instant::default();
        }
        if !leads {
            self.unfamiliar = None;
        }
        (self.leads, self.log_last) = (leads, log_last);
    }

    /// The time at which [`Archiver::next`] may have an order even if no turn happens.
    pub fn deadline(&self) -> Instant {
        if self.under_way.is_some() { Instant::NEVER } else { self.next }
    }

    /// The next order, if it is time for one.
    pub fn next(&mut self, seen: &Seen) -> Option<Order> {
        if self.under_way.is_some() || seen.now < self.next {
            return None;
        }
        self.births.clone_from(&seen.births);
        self.time = seen.time;
        if self.leads && (!seen.is_current || self.births.is_empty()) {
            // The leader knows its cluster's members for certain when it has applied an entry of
            // its own term (law 4). That takes a moment after an election.
            self.incomplete_since = self.incomplete_since.or(Some(seen.now));
            self.next = seen.now + self.pace.pause / 40;
            return None;
        }
        let is_in_charge = self.leads || self.is_late(seen.now);
        let order = if is_in_charge { self.order(seen) } else { self.look() };
        if order.is_none() {
            self.next = seen.now + if is_in_charge { self.pace.pause } else { self.pace.look };
        }
        order
    }

    /// Takes the result of an order.
    pub fn done(&mut self, now: Instant, done: Done) {
        if let Done::Saved(saved) = done {
            let saving = self.saving.take().expect("it was ordered");
            match saved {
                Ok(bytes) => {
                    self.save_failures = 0;
                    self.saved(saving, bytes);
                }
                Err(()) => {
                    self.counts.failures += 1;
                    self.save_failures += 1;
                    // This pause may become longer than others, because each attempt may read all
                    // data.
                    let pause = self.pause_after(self.save_failures).min(self.pace.clean);
                    self.next_save = now + pause;
                }
            }
            return;
        }
        let order = self.under_way.take().expect("it was ordered");
        let failed = match (order, done) {
            (UnderWay::Look, Done::Listed(Ok(listing))) => {
                self.looked(&Catalog::new(listing));
                // The member may have become the leader meanwhile.
                self.next = if self.leads { now } else { now + self.pace.look };
                false
            }
            (UnderWay::Survey, Done::Listed(Ok(listing))) => {
                self.continue_archive(now, &Catalog::new(listing));
                false
            }
            (UnderWay::Sign(owners), Done::Signed(Ok(()))) => {
                self.owners.extend(owners);
                false
            }
            (UnderWay::Write(name), Done::Written(Ok(bytes))) => {
                self.written(now, name, bytes);
                false
            }
            (_, Done::Removed(Ok(()))) => false,
            _ => true,
        };
        self.concluded(!failed);
        if failed {
            let pause = self.pause_after(self.failures).min(self.pace.patience);
            self.next = now + pause;
        }
    }

    fn concluded(&mut self, is_well: bool) {
        self.counts.failures += u64::from(!is_well);
        self.failures = if is_well { 0 } else { self.failures.saturating_add(1) };
    }

    fn pause_after(&self, failures: u32) -> Duration {
        self.pace.pause * (1_u32 << failures.min(12))
    }

    /// Whether an entry has waited too long for the leader to write it.
    fn is_late(&self, now: Instant) -> bool {
        let end = self.charge.map_or(self.backlog.before(), |charge| charge.end);
        self.backlog.since(end.index).is_some_and(|since| now.since(since) >= self.pace.late)
    }

    /// The next order of a member that only checks whether another one writes the archive.
    fn look(&mut self) -> Option<Order> {
        if let Some(charge) = self.charge.take() {
            self.backlog.forget(charge.end.index);
        }
        self.incomplete_since = None;
        if self.backlog.is_empty() {
            return None;
        }
        self.under_way = Some(UnderWay::Look);
        Some(Order::List(self.timeline.map(|timeline| (timeline, self.backlog.before().index))))
    }

    /// Drops the entries that the archive has. If the archive's log has a gap, the member that
    /// writes it adds a snapshot.
    fn looked(&mut self, catalog: &Catalog) {
        // The listing of one timeline has no owners.
        let known = self.timeline.and_then(|own| catalog.timelines().find(|(one, _)| *one == own));
        let Some((timeline, history)) = known.or_else(|| self.continued(catalog)) else { return };
        self.timeline = Some(timeline);
        let ends = history.logs().iter().map(|log| log.name.end());
        // The archive may be ahead of this member.
        let end = ends.filter(|end| self.backlog.follows(end)).max_by_key(|end| end.at);
        self.backlog.forget(end.map_or(Index(0), |end| end.at.index));
    }

    /// Whether this cluster may own a timeline. Archives of the first release name no owners.
    fn may_own(&self, catalog: &Catalog, timeline: Timeline) -> bool {
        let mut owners = catalog.owners_of(timeline).peekable();
        self.timeline == Some(timeline)
            || owners.peek().is_none()
            || owners.any(|birth| self.births.contains(&birth))
    }

    /// The timeline that this member's log continues.
    fn continued<'c>(&self, catalog: &'c Catalog) -> Option<(Timeline, &'c History)> {
        let before = self.backlog.before();
        let own = catalog.timelines().filter(|(timeline, _)| self.may_own(catalog, *timeline));
        let newest = own.clone().map(|(timeline, _)| timeline).max();
        let rank = |(timeline, history): &(Timeline, &History)| {
            let is_known = self.timeline == Some(*timeline);
            let is_owned = catalog.owners_of(*timeline).next().is_some();
            let rank = match history.last() {
                Some(end) if self.backlog.follows(&end) => 4,
                // The member no longer has the timeline's last entry, and cannot compare it.
                Some(end) if end.at.index < before.index && end.at.term <= before.term => {
                    if is_known {
                        3
                    } else {
                        u32::from(is_owned)
                    }
                }
                // The owners of the newest timeline were written, and nothing else yet. An older empty timeline has expired.
                None if newest == Some(*timeline) => 2,
                _ => 0,
            };
            (rank, *timeline)
        };
        own.filter(|one| rank(one).0 > 0).max_by_key(rank)
    }

    /// The next order of the member that writes the archive.
    fn order(&mut self, seen: &Seen) -> Option<Order> {
        let Some(charge) = self.charge.filter(|_| seen.now < self.next_survey) else {
            if self.charge.is_none() {
                self.incomplete_since = self.incomplete_since.or(Some(seen.now));
            }
            self.under_way = Some(UnderWay::Survey);
            return Some(Order::List(None));
        };
        if let Some(unsigned) = self.unsigned() {
            self.under_way = Some(UnderWay::Sign(unsigned.clone()));
            return Some(Order::Sign(unsigned));
        }
        if self.wants_base(&charge, seen) {
            return Some(self.save(seen));
        }
        if !self.unneeded.is_empty() {
            let rest = self.unneeded.len().saturating_sub(REMOVED_MAX);
            self.under_way = Some(UnderWay::Remove);
            return Some(Order::Remove(self.unneeded.split_off(rest)));
        }
        let has_base = charge.base.is_some() || self.saving.is_some_and(|base| !base.is_outdated);
        if has_base { self.write(seen.durable) } else { None }
    }

    /// The members of this cluster that the archive does not name as owners of the timeline.
    fn unsigned(&self) -> Option<Vec<Owner>> {
        let timeline = self.timeline?;
        let owners = self.births.iter().map(|birth| Owner { timeline, birth: *birth });
        let unsigned: Vec<Owner> = owners.filter(|owner| !self.owners.contains(owner)).collect();
        (!unsigned.is_empty()).then_some(unsigned)
    }

    fn wants_base(&self, charge: &ArchiveState, seen: &Seen) -> bool {
        if self.saving.is_some() || seen.now < self.next_save || seen.applied.index > seen.durable {
            return false;
        }
        charge.base.is_none_or(|base| {
            charge.log_bytes >= base.bytes.max(self.pace.base_bytes)
                || (charge.log_bytes > 0 && seen.now.since(base.made) >= self.pace.base_age)
        })
    }

    fn save(&mut self, seen: &Seen) -> Order {
        if let Some(charge) = self.charge.as_mut().filter(|charge| charge.base.is_none()) {
            // The snapshot contains all entries up to `end`, and the log continues after it.
            (charge.end, charge.piece) = (seen.applied, None);
            self.backlog.forget(seen.applied.index);
        }
        self.saving = Some(Saving { made: seen.now, is_outdated: false });
        let time = self.entry_time.filter(|_| self.backlog.last() == seen.applied);
        let time = time.unwrap_or(seen.time);
        let end = Moment { at: seen.applied, revision: seen.revision, time };
        Order::Save(self.name(Content::Base(end)))
    }

    fn name(&self, content: Content) -> Name {
        Name { timeline: self.timeline.expect("it is known to the member in charge"), content }
    }

    fn saved(&mut self, saving: Saving, bytes: u64) {
        self.count(bytes);
        if let Some(charge) = self.charge.as_mut().filter(|_| !saving.is_outdated) {
            (charge.base, charge.log_bytes) = (Some(Base { made: saving.made, bytes }), 0);
            self.incomplete_since = None;
        }
    }

    fn write(&mut self, durable: Index) -> Option<Order> {
        let charge = self.charge.as_mut()?;
        let bytes_max = self.pace.piece_bytes;
        let mut piece = self.backlog.piece(durable, bytes_max)?;
        if piece.1.at.index <= charge.end.index {
            // The archive has this whole piece. The next entries begin a new object, because they
            // do not fit into the same one or because a pause has brought none.
            charge.piece = None;
            self.backlog.forget(charge.end.index);
            piece = self.backlog.piece(durable, bytes_max)?;
        }
        let ((entries, end), before) = (piece, self.backlog.before());
        let replaced = charge.piece.map(|piece| piece.name);
        let name = self.name(Content::Log { first: before.index.next(), end });
        // An object that begins earlier has entries that the new one lacks, so it stays.
        let is_contained = |old: &Name| matches!(old.content, Content::Log { first, .. } if first == before.index.next());
        let replaces = replaced.filter(is_contained);
        self.under_way = Some(UnderWay::Write(name));
        let segment = Segment { cluster: self.cluster, before, entries };
        Some(Order::Write { name, segment, replaces })
    }

    fn written(&mut self, now: Instant, name: Name, bytes: u64) {
        self.count(bytes);
        let end = name.end().at;
        if let Some(charge) = &mut self.charge {
            charge.end = if end.index > charge.end.index { end } else { charge.end };
            let before = charge.piece.take();
            charge.log_bytes += bytes.saturating_sub(before.map_or(0, |piece| piece.bytes));
            let versions = before.map_or(0, |piece| piece.versions) + 1;
            if bytes < self.pace.piece_bytes && versions < self.pace.piece_versions {
                charge.piece = Some(Piece { name, bytes, versions });
            } else {
                self.backlog.forget(end.index);
            }
        }
        let waits = self.backlog.bytes().saturating_sub(bytes);
        let is_urgent = self.is_stopping || waits >= self.pace.piece_bytes;
        self.next = now + if is_urgent { Duration::ZERO } else { self.pace.pause };
    }

    fn count(&mut self, bytes: u64) {
        self.counts.objects += 1;
        self.counts.bytes += bytes;
    }

    /// Continues the archive after its last entry, if this member still has the entries that
    /// follow. Otherwise the archive needs a snapshot.
    fn continue_archive(&mut self, now: Instant, catalog: &Catalog) {
        self.owners = catalog.owners().clone();
        let Some(timeline) = self.choose(catalog) else {
            self.charge = None;
            self.next = now + if self.leads { self.pace.pause } else { self.pace.patience };
            return;
        };
        self.unfamiliar = None;
        if self.timeline.replace(timeline).is_some_and(|before| before != timeline)
            && let Some(saving) = &mut self.saving
        {
            saving.is_outdated = true;
        }
        let history = catalog.history(timeline).cloned().unwrap_or_default();
        let (end, newest) = (history.end(), history.bases().last());
        self.next_survey = now + self.pace.clean;
        let time = history.time_for_retention(self.retention, self.time);
        let expired = catalog.expired(timeline, self.retention, time);
        self.unneeded = expired.iter().map(|object| object.name).collect();
        let Some((end, newest)) = end.zip(newest).filter(|(end, _)| self.backlog.follows(end))
        else {
            let is_new = self.charge.is_none_or(|charge| charge.base.is_some());
            self.counts.gaps += u64::from(is_new && end.is_some());
            let end = self.backlog.before();
            self.charge = Some(ArchiveState { end, base: None, log_bytes: 0, piece: None });
            self.incomplete_since = self.incomplete_since.or(Some(now));
            return;
        };
        let log = history.pieces_after(newest.name.end().at);
        let age = Duration::from_millis(end.time.since(newest.name.end().time));
        self.charge = Some(ArchiveState {
            end: end.at,
            base: Some(Base { made: now - age, bytes: newest.bytes }),
            log_bytes: log.iter().map(|log| log.bytes).sum(),
            piece: None,
        });
        self.incomplete_since = None;
        self.backlog.forget(end.at.index);
    }

    /// The timeline that this member writes. `None` while that is uncertain (law 4).
    fn choose(&mut self, catalog: &Catalog) -> Option<Timeline> {
        if let Some((timeline, _)) = self.continued(catalog) {
            return Some(timeline);
        }
        let newest = catalog.timelines().next_back();
        let new = newest.map_or(Timeline::FIRST, |(newest, _)| newest.next());
        let mut newest_first = catalog.timelines().rev().map(|(timeline, _)| timeline);
        match newest_first.find(|timeline| self.may_own(catalog, *timeline)) {
            Some(own) => self.is_another(own).then_some(new),
            None => Some(new),
        }
    }

    /// Whether a timeline with entries that this member lacks certainly has another history (law
    /// 4).
    fn is_another(&mut self, timeline: Timeline) -> bool {
        if !self.leads {
            return false;
        }
        let first = SuspectTimeline { timeline, log_last: self.log_last, listings: 0 };
        let known = self.unfamiliar.filter(|known| known.timeline == timeline).unwrap_or(first);
        let listings = known.listings + 1;
        self.unfamiliar = Some(SuspectTimeline { listings, ..known });
        self.backlog.last().index > known.log_last || listings >= LISTINGS_MIN
    }

    /// Records that entries are lost for the archive. Only a new snapshot closes such a gap.
    fn lose(&mut self) {
        if let Some(charge) = &mut self.charge
            && charge.base.take().is_some()
        {
            self.counts.gaps += 1;
            self.incomplete_since =
                self.incomplete_since.or(self.backlog.since(self.backlog.before().index));
        }
        if let Some(saving) = &mut self.saving {
            saving.is_outdated = true;
        }
    }

    fn make_room(&mut self) {
        if let Some(charge) = &mut self.charge {
            charge.piece = None;
            self.backlog.forget(charge.end.index);
        }
        if self.backlog.bytes() > self.pace.waiting_bytes {
            self.lose();
        }
        while self.backlog.bytes() > self.pace.waiting_bytes {
            self.backlog.forget_first();
        }
    }
}

#[cfg(test)]
mod tests;
