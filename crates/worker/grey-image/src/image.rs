//! Container images: OCI archives, and those of `docker save`.

use grey_image_manifest::oci::{Fit, MAX_MANIFESTS, Manifest, Platform};
use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::archive::MAX_DEPTH;
use crate::error::TreeError;
use crate::members::Members;

/// The most variables and words of a command in an image, together.
const MAX_SETTINGS: usize = 1_024;

/// The settings of an image for its processes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ImageSettings {
    pub environment: Vec<(String, String)>,
    /// The entry point with its default arguments; empty if the image has none.
    pub command: Vec<String>,
    /// The entry point alone.
    #[serde(default)]
    pub entrypoint: Vec<String>,
    /// The absolute working directory, if the image names one.
    pub directory: Option<String>,
}

/// An image in an archive: the names of its layers, lowest first.
#[derive(Debug)]
pub(crate) struct Image {
    pub(crate) layers: Vec<String>,
    /// The SHA-256 digest of each layer without its compression, as far as the image lists them.
    pub(crate) digests: Vec<Option<Digest>>,
    pub(crate) settings: ImageSettings,
}

/// An entry of `manifest.json`, which `docker save` writes.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: String,
    layers: Vec<String>,
}

#[derive(Deserialize)]
struct Config {
    os: Option<String>,
    architecture: Option<String>,
    config: Option<Settings>,
    rootfs: Option<RootFiles>,
}

