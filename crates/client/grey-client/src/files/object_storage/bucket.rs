//! A bucket: reads, lists and writes its objects.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use grey_document::Location;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, Checksum};
use object_store::client::HttpError;
use object_store::path::Path;
use object_store::{
    Error as StoreError, GetOptions, GetRange, ObjectMeta, ObjectStore, RetryConfig, StaticCredentialProvider,
};

use super::refusal::{Refusal, TypedRefusals};
use super::settings::{KeysFrom, Settings};
use super::upload::Parts;
use crate::error::Error;
use crate::{harmless, outside};

/// How much of an object one request reads, and the least that one request of a large upload writes.
const PIECE_BYTES: u64 = 8 * 1024 * 1024;
/// The most parts of an upload. S3 accepts 10,000.
const MAX_PARTS: u64 = 9_000;
/// Retries of a request, and their time. It counts from the first try, so it must outlast one that stalls.
const MAX_RETRIES: usize = 4;
const RETRY_TIMEOUT: Duration = outside::OBJECT_TIMEOUT.saturating_mul(2);
/// How much of a server's message is shown.
const MESSAGE_CHARACTERS: usize = 300;

/// A bucket.
#[derive(Clone)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
}

/// An object to write. It exists once `finish` returns.
pub struct Upload {
    location: Location,
    parts: Parts,
}

fn parsed(location: &Location) -> Result<Path, Error> {
    Path::parse(&location.key).map_err(|error| Error::usage(format!("{location}: {error}")))
}

/// A bucket of AWS with Object Lock refuses uploads without a checksum. Not every other server knows this kind.
fn with_checksums(builder: AmazonS3Builder) -> AmazonS3Builder {
    let endpoint = builder.get_config_value(&AmazonS3ConfigKey::Endpoint);
    let is_aws = endpoint.is_none_or(|endpoint| endpoint.trim_end_matches('/').ends_with(".amazonaws.com"));
    if is_aws { builder.with_checksum_algorithm(Checksum::SHA256) } else { builder }
}

fn shown(text: &str) -> String {
    harmless(text).chars().take(MESSAGE_CHARACTERS).collect()
}

fn is_missing(error: &StoreError) -> bool {
    Refusal::of(error).is_some_and(|refusal| refusal.status == 404)
}

fn lacks_bucket(error: &StoreError) -> bool {
    Refusal::of(error).is_some_and(Refusal::lacks_bucket)
}

/// An error of the server or on the way to it, for users.
fn refused(location: &Location, action: &str, error: &StoreError) -> Error {
    const CHECK_URL: &str = "try again, or check the server's URL: AWS_ENDPOINT_URL and AWS_REGION";
    let said = |reason: &str| format!("cannot {action} {location}: {reason}");
    if let StoreError::InvalidPath { source } = error {
        return Error::usage(said(&harmless(&source.to_string()))).hint(
            "a key with `//`, `.` or `..` parts or control characters is no path of a file; rename that object",
        );
    }
    let Some(refusal) = Refusal::of(error) else {
        let cause = shown(&outside::root_cause(error));
        let reason = match outside::cause_of::<HttpError>(error) {
            Some(_) => format!("no server answers there ({cause})"),
            None => cause,
        };
        return Error::failed(said(&reason)).hint(CHECK_URL);
    };
    let reason = refusal.message.as_deref().map_or_else(|| refusal.to_string(), shown);
    match refusal.status.as_u16() {
        _ if refusal.lacks_bucket() => {
            Error::usage(said(&format!("there is no bucket `{}`", location.bucket)))
                .hint("AWS_ENDPOINT_URL and AWS_REGION decide where Grey looks for it")
        }
        404 => Error::usage(said("there is no such object")),
        401 | 403 => {
            let code = refusal.code.as_ref().map(|code| format!(" ({})", shown(code))).unwrap_or_default();
            Error::failed(said(&format!("the server refuses access{code}")))
                .hint("check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and the rights of this key")
        }
        412 => Error::failed(said("it changed while it was read")).hint("run the command again"),
        400 => Error::failed(said(&reason))
            .hint("check AWS_REGION, and renew AWS_SESSION_TOKEN if it has expired"),
        500.. => Error::failed(said(&reason)).hint("the server is in trouble; try again later"),
        _ => Error::failed(said(&reason)).hint(CHECK_URL),
    }
}

impl Bucket {
    /// The bucket of a location, with the settings of the environment. Sends nothing.
    pub fn open(location: &Location) -> Result<Bucket, Error> {
        Bucket::with_settings(location, Settings::read(KeysFrom::Profile)?)
    }

