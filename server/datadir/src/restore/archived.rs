//! Reads the objects of an archive that a restore needs.
//!
//! A snapshot is copied into a file without a name, so a killed process leaves nothing behind.
//! Log objects are small, and are read into memory one after the other.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use holdfast_archive::catalog::Catalog;
use holdfast_archive::inventory::dates::Located;
use holdfast_archive::inventory::{Inventory, Object, Plan, Stretch, Target};
use holdfast_archive::log_object::LogObject;
use holdfast_archive::name::{Content, Timeline};
use holdfast_archive::time::Time;
use holdfast_core::id::{ClusterId, Index, Position, Revision};
use holdfast_core::limits::Limits;
use holdfast_core::store::Cause;
use holdfast_etcdfile::State;
use holdfast_member::restore::replay::{Logs, Observer, ReplayError, Until};
use holdfast_member::restore::{Progress, check, damaged, take_base};
use holdfast_storage::engine::Import;
use tokio::runtime::Runtime;

use super::{RESTORED_AT, SCRATCH_STATE, scratch_store};
use crate::archive::keys::SecretKeys;
use crate::archive::location::{ArchiveLocation, Folder, Found};
use crate::datadir::cause::{failed, unfit};

mod readable;

pub struct Archived {
    runtime: Runtime,
    keys: Option<SecretKeys>,
    folder: Folder,
    pub cluster: ClusterId,
    pub catalog: Catalog,
    found: RefCell<Vec<Found>>,
    /// The results of [`Archived::readable`] so far.
    readable: RefCell<BTreeMap<Timeline, Rc<Inventory>>>,
}

/// Lists the archive of a cluster. It blocks, and needs no key.
pub fn catalog(url: &str, cluster: ClusterId) -> Result<Catalog, Cause> {
    Ok(Archived::of_cluster(url, cluster)?.catalog)
}

impl Archived {
    /// Lists the archive at a URL. `keys` is a file with secret keys.
    ///
    /// # Errors
    /// There is no archive, or there are archives of several clusters. The text says what to do.
    pub fn open(url: &str, keys: Option<&Path>) -> Result<Archived, Cause> {
        let keys = keys.map(SecretKeys::read).transpose()?;
        let (runtime, place) = (event_loop()?, ArchiveLocation::open(url)?);
        let mut clusters = runtime.block_on(place.clusters())?;
        let Some((cluster, folder)) = clusters.pop() else {
            return Err(unfit(format!(
                "no archive found at {url}: use the value of --archive-url"
            )));
        };
        if !clusters.is_empty() {
            clusters.push((cluster, folder));
            let mut urls = Vec::new();
            for (id, folder) in clusters {
                let catalog = Catalog::new(runtime.block_on(folder.survey(None))?.listing());
                let end = catalog.newest().and_then(|(_, inventory)| inventory.last());
                let end =
                    end.map_or("empty".to_owned(), |end| format!("written until {}", end.time));
                urls.push(format!("{}/{:016x} ({end})", url.trim_end_matches('/'), id.0));
            }
            return Err(unfit(format!(
                "{url} has the archives of several clusters: use {}",
                urls.join(" or ")
            )));
        }
        Archived::list(runtime, keys, cluster, folder)
    }

    /// Lists the archive of `cluster` at a URL. The result has no keys to decrypt objects.
    pub(crate) fn of_cluster(url: &str, cluster: ClusterId) -> Result<Archived, Cause> {
        Archived::list(event_loop()?, None, cluster, ArchiveLocation::open(url)?.of(cluster))
    }

    fn list(
        runtime: Runtime,
        keys: Option<SecretKeys>,
        cluster: ClusterId,
        folder: Folder,
    ) -> Result<Archived, Cause> {
        let contents = runtime.block_on(folder.list(None))?;
        let catalog = Catalog::new(contents.listing());
        let found = RefCell::new(contents.found);
        Ok(Archived {
            runtime,
            keys,
            folder,
            cluster,
            catalog,
            found,
            readable: RefCell::default(),
        })
    }

    /// Chooses the snapshot and the log objects that are needed to restore `target`.
    ///
    /// # Errors
    /// The archive cannot restore the moment. The text says which moments it has.
    pub fn plan(&self, target: Target, timeline: Option<Timeline>) -> Result<Plan, Cause> {
        let newest = self.catalog.newest_at(holdfast_member::archive::wall_clock());
        let chosen = timeline.or(newest.filter(|_| target == Target::Newest));
        let plan = self.catalog.plan(target, chosen).map_err(|why| self.refusal(why))?;
        let found = plan.base.name.timeline;
        if timeline.is_none() {
            self.refuse_choice(found, target)?;
        }
        self.fit_to_keys(plan, target)
    }

