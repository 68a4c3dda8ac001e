//! Refuses a forced start that would give up writes which the archive still has.
//!
//! The check reads only the names of the archive's objects, because a member cannot decrypt them.
//!
//! Laws:
//!  1. No file is changed.
//!  2. The last timeline with this member's birth (random id of the data directory) has its history.
//!     The member's log must have the last entry of that timeline, with the same term.
//!  3. Earlier timelines were given up before. A later timeline counts if it went on after this
//!     member's last entry, as when the cluster was restored without this member. A timeline that was
//!     written beside the member's own does not count: it is that of another cluster, such as a drill.
//!  4. The value of `--archive-accept-loss` depends on the end of the log. So it holds for one forced
//!     start, and the flag can stay in a unit.
//!
//! Worked example: timeline 1 ends with 40@3. The member was cut off as the leader of t2, and its log
//! ends with 55@2. Its entry 40 is of t2, so the start is refused.

use holdfast_archive::catalog::Catalog;
use holdfast_archive::inventory::{Inventory, Target};
use holdfast_archive::name::{Moment, Timeline};
use holdfast_archive::time::Time;
use holdfast_core::entry::codec;
use holdfast_core::id::{ClusterId, Incarnation, Index, Position, Revision};
use holdfast_core::node::repair::UNKNOWN_END;
use holdfast_core::store::{Fault, FaultKind};
use holdfast_datadir::archive_folder::restore_command;
use holdfast_member::driver::recovery::known_members::KnownMembers;
use holdfast_settings::config::{ArchiveFlags, Config, InitialMember};
use holdfast_storage::disk::Disk;
use holdfast_storage::engine::{EngineIdentity, Summary};
use holdfast_storage::wal::{LogInspection, WalIdentity};

use crate::start::machine::{Directory, Machine};

/// How many entries before the checkpoint are searched for one with a time.
const DATED_ENTRIES: u64 = 64;

/// Checks a start that is about to force a new cluster. Returns the archive's highest revision, or 0.
///
/// # Errors
/// The archive has writes that the member lacks, is empty, cannot be read, or is no longer named.
pub(in crate::start) async fn refuse_loss(
    machine: impl Machine,
    config: &Config,
    directory: &impl Directory,
) -> Result<Revision, Fault> {
    let Some(flags) = &config.archive else {
        let Some(mark) = directory.archive_mark() else { return Ok(Revision(0)) };
        let cause = "this file shows that the member has run with an archive, which may have writes that \
                     it lacks. Add --archive-url. If that archive is gone for good, remove the file";
        let place = mark.display().to_string();
        return Err(Fault::of(FaultKind::Setting, "cannot force a new cluster", place, cause));
    };
    let disk = directory.disk();
    let member = Summary::read(disk)?;
    let (survivor, cluster) = (Survivor::read(disk, &member)?, member.identity.cluster);
    let code = survivor.code();
    let listed = machine.list_archive(flags, cluster).await;
    let archived = listed.as_ref().map_or(Revision(0), Catalog::newest_revision);
    if flags.accepted_loss == code {
        return Ok(archived);
    }
    let obstacle = match listed {
        Ok(catalog) if catalog.newest().is_none() && survivor.has_served() => {
            "the archive has nothing of this cluster. Mount its volume, or correct --archive-url: the \
             right archive may have writes that this member lacks"
                .to_owned()
        }
        Ok(catalog) => match survivor.lacks(&catalog) {
            Some((timeline, end)) => format!(
                "the archive has writes that this member lacks, up to revision {} at {}. {}",
                end.revision.0,
                end.time,
                how_to_restore(config, flags, cluster, timeline)
            ),
            None => return Ok(archived),
        },
        Err(why) => format!(
            "the archive may have writes that this member lacks, and it cannot be read: {why}. Start \
             again when it can be read. If --force-new-cluster is left from an earlier start, remove it"
        ),
    };
    let cause = format!("{obstacle}. To give such writes up, add --archive-accept-loss={code}");
    Err(Fault::of(FaultKind::Setting, "cannot force a new cluster", &flags.url, cause))
}