#[derive(Deserialize)]
struct RootFiles {
    diff_ids: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Settings {
    env: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    working_dir: Option<String>,
}

fn worker() -> Platform {
    Platform::linux(std::env::consts::ARCH, None)
}

/// The name of the file with a digest.
fn blob(digest: &str) -> Result<String, TreeError> {
    let is_plain = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    match digest.split_once(':') {
        Some((algorithm, hash)) if is_plain(algorithm) && is_plain(hash) => {
            Ok(format!("blobs/{algorithm}/{hash}"))
        }
        _ => Err(TreeError::Refused("the image has an invalid digest".to_owned())),
    }
}

fn missing(name: &str) -> TreeError {
    TreeError::Refused(format!("the image lacks its file `{name}`"))
}

/// The image in an archive; `None` if the archive has none.
pub(crate) fn find(members: &Members<'_>) -> Result<Option<Image>, TreeError> {
    let mut candidates = Vec::new();
    let has_index = members.get("index.json").is_some() && members.get("oci-layout").is_some();
    if has_index {
        listed(members, "index.json", &mut MAX_MANIFESTS.clone(), &mut candidates)?;
    }
    if candidates.is_empty() {
        // Any archive can have a file of this name. Docker 25.0 writes it beside an empty index.
        let saved = members.document::<Vec<Saved>>("manifest.json").ok().flatten().unwrap_or_default();
        candidates.extend(saved.into_iter().map(|saved| (saved.config, saved.layers)));
    }
    if candidates.is_empty() && !has_index {
        return Ok(None);
    }
    let (mut images, mut others) = (Vec::new(), Vec::new());
    for (name, layers) in candidates {
        let config: Config = members.document(&name)?.ok_or_else(|| missing(&name))?;
        match config.architecture {
            // Any other name passes: a tool that builds an image for Linux may have written that of its own system.
            _ if config.os.as_deref() == Some("windows") => others.push("Windows".to_owned()),
            Some(other) if Platform::linux(&other, None).architecture() != worker().architecture() => {
                others.push(other)
            }
            _ => {
                let listed = config.rootfs.and_then(|rootfs| rootfs.diff_ids).unwrap_or_default();
                let digests = listed.iter().map(|text| text.strip_prefix("sha256:")?.parse().ok()).collect();
                images.push(Image {
                    layers,
                    digests,
                    settings: settings(config.config.unwrap_or_default())?,
                });
            }
        }
    }
    match (images.pop(), images.len(), others.first()) {
        (Some(image), 0, _) => Ok(Some(image)),
        (Some(_), more, _) => Err(TreeError::Refused(format!(
            "the archive has {} images; write one of them into an archive of its own",
            more + 1
        ))),
        (None, _, Some(other)) => {
            let other: String = other.chars().take(32).collect();
            Err(TreeError::Refused(format!(
                "the image is for {other}, but this worker is {}; use an image for that platform",
                worker()
            )))
        }
        (None, ..) => Err(TreeError::Refused(format!("the archive has no image for {}", worker()))),
    }
}

/// Collects configuration and layers of each image that a document names.
fn listed(
    members: &Members<'_>,
    name: &str,
    left: &mut usize,
    found: &mut Vec<(String, Vec<String>)>,
) -> Result<(), TreeError> {
    let too_many = || TreeError::Refused(format!("the archive lists more than {MAX_MANIFESTS} images"));
    *left = left.checked_sub(1).ok_or_else(too_many)?;
    let manifest: Manifest = members.document(name)?.ok_or_else(|| missing(name))?;
    if manifest.is_artifact() {
        return Ok(());
    }
    if let (Some(config), Some(layers)) = (manifest.config, manifest.layers) {
        let layers = layers.iter().map(|layer| blob(&layer.digest)).collect::<Result<_, _>>()?;
        let image = (blob(&config.digest)?, layers);
        if !found.contains(&image) {
            found.push(image);
        }
    }
    // Docker keeps the whole list of an image's platforms, and only the manifests that it has pulled.
    let mut present = Vec::new();
    for descriptor in manifest.manifests.unwrap_or_default() {
        let name = blob(&descriptor.digest)?;
        match descriptor.fit(&worker()) {
            Some(Fit::Unstated) => listed(members, &name, left, found)?,
            Some(fit) if members.get(&name).is_some() => {
                // Two spellings of a variant, such as none and `v8`, must not count as two images.
                present.push(((fit, descriptor.platform.and_then(|platform| platform.variant)), name));
            }
            _ => {}
        }
    }
    let nearest = present.iter().map(|(distance, _)| distance).min();
    let mut chosen = present.iter().filter(|(distance, _)| Some(distance) == nearest);
    chosen.try_for_each(|(_, name)| listed(members, name, left, found))
}

fn settings(settings: Settings) -> Result<ImageSettings, TreeError> {
    // A worker that cannot pass them on would count that as its own failure.
    let lists =
        [&settings.env, &settings.entrypoint, &settings.cmd].map(|list| list.as_deref().unwrap_or_default());
    let texts = || lists.iter().copied().flatten().chain(&settings.working_dir);
    if texts().count() > MAX_SETTINGS || texts().any(|text| text.contains('\0')) {
        return Err(TreeError::Refused(format!(
            "its configuration has a NUL character, or more than {MAX_SETTINGS} variables and words of a command"
        )));
    }
    if settings.working_dir.as_ref().is_some_and(|directory| directory.matches('/').count() > MAX_DEPTH) {
        return Err(TreeError::Refused(format!(
            "its working directory is more than {MAX_DEPTH} directories deep"
        )));
    }
    let variable =
        |text: String| text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    // Grey sets the variables with its own prefix itself.
    let is_free = |(name, _): &(String, String)| !name.is_empty() && !name.starts_with("GREY_");
    // `ENTRYPOINT [""]` clears the entry point of a base image.
    let entrypoint = settings.entrypoint.filter(|words| *words != [""]).unwrap_or_default();
    // A relative directory lies below the root.
    let directory = settings.working_dir.filter(|directory| !directory.is_empty());
    Ok(ImageSettings {
        environment: settings.env.into_iter().flatten().filter_map(variable).filter(is_free).collect(),
        command: entrypoint.iter().cloned().chain(settings.cmd.unwrap_or_default()).collect(),
        entrypoint,
        directory: directory.map(|directory| format!("/{}", directory.trim_start_matches('/'))),
    })
}
