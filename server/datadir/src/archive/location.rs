//! Reads and writes an archive's objects in a directory, or in a bucket of S3 or of a compatible
//! store.
//!
//! ```text
//! URL/CLUSTER/base/...   snapshots; CLUSTER is the cluster's id, 16 hexadecimal digits
//! URL/CLUSTER/log/...    pieces of the log
//! URL/CLUSTER/member/... empty objects, named after the members of the timeline's cluster
//! URL/CLUSTER/2/...      the same of the second timeline
//! ```
//!
//! So several clusters can use one URL. [`holdfast_archive::name`] defines the names. An encrypted
//! object has `.age` after its name.
//!
//! The environment variables of AWS's own tools configure the access to S3: `AWS_ACCESS_KEY_ID`,
//! `AWS_ENDPOINT_URL` and the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use holdfast_archive::catalog::Listing;
use holdfast_archive::inventory::Object;
use holdfast_archive::name::{BASES, Content, LOGS, Name, Owner, Timeline};
use holdfast_archive::time::Time;
use holdfast_core::id::{ClusterId, Index};
use holdfast_core::store::{Cause, FaultKind, SystemError};
use holdfast_settings::archive_url::{Kind, kind};
use object_store::buffered::BufWriter;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};

use super::bucket::{self, Bucket, STALL, Settings};
use super::directory::Directory;
use super::keys::ENDING;
use crate::datadir::cause::{failed, unfit};

mod survey;

type Listed = futures_util::stream::BoxStream<'static, object_store::Result<ObjectMeta>>;

/// The directory or bucket of `--archive-url`.
#[derive(Clone)]
pub(crate) struct ArchiveLocation {
    store: Arc<dyn ObjectStore>,
    folder: ObjectPath,
    url: Arc<str>,
}

#[derive(Clone, Debug)]
pub(crate) struct Found {
    pub object: Object,
    path: ObjectPath,
}

impl Found {
    pub(crate) fn is_encrypted(&self) -> bool {
        self.path.as_ref().ends_with(ENDING)
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// Snapshots and log objects.
    pub found: Vec<Found>,
    /// For each timeline, the members of the cluster that writes it.
    pub owners: Vec<Owner>,
    /// See [`Listing::begun`].
    pub begun: BTreeMap<Timeline, Time>,
}

impl Contents {
    /// Whether a member has encrypted anything, or is about to.
    pub(crate) fn is_encrypted(&self) -> bool {
        let is_record = |found: &Found| matches!(found.object.name.content, Content::Keys { .. });
        self.found.iter().any(|found| found.is_encrypted() || is_record(found))
    }

    /// The content without the objects' paths.
    pub(crate) fn listing(&self) -> Listing {
        let objects = self.found.iter().map(|found| found.object).collect();
        Listing { objects, owners: self.owners.clone(), begun: self.begun.clone() }
    }
}

impl ArchiveLocation {
    /// Opens a URL for reading and writing. Sends nothing over the network yet.
    ///
    /// # Errors
    /// The URL is wrong, or there is no such directory.
    pub(crate) fn open(url: &str) -> Result<ArchiveLocation, Cause> {
        let (store, folder): (Arc<dyn ObjectStore>, _) = match kind(url).map_err(unfit)? {
            Kind::Directory(path) => {
                let refused = |error| failed("use", path, &error);
                (Arc::new(Directory::open(path).map_err(refused)?), "")
            }
            Kind::Bucket(bucket, folder) => {
                if folder.len() > KEY_BYTES_MAX {
                    return Err(unfit(format!(
                        "cannot use {url}: the name of the folder is too long"
                    )));
                }
                let store = Bucket::open(bucket, &Settings::new(std::env::vars_os()), STALL);
                (Arc::new(store.map_err(|why| why.under(format!("cannot use {url}")))?), folder)
            }
        };
        Ok(ArchiveLocation { store, folder: ObjectPath::from(folder), url: url.into() })
    }

