//! An archive in a directory of this machine.
//!
//! An object is written to `NAME#NUMBER`, flushed, and then renamed. Listings leave such files out. The
//! crate `object_store` has a directory store, too, but that panics when no further thread can be spawned.
//!
//! Laws:
//!  1. Only the member's user can read new files and enter new folders. Users outside the group
//!     lose their access to a cluster's folder that an older release has made.
//!  2. A writer holds a lock on its unfinished file. Files of writers that were killed are removed
//!     before the first write, before each large object, and every [`CLEANING`] while writes go on.
//!  3. A foreign file does not make a listing fail, whatever its name.
//!  4. systemd-tmpfiles deletes nothing in the directory while it is open.
//!
//! Worked example: a member is killed while it writes a snapshot of 8 GB. The next member that
//! writes to the archive finds the file unlocked, and removes it.

use std::fs::{self, DirBuilder, File, Metadata, Permissions, TryLockError};
use std::io::Read;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fmt, io};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use holdfast_net::runtime::aside::aside;
use holdfast_storage::disk::OpenFolder;
use object_store::path::{Path as ObjectPath, PathPart};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result, UploadPart,
};
use tracing::{info, warn};

/// The time between two searches for unfinished files.
const CLEANING: Duration = Duration::from_secs(300);

/// An unfinished file whose lock cannot be tested counts as abandoned after this time without a
/// change. Older releases take no lock, and some file systems have no locks.
const ABANDONED: Duration = Duration::from_secs(60);

/// The digit count in an unfinished file's name. Older releases, which take no lock, use fewer digits.
const DIGITS: usize = 20;

/// The depth limit, which exceeds any archive's depth. It stops at a cycle of symbolic links.
const DEPTH_MAX: usize = 5;

const READ_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(crate) struct Directory {
    root: PathBuf,
    cleaned: Mutex<Option<Instant>>,
    _lock: Option<OpenFolder>,
}

impl Directory {
    /// # Errors
    /// There is no such directory.
    pub(crate) fn open(path: &Path) -> io::Result<Directory> {
        let root = path.canonicalize()?;
        let _lock = OpenFolder::open(&root).ok().inspect(OpenFolder::keep_cleaners_out);
        Ok(Directory { root, cleaned: Mutex::new(None), _lock })
    }

    async fn begin(&self, object: &ObjectPath, is_large: bool) -> Result<Upload> {
        let target = self.root.join(object.as_ref());
        let cluster = object.as_ref().split_once('/').map(|(name, _)| self.root.join(name));
        let cluster = cluster.filter(|_| self.is_cleaning_due(is_large));
        let file = blocking(target.clone(), move |target| {
            if let Some(cluster) = cluster.filter(|folder| folder.exists())
                && let Err(error) = clean(&cluster)
            {
                warn!(%error, folder = %cluster.display(), "cannot clean the archive's folder");
            }
            Unfinished::create(target)
        });
        Ok(Upload { file: Arc::new(file.await?), bytes: 0 })
    }

    fn is_cleaning_due(&self, is_large: bool) -> bool {
        let mut cleaned = self.cleaned.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = is_large || cleaned.is_none_or(|at| at.elapsed() >= CLEANING);
        if is_due {
            *cleaned = Some(Instant::now());
        }
        is_due
    }

    /// Lists the objects after `after`, in the order of their names, down to `depth` levels.
    fn listed(
        &self,
        folder: Option<&ObjectPath>,
        after: Option<ObjectPath>,
        depth: usize,
    ) -> impl Future<Output = Result<ListResult>> + use<> {
        let (root, folder) = (self.root.clone(), folder.cloned().unwrap_or_default());
        blocking(root.join(folder.as_ref()), move |folder| {
            let mut all = nothing();
            // As in a bucket, nothing lies below the name of an object.
            if folder != root.as_path() && folder.is_file() {
                return Ok(all);
            }
            walk(folder, depth, &mut |path, is_folder| {
                let name = path.strip_prefix(&root).ok().and_then(Path::to_str);
                let Some(Ok(location)) = name.map(ObjectPath::parse) else { return Ok(()) };
                if is_folder {
                    all.common_prefixes.push(location);
                } else if Some(&location) > after.as_ref() && number_of(path).is_none() {
                    all.objects.push(described(location, &path.metadata()?)?);
                }
                Ok(())
            })?;
            all.common_prefixes.sort_unstable();
            all.objects.sort_unstable_by(|a, b| a.location.cmp(&b.location));
            Ok(all)
        })
    }

