//! `--enable-log-rotation`: renames a log file when it is full, and tidies up the old files.
//!
//! `etcd.log` becomes `etcd-2026-11-24T15-04-05.123.log`, as in etcd. Then files beyond the limits
//! are removed and the others compressed, on a thread of their own. The same happens at the start.
//!
//! Laws: (1) a line is never divided between two files; (2) if a file cannot be renamed, it grows;
//! (3) only files whose names have this form are ever removed; (4) they are removed even if the
//! disk has no room to compress the others; (5) only the owner may read a new log, because lines name
//! keys and users. A file that exists keeps its mode, and passes it on to the files that follow.
//!
//! Worked example: with `{"maxsize": 100, "maxbackups": 3}` there are at most four files of 100 MB.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use flate2::Compression;
use flate2::write::GzEncoder;
use holdfast_member::telemetry::notation::timestamp;
use holdfast_settings::log_options::Rotation;
use holdfast_storage::disk::rename_file;

pub(super) struct RotatedFile {
    path: PathBuf,
    rotation: Rotation,
    file: File,
    bytes: u64,
    tidying: Option<JoinHandle<()>>,
}

impl RotatedFile {
    /// Opens the file, to append to it. As in etcd, its folder is made if it is missing.
    pub(super) fn open(path: &Path, rotation: Rotation) -> io::Result<RotatedFile> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let file = append(path)?;
        let bytes = file.metadata()?.len();
        let mut log = RotatedFile { path: path.to_owned(), rotation, file, bytes, tidying: None };
        log.tidy(SystemTime::now());
        Ok(log)
    }

    fn rotate(&mut self, now: SystemTime) -> io::Result<()> {
        // Picks an unused name, so that no file from the same millisecond is overwritten.
        let times = (0..1000).map(|later| now + Duration::from_millis(later));
        let mut names = times.map(|at| self.path.with_file_name(Names::of(&self.path).at(at)));
        let is_free = |name: &PathBuf| !name.exists() && !compressed(name).exists();
        let aside = names.find(is_free).ok_or(io::ErrorKind::AlreadyExists)?;
        // A missing file is no error: another program has renamed it, or the last rotation was
        // interrupted. A new file is begun anyway.
        if let Err(error) = rename_file(&self.path, &aside)
            && self.path.exists()
        {
            return Err(error);
        }
        let old = std::mem::replace(&mut self.file, append(&self.path)?);
        copy_mode(&old, &self.file);
        self.bytes = 0;
        self.tidy(now);
        Ok(())
    }

    fn tidy(&mut self, now: SystemTime) {
        if self.tidying.as_ref().is_none_or(JoinHandle::is_finished) {
            let (path, rotation) = (self.path.clone(), self.rotation.clone());
            // If this fails, the next rotation tries again.
            let tidy = move || drop(tidy(&path, &rotation, now));
            self.tidying = std::thread::Builder::new().name("old logs".into()).spawn(tidy).ok();
        }
    }
}

impl Write for RotatedFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.bytes > 0 && self.bytes + line.len() as u64 > self.rotation.bytes_max {
            // If this fails, the file grows (law 2).
            let _ = self.rotate(SystemTime::now());
        }
        self.file.write_all(line)?;
        self.bytes += line.len() as u64;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(PRIVATE).open(path)
}

const PRIVATE: u32 = 0o600;

fn copy_mode(from: &File, to: &File) {
    // Not every file system has permissions.
    let _ = from.metadata().and_then(|from| to.set_permissions(from.permissions()));
}

/// The names of old files: the parts before and after the time.
struct Names {
    before: String,
    after: String,
}

impl Names {
    fn of(path: &Path) -> Names {
        let part = |part: Option<&std::ffi::OsStr>| {
            part.unwrap_or_default().to_string_lossy().into_owned()
        };
        let after =
            path.extension().map_or_else(String::new, |end| format!(".{}", part(Some(end))));
        Names { before: format!("{}-", part(path.file_stem())), after }
    }

    fn at(&self, at: SystemTime) -> String {
        let time = timestamp(at).replace(':', "-");
        // The name has milliseconds, not microseconds.
        format!("{}{}{}", self.before, &time[..TIME_BYTES], self.after)
    }

