//! Follows a digest through indexes to the image that suits the workers best.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use grey_api::BlobRequest;
use grey_image_manifest::oci::{Descriptor, Fit, MAX_MANIFESTS, Manifest, Platform};
use grey_proof::Digest;
use grey_request::image::ResolvedImage;

use crate::error::Error;
use crate::harmless;

/// The most indexes that lie above an image.
pub(super) const MAX_INDEXES: usize = 8;
/// The most platforms that a message lists.
const MAX_SHOWN_PLATFORMS: usize = 16;

/// A registry serves the two kinds at different paths.
#[derive(Clone, Copy)]
pub(super) enum Document {
    Manifest,
    Config,
}

pub(super) struct Chosen {
    pub(super) image: ResolvedImage,
    /// The indexes that lead to it, outermost first.
    pub(super) indexes: Vec<Rc<[u8]>>,
}

pub(super) struct Wanted {
    platform: Platform,
    takes_any: bool,
}

pub fn digest_in(name: &str) -> Option<Digest> {
    name.strip_prefix("sha256:")?.parse().ok()
}

fn digest_of(descriptor: &Descriptor) -> Result<Digest, Error> {
    digest_in(&descriptor.digest)
        .ok_or_else(|| Error::failed("its manifest has a digest that is not SHA-256"))
}

fn layer(descriptor: &Descriptor) -> Result<BlobRequest, Error> {
    let size_bytes =
        descriptor.size.ok_or_else(|| Error::failed("its manifest has a layer without a size"))?;
    Ok(BlobRequest { digest: digest_of(descriptor)?.to_string(), size_bytes })
}

impl Wanted {
    pub(super) fn by_workers() -> Wanted {
        Wanted::named(&std::env::var("DOCKER_DEFAULT_PLATFORM").unwrap_or_default())
    }

    /// Without a name, workers are like this machine if it could be one, and of the most usual kind otherwise.
    fn named(name: &str) -> Wanted {
        let own = if cfg!(all(target_os = "linux", target_arch = "aarch64")) { "arm64" } else { "amd64" };
        let name = name.trim().to_ascii_lowercase();
        // Docker also takes an architecture alone.
        let has_system = name == "linux" || name.contains('/');
        let mut parts = name.split('/').skip(usize::from(has_system)).filter(|part| !part.is_empty());
        Wanted { platform: Platform::linux(parts.next().unwrap_or(own), parts.next()), takes_any: false }
    }

    /// Takes other platforms too, after the own one.
    pub(super) fn or_any(self) -> Wanted {
        Wanted { takes_any: true, ..self }
    }

    fn takes(&self, fit: Fit) -> bool {
        match fit {
            Fit::Runs(_) | Fit::Unstated => true,
            // Unless the user has named a variant, the workers may well have this one.
            Fit::NewerVariant(_) => self.takes_any || self.platform.variant.is_none(),
            Fit::OtherArchitecture => self.takes_any,
        }
    }

    /// A note about an image with this configuration, if it is for another platform. A name with only one image
    /// leaves no choice, so [`Wanted::choose`] takes it, as Docker does.
    pub(super) fn mismatch(&self, config: &[u8]) -> Option<String> {
        let found: Platform = serde_json::from_slice(config).ok()?;
        let suits = found.fit(&self.platform).is_some_and(|fit| self.takes(fit));
        (!suits).then(|| {
            format!(
                "is an image for {:.64}, not for {}; check its tag, and that DOCKER_DEFAULT_PLATFORM names the \
                 platform of the workers",
                found.to_string(),
                self.platform
            )
        })
    }

    fn not_among(&self, others: BTreeSet<String>) -> Error {
        if others.is_empty() {
            return Error::failed("it is neither an OCI image nor a Docker image of schema 2 for Linux")
                .hint("check the name and the tag; a registry also holds signatures, charts and other artifacts");
        }
        let others = Vec::from_iter(others).join(", ");
        Error::failed(harmless(&format!("it has no image for {}, but for {others}", self.platform)))
            .hint("DOCKER_DEFAULT_PLATFORM names the platform of the workers, such as linux/arm64")
    }

    /// Reads the most promising entry first, and stops at the first image, because a registry counts each manifest as
    /// a pull. An entry for which `read` has no document is skipped.
    pub(super) fn choose(
        &self,
        root: Digest,
        mut read: impl FnMut(Document, Digest) -> Result<Option<Vec<u8>>, Error>,
    ) -> Result<Chosen, Error> {
        // Among equal entries the earlier one wins, as the OCI Image Specification asks.
        let mut open = BTreeMap::from([((Fit::Unstated, 0_usize), (root, Vec::<Rc<[u8]>>::new()))]);
        let (mut others, mut entries) = (BTreeSet::new(), 0);
        for _ in 0..MAX_MANIFESTS {
            let Some(((fit, position), (digest, mut indexes))) = open.pop_first() else {
                return Err(self.not_among(others));
            };
            let Some(bytes) = read(Document::Manifest, digest)? else { continue };
            let manifest: Manifest = serde_json::from_slice(&bytes).unwrap_or_default();
            if manifest.is_artifact() {
                continue;
            }
            if let Some(listed) = manifest.manifests {
                if indexes.len() == MAX_INDEXES {
                    return Err(too_many(format!("its indexes are nested more than {MAX_INDEXES} deep")));
                }
                indexes.push(bytes.into());
                for entry in listed {
                    entries += 1;
                    match entry.fit(&self.platform).zip(digest_in(&entry.digest)) {
                        Some((fit, digest)) if self.takes(fit) => {
                            open.insert((fit, entries), (digest, indexes.clone()));
                        }
                        Some(_) if others.len() < MAX_SHOWN_PLATFORMS => {
                            others.extend(entry.platform.map(|other| format!("{:.64}", other.to_string())));
                        }
                        _ => {}
                    }
                    if open.len() > MAX_MANIFESTS {
                        open.pop_last();
                    }
                }
                continue;
            }
            let Some((config, layers)) = manifest.config.zip(manifest.layers) else { continue };
            let Some(config) = read(Document::Config, digest_of(&config)?)? else { continue };
            // The configuration ranks an image for which the index names no platform. It is still taken if there is
            // no better one, like an image without an index, and the worker checks its architecture.
            if fit == Fit::Unstated
                && !open.is_empty()
                && let Ok(platform) = serde_json::from_slice::<Platform>(&config)
            {
                open.extend(platform.fit(&self.platform).map(|fit| ((fit, position), (digest, indexes))));
                continue;
            }
            let layers = layers.iter().map(layer).collect::<Result<_, _>>()?;
            return Ok(Chosen {
                image: ResolvedImage { digest: root, manifest: bytes, config, layers },
                indexes,
            });
        }
        Err(too_many(format!("its first {MAX_MANIFESTS} manifests have no image")))
    }
}

