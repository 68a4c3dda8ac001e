//! The leader's lease clock. It decides when each lease expires, by this member's monotonic clock.
//!
//! The state machine has the leases and their TTLs. The lessor has only deadlines, and only on a leader
//! that has applied an entry of its own term. Leaves out who proposes a revocation, and who waits for it.
//!
//! Every five minutes the leader writes the remaining time of longer leases into the log, as a note
//! for the next leader.
//!
//! Laws:
//!  1. A lease is reported as expired only after its TTL has passed since its grant or its last
//!     renewal on this member. After a promotion the time that the old leader has noted counts
//!     instead of the TTL, if there is a note.
//!  2. A lessor that is not primary has no leases. It renews none, and reports none as expired.
//!  3. After a lease's deadline, a renewal comes too late. Only the outcome of the revocation counts.
//!  4. An operation can only move a deadline to a later time.
//!  5. An expired lease is reported once, together with the entry that granted it, since its id may
//!     belong to a newer lease when the expiry is applied. A leader loses queued and appended
//!     proposals only together with its leadership, so there is no need to report it again. If
//!     applying the expiry is refused, as during a CORRUPT alarm, the lease lives on for
//!     [`REVOKE_RETRY`].
//!  6. No renewal is confirmed as long as the log contains a note of the lease's remaining time, or
//!     such a note is proposed. First the note is deleted through the log. So a note that a later
//!     leader finds never shortens a renewal that was confirmed after it.
//!  7. The remaining time that clients are told counts only confirmed renewals. One that still waits
//!     keeps the lease alive on this leader, but the next leader would not know of it.
//!
//! Worked example: a member is promoted at 100 s with an extension of 1 s. Lease `l7` of 10 s
//! expires at 111 s. Renewed at 105 s it ends at 115 s. At 115 s `expired` returns it. From then on
//! a renewal answers `Expiring`, until the revocation is applied or this member no longer leads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::api::request::LeaseNote;
use crate::id::{Index, LeaseId};
use crate::machine::LeaseRow;
use crate::time::Instant;

/// The deadlines of all leases while this member is the primary lessor.
#[derive(Clone, Debug, Default)]
pub struct Lessor {
    primary: bool,
    leases: BTreeMap<LeaseId, Lease>,
    /// Leases that were not reported as expired yet.
    due: BTreeSet<Place>,
    /// Leases that were reported as expired, and are not revoked yet. They all sort before those in
    /// `due`.
    reported: BTreeSet<Place>,
    /// How often the remaining time of a lease is written to the log; `None` for never.
    interval: Option<Duration>,
    /// When each lease's remaining time is next logged. Leases that end earlier are left out.
    notes: BTreeSet<(Instant, LeaseId)>,
}

/// The order of leases: by deadline, then by the entry that granted them. Leases of one entry were
/// requested at the same time, and are ordered by id.
type Place = (Instant, Index, LeaseId);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeLeft {
    /// Seconds left, rounded down and never negative.
    pub seconds: i64,
    /// The TTL that was granted, in seconds.
    pub ttl: i64,
}

#[derive(Clone, Copy, Debug)]
pub struct ExpiredLease {
    pub id: LeaseId,
    /// The entry that granted it.
    pub granted: Index,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease has its TTL again.
    Renewed {
        /// Seconds.
        ttl: i64,
    },
    Missing,
    /// Its time is over, and its revocation is in progress. The keepalive waits for the outcome.
    Expiring,
    /// The lease has its TTL again, but the log contains a note of the time that it had left. The
    /// keepalive waits until that note is deleted, which the caller must propose.
    Noted {
        /// The deletion to propose; `None` if an earlier renewal has already returned it.
        take_back: Option<LeaseNote>,
    },
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    ttl: i64,
    deadline: Instant,
    /// The deadline without the renewals that are not confirmed yet (law 7).
    promised: Instant,
    granted: Index,
    is_reported: bool,
    /// When the lease's remaining time is next written to the log; `NEVER` if it is not in `notes`.
    note_at: Instant,
    noted: Noted,
}

/// Whether the log contains a note of the time that a lease had left (law 6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Noted {
    No,
    /// The log contains a note, or will contain one.
    Yes,
    /// A note is logged or proposed, and so is its deletion.
    TakenBack,
}

impl Lessor {
    pub fn new() -> Lessor {
        Lessor::default()
    }

