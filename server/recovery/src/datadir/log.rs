//! `--wal-dir`: keeps the log in a directory of its own, for example on another disk.
//!
//! `<data-dir>/member/wal` is then a symbolic link to it. So the data directory itself says where
//! its log is.
//!
//! Laws: (1) the flag and the data directory agree, or the start is refused; (2) a log that was
//! moved while the member was stopped is used in the directory that the flag names; (3) a member
//! writes the file [`MARK`] into its log directory. If there is neither that file nor a log, the
//! start is refused: the disk is probably not mounted; (4) the log of a member that was reset or
//! restored is set aside, and never read with the new data; (5) the member's folder and its log
//! directory have the same random [`ID`], so data that is moved back is never read with the log of
//! its successor.
//!
//! Worked example: a member was started with `--wal-dir=/fast/wal`. Without the flag its start is
//! refused, and the message says that its log is in `/fast/wal`. After `mv /fast/wal /faster/wal`
//! it starts with `--wal-dir=/faster/wal`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use holdfast_member::identity;
use holdfast_storage::disk::{make_folder, rename_file, write_file};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use tracing::warn;

use super::layout::{Layout, SUPERBLOCK, exists, has_extension, names};
use super::steps::{self, REPLACED, Step};
use super::{Obstacle, exclusive};

/// The file that marks a log directory. It names the data directory that the log belongs to.
pub(super) const MARK: &str = "data-dir";

/// The file that ties a log directory to a member's folder. It moves with the log's files.
pub(super) const ID: &str = "log-id";

pub(super) const EXTENSIONS_OF_ETCD: [&str; 3] = ["wal", "tmp", "broken"];

/// The place of a data directory's log.
enum Log {
    /// There is none yet.
    Nowhere,
    /// Below the data directory.
    Inside,
    Elsewhere(PathBuf),
}

/// The directory that the log of `folder` needs a link to. `--wal-dir=<data-dir>/member/wal` names
/// the usual place, and so needs none.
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

/// Makes room for a new member's log, if `wal_dir` has the log of the member that was in this data
/// directory before (law 4). `folder` has the new member's files.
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
pub(super) fn succession(folder: &Path, wal_dir: &Path) -> Result<Vec<Step>, String> {
    let (link, moved) = (folder.join("wal"), folder.join("wal.moved"));
    let is_ours = named_by(wal_dir).is_some_and(|named| are_same(&named, data_dir_of(folder)));
    if !is_ours || link.is_symlink() || are_same(&link, wal_dir) {
        return Ok(Vec::new());
    }
    let brings_log = !own_files(&link)?.is_empty();
    if !brings_log && exists(&folder.join(SUPERBLOCK))? {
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

/// Refuses a log that belongs to other data than that in `folder` (law 5). Earlier releases wrote
/// no ids, so a missing id is accepted.
pub(crate) fn check_id(folder: &Path) -> Result<(), String> {
    let link = folder.join("wal");
    match (id_in(folder)?, id_in(&link)?) {
        (Some(ours), Some(theirs)) if ours != theirs => {
            let place = link.canonicalize().unwrap_or(link);
            Err(format!(
                "the log in {0} belongs to other data than {1}. A reset or a restore moves the \
                 former log to {0}/{REPLACED}. If the file {ID} there equals {1}/{ID}, move the \
                 files of {0} away, and move those of {REPLACED} in",
                place.display(),
                folder.display()
            ))
        }
        _ => Ok(()),
    }
}

/// Refuses a `folder` whose linked log directory has no log.
pub(crate) fn check_mounted(folder: &Path) -> Result<(), String> {
    match fs::read_link(folder.join("wal")) {
        Ok(place) if !has_log(&folder.join("wal")).unwrap_or(true) => Err(unmounted(&place)),
        _ => Ok(()),
    }
}

fn unmounted(place: &Path) -> String {
    let place = place.display();
    format!("the log of this data directory is in {place}, but there is none: is its disk mounted?")
}

/// The steps that give `folder` and its linked log directory the same id, where one is missing.
pub(super) fn tying(folder: &Path) -> Result<Vec<Step>, String> {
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
            let id = format!("{:016x}\n", identity::random().map_err(|error| error.to_string())?);
            vec![write(folder, id.clone()), write(&link, id)]
        }
    })
}

