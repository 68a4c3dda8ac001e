//! `--wal-dir`: keeps the log in a directory of its own, for example on another disk.
//!
//! `<data-dir>/member/wal` is then a symbolic link to it. The operator may also make that link, and
//! leave the flag out. [`super::link`] tells where the link of a copy leads.
//!
//! Laws: (1) the flag says where the log is, but the start is refused if the member's own log is
//! elsewhere and differs; (2) a copy uses the log of its original only if the flag names that log;
//! (3) a member writes the file [`MARK`] into its log directory. If there is neither that file nor a
//! log, the start is refused: the disk is probably not mounted; (4) the log of a member that was reset
//! or restored is set aside, and never read with the new data; (5) the member's folder and its log
//! directory have the same random [`ID`], so data that is moved back is never read with the log of
//! its successor.
//!
//! Worked example: a member was started with `--wal-dir=/fast/wal`. Without the flag its start is
//! refused, and the message says that its log is in `/fast/wal`. After `cp -a /fast/wal /faster/wal`
//! it starts with `--wal-dir=/faster/wal`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use holdfast_core::store::{Cause, FaultKind};
use holdfast_member::identity;
use holdfast_storage::disk::make_folder;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use tracing::warn;

use super::cause::{advised, failed, unfit};
use super::layout::{
    Layout, exists, has_extension, has_state_files, has_superblock, names, text_of,
};
use super::link::{self, OWNER, is_in};
use super::steps::{self, REPLACED, Step};
use super::{Obstacle, exclusive, lost, outdated};

/// The file that marks a log directory. It names the data directory that the log belongs to.
pub(super) const MARK: &str = "data-dir";

/// The file that ties a log directory to a member's folder. It moves with the log's files.
pub(super) const ID: &str = "log-id";

const EXTENSIONS_OF_ETCD: [&str; 3] = ["wal", "tmp", "broken"];

/// The name that the old folder `wal` gets when `--wal-dir` names a copy of the log in it.
const FORMER: &str = "wal.former";

/// The directory that `wal` in `folder` must link to, if any. `--wal-dir=<data-dir>/member/wal`
/// names the default place, and so needs no link.
pub(super) fn wanted<'a>(
    layout: &Layout,
    folder: &Path,
    wal_dir: Option<&'a Path>,
) -> Option<&'a Path> {
    let is_member = |path: &Path| {
        are_same(path, &layout.member)
            || (path.ends_with("member")
                && path.parent().is_some_and(|above| are_same(above, &layout.data_dir)))
    };
    let is_usual = |path: &&Path| path.ends_with("wal") && path.parent().is_some_and(is_member);
    wal_dir.filter(|path| folder.join("wal").is_symlink() || !is_usual(path))
}

/// Sets the log in `wal_dir` aside, if it belongs to the previous member of this data directory
/// (law 4). `folder` has the new member's files.
pub(super) fn succeed(folder: &Path, wal_dir: &Path) -> Result<(), Obstacle> {
    let steps = succession(folder, wal_dir)?;
    if steps.is_empty() {
        return Ok(());
    }
    let _lock = exclusive(File::open(wal_dir), wal_dir)?;
    steps::run(&steps)?;
    warn!(
        "this member was reset or restored. Its former log is in {}: delete it when you do not \
         need it any more",
        wal_dir.join(REPLACED).display()
    );
    Ok(())
}

/// The steps of [`succeed`]. A restored member may bring a log along, which moves to `wal_dir`.
pub(super) fn succession(folder: &Path, wal_dir: &Path) -> Result<Vec<Step>, Cause> {
    let (link, moved) = (folder.join("wal"), folder.join("wal.moved"));
    let is_ours = link::named_by(wal_dir).is_some_and(|named| is_in(folder, &named));
    if !is_ours || link.is_symlink() || are_same(&link, wal_dir) {
        return Ok(Vec::new());
    }
    let brings_log = !own_files(&link)?.is_empty();
    if !brings_log && has_superblock(folder)? {
        // The member's own log was moved to `wal_dir`, by the operator or by these steps.
        return Ok(exists(&moved)?.then_some(Step::Remove(moved)).into_iter().collect());
    }
    let (retiring, replaced) = (wal_dir.join("replaced.new"), wal_dir.join(REPLACED));
    let (former, mut steps) = (own_files(wal_dir)?, Vec::new());
    if exists(&moved)? {
        // The former log is set aside already, and these files are an incomplete copy.
        steps.extend(former.into_iter().map(Step::Remove));
    } else if !former.is_empty() || exists(&retiring)? {
        steps.extend([Step::Remove(replaced.clone()), Step::Folder(retiring.clone())]);
        let aside = |file: &PathBuf| Step::Rename(file.clone(), steps::inside(&retiring, file));
        steps.extend(former.iter().map(aside));
        steps.push(Step::Rename(retiring, replaced));
    }
    if brings_log {
        steps.push(Step::Folder(moved.clone()));
        steps.extend(steps::copying(&link, wal_dir)?);
        steps.extend([Step::Rename(link, moved.clone()), Step::Remove(moved)]);
    }
    Ok(steps)
}

