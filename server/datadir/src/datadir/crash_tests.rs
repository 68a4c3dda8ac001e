//! Tests that stop each change of the layout after every step, and then start again.
//!
//! Opening a directory does not read the member's files, so short texts stand for them.

use std::os::unix::fs::{MetadataExt, symlink};
use std::process::Command;

use super::steps::Step;
use super::*;
use crate::scratch::Scratch;

const FILES: [&str; 4] = ["data/superblock", "data/1.values", "wal/1.seg", "wal/2.seg"];

/// A data directory, and a place for its `--wal-dir`.
struct Case {
    scratch: Scratch,
    layout: Layout,
    wal_dir: Option<PathBuf>,
}

impl Case {
    /// A data directory as an earlier release left it, with its log in `wal_dir` if that is set.
    fn released(wal_dir: Option<&str>) -> Case {
        let scratch = Scratch::in_memory("layout");
        let layout = Layout::of(&scratch.path().join("dir"));
        let wal_dir = wal_dir.map(|name| scratch.path().join(name));
        log::link_to_log(&layout.side, wal_dir.as_deref()).expect("is linked");
        let case = Case { scratch, layout, wal_dir };
        case.fill("holdfast", "old");
        case
    }

    fn fill(&self, folder: &str, text: &str) {
        FILES.iter().for_each(|file| self.scratch.write(&format!("dir/{folder}/{file}"), text));
    }

    fn open(&self) -> Result<FileDisk, String> {
        let directory = DataDir::prepare(&self.layout.data_dir)?;
        Ok(directory.with_log(self.wal_dir.as_deref()).served().open(FileOptions::default())?)
    }

    /// Starts, and returns the texts of the files that the member gets.
    fn served(&self) -> Vec<String> {
        use holdfast_storage::disk::Disk;
        let disk = self.open().expect("opens");
        let files =
            ["data", "wal"].into_iter().flat_map(|folder| disk.list(folder).expect("lists"));
        let own =
            files.filter(|(file, _)| ![log::MARK, log::ID, link::OWNER].contains(&file.name()));
        let texts = own.map(|(file, len)| {
            let mut bytes = vec![0; len as usize];
            disk.read(&file, 0, &mut bytes).expect("is read");
            String::from_utf8(bytes).expect("is a text")
        });
        texts.collect()
    }

    #[track_caller]
    fn refuses(&self, part: &str) {
        let refusal = self.open().err().expect("is refused");
        assert!(refusal.contains(part), "{refusal}");
    }

    fn delete_member(&self) {
        Step::Remove(self.layout.member.clone()).run().expect("is removed");
    }

    fn move_in(&self) {
        self.delete_member();
        self.copy_in();
    }

    /// Writes the files of a restore into `member`, as `cp -R` does.
    fn copy_in(&self) {
        let files = FILES.map(|file| file.replace("data", layout::DATABASE));
        files.iter().for_each(|file| self.scratch.write(&format!("dir/member/{file}"), "new"));
        self.scratch.write("dir/member/restored", &files.join("\n"));
    }

    /// Writes the files of etcd, as an earlier release has left them after its import.
    fn with_files_of_etcd(self) -> Case {
        self.scratch.write("dir/holdfast/taken-over", "9");
        let log = self.wal_dir.clone().unwrap_or(self.layout.member.join("wal"));
        for file in ["snap/db", "snap/1.snap"] {
            self.scratch.write(&format!("dir/member/{file}"), "etcd");
        }
        fs::create_dir_all(&log).expect("is made");
        fs::write(log.join("0-0.wal"), "etcd").expect("is written");
        self
    }

    fn announcement(&self) -> Vec<Step> {
        steps::announcement(&self.layout).expect("is possible")
    }

    fn eviction(&self) -> Vec<Step> {
        outdated::eviction(&self.layout, self.wal_dir.as_deref()).expect("is possible")
    }