    /// The clusters that have an archive at this URL. The URL may also name the folder of one
    /// cluster.
    pub(crate) async fn clusters(&self) -> Result<Vec<(ClusterId, Folder)>, Cause> {
        let listed = self.store.list_with_delimiter(Some(&self.folder)).await;
        let listed = listed.map_err(|error| self.failed(&error))?;
        let cluster = |path: &ObjectPath| {
            let name = path.filename().filter(|name| name.len() == 16)?;
            u64::from_str_radix(name, 16).ok().map(ClusterId)
        };
        if let Some(own) = cluster(&self.folder).or_else(|| self.cluster_of_directory()) {
            let is_of_cluster = |path: &ObjectPath| {
                path.filename().is_some_and(|name| name == BASES || name.parse::<u32>().is_ok())
            };
            if listed.common_prefixes.iter().any(is_of_cluster) {
                return Ok(vec![(own, Folder { place: self.clone(), path: self.folder.clone() })]);
            }
        }
        let found = listed.common_prefixes.iter();
        let found = found.filter_map(|path| Some((cluster(path)?, self.folder_at(path.clone()))));
        Ok(found.collect())
    }

    /// Writes an empty object, and removes it.
    pub(super) async fn test_write(&self) -> Result<(), Cause> {
        let path = self.folder.clone().join("write-test");
        self.store.put(&path, Bytes::new().into()).await.map_err(|error| self.failed(&error))?;
        // An archive also works in a store that refuses deletes, and its readers ignore the object.
        drop(self.store.delete(&path).await);
        Ok(())
    }

    fn cluster_of_directory(&self) -> Option<ClusterId> {
        let Ok(Kind::Directory(path)) = kind(&self.url) else { return None };
        let name = path.file_name()?.to_str().filter(|name| name.len() == 16)?;
        u64::from_str_radix(name, 16).ok().map(ClusterId)
    }

    pub(crate) fn of(&self, cluster: ClusterId) -> Folder {
        self.folder_at(self.folder.clone().join(format!("{:016x}", cluster.0)))
    }

    fn folder_at(&self, path: ObjectPath) -> Folder {
        Folder { place: self.clone(), path }
    }

    fn failed(&self, error: &object_store::Error) -> Cause {
        match kind(&self.url) {
            Ok(Kind::Bucket(..)) => kind_of(error).because(bucket::cause(error)).under(&self.url),
            _ => of_store(error).under(&self.url),
        }
    }
}

/// The archive of one cluster.
#[derive(Clone)]
pub(crate) struct Folder {
    place: ArchiveLocation,
    path: ObjectPath,
}

impl Folder {
    /// Whether any cluster at this URL encrypts its archive.
    pub(super) async fn is_url_encrypted(&self) -> Result<bool, Cause> {
        for (_, folder) in self.place.clusters().await? {
            if folder.survey(None).await?.is_encrypted() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Lists all objects, or only one timeline's log objects that end after an index (`after`).
    pub(crate) async fn list(&self, after: Option<(Timeline, Index)>) -> Result<Contents, Cause> {
        let store = &self.place.store;
        let listed = match after {
            None => store.list(Some(&self.path)),
            Some((timeline, index)) => {
                let folder = self.at(&format!("{}{LOGS}", timeline.folder()));
                store.list_with_offset(Some(&folder), &self.at(&Name::after(timeline, index)))
            }
        };
        let mut contents = Contents::default();
        self.collect(listed, &mut contents).await?;
        Ok(contents)
    }

    async fn collect(&self, mut listed: Listed, contents: &mut Contents) -> Result<(), Cause> {
        while let Some(meta) = listed.next().await {
            let meta = meta.map_err(|error| self.place.failed(&error))?;
            let name = self.name_of(&meta.location);
            let written = Time(u64::try_from(meta.last_modified.timestamp_millis()).unwrap_or(0));
            if let Some(owner) = Owner::parse(name) {
                contents.owners.push(owner);
                let begun = contents.begun.entry(owner.timeline).or_insert(written);
                *begun = written.min(*begun);
            }
            if let Some(name) = Name::parse(name.strip_suffix(ENDING).unwrap_or(name)) {
                let object = Object { name, bytes: meta.size, written };
                contents.found.push(Found { object, path: meta.location });
            }
        }
        Ok(())
    }

    /// The part of a path after the cluster's folder.
    fn name_of<'p>(&self, path: &'p ObjectPath) -> &'p str {
        path.as_ref().strip_prefix(self.path.as_ref()).unwrap_or_default().trim_start_matches('/')
    }