/// Refuses a log whose id differs from that of `folder`, because it belongs to other data (law 5).
pub(crate) fn check_id(folder: &Path) -> Result<(), Cause> {
    compare_ids(folder, &link::place(folder)).map(drop).map_err(|cause| advised(cause, folder))
}

/// Fails if the ids of `folder` and `log` differ. Returns whether both have an id. Earlier releases
/// wrote no ids.
fn compare_ids(folder: &Path, log: &Path) -> Result<bool, Cause> {
    match (id_in(folder)?, id_in(log)?) {
        (Some(ours), Some(theirs)) if ours != theirs => Err(unfit(format!(
            "the log in {0} belongs to other data than {1}. A reset or a restore moves the \
             former log to {0}/{REPLACED}. If the file {ID} there equals {1}/{ID}, move the \
             files of {0} away, and move those of {REPLACED} in",
            real(log).display(),
            folder.display()
        ))),
        (ours, theirs) => Ok(ours.is_some() && theirs.is_some()),
    }
}

/// Refuses a `folder` whose linked log directory has no log.
pub(crate) fn check_mounted(folder: &Path) -> Result<(), Cause> {
    let is_missing = folder.join("wal").is_symlink() && has_log(&link::place(folder)) == Ok(false);
    if is_missing { Err(unmounted(folder)) } else { Ok(()) }
}

fn unmounted(folder: &Path) -> Cause {
    let link = folder.join("wal");
    let place = fs::read_link(&link).map_or(link, |target| folder.join(target));
    unfit(format!(
        "the log of this data directory is in {}, but there is none: is its disk mounted?",
        place.display()
    ))
}

/// Refuses a copy whose link leads to the log of its original (law 2). `or_else` is appended to the
/// advice.
pub(crate) fn refuse_copy(folder: &Path, or_else: &str) -> Result<(), Cause> {
    let Some(original) = link::original(folder) else { return Ok(()) };
    Err(unfit(format!(
        "{0} seems to be a copy, and its link `wal` leads to {1}. That log belongs to the data that \
         last ran in {2}, and may have later writes. Replace the link by the copy of the log that was \
         made with {0}. {or_else}",
        folder.display(),
        real(&link::place(folder)).display(),
        original.display()
    )))
}

/// The steps that give `folder` and its linked log directory the same id, where one is missing.
pub(super) fn tying(folder: &Path) -> Result<Vec<Step>, Cause> {
    let link = folder.join("wal");
    if !link.is_symlink() {
        return Ok(Vec::new());
    }
    let write = |place: &Path, id: String| Step::Write(place.join(ID), id);
    Ok(match (id_in(folder)?, id_in(&link)?) {
        (Some(_), Some(_)) => Vec::new(),
        (Some(id), None) => vec![write(&link, id)],
        (None, Some(id)) => vec![write(folder, id)],
        (None, None) => {
            let id = random_id()?;
            vec![write(folder, id.clone()), write(&link, id)]
        }
    })
}

/// A line of text that no other data directory has.
fn random_id() -> Result<String, Cause> {
    let number = identity::random().map_err(|error| FaultKind::Other.because(error))?;
    Ok(format!("{number:016x}\n"))
}

pub(super) fn id_in(folder: &Path) -> Result<Option<String>, Cause> {
    text_of(&folder.join(ID))
}

/// Whether a member has used this directory as its `--wal-dir`.
pub(crate) fn is_marked(folder: &Path) -> bool {
    folder.join(MARK).exists()
}

/// The files in a folder, except for those that identify a log directory and those of etcd.
pub(super) fn own_files(folder: &Path) -> Result<Vec<PathBuf>, Cause> {
    let mut files = names(folder)?;
    files.retain(|file| {
        file.is_file() && !file.ends_with(MARK) && !file.ends_with(OWNER) && !is_etcd_s(file)
    });
    Ok(files)
}