/// The steps that make this member a cluster of its own, with the data of a timeline.
fn how_to_restore(
    config: &Config,
    flags: &ArchiveFlags,
    cluster: ClusterId,
    timeline: Timeline,
) -> String {
    let (name, peer_urls) = (config.name.clone(), config.initial_advertise_peer.clone());
    let alone =
        Config { initial_cluster: vec![InitialMember { name, peer_urls }], ..config.clone() };
    let command = restore_command(&alone, flags, cluster);
    let folders = [&config.data_dir].into_iter().chain(&config.wal_dir);
    let folders = Vec::from_iter(folders.map(|folder| folder.display().to_string())).join(" and ");
    format!(
        "To keep them, move the files in {folders} aside, run `{command} --timeline {}`, and start \
         without --force-new-cluster",
        timeline.0
    )
}

/// What a forced start would keep of a member's log.
struct Survivor {
    birth: u64,
    /// The marker of the restore with which the member's history began, or 0.
    restored: u64,
    checkpoint: Position,
    /// The entries after the checkpoint, up to the first damaged one.
    entries: Vec<Position>,
    /// The time of the last entry that has one.
    time: Option<Time>,
}

impl Survivor {
    fn read(disk: &dyn Disk, member: &Summary) -> Result<Survivor, Fault> {
        let Summary { identity: EngineIdentity { cluster, member }, birth, checkpoint } = *member;
        let owner = WalIdentity { cluster, member, incarnation: Incarnation(0), boot: 0 };
        let first = Index(checkpoint.index.0.saturating_sub(DATED_ENTRIES));
        let log = LogInspection::new(disk, &owner, first..=UNKNOWN_END)?.entries;
        let after = (checkpoint.index.next().0..).map_while(|index| log.get(&Index(index)));
        // Entries of an earlier term were replaced by a snapshot from the leader.
        let after = after.map(|entry| entry.at).take_while(|at| at.term >= checkpoint.term);
        let time = log.values().rev().find_map(|entry| codec::time_of(&entry.data)).map(Time);
        let restored = KnownMembers::read(disk)?.latest.history().restored;
        Ok(Survivor { birth, restored, checkpoint, entries: after.collect(), time })
    }

    /// The value of `--archive-accept-loss` for this log (law 4). It is never the default, 0.
    fn code(&self) -> u64 {
        let last = self.entries.last().unwrap_or(&self.checkpoint);
        self.birth.wrapping_add(last.index.0) % 1_000_000_000 + 1
    }

    fn has_served(&self) -> bool {
        self.time.is_some() || self.checkpoint.index > Index(1)
    }

    /// The timeline with writes that this member lacks, and its end (laws 2 and 3).
    fn lacks(&self, catalog: &Catalog) -> Option<(Timeline, Moment)> {
        // Old archives have no owners.
        let is_own = |timeline: &Timeline| {
            let owners = Vec::from_iter(catalog.owners_of(*timeline));
            owners.is_empty() || owners.contains(&self.birth)
        };
        let own = catalog.timelines().map(|(timeline, _)| timeline).rfind(is_own);
        let rivals = own.map_or(Vec::new(), |own| catalog.rivals(own, Target::Newest));
        let timelines = catalog.timelines().filter(|(timeline, _)| !rivals.contains(timeline));
        for (timeline, inventory) in timelines.rev() {
            if Some(timeline) == own {
                let end = inventory.end().filter(|end| !self.has_writes(inventory, end));
                return end.map(|end| (timeline, end));
            }
            let is_later = |end: &Moment| match self.time {
                Some(time) => end.time > time,
                // A restored member that has never served lacks only what its peers have written.
                None => {
                    self.has_served() || catalog.owners_of(timeline).any(|it| it == self.restored)
                }
            };
            if let Some(end) = inventory.end().filter(is_later) {
                return Some((timeline, end));
            }
        }
        None
    }

