//! An operator copies the files of members and puts them back, for the laws O8 and O9.
//!
//! | law | what must hold |
//! |---|---|
//! | O8 | Members start from copies, and serve a state that the original has had. Leftover files are kept. |
//! | O9 | A member whose log files were deleted, and that is stopped in order, starts with all its writes. |
//!
//! The copy of a stopped member must start. The copy of a running member may be refused in two cases: a
//! checkpoint has ended during the copying, or the files were overwritten in place. The operator adds the
//! flag that a refusal names. A cluster whose files were overwritten in place may wait for
//! entries, because not every voter can know that it is a copy.
//!
//! Worked example: the tool copies a segment, the member writes 30 more batches, and the tool copies
//! `wal/end`. The copy starts without these batches.

use std::ops::ControlFlow;
use std::time::Duration;

use holdfast_core::api::status::Role;
use holdfast_core::store::{FaultKind, View};
use holdfast_storage::disk::{BLOCK, Disk, FileName};

use super::site::{Process, Site};
use crate::config::member_id;
use crate::hardware::disk::damage::Damage;
use crate::laws::state_comparison::all_keys;

/// The time in which members must serve after their start.
const PATIENCE: Duration = Duration::from_secs(60);

/// The files of one member, as a tool has read them.
struct Backup {
    files: Vec<(FileName, Vec<u8>)>,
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

pub(super) fn run(site: &mut Site) {
    let all: Vec<usize> = (0..site.founders()).collect();
    all.iter().for_each(|at| site.start(*at));
    site.run_for(Duration::from_secs(5));
    for _ in 0..3 {
        write(site, 40);
        if site.rng.chance(50) {
            delete_log(site, &all);
            write(site, 40);
        }
        copy_and_put_back(site, &all);
        if !site.broken.is_empty() || !all_serve(site, &all) {
            return;
        }
    }
}

/// Clients put up to `most` keys, each a moment after the other.
fn write(site: &mut Site, most: u64) {
    for _ in 0..site.rng.below(most + 1) {
        let running = site.running();
        if let Some(at) = running.get(site.rng.below(running.len().max(1) as u64) as usize) {
            site.put(*at);
        }
        let pause = Duration::from_micros(site.rng.below(3_000));
        site.run_for(pause);
    }
}

fn has_state(site: &Site, at: usize) -> bool {
    site.process(at).is_some_and(|process| !process.driver.node().lacks_state())
}

fn longest_history(site: &Site) -> Vec<u32> {
    let seen = site.machines.iter().filter_map(|machine| machine.last_seen.as_ref());
    seen.map(|(_, history)| history)
        .max_by_key(|history| history.len())
        .cloned()
        .unwrap_or_default()
}

fn all_serve(site: &mut Site, all: &[usize]) -> bool {
    let began = Some(site.now);
    let serves = |site: &Site, at| site.process(at).is_some_and(|it| it.observed.served_at > began);
    site.wait(PATIENCE, |site| all.iter().all(|at| serves(site, *at)))
}

/// Deletes log files, then stops gracefully. The next start must have all writes (O9).
fn delete_log(site: &mut Site, all: &[usize]) {
    site.say(|| "the operator deletes files of the logs".into());
    for &at in all {
        let (disk, share) =
            (site.machines[at].slot.disk.clone(), site.rng.between(30, 130).min(100));
        for (file, _) in disk.files().into_iter().filter(|(file, _)| file.folder() == "wal") {
            if site.rng.below(100) < share {
                disk.damage(&file, 0, Damage::Deleted);
            }
        }
    }
    write(site, 10);
    let before = longest_history(site);
    all.iter().for_each(|at| site.stop_in_order(*at));
    all.iter().for_each(|at| site.start(*at));
    if !all_serve(site, all) || !longest_history(site).starts_with(&before) {
        site.broke("O9", format!("the members do not serve their {} keys again", before.len()));
    }
    site.count("O9");
}

/// Copies the files and puts them back. The members must serve a state that the original has had (O8).
fn copy_and_put_back(site: &mut Site, all: &[usize]) {
    let is_running = site.rng.chance(70);
    let placing = [Placing::OnEmptyDisk, Placing::ReplacingFiles, Placing::InPlace];
    let placing = placing[site.rng.below(3) as usize];
    // If only one member is restored, it gets the missing entries from its peers.
    let restored = if site.rng.chance(25) { &all[..1] } else { all };
    let is_rollback = restored == all;
    site.say(|| format!("the operator copies {restored:?}, running: {is_running}, {placing:?}"));
    let before = longest_history(site);
    if !is_running {
        restored.iter().for_each(|at| site.stop_in_order(*at));
    }
    let backups: Vec<Backup> = restored.iter().map(|at| copy(site, *at)).collect();
    let last_key = site.clients.keys;
    go_on(site, all);
    let original = longest_history(site);
    let copied =
        &original[..original.iter().rposition(|key| *key <= last_key).map_or(0, |at| at + 1)];
    let put_back = |(at, backup): (&usize, _)| put_back(site, *at, backup, placing, copied.len());
    let leftovers: Vec<_> = restored.iter().zip(&backups).map(put_back).collect();
    for (&at, backup) in restored.iter().zip(&backups) {
        start(site, at, backup, is_running && placing == Placing::InPlace);
    }
    site.count("O8");
    if !is_running && placing == Placing::ReplacingFiles {
        restored.iter().zip(leftovers).for_each(|(at, files)| expect_kept(site, *at, &files));
    }
    // If a running member was copied, leftover segments may extend the copy's log with later writes.
    let copied = if is_running && placing != Placing::OnEmptyDisk { &original } else { copied };
    let (least, most) = match is_rollback {
        false => (&original[..], &original[..]),
        true if backups.iter().any(|backup| backup.has_raced) => (&[][..], copied),
        true => (&before[..], copied),
    };
    if expect_service(site, all, is_rollback, placing) {
        // Ignores writes that only the copy commits, because the original replaced or never applied them.
        let mut history = longest_history(site);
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

fn expect_kept(site: &mut Site, at: usize, leftovers: &[(FileName, Vec<u8>)]) {
    let disk = site.machines[at].slot.disk.clone();
    if let Some((file, _)) = leftovers.iter().find(|(_, bytes)| !disk.has_kept_aside(bytes)) {
        site.broke("O8", format!("m{at} has not kept the leftover {file}"));
    }
}

/// Returns whether all members serve.
fn expect_service(site: &mut Site, all: &[usize], is_rollback: bool, placing: Placing) -> bool {
    let (began, states) = (Some(site.now), all.iter().filter(|at| has_state(site, **at)).count());
    if site.running() != all || 2 * states <= all.len() {
        return false;
    }
    // A member whose copy is later than the majority's and has no state installs a snapshot only
    // when the majority's log has passed its own. Its problem may thus be resolved just before the
    // first wait expires, so the wait is repeated.
    let has_resolved = |site: &Site| site.machines.iter().any(|it| it.resolved_at > began);
    if all_serve(site, all) || is_rollback && has_resolved(site) && all_serve(site, all) {
        return true;
    }
    let processes = || all.iter().filter_map(|at| site.process(*at));
    let waits_for_entries = processes().any(|it| it.driver.node().virtual_tail().is_some());
    let has_majority =
        2 * processes().filter(|it| it.observed.served_at > began).count() > all.len();
    // A member with a later copy may be fenced if the majority elected a leader before it started.
    let is_fenced = has_majority && all.iter().any(|at| site.machines[*at].message.is_some());
    if !is_rollback || !(is_fenced || placing == Placing::InPlace && waits_for_entries) {
        site.broke("O8", "the members have started from copies, and do not serve".into());
    }
    false
}

/// The originals take more writes, and some are restarted.
fn go_on(site: &mut Site, all: &[usize]) {
    for _ in 0..site.rng.between(1, 2) {
        all.iter().for_each(|at| site.start(*at));
        all_serve(site, all);
        write(site, 60);
        let leads = |site: &Site, at| {
            site.process(at).is_some_and(|it| it.driver.node().status().role == Role::Leader)
        };
        for &at in all {
            if leads(site, at) && site.rng.chance(30) {
                site.stop(at);
            }
        }
    }
    all.iter().for_each(|at| site.start(*at));
    all_serve(site, all);
}

/// Copies the folders in any order, their files in any order, and each file from front to back.
fn copy(site: &mut Site, at: usize) -> Backup {
    let disk = site.machines[at].slot.disk.clone();
    let state = || disk.list("data").expect("the disk works");
    let (before, pace) = (state(), if site.process(at).is_some() { site.rng.below(4) } else { 0 });
    let (mut folders, mut files) = (["data", "wal"], Vec::new());
    folders.sort_by_cached_key(|_| site.rng.next());
    for folder in folders {
        let mut names = disk.list(folder).expect("the disk works");
        names.sort_by_cached_key(|_| site.rng.next());
        for (name, _) in names {
            write(site, pace);
            let Some(open) = disk.file_id(&name) else { continue };
            let mut bytes = disk.content(&name);
            let mut read = 0;
            while pace > 0 && read < bytes.len() && site.rng.chance(60) {
                read += BLOCK * site.rng.between(1, (bytes.len() / BLOCK).max(1) as u64) as usize;
                write(site, pace);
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

/// The revision does not tell this number, because a start from a copy raises it.
fn keys_in_checkpoint(process: &Process) -> usize {
    let (engine, mut keys) = (process.driver.engine(), 0);
    let saved = engine.checkpoint().1.revision;
    engine.snapshot().scan(&all_keys(), &mut |_, row| {
        keys += usize::from(row.created <= saved);
        ControlFlow::Continue(())
    });
    keys
}

/// Stops a member, and unpacks a backup with at most `keys` keys onto its disk. Returns the files left
/// from a checkpoint with more keys, but only synced ones: a power failure may change the others.
fn put_back(
    site: &mut Site,
    at: usize,
    backup: &Backup,
    placing: Placing,
    keys: usize,
) -> Vec<(FileName, Vec<u8>)> {
    let saved = site.process(at).map_or(0, keys_in_checkpoint);
    if site.rng.chance(50) {
        site.stop_in_order(at);
    }
    let old = site.machines[at].slot.disk.clone();
    site.change_disk(at, (placing != Placing::OnEmptyDisk).then_some(old));
    let disk = site.machines[at].slot.disk.clone();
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
fn start(site: &mut Site, at: usize, backup: &Backup, may_need_consent: bool) {
    let disk = site.machines[at].slot.disk.clone();
    for attempt in 0..6 {
        if attempt < 2 && site.rng.chance(30) {
            disk.cut_after(site.rng.below(120));
        }
        let started = site.try_start_as(at, member_id(at), &[]);
        if disk.is_cut() || attempt < 2 && started.is_ok() && site.rng.chance(30) {
            let pause = Duration::from_micros(site.rng.below(5_000));
            if !disk.is_cut() {
                disk.cut_after(u64::MAX);
                site.run_for(pause);
            }
            site.machines[at].process = None;
            site.close_broken_links();
            disk.crash();
            continue;
        }
        disk.cut_after(u64::MAX);
        let Err(fault) = started else { break };
        site.say(|| format!("m{at} is refused: {fault}"));
        let code = fault.cause.split("--accept-copy=").nth(1).and_then(|rest| rest.get(..8));
        let slot = &mut site.machines[at].slot;
        match code.and_then(|code| u32::from_str_radix(code, 16).ok()) {
            Some(code)
                if (may_need_consent || backup.has_raced) && slot.accepted_copy != Some(code) =>
            {
                slot.accepted_copy = Some(code)
            }
            _ if backup.has_raced
                && matches!(fault.kind, FaultKind::IncompleteCopy | FaultKind::DamagedState) =>
            {
                break;
            }
            _ => return site.broke("O8", format!("m{at} does not start from its copy: {fault}")),
        }
    }
    let is_late = site.rng.chance(30);
    let pause = Duration::from_millis(site.rng.below(if is_late { 5_000 } else { 50 }));
    site.run_for(pause);
}