    fn migration(&self) -> Vec<Step> {
        let mut all = steps::migration(&self.layout).expect("is possible");
        all.push(steps::commit(&self.layout));
        all
    }

    /// Whether an earlier release would refuse, or find all of its data.
    fn is_safe_for_earlier_releases(&self) -> bool {
        self.layout.is_fenced() || FILES.iter().all(|file| self.layout.side.join(file).exists())
    }
}

type Plan = fn(&Case) -> Vec<Step>;

/// Calls `check` once for each possible crash point in the plans' steps, each time with a new case.
fn after_each_step(new: impl Fn() -> Case, plans: &[Plan], check: impl Fn(&Case, &str)) {
    for count in 0.. {
        let (case, mut left, mut last) = (new(), count, "nothing".to_owned());
        for plan in plans {
            if left == 0 {
                break;
            }
            for step in plan(&case).iter().take(left) {
                step.run().expect("succeeds");
                (left, last) = (left - 1, format!("{step:?}"));
            }
        }
        if left > 0 {
            assert!(count > 2, "the plans have steps");
            return;
        }
        check(&case, &last);
    }
}

fn retirement(case: &Case) -> Vec<Step> {
    steps::retirement(&case.layout).expect("is possible")
}

fn succession(case: &Case) -> Vec<Step> {
    let of = |wal_dir| log::succession(&case.layout.member, wal_dir).expect("is possible");
    case.wal_dir.as_deref().map_or_else(Vec::new, of)
}

const MIGRATION: [Plan; 4] = [Case::announcement, Case::eviction, Case::migration, retirement];

#[test]
fn an_interrupted_migration_is_finished() {
    for wal_dir in [None, Some("fast")] {
        let check = |case: &Case, after: &str| {
            assert!(case.is_safe_for_earlier_releases(), "{after}");
            assert_eq!(case.served(), ["old"; 4], "{after}");
            let left = layout::names(&case.layout.side).expect("is read");
            assert_eq!(left, [DISOWNED, "lock"].map(|name| case.layout.side.join(name)), "{after}");
            case.delete_member();
            assert_eq!(case.served(), [""; 0], "{after}");
        };
        after_each_step(|| Case::released(wal_dir), &MIGRATION, check);
    }
}

#[test]
fn a_restore_is_used_after_an_interrupted_migration() {
    for wal_dir in [None, Some("fast")] {
        let check = |case: &Case, after: &str| {
            case.move_in();
            assert_eq!(case.served(), ["new"; 4], "{after}");
        };
        after_each_step(|| Case::released(wal_dir), &MIGRATION, check);
    }
}

#[test]
fn a_backup_moved_into_the_side_folder_is_never_silently_lost_to_a_migrated_copy() {
    after_each_step(
        || Case::released(None),
        &MIGRATION,
        |case, after| {
            let is_copied = case.layout.member.join("snap/db/superblock").exists()
                && !case.layout.member.join(layout::MIGRATING).exists();
            Step::Remove(case.layout.side.clone()).run().expect("is removed");
            case.fill("holdfast", "backup");
            if is_copied {
                let refusal = case.open().err().expect(after);
                assert!(refusal.contains("is no new restore"), "{after}: {refusal}");
                case.delete_member();
            }
            assert_eq!(case.served(), ["backup"; 4], "{after}");
        },
    );
}

#[test]
fn a_member_folder_that_was_used_does_not_replace_data_in_the_side_folder() {
    let case = Case::released(None);
    case.move_in();
    assert_eq!(case.served(), ["new"; 4]);
    fs::create_dir(case.layout.side.join("data")).expect("is made");
    assert_eq!(case.served(), ["new"; 4], "an empty folder is no data");
    case.fill("holdfast", "backup");
    case.refuses("is no new restore");
    fs::remove_dir_all(&case.layout.side).expect("is removed");
    assert_eq!(case.served(), ["new"; 4]);
}