    /// A lessor that logs the remaining time of leases once in each interval.
    pub(crate) fn noting(interval: Option<Duration>) -> Lessor {
        Lessor { interval, ..Lessor::default() }
    }

    /// Makes the lessor primary: this member leads, and has applied an entry of its own term. Each
    /// lease gets the remaining time that the old leader has logged, or else its full TTL. `extend`
    /// is added, because the old leader may have confirmed renewals that nobody knows of (law 6).
    pub fn promote(
        &mut self,
        now: Instant,
        extend: Duration,
        leases: impl IntoIterator<Item = LeaseRow>,
    ) {
        self.forget();
        self.primary = true;
        for row in leases {
            let LeaseRow { id, ttl, granted, left } = row;
            let deadline = now + seconds(left.unwrap_or(ttl)).saturating_add(extend);
            let noted = if left.is_some() { Noted::Yes } else { Noted::No };
            self.insert(now, id, Lease { noted, ..Lease::new(ttl, granted, deadline) });
        }
    }

    pub fn demote(&mut self) {
        self.primary = false;
        self.forget();
    }

    pub fn is_primary(&self) -> bool {
        self.primary
    }

    /// Whether [`Lessor::renew`] would answer now, without waiting for a command.
    pub(crate) fn can_answer(&self, now: Instant, id: LeaseId) -> bool {
        let is_plain = |lease: &Lease| lease.deadline > now && lease.noted == Noted::No;
        self.is_primary() && self.leases.get(&id).is_none_or(is_plain)
    }

    pub fn granted(&mut self, now: Instant, id: LeaseId, ttl: i64, granted: Index) {
        if self.primary {
            self.revoked(id);
            self.insert(now, id, Lease::new(ttl, granted, now + seconds(ttl)));
        }
    }

    pub fn revoked(&mut self, id: LeaseId) {
        self.remove(id);
    }

