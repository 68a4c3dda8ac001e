//! A bucket of S3 or of a compatible store: the S3 client of the crate `object_store`, with checks
//! around it.
//!
//! Laws:
//!  1. No variable, credential or answer causes a panic ([`settings`], [`credentials`], and the
//!     checks of answers in [`super::s3_transport`]).
//!  2. Every operation ends by itself when it makes no progress, and none has a limit on its total
//!     time. Callers need no time limit.
//!  3. A failed operation does not make the next operation fail.
//!
//! Worked example: a store accepts connections and then says nothing. A write is tried four times
//! for 30 seconds each, and fails. The next write succeeds as soon as the store answers.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use holdfast_core::store::Cause;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, RetryConfig,
};

use super::s3_transport::proxy::Proxies;
use super::s3_transport::{Client, Network, Service};
use crate::datadir::cause::unfit;
use credentials::Checked;
pub(crate) use settings::Settings;
use uploads::Uploads;

mod credentials;
mod download;
mod settings;
#[cfg(test)]
mod tests;
mod uploads;

/// The timeout of a connection that transfers no byte.
pub(crate) const STALL: Duration = Duration::from_secs(30);

/// The time limit for retries. A retry keeps its signature, which S3 accepts for 15 minutes.
const REPEAT_WITHIN: Duration = Duration::from_secs(600);

/// The most consecutive empty pages of a listing. S3 sends empty pages where many objects were deleted.
const EMPTY_PAGES_MAX: usize = 10_000;

pub(crate) struct Bucket {
    store: AmazonS3,
    uploads: Uploads,
    /// Whether this is S3 Express, which cannot start a listing after a given key.
    is_express: bool,
    stall: Duration,
}

impl Bucket {
    /// Sends nothing over the network yet.
    ///
    /// # Errors
    /// A variable or the name cannot be used.
    pub(crate) fn open(name: &str, settings: &Settings, stall: Duration) -> Result<Bucket, Cause> {
        let retry =
            RetryConfig { max_retries: 3, retry_timeout: REPEAT_WITHIN, ..RetryConfig::default() };
        let builder = settings.builder(name)?.with_retry(retry);
        let proxies = Proxies::read(|name| settings.text(name));
        let network = Arc::new(Network::new(settings.path("AWS_CA_BUNDLE"), proxies, stall));
        let value = |key| builder.get_config_value(&key);
        let endpoint = value(Key::S3Endpoint).or_else(|| value(Key::Endpoint));
        let region = value(Key::Region).unwrap_or_else(|| "us-east-1".to_owned());
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        endpoint.parse().map_or(Ok(()), |endpoint| network.check(&endpoint))?;
        let client = |service| Client { network: network.clone(), service };
        // The S3 client reveals its chosen credential provider only once it is built. So a first
        // client is built just for that.
        let token_file = settings.path("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        let first =
            builder.clone().with_http_connector(client(Service::Credentials { token_file }));
        let source = first.build().map_err(|error| unfit(cause(&error)))?.credentials().clone();
        let has = |key| builder.get_config_value(&key).is_some();
        let identity_file = settings.path("AWS_WEB_IDENTITY_TOKEN_FILE");
        let identity_file = identity_file.filter(|_| has(Key::RoleArn) && !has(Key::AccessKeyId));
        let is_express = settings::is_on(&builder, Key::S3Express);
        let builder = builder.with_credentials(Arc::new(Checked { source, identity_file }));
        let builder = builder.with_http_connector(client(Service::Store));
        let build =
            |builder: AmazonS3Builder| builder.build().map_err(|error| unfit(cause(&error)));
        let summing = build(builder.clone().with_checksum_algorithm(Checksum::SHA256))?;
        let store = build(builder)?;
        Ok(Bucket { uploads: Uploads::new(store.clone(), summing), store, is_express, stall })
    }

    /// The pages of a listing. The S3 client's own listing would loop forever if page tokens formed
    /// a cycle.
    fn pages(
        &self,
        folder: Option<&Path>,
        options: PaginatedListOptions,
    ) -> BoxStream<'static, Result<ListResult>> {
        let prefix = folder.filter(|it| !it.as_ref().is_empty()).map(|it| format!("{it}/"));
        let listing = Listing {
            store: self.store.clone(),
            prefix,
            next: Some(options),
            tokens: HashSet::new(),
            empty_pages: 0,
        };
        let pages = stream::try_unfold(listing, |mut listing| async move {
            Ok(listing.page().await?.map(|page| (page, listing)))
        });
        pages.boxed()
    }

    fn objects(
        &self,
        folder: Option<&Path>,
        after: Option<Path>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let offset = after.as_ref().filter(|_| !self.is_express).map(Path::to_string);
        let pages = self.pages(folder, PaginatedListOptions { offset, ..Default::default() });
        let objects = pages.map_ok(move |mut page| {
            page.objects.retain(|object| Some(&object.location) > after.as_ref());
            stream::iter(page.objects).map(Ok)
        });
        objects.try_flatten().boxed()
    }
}

struct Listing {
    store: AmazonS3,
    prefix: Option<String>,
    /// `None` after the last page of the listing.
    next: Option<PaginatedListOptions>,
    tokens: HashSet<String>,
    empty_pages: usize,
}

impl Listing {
    async fn page(&mut self) -> Result<Option<ListResult>> {
        let Some(options) = self.next.take() else { return Ok(None) };
        let page = self.store.list_paginated(self.prefix.as_deref(), options.clone()).await?;
        self.empty_pages = if page.result.objects.is_empty() { self.empty_pages + 1 } else { 0 };
        if let Some(token) = page.page_token.filter(|token| !token.is_empty()) {
            if !self.tokens.insert(token.clone()) || self.empty_pages > EMPTY_PAGES_MAX {
                return Err(failure("the pages of a listing do not advance".to_owned()));
            }
            self.next = Some(PaginatedListOptions { page_token: Some(token), ..options });
        }
        Ok(Some(page.result))
    }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(&self, path: &Path, data: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.uploads.put(path, data, how).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.uploads.begin(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        // Twice the stall timeout leaves time for a new connection after one has stalled.
        download::begin(&self.store, path, options, self.stall * 2).await
    }

    /// In S3, deleting a missing object succeeds. So status 404 is a real failure: the bucket does
    /// not exist, or the store does not support the request.
    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.store.delete_stream(paths).map_err(|error| failure(cause(&error))).boxed()
    }

    fn list(&self, folder: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects(folder, None)
    }

    fn list_with_offset(
        &self,
        folder: Option<&Path>,
        after: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects(folder, Some(after.clone()))
    }

    async fn list_with_delimiter(&self, folder: Option<&Path>) -> Result<ListResult> {
        let options = PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
        let mut pages = self.pages(folder, options);
        let mut all = super::directory::nothing();
        while let Some(page) = pages.try_next().await? {
            all.common_prefixes.extend(page.common_prefixes);
            all.objects.extend(page.objects);
        }
        all.common_prefixes.sort();
        all.common_prefixes.dedup();
        Ok(all)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, options).await
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(f)
    }
}

/// Written by hand, because the S3 client's `Debug` shows settings that can be secret.
impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn failure(why: String) -> Error {
    Error::Generic { store: "S3", source: why.into() }
}

/// The text of an error without its first part, which lists up to a thousand paths.
pub(crate) fn cause(error: &Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string)
}