    /// Whether this member has all commands up to `end`. A new leader's first entry has none, and the
    /// archive gives it the time and the revision of the entry before it.
    fn has_writes(&self, inventory: &Inventory, end: &Moment) -> bool {
        let is_before_elections = |other: &Moment| {
            other.at.term < end.at.term && (other.time, other.revision) == (end.time, end.revision)
        };
        let mut ends =
            inventory.objects().map(|object| object.name.end()).filter(is_before_elections);
        self.has(end.at) || ends.any(|other| self.has(other.at))
    }

    fn has(&self, at: Position) -> bool {
        let is_saved = at.index <= self.checkpoint.index && at.term <= self.checkpoint.term;
        is_saved || self.entries.contains(&at)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_archive::catalog::Listing;
    use holdfast_archive::inventory::Object;
    use holdfast_archive::name::{Content, Name, Owner};

    use super::*;

    const BIRTH: u64 = 7;
    const MARKER: u64 = 8;
    const STRANGER: u64 = 9;

    /// Has a checkpoint at 10@2, and the log up to 55@2, which ends at the time 550.
    fn survivor() -> Survivor {
        let entries = (11..=55).map(|index| Position::new(index, 2)).collect();
        let (checkpoint, time) = (Position::new(10, 2), Some(Time(550)));
        Survivor { birth: BIRTH, restored: MARKER, checkpoint, entries, time }
    }

    /// The index, the term and the time at which an object ends.
    type End = (u64, u64, u64);

    /// Each timeline has an owner and its objects. The first one is a snapshot.
    fn lacked(survivor: &Survivor, timelines: &[(u64, &[End])]) -> Option<u32> {
        let mut listing = Listing::default();
        for (timeline, (birth, ends)) in (1..).map(Timeline).zip(timelines) {
            listing.owners.push(Owner { timeline, birth: *birth });
            let mut next = None;
            for (index, term, time) in ends.iter().copied() {
                let at = Position::new(index, term);
                let end = Moment { at, revision: Revision(5), time: Time(time) };
                let content = next.map_or(Content::Base(end), |first| Content::Log { first, end });
                let name = Name { timeline, content };
                listing.objects.push(Object { name, bytes: 1, written: end.time });
                next = Some(at.index.next());
            }
        }
        survivor.lacks(&Catalog::new(listing)).map(|(timeline, _)| timeline.0)
    }

    #[test]
    fn the_log_must_have_the_last_commands_of_its_timeline() {
        let cases: [(&[End], bool); 7] = [
            (&[(5, 1, 50)], false),
            (&[(5, 1, 50), (55, 2, 550)], false),
            (&[(5, 1, 50), (56, 2, 550)], true),
            (&[(5, 1, 50), (40, 3, 400)], true),
            (&[(5, 1, 50), (55, 2, 550), (56, 3, 550)], false),
            (&[(5, 1, 50), (55, 2, 550), (57, 3, 570)], true),
            (&[], false),
        ];
        for (ends, is_lacked) in cases {
            assert_eq!(lacked(&survivor(), &[(BIRTH, ends)]), is_lacked.then_some(1), "{ends:?}");
        }
    }

    #[test]
    fn another_timeline_counts_only_if_it_went_on_after_this_member() {
        let (had, early, late): (&[End], &[End], &[End]) =
            (&[(20, 2, 200)], &[(90, 5, 100)], &[(3, 2, 900)]);
        assert_eq!(lacked(&survivor(), &[(BIRTH, early), (BIRTH, had)]), None);
        assert_eq!(lacked(&survivor(), &[(BIRTH, had), (STRANGER, early)]), None);
        assert_eq!(lacked(&survivor(), &[(BIRTH, had), (STRANGER, late)]), Some(2));
        let (long, beside): (&[End], &[End]) =
            (&[(5, 1, 50), (55, 2, 550)], &[(3, 2, 300), (9, 2, 900)]);
        assert_eq!(lacked(&survivor(), &[(BIRTH, long), (STRANGER, beside)]), None);
        let checkpoint = Position::new(1, 1);
        let restored = Survivor { checkpoint, entries: Vec::new(), time: None, ..survivor() };
        assert_eq!(lacked(&restored, &[(STRANGER, late)]), None);
        assert_eq!(lacked(&restored, &[(STRANGER, early), (MARKER, late)]), Some(2));
    }
}
