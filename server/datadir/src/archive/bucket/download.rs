//! Reads an object of a bucket, and continues where a connection has broken.
//!
//! The S3 client itself resumes a download only three times, however large the object is.
//!
//! Laws:
//!  1. A download fails only when no byte has arrived for its `patience`, or when the object is
//!     gone or has changed.
//!  2. All bytes are of one version of the object.
//!
//! Worked example: a connection breaks after 3 GB of a snapshot. The next request asks for the
//! bytes from 3 GB on, and the reader notices only a pause.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{BoxStream, try_unfold};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{
    Error, GetOptions, GetRange, GetResult, GetResultPayload, ObjectMeta, ObjectStore, Result,
};
use tokio::time::{sleep, timeout};

use super::{cause, failure};
use crate::archive::s3_transport;

pub(super) async fn begin(
    store: &AmazonS3,
    path: &Path,
    mut options: GetOptions,
    patience: Duration,
) -> Result<GetResult> {
    options.extensions.insert(s3_transport::Download);
    let first = store.get_opts(path, options.clone()).await?;
    if options.head {
        return Ok(first);
    }
    let (meta, range) = (first.meta.clone(), first.range.clone());
    let (attributes, extensions) = (first.attributes.clone(), first.extensions.clone());
    let download = Download {
        store: store.clone(),
        options,
        meta: meta.clone(),
        missing: range.clone(),
        parts: Some(first.into_stream()),
        patience,
    };
    let parts = try_unfold(download, |mut download| async move {
        Ok(download.next().await?.map(|part| (part, download)))
    });
    let payload = GetResultPayload::Stream(parts.boxed());
    Ok(GetResult { payload, meta, range, attributes, extensions })
}

struct Download {
    store: AmazonS3,
    options: GetOptions,
    meta: ObjectMeta,
    missing: Range<u64>,
    /// `None` while there is no connection.
    parts: Option<BoxStream<'static, Result<Bytes>>>,
    patience: Duration,
}

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>> {
        if self.missing.is_empty() {
            return Ok(None);
        }
        let (patience, mut last) = (self.patience, String::new());
        let attempts = async {
            loop {
                match self.attempt().await {
                    Ok(Some(part)) => return Ok(Some(part)),
                    Ok(None) => last = ": the answer has ended early".to_owned(),
                    Err(error @ Error::Generic { .. }) => last = format!(": {}", cause(&error)),
                    Err(error) => return Err(error),
                }
                self.parts = None;
                sleep(patience / ATTEMPTS_MAX).await;
            }
        };
        let part = timeout(patience, attempts).await;
        part.unwrap_or_else(|_| Err(failure(format!("no byte has arrived for {patience:?}{last}"))))
    }

    async fn attempt(&mut self) -> Result<Option<Bytes>> {
        let parts = match self.parts.take() {
            Some(parts) => parts,
            None => self.reconnect().await?,
        };
        let part = self.parts.insert(parts).next().await.transpose()?;
        self.missing.start += part.as_ref().map_or(0, |part| part.len() as u64);
        Ok(part)
    }

    async fn reconnect(&mut self) -> Result<BoxStream<'static, Result<Bytes>>> {
        let range = Some(GetRange::Bounded(self.missing.clone()));
        let options = GetOptions { range, ..self.options.clone() };
        let rest = self.store.get_opts(&self.meta.location, options).await?;
        let version = |meta: &ObjectMeta| (meta.size, meta.e_tag.clone().ok_or(meta.last_modified));
        if version(&rest.meta) != version(&self.meta) {
            let source = "the object was replaced while it was read: try again".into();
            return Err(Error::Precondition { path: self.meta.location.to_string(), source });
        }
        Ok(rest.into_stream())
    }
}

/// The most attempts in a row that bring no byte.
const ATTEMPTS_MAX: u32 = 60;
