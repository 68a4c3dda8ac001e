//! Recognises the files of an interrupted restore, and removes them so that it can be repeated.
//!
//! Laws:
//!  1. No member starts from these files.
//!  2. Nothing is removed unless each file provably belongs to that restore.
//!  3. The files that give this proof are removed last, so the removal can be interrupted, too.
//!  4. The mark `restored` stays. Without it, a member would start with an empty store.
//!
//! Worked example: `member` has `restored` and no superblock. Its `log-id` equals the one in
//! `--wal-dir`. The segments go first, and then both ids. `restored` and `lock` stay.

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_core::store::Cause;
use holdfast_storage::disk::FileName;

use super::cause::unfit;
use super::layout::{
    DATABASE, Layout, RESTORED, exists, has_extension, has_superblock, is_readme, names,
};
use super::link::{self, OWNER};
use super::log::{ID, MARK, are_same, id_in};
use super::steps::{self, Step};
use super::{ARCHIVED, DISOWNED, lock};

/// What a restore makes in `member`, in the order of removal.
const IN_MEMBER: [&str; 10] =
    ["data", "past", "probe", "snap", "wal", ID, ARCHIVED, DISOWNED, RESTORED, "lock"];

/// What a restore writes into `--wal-dir` before the log, in the order of removal.
const BEFORE_LOG: [&str; 3] = [ID, OWNER, MARK];

/// Refuses the files of a restore that has not written its state. Otherwise a start would mistake
/// the first files of the restore for a new member, and serve an empty store.
pub(crate) fn refuse(member: &Path) -> Result<(), Cause> {
    if !is_interrupted(member)? {
        return Ok(());
    }
    Err(unfit(format!(
        "the restore into {} has not finished. Unless it still runs, restore again. If that is \
         refused, or to start with an empty store, move that folder and any files in --wal-dir aside",
        member.display()
    )))
}

fn is_interrupted(member: &Path) -> Result<bool, Cause> {
    Ok(exists(&member.join(RESTORED))? && !has_superblock(member)?)
}

/// Removes the files of an interrupted or failed restore. Changes nothing if that restore still runs.
pub(crate) fn clear(layout: &Layout, wal_dir: Option<&Path>) -> Result<(), Cause> {
    let member = &layout.member;
    // A power cut on btrfs can lose the lock file, and keep a newer file that was synced.
    let has_begun =
        ["lock", "restored.new", RESTORED].iter().any(|name| member.join(name).exists());
    let Some(Ok(_lock)) = has_begun.then(|| lock(member)) else { return Ok(()) };
    let (inside, usual_log) = (names(member)?, member.join("wal"));
    // An earlier release writes its mark under another name first.
    let is_early =
        inside.iter().all(|file| file.ends_with("lock") || file.ends_with("restored.new"));
    let wal_dir = wal_dir.filter(|log| usual_log.is_symlink() || !are_same(log, &usual_log));
    let log = wal_dir.map_or(Ok(Vec::new()), names)?;
    if !(is_early || is_unused(member, &log)? || is_interrupted(member)?)
        || !has_only_own_files(member)?
        || !wal_dir.map_or(Ok(true), |folder| is_own_log(member, folder))?
    {
        return Ok(());
    }
    for (mut files, order) in [(log, &BEFORE_LOG[..]), (inside, &IN_MEMBER[..])] {
        files.retain(|file| *file != member.join(RESTORED) && *file != member.join("lock"));
        files.sort_by_key(|file| order.iter().position(|name| file.ends_with(name)));
        steps::run(&Vec::from_iter(files.into_iter().map(Step::Remove)))?;
    }
    // The next restore needs an empty data directory.
    if let Some(log) = wal_dir.filter(|log| link::is_in(log, &layout.data_dir)) {
        let _ = fs::remove_dir(log);
    }
    Ok(())
}

/// Whether a start has made these folders, and was refused before it wrote a state or a log. Its
/// refusal may ask for a restore. `log` has the files in `--wal-dir`.
fn is_unused(member: &Path, log: &[PathBuf]) -> Result<bool, Cause> {
    Ok(are_among(&names(member)?, &["lock", "snap", "wal", ID, DISOWNED, ARCHIVED])
        && names(&member.join(DATABASE)).is_ok_and(|files| are_among(&files, &["README"]))
        && names(&member.join("wal")).is_ok_and(|files| are_among(&files, &BEFORE_LOG))
        && are_among(log, &BEFORE_LOG))
}

fn has_only_own_files(member: &Path) -> Result<bool, Cause> {
    let (database, log) = (member.join(DATABASE), member.join("wal"));
    let is_of_state = |file: &PathBuf| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        FileName::new("data", &name).is_own() || is_readme(file)
    };
    Ok(are_among(&names(member)?, &IN_MEMBER)
        && names(&member.join("snap"))?.iter().all(|file| *file == database && file.is_dir())
        && names(&database)?.iter().all(is_of_state)
        && (log.is_symlink() || names(&log)?.iter().all(|file| is_of_log(file))))
}

/// Whether all files in `log` come from the restore into `member`. Only equal ids prove that for
/// segments: the path may lead to another volume by now, or another member may use the folder.
fn is_own_log(member: &Path, log: &Path) -> Result<bool, Cause> {
    let files = names(log)?;
    Ok(match id_in(log)? {
        Some(id) => id_in(member)? == Some(id) && files.iter().all(|file| is_of_log(file)),
        None => {
            are_among(&files, &BEFORE_LOG)
                && link::named_by(log).is_none_or(|named| link::is_in(member, &named))
        }
    })
}