fn id_in(folder: &Path) -> Result<Option<String>, String> {
    let file = folder.join(ID);
    match fs::read_to_string(&file) {
        Ok(id) => Ok(Some(id)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read {}: {error}", file.display())),
    }
}

/// Whether a member has used this directory as its `--wal-dir`.
pub(crate) fn is_marked(folder: &Path) -> bool {
    folder.join(MARK).exists()
}

/// The files in a folder, without the mark and without those of etcd.
pub(super) fn own_files(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let mut files = names(folder)?;
    files.retain(|file| file.is_file() && !file.ends_with(MARK) && !is_etcd_s(file));
    Ok(files)
}

/// Refuses a `--wal-dir` that exists, and that this user cannot keep files in. Changes nothing,
/// because another process may use the directory.
pub fn check_usable(wal_dir: &Path) -> Result<(), String> {
    let all = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
    match fs::read_dir(wal_dir).and_then(|_| Ok(accessat(CWD, wal_dir, all, AtFlags::EACCESS)?)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(unusable(wal_dir, &error)),
        _ => Ok(()),
    }
}

/// Makes sure that the log is where `--wal-dir` wants it. `holdfast` is the folder of Holdfast's
/// files.
///
/// # Errors
/// The log is elsewhere, or the directory cannot be used.
pub(super) fn settle(holdfast: &Path, wal_dir: Option<&Path>) -> Result<(), String> {
    let link = holdfast.join("wal");
    let log = found(&link).map_err(|error| unusable(&link, &error))?;
    let Some(wal_dir) = wal_dir else {
        return match log {
            Log::Elsewhere(place) => Err(format!(
                "the log of this data directory is in {0}: start with --wal-dir={0}",
                place.display()
            )),
            Log::Nowhere | Log::Inside => Ok(()),
        };
    };
    let place = match &log {
        Log::Elsewhere(place) => place,
        Log::Nowhere | Log::Inside => &link,
    };
    let has_log = |folder: &Path| has_log(folder).map_err(|error| unusable(folder, &error));
    let is_same = are_same(place, wal_dir);
    match (has_log(place)?, has_log(wal_dir)?) {
        (true, _) if !is_same => return Err(moved(place, wal_dir)),
        (false, false) if matches!(log, Log::Elsewhere(_)) => return Err(unmounted(place)),
        _ if is_same && matches!(log, Log::Elsewhere(_)) => {
            return claim(holdfast, wal_dir).map_err(|error| unusable(wal_dir, &error));
        }
        _ if is_same => return Ok(()),
        _ => {}
    }
    make_folder(wal_dir).map_err(|error| unusable(wal_dir, &error))?;
    let wal_dir = wal_dir.canonicalize().map_err(|error| unusable(wal_dir, &error))?;
    if matches!(log, Log::Inside) {
        // The folder is empty, because the log was moved, or a first start was interrupted.
        fs::remove_dir(&link).map_err(|_| moved(&link, &wal_dir))?;
    }
    begin(holdfast, &link, &wal_dir).map_err(|error| unusable(&wal_dir, &error))?
}

fn found(link: &Path) -> io::Result<Log> {
    match fs::symlink_metadata(link) {
        Ok(meta) if meta.is_symlink() => fs::read_link(link).map(Log::Elsewhere),
        Ok(_) => Ok(Log::Inside),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Log::Nowhere),
        Err(error) => Err(error),
    }
}