    /// A note of a lease's time left was applied, or the deletion of such a note.
    pub fn noted(&mut self, id: LeaseId, left: Option<i64>) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.noted = match (left, lease.noted) {
                // The deletion of this note is already proposed, and will be applied later.
                (Some(_), Noted::TakenBack) => Noted::TakenBack,
                (Some(_), _) => Noted::Yes,
                (None, _) => Noted::No,
            };
        }
    }

    /// Returns the notes to propose for at most `max` leases whose remaining time is due to be logged.
    pub(crate) fn take_due_notes(&mut self, now: Instant, max: usize) -> Vec<LeaseNote> {
        let found: Vec<(Instant, LeaseId)> =
            self.notes.iter().take_while(|(at, _)| *at <= now).take(max).copied().collect();
        let mut notes = Vec::new();
        for (_, id) in found {
            let mut lease = self.remove(id).expect("a note is wanted of a lease that exists");
            if lease.noted != Noted::TakenBack {
                lease.noted = Noted::Yes;
                let left = lease.deadline.since(now).as_millis().div_ceil(1000);
                let left = i64::try_from(left).unwrap_or(i64::MAX);
                notes.push(LeaseNote { id, granted: lease.granted, left });
            }
            self.insert(now, id, lease);
        }
        notes
    }

    /// The revocation of a lease was refused, as during an alarm. The lease lives on, and is
    /// reported again after [`REVOKE_RETRY`].
    pub(crate) fn revocation_refused(&mut self, now: Instant, id: LeaseId) {
        if self.leases.get(&id).is_some_and(|lease| lease.deadline <= now) {
            let mut lease = self.remove(id).expect("it is there");
            (lease.deadline, lease.is_reported) = (now + REVOKE_RETRY, false);
            lease.promised = lease.deadline;
            self.insert(now, id, lease);
        }
    }

    /// Gives a lease its TTL again, unless its time is over (law 3).
    pub fn renew(&mut self, now: Instant, id: LeaseId) -> Renewal {
        let Some(lease) = self.leases.get(&id) else { return Renewal::Missing };
        if lease.deadline <= now {
            return Renewal::Expiring;
        }
        let mut lease = self.remove(id).expect("it is there");
        lease.deadline = lease.deadline.max(now + seconds(lease.ttl));
        let note = LeaseNote { id, granted: lease.granted, left: 0 };
        let renewal = match lease.noted {
            Noted::No => Renewal::Renewed { ttl: lease.ttl },
            Noted::Yes => Renewal::Noted { take_back: Some(note) },
            Noted::TakenBack => Renewal::Noted { take_back: None },
        };
        match renewal {
            Renewal::Noted { .. } => lease.noted = Noted::TakenBack,
            _ => lease.promised = lease.promised.max(now + seconds(lease.ttl)),
        }
        self.insert(now, id, lease);
        renewal
    }

    /// Extends a lease because a renewal has arrived, which will be answered later.
    pub fn hold(&mut self, now: Instant, id: LeaseId) {
        if self.leases.get(&id).is_some_and(|lease| lease.deadline > now) {
            let mut lease = self.remove(id).expect("it is there");
            lease.deadline = lease.deadline.max(now + seconds(lease.ttl));
            self.insert(now, id, lease);
        }
    }

    /// The remaining time of a lease, counting only confirmed renewals (law 7).
    pub fn remaining(&self, now: Instant, id: LeaseId) -> Option<TimeLeft> {
        let lease = self.leases.get(&id)?;
        let left = lease.promised.since(now);
        let seconds = i64::try_from(left.as_secs()).unwrap_or(i64::MAX);
        Some(TimeLeft { seconds, ttl: lease.ttl })
    }

    /// At most `max` leases whose time is over and that were not reported yet, the longest overdue
    /// first.
    pub fn expired(&mut self, now: Instant, max: usize) -> Vec<ExpiredLease> {
        let found: Vec<Place> =
            self.due.iter().take_while(|(at, ..)| *at <= now).take(max).copied().collect();
        let report = found.into_iter().map(|place| {
            let (_, granted, id) = place;
            self.due.remove(&place);
            self.reported.insert(place);
            self.leases.get_mut(&id).expect("what is due exists").is_reported = true;
            ExpiredLease { id, granted }
        });
        report.collect()
    }

    /// The number of leases that were reported as expired, and are not revoked yet.
    pub fn reported(&self) -> usize {
        self.reported.len()
    }

    /// All leases, the one with the least time left first. Leases that end together are in the
    /// order of their grants.
    pub(crate) fn by_time_left(&self) -> impl Iterator<Item = LeaseId> {
        self.reported.iter().chain(&self.due).map(|(.., id)| *id)
    }

    /// When [`Lessor::expired`] next has something to return.
    pub fn deadline(&self) -> Instant {
        self.due.first().map_or(Instant::NEVER, |(at, ..)| *at)
    }

    fn insert(&mut self, now: Instant, id: LeaseId, mut lease: Lease) {
        let places = if lease.is_reported { &mut self.reported } else { &mut self.due };
        places.insert((lease.deadline, lease.granted, id));
        let later = self.interval.map(|interval| now + interval);
        let noted = later.filter(|at| *at < lease.deadline && lease.granted != Index(0));
        lease.note_at = noted.unwrap_or(Instant::NEVER);
        if noted.is_some() {
            self.notes.insert((lease.note_at, id));
        }
        self.leases.insert(id, lease);
    }

    fn remove(&mut self, id: LeaseId) -> Option<Lease> {
        let lease = self.leases.remove(&id)?;
        let places = if lease.is_reported { &mut self.reported } else { &mut self.due };
        places.remove(&(lease.deadline, lease.granted, id));
        self.notes.remove(&(lease.note_at, id));
        Some(lease)
    }

    fn forget(&mut self) {
        self.leases.clear();
        self.due.clear();
        self.notes.clear();
        self.reported.clear();
    }
}

impl Lease {
    fn new(ttl: i64, granted: Index, deadline: Instant) -> Lease {
        let (is_reported, note_at, noted) = (false, Instant::NEVER, Noted::No);
        Lease { ttl, deadline, promised: deadline, granted, is_reported, note_at, noted }
    }
}

/// The time between a refused revocation and the next one (etcd's value).
pub const REVOKE_RETRY: Duration = Duration::from_secs(3);