/// Refuses a `--wal-dir` that exists, and that this user cannot keep files in. Changes nothing,
/// because another process may use the directory.
pub fn refuse_unusable(wal_dir: &Path) -> Result<(), Cause> {
    let all = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
    match fs::read_dir(wal_dir).and_then(|_| Ok(accessat(CWD, wal_dir, all, AtFlags::EACCESS)?)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(unusable(wal_dir, &error)),
        _ => Ok(()),
    }
}

/// Makes `wal` in `folder` lead to the log that `--wal-dir` or the operator's link names.
///
/// # Errors
/// The log is elsewhere or in use, or the directory cannot be used.
pub(super) fn link_to_log(folder: &Path, wal_dir: Option<&Path>) -> Result<(), Obstacle> {
    let (link, place) = (folder.join("wal"), link::place(folder));
    let is_link = |path: &Path| {
        path.ends_with("wal") && path.parent().is_some_and(|above| are_same(above, folder))
    };
    let (log, checked) = match wal_dir {
        _ if !link.is_symlink() && wal_dir.is_none_or(|path| are_same(path, &link)) => {
            return compare_ids(folder, &link).map(drop).map_err(Obstacle::OfLog);
        }
        Some(path) if !(link.is_symlink() && is_link(path)) => (path, check_flag(folder, path)),
        _ => (place.as_path(), check_link(folder, wal_dir.is_some())),
    };
    checked.map_err(Obstacle::OfLog)?;
    if !are_same(&link, log) {
        make_folder(log).map_err(|error| Obstacle::OfLog(unusable(log, &error)))?;
    }
    // If this data directory is a copy, its original may be running with this log.
    let _lock = exclusive(File::open(log), log)?;
    take(folder, log, wal_dir.is_some()).map_err(Obstacle::OfLog)
}

/// Checks that the link in `folder` may be followed. `is_named`: `--wal-dir` names the link itself.
fn check_link(folder: &Path, is_named: bool) -> Result<(), Cause> {
    let place = link::place(folder);
    refuse_copy(folder, NAME_IT)?;
    let is_new = place.is_dir() && !has_superblock(folder)? && id_in(folder)?.is_none();
    if !has_log(&place)? && !is_new {
        return Err(unmounted(folder));
    }
    if !is_named && place == folder.join("wal") && link::is_from_flag(folder) {
        return Err(unfit(format!(
            "the log of this data directory is in {0}: start with --wal-dir={0}",
            real(&place).display()
        )));
    }
    compare_ids(folder, &place).map(drop)
}

const NAME_IT: &str = "To use the original's log nevertheless, name it with --wal-dir";

/// Refuses `wal_dir` unless it is empty or has this member's log. Recovery checks later whether a
/// log without an id belongs to this member.
fn check_flag(folder: &Path, wal_dir: &Path) -> Result<(), Cause> {
    let (link, place) = (folder.join("wal"), link::place(folder));
    let is_there = has_log(wal_dir)?;
    match has_log(&place)? {
        false if !is_there && link.is_symlink() && has_state_files(folder)? => {
            return Err(unmounted(folder));
        }
        true if !is_there => {
            refuse_copy(folder, NAME_IT)?;
            return Err(moved(&place, wal_dir));
        }
        true if !are_same(&place, wal_dir)
            && link::original(folder).is_none()
            && !has_same_files(&place, wal_dir)? =>
        {
            return Err(moved(&place, wal_dir));
        }
        _ => {}
    }
    let has_our_id = compare_ids(folder, wal_dir)?;
    let is_ours = has_our_id || are_same(&link, wal_dir);
    let is_moved = is_there && has_superblock(folder)?;
    if !is_ours && !is_moved {
        refuse_filled(wal_dir)?;
    }
    match link::user_of(wal_dir).filter(|other| !has_our_id && !is_in(folder, other)) {
        Some(other) => Err(unfit(format!(
            "--wal-dir {} has the log of the data directory {}: choose another",
            wal_dir.display(),
            other.display()
        ))),
        None => Ok(()),
    }
}

