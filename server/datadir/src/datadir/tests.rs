//! Tests of preparing and opening a data directory.

use super::*;
use crate::scratch::Scratch;

#[test]
fn a_new_directory_is_private() {
    let scratch = Scratch::new("new");
    let path = scratch.path().join("deep/default.etcd");
    let dir = DataDir::prepare(&path).expect("is made");
    assert!(dir.warnings.is_empty());
    assert_eq!(fs::metadata(&path).expect("exists").permissions().mode() & 0o777, 0o700);
    assert_eq!(fs::read_dir(&path).expect("reads").count(), 0, "nothing is left behind");
    dir.open(FileOptions::default()).expect("opens");
    assert!(path.join("member/lock").exists());
    assert_eq!(DataDir::prepare(&path), Ok(dir), "a second start finds it as it was");
}

#[test]
fn a_lock_ends_although_a_child_process_has_its_descriptor() {
    let scratch = Scratch::new("inherited");
    let first = lock(scratch.path()).expect("is free");
    let _inherited = first.0.try_clone().expect("is copied");
    assert!(matches!(lock(scratch.path()), Err(Obstacle::Busy(_))));
    drop(first);
    lock(scratch.path()).expect("is free again");
}

#[test]
fn a_start_waits_for_a_directory_that_is_in_use() {
    let scratch = Scratch::new("busy");
    let dir = DataDir::prepare(scratch.path()).expect("is usable");
    let first = dir.open(FileOptions::default()).expect("opens");
    let (tries, tried) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let second = scope.spawn(|| {
            tries.send(()).expect("the test waits for it");
            dir.open(FileOptions::default()).map(drop)
        });
        tried.recv().expect("it starts");
        // If the second start did not wait, it would fail within this time.
        std::thread::sleep(LOOK_AGAIN * 3);
        drop(first);
        assert_eq!(second.join().expect("does not panic"), Ok(()));
    });
}

#[test]
fn a_directory_that_is_marked_as_unusable_is_not_used_again() {
    let scratch = Scratch::new("disowned");
    let dir = DataDir::prepare(scratch.path()).expect("is usable");
    drop(dir.open(FileOptions::default()).expect("opens"));
    scratch.write("member/snap/db/superblock", "state");
    mark_unusable(&dir.holdfast(), &Fault::new("it is", "here", "no good")).expect("is ours");
    let error = dir.open(FileOptions::default()).err().expect("is refused");
    assert!(
        error.text.contains("may not be used again") && error.text.contains("no good"),
        "{error}"
    );
    let cause = dir.acquire(FileOptions::default(), Duration::ZERO).err().expect("is refused");
    assert_eq!(cause.kind, FaultKind::Disowned);
}

#[test]
fn loose_permissions_cause_a_warning() {
    let scratch = Scratch::new("loose");
    fs::set_permissions(scratch.path(), fs::Permissions::from_mode(0o755)).expect("is ours");
    let dir = DataDir::prepare(scratch.path()).expect("is usable");
    let wanted = format!(
        "others may look into --data-dir {} (mode 0755): chmod 0700 it",
        scratch.path().display()
    );
    assert_eq!(dir.warnings, [wanted]);
}

#[test]
fn a_path_that_is_not_a_usable_directory_is_refused() {
    let scratch = Scratch::new("file");
    scratch.write("data", "x");
    let path = scratch.path().join("data");
    let error = DataDir::prepare(&path).expect_err("is a file");
    assert!(
        error.text.ends_with("data is not a directory: move it aside or choose another"),
        "{error}"
    );
    let error = DataDir::prepare(&path.join("below")).expect_err("is below a file");
    assert!(error.text.starts_with("cannot look at --data-dir"), "{error}");
    let kind = |path: &Path| DataDir::at(path).expect_err("is refused").kind;
    assert_eq!(kind(&path), FaultKind::Setting);
    assert!(matches!(kind(&path.join("below")), FaultKind::Disk(_)));
    // These cases fail for root, too, who may ignore permissions.
    let error = DataDir::prepare(Path::new("/proc/holdfast")).expect_err("cannot be made");
    assert!(error.text.starts_with("cannot make --data-dir /proc/holdfast"), "{error}");
    let error = DataDir::prepare(Path::new("/proc")).expect_err("cannot be written");
    assert!(error.text.starts_with("cannot write to --data-dir /proc: "), "{error}");
}

#[test]
fn no_member_starts_from_an_unfinished_restore() {
    let scratch = Scratch::new("unfinished-restore");
    let dir = || DataDir::prepare(scratch.path()).expect("is usable");
    dir().mark_restore().expect("is marked");
    for _ in 0..2 {
        let error =
            dir().served().open(FileOptions::default()).map(drop).expect_err("has no state");
        assert!(error.text.contains("restore again"), "{error}");
        drop(dir().open(FileOptions::default()).expect("the restore goes on"));
    }
    scratch.write("member/snap/db/superblock", "the last file of the restore");
    dir().served().open(FileOptions::default()).expect("is complete");
}

#[test]
fn no_new_member_starts_inside_the_folder_of_another() {
    let scratch = Scratch::new("too-deep");
    scratch.write("member/snap/db/superblock", "a state");
    let inner = scratch.path().join("member");
    let open = || DataDir::prepare(&inner)?.served().open(FileOptions::default());
    assert!(open().is_err_and(|error| error.text.contains("name the directory above")));
    assert!(!inner.join("member").exists());
    scratch.write("member/member/snap/db/superblock", "a member that has run here");
    open().expect("existing data keeps opening");
}