    fn objects(
        &self,
        folder: Option<&ObjectPath>,
        after: Option<ObjectPath>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let listed = self.listed(folder, after, DEPTH_MAX);
        listed.map_ok(|all| stream::iter(all.objects).map(Ok)).try_flatten_stream().boxed()
    }
}

#[async_trait]
impl ObjectStore for Directory {
    async fn put_opts(
        &self,
        path: &ObjectPath,
        data: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        if options.mode != PutMode::Overwrite {
            return Err(Error::NotSupported { source: "a conditional write".into() });
        }
        let mut upload = self.begin(path, false).await?;
        upload.put_part(data).await?;
        upload.complete().await
    }

    async fn put_multipart_opts(
        &self,
        path: &ObjectPath,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Ok(Box::new(self.begin(path, true).await?))
    }

    async fn get_opts(&self, path: &ObjectPath, options: GetOptions) -> Result<GetResult> {
        if options.range.is_some() {
            return Err(Error::NotSupported { source: "a read of a part".into() });
        }
        let (target, location) = (self.root.join(path.as_ref()), path.clone());
        let open = |target: &Path| {
            let file = File::open(target)?;
            Ok((described(location, &file.metadata()?)?, file))
        };
        let (meta, file) = blocking(target.clone(), open).await?;
        let pieces = stream::try_unfold(file, move |file| blocking(target.clone(), |_| read(file)));
        Ok(GetResult {
            payload: GetResultPayload::Stream(pieces.boxed()),
            range: 0..meta.size,
            meta,
            attributes: Default::default(),
            extensions: Default::default(),
        })
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<ObjectPath>>,
    ) -> BoxStream<'static, Result<ObjectPath>> {
        let root = self.root.clone();
        let remove = move |path: ObjectPath| {
            blocking(root.join(path.as_ref()), |file| match fs::remove_file(file) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(path),
            })
        };
        paths.and_then(remove).boxed()
    }

    fn list(&self, folder: Option<&ObjectPath>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects(folder, None)
    }

    fn list_with_offset(
        &self,
        folder: Option<&ObjectPath>,
        after: &ObjectPath,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects(folder, Some(after.clone()))
    }

    async fn list_with_delimiter(&self, folder: Option<&ObjectPath>) -> Result<ListResult> {
        self.listed(folder, None, 1).await
    }

    async fn copy_opts(&self, _: &ObjectPath, _: &ObjectPath, _: CopyOptions) -> Result<()> {
        Err(Error::NotSupported { source: "a copy".into() })
    }
}

impl fmt::Display for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root.display().fmt(f)
    }
}

#[derive(Debug)]
struct Upload {
    file: Arc<Unfinished>,
    bytes: u64,
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let (unfinished, mut offset) = (self.file.clone(), self.bytes);
        self.bytes += data.content_length() as u64;
        let write = move |_: &Path| {
            for part in &data {
                unfinished.file.write_all_at(part, offset)?;
                offset += part.len() as u64;
            }
            Ok(())
        };
        blocking(self.file.target.clone(), write).boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let unfinished = self.file.clone();
        let finish = move |target: &Path| {
            unfinished.file.sync_all()?;
            holdfast_storage::disk::rename_file(&unfinished.path, target)
        };
        blocking(self.file.target.clone(), finish).await?;
        Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
    }

    async fn abort(&mut self) -> Result<()> {
        blocking(self.file.path.clone(), |path| fs::remove_file(path)).await
    }
}

/// A locked file that is removed when it is dropped, unless it was renamed.
#[derive(Debug)]
struct Unfinished {
    file: File,
    path: PathBuf,
    target: PathBuf,
}

