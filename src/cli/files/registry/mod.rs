//! Pulls container images. The command line does this, so that credentials stay with the submitter.

mod credentials;
pub mod documents;
mod repository;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{Seek, Write};

use grey_api::BlobRequest;
use grey_proof::{Digest, StreamDigest};
use grey_taskfile::Error;
use grey_taskfile::inputs::{ImageName, Registries, ResolvedImage};
use repository::{Repository, cause};
use serde::Deserialize;

use super::blocking::Blocking;
use crate::cli::error::CliError;
use crate::cli::output::harmless;

/// How often the download of a layer is begun.
const LAYER_TRIES: usize = 3;

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    size: u64,
    platform: Option<Platform>,
}

impl Descriptor {
    fn sha256(&self) -> Option<Digest> {
        documents::digest_in(&self.digest)
    }
}

#[derive(Deserialize, PartialEq, Eq)]
struct Platform {
    os: String,
    architecture: String,
}

/// The manifest of an image, or a list of manifests.
#[derive(Deserialize)]
struct Manifest {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

/// The platform of the workers. They are like this machine if it could be one, and of the most usual kind otherwise.
fn platform() -> Platform {
    let own = if cfg!(all(target_os = "linux", target_arch = "aarch64")) { "arm64" } else { "amd64" };
    let given = std::env::var("DOCKER_DEFAULT_PLATFORM").unwrap_or_default();
    Platform {
        os: "linux".to_owned(),
        architecture: given.trim().split('/').nth(1).unwrap_or(own).to_owned(),
    }
}

impl Repository {
    fn digest_of(&self, descriptor: &Descriptor) -> Result<Digest, CliError> {
        descriptor.sha256().ok_or_else(|| self.failed("its manifest has a digest that is not SHA-256"))
    }

    /// A document, which must have the digest if it is named by one.
    async fn document(&mut self, kind: &str, name: Result<Digest, &str>) -> Result<Vec<u8>, CliError> {
        let reference = name.map_or_else(str::to_owned, |digest| format!("sha256:{digest}"));
        let answer = self.get(&format!("{kind}/{reference}")).await?;
        let bytes = self.whole(answer).await?;
        if name.is_ok_and(|digest| digest != Digest::of(&bytes)) {
            return Err(self.failed(format_args!("the registry sent other content for {reference}")));
        }
        Ok(bytes)
    }

    async fn resolve(&mut self, name: &ImageName) -> Result<ResolvedImage, CliError> {
        let mut manifest = self.document("manifests", name.digest.ok_or(name.tag.as_str())).await?;
        let (digest, read) =
            (Digest::of(&manifest), |bytes: &[u8]| serde_json::from_slice::<Manifest>(bytes).ok());
        let mut index = None;
        if let Some(listed) = read(&manifest).and_then(|list| list.manifests) {
            let wanted = platform();
            let Some(found) =
                listed.iter().find(|one| one.platform.as_ref().is_none_or(|platform| *platform == wanted))
            else {
                let reason = format!("it has no image for linux/{}", harmless(&wanted.architecture));
                return Err(self
                    .failed(reason)
                    .hint("DOCKER_DEFAULT_PLATFORM names the platform of the workers, such as linux/arm64"));
            };
            index = Some(manifest);
            manifest = self.document("manifests", Ok(self.digest_of(found)?)).await?;
        }
        let Some(Manifest { config: Some(config), layers: Some(layers), .. }) = read(&manifest) else {
            return Err(self.failed(
                "its manifest is neither that of an OCI image nor that of a Docker image of schema 2",
            ));
        };
        let layer = |layer: &Descriptor| {
            Ok(BlobRequest { digest: self.digest_of(layer)?.to_string(), size_bytes: layer.size })
        };
        let layers = layers.iter().map(layer).collect::<Result<_, CliError>>()?;
        let config = self.document("blobs", Ok(self.digest_of(&config)?)).await?;
        let image = ResolvedImage { digest, manifest, config, layers };
        documents::remember(&image, index.as_deref());
        Ok(image)
    }

    async fn copy_layer(&mut self, layer: &BlobRequest, to: &mut File) -> Result<(), CliError> {
        let unwritable = |error| {
            CliError::io("write a layer to", std::env::temp_dir().display(), &error)
                .hint("TMPDIR names another directory")
        };
        let mut reason = String::new();
        for _ in 0..LAYER_TRIES {
            let mut answer = self.get(&format!("blobs/sha256:{}", layer.digest)).await?;
            let (mut hash, mut left_bytes) = (StreamDigest::new(), layer.size_bytes);
            to.rewind().map_err(unwritable)?;
            reason = loop {
                match answer.chunk().await {
                    Ok(Some(piece)) if piece.len() as u64 <= left_bytes => {
                        left_bytes -= piece.len() as u64;
                        hash.update(&piece);
                        to.write_all(&piece).map_err(unwritable)?;
                    }
                    Ok(None) if left_bytes == 0 && hash.clone().finish().1.to_string() == layer.digest => {
                        return Ok(());
                    }
                    Ok(_) => {
                        break format!(
                            "the registry sent other content for the layer sha256:{}",
                            layer.digest
                        );
                    }
                    Err(error) => break cause(&error),
                }
            };
        }
        Err(self.failed(reason))
    }
}

/// The repositories from which a command has pulled.
#[derive(Default)]
pub struct Pulls {
    // Connections end before their runtime.
    repositories: BTreeMap<ImageName, Repository>,
    requests: Blocking,
}

impl Pulls {
    fn of(&mut self, name: &ImageName) -> Result<(&mut Repository, &mut Blocking), CliError> {
        let repository = match self.repositories.entry(name.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Repository::open(name)?),
        };
        Ok((repository, &mut self.requests))
    }
}

impl Registries for Pulls {
    fn resolve(&mut self, name: &ImageName) -> Result<ResolvedImage, Error> {
        let (repository, requests) = self.of(name)?;
        Ok(requests.wait(repository.resolve(name))?)
    }

    fn copy_layer(&mut self, name: &ImageName, layer: &BlobRequest, to: &mut File) -> Result<(), Error> {
        let (repository, requests) = self.of(name)?;
        Ok(requests.wait(repository.copy_layer(layer, to))?)
    }
}
