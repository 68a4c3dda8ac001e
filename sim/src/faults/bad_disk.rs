//! Carries out the faults of bad disks, within the numbered [`rules`].
//!
//! A fault that destroys data is an *episode*. It ends when a start from a copy of each damaged disk
//! would lack nothing.
//!
//! [`BadDisk::Ruin`] keeps only rule 4 (log damage must be detectable), and spares the witness (the
//! file `wal/end`, which names a durable batch). The cluster need not recover from it, but no
//! client may get a wrong answer.
//!
//! Worked example: a bit is to flip in the log of m1. The fault selects a byte, and flips it 400 ms
//! later, when `wal/end` has been written. m1 crashes, notices the lost entries at its start, and
//! gets them again. The next episode may begin.

pub mod places;

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::api::status::Role;
use holdfast_core::id::{MemberId, Position};
use holdfast_core::support::rng::Rng;

use super::rules::{self, Proof};
use super::schedule::{BadDisk, Damage, Failure, FaultKind, Files};
use super::{FaultHandler, Faults, resolve};
use crate::cluster::slot::{PlannedCrash, Slot};
use crate::config::{RngPurpose, member_id, place_of};
use crate::context::Context;
use crate::context::counts::OPERATIONS_MIN;
use crate::context::event::{Event, Phase};
use crate::hardware::disk::SimDisk;
use crate::laws::Seen;
use places::{Place, has_identity};

/// The time between two steps of a damage fault, and between two checks whether a member has healed.
const STEP: Duration = Duration::from_millis(10);
const HEALING_STEP: Duration = Duration::from_millis(500);

/// The faults of bad disks that have begun.
#[derive(Default)]
pub(super) struct BadDisks {
    episode: Option<Episode>,
    /// For each disk whose writes or flushes fail: the member, the fault's index in the schedule,
    /// and the disk's failure count before the fault.
    failing: Vec<(usize, usize, u64)>,
    is_ruined: bool,
}

struct Episode {
    fault: usize,
    what: BadDisk,
    victims: Vec<Victim>,
    rng: Rng,
    has_mattered: bool,
}

struct Victim {
    member: usize,
    stage: Stage,
}

enum Stage {
    /// A copy of the disk from the beginning of the fault. The damage will bring back some of this
    /// old content.
    Ageing(Arc<SimDisk>),
    /// The damage waits until this process has written enough for a start to detect it (rule 4).
    Proving { places: Vec<Place>, process: u64, proof: Proof },
    /// The disk will fake a flush or garble a write. `failures` is its failure count before that.
    Armed { failures: u64, process: u64 },
    /// The member is damaged, and must recover its log up to this entry.
    Healing(Position),
}

impl Episode {
    fn mattered(&mut self, cx: &mut Context) {
        let is_first = !std::mem::replace(&mut self.has_mattered, true);
        cx.counts.bad_disks.entry(self.what.name()).or_default().1 += u64::from(is_first);
    }
}

impl Faults {
    /// Whether a fault of a bad disk is under way, and will end by itself.
    pub(crate) fn has_passing_bad_disk(&self) -> bool {
        !self.is_ruined() && (self.has_damage() || !self.bad_disks.failing.is_empty())
    }

    /// Whether a fault of the schedule damages the files of one member.
    pub(crate) fn is_damage(&self, place: usize) -> bool {
        matches!(self.schedule[place].kind, FaultKind::BadDisk { what: BadDisk::Damage { .. }, .. })
    }

    /// Whether a member has damage, or will soon have.
    pub(crate) fn has_damage(&self) -> bool {
        self.bad_disks.episode.is_some()
    }

    /// Whether the cluster may have lost the last good copy of some data.
    pub(crate) fn is_ruined(&self) -> bool {
        self.bad_disks.is_ruined
    }
}