fn too_many(reason: String) -> Error {
    Error::failed(reason).hint("name one image of the index, as NAME@sha256:DIGEST")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Stores a list as an index, and a text as an image for that platform. After `?`, the index does not name it.
    fn store(shape: &Value, stored: &mut BTreeMap<Digest, Vec<u8>>) -> Value {
        let listed: Vec<Value> =
            shape.as_array().into_iter().flatten().map(|one| store(one, stored)).collect();
        let mut put = |document: &Value| {
            let digest = Digest::of(document.to_string().as_bytes());
            stored.insert(digest, document.to_string().into_bytes());
            json!({ "digest": format!("sha256:{digest}") })
        };
        let Some(name) = shape.as_str() else { return put(&json!({ "manifests": listed })) };
        let parts: Vec<&str> = name.trim_start_matches('?').split('/').collect();
        let platform = json!({ "os": parts[0], "architecture": parts.get(1), "variant": parts.get(2) });
        let mut config = put(&platform);
        if name == "?artifact" {
            config["mediaType"] = json!("application/vnd.oci.empty.v1+json");
        }
        let mut entry = put(&json!({ "config": config, "layers": [] }));
        if !name.starts_with('?') {
            entry["platform"] = platform;
        }
        entry
    }

    /// The platform of the chosen image, or the error.
    fn chosen(wanted: &str, shape: &Value) -> String {
        let mut stored = BTreeMap::new();
        let root = digest_in(store(shape, &mut stored)["digest"].as_str().unwrap()).unwrap();
        match Wanted::named(wanted).choose(root, |_, digest| Ok(stored.get(&digest).cloned())) {
            Ok(found) => serde_json::from_slice::<Platform>(&found.image.config).unwrap().to_string(),
            Err(error) => error.message,
        }
    }

    #[test]
    fn choice_takes_the_newest_variant_that_the_workers_run() {
        let (plain, v2, v3, arm) = ("linux/amd64", "linux/amd64/v2", "linux/amd64/v3", "linux/arm64");
        for (wanted, shape, expected) in [
            (plain, json!([v3, v2, plain]), plain),
            (v2, json!([v3, plain, v2]), v2),
            ("linux/amd64/v4", json!([plain, v3, v2]), v3),
            ("Linux/x86_64/v1 ", json!([v2, plain]), plain),
            (plain, json!([arm, v3, v2]), v2),
            ("linux/arm64/v8", json!(["linux/arm64/v8.2", arm]), arm),
            ("aarch64", json!([plain, "linux/arm64/v9", "linux/arm64/v8"]), "linux/arm64/v8"),
            ("linux/arm", json!(["linux/arm/v5", "linux/arm/v7"]), "linux/arm/v7"),
            (plain, json!(["?artifact", "unknown/unknown", "windows/amd64", plain]), plain),
            (plain, json!(["?artifact", v3, [arm, v2], [[plain]]]), plain),
            (plain, json!(["?linux/arm64", "?linux/amd64/v3", "?linux/amd64"]), plain),
            (plain, json!(arm), arm),
            (v2, json!([v3, arm]), "it has no image for linux/amd64/v2, but for linux/amd64/v3, linux/arm64"),
        ] {
            assert_eq!(chosen(wanted, &shape), expected, "{wanted} of {shape}");
        }
    }

    #[test]
    fn only_image_of_a_name_gets_a_note_if_it_is_for_another_platform() {
        let note = |wanted: &str, os: &str| {
            let config = json!({ "os": os, "architecture": "amd64" }).to_string();
            Wanted::named(wanted).mismatch(config.as_bytes())
        };
        assert!(note("linux/arm64", "linux").unwrap().contains("for linux/amd64, not for linux/arm64"));
        assert!(note("linux/amd64", "windows").unwrap().contains("for windows/amd64, not for linux/amd64"));
        assert_eq!(note("linux/x86_64/v3", "linux"), None);
    }

    #[test]
    fn choice_refuses_artifacts_and_endless_indexes() {
        let nested = |depth| (0..depth).fold(json!("linux/amd64"), |inner, _| json!([inner]));
        assert_eq!(chosen("amd64", &nested(MAX_INDEXES)), "linux/amd64");
        assert!(chosen("amd64", &nested(MAX_INDEXES + 1)).contains("nested more than 8 deep"));
        assert!(chosen("amd64", &json!("?artifact")).contains("neither an OCI image"));
        assert!(chosen("amd64", &json!(vec!["?artifact"; 300])).contains("first 256 manifests"));
    }
}
