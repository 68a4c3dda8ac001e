//! Uploads with or without a SHA-256 checksum, as the store demands.
//!
//! A bucket with Object Lock refuses an upload without a checksum, and some stores refuse one with
//! it. Their messages differ, so only the status of an answer counts.
//!
//! Laws:
//!  1. Uploads have no checksum until the store refuses such an upload.
//!  2. A refused request is retried once with the opposite checksum setting. If that succeeds, the
//!     setting is kept.
//!  3. A multipart upload cannot change its setting, so a refused part changes the setting of the
//!     next upload.
//!
//! Worked example: the first write gets the status 400, and succeeds with a checksum. All later
//! writes have one.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use async_trait::async_trait;
use futures_util::{FutureExt, TryFutureExt};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{
    Error, MultipartUpload, ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result, UploadPart,
};

/// Two clients for one bucket: one sends checksums, the other does not.
pub(super) struct Uploads {
    plain: AmazonS3,
    summing: AmazonS3,
    has_checksum: Arc<AtomicBool>,
}

impl Uploads {
    pub(super) fn new(plain: AmazonS3, summing: AmazonS3) -> Uploads {
        Uploads { plain, summing, has_checksum: Arc::default() }
    }

    pub(super) async fn put(
        &self,
        path: &Path,
        data: PutPayload,
        how: PutOptions,
    ) -> Result<PutResult> {
        let put = self.either_way(|store| store.put_opts(path, data.clone(), how.clone()));
        Ok(put.await?.0)
    }

    pub(super) async fn begin(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let begin = self.either_way(|store| store.put_multipart_opts(path, options.clone()));
        let (parts, has_checksum) = begin.await?;
        Ok(Box::new(Upload { parts, way: Way { has_checksum, next: self.has_checksum.clone() } }))
    }

    /// Sends a request, and retries a refused one with the opposite checksum setting. Also returns
    /// whether the successful attempt had a checksum. If both fail, returns the first error.
    async fn either_way<'s, T, F: Future<Output = Result<T>>>(
        &'s self,
        request: impl Fn(&'s AmazonS3) -> F,
    ) -> Result<(T, bool)> {
        let store = |has_checksum| if has_checksum { &self.summing } else { &self.plain };
        let has_checksum = self.has_checksum.load(Relaxed);
        match request(store(has_checksum)).await {
            Err(error) if is_refusal(&error) => {
                let done = request(store(!has_checksum)).await.map_err(|_| error)?;
                self.has_checksum.store(!has_checksum, Relaxed);
                Ok((done, !has_checksum))
            }
            result => Ok((result?, has_checksum)),
        }
    }
}

#[derive(Debug)]
struct Upload {
    parts: Box<dyn MultipartUpload>,
    way: Way,
}

/// Whether an upload has checksums, and whether the next one will.
#[derive(Clone, Debug)]
struct Way {
    has_checksum: bool,
    next: Arc<AtomicBool>,
}

impl Way {
    fn failed(&self, error: &Error) {
        if is_refusal(error) {
            self.next.store(!self.has_checksum, Relaxed);
        }
    }
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let way = self.way.clone();
        self.parts.put_part(data).inspect_err(move |error| way.failed(error)).boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.parts.complete().await.inspect_err(|error| self.way.failed(error))
    }

    async fn abort(&mut self) -> Result<()> {
        self.parts.abort().await
    }
}

/// Whether the store may have refused the checksum setting. The S3 client gives the status only in
/// its error text. 403 counts, because an unknown header can make the signature look wrong.
fn is_refusal(error: &Error) -> bool {
    let text = error.to_string();
    [400, 403, 501].iter().any(|status| text.contains(&format!("status code: {status}")))
}