    /// The time in the name of an old file, compressed or not. `None` for other files.
    fn time_in<'a>(&self, name: &'a str) -> Option<&'a str> {
        let name = name.strip_suffix(".gz").unwrap_or(name);
        let time = name.strip_prefix(&self.before)?.strip_suffix(&self.after)?;
        let form = b"0000-00-00T00-00-00.000";
        let fits = |(byte, form): (u8, &u8)| match form {
            b'0' => byte.is_ascii_digit(),
            _ => byte == *form,
        };
        (time.len() == form.len() && time.bytes().zip(form).all(fits)).then_some(time)
    }
}

const TIME_BYTES: usize = "2026-11-24T15-04-05.123".len();

/// Removes old files beyond the limits of age and number, and compresses the others.
fn tidy(path: &Path, rotation: &Rotation, now: SystemTime) -> io::Result<()> {
    let folder =
        path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let names = Names::of(path);
    let mut old = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if let Some(time) = names.time_in(&name) {
            old.push((time.to_owned(), name));
        } else if name.strip_suffix(UNFINISHED).is_some_and(|name| names.time_in(name).is_some()) {
            fs::remove_file(folder.join(&name))?;
        }
    }
    old.sort();
    old.reverse();
    let oldest =
        rotation.age_max.and_then(|age| now.checked_sub(age)).map(|oldest| names.at(oldest));
    let mut kept = Vec::new();
    for (nth, (time, name)) in old.into_iter().enumerate() {
        let is_old =
            oldest.as_ref().is_some_and(|oldest| names.time_in(oldest) > Some(time.as_str()));
        if is_old || rotation.files_max.is_some_and(|most| nth >= most) {
            fs::remove_file(folder.join(&name))?;
        } else {
            kept.push(name);
        }
    }
    // Compresses only after the expired files are removed (law 4).
    kept.retain(|name| rotation.compress && !name.ends_with(".gz"));
    kept.iter().try_for_each(|name| compress(&folder.join(name)))
}

fn compressed(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".gz");
    name.into()
}

/// Compresses a file. The result gets its final name only when it is complete.
fn compress(file: &Path) -> io::Result<()> {
    let whole = compressed(file);
    let mut unfinished = whole.clone().into_os_string();
    unfinished.push(UNFINISHED);
    let unfinished = Path::new(&unfinished);
    let written = write_compressed(file, unfinished).and_then(|()| rename_file(unfinished, &whole));
    if written.is_err() {
        // An unfinished file would take space on a full disk. If this fails, too, the next start
        // removes it.
        let _ = fs::remove_file(unfinished);
    }
    written?;
    fs::remove_file(file)
}

fn write_compressed(from: &Path, to: &Path) -> io::Result<()> {
    let mut from = File::open(from)?;
    let to = OpenOptions::new().write(true).create(true).truncate(true).mode(PRIVATE).open(to)?;
    copy_mode(&from, &to);
    let mut encoder = GzEncoder::new(to, Compression::default());
    io::copy(&mut from, &mut encoder)?;
    encoder.finish()?.sync_all()
}

