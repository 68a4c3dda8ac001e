//! An operator copies the files of members and puts them back, for the laws O8 and O9.
//!
//! | law | what must hold |
//! |---|---|
//! | O8 | Members start from copies, and serve a state that the original has had. Leftover files are kept. |
//! | O9 | A member whose log files were deleted, and that is stopped in order, starts with all its writes. |
//!
//! The copy of a stopped member must start. The copy of a running member may be refused in two cases: a
//! checkpoint has ended during the copying, or the files were overwritten in place. The operator adds the
//! flag that a refusal names.
//!
//! A cluster of copies need not serve if it waits for data that no copy has:
//!  - Log entries, if the files were overwritten in place. Not every voter can then know that it is a copy.
//!  - Values, if a checkpoint has deleted their file before the tool could read it.
//!
//! Worked example: the tool copies a segment, the member writes 30 more batches, and the tool copies
//! `wal/end`. The copy starts without these batches.

use std::rc::Rc;
use std::time::Duration;

use holdfast_core::store::FaultKind;
use holdfast_sim::hardware::disk::damage::Damage;
use holdfast_storage::disk::{BLOCK, Disk, FileName};
use madsim::time::sleep;

use super::operator::Operator;
use crate::site::Site;
use crate::site::clients::Key;
use crate::world::{TICK, truth};

/// The time in which members must serve after their start.
const PATIENCE: Duration = Duration::from_secs(60);

type Files = Vec<(FileName, Vec<u8>)>;