impl Unfinished {
    fn create(target: &Path) -> io::Result<Unfinished> {
        target.parent().map_or(Ok(()), make_folder)?;
        let mut path = target.as_os_str().to_owned();
        path.push(format!("#{:0DIGITS$}", holdfast_member::identity::random()?));
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        // If the file system has no locks, a recent modification time protects the file from cleaning.
        let _ = file.try_lock();
        Ok(Unfinished { file, path: path.into(), target: target.to_owned() })
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // If this fails, the next cleaning removes the file.
        let _ = fs::remove_file(&self.path);
    }
}

/// Makes a private folder and its missing parents, so that they outlast a power loss.
pub(crate) fn make_folder(path: &Path) -> io::Result<()> {
    if path.is_dir() || path.as_os_str().is_empty() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), make_folder)?;
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    holdfast_storage::disk::sync_name(path)
}

/// Makes a cluster's folder private (law 1), and removes the unfinished files of killed writers (law 2).
fn clean(folder: &Path) -> io::Result<()> {
    let mode = folder.metadata()?.permissions().mode();
    if mode & 0o007 != 0 {
        // Some file systems have no modes, and only the owner may change them.
        let _ = fs::set_permissions(folder, Permissions::from_mode(mode & !0o007));
    }
    walk(folder, DEPTH_MAX, &mut |path, is_folder| {
        let Some(number) = number_of(path).filter(|_| !is_folder) else { return Ok(()) };
        let metadata = path.metadata()?;
        let is_old = metadata.modified()?.elapsed().is_ok_and(|idle| idle >= ABANDONED);
        // NFS gives a lock only on a file that is open for writing.
        let is_abandoned = match File::options().write(true).open(path).map(|it| it.try_lock()) {
            Ok(Err(TryLockError::WouldBlock)) => false,
            Ok(Ok(())) => number.len() == DIGITS || is_old,
            Ok(Err(TryLockError::Error(_))) | Err(_) => is_old,
        };
        if is_abandoned {
            fs::remove_file(path)?;
            let (file, bytes) = (path.display(), metadata.len());
            info!(%file, bytes, "removed the rest of an unfinished upload from the archive");
        }
        Ok(())
    })
}

/// The number at the end of an unfinished file's name.
fn number_of(path: &Path) -> Option<&str> {
    let (_, number) = path.file_name()?.to_str()?.rsplit_once('#')?;
    (!number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())).then_some(number)
}

/// Calls `visit` with each file and folder below `folder`, and tells it which of the two it is.
/// Skips what disappears meanwhile.
fn walk(
    folder: &Path,
    depth: usize,
    visit: &mut dyn FnMut(&Path, bool) -> io::Result<()>,
) -> io::Result<()> {
    let unless_gone = |result: io::Result<()>| match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    };
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        // A file in place of a folder holds no objects. The next write there reports the error.
        Err(_) if folder.is_file() => return Ok(()),
        Err(error) => return unless_gone(Err(error)),
    };
    for entry in entries {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name());
        let kind = match entry.file_type() {
            Ok(kind) if kind.is_symlink() => match path.metadata() {
                Ok(target) => target.file_type(),
                Err(_) => continue,
            },
            Ok(kind) => kind,
            Err(error) => {
                unless_gone(Err(error))?;
                continue;
            }
        };
        // Only root can read `lost+found`, which is there if the folder is a mount point.
        let is_ours = |name: &str| name != "lost+found" && PathPart::parse(name).is_ok();
        if !name.to_str().is_some_and(is_ours) || !(kind.is_dir() || kind.is_file()) {
            continue;
        }
        unless_gone(visit(&path, kind.is_dir()))?;
        if kind.is_dir() && depth > 1 {
            walk(&path, depth - 1, visit)?;
        }
    }
    Ok(())
}

/// The next bytes of a file, and the file. `None` at its end.
fn read(file: File) -> io::Result<Option<(Bytes, File)>> {
    let mut bytes = Vec::with_capacity(READ_BYTES);
    (&file).take(READ_BYTES as u64).read_to_end(&mut bytes)?;
    Ok((!bytes.is_empty()).then(|| (bytes.into(), file)))
}

fn described(location: ObjectPath, file: &Metadata) -> io::Result<ObjectMeta> {
    // Clamps the time, because the conversion panics for a date some 100,000 years away.
    let latest = UNIX_EPOCH + Duration::from_secs(1 << 40);
    let last_modified = file.modified()?.clamp(UNIX_EPOCH, latest).into();
    Ok(ObjectMeta { location, last_modified, size: file.len(), e_tag: None, version: None })
}