fn refuse_filled(wal_dir: &Path) -> Result<(), Cause> {
    // The root of a file system may have the folder `lost+found`. A log of etcd is still here while its
    // data is imported. `--wal-dir` may also be the data directory itself.
    let known = [MARK, "data-dir.new", OWNER, "lost+found", REPLACED, "member", "holdfast"];
    for file in names(wal_dir)? {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let is_aside =
            lost::is_folder(&name) || is_leftover(&name) || name.starts_with(outdated::FOLDER);
        if !known.contains(&&*name) && !is_aside && !is_etcd_s(&file) {
            return Err(unfit(format!(
                "--wal-dir {} holds {name} already: choose an empty directory",
                wal_dir.display()
            )));
        }
    }
    Ok(())
}

/// Whether `name` is a folder for old files that were left when a backup was unpacked over them.
fn is_leftover(name: &str) -> bool {
    let is_id = |id: &str| id.len() == 8 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    name.strip_prefix("leftover.").is_some_and(is_id)
}

/// Whether `copy` has each file of the log in `place`. An older copy lacks acknowledged entries.
fn has_same_files(place: &Path, copy: &Path) -> Result<bool, Cause> {
    let read = |file: &Path| fs::read(file).map_err(|error| failed("read", file, &error));
    for file in own_files(place)? {
        let other = steps::inside(copy, &file);
        if !exists(&other)? || read(&file)? != read(&other)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Records in `log` that it belongs to `folder`, and links `folder` to it.
fn take(folder: &Path, log: &Path, has_flag: bool) -> Result<(), Cause> {
    let link = folder.join("wal");
    let noted = if are_same(&link, log) {
        let is_from_flag = link::is_from_flag(folder);
        link::mark(folder, log).and_then(|()| link::note_owner(folder, is_from_flag))
    } else {
        if link.is_dir() && !link.is_symlink() {
            vacate(folder, log)?;
        }
        Step::Folder(folder.to_path_buf()).run()?;
        link::mark(folder, log)?;
        link::make(folder, log)?;
        link::note_owner(folder, has_flag)
    };
    // A failure is only logged, so that the member can start on a full disk. The next start retries.
    if let Err(error) = noted {
        warn!(%error, "the owner of the log directory could not be noted");
    }
    Ok(())
}

/// Frees the name `wal` for a link to `log`. `log` already has all files of the folder `wal`.
fn vacate(folder: &Path, log: &Path) -> Result<(), Cause> {
    let (inside, former) = (folder.join("wal"), folder.join(FORMER));
    if !has_log(&inside)? {
        // The log was moved, or a first start was interrupted.
        return fs::remove_dir(&inside).map_err(|_| moved(&inside, log));
    }
    steps::run(&[Step::Remove(former.clone()), Step::Rename(inside, former.clone())])?;
    warn!(
        "--wal-dir has a copy of the log. The former files are in {}: delete them when you do not \
         need them any more",
        former.display()
    );
    Ok(())
}

/// Whether a folder has the file `data-dir` of a log directory, or a file of a log.
fn has_log(folder: &Path) -> Result<bool, Cause> {
    Ok(names(folder)?.iter().any(|file| file.ends_with(MARK) || has_extension(file, &["seg"])))
}

pub(super) fn are_same(one: &Path, other: &Path) -> bool {
    one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

/// A path for a message, in a form that does not depend on the working directory.
fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_path_buf())
}

/// Whether a file is part of a log of etcd. A log that cannot be imported was refused before.
pub(super) fn is_etcd_s(name: &Path) -> bool {
    has_extension(name, &EXTENSIONS_OF_ETCD)
}

fn moved(from: &Path, to: &Path) -> Cause {
    unfit(format!(
        "the log of this data directory is in {0}, and --wal-dir {1} has no complete copy of it. Start \
         with the log where it is, or stop the member, move all files of {0} to {1}, which must be \
         empty, and start again. To go back to an older log in {1}, move {0} away",
        real(from).display(),
        to.display()
    ))
}

fn unusable(path: &Path, error: &io::Error) -> Cause {
    failed("use --wal-dir", path, error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scratch::Scratch;
    use holdfast_storage::disk::rename_file;

    fn link_to_log(folder: &Path, wal_dir: Option<&Path>) -> Result<(), String> {
        super::link_to_log(folder, wal_dir).map_err(|obstacle| match obstacle {
            Obstacle::OfLog(cause) => cause.text,
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn a_start_is_refused_unless_wal_dir_names_the_directory_of_the_log() {
        let scratch = Scratch::new("wal-dir");
        let [data, fast, other] =
            ["data/holdfast", "fast/wal", "other"].map(|name| scratch.path().join(name));
        link_to_log(&data, Some(&fast)).expect("is linked");
        assert_eq!(fs::read_link(data.join("wal")).expect("is a link"), fast);
        link_to_log(&data, Some(&fast)).expect("is where it was");
        let refused = link_to_log(&data, None).expect_err("the flag is missing");
        assert!(
            refused.ends_with(&format!("start with --wal-dir={}", fast.display())),
            "{refused}"
        );
        let refused = link_to_log(&data, Some(&other)).expect_err("is elsewhere");
        assert!(refused.contains("Start with the log where it is, or stop"), "{refused}");
        fs::remove_file(fast.join(MARK)).expect("is there");
        scratch.write("data/holdfast/snap/db/superblock", "x");
        let refused = link_to_log(&data, Some(&fast)).expect_err("an empty mount point");
        assert!(refused.ends_with("is its disk mounted?"), "{refused}");
    }

    #[test]
    fn wal_dir_is_refused_while_the_log_is_inside_the_data_directory() {
        let scratch = Scratch::new("wal-inside");
        let (data, fast) = (scratch.path().join("holdfast"), scratch.path().join("fast"));
        link_to_log(&data, None).expect("there is nothing to do");
        assert!(!data.exists());
        fs::create_dir_all(data.join("wal")).expect("is made");
        link_to_log(&data, Some(&data.join("wal"))).expect("is where it is without the flag");
        scratch.write("holdfast/wal/0000000000000001.seg", "x");
        let refused = link_to_log(&data, Some(&fast)).expect_err("there is a log");
        assert!(refused.contains("Start with the log where it is"), "{refused}");
        fs::remove_file(data.join("wal/0000000000000001.seg")).expect("is there");
        link_to_log(&data, Some(&fast)).expect("an empty folder is no log");
    }

    /// Follows the advice in the refusal, for a log inside of the data directory, and then for one
    /// outside.
    #[test]
    fn a_log_that_was_moved_is_found_by_the_flag() {
        let scratch = Scratch::new("wal-moved");
        let data = scratch.path().join("data/holdfast");
        scratch.write("data/holdfast/data/superblock", "x");
        scratch.write("data/holdfast/wal/0000000000000001.seg", "x");
        let mut place = data.join("wal");
        for name in ["fast", "faster"] {
            let next = scratch.path().join(name);
            let refused = link_to_log(&data, Some(&next)).expect_err("the log is elsewhere");
            assert!(refused.contains("move all files of"), "{refused}");
            fs::create_dir_all(&next).expect("is made");
            for file in fs::read_dir(&place).expect("is read") {
                let file = file.expect("is read");
                rename_file(&file.path(), &next.join(file.file_name())).expect("is moved");
            }
            link_to_log(&data, Some(&next)).expect("is found");
            assert_eq!(fs::read_link(data.join("wal")).expect("is a link"), next);
            link_to_log(&data, Some(&next)).expect("is where it was");
            place = next;
        }
    }

    #[test]
    fn the_log_of_another_data_directory_is_refused() {
        let scratch = Scratch::new("wal-neighbour");
        let [one, other] = ["one/holdfast", "other/holdfast"].map(|name| scratch.path().join(name));
        let log = scratch.path().join("fast");
        link_to_log(&one, Some(&log)).expect("is linked");
        scratch.write("other/holdfast/data/superblock", "x");
        let refused = link_to_log(&other, Some(&log)).expect_err("has another member's log");
        assert!(refused.contains("has the log of the data directory"), "{refused}");
        assert!(!other.join("wal").exists());
    }

    #[test]
    fn a_wal_dir_with_only_files_that_were_set_aside_counts_as_empty() {
        let scratch = Scratch::new("wal-aside");
        for folder in ["replaced", "lost", "leftover.0123abcd"] {
            scratch.write(&format!("{folder}/1.seg"), "x");
        }
        assert_eq!(refuse_filled(scratch.path()), Ok(()));
        scratch.write("leftover.mine/1.seg", "x");
        assert!(refuse_filled(scratch.path()).is_err());
    }

    #[test]
    fn another_member_s_log_is_refused() {
        let scratch = Scratch::new("wal-taken");
        scratch.write("fast/0000000000000001.seg", "x");
        let refused =
            link_to_log(&scratch.path().join("holdfast"), Some(&scratch.path().join("fast")));
        let refused = refused.expect_err("there is a log");
        assert!(
            refused.ends_with("holds 0000000000000001.seg already: choose an empty directory"),
            "{refused}"
        );
        assert!(!scratch.path().join("holdfast").exists());
    }
}