    fn at(&self, name: &str) -> ObjectPath {
        name.split('/').fold(self.path.clone(), |path, part| path.join(part))
    }

    fn object(&self, name: &Name, is_encrypted: bool) -> ObjectPath {
        self.at(&format!("{name}{}", if is_encrypted { ENDING } else { "" }))
    }

    /// Records the owners of timelines. Each owner becomes an empty object that is named after it.
    ///
    /// # Errors
    /// An object was not written.
    pub(crate) async fn sign(&self, owners: &[Owner]) -> Result<(), Cause> {
        for owner in owners {
            let written =
                self.place.store.put(&self.at(&owner.to_string()), Bytes::new().into()).await;
            written.map_err(|error| self.place.failed(&error))?;
        }
        Ok(())
    }

    /// Writes an object with one request.
    ///
    /// # Errors
    /// It was not written, or it is not known whether it was.
    pub(crate) async fn put(
        &self,
        name: &Name,
        content: Bytes,
        is_encrypted: bool,
    ) -> Result<(), Cause> {
        let written = self.place.store.put(&self.object(name, is_encrypted), content.into()).await;
        written.map(drop).map_err(|error| self.place.failed(&error))
    }

    /// Begins to write an object of any size. The object exists after the writer's shutdown.
    pub(crate) fn write(&self, name: &Name, is_encrypted: bool) -> BufWriter {
        let path = self.object(name, is_encrypted);
        BufWriter::with_capacity(self.place.store.clone(), path, PART_BYTES).with_max_concurrency(2)
    }

    /// Removes objects. An object that does not exist is not an error.
    pub(crate) async fn remove(&self, names: &[Name]) -> Result<(), Cause> {
        let paths: Vec<_> = names
            .iter()
            .flat_map(|name| [false, true].map(|is_encrypted| Ok(self.object(name, is_encrypted))))
            .collect();
        let mut removed = self.place.store.delete_stream(futures_util::stream::iter(paths).boxed());
        let mut result = Ok(());
        while let Some(one) = removed.next().await {
            match one {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => result = Err(self.place.failed(&error)),
            }
        }
        result
    }

    pub(crate) async fn read(
        &self,
        found: &Found,
    ) -> Result<impl futures_util::Stream<Item = Result<Bytes, Cause>> + Unpin + use<>, Cause> {
        let failed = format!("{}: {found}", self.place.url);
        let content = self.place.store.get(&found.path).await;
        let content = content.map_err(|error| of_store(error).under(&failed))?;
        Ok(content.into_stream().map_err(move |error| of_store(error).under(&failed)))
    }
}

/// Converts an error of the store.
pub(super) fn of_store(error: impl std::error::Error) -> Cause {
    kind_of(&error).because(error)
}

/// Searches the sources of `error` for an error of the system. A refusal of S3 has none.
fn kind_of(error: &dyn std::error::Error) -> FaultKind {
    let sources = std::iter::successors(error.source(), |&error| error.source());
    let mut errors = sources.filter_map(|error| error.downcast_ref::<io::Error>());
    let found = errors.find(|error| error.kind() != io::ErrorKind::Other);
    found.map_or(FaultKind::Other, |error| FaultKind::System(SystemError::of(error)))
}

/// The longest key that S3 allows.
const KEY_BYTES_MAX: usize = 1024;

/// Large objects are written in parts of this size. S3 allows 10,000 parts for an object.
const PART_BYTES: usize = 16 << 20;
