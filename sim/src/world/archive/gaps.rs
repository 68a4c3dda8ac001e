//! Decides from the faults of a run whether its archive may have a gap, and empties the archive in
//! some runs.
//!
//! Laws, as [`crate::laws`] lists them:
//!  - B5: a gap is excused only if every member has lost its log since the snapshot before the gap.
//!    A member loses its log by a snapshot from a peer, by a full disk, by damage in the log, or by
//!    the small limit that some seeds set. It must archive the entries that follow the repair of
//!    its log. A snapshot is *late* if the archive already had one of a higher index. The gap after
//!    a late snapshot counts as part of the gap before it.
//!  - B6: an archive that is emptied gets a new snapshot within [`NOTICED`], and a member counts a
//!    gap. A follower that writes the archive may notice it before the leader.
//!
//! Worked example: the object store is down for 20 seconds, and all members restart meanwhile. None
//! has lost its log, so the archive must have every revision of those seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_archive::inventory::Stretch;
use holdfast_archive::name::Content;
use holdfast_core::api::status::Role;
use holdfast_core::id::{Index, Term};
use holdfast_core::support::rng::Rng;

use super::{PACE, SimArchive};
use crate::cluster::Cluster;
use crate::cluster::slot::Process;
use crate::config::member_id;
use crate::context::Context;
use crate::context::event::Phase;
use crate::hardware::clock::Moment;

/// A small limit, in some seeds, for the log that is kept for the archive. An outage exceeds it.
const SMALL_WAITING_BYTES: u64 = 64 << 10;

/// The longest time until an emptied archive has a snapshot again. It includes the backoff after
/// failed snapshots.
const NOTICED: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Losses {
    /// The most bytes of log that a member keeps for the archive.
    pub waiting_bytes: u64,
    /// For each member that may have lost log entries: an index after which it has lost none.
    kept_after: BTreeMap<usize, Index>,
    /// The members that may have been losing entries in their last turn.
    losing: BTreeSet<usize>,
    /// How often the log of each member had been damaged before its last turn.
    log_damages: BTreeMap<usize, usize>,
    emptying: Emptying,
    /// The gaps that each member had counted in its last turn.
    gaps: BTreeMap<usize, u64>,
}

/// The fault that empties the archive, after all other faults.
#[derive(Clone, Copy, Default)]
enum Emptying {
    #[default]
    None,
    /// The archive will be emptied once it is complete, but not after this moment.
    Planned(Moment),
    /// The archive was emptied under the leader of this term. Some member may have counted a gap since.
    Done { when: Moment, term: Term, is_counted: bool },
}

impl Losses {
    pub(super) fn new(mut rng: Rng) -> Losses {
        let waiting_bytes = if rng.chance(20) { SMALL_WAITING_BYTES } else { PACE.waiting_bytes };
        let emptying =
            if rng.chance(12) { Emptying::Planned(Moment::NEVER) } else { Emptying::None };
        Losses { waiting_bytes, emptying, ..Losses::default() }
    }
}

impl SimArchive {
    /// Notes after a turn whether the member may have lost entries.
    pub(super) fn observe_losses(
        &mut self,
        member: usize,
        process: &Process,
        cluster: &Cluster,
        cx: &Context,
    ) {
        let (driver, losses) = (&process.driver, &mut self.losses);
        let is_small = cluster[member].disk.capacity() < cx.config.storage.capacity
            || losses.waiting_bytes < PACE.waiting_bytes;
        let disk = &cluster[member].disk;
        // A start replaces a damaged log before the first turn, so only this count shows the damage.
        let damages = disk.log_damages();
        let was_damaged = losses.log_damages.insert(member, damages).unwrap_or(0) != damages;
        let is_losing = is_small
            || was_damaged
            || disk.has_damaged_log()
            || disk.has_lost_log_file()
            || driver.wal().is_full()
            || driver.node().is_installing()
            // A snapshot for a damaged state skips entries, although the log is kept.
            || cluster[member].is_damaged && driver.engine().is_receiving();
        if losses.losing.remove(&member) || is_losing {
            let last = driver.node().durable_last().index.max(driver.output.status.applied.index);
            let kept_after = losses.kept_after.entry(member).or_default();
            *kept_after = last.max(*kept_after);
        }
        losses.losing.extend(is_losing.then_some(member));
    }

