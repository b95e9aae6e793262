//! Where the parts of one image come from: the cache, then its registry or a mirror, then the mirror's fallback.

use std::fs::File;
use std::time::Duration;

use grey_api::BlobRequest;
use grey_proof::Digest;
use grey_request::image::{DEFAULT_REGISTRY, ImageName};
use reqwest::Method;

use super::cache;
use super::choice::{Document, digest_in};
use super::layer::Download;
use super::repository::{Repository, variable, whole};
use super::retry::{Failure, Kind, Retries, header};
use crate::blocking::Blocking;
use crate::error::Error;
use crate::{Listener, Notice, NoticeKind};

/// The user is told of a wait that is at least this long.
const MIN_ANNOUNCED_WAIT: Duration = Duration::from_secs(2);

/// The host that is asked first, and the one that is asked if that lacks the image.
fn hosts(registry: &str, mirror: &str, fallback: &str) -> (String, Option<String>) {
    if registry != DEFAULT_REGISTRY || mirror.is_empty() {
        return (registry.to_owned(), None);
    }
    let host =
        |url: &str| url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/').to_owned();
    // Docker Hub is no default, because anybody can register the name of a mirror's private image there.
    let has_fallback = !fallback.is_empty() && !fallback.eq_ignore_ascii_case("none");
    (host(mirror), has_fallback.then(|| host(fallback)))
}

/// The connections to the hosts of one image.
pub(super) struct Hosts {
    current: Repository,
    fallback: Option<String>,
    is_mirror: bool,
}

impl Hosts {
    /// Sends nothing.
    pub(super) fn of(name: &ImageName) -> Result<Hosts, Error> {
        let (first, fallback) = hosts(
            &name.registry,
            &variable(grey_variables::REGISTRY_MIRROR),
            &variable(grey_variables::REGISTRY_FALLBACK),
        );
        let is_mirror = first != name.registry;
        Ok(Hosts { current: Repository::open(first, &name.repository)?, fallback, is_mirror })
    }
}

pub(super) struct Source<'a> {
    pub(super) name: &'a ImageName,
    pub(super) hosts: &'a mut Hosts,
    pub(super) requests: &'a mut Blocking,
    pub(super) listener: &'a Listener,
}

fn wait<T: Send>(
    requests: &mut Blocking,
    request: impl Future<Output = Result<T, Failure>> + Send,
) -> Result<T, Failure> {
    requests.wait(async { Ok(request.await) })?
}

async fn fetch(repository: &mut Repository, path: &str) -> Result<Vec<u8>, Failure> {
    whole(repository.request(Method::GET, path, 0).await?).await
}

/// Docker Hub does not count `HEAD` as a pull. A registry that does not answer it with a digest gets `GET`.
async fn look_up(repository: &mut Repository, tag: &str) -> Result<(Digest, Option<Vec<u8>>), Failure> {
    let path = format!("manifests/{tag}");
    let digest = match repository.request(Method::HEAD, &path, 0).await {
        Ok(answer) => header(&answer, "docker-content-digest").and_then(digest_in),
        Err(Failure { kind: Kind::Rejected | Kind::Missing, .. }) => None,
        Err(failure) => return Err(failure),
    };
    if let Some(digest) = digest {
        return Ok((digest, None));
    }
    let manifest = fetch(repository, &path).await?;
    cache::keep(&manifest);
    Ok((Digest::of(&manifest), Some(manifest)))
}

impl Source<'_> {
    fn with_retries<T>(
        &mut self,
        mut request: impl FnMut(&mut Repository, &mut Blocking) -> Result<T, Failure>,
    ) -> Result<T, Error> {
        let (name, mut retries) = (self.name, Retries::default());
        loop {
            let failure = match request(&mut self.hosts.current, self.requests) {
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            // A mirror that refuses an image may do so by its site's policy, and one that is down would send a whole
            // site into the limit of Docker Hub.
            if let Some(fallback) = self.hosts.fallback.take_if(|_| failure.kind == Kind::Missing) {
                let text = &format!("the mirror {} lacks {name}; asking {fallback}", self.hosts.current.host);
                (self.listener)(Notice { kind: NoticeKind::Failure, text });
                self.hosts.current = Repository::open(fallback, &name.repository)?;
                self.hosts.is_mirror = false;
                retries = Retries::default();
                continue;
            }
            if self.hosts.is_mirror && failure.kind == Kind::Missing {
                return Err(failure.error.hint(format!(
                    "check the name; for a public image that the mirror lacks, set {}={DEFAULT_REGISTRY}",
                    grey_variables::REGISTRY_FALLBACK
                )));
            }
            let reason = failure.error.message.clone();
            let pause = retries.after(failure)?;
            if pause >= MIN_ANNOUNCED_WAIT {
                let text = &format!("pulling {name}: {reason}; retrying in {} s", pause.as_secs());
                (self.listener)(Notice { kind: NoticeKind::Failure, text });
            }
            // Only a running runtime notices that the registry closes an idle connection.
            self.requests.wait(async {
                tokio::time::sleep(pause).await;
                Ok(())
            })?;
        }
    }

    /// The digest that the name has at this moment, with its document if that came along.
    pub(super) fn digest(&mut self) -> Result<(Digest, Option<Vec<u8>>), Error> {
        let name = self.name;
        match name.digest {
            Some(digest) => Ok((digest, None)),
            None => self.with_retries(|repository, requests| wait(requests, look_up(repository, &name.tag))),
        }
    }

    pub(super) fn document(&mut self, kind: Document, digest: Digest) -> Result<Vec<u8>, Error> {
        if let Some(kept) = cache::find(digest) {
            return Ok(kept);
        }
        let path = match kind {
            Document::Manifest => format!("manifests/sha256:{digest}"),
            Document::Config => format!("blobs/sha256:{digest}"),
        };
        let bytes = self.with_retries(|repository, requests| wait(requests, fetch(repository, &path)))?;
        if Digest::of(&bytes) != digest {
            return Err(Error::failed(format!("the registry sent the wrong data for sha256:{digest}")));
        }
        cache::keep(&bytes);
        Ok(bytes)
    }

    pub(super) fn copy_layer(&mut self, layer: &BlobRequest, to: &mut File) -> Result<(), Error> {
        let mut download = Download::new(layer, to);
        self.with_retries(|repository, requests| wait(requests, download.resume(repository)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mirror_of_docker_hub_has_a_fallback() {
        for (registry, mirror, fallback, expected) in [
            ("docker.io", "", "b.example", ("docker.io", None)),
            ("docker.io", "https://a.example/", "", ("a.example", None)),
            ("docker.io", "a.example", "docker.io", ("a.example", Some("docker.io"))),
            ("docker.io", "a.example", "https://b.example", ("a.example", Some("b.example"))),
            ("docker.io", "a.example", "none", ("a.example", None)),
            ("c.example", "a.example", "", ("c.example", None)),
        ] {
            let (first, second) = hosts(registry, mirror, fallback);
            assert_eq!((first.as_str(), second.as_deref()), expected);
        }
    }
}