#[test]
fn deleting_the_member_folder_during_a_migration_leaves_all_data_or_none() {
    for wal_dir in [None, Some("fast")] {
        let check = |case: &Case, after: &str| {
            let is_given_up = case.layout.side.join(layout::RETIRING).exists()
                || !case.layout.side.join("data").exists();
            case.delete_member();
            assert_eq!(case.served(), vec!["old"; if is_given_up { 0 } else { 4 }], "{after}");
        };
        after_each_step(|| Case::released(wal_dir), &MIGRATION, check);
    }
}

#[test]
fn an_interrupted_replacement_is_finished_and_keeps_the_former_data() {
    for wal_dir in [None, Some("fast")] {
        let new = || {
            let case = Case::released(wal_dir);
            case.move_in();
            case
        };
        after_each_step(new, &[retirement, succession], |case, after| {
            assert!(case.is_safe_for_earlier_releases(), "{after}");
            assert_eq!(case.served(), ["new"; 4], "{after}");
            let former = case.layout.side.join(steps::REPLACED);
            let log = case.wal_dir.as_ref().map_or(former.join("wal"), |log| log.join("replaced"));
            for file in [former.join("data/superblock"), log.join("1.seg"), log.join("2.seg")] {
                assert_eq!(fs::read_to_string(file).expect(after), "old", "{after}");
            }
        });
    }
}

#[test]
fn an_interrupted_reset_leaves_nothing_of_the_former_log() {
    let new = || {
        let case = Case::released(Some("fast"));
        case.served();
        case.delete_member();
        case
    };
    after_each_step(new, &[succession], |case, after| {
        assert_eq!(case.served(), [""; 0], "{after}")
    });
}

#[test]
fn a_log_is_not_given_up_if_the_whole_data_directory_is_missing() {
    let case = Case::released(Some("fast"));
    case.served();
    fs::remove_dir_all(&case.layout.data_dir).expect("is removed");
    for _ in 0..2 {
        case.refuses("choose an empty directory");
    }
}

#[test]
fn a_wal_dir_inside_the_member_folder_is_moved_out_before_the_migration() {
    let extraction: Plan = |case| steps::log_extraction(&case.layout).expect("is possible");
    let check = |case: &Case, after: &str| {
        assert_eq!(case.served(), ["old"; 4], "{after}");
        assert!(case.layout.member.join("snap/db/superblock").exists(), "{after}");
        assert_eq!(case.served(), ["old"; 4], "{after}");
    };
    let plans = [extraction, Case::announcement, Case::migration, retirement];
    after_each_step(|| Case::released(Some("dir/member/wal")), &plans, check);
}

#[test]
fn an_earlier_import_becomes_an_ordinary_directory_wherever_that_is_interrupted() {
    for (wal_dir, log) in
        [(None, "dir/member/etcd-outdated/wal"), (Some("fast"), "fast/etcd-outdated")]
    {
        let new = || Case::released(wal_dir).with_files_of_etcd();
        after_each_step(new, &MIGRATION, |case, after| {
            let is_fenced = case.layout.member.join(layout::DATABASE).is_dir();
            let own_log = case.wal_dir.clone().unwrap_or(case.layout.member.join("wal"));
            assert!(is_fenced || own_log.join("0-0.wal").exists(), "etcd starts empty: {after}");
            assert_eq!(case.served(), ["old"; 4], "{after}");
            let snap = outdated::kept(&case.layout).expect(after);
            let log = case.scratch.path().join(log);
            for file in [snap.join("db"), snap.join("1.snap"), log.join("0-0.wal")] {
                assert_eq!(fs::read(file).expect(after), b"etcd");
            }
            case.delete_member();
            assert_eq!(case.served(), [""; 0], "{after}");
        });
    }
}