/// Whether a folder has the mark of a log directory, or a file of a log.
fn has_log(folder: &Path) -> io::Result<bool> {
    let files = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        files => files?,
    };
    for file in files {
        let file = file?.path();
        if file.ends_with(MARK) || file.extension().is_some_and(|extension| extension == "seg") {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(super) fn are_same(one: &Path, other: &Path) -> bool {
    one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

/// Links a directory that is empty, or has this member's log. Recovery checks later whether the log
/// belongs to this member.
fn begin(holdfast: &Path, link: &Path, wal_dir: &Path) -> io::Result<Result<(), String>> {
    let is_moved = holdfast.join(SUPERBLOCK).exists() && has_log(wal_dir)?;
    for file in fs::read_dir(wal_dir)? {
        let name = file?.file_name();
        // The root of a file system may have the folder `lost+found`. A log of etcd stays here when
        // its data is imported. `--wal-dir` may also be the data directory itself.
        let known = [MARK, "lost+found", REPLACED, "member", "holdfast"];
        let may_stay =
            name.to_str().is_some_and(|name| known.contains(&name) || super::lost::is_folder(name));
        if is_moved || may_stay || is_etcd_s(Path::new(&name)) {
            continue;
        }
        return Ok(Err(format!(
            "--wal-dir {} holds {} already: choose an empty directory",
            wal_dir.display(),
            name.to_string_lossy()
        )));
    }
    make_folder(holdfast)?;
    if let Some(other) = user_of(wal_dir).filter(|other| !are_same(other, data_dir_of(holdfast))) {
        return Ok(Err(format!(
            "--wal-dir {} has the log of the data directory {}: choose another",
            wal_dir.display(),
            other.display()
        )));
    }
    claim(holdfast, wal_dir)?;
    // The old link stays until the new one replaces it.
    let new = holdfast.join("wal.new");
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    symlink(wal_dir, &new)?;
    rename_file(&new, link).map(Ok)
}

/// Whether a file is part of a log of etcd. A log that cannot be imported was refused before.
fn is_etcd_s(name: &Path) -> bool {
    has_extension(name, &EXTENSIONS_OF_ETCD)
}

/// The data directory that has its log in this directory, if its mark names one.
fn user_of(wal_dir: &Path) -> Option<PathBuf> {
    let Layout { data_dir, member, side } = Layout::of(&named_by(wal_dir)?);
    [member, side].iter().any(|folder| are_same(&folder.join("wal"), wal_dir)).then_some(data_dir)
}

/// The data directory in the mark.
fn named_by(wal_dir: &Path) -> Option<PathBuf> {
    fs::read_to_string(wal_dir.join(MARK)).ok().map(|named| PathBuf::from(named.trim_end()))
}

/// Lets the mark name this data directory, unless it names one that uses the log. A restored
/// `member` may have been made in another data directory.
fn claim(holdfast: &Path, wal_dir: &Path) -> io::Result<()> {
    if user_of(wal_dir).is_some() {
        return Ok(());
    }
    let owner = data_dir_of(holdfast).canonicalize()?;
    write_file(&wal_dir.join(MARK), format!("{}\n", owner.display()).as_bytes())
}

fn data_dir_of(holdfast: &Path) -> &Path {
    holdfast.parent().unwrap_or(holdfast)
}

fn moved(from: &Path, to: &Path) -> String {
    format!(
        "the log of this data directory is in {0}, and --wal-dir is {1}. Start with the log where it is, or stop the \
         member, move all files of {0} to {1}, which must be empty, and start again",
        from.display(),
        to.display()
    )
}

pub(super) fn unusable(path: &Path, error: &io::Error) -> String {
    format!(
        "--wal-dir: cannot use {}: {error}: choose a directory that this user can write to",
        path.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scratch::Scratch;

    #[test]
    fn a_log_stays_where_it_was_begun() {
        let scratch = Scratch::new("wal-dir");
        let [data, fast, other] =
            ["data/holdfast", "fast/wal", "other"].map(|name| scratch.path().join(name));
        settle(&data, Some(&fast)).expect("is linked");
        assert_eq!(fs::read_link(data.join("wal")).expect("is a link"), fast);
        settle(&data, Some(&fast)).expect("is where it was");
        let refused = settle(&data, None).expect_err("the flag is missing");
        assert!(
            refused.ends_with(&format!("start with --wal-dir={}", fast.display())),
            "{refused}"
        );
        let refused = settle(&data, Some(&other)).expect_err("is elsewhere");
        assert!(refused.contains("Start with the log where it is, or stop"), "{refused}");
        fs::remove_file(fast.join(MARK)).expect("is there");
        let refused = settle(&data, Some(&fast)).expect_err("an empty mount point");
        assert!(refused.ends_with("is its disk mounted?"), "{refused}");
    }

    #[test]
    fn a_log_that_was_begun_inside_stays_there() {
        let scratch = Scratch::new("wal-inside");
        let (data, fast) = (scratch.path().join("holdfast"), scratch.path().join("fast"));
        settle(&data, None).expect("there is nothing to do");
        assert!(!data.exists());
        fs::create_dir_all(data.join("wal")).expect("is made");
        settle(&data, Some(&data.join("wal"))).expect("is where it is without the flag");
        scratch.write("holdfast/wal/0000000000000001.seg", "x");
        let refused = settle(&data, Some(&fast)).expect_err("there is a log");
        assert!(refused.contains("Start with the log where it is"), "{refused}");
        fs::remove_file(data.join("wal/0000000000000001.seg")).expect("is there");
        settle(&data, Some(&fast)).expect("an empty folder is no log");
    }

    /// Does what the refusal says, for a log inside of the data directory, and then for one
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
            let refused = settle(&data, Some(&next)).expect_err("the log is elsewhere");
            assert!(refused.contains("move all files of"), "{refused}");
            fs::create_dir_all(&next).expect("is made");
            for file in fs::read_dir(&place).expect("is read") {
                let file = file.expect("is read");
                rename_file(&file.path(), &next.join(file.file_name())).expect("is moved");
            }
            settle(&data, Some(&next)).expect("is found");
            assert_eq!(fs::read_link(data.join("wal")).expect("is a link"), next);
            settle(&data, Some(&next)).expect("is where it was");
            place = next;
        }
    }

    #[test]
    fn the_log_of_a_neighbour_is_not_taken() {
        let scratch = Scratch::new("wal-neighbour");
        let [one, other] = ["one/holdfast", "other/holdfast"].map(|name| scratch.path().join(name));
        let log = scratch.path().join("fast");
        settle(&one, Some(&log)).expect("is linked");
        scratch.write("other/holdfast/data/superblock", "x");
        let refused = settle(&other, Some(&log)).expect_err("has another member's log");
        assert!(refused.contains("has the log of the data directory"), "{refused}");
        assert!(!other.join("wal").exists());
    }

    #[test]
    fn another_member_s_log_is_refused() {
        let scratch = Scratch::new("wal-taken");
        scratch.write("fast/0000000000000001.seg", "x");
        let refused = settle(&scratch.path().join("holdfast"), Some(&scratch.path().join("fast")));
        let refused = refused.expect_err("there is a log");
        assert!(
            refused.ends_with("holds 0000000000000001.seg already: choose an empty directory"),
            "{refused}"
        );
        assert!(!scratch.path().join("holdfast").exists());
    }
}
