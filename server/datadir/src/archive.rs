//! Stores the objects of the archive in a directory or in a bucket of S3, and reads them back.
//!
//! [`holdfast_member::archive`] decides what to write.

use holdfast_archive::archiver::Pace;
use holdfast_archive::catalog::Catalog;
use holdfast_core::id::ClusterId;
use holdfast_core::store::Cause;
use holdfast_member::archive::ArchiveConfig;
use holdfast_member::edge::ThreadWake;
use holdfast_settings::archive_url::{Kind, kind};
use holdfast_settings::config::ArchiveFlags;

use crate::datadir::cause::{failed, unfit};
use keys::PublicKeys;
use location::ArchiveLocation;
use uploader::Uploader;

pub(crate) mod bucket;
pub(crate) mod directory;
pub mod keys;
pub(crate) mod location;
pub(crate) mod s3_transport;
pub(crate) mod uploader;

#[cfg(feature = "test-aids")]
pub use s3_transport::fuzz::fuzz_s3;

/// Starts the thread that writes the archive of a cluster. A missing directory is made.
///
/// # Errors
/// The keys cannot be used. The text says what to do.
pub fn open(
    flags: ArchiveFlags,
    cluster: ClusterId,
    wake: ThreadWake,
) -> Result<ArchiveConfig, Cause> {
    let keys = flags.keys.as_deref().map(PublicKeys::read).transpose()?;
    let open = move || Ok(open_for_writing(&flags.url)?.of(cluster));
    let thread = Uploader::start(open, keys, wake);
    let thread = thread.map_err(|error| Cause::system("cannot start its thread", error))?;
    let (depot, pace) = (Box::new(thread), Pace::default());
    Ok(ArchiveConfig { depot, retention: flags.retention, pace })
}

/// Lists what a member needs to continue the archive of a cluster. Writes nothing.
///
/// # Errors
/// The archive cannot be read, or its directory does not exist.
pub async fn survey(url: &str, cluster: ClusterId) -> Result<Catalog, Cause> {
    let contents = ArchiveLocation::open(url)?.of(cluster).survey(None).await?;
    Ok(Catalog::new(contents.listing()))
}

/// Checks the keys and the variables of a bucket. It does not touch the store, so an outage cannot
/// make it fail.
///
/// # Errors
/// A setting is invalid. The text names it.
pub fn check_settings(flags: &ArchiveFlags) -> Result<(), Cause> {
    flags.keys.as_deref().map(PublicKeys::read).transpose()?;
    match kind(&flags.url).map_err(unfit)? {
        Kind::Bucket(..) => ArchiveLocation::open(&flags.url).map(drop),
        Kind::Directory(_) => Ok(()),
    }
}

/// Tests that the new cluster `cluster` can write its archive. Returns a [`survey`] of each cluster
/// that has an archive at the URL.
///
/// # Errors
/// The archive cannot be written or listed, or it needs keys.
pub async fn probe(
    flags: &ArchiveFlags,
    cluster: ClusterId,
) -> Result<Vec<(ClusterId, Catalog)>, Cause> {
    let place = open_for_writing(&flags.url)?;
    place.test_write().await?;
    let mut catalogs = Vec::new();
    for (id, folder) in place.clusters().await? {
        let contents = folder.survey(None).await?;
        if id == cluster && flags.keys.is_none() && contents.is_encrypted() {
            return Err(unfit(uploader::NO_KEYS));
        }
        catalogs.push((id, Catalog::new(contents.listing())));
    }
    Ok(catalogs)
}

fn open_for_writing(url: &str) -> Result<ArchiveLocation, Cause> {
    if let Kind::Directory(path) = kind(url).map_err(unfit)? {
        let refused = |error| failed("make the directory", path, &error);
        directory::make_folder(path).map_err(refused)?;
    }
    ArchiveLocation::open(url)
}