    /// Whether these stretches have gaps between them, and the run's faults excuse every gap.
    pub(super) fn may_have_gap(
        &self,
        stretches: &[Stretch],
        cluster: &Cluster,
        cx: &Context,
    ) -> bool {
        let members = cluster.iter().filter(|slot| slot.process.is_some() && !slot.over);
        let members =
            members.filter(|slot| cx.model().members().contains_key(&member_id(slot.number)));
        let kept_after = members.map(|slot| self.losses.kept_after.get(&slot.number).copied());
        let kept_after = kept_after.map(Option::unwrap_or_default).min();
        let late = &self.store.borrow().late_bases;
        // The times differ if the snapshot's writer had a wrong clock.
        let is_late = |stretch: &Stretch| {
            let first = (self.timeline, stretch.first.at);
            late.iter().any(|name| (name.timeline, name.end().at) == first)
        };
        // A snapshot that was stored late splits a gap in two. The second part needs no excuse of
        // its own.
        let divides = |stretch: &Stretch| is_late(stretch) && stretch.first != stretches[0].first;
        let is_excused = |pair: &[Stretch]| {
            divides(&pair[0]) || kept_after.is_none_or(|kept| kept >= pair[0].first.at.index)
        };
        stretches.len() > 1 && stretches.windows(2).all(is_excused)
    }

    /// Empties the archive in a turn of the leader if that is planned, and checks B6 later.
    pub(super) fn empty_archive(&mut self, member: usize, process: &Process, cx: &mut Context) {
        let (status, Some(archive)) = (process.driver.output.status, &process.archive) else {
            return;
        };
        let before = self.losses.gaps.insert(member, archive.counts().gaps);
        if let Emptying::Done { is_counted, .. } = &mut self.losses.emptying {
            *is_counted |= archive.counts().gaps > before.unwrap_or(0);
        }
        if let (Emptying::Planned(latest), Phase::Settle) = (&mut self.losses.emptying, cx.phase())
        {
            *latest = cx.now().after(Duration::from_secs(2)).min(*latest);
        }
        // A restored cluster's archive is not emptied, because its copies must keep their timeline
        // numbers.
        if cx.phase() != Phase::Settle || status.role != Role::Leader || self.is_restored() {
            return;
        }
        let has_snapshot = |archive: &SimArchive| {
            let store = archive.store.borrow();
            store.objects.values().any(|(one, _)| matches!(one.name.content, Content::Base(_)))
        };
        match self.losses.emptying {
            Emptying::Planned(_) if !archive.is_complete() || !has_snapshot(self) => return,
            // Emptying the archive any later would leave too little time for the final checks.
            Emptying::Planned(latest) if cx.now() > latest => {}
            Emptying::Planned(_) => {
                cx.say(|| "the archive is emptied".to_owned());
                let mut store = self.store.borrow_mut();
                (store.objects, store.owners, store.begun) = Default::default();
                let (when, term) = (cx.now(), status.term);
                self.losses.emptying = Emptying::Done { when, term, is_counted: false };
                return;
            }
            Emptying::Done { when, .. } if cx.now() < when.after(NOTICED) => return,
            Emptying::Done { .. } if !has_snapshot(self) => {
                cx.broke("B6", format!("the archive has been empty for {NOTICED:?}"));
            }
            Emptying::Done { term, is_counted, .. } => {
                if term == status.term && !is_counted {
                    cx.broke("B6", "the archive was emptied, and no member has counted a gap");
                }
            }
            Emptying::None => {}
        }
        self.losses.emptying = Emptying::None;
    }
}
