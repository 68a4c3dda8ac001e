//! Tests that copy, move and link the folders of a stopped member with the tools of an operator.
//!
//! Opening a directory does not read the member's files, so a short text stands for each log.

use std::process::Command;

use holdfast_storage::disk::FileOptions;

use super::*;
use crate::datadir::DataDir;
use crate::scratch::Scratch;

struct Site(Scratch);

impl Site {
    /// A site with a stopped member, whose log has the text "saved".
    fn with_member(data_dir: &str, wal_dir: Option<&str>) -> Site {
        let site = Site(Scratch::in_memory("links"));
        site.add_member(data_dir, wal_dir);
        site
    }

    fn add_member(&self, data_dir: &str, wal_dir: Option<&str>) {
        self.start(data_dir, wal_dir).expect("a new member starts");
        self.0.write(&format!("{data_dir}/member/snap/db/superblock"), "a state");
        self.0.write(&format!("{data_dir}/member/wal/1.seg"), "saved");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn sh(&self, line: &str) {
        let status = Command::new("sh").args(["-ec", line]).current_dir(self.0.path()).status();
        assert!(status.expect("runs").success(), "{line}");
    }

    /// The text of the log that a start gets.
    fn start(&self, data_dir: &str, wal_dir: Option<&str>) -> Result<String, String> {
        let wal_dir = wal_dir.map(|name| self.path(name));
        let directory = DataDir::prepare(&self.path(data_dir))?.with_log(wal_dir.as_deref());
        let disk = directory.served().open(FileOptions::default())?;
        Ok(fs::read_to_string(disk.directory().path().join("wal/1.seg")).unwrap_or_default())
    }

    #[track_caller]
    fn serves(&self, data_dir: &str, wal_dir: Option<&str>, text: &str) {
        for _ in 0..2 {
            assert_eq!(self.start(data_dir, wal_dir).as_deref(), Ok(text));
        }
    }

    #[track_caller]
    fn refuses(&self, data_dir: &str, wal_dir: Option<&str>, part: &str) {
        let refusal = self.start(data_dir, wal_dir).expect_err("is refused");
        assert!(refusal.contains(part), "{refusal}");
    }

    /// The text of the log that the tools read for a member's folder.
    fn read(&self, folder: &str) -> Option<String> {
        let folder = self.path(folder);
        fs::read_to_string(place(&folder).join("1.seg"))
            .ok()
            .filter(|_| original(&folder).is_none())
    }
}

/// Calls `check` with a member of this release, and with one of a release that notes no owner.
fn with_both_releases(data_dir: &str, wal_dir: &str, check: impl Fn(&Site)) {
    check(&Site::with_member(data_dir, Some(wal_dir)));
    let site = Site::with_member(data_dir, Some(wal_dir));
    site.sh(&format!("rm {wal_dir}/{OWNER}"));
    check(&site);
}

#[test]
fn a_log_inside_of_the_data_directory_is_found_within_the_copy() {
    for log in ["/wal", "/member/log", ""] {
        with_both_releases("d", &format!("d{log}"), |site| {
            site.sh("cp -a d b; cp -a b c; printf live >d/member/wal/1.seg");
            assert_eq!(site.read("b/member").as_deref(), Some("saved"), "{log}");
            site.serves("b", Some(&format!("b{log}")), "saved");
            site.serves("d", Some(&format!("d{log}")), "live");
            site.sh("rm -r d");
            assert_eq!(site.read("c/member").as_deref(), Some("saved"), "{log}");
            site.serves("c", None, "saved");
        });
    }
}

#[test]
fn a_copy_uses_the_log_of_its_original_only_if_the_flag_names_it() {
    with_both_releases("d", "fast", |site| {
        site.sh("cp -a d b; cp -a d/member d/member.bak; printf live >fast/1.seg");
        assert_eq!((site.read("b/member"), site.read("d/member.bak")), (None, None));
        assert_eq!(site.read("d/member").as_deref(), Some("live"));
        for wal_dir in [None, Some("empty"), Some("b/member/wal")] {
            site.refuses("b", wal_dir, "seems to be a copy");
        }
        site.sh("mv d d.broken");
        assert_eq!(site.read("b/member"), None, "the original has only another name");
        site.serves("b", Some("fast"), "live");
    });
}

#[test]
fn a_copy_taken_while_files_were_moved_aside_moves_no_file_of_the_original() {
    let site = Site::with_member("d", Some("d/wal"));
    site.sh("cp -a d b; mkdir b/member/lost.new");
    site.serves("b", Some("b/wal"), "");
    assert!(site.path("b/wal/lost/1.seg").exists());
    site.serves("d", Some("d/wal"), "saved");
}

#[test]
fn copies_of_the_data_and_log_directories_start_beside_their_originals() {
    with_both_releases("old/d", "old/wal", |site| {
        site.sh("cp -a old new; printf live >old/wal/1.seg");
        assert_eq!(site.read("new/d/member"), None);
        site.serves("new/d", Some("new/wal"), "saved");
        assert_eq!(site.read("new/d/member").as_deref(), Some("saved"));
        site.serves("old/d", Some("old/wal"), "live");
    });
}

#[test]
fn a_symlink_named_in_the_flags_may_be_pointed_at_a_copy_and_back() {
    let site = Site(Scratch::in_memory("links"));
    site.sh("mkdir old; ln -s old etcd");
    site.add_member("etcd/d", Some("etcd/wal"));
    site.sh("cp -a old new; ln -sfn new etcd; printf live >new/wal/1.seg");
    assert_eq!(site.read("etcd/d/member").as_deref(), Some("live"));
    site.serves("etcd/d", Some("etcd/wal"), "live");
    assert_eq!(site.read("old/d/member"), None);
    site.sh("ln -sfn old etcd");
    site.serves("etcd/d", Some("etcd/wal"), "saved");
}

#[test]
fn a_copy_that_has_run_with_the_log_of_its_original_keeps_that_log() {
    let site = Site::with_member("d", Some("d/wal"));
    site.sh("cp -a d b");
    site.serves("b", Some("d/wal"), "saved");
    site.sh("printf live >d/wal/1.seg");
    assert_eq!(site.read("b/member").as_deref(), Some("live"));
    site.serves("b", Some("d/wal"), "live");
}

#[test]
fn relative_flags_make_a_link_that_survives_a_rename_of_the_parent() {
    let site = Site::with_member("old/d", Some("old/its-log"));
    let cwd = std::env::current_dir().expect("exists");
    let root: PathBuf = cwd.iter().skip(1).map(|_| "..").collect();
    let relative = |name| root.join(site.path(name).strip_prefix("/").expect("is absolute"));
    make(&relative("old/d/member"), &relative("old/its-log")).expect("is linked");
    site.sh("mv old new");
    assert!(are_same(&site.path("new/d/member/wal"), &site.path("new/its-log")));
}

#[test]
fn a_parent_directory_may_be_renamed() {
    with_both_releases("old/d", "old/wal", |site| {
        site.sh("mv old new");
        assert_eq!(site.read("new/d/member").as_deref(), Some("saved"));
        site.serves("new/d", Some("new/wal"), "saved");
    });
}

#[test]
fn a_copy_of_the_log_alone_is_used_unless_it_is_outdated() {
    for wal_dir in [None, Some("fast")] {
        let site = Site::with_member("d", wal_dir);
        site.sh("cp -a d/member/wal/. stale; printf live >d/member/wal/1.seg");
        site.sh("cp -a d/member/wal/. fresh");
        site.refuses("d", Some("stale"), "has no complete copy");
        site.serves("d", Some("fresh"), "live");
        assert!(are_same(&site.path("d/member/wal"), &site.path("fresh")));
    }
}

#[test]
fn a_wal_link_made_by_the_operator_needs_no_flag_and_is_kept() {
    for target in ["../../fast", "$PWD/fast"] {
        for wal_dir in [None, Some("first")] {
            let site = Site::with_member("d", wal_dir);
            let log = wal_dir.unwrap_or("d/member/wal");
            site.sh(&format!("mv {log} fast; ln -sfn \"{target}\" d/member/wal"));
            let link = || fs::read_link(site.path("d/member/wal")).expect("is a link");
            let made = link();
            site.serves("d", None, "saved");
            site.serves("d", Some("fast"), "saved");
            site.sh("cp -a d b; mv d renamed");
            site.refuses("b", None, "seems to be a copy");
            site.serves("renamed", None, "saved");
            site.sh("mv renamed d; mv fast unmounted; mkdir fast");
            site.refuses("d", None, "is its disk mounted?");
            assert_eq!(link(), made);
        }
    }
}

#[test]
fn two_members_do_not_share_a_log() {
    let site = Site::with_member("d", Some("fast"));
    site.add_member("inside", None);
    site.add_member("apart", Some("other"));
    site.refuses("new", Some("fast"), "choose an empty directory");
    site.sh("rm -r inside/member/wal other");
    site.refuses("inside", Some("fast"), "has the log of the data directory");
    site.refuses("apart", Some("fast"), "belongs to other data");
    site.sh("ln -s ../../fast inside/member/wal");
    site.refuses("inside", None, "belongs to the data that last ran in");
    site.refuses("inside", Some("fast"), "has the log of the data directory");
    site.serves("d", Some("fast"), "saved");
}

#[test]
fn an_owner_that_was_noted_without_a_birth_time_is_recognised() {
    let site = Site::with_member("a", Some("fast"));
    site.sh(&format!("sed -i '1,2s/ .*/ 0/' fast/{OWNER}; cp -a a b; mv a moved"));
    assert_eq!(site.read("b/member"), None, "a copy has no log");
    assert_eq!(site.read("moved/member").as_deref(), Some("saved"));
}