fn is_of_log(file: &Path) -> bool {
    let is_named = |names: &[&str]| is_among(file, names);
    file.is_file()
        && (has_extension(file, &["seg", "new"])
            || is_named(&["end", "reserve"])
            || is_named(&BEFORE_LOG))
}

fn are_among(files: &[PathBuf], names: &[&str]) -> bool {
    files.iter().all(|file| is_among(file, names))
}

/// A file has the extension `new` until it is complete.
fn is_among(file: &Path, names: &[&str]) -> bool {
    names.iter().any(|name| file.ends_with(name) || file.ends_with(format!("{name}.new")))
}

#[cfg(test)]
mod tests {
    use holdfast_storage::disk::FileOptions;

    use super::*;
    use crate::datadir::DataDir;
    use crate::scratch::Scratch;

    #[test]
    fn only_the_files_of_an_interrupted_restore_are_removed() {
        // Each case has the files in `member`, and whether they go.
        let cases: [(&[&str], bool); 16] = [
            (&["lock"], true),
            (&["restored.new"], true),
            (&["restored"], true),
            (&["lock", "restored.new"], true),
            (&["lock", "restored", "snap/db/README.new", "log-id.new"], true),
            (&["lock", "restored", "data/1.values", "wal/1.seg", "past/data/superblock"], true),
            (&["lock", "restored", "data/1.values", "data/superblock"], false),
            (&["lock", "restored", "data/1.values", "backup.db"], false),
            (&["lock", "restored", "snap/backup.db"], false),
            (&["lock", "restored", "snap/db"], false),
            (&["lock", "restored", "disowned", "snap/db/000000000000002a.values"], true),
            (&["lock", "restored", "snap/db/superblock"], false),
            (&["lock", "restored", "snap/db/backup.db"], false),
            (&["lock", "restored", "wal/1.wal"], false),
            (&["lock", "data/1.values", "wal/1.seg"], false),
            (&["snap/db", "wal/1.wal"], false),
        ];
        for (files, is_cleared) in cases {
            let scratch = Scratch::new("interrupted-restore");
            files.iter().for_each(|file| scratch.write(&format!("member/{file}"), ""));
            let layout = Layout::of(scratch.path());
            clear(&layout, None).expect("the files can be removed");
            let left = files.iter().filter(|file| layout.member.join(file).exists()).count();
            let marks = files.iter().filter(|file| ["lock", "restored"].contains(file)).count();
            assert_eq!(left, if is_cleared { marks } else { files.len() }, "{files:?}");
            assert_eq!(layout.is_free(), is_cleared, "{files:?}");
        }
    }

    #[test]
    fn the_file_of_an_interrupted_write_check_does_not_block_a_restore() {
        for (name, text, is_free) in
            [(".touch-12", "", true), (".touch-12", "data", false), (".touch-me", "", false)]
        {
            let scratch = Scratch::new("interrupted-check");
            scratch.write(name, text);
            assert_eq!(Layout::of(scratch.path()).is_free(), is_free, "{name}: {text}");
        }
    }

    #[test]
    fn a_restore_is_removed_with_its_log_unless_it_still_runs() {
        for log in ["log", "data/log", "data/member/wal"] {
            let scratch = Scratch::new("running-restore");
            let (layout, log) =
                (Layout::of(&scratch.path().join("data")), scratch.path().join(log));
            let directory =
                DataDir::prepare(&layout.data_dir).expect("is made").with_log(Some(&log));
            directory.mark_restore().expect("is marked");
            let running = directory.open(FileOptions::default()).expect("a restore begins");
            fs::create_dir_all(&log).expect("is made");
            fs::write(log.join("1.seg"), "entries").expect("is written");
            clear(&layout, Some(&log)).expect("it does nothing");
            assert!(layout.member.join(RESTORED).exists() && log.join("1.seg").exists());
            drop(running);
            // A child process that another test is starting may still have the lock.
            while lock(&layout.member).is_err() {
                std::thread::yield_now();
            }
            clear(&layout, Some(&log)).expect("the files can be removed");
            assert!(layout.is_free() && names(&log) == Ok(Vec::new()), "{log:?}");
        }
    }

    #[test]
    fn a_log_stays_unless_the_restore_has_written_all_of_it() {
        let changes: [fn(&Scratch); 4] = [
            |scratch| scratch.write("log/log-id", "of a member that was made later\n"),
            |scratch| fs::remove_file(scratch.path().join("log/log-id")).expect("exists"),
            |scratch| scratch.write("log/backup.db", ""),
            |scratch| scratch.write("log/replaced/1.seg", ""),
        ];
        for change in changes {
            let scratch = Scratch::new("foreign-log");
            let [data, log] = ["data", "log"].map(|name| scratch.path().join(name));
            let directory = DataDir::prepare(&data).expect("is made").with_log(Some(&log));
            directory.mark_restore().expect("is marked");
            drop(directory.open(FileOptions::default()).expect("a restore begins"));
            scratch.write("log/1.seg", "entries");
            change(&scratch);
            clear(&Layout::of(&data), Some(&log)).expect("it does nothing");
            assert!(log.join("1.seg").exists() && data.join("member/restored").exists());
        }
    }
}
