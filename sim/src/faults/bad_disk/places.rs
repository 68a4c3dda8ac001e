//! Selects the places that a bad disk damages, and finds out whether a damaged disk has healed.
//!
//! Worked example: the kinds of files in the state are values, pages and a manifest. One kind is
//! drawn, then one of its files, and then one of the bytes in it that are not zero.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use holdfast_core::id::{Position, RevSub};
use holdfast_core::store::View;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_member::driver::recovery::{BootConfig, boot};
use holdfast_storage::disk::{BLOCK, FileName};
use holdfast_storage::engine::{Engine, EngineOptions};
use holdfast_storage::snapshot::Snapshot;
use holdfast_storage::wal::RecoveryNote;

use crate::faults::schedule::{Damage, Files};
use crate::hardware::disk::SimDisk;
use crate::laws::state_comparison::digest;
use crate::model::Model;

/// The name suffixes of the state's files.
const STATE: [&str; 6] = [".values", ".values", ".values", ".pages", ".changes", ".manifest"];

/// A position in a file, and the damage to inflict there.
pub struct Place {
    pub file: FileName,
    at: usize,
    damage: Damage,
    /// The content of the block at that position, when the place was selected.
    block: Vec<u8>,
    /// An earlier content of the file.
    earlier: Vec<u8>,
}

pub(crate) fn witness() -> FileName {
    FileName::new("wal", "end")
}

fn superblock() -> FileName {
    FileName::new("data", "superblock")
}

/// Whether the two files that identify the disk's owner, `wal/end` and the superblock, are undamaged.
pub fn has_identity(disk: &SimDisk) -> bool {
    disk.is_whole(&witness()) && disk.is_whole(&superblock())
}

fn block_of(content: &[u8], at: usize) -> &[u8] {
    content.chunks(BLOCK).nth(at / BLOCK).unwrap_or_default()
}

impl Place {
    /// Draws a byte in use, in a file whose name ends with `end`. With an `earlier` copy of the
    /// disk, draws a byte that has changed since that copy.
    pub(crate) fn draw(
        disk: &SimDisk,
        earlier: Option<&SimDisk>,
        end: &str,
        damage: Damage,
        rng: &mut Rng,
    ) -> Option<Place> {
        let mut files = disk.files();
        files.retain(|(file, len)| file.name().ends_with(end) && *len > 0);
        let (file, _) = files.get(rng.below(files.len().max(1) as u64) as usize)?.clone();
        let (content, earlier) = (disk.content(&file), earlier.map(|disk| disk.content(&file)));
        let earlier = earlier.unwrap_or_default();
        let is_new = |at: &usize| content[*at] != 0 && earlier.get(*at) != Some(&content[*at]);
        let used: Vec<usize> = (0..content.len()).filter(is_new).collect();
        let at = *used.get(rng.below(used.len().max(1) as u64) as usize)?;
        Some(Place { file, at, damage, block: block_of(&content, at).to_vec(), earlier })
    }

    /// Whether a start notices the damage even if it hits the newest write.
    pub fn leaves_a_trace(&self) -> bool {
        !self.file.name().ends_with(".seg")
            || matches!(self.damage, Damage::Deleted | Damage::GarbageFile | Damage::Cut)
    }

    /// Whether the file still has the selected block.
    fn is_unchanged(&self, disk: &SimDisk) -> bool {
        block_of(&disk.content(&self.file), self.at) == self.block
    }

    pub(crate) fn inflict(&self, disk: &SimDisk) {
        match self.damage {
            Damage::Stale => disk.bring_back(&self.file, self.at, &self.earlier),
            damage => disk.damage(&self.file, self.at, damage),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in {} at {}", self.damage, self.file, self.at)
    }
}

/// Damages at most one place in each file: the first whose block has not changed since it was
/// selected. Returns the damaged places.
pub fn inflict<'a>(places: &'a [Place], disk: &SimDisk) -> Vec<&'a Place> {
    let (mut files, mut hit) = (BTreeSet::new(), Vec::new());
    for place in places.iter().filter(|place| place.is_unchanged(disk)) {
        if files.insert(&place.file) {
            place.inflict(disk);
            hit.push(place);
        }
    }
    hit
}

/// Selects one or more places in files of one kind. `written` is the segment written last.
pub fn select(
    (disk, written): (&SimDisk, Option<&FileName>),
    (damage, files): (Damage, Files),
    earlier: Option<&SimDisk>,
    rng: &mut Rng,
) -> Vec<Place> {
    let mut of_state = || STATE[rng.below(STATE.len() as u64) as usize];
    let ends = match files {
        Files::State => vec![of_state(), of_state()],
        Files::Log => vec![".seg", ".seg"],
        Files::EndOfLog => written.into_iter().map(FileName::name).collect(),
        Files::LogAndState => vec![".seg", of_state()],
        Files::Superblock => vec!["superblock"],
        Files::Witness => vec!["end"],
    };
    let count = if files == Files::LogAndState || rng.chance(25) { 2 } else { 1 };
    let draw = |end| Place::draw(disk, earlier, end, damage, rng);
    ends.into_iter().take(count).filter_map(draw).collect()
}