pub(crate) fn nothing() -> ListResult {
    ListResult { common_prefixes: Vec::new(), objects: Vec::new(), extensions: Default::default() }
}

/// Runs `work` on a thread that may block, and adds the path to any error.
async fn blocking<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let work = move || {
        let why = |error| format!("{}: {error}", path.display()).into();
        work(&path).map_err(|error| Error::Generic { store: "directory", source: why(error) })
    };
    aside(work).await
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    use std::time::SystemTime;

    use object_store::ObjectStoreExt;

    use super::*;
    use crate::scratch::Scratch;

    fn mode(path: PathBuf) -> u32 {
        path.metadata().expect("it exists").permissions().mode() & 0o777
    }

    async fn names(directory: &Directory) -> Vec<String> {
        let names = directory.list(Some(&"c".into())).map_ok(|one| one.location.to_string());
        names.try_collect().await.expect("it is listed")
    }

    #[tokio::test]
    async fn files_and_folders_are_private() {
        let scratch = Scratch::new("directory");
        let at = |name: &str| scratch.path().join(name);
        scratch.write("c/base/old", "of an older release");
        fs::set_permissions(at("c"), Permissions::from_mode(0o755)).expect("it is ours");
        let directory = Directory::open(scratch.path()).expect("it exists");
        directory.put(&"c/2/log/a".into(), "1".into()).await.expect("it is written");
        let mut upload = directory.put_multipart(&"c/base/b".into()).await.expect("it begins");
        let (first, second) = (upload.put_part("one ".into()), upload.put_part("two".into()));
        second.and_then(|()| first).await.expect("parts are written in any order");
        assert_eq!(names(&directory).await, ["c/2/log/a", "c/base/old"]);
        upload.complete().await.expect("it is finished");
        assert_eq!(fs::read(at("c/base/b")).expect("it exists"), b"one two");
        let modes = ["c", "c/2", "c/2/log", "c/2/log/a", "c/base/b"].map(at).map(mode);
        assert_eq!(modes, [0o750, 0o700, 0o700, 0o600, 0o600]);
    }

    #[tokio::test]
    async fn only_the_files_of_killed_writers_are_removed() {
        let scratch = Scratch::new("directory");
        let other = Directory::open(scratch.path()).expect("it exists");
        let mut running = other.put_multipart(&"c/base/running".into()).await.expect("it begins");
        let files = ["c/base/killed#00000000000000000007", "c/log/old#1", "c/log/young#1", "c/a#b"];
        files.iter().for_each(|name| scratch.write(name, "rest"));
        let old = File::options().write(true).open(scratch.path().join(files[1]));
        old.and_then(|file| file.set_modified(SystemTime::now() - ABANDONED)).expect("it is ours");
        let directory = Directory::open(scratch.path()).expect("it exists");
        directory.put(&"c/log/a".into(), "1".into()).await.expect("it is written");
        assert_eq!(
            files.map(|name| scratch.path().join(name).exists()),
            [false, false, true, true]
        );
        running.complete().await.expect("its file is still there");
    }

    #[test]
    fn systemd_tmpfiles_cannot_lock_an_open_archive() {
        let scratch = Scratch::new("directory");
        let _both = [(); 2].map(|()| Directory::open(scratch.path()).expect("it exists"));
        let cleaner = File::open(scratch.path()).expect("it exists");
        assert!(matches!(cleaner.try_lock(), Err(TryLockError::WouldBlock)));
    }

    #[tokio::test]
    async fn foreign_files_do_not_make_a_listing_fail() {
        let scratch = Scratch::new("directory");
        scratch.write("c/log/a", "1");
        scratch.write("c/log/line\nend", "1");
        let log = scratch.path().join("c/log");
        fs::write(log.join(OsStr::from_bytes(b"\xff")), "1").expect("it is ours");
        std::os::unix::fs::symlink("circle", log.join("circle")).expect("it is ours");
        assert_eq!(names(&Directory::open(scratch.path()).expect("it exists")).await, ["c/log/a"]);
    }
}