impl FaultHandler<'_> {
    pub(super) fn begin_bad_disk(&mut self, place: usize) {
        let fault = self.faults.schedule[place];
        let FaultKind::BadDisk { target, what } = fault.kind else { return };
        let member = resolve(target, self.cluster);
        let is_failing = self.faults.bad_disks.failing.iter().any(|(one, ..)| *one == member);
        match what {
            BadDisk::Failure(_) if is_failing => {}
            BadDisk::Failure(failure) if !rules::destroys_data(what) => {
                if self.is_armed(member) {
                    return;
                }
                let slot = &mut self.cluster[member];
                slot.disk.set_failure(Some(failure));
                slot.failed_writes = 0;
                self.faults.bad_disks.failing.push((member, place, slot.disk.failures()));
                self.cx.counts.bad_disks.entry(what.name()).or_default().0 += 1;
                self.cx.after(fault.lasts, Event::FaultStep { fault: place, on: false });
            }
            _ => self.begin_episode(place, member, what),
        }
    }

    fn is_armed(&self, member: usize) -> bool {
        let mut victims = self.faults.bad_disks.episode.iter().flat_map(|episode| &episode.victims);
        victims.any(|victim| victim.member == member && matches!(victim.stage, Stage::Armed { .. }))
    }

    /// The next step of a disk fault: ends the disk's I/O errors, or advances each damaged member.
    pub(super) fn step_bad_disk(&mut self, place: usize, what: BadDisk) {
        let bad = &mut self.faults.bad_disks;
        if let Some(nth) = bad.failing.iter().position(|(_, fault, _)| *fault == place) {
            let (member, _, before) = bad.failing.remove(nth);
            let disk = &self.cluster[member].disk;
            disk.set_failure(None);
            self.cx.counts.bad_disks.entry(what.name()).or_default().1 +=
                u64::from(disk.failures() > before);
        } else if let Some(mut episode) = bad.episode.take_if(|episode| episode.fault == place) {
            for Victim { member, stage } in std::mem::take(&mut episode.victims) {
                let stage = self.advance(&mut episode, member, stage);
                episode.victims.extend(stage.map(|stage| Victim { member, stage }));
            }
            let heals = episode.victims.iter().all(|one| matches!(one.stage, Stage::Healing(_)));
            if !episode.victims.is_empty() {
                let pause = if heals { HEALING_STEP } else { STEP };
                self.cx.after(pause, Event::FaultStep { fault: place, on: false });
                self.faults.bad_disks.episode = Some(episode);
            }
        }
    }

    /// A member reports damage, or a loss of entries.
    pub(crate) fn noticed_damage(&mut self, member: usize) {
        let is_victim = |episode: &&mut Episode| {
            episode
                .victims
                .iter()
                .any(|one| one.member == member && matches!(one.stage, Stage::Healing(_)))
        };
        if let Some(episode) = self.faults.bad_disks.episode.as_mut().filter(is_victim) {
            episode.mattered(self.cx);
        }
    }

    fn running_members(&self) -> Vec<usize> {
        let members = self.cx.model().members().keys().filter_map(|id| place_of(*id));
        members.filter(|member| self.cluster[*member].process.is_some()).collect()
    }

    /// Whether the other members keep good copies if `victim` loses data (rule 1).
    fn has_spare_copies(&self, victim: usize) -> bool {
        let all = self.cx.model().members();
        let has_lost = self
            .cluster
            .iter()
            .any(|slot| slot.forced || slot.wiped && all.contains_key(&member_id(slot.number)));
        // An etcd leader may exit before the others learn that its removal is committed.
        let is_gone_etcd = |id: &MemberId| {
            !all.contains_key(id)
                && place_of(*id)
                    .and_then(|at| self.cluster.get(at))
                    .is_some_and(|slot| slot.is_etcd)
        };
        let counts_gone_etcd =
            |at: usize| self.cluster[at].admission.membership().members.keys().any(is_gone_etcd);
        let leads = |slot: &Slot| slot.status().is_some_and(|status| status.role == Role::Leader);
        let has_failed_voter = !self.cluster.iter().any(leads)
            && self.running_members().into_iter().all(counts_gone_etcd);
        rules::can_spare_a_voter(self.cx.model())
            && !has_failed_voter
            && !has_lost
            && !self.cluster.other_has_lost_log_file(victim)
            && self.faults.older_copy.is_none()
            && !self.traffic.may_shrink_cluster()
    }

    fn begin_episode(&mut self, place: usize, member: usize, what: BadDisk) {
        let is_harmless = what == BadDisk::Failure(Failure::GarbledWrite);
        let may_begin = match what {
            BadDisk::Ruin => {
                // This fault ends the run, so enough must have been tested before.
                let has_tested = self.cx.history().completed() as u64 >= OPERATIONS_MIN
                    && self.cx.counts.crashes_dirty > 0;
                has_tested
                    && self.faults.older_copy.is_none()
                    && self.cluster.iter().all(|slot| !slot.forced)
            }
            _ => {
                (is_harmless || self.has_spare_copies(member))
                    && self.running_members().contains(&member)
            }
        };
        if self.faults.has_damage() || !may_begin {
            return;
        }
        let mut rng = RngPurpose::BadDisks.rng(self.cx.config.seed).fork(1_000 + place as u64);
        let victims = match what {
            BadDisk::Damage { damage: Damage::Stale, .. } => {
                let earlier = Arc::new(self.cluster[member].disk.copied(rng.fork(0)));
                vec![Victim { member, stage: Stage::Ageing(earlier) }]
            }
            BadDisk::Damage { damage, files, .. } => {
                self.select(member, damage, files, None, &mut rng).into_iter().collect()
            }
            BadDisk::Failure(failure) => self.arm(member, failure).into_iter().collect(),
            BadDisk::EveryMember(damage) => self.select_values(damage, &mut rng),
            BadDisk::Ruin => {
                let victim = |member: usize| {
                    let places = places::anywhere(&self.cluster[member].disk, &mut rng);
                    self.proving(member, places)
                };
                self.running_members().into_iter().filter_map(victim).collect()
            }
        };
        if !victims.is_empty() {
            let waits = matches!(victims[0].stage, Stage::Ageing(_));
            let episode = Episode { fault: place, what, victims, rng, has_mattered: false };
            self.faults.bad_disks.episode = Some(episode);
            let pause = if waits { self.faults.schedule[place].lasts } else { Duration::ZERO };
            self.cx.after(pause, Event::FaultStep { fault: place, on: false });
        }
    }

    /// Selects the places to damage, unless the member would lose too many kinds of files (rule 3).
    fn select(
        &mut self,
        member: usize,
        damage: Damage,
        files: Files,
        earlier: Option<&SimDisk>,
        rng: &mut Rng,
    ) -> Option<Victim> {
        let slot = &mut self.cluster[member];
        let disk = slot.disk.clone();
        let has_whole_log = || starts_whole(slot, self.cx, Position::default(), true);
        rules::may_damage(&disk, files, has_whole_log).then_some(())?;
        let written = slot.shown.written.as_ref();
        let places = places::select((&disk, written), (damage, files), earlier, rng);
        self.proving(member, places)
    }

    /// Selects values to damage on all members, so that each value keeps a good copy somewhere
    /// (rule 2). Selects none in seeds that may remove members.
    fn select_values(&self, damage: Damage, rng: &mut Rng) -> Vec<Victim> {
        let members = self.running_members();
        if self.cx.config.spares > 0 {
            return Vec::new();
        }
        let disks: Vec<_> = members.iter().map(|member| &*self.cluster[*member].disk).collect();
        let places = places::values_with_good_copies(&disks, damage, self.cx.model(), rng);
        members
            .into_iter()
            .zip(places)
            .filter_map(|(member, place)| self.proving(member, place))
            .collect()
    }

    fn proving(&self, member: usize, places: Vec<Place>) -> Option<Victim> {
        let slot = &self.cluster[member];
        let proof = Proof::begin(&slot.process.as_ref()?.driver);
        let process = slot.process_number;
        (!places.is_empty())
            .then_some(Victim { member, stage: Stage::Proving { places, process, proof } })
    }

    fn arm(&mut self, member: usize, failure: Failure) -> Option<Victim> {
        let fakes = failure == Failure::FakedFlush;
        let may_lose = !fakes || self.may_copy(member);
        let slot = &mut self.cluster[member];
        if !may_lose || !has_identity(&slot.disk) || !rules::may_fail(&slot.disk, failure) {
            return None;
        }
        slot.disk.set_failure(Some(failure));
        if !fakes {
            let lasts = Duration::from_millis(200);
            slot.planned_crash = Some(PlannedCrash { power: true, lasts, receiving: false });
        }
        let stage = Stage::Armed { failures: slot.disk.failures(), process: slot.process_number };
        Some(Victim { member, stage })
    }

    /// Returns the next stage of a damaged member, or `None` if the fault is over for that member.
    fn advance(&mut self, episode: &mut Episode, member: usize, stage: Stage) -> Option<Stage> {
        let is_late = self.cx.phase() != Phase::Chaos;
        match (stage, episode.what) {
            (Stage::Healing(last), _) => self.heal(episode, member, last),
            (Stage::Armed { failures, process }, what) => {
                self.fire(episode, member, failures, process, what)
            }
            _ if is_late => None,
            (Stage::Ageing(earlier), BadDisk::Damage { damage, files, .. }) => {
                Some(self.select(member, damage, files, Some(&earlier), &mut episode.rng)?.stage)
            }
            (Stage::Ageing(_), _) => None,
            (Stage::Proving { places, process, proof }, _) => {
                let slot = &self.cluster[member];
                let driver = &slot.process.as_ref().filter(|_| slot.is_running(process))?.driver;
                let proof = proof.advance(driver);
                if proof.holds(driver) || places.iter().all(Place::leaves_a_trace) {
                    return self.inflict(episode, member, &places);
                }
                Some(Stage::Proving { places, process, proof })
            }
        }
    }

    fn heal(&mut self, episode: &mut Episode, member: usize, last: Position) -> Option<Stage> {
        let is_removed = !self.cx.model().members().contains_key(&member_id(member));
        if self.cluster[member].disk.take_failed_read() {
            episode.mattered(self.cx);
        }
        let slot = &mut self.cluster[member];
        let has_healed = !self.faults.is_ruined()
            && self.faults.member_on_older_copy().is_none()
            && slot.process.as_ref().is_some_and(|it| rules::knows_no_damage(&it.driver))
            && starts_whole(slot, self.cx, last, false);
        if has_healed {
            slot.is_damaged = false;
            slot.disk.end_transient_errors();
            self.cx.say(|| format!("m{member} has healed"));
            self.cx.see(&Seen::Healed { member });
        }
        let goes_on = !has_healed && (!is_removed || self.faults.is_ruined());
        goes_on.then_some(Stage::Healing(last))
    }

    fn inflict(&mut self, episode: &mut Episode, member: usize, places: &[Place]) -> Option<Stage> {
        let slot = &self.cluster[member];
        let (last, disk) = (slot.process.as_ref()?.driver.node().durable_last(), slot.disk.clone());
        let stops = match episode.what {
            BadDisk::Damage { stops, .. } => stops,
            _ => episode.rng.chance(50),
        };
        if stops {
            let lasts = self.faults.schedule[episode.fault].lasts;
            self.crash(member, episode.rng.chance(50), lasts);
        }
        let hit = places::inflict(places, &disk);
        hit.iter().for_each(|place| self.cx.say(|| format!("m{member}: {place}")));
        if stops {
            disk.close_files();
        }
        self.faults.bad_disks.is_ruined |= episode.what == BadDisk::Ruin && !hit.is_empty();
        (!hit.is_empty()).then(|| self.damaged(episode, member, last))
    }

    fn damaged(&mut self, episode: &mut Episode, member: usize, last: Position) -> Stage {
        if self.cluster.iter().all(|slot| !slot.is_damaged || slot.over) {
            self.cx.counts.bad_disks.entry(episode.what.name()).or_default().0 += 1;
        }
        self.cluster[member].is_damaged = true;
        self.cluster[member].disk.take_failed_read();
        self.cx.see(&Seen::Damaged { member });
        if episode.what == BadDisk::Ruin {
            self.cx.see(&Seen::Ruined);
        }
        // The member need recover only committed entries, because a leader may replace the others.
        let committed = self.cx.log().last().map_or(Position::default(), |entry| entry.at);
        Stage::Healing(last.min(committed))
    }

    /// Advances an armed failure: cuts the power after a faked flush, or waits for the power cut
    /// that garbles a write.
    fn fire(
        &mut self,
        episode: &mut Episode,
        member: usize,
        failures: u64,
        process: u64,
        what: BadDisk,
    ) -> Option<Stage> {
        let disk = self.cluster[member].disk.clone();
        let is_running = self.cluster[member].is_running(process);
        if is_running && self.cx.phase() == Phase::Chaos {
            if !disk.has_faked_flush() || episode.rng.chance(30) {
                return Some(Stage::Armed { failures, process });
            }
            if self.may_copy(member) {
                self.lose_flush(member, episode.fault);
            }
        }
        disk.set_failure(None);
        if disk.failures() == failures {
            return None;
        }
        if what == BadDisk::Failure(Failure::GarbledWrite) {
            let counts = self.cx.counts.bad_disks.entry(what.name()).or_default();
            *counts = (counts.0 + 1, counts.1 + 1);
            return None;
        }
        Some(self.damaged(episode, member, Position::default()))
    }
}

fn starts_whole(slot: &mut Slot, cx: &Context, last: Position, is_strict: bool) -> bool {
    let disk = slot.disk.clone();
    let start = || (slot.config(&cx.config, &cx.genesis), slot.clock.read(cx.now()));
    places::starts_whole(&disk, start, last, is_strict)
}