#[test]
fn a_link_that_etcd_had_for_its_log_leads_to_the_new_log() {
    let case = Case::released(None);
    let fast = case.scratch.path().join("fast");
    [&fast, &case.layout.member].iter().for_each(|folder| fs::create_dir(folder).expect("is made"));
    symlink(&fast, case.layout.member.join("wal")).expect("is made");
    let case = case.with_files_of_etcd();
    assert_eq!(case.served(), ["old"; 4]);
    assert!(fast.join("1.seg").exists() && fast.join("etcd-outdated/0-0.wal").exists());
}

/// A data directory as 0.1.1 has left it.
fn with_folder_data(is_linked: bool) -> Case {
    let case = Case::released(None);
    Step::Rename(case.layout.side.clone(), case.layout.member.clone()).run().expect("is moved");
    case.scratch.write("dir/member/snap/db/README", "Holdfast has no database file");
    if is_linked {
        let data = case.layout.member.join("data");
        Step::Rename(data.clone(), case.scratch.path().join("large")).run().expect("is moved");
        symlink("../../large", data).expect("is made");
    }
    case
}

#[test]
fn the_state_moves_to_the_place_of_the_database_wherever_that_is_interrupted() {
    let conversion: Plan = |case| steps::conversion(&case.layout.member).expect("is possible");
    for is_linked in [false, true] {
        after_each_step(
            || with_folder_data(is_linked),
            &[conversion],
            |case, after| {
                let has = |file| case.layout.member.join(file).exists();
                assert!(has("data/superblock") || has(DISOWNED), "0.1.1 finds no state: {after}");
                assert_eq!(case.served(), ["old"; 4], "{after}");
                assert!(has("snap/db/superblock") && has(DISOWNED) && !has("data"), "{after}");
            },
        );
    }
}

#[test]
fn a_restore_that_was_copied_over_other_files_starts_without_them() {
    let decision: Plan = |case| vec![lost::decision(&case.layout.member)];
    let moving: Plan = |case| lost::moving(&case.layout.member).expect("is possible");
    for is_converted in [false, true] {
        let new = || {
            let case = with_folder_data(false);
            for file in ["data/peers", "wal/3.seg"] {
                case.scratch.write(&format!("dir/member/{file}"), "old");
            }
            drop(is_converted.then(|| case.served()));
            case.copy_in();
            case
        };
        after_each_step(new, &[decision, moving], |case, after| {
            assert_eq!(case.served(), ["new"; 4], "{after}");
            for file in ["lost/data/peers", "lost/wal/3.seg"] {
                assert!(case.layout.member.join(file).exists(), "{after}");
            }
        });
        let case = new();
        fs::remove_file(case.layout.member.join("snap/db/1.values")).expect("is there");
        case.refuses("copy the restored folder again");
    }
}

#[test]
fn the_member_folder_may_be_a_link_to_another_file_system() {
    let case = Case::released(None);
    let disk = Scratch::new("layout-member");
    let other = disk.path();
    let device = |path: &Path| fs::metadata(path).expect("exists").dev();
    if device(other) == device(case.scratch.path()) {
        return holdfast_storage::test_aids::skipped("there is no second file system");
    }
    symlink(other, &case.layout.member).expect("is made");
    assert_eq!(case.served(), ["old"; 4]);
    assert!(other.join("snap/db/superblock").exists());
    fs::remove_dir_all(other).expect("is removed");
    case.refuses("mount the disk that it leads to");
    fs::create_dir(other).expect("is made");
    assert_eq!(case.served(), [""; 0]);
}

fn succeeds(command: &mut Command) {
    assert!(command.status().expect("runs").success());
}