    fn with_settings(location: &Location, settings: Settings) -> Result<Bucket, Error> {
        let store =
            with_checksums(Bucket::access(location, settings)).with_http_connector(TypedRefusals).build();
        let store = store.map_err(|error| refused(location, "use", &error))?;
        Ok(Bucket { store: Arc::new(store) })
    }

    /// The address and the keys of a location's bucket.
    pub fn access(location: &Location, settings: Settings) -> AmazonS3Builder {
        // The library asks a cloud's metadata service when it has no credentials. So it always gets some, and does not use
        // them for requests without a signature.
        let none = || AwsCredential { key_id: String::new(), secret_key: String::new(), token: None };
        let credential = settings.credential.unwrap_or_else(none);
        // The bucket is a part of the host's name at AWS. A name with dots would not match AWS's certificate.
        let is_host = settings.endpoint.is_none() && !location.bucket.contains('.');
        let mut builder = AmazonS3Builder::new()
            .with_client_options(outside::object_storage())
            .with_bucket_name(&location.bucket)
            .with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
            .with_skip_signature(settings.is_unsigned)
            .with_virtual_hosted_style_request(is_host)
            .with_allow_http(settings.allow_http)
            .with_retry(RetryConfig {
                max_retries: MAX_RETRIES,
                retry_timeout: RETRY_TIMEOUT,
                ..RetryConfig::default()
            });
        if let Some(region) = settings.region {
            builder = builder.with_region(region);
        }
        if let Some(endpoint) = settings.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        builder
    }

    /// Facts about an object. The error for a missing one names the prefix or the bucket, if that is the cause.
    pub async fn find(&self, location: &Location) -> Result<ObjectMeta, Error> {
        let options = GetOptions { head: true, ..GetOptions::default() };
        let error = match self.store.get_opts(&parsed(location)?, options).await {
            Ok(found) => return Ok(found.meta),
            Err(error) => error,
        };
        if is_missing(&error) {
            // The answer to this request has no body, so another one finds the cause.
            let prefix = location.below("");
            match self.store.list(Some(&parsed(location)?)).next().await {
                Some(Ok(_)) => {
                    return Err(refused(location, "read", &error)
                        .hint(format!("for all objects below this prefix, write {prefix}")));
                }
                Some(Err(cause)) if lacks_bucket(&cause) => {
                    return Err(refused(location, "read", &cause));
                }
                _ => {}
            }
        }
        Err(refused(location, "read", &error))
    }

