//! The objects of a bucket, with the same behaviour on stores that differ from S3.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{HttpClient, HttpConnector, HttpResponse, HttpService, ReqwestConnector};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{
    BackoffConfig, ClientOptions, CredentialProvider, GetResult, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutPayload, Result, RetryConfig,
};
use reqwest::{Method, Url};

use super::keys::{KeySource, Keys};
use super::refusal::{BucketError, Refusal, store_error};
use super::requests::{Connector, Requests, STALL_TIMEOUT};
use super::signature;

/// How long a signed address is valid, unless its keys expire earlier.
pub const ADDRESS_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// How long a failed request is repeated. Callers have retries of their own, and requests of clients a deadline.
const RETRY_TIMEOUT: Duration = STALL_TIMEOUT.saturating_add(Duration::from_secs(5));
const MAX_RETRIES: usize = 6;
const RETRY_PAUSE: Duration = Duration::from_millis(300);
const CONCURRENT_DELETIONS: usize = 16;
/// The most empty pages before the first key of a listing.
const MAX_EMPTY_PAGES: usize = 100;

/// The way to the bucket that a server's configuration names.
pub struct BucketAccess {
    /// Its name, URL and region.
    pub place: AmazonS3Builder,
    pub options: ClientOptions,
    pub keys: KeySource,
}

pub(super) struct Store {
    pub(super) s3: AmazonS3,
    pub(super) requests: Requests,
    /// Set once the store has refused `DeleteObjects`, which Google Cloud Storage lacks.
    deletes_singly: AtomicBool,
}

fn is_absent(error: &object_store::Error) -> bool {
    Refusal::of(error).is_some_and(Refusal::is_absence)
}

impl Store {
    /// The store for all work, and the same for probes, whose requests are also sent during an outage.
    pub(super) fn open(BucketAccess { place, options, keys }: BucketAccess) -> Result<(Store, Store)> {
        let shared = Requests {
            client: ReqwestConnector::default().connect(&options)?,
            region: place.get_config_value(&AmazonS3ConfigKey::Region).unwrap_or("us-east-1".to_owned()),
            keys: Keys::new(keys),
            reach: Arc::default(),
            counts: Arc::default(),
        };
        let build = |max_retries| -> Result<Store> {
            let requests = Requests { reach: Arc::default(), ..shared.clone() };
            let backoff = BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() };
            // Without credentials, the library would ask a cloud's metadata service.
            let s3 = place
                .clone()
                .with_credentials(Arc::new(requests.keys.clone()))
                .with_http_connector(Connector(HttpClient::new(requests.clone())))
                .with_retry(RetryConfig { backoff, max_retries, retry_timeout: RETRY_TIMEOUT })
                .build()?;
            Ok(Store { s3, requests, deletes_singly: AtomicBool::new(false) })
        };
        // The library logs each retry, which would fill the log during an outage.
        Ok((build(MAX_RETRIES)?, build(0)?))
    }

    pub(super) fn list(&self, folder: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.s3.list(folder)
    }

    pub(super) async fn put(&self, path: &Path, content: PutPayload) -> Result<()> {
        self.s3.put(path, content).await.map(drop)
    }

    pub(super) async fn is_listed(&self, path: &Path) -> Result<bool> {
        let mut page_token = None;
        for _ in 0..MAX_EMPTY_PAGES {
            let options =
                PaginatedListOptions { max_keys: Some(1), page_token, ..PaginatedListOptions::default() };
            let page = self.s3.list_paginated(Some(path.as_ref()), options).await?;
            // A key comes before all others that begin with it.
            match page.result.objects.first() {
                None if page.page_token.is_some() => page_token = page.page_token,
                first => return Ok(first.is_some_and(|first| first.location == *path)),
            }
        }
        Err(store_error(BucketError(format!("a listing begins with {MAX_EMPTY_PAGES} empty pages"))))
    }

    /// `None` only if the object is surely missing, because callers then take its copy for damaged or unfinished.
    pub(super) async fn read(&self, path: &Path) -> Result<Option<GetResult>> {
        let mut found = self.s3.get(path).await;
        if found.as_ref().err().and_then(Refusal::of).is_some_and(Refusal::may_hide_absence) {
            if !self.is_listed(path).await? {
                return Ok(None);
            }
            // It may have arrived between the 2 requests.
            found = self.s3.get(path).await.inspect_err(|_| self.requests.reach.refusal.notify_one());
        }
        found.map(Some).or_else(|error| if is_absent(&error) { Ok(None) } else { Err(error) })
    }

    /// Fails during an outage, whose cause may be these keys.
    pub(super) async fn signed_url(&self, method: Method, path: &Path) -> Result<Url> {
        let Requests { keys, reach, .. } = &self.requests;
        reach.check().map_err(store_error)?;
        keys.get_credential().await?;
        let lifetime =
            keys.time_left().unwrap_or(ADDRESS_LIFETIME).clamp(Duration::from_secs(1), ADDRESS_LIFETIME);
        self.s3.signed_url(method, path, lifetime).await
    }

    /// A URL that takes exactly this length.
    pub(super) async fn url_to_write(&self, path: &Path, size_bytes: u64) -> Result<String> {
        let url = self.signed_url(Method::PUT, path).await?;
        let keys = self.requests.keys.get_credential().await?;
        signature::with_length(url, &keys, size_bytes)
            .ok_or_else(|| store_error(BucketError("its URLs have no signature of version 4".to_owned())))
    }

    /// Sends a request to a signed URL.
    pub(super) async fn send(&self, method: Method, url: &str, body: Bytes) -> Result<HttpResponse> {
        let request = hyper::Request::builder().method(method).uri(url);
        let request: object_store::client::HttpRequest = request.body(body.into()).map_err(store_error)?;
        let mut retries = 0..MAX_RETRIES;
        loop {
            match self.requests.call(request.clone()).await.map_err(store_error) {
                Err(error)
                    if Refusal::of(&error).is_some_and(Refusal::is_passing) && retries.next().is_some() => {}
                answer => return answer,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// The library has no call for this.
    async fn delete_one(&self, path: Path) -> Result<()> {
        let url = self.signed_url(Method::DELETE, &path).await?;
        let deleted = self.send(Method::DELETE, url.as_str(), Bytes::new()).await;
        deleted.map(drop).or_else(|error| if is_absent(&error) { Ok(()) } else { Err(error) })
    }

    pub(super) async fn delete(&self, paths: Vec<Path>) -> Result<()> {
        if !self.deletes_singly.load(Ordering::Relaxed) {
            let deleted = self.s3.delete_stream(stream::iter(paths.clone()).map(Ok).boxed());
            let Err(error) = deleted.try_collect::<Vec<Path>>().await else { return Ok(()) };
            if Refusal::of(&error).is_none_or(|refusal| refusal.is_passing() || refusal.is_of_keys()) {
                // The refusal of a single key comes with the status 200.
                self.requests.reach.refusal.notify_one();
                return Err(error);
            }
        }
        stream::iter(paths)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_DELETIONS, |path| self.delete_one(path))
            .await?;
        self.deletes_singly.store(true, Ordering::Relaxed);
        Ok(())
    }
}