/// A TTL as a duration. A negative one, which no grant allows, is zero.
fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Instant {
        Instant(ms * 1_000_000)
    }

    fn expired(lessor: &mut Lessor, now: Instant, max: usize) -> Vec<LeaseId> {
        lessor.expired(now, max).into_iter().map(|lease| lease.id).collect()
    }

    fn promoted(leases: &[(i64, i64)]) -> Lessor {
        let mut lessor = Lessor::new();
        let leases = leases.iter().map(|&(id, ttl)| row(id, ttl, None));
        lessor.promote(at(100_000), Duration::from_secs(1), leases);
        lessor
    }

    fn row(id: i64, ttl: i64, left: Option<i64>) -> LeaseRow {
        LeaseRow { id: LeaseId(id), ttl, granted: Index(5), left }
    }

    #[test]
    fn a_new_leader_uses_the_noted_time_and_deletes_the_note_before_a_renewal() {
        let mut lessor = Lessor::noting(Some(Duration::from_secs(20)));
        lessor.promote(at(0), Duration::from_secs(1), [row(7, 100, Some(30)), row(8, 9, None)]);
        let note = |left| LeaseNote { id: LeaseId(7), granted: Index(5), left };
        assert_eq!(
            lessor.remaining(at(1_000), LeaseId(7)),
            Some(TimeLeft { seconds: 30, ttl: 100 })
        );
        assert_eq!(lessor.take_due_notes(at(19_999), 9), []);
        assert_eq!(lessor.take_due_notes(at(20_500), 9), [note(11)], "rounded up");
        assert_eq!(lessor.take_due_notes(at(20_500), 9), []);
        let noted = |take_back| Renewal::Noted { take_back };
        assert_eq!(lessor.renew(at(21_000), LeaseId(7)), noted(Some(note(0))));
        assert_eq!(
            lessor.remaining(at(21_000), LeaseId(7)),
            Some(TimeLeft { seconds: 10, ttl: 100 }),
            "the renewal is not confirmed"
        );
        assert_eq!(lessor.renew(at(22_000), LeaseId(7)), noted(None));
        lessor.noted(LeaseId(7), Some(11));
        assert_eq!(lessor.renew(at(23_000), LeaseId(7)), noted(None), "the end is on its way");
        assert_eq!(lessor.take_due_notes(at(43_000), 9), [], "nor is anything noted before it");
        lessor.noted(LeaseId(7), None);
        assert_eq!(lessor.renew(at(44_000), LeaseId(7)), Renewal::Renewed { ttl: 100 });
        assert_eq!(lessor.take_due_notes(at(64_000), 9), [note(80)]);
        lessor.granted(at(65_000), LeaseId(7), 50, Index(9));
        assert_eq!(lessor.renew(at(66_000), LeaseId(7)), Renewal::Renewed { ttl: 50 });
    }

    #[test]
    fn an_expired_lease_counts_as_reported_until_its_revocation_is_applied_or_refused() {
        let mut lessor = promoted(&[(1, 1), (2, 1), (3, 1)]);
        assert_eq!(expired(&mut lessor, at(102_000), 2).len(), 2);
        assert_eq!(lessor.reported(), 2);
        lessor.revoked(LeaseId(1));
        lessor.revoked(LeaseId(1));
        lessor.revoked(LeaseId(3));
        assert_eq!(lessor.reported(), 1);
        lessor.revocation_refused(at(102_000), LeaseId(2));
        assert_eq!(lessor.reported(), 0);
        assert_eq!(expired(&mut lessor, at(105_000), 9), [LeaseId(2)]);
        lessor.granted(at(106_000), LeaseId(2), 5, Index(9));
        assert_eq!((lessor.reported(), lessor.deadline()), (0, at(111_000)));
    }

    #[test]
    fn leases_are_listed_by_the_time_they_have_left_then_by_their_grants() {
        let list = |lessor: &Lessor| lessor.by_time_left().map(|id| id.0).collect::<Vec<_>>();
        let mut lessor = Lessor::new();
        // Ids are drawn at random: they tell nothing about the order of the grants.
        let grants = [(9, 60, 1), (4, 60, 2), (7, 30, 3), (1, 60, 3)];
        let row = |(id, ttl, granted)| LeaseRow { granted: Index(granted), ..row(id, ttl, None) };
        lessor.promote(at(0), Duration::from_secs(1), grants.map(row));
        assert_eq!(list(&lessor), [7, 9, 4, 1]);
        lessor.granted(at(1_000), LeaseId(3), 60, Index(8));
        lessor.granted(at(1_000), LeaseId(2), 60, Index(9));
        assert_eq!(list(&lessor), [7, 9, 4, 1, 3, 2]);
        lessor.renew(at(5_000), LeaseId(9));
        assert_eq!(list(&lessor), [7, 4, 1, 3, 2, 9]);
        assert_eq!(expired(&mut lessor, at(61_000), 2), [LeaseId(7), LeaseId(4)]);
        assert_eq!(list(&lessor), [7, 4, 1, 3, 2, 9], "they are there until they are revoked");
        lessor.revoked(LeaseId(7));
        assert_eq!(list(&lessor), [4, 1, 3, 2, 9]);
        lessor.demote();
        assert_eq!(list(&lessor), []);
    }

    #[test]
    fn a_pending_renewal_keeps_its_lease_from_expiring() {
        let mut lessor = promoted(&[(7, 10)]);
        lessor.hold(at(110_000), LeaseId(7));
        assert_eq!(lessor.remaining(at(110_000), LeaseId(7)).map(|left| left.seconds), Some(1));
        assert_eq!(expired(&mut lessor, at(119_999), 9), []);
        lessor.hold(at(120_000), LeaseId(7));
        assert_eq!(expired(&mut lessor, at(120_000), 9), [LeaseId(7)], "too late");
    }

    #[test]
    fn a_lease_is_renewed_and_expires_as_in_the_worked_example() {
        let mut lessor = promoted(&[(7, 10)]);
        assert_eq!(lessor.deadline(), at(111_000));
        assert_eq!(lessor.renew(at(105_000), LeaseId(7)), Renewal::Renewed { ttl: 10 });
        assert_eq!(expired(&mut lessor, at(114_999), 9), []);
        assert_eq!(
            lessor.remaining(at(114_001), LeaseId(7)),
            Some(TimeLeft { seconds: 0, ttl: 10 })
        );
        assert_eq!(lessor.renew(at(115_000), LeaseId(7)), Renewal::Expiring);
        assert_eq!(expired(&mut lessor, at(115_000), 9), [LeaseId(7)]);
        assert_eq!(lessor.renew(at(115_001), LeaseId(7)), Renewal::Expiring);
        assert_eq!(lessor.deadline(), Instant::NEVER);
        assert_eq!(expired(&mut lessor, at(900_000), 9), []);
        lessor.revoked(LeaseId(7));
        assert_eq!(lessor.renew(at(119_000), LeaseId(7)), Renewal::Missing);
        assert_eq!(lessor.deadline(), Instant::NEVER);
    }

    #[test]
    fn a_demoted_lessor_has_no_leases() {
        let mut lessor = promoted(&[(7, 10)]);
        lessor.demote();
        assert!(!lessor.is_primary());
        assert_eq!(expired(&mut lessor, at(900_000), 9), []);
        assert_eq!(lessor.renew(at(100_001), LeaseId(7)), Renewal::Missing);
        assert_eq!(lessor.remaining(at(100_001), LeaseId(7)), None);
        lessor.granted(at(100_002), LeaseId(8), 5, Index(1));
        assert_eq!(lessor.deadline(), Instant::NEVER);
    }

    #[test]
    fn a_refused_revocation_is_retried() {
        let mut lessor = promoted(&[(7, 10)]);
        assert_eq!(expired(&mut lessor, at(111_000), 9), [LeaseId(7)]);
        lessor.revocation_refused(at(111_100), LeaseId(7));
        lessor.revocation_refused(at(111_200), LeaseId(7));
        assert_eq!(expired(&mut lessor, at(114_099), 9), []);
        assert_eq!(expired(&mut lessor, at(114_100), 9), [LeaseId(7)]);
        lessor.revocation_refused(at(114_200), LeaseId(8));
        assert_eq!(lessor.deadline(), Instant::NEVER);
    }

    #[test]
    fn a_huge_ttl_does_not_overflow() {
        let mut lessor = promoted(&[(1, 9_000_000_000), (2, i64::MAX)]);
        assert_eq!(expired(&mut lessor, Instant(u64::MAX - 1), 9).len(), 1);
        let TimeLeft { seconds: left, ttl: granted } =
            lessor.remaining(at(100_000), LeaseId(1)).expect("it exists");
        assert_eq!((left, granted), (9_000_000_001, 9_000_000_000));
        assert!(lessor.remaining(at(0), LeaseId(2)).expect("it exists").seconds > 9_000_000_000);
    }

    #[test]
    fn a_renewal_never_moves_the_deadline_of_a_promotion_earlier() {
        let mut lessor = promoted(&[(7, 10)]);
        assert_eq!(lessor.renew(at(100_500), LeaseId(7)), Renewal::Renewed { ttl: 10 });
        assert_eq!(lessor.deadline(), at(111_000));
    }
}