    /// Refuses the timeline `found` if the operator may mean another one.
    fn refuse_choice(&self, found: Timeline, target: Target) -> Result<(), Cause> {
        let mut others = self.catalog.rivals(found, target);
        let why = match self.catalog.hidden_by(found, target) {
            _ if !others.is_empty() => {
                "several clusters have written it at the same time, as when a \
                                        restore is tested while the original cluster runs"
                    .to_owned()
            }
            Some(hidden) => {
                others.push(hidden);
                format!(
                    "timeline {} began without the data of timeline {}, as when a member starts empty",
                    found.0, hidden.0
                )
            }
            None => return Ok(()),
        };
        others.push(found);
        others.sort();
        let flags: Vec<_> = others.iter().map(|one| format!("--timeline {}", one.0)).collect();
        Err(self.refusal(unfit(format!("{why}: choose {}", flags.join(" or ")))))
    }

    /// An error that says why a target cannot be restored, and what the archive has.
    pub(super) fn refusal(&self, why: Cause) -> Cause {
        let describe = |timeline: Timeline, stretch: &Stretch| {
            let Stretch { first, last } = stretch;
            let (from, to) = (first.revision.0, last.revision.0);
            let times = format!("from {} to {}", first.time, last.time);
            format!("revisions {from} to {to}, {times}, in timeline {}", timeline.0)
        };
        let parts = self.catalog.timelines().flat_map(|(timeline, inventory)| {
            inventory.stretches().into_iter().map(move |stretch| describe(timeline, &stretch))
        });
        let parts: Vec<String> = parts.collect();
        let why = why.under("the archive cannot restore that");
        if parts.is_empty() {
            why
        } else {
            why.kind.because(format!("{why}. It has {}", parts.join("; ")))
        }
    }

    /// Finds the entry that a time stands for, in the timeline of `plan`.
    ///
    /// # Errors
    /// A log object cannot be read, or the archive does not know the state at that time.
    pub(super) fn locate(&self, plan: &Plan, time: Time) -> Result<Located, Cause> {
        let located = self.readable(plan.base.name.timeline).locate(
            time,
            holdfast_member::archive::wall_clock(),
            &|log| self.log_object(log),
        );
        located.map_err(|why| why.under("the archive cannot restore that"))
    }

    /// Checks that all members of a new cluster restore the same state.
    ///
    /// # Errors
    /// There is no snapshot before the wanted revision. The snapshot of that revision may have later
    /// changes of leases, and another member may have found an earlier snapshot.
    pub(crate) fn check_alike(plan: &Plan, target: Target) -> Result<(), Cause> {
        if let Target::Revision(revision) = target
            && plan.base.name.end().revision >= revision
        {
            let (snapshot, revision) = (plan.base.name, revision.0);
            return Err(unfit(format!(
                "the archive has no snapshot before revision {revision}, so the members might restore \
                 different leases: choose --to-revision {} or a later one. If there is none, restore the file \
                 {snapshot} of the archive for each member",
                revision + 1
            )));
        }
        Ok(())
    }

    /// Restores the state of a snapshot into a new folder.
    ///
    /// # Errors
    /// The snapshot is damaged, or the disk fails.
    pub fn restore(
        &self,
        base: &Object,
        folder: &Path,
        progress: &mut Progress<'_>,
    ) -> Result<RestoredState, Cause> {
        let mut store = scratch_store(folder)?;
        let file = self.base(base, folder, progress)?;
        check(&file, Path::new(&base.name.to_string()))?;
        let (_, state) = take_base(&file, &SCRATCH_STATE, &mut store, progress)?;
        Ok(RestoredState { store, state })
    }

    /// Copies a snapshot to a file in `folder`. The file has no name, and disappears when it is
    /// closed.
    ///
    /// # Errors
    /// It cannot be read, decrypted or written.
    pub fn base(
        &self,
        base: &Object,
        folder: &Path,
        progress: &mut Progress<'_>,
    ) -> Result<File, Cause> {
        let mut content = self.content(base)?;
        let path = folder.join("snapshot.tmp");
        let refused = |error| failed("write", &path, &error);
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path);
        let file = file.map_err(refused)?;
        fs::remove_file(&path).map_err(refused)?;
        let mut writer = BufWriter::with_capacity(1 << 20, &file);
        let (mut part, mut done) = (vec![0; 1 << 20], 0);
        loop {
            let length = content.read(&mut part).map_err(|error| unreadable(base, error))?;
            if length == 0 {
                break;
            }
            writer.write_all(&part[..length]).map_err(refused)?;
            done += length as u64;
            progress(done.min(base.bytes), base.bytes);
        }
        writer.flush().map_err(refused)?;
        drop(writer);
        Ok(file)
    }

    /// Reads a log object. If a running member has meanwhile replaced it with a longer log object,
    /// reads that one.
    ///
    /// # Errors
    /// It cannot be read or decrypted, is damaged, or belongs to another cluster.
    pub(crate) fn log_object(&self, log: &Object) -> Result<LogObject, Cause> {
        let read = self.read_log_object(log);
        if read.is_ok() {
            return read;
        }
        let Content::Log { first, end } = log.name.content else { return read };
        let after = (log.name.timeline, Index(end.at.index.0 - 1));
        let found = self.runtime.block_on(self.folder.list(Some(after)))?.found;
        let replaces = |found: &&Found| {
            let name = found.object.name;
            matches!(name.content, Content::Log { first: other, .. } if other <= first)
                && name != log.name
                && name.end().at >= end.at
        };
        let longer = found.iter().find(replaces).map(|found| found.object);
        self.found.borrow_mut().extend(found);
        longer.map_or(read, |longer| self.read_log_object(&longer))
    }

    fn read_log_object(&self, log: &Object) -> Result<LogObject, Cause> {
        let mut bytes =
            Vec::with_capacity(usize::try_from(log.bytes).unwrap_or(0).min(LOG_OBJECT_BYTES));
        self.content(log)?.read_to_end(&mut bytes).map_err(|error| unreadable(log, error))?;
        let log_object =
            LogObject::decode(&Bytes::from(bytes)).map_err(|why| why.under(log.name))?;
        if log_object.cluster != self.cluster {
            return Err(damaged(format!(
                "{}: it is of another cluster, {:x}",
                log.name, log_object.cluster.0
            )));
        }
        if !log_object.is(&log.name) {
            return Err(damaged("its entries do not match its name").under(log.name));
        }
        Ok(log_object)
    }

    fn found(&self, object: &Object) -> Found {
        let found = self.found.borrow().iter().find(|found| found.object == *object).cloned();
        found.expect("the history is made of what was found")
    }

    fn download(&self, found: &Found) -> Result<impl Read + use<'_>, Cause> {
        let stream = self.runtime.block_on(self.folder.read(found))?;
        Ok(Download { runtime: &self.runtime, stream, part: Bytes::new() })
    }

    fn content(&self, object: &Object) -> Result<Box<dyn Read + '_>, Cause> {
        let found = self.found(object);
        let content = self.download(&found)?;
        if !found.is_encrypted() {
            return Ok(Box::new(content));
        }
        let keys = self.keys.as_ref().ok_or_else(|| {
            unfit(format!(
                "{} is encrypted: name the file with the secret key with --archive-keys",
                object.name
            ))
        })?;
        let opened = keys.open(content);
        Ok(Box::new(opened.map_err(|error| unreadable(object, error))?))
    }
}