/// Whether this process has its own mount namespace. If not, runs `test` in a process that has one.
fn has_own_mounts(test: &str) -> bool {
    const INSIDE: &str = "HOLDFAST_TEST_OWN_MOUNTS";
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount"]).env(INSIDE, "1");
        command
    };
    if !unshare().args(["mount", "--version"]).output().is_ok_and(|ran| ran.status.success()) {
        holdfast_storage::test_aids::skipped("this user cannot make a mount namespace");
        return false;
    }
    let program = std::env::current_exe().expect("has a path");
    let ran = unshare().arg(program).arg(test).output().expect("runs");
    assert!(String::from_utf8_lossy(&ran.stdout).contains("ok. 1 passed"), "{ran:?}");
    false
}

#[test]
fn a_mount_point_that_would_have_to_move_is_refused() {
    if !has_own_mounts("a_mount_point_that_would_have_to_move_is_refused") {
        return;
    }

    for name in ["data", "wal"] {
        let case = Case::released(None);
        let mount = case.layout.side.join(name);
        succeeds(Command::new("mount").arg("--bind").arg(&mount).arg(&mount));
        case.move_in();
        case.refuses(&format!("holdfast/{name} is a mount point"));
        case.delete_member();
        case.refuses("mount or link that data");
        case.move_in();
        succeeds(Command::new("umount").arg("--lazy").arg(&mount));
        assert_eq!(case.served(), ["new"; 4], "{name}");
    }
    let case = with_folder_data(false);
    let [data, state] = ["data", layout::DATABASE].map(|name| case.layout.member.join(name));
    let volume = case.scratch.path().join("volume");
    Step::Rename(data.clone(), volume.clone()).run().expect("is moved");
    fs::create_dir(&data).expect("is made");
    for (mount, opens) in [(&data, false), (&state, true)] {
        succeeds(Command::new("mount").arg("--bind").arg(&volume).arg(mount));
        match opens {
            true => assert_eq!(case.served(), ["old"; 4]),
            false => assert!(case.open().is_err_and(|why| why.contains("mount their volume"))),
        }
        succeeds(Command::new("umount").arg("--lazy").arg(mount));
    }
}

#[test]
fn files_are_made_on_a_file_system_without_a_size() {
    use holdfast_storage::disk::{BLOCK, Disk, DiskOp, FileName};
    if !has_own_mounts("files_are_made_on_a_file_system_without_a_size") {
        return;
    }

    let scratch = Scratch::new("no-size");
    succeeds(Command::new("mount").args(["-t", "ramfs", "none"]).arg(scratch.path()));
    let disk = FileDisk::open_with(scratch.path(), Default::default()).expect("opens");
    assert_eq!(disk.space().expect("is reported").total, 0);
    let op = DiskOp::Create { file: FileName::new("wal", "1.seg"), len: BLOCK as u64 };
    disk.perform(op).expect("creates");
    succeeds(Command::new("umount").arg("--lazy").arg(scratch.path()));
}

#[test]
fn no_file_is_moved_while_an_earlier_release_runs() {
    let case = Case::released(None);
    let running = FileDisk::open_with(&case.layout.side, Default::default()).expect("opens");
    let directory = DataDir::prepare(&case.layout.data_dir).expect("is usable");
    assert!(matches!(directory.try_open(FileOptions::default()), Err(Obstacle::Busy(_))));
    assert!(!case.layout.member.exists() && !case.layout.is_fenced());
    drop(running);
    assert_eq!(case.served(), ["old"; 4]);
}

#[test]
fn ambiguous_data_directories_are_refused() {
    let refused = |file: &str, wanted: &str| {
        let case = Case::released(None);
        case.served();
        case.scratch.write(file, "x");
        case.refuses(wanted);
    };
    refused("dir/member/migrating", "is an incomplete copy");
    refused("dir/member/data/superblock", "a backup or a restore of an earlier release");
    refused("dir/member/wal/0-0.wal", "both Holdfast and etcd");
    let case = Case::released(None);
    case.scratch.write("dir/holdfast/disowned", "it has lost its data");
    assert!(case.open().err().expect("is refused").contains("it has lost its data"));
    case.move_in();
    assert_eq!(case.served(), ["new"; 4]);
}