/// The files of one member, as a tool has read them.
struct Backup {
    files: Files,
    /// Whether the member changed its state files while they were being copied.
    has_raced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Placing {
    OnEmptyDisk,
    /// Each file is replaced by a new one, as `tar` does.
    ReplacingFiles,
    /// Each file is overwritten in place, as `cp` does.
    InPlace,
}

pub(super) async fn run(operator: &mut Operator) {
    let all = Vec::from_iter(0..operator.founders());
    for _ in 0..3 {
        write(operator, 40).await;
        if operator.rng.chance(50) {
            delete_log(operator, &all).await;
            write(operator, 40).await;
        }
        copy_and_put_back(operator, &all).await;
        if !all_serve(operator, &all).await {
            return;
        }
    }
}

/// Clients put up to `most` keys, each a moment after the other.
async fn write(operator: &mut Operator, most: u64) {
    for _ in 0..operator.rng.below(most + 1) {
        let running = operator.site.running();
        if let Some(at) = running.get(operator.rng.below(running.len().max(1) as u64) as usize) {
            operator.clients.put(*at);
        }
        operator.pause(3).await;
    }
}

fn longest_history(site: &Site) -> Rc<[Key]> {
    let seen = site.hosts().filter_map(|at| Some(site.unit(at).last_seen.clone()?.1));
    seen.max_by_key(|history| history.len()).unwrap_or_default()
}

async fn all_serve(operator: &Operator, all: &[usize]) -> bool {
    let began = Some(truth());
    let serves = |site: &Site, at| site.member(at).is_some_and(|it| it.served_at > began);
    operator.wait(PATIENCE, |site| all.iter().all(|at| serves(site, *at))).await
}

/// Deletes log files, then stops gracefully. The next start must have all writes (O9).
async fn delete_log(operator: &mut Operator, all: &[usize]) {
    let site = operator.site.clone();
    site.say("deletes files of the logs");
    for &at in all {
        let (disk, share) = (site.world.hosts[at].disk(), operator.rng.between(30, 130).min(100));
        for (file, _) in disk.files().into_iter().filter(|(file, _)| file.folder() == "wal") {
            if operator.rng.below(100) < share {
                disk.damage(&file, 0, Damage::Deleted);
            }
        }
    }
    write(operator, 10).await;
    let before = longest_history(&site);
    operator.stop_in_order(all).await;
    operator.start_all().await;
    if !all_serve(operator, all).await || !longest_history(&site).starts_with(&before) {
        site.broke("O9", format!("the members do not serve their {} keys again", before.len()));
    }
    site.count("O9", 1);
}

/// Copies the files and puts them back. The members must serve a state that the original has had (O8).
async fn copy_and_put_back(operator: &mut Operator, all: &[usize]) {
    let (site, is_running) = (operator.site.clone(), operator.rng.chance(70));
    let placing = [Placing::OnEmptyDisk, Placing::ReplacingFiles, Placing::InPlace];
    let placing = placing[operator.rng.below(3) as usize];
    // If only one member is restored, it gets the missing entries from its peers.
    let restored = if operator.rng.chance(25) { &all[..1] } else { all };
    let is_rollback = restored == all;
    site.say(format_args!("copies {restored:?}, running: {is_running}, {placing:?}"));
    let before = longest_history(&site);
    if !is_running {
        operator.stop_in_order(restored).await;
    }
    let (mut backups, mut leftovers) = (Vec::new(), Vec::new());
    for &at in restored {
        backups.push(copy(operator, at).await);
    }
    let last_key = operator.clients.last_key.get();
    go_on(operator, all).await;
    let original = longest_history(&site);
    let copied =
        &original[..original.iter().rposition(|key| *key <= last_key).map_or(0, |at| at + 1)];
    for (&at, backup) in restored.iter().zip(&backups) {
        leftovers.push(put_back(operator, at, backup, placing, copied.len()).await);
    }
    for (&at, backup) in restored.iter().zip(&backups) {
        start(operator, at, backup, is_running && placing == Placing::InPlace).await;
    }
    site.count("O8", 1);
    if !is_running && placing == Placing::ReplacingFiles {
        restored.iter().zip(leftovers).for_each(|(at, files)| expect_kept(&site, *at, &files));
    }
    // If a running member was copied, leftover segments may extend the copy's log with later writes.
    let copied = if is_running && placing != Placing::OnEmptyDisk { &*original } else { copied };
    let (least, most) = match is_rollback {
        false => (&original[..], &original[..]),
        true if backups.iter().any(|backup| backup.has_raced) => (&[][..], copied),
        true => (&before[..], copied),
    };
    if expect_service(operator, all, &backups, placing).await {
        // Ignores writes that only the copy commits, because the original replaced or never applied them.
        let mut history = longest_history(&site).to_vec();
        history.retain(|key| original.contains(key));
        if !most.starts_with(&history) || !history.starts_with(least) {
            let (least, most, has) = (least.len(), most.len(), history.len());
            let what = format!(
                "the copy has {has} keys, and not the first {least} to {most} of the original"
            );
            site.broke("O8", what);
        }
    }
}

fn expect_kept(site: &Site, at: usize, leftovers: &Files) {
    let disk = site.world.hosts[at].disk();
    if let Some((file, _)) = leftovers.iter().find(|(_, bytes)| !disk.has_kept_aside(bytes)) {
        site.broke("O8", format!("h{at} has not kept the leftover {file}"));
    }
}

/// Returns whether all members serve.
async fn expect_service(
    operator: &Operator,
    all: &[usize],
    backups: &[Backup],
    placing: Placing,
) -> bool {
    let is_rollback = backups.len() == all.len();
    let (site, began) = (&operator.site, Some(truth()));
    let members = || all.iter().filter_map(|at| site.member(*at));
    if site.running() != all || 2 * members().filter(|it| it.has_state).count() <= all.len() {
        return false;
    }
    // A member whose copy is later than the majority's and has no state installs a snapshot only
    // when the majority's log has passed its own. Its problem may thus be resolved just before the
    // first wait expires, so the wait is repeated.
    let has_resolved = || all.iter().any(|at| site.unit(*at).resolved_at > began);
    if all_serve(operator, all).await
        || is_rollback && has_resolved() && all_serve(operator, all).await
    {
        return true;
    }
    let awaits_entries = members().any(|it| it.awaits_entries);
    let has_majority = 2 * members().filter(|it| it.served_at > began).count() > all.len();
    // A member with a later copy may be fenced if the majority elected a leader before it started.
    let is_fenced = has_majority && all.iter().any(|at| site.unit(*at).message.is_some());
    // If the copy with the most keys lacks a value file, the other copies may end before those values.
    let keys = |at: &&usize| site.member(**at).map(|it| it.history.len());
    let is_torn =
        |at: &usize| backups[*at].has_raced && site.member(*at).is_some_and(|it| it.is_damaged);
    let lacks_values = is_rollback && all.iter().max_by_key(keys).is_some_and(is_torn);
    if !is_rollback || !(is_fenced || lacks_values || placing == Placing::InPlace && awaits_entries)
    {
        site.broke("O8", "the members have started from copies, and do not serve");
    }
    false
}

/// The originals take more writes, and some are restarted.
async fn go_on(operator: &mut Operator, all: &[usize]) {
    for _ in 0..operator.rng.between(1, 2) {
        operator.start_all().await;
        all_serve(operator, all).await;
        write(operator, 60).await;
        let leads = |at: &&usize| operator.site.member(**at).is_some_and(|it| it.leading.is_some());
        if let Some(&leader) = all.iter().find(leads).filter(|_| operator.rng.chance(30)) {
            operator.stop(leader).await;
        }
    }
    operator.start_all().await;
    all_serve(operator, all).await;
}

/// Copies the folders in any order, their files in any order, and each file from front to back.
async fn copy(operator: &mut Operator, at: usize) -> Backup {
    let disk = operator.site.world.hosts[at].disk();
    let state = || disk.list("data").expect("the disk works");
    let (before, pace) = (state(), if operator.site.runs(at) { operator.rng.below(4) } else { 0 });
    let (mut folders, mut files) = (["data", "wal"], Vec::new());
    folders.sort_by_cached_key(|_| operator.rng.next());
    for folder in folders {
        let mut names = disk.list(folder).expect("the disk works");
        names.sort_by_cached_key(|_| operator.rng.next());
        for (name, _) in names {
            write(operator, pace).await;
            let Some(open) = disk.file_id(&name) else { continue };
            let mut bytes = disk.content(&name);
            let mut read = 0;
            while pace > 0 && read < bytes.len() && operator.rng.chance(60) {
                read +=
                    BLOCK * operator.rng.between(1, (bytes.len() / BLOCK).max(1) as u64) as usize;
                write(operator, pace).await;
                let later = disk.content_of_inode(open.inode).unwrap_or_default();
                let pairs = bytes.iter_mut().zip(later).skip(read);
                pairs.for_each(|(byte, later)| *byte = later);
            }
            files.push((name, bytes));
        }
    }
    Backup { files, has_raced: state() != before || !is_at_rest(&before) }
}

/// Whether these files of a data folder show no checkpoint in progress.
fn is_at_rest(files: &[(FileName, u64)]) -> bool {
    let manifests = files.iter().filter(|(file, _)| file.name().contains(".manifest"));
    manifests.count() == 1
}

/// Stops a member, and unpacks a backup with at most `keys` keys onto its disk. Returns the files left
/// from a checkpoint with more keys, but only synced ones: a power failure may change the others.
async fn put_back(
    operator: &mut Operator,
    at: usize,
    backup: &Backup,
    placing: Placing,
    keys: usize,
) -> Files {
    let saved = operator.site.member(at).map_or(0, |it| it.saved_keys);
    if operator.rng.chance(50) {
        operator.stop_in_order(&[at]).await;
    }
    let old = (placing != Placing::OnEmptyDisk).then(|| operator.volume(at));
    operator.change_disk(at, old).await;
    let disk = operator.site.world.hosts[at].disk();
    let is_left = |file: &FileName| {
        let is_sealed = [".manifest", ".values"].iter().any(|end| file.name().ends_with(end));
        saved > keys && is_sealed && backup.files.iter().all(|(own, _)| own != file)
    };
    let left = disk.files().into_iter().filter(|(file, _)| is_left(file) && disk.is_synced(file));
    let leftovers = left.map(|(file, _)| (file.clone(), disk.content(&file))).collect();
    for (name, bytes) in &backup.files {
        disk.unpack(name, bytes.clone(), placing == Placing::InPlace);
    }
    leftovers
}

/// Starts a copy. The power may fail during the start, and the process may be killed soon after it.
async fn start(operator: &mut Operator, at: usize, backup: &Backup, may_need_consent: bool) {
    let site = operator.site.clone();
    let disk = site.world.hosts[at].disk();
    for attempt in 0..6 {
        if attempt < 2 && operator.rng.chance(30) {
            disk.cut_after(operator.rng.below(120));
        }
        let boots = site.world.hosts[at].state.borrow().boot_id;
        operator.start(at).await;
        while site.runs(at) && site.member(at).is_none() && site.unit(at).refusal.is_none() {
            sleep(TICK / 10).await;
        }
        let end = site.unit(at).end.take();
        let refusal = end.or(site.unit(at).refusal.take());
        if disk.is_cut() || attempt < 2 && refusal.is_none() && operator.rng.chance(30) {
            sleep(Duration::from_micros(operator.rng.below(5_000))).await;
            site.stop(at, true).await;
        }
        if site.world.hosts[at].state.borrow().boot_id != boots {
            continue; // the power has failed
        }
        let Some(fault) = refusal else { break };
        site.stop(at, false).await;
        let code = fault.cause.split("--accept-copy=").nth(1).and_then(|rest| rest.get(..8));
        let (code, unit) =
            (code.and_then(|it| u32::from_str_radix(it, 16).ok()), &mut site.unit(at));
        let is_torn = matches!(fault.kind, FaultKind::IncompleteCopy | FaultKind::DamagedState);
        if code.is_some() && (may_need_consent || backup.has_raced) && unit.accepted_copy != code {
            unit.accepted_copy = code;
        } else if backup.has_raced && is_torn {
            break;
        } else {
            return site.broke("O8", format!("h{at} does not start from its copy: {fault}"));
        }
    }
    let is_late = operator.rng.chance(30);
    operator.pause(if is_late { 5_000 } else { 50 }).await;
}