/// Classifies an error of reading an object. The store's errors have a kind, and others are age's.
fn unreadable(object: &Object, error: io::Error) -> Cause {
    let cause = error.downcast::<Cause>().unwrap_or_else(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => unfit(error),
        _ => damaged(error),
    });
    cause.under(object.name)
}

fn event_loop() -> Result<Runtime, Cause> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Cause::system("cannot start an event loop", error))
}

/// A restored state. No member starts from it: its data is copied or compared.
pub struct RestoredState {
    pub store: Import,
    /// The snapshot's content besides the keys.
    state: State,
}

impl RestoredState {
    /// Applies the log after the snapshot. Returns the last entry that was applied.
    ///
    /// # Errors
    /// A log object is damaged, there is a gap, the log ends before `until`, or the disk fails.
    pub fn apply_log(
        &mut self,
        archived: &Archived,
        plan: &Plan,
        until: Until,
        (limits, progress): (&Limits, &mut Progress<'_>),
    ) -> Result<Position, Cause> {
        let replayed = self.replay(archived, plan, (until, true), (limits, progress));
        Ok(replayed?.0)
    }

    /// Like [`RestoredState::apply_log`], with the results of [`Logs::replay`].
    pub(super) fn replay(
        &mut self,
        archived: &Archived,
        plan: &Plan,
        (until, is_strict): (Until, bool),
        (limits, progress): (&Limits, &mut Progress<'_>),
    ) -> Result<(Position, Time, Option<Revision>), ReplayError> {
        let segment = &|log: &Object| archived.log_object(log);
        let logs = Logs { segment, plan, until, observer: &|_, _, _| Ok(()) };
        logs.replay((limits, RESTORED_AT, is_strict), &self.state, &mut self.store, progress)
    }

    /// Applies the log after the snapshot, and shows each revision to `observer`. The log may end before
    /// `until`.
    ///
    /// # Errors
    /// A log object is damaged, the disk fails, or the observer fails.
    pub fn observe_log(
        &mut self,
        archived: &Archived,
        (plan, until): (&Plan, Until),
        observer: &Observer<'_>,
        progress: &mut Progress<'_>,
    ) -> Result<(), Cause> {
        let logs = Logs { segment: &|log| archived.log_object(log), plan, until, observer };
        let settings = (&Limits::default(), RESTORED_AT, true);
        match logs.replay(settings, &self.state, &mut self.store, progress) {
            Ok(_) | Err(ReplayError::Absent(_)) => Ok(()),
            Err(ReplayError::Other(why)) => Err(why),
        }
    }
}

/// The limit on the memory that is reserved before a log object is read. The buffer for a larger
/// object grows during the read.
const LOG_OBJECT_BYTES: usize = 8 << 20;

struct Download<'r, S> {
    runtime: &'r Runtime,
    stream: S,
    part: Bytes,
}

impl<S: Stream<Item = Result<Bytes, Cause>> + Unpin> Read for Download<'_, S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() {
            match self.runtime.block_on(self.stream.next()) {
                Some(part) => self.part = part.map_err(io::Error::other)?,
                None => return Ok(0),
            }
        }
        let length = into.len().min(self.part.len());
        into[..length].copy_from_slice(&self.part.split_to(length));
        Ok(length)
    }
}