/// The suffix of a compressed file's name until the file is complete.
const UNFINISHED: &str = ".tmp";

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::fs::PermissionsExt;
    use std::time::UNIX_EPOCH;

    use super::*;

    fn write(folder: &tempfile::TempDir, name: &str, text: &str) {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().expect("is below the folder")).expect("makes");
        std::fs::write(path, text).expect("writes");
    }

    fn parse(json: &str) -> Result<Rotation, String> {
        Rotation::parse(json, &mut Vec::new())
    }

    #[test]
    fn the_json_of_the_rotation_flag_is_read_as_in_etcd() {
        let default = r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#;
        let hundred =
            Rotation { bytes_max: 100 << 20, age_max: None, files_max: None, compress: false };
        assert_eq!(parse(default), Ok(hundred.clone()));
        assert_eq!(parse("{}"), Ok(hundred));
        let all = parse(r#"{"MaxSize": 1, "maxage": 2, "maxbackups": 3, "compress": true}"#);
        let age_max = Some(Duration::from_secs(172_800));
        assert_eq!(
            all,
            Ok(Rotation { bytes_max: 1 << 20, age_max, files_max: Some(3), compress: true })
        );
        for (json, error) in [
            ("{", "improperly formatted log rotation config: "),
            ("[]", "invalid log rotation config: it is no JSON object"),
            (
                r#"{"maxsize": "1"}"#,
                "invalid log rotation config: maxsize is \"1\", not a whole number",
            ),
            (r#"{"compress": 1}"#, "invalid log rotation config: compress is 1, not true or false"),
        ] {
            let found = parse(json).expect_err(json);
            assert!(found.starts_with(error), "{found}");
        }
        let mut warnings = Vec::new();
        Rotation::parse(r#"{"localtime": true, "x": 1}"#, &mut warnings).expect("is taken");
        assert_eq!(warnings.len(), 2);
    }

    fn names(scratch: &tempfile::TempDir) -> Vec<String> {
        let files = fs::read_dir(scratch.path()).expect("is read");
        let mut names: Vec<String> = files
            .map(|file| file.expect("is read").file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn a_full_log_file_is_rotated_without_splitting_a_line() {
        let scratch = tempfile::tempdir().expect("a folder");
        let path = scratch.path().join("etcd.log");
        let rotation =
            Rotation { bytes_max: 10, age_max: None, files_max: Some(2), compress: true };
        let mut log = RotatedFile::open(&path, rotation).expect("opens");
        for line in ["one\n", "two\n", "three\n", "a line that is longer than a file\n", "last\n"] {
            log.write_all(line.as_bytes()).expect("is written");
            if let Some(tidying) = log.tidying.take() {
                tidying.join().expect("does not panic");
            }
        }
        assert_eq!(fs::read_to_string(&path).expect("is read"), "last\n");
        let names = names(&scratch);
        assert_eq!(names.len(), 3, "{names:?}");
        assert!(
            names[..2].iter().all(|name| name.starts_with("etcd-20") && name.ends_with(".log.gz")),
            "{names:?}"
        );
        for name in &names {
            let mode = fs::metadata(scratch.path().join(name)).expect("is there").permissions();
            assert_eq!(mode.mode() & 0o777, 0o600, "{name}");
        }
        let newest = File::open(scratch.path().join(&names[1])).expect("opens");
        let mut text = String::new();
        flate2::read::GzDecoder::new(newest).read_to_string(&mut text).expect("is gzip");
        assert_eq!(text, "a line that is longer than a file\n");
    }

    #[test]
    fn a_log_goes_on_under_its_name_after_another_program_has_moved_it() {
        let scratch = tempfile::tempdir().expect("a folder");
        let path = scratch.path().join("deep/etcd.log");
        let rotation = Rotation { bytes_max: 10, age_max: None, files_max: None, compress: false };
        let mut log = RotatedFile::open(&path, rotation).expect("makes its folder");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("is ours");
        log.write_all(b"one\n").expect("is written");
        rename_file(&path, &path.with_file_name("moved")).expect("is ours");
        log.write_all(b"a line that is too long\n").expect("is written");
        assert_eq!(fs::read_to_string(&path).expect("is there"), "a line that is too long\n");
        let mode = fs::metadata(&path).expect("is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o640, "who read the old file reads the new one");
    }

    /// A folder with the name of the compressed file makes compressing fail, as a full disk does.
    #[test]
    fn old_logs_are_removed_even_if_others_cannot_be_compressed() {
        let scratch = tempfile::tempdir().expect("a folder");
        let [new, old] = ["02", "01"].map(|day| format!("etcd-1970-01-{day}T00-00-00.000.log"));
        write(&scratch, &new, "x");
        write(&scratch, &old, "x");
        write(&scratch, &format!("{old}.gz.tmp"), "of a process that was killed");
        write(&scratch, &format!("{new}.gz/in-the-way"), "x");
        let rotation = Rotation { bytes_max: 1, age_max: None, files_max: Some(2), compress: true };
        let tidied = tidy(&scratch.path().join("etcd.log"), &rotation, UNIX_EPOCH);
        tidied.expect_err("one cannot be compressed");
        assert_eq!(names(&scratch), [new.clone(), format!("{new}.gz")]);
    }

    #[test]
    fn only_old_logs_are_removed() {
        let scratch = tempfile::tempdir().expect("a folder");
        let kept = [
            "etcd-1999.log",
            "etcd.log",
            "other-1970-01-01T00-00-00.000.log",
            "etcd-1970-01-09T00-00-00.000.log",
        ];
        for name in kept
            .iter()
            .chain(&["etcd-1970-01-01T00-00-00.000.log", "etcd-1970-01-02T00-00-00.000.log.gz"])
        {
            write(&scratch, name, "x");
        }
        let day = Duration::from_secs(24 * 3600);
        let rotation =
            Rotation { bytes_max: 1, age_max: Some(day * 5), files_max: None, compress: false };
        tidy(&scratch.path().join("etcd.log"), &rotation, UNIX_EPOCH + day * 10)
            .expect("is tidied");
        let mut kept = kept.map(str::to_owned);
        kept.sort();
        assert_eq!(names(&scratch), kept);
    }
}
