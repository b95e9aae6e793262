//! The image of an action. Servers pull nothing: `grey image upload` stores an image, and a description of it.

use std::collections::BTreeMap;

use bazel_remote_apis::build::bazel::remote::execution::v2::platform::Property;
use grey_api::{TaskRequest, calls};
use grey_directory::Blob;
use grey_proof::Digest;
use grey_request::image::{ImageName, ResolvedImage};
use serde_json::Value;
use tonic::Status;

use crate::caller::Caller;
use crate::digest::{self, of_text};
use crate::status::{Result, if_found};

/// The most bytes of a description, with the index, the manifest and the configuration.
const MAX_DESCRIPTION_BYTES: u64 = 1 << 20;
/// The memory of parsed JSON for each of its bytes.
const JSON_FACTOR: usize = 32;

/// The property that names the image.
fn property(properties: &[Property]) -> Result<Option<&Property>> {
    let mut named = properties.iter().filter(|Property { name, value }| {
        name.eq_ignore_ascii_case("image")
            || (name.eq_ignore_ascii_case("container-image") && !["", "none"].contains(&value.as_str()))
    });
    match (named.next(), named.next()) {
        (first, None) => Ok(first),
        _ => Err(Status::invalid_argument(
            "the platform names 2 images; set either `image` or `container-image`",
        )),
    }
}

fn name_in(property: &Property) -> Option<ImageName> {
    ImageName::parse(&property.value)
        .filter(|_| !property.name.eq_ignore_ascii_case("image") && of_text(&property.value).is_err())
}

fn absent(property: &Property) -> Status {
    let start = format!("the platform property `{}={:.600}`", property.name, property.value);
    match name_in(property) {
        Some(name) => Status::failed_precondition(format!(
            "{start}: the tenant does not have this image; run `grey image upload {name}`"
        )),
        None => Status::invalid_argument(format!(
            "{start}: run `grey image upload IMAGE`, and give its output as the value"
        )),
    }
}

/// Whether documents lead from the digest in a name to an archive. Any submitter can store a description under a name.
fn leads_to(pinned: Digest, documents: &[Value], archive: &str) -> bool {
    let texts = documents.iter().filter_map(Value::as_str).map(str::as_bytes);
    let mut unseen: BTreeMap<Digest, &[u8]> = texts.map(|text| (Digest::of(text), text)).collect();
    let digest_in =
        |part: &Value| part.get("digest")?.as_str()?.strip_prefix("sha256:")?.parse::<Digest>().ok();
    let mut open = vec![pinned];
    while let Some(digest) = open.pop() {
        let Some(text) = unseen.remove(&digest) else { continue };
        let document: Value = serde_json::from_slice(text).unwrap_or_default();
        open.extend(
            document.get("manifests").and_then(Value::as_array).into_iter().flatten().filter_map(digest_in),
        );
        if let Some(config) =
            document.get("config").and_then(digest_in).and_then(|config| unseen.remove(&config))
        {
            let image = ResolvedImage {
                digest,
                manifest: text.to_vec(),
                config: config.to_vec(),
                layers: Vec::new(),
            };
            if image.archive().is_ok_and(|made| Digest::of(&made).to_string() == archive) {
                return true;
            }
        }
    }
    false
}

/// The task with only the image of a description, if that can be the image with the digest `pinned`.
fn described(text: &[u8], pinned: Option<Digest>) -> Option<TaskRequest> {
    let mut description: Value = serde_json::from_slice(text).ok()?;
    let documents = description.as_object_mut()?.remove("documents");
    let task: TaskRequest = serde_json::from_value(description).ok()?;
    let archive = &task.image.as_ref()?.digest;
    match pinned {
        Some(pinned) if !leads_to(pinned, documents?.as_array()?, archive) => None,
        _ => Some(task),
    }
}

/// Gives the task its image. Its cache key and its proof then have the content, so a tag that moves gives no old results.
pub(crate) async fn apply(caller: &Caller, properties: &[Property], task: &mut TaskRequest) -> Result<()> {
    let Some(property) = property(properties)? else { return Ok(()) };
    let name = name_in(property);
    let blob = match &name {
        Some(name) => {
            let key = Digest::of(name.to_string().as_bytes()).to_string();
            let entry = if_found(caller.call(calls::get_image_name(&key).tenant(caller.tenant())).await)?;
            entry.and_then(|entry| digest::blob(&entry.value.digest, entry.value.size_bytes).ok())
        }
        None => of_text(&property.value).ok(),
    };
    let (blob, step) = (blob.ok_or_else(|| absent(property))?, caller.for_step());
    let text = if_found(step.read(blob, "description of the image", MAX_DESCRIPTION_BYTES).await)?
        .unwrap_or_default();
    step.take(JSON_FACTOR * text.len())?;
    let found = described(&text, name.and_then(|name| name.digest)).ok_or_else(|| absent(property))?;
    (task.image, task.image_layers) = (found.image, found.image_layers);
    Ok(())
}

/// Layers expire like other inputs, and the build tool cannot send them again.
pub(crate) async fn must_be_stored(
    caller: &Caller,
    properties: &[Property],
    task: &TaskRequest,
) -> Result<()> {
    let Some(property) = property(properties)? else { return Ok(()) };
    let blobs = task
        .image
        .iter()
        .chain(&task.image_layers)
        .map(|one| digest::blob(&one.digest, one.size_bytes))
        .collect::<Result<Vec<Blob>>>()?;
    if caller.missing(&blobs).await?.is_empty() { Ok(()) } else { Err(absent(property)) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn digest_in_a_name_accepts_only_its_own_archive() {
        let part = |text: &str| json!({ "digest": format!("sha256:{}", Digest::of(text.as_bytes())) });
        let manifest = json!({ "config": part("{}") }).to_string();
        let index = json!({ "manifests": [part(&manifest), part("another platform")] }).to_string();
        let image = ResolvedImage {
            digest: Digest::ZERO,
            manifest: manifest.clone().into(),
            config: "{}".into(),
            layers: Vec::new(),
        };
        let accepts = |pinned: &str, archive: &[u8]| {
            let text =
                json!({ "image": digest::request(Blob::of(archive)), "documents": [index, manifest, "{}"] });
            described(text.to_string().as_bytes(), Some(Digest::of(pinned.as_bytes()))).is_some()
        };
        let archive = image.archive().unwrap();
        assert!(accepts(&index, &archive) && accepts(&manifest, &archive));
        assert!(!accepts(&index, b"another image") && !accepts("another platform", &archive));
    }
}