/// Some places in any files except the witness (`wal/end`).
pub(super) fn anywhere(disk: &SimDisk, rng: &mut Rng) -> Vec<Place> {
    let ends = [&STATE[..], &[".seg", ".seg", ".seg", "superblock"]].concat();
    let count = rng.between(1, 4);
    let draw = |_| {
        let end = ends[rng.below(ends.len() as u64) as usize];
        let damage = Damage::ALL[rng.below(Damage::ALL.len() as u64) as usize];
        Place::draw(disk, None, end, damage, rng)
    };
    (0..count).filter_map(draw).collect()
}

/// Selects a place in each member's value files, so that each lost record stays readable on another
/// member. Returns no places if several attempts fail.
pub fn values_with_good_copies(
    disks: &[&SimDisk],
    damage: Damage,
    model: &Model,
    rng: &mut Rng,
) -> Vec<Vec<Place>> {
    let before: Vec<_> = disks.iter().map(|disk| readable(disk, None, model)).collect();
    let mut attempt = |_| {
        let draw = |disk: &&SimDisk| Place::draw(disk, None, ".values", damage, rng);
        let places: Vec<Place> = disks.iter().map(draw).collect::<Option<_>>()?;
        // Only files of the durable checkpoint may be damaged. `readable` sees no other files, so
        // it would miss the records that are destroyed there.
        let is_saved = |(disk, place): (&&SimDisk, &Place)| {
            let view = checkpoint(Arc::new(disk.copied(Rng::new(0))));
            view.is_some_and(|view| view.value_files().any(|file| *file == place.file))
        };
        disks.iter().zip(&places).all(is_saved).then_some(())?;
        let left = disks.iter().zip(&places).map(|(disk, one)| readable(disk, Some(one), model));
        let left: BTreeSet<RevSub> =
            left.collect::<Option<Vec<_>>>()?.into_iter().flatten().collect();
        let has_all = before.iter().all(|had| had.as_ref().is_some_and(|had| had.is_subset(&left)));
        has_all.then(|| places.into_iter().map(|place| vec![place]).collect())
    };
    (0..3).find_map(&mut attempt).unwrap_or_default()
}

/// Opens the durable checkpoint on this disk.
fn checkpoint(disk: Arc<SimDisk>) -> Option<Snapshot> {
    let whose = Engine::identity(&*disk).ok()?;
    Some(Engine::open(disk, whose, EngineOptions::default()).ok()?.snapshot())
}

/// The records that stay readable in the disk's checkpoint if `place` is damaged. Works on a copy.
fn readable(disk: &SimDisk, place: Option<&Place>, model: &Model) -> Option<BTreeSet<RevSub>> {
    let copy = Arc::new(disk.copied(Rng::new(0)));
    place.into_iter().for_each(|place| place.inflict(&copy));
    let view = checkpoint(copy)?;
    let changes = model.changes().iter().map(|change| change.at);
    let saved = changes.take_while(|at| at.main <= view.mark().revision);
    Some(saved.filter(|at| view.record(*at).is_ok()).collect())
}

/// Whether a member that starts from a copy of this disk has all its data, and a log up to `last`.
/// With `is_strict`, even entries that are no longer needed must be undamaged. `start` returns the
/// member's settings and the time on its clock.
pub fn starts_whole(
    disk: &SimDisk,
    start: impl FnOnce() -> (BootConfig, Instant),
    last: Position,
    is_strict: bool,
) -> bool {
    if is_strict && disk.has_lost_log_file() {
        return false;
    }
    let copy = Arc::new(disk.copied(Rng::new(0)));
    copy.set_capacity(u64::MAX / 2);
    let (config, now) = start();
    boot(copy.clone(), &config, now).is_ok_and(|booted| {
        let is_damage = |note: &RecoveryNote| matches!(note, RecoveryNote::Damaged { .. });
        let state = booted.engine.snapshot();
        // Recovery has deleted from the copy all files that no checkpoint refers to. But the
        // running member's next checkpoint may refer to such a file, so damage in it still counts.
        let kept = copy.files();
        let may_be_named = |file: &(FileName, usize)| {
            file.0.name().ends_with(".values") && !disk.is_whole(&file.0) && !kept.contains(file)
        };
        if disk.files().iter().any(may_be_named) || disk.has_lost_value_file() {
            return false;
        }
        booted.node.virtual_tail().is_none()
            && booted.wal.last() >= last
            && !booted.engine.lacks_state()
            && !booted.engine.must_mend()
            && !(is_strict && booted.notes.iter().any(is_damage))
            && state
                .records(RevSub::default(), &mut |_| std::ops::ControlFlow::Continue(()))
                .is_ok()
            && digest(&state).is_ok()
    })
}