    /// Reads an object piece by piece. `pass_on` gets each piece.
    pub async fn read(
        &self,
        location: &Location,
        mut pass_on: impl FnMut(&[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let path = parsed(location)?;
        let facts = self.find(location).await?;
        let failed = |error: StoreError| refused(location, "read", &error);
        let mut offset = 0;
        while offset < facts.size {
            let end = facts.size.min(offset + PIECE_BYTES);
            let options = GetOptions {
                range: Some(GetRange::Bounded(offset..end)),
                // All pieces must be of the same object.
                if_match: facts.e_tag.clone(),
                ..GetOptions::default()
            };
            let mut pieces = self.store.get_opts(&path, options).await.map_err(failed)?.into_stream();
            while let Some(piece) = pieces.try_next().await.map_err(failed)? {
                pass_on(&piece)?;
            }
            offset = end;
        }
        Ok(())
    }

    /// The keys of at most `limit` objects below a prefix, in their order, without those that stand for directories.
    pub async fn list(&self, prefix: &Location, limit: usize) -> Result<Vec<String>, Error> {
        let path = parsed(prefix)?;
        let failed = |error: StoreError| refused(prefix, "list", &error);
        let mut listed = std::pin::pin!(self.store.list(Some(&path)).peekable());
        let (mut keys, mut empty) = (BTreeSet::new(), BTreeSet::new());
        while keys.len() < limit
            && let Some(object) = listed.try_next().await.map_err(failed)?
        {
            let next = listed.as_mut().peek().await.and_then(|next| next.as_ref().ok());
            let has_content = next.is_some_and(|next| next.location.prefix_matches(&object.location));
            let is_directory = object.location == path
                || (object.size == 0
                    && (has_content || self.is_marker(&object.location).await.map_err(failed)?));
            if !is_directory {
                keys.insert(object.location.to_string());
                empty.extend((object.size == 0).then(|| object.location.to_string()));
            }
            // Other keys can lie between an empty object and its content, such as `a.txt` between `a` and `a/b`.
            let key = object.location.as_ref();
            for above in key.match_indices('/').filter_map(|(end, _)| empty.take(key.get(..end)?)) {
                keys.remove(&above);
            }
        }
        Ok(keys.into_iter().collect())
    }

    /// Whether an empty object of a listing stands for a directory. The library drops the `/` at the end of its key.
    async fn is_marker(&self, path: &Path) -> Result<bool, StoreError> {
        match self.store.get_opts(path, GetOptions { head: true, ..GetOptions::default() }).await {
            Ok(_) => Ok(false),
            Err(error) if is_missing(&error) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Refuses a missing bucket. Another error may concern only this request, and not those that write.
    pub async fn check(&self, prefix: &Location) -> Result<(), Error> {
        match self.store.list(Some(&parsed(prefix)?)).next().await {
            Some(Err(error)) if lacks_bucket(&error) => Err(refused(prefix, "write", &error)),
            _ => Ok(()),
        }
    }

    /// Begins to write an object of about this size.
    pub fn write(&self, location: &Location, size_bytes: u64) -> Result<Upload, Error> {
        let part_bytes = usize::try_from(PIECE_BYTES.max(size_bytes / MAX_PARTS)).unwrap_or(usize::MAX);
        let parts = Parts::new(self.store.clone(), parsed(location)?, part_bytes);
        Ok(Upload { location: location.clone(), parts })
    }
}

impl Upload {
    pub async fn put(&mut self, piece: Bytes) -> Result<(), Error> {
        let written = self.parts.put(piece).await;
        written.map_err(|error| refused(&self.location, "write", &error))
    }

    /// Gives up an object that cannot be completed. Otherwise the server would store its parts for ever.
    pub async fn abandon(mut self) {
        self.parts.abandon().await;
    }

    pub async fn finish(mut self) -> Result<(), Error> {
        let Err(error) = self.parts.finish().await else { return Ok(()) };
        self.parts.abandon().await;
        Err(refused(&self.location, "write", &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error of a listing at a server that answers each request so, and the number of requests.
    async fn listed(status: u16, code: &'static str) -> (Error, usize) {
        use std::io::{BufRead, BufReader, Write};
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
        let (sender, requests) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for client in listener.incoming() {
                let mut client = client.unwrap();
                BufReader::new(&client).lines().find(|line| line.as_ref().unwrap().is_empty());
                sender.send(()).unwrap();
                let body = format!("<Error><Code>{code}</Code><Message>its words</Message></Error>");
                write!(client, "HTTP/1.1 {status} No\r\nConnection: close\r\n\r\n{body}").unwrap();
            }
        });
        let settings = Settings {
            credential: None,
            process: None,
            is_unsigned: true,
            region: None,
            endpoint,
            allow_http: true,
        };
        // A key that looks like an error code must not change the message.
        let location = Location { bucket: "data".to_owned(), key: "NoSuchBucket/".to_owned() };
        let error = Bucket::with_settings(&location, settings).unwrap().list(&location, 1).await.unwrap_err();
        (error, requests.try_iter().count())
    }

    #[tokio::test]
    async fn refusal_is_explained_by_its_status_and_code_and_retried_if_it_may_pass() {
        for (status, code, reason, hint, requests) in [
            (404, "NoSuchBucket", "there is no bucket `data`", "AWS_ENDPOINT_URL", 1),
            (403, "AccessDenied", "the server refuses access (AccessDenied)", "AWS_ACCESS_KEY_ID", 1),
            (400, "ExpiredToken", "its words", "AWS_SESSION_TOKEN", 1),
            (503, "SlowDown", "its words", "try again later", 1 + MAX_RETRIES),
        ] {
            let (error, sent) = listed(status, code).await;
            assert_eq!(error.message, format!("cannot list s3://data/NoSuchBucket/: {reason}"));
            assert!(error.hint.unwrap().contains(hint), "{status}");
            assert_eq!(sent, requests, "{status}");
        }
    }

    #[test]
    fn uploads_to_aws_have_a_checksum() {
        let has_one =
            |builder| with_checksums(builder).get_config_value(&AmazonS3ConfigKey::Checksum).is_some();
        let at = |endpoint: &str| AmazonS3Builder::new().with_endpoint(endpoint);
        assert!(has_one(AmazonS3Builder::new()) && has_one(at("https://s3.eu-west-1.amazonaws.com")));
        assert!(!has_one(at("https://s3.example")));
    }
}
