//! Container images in a registry: their names, and the archive that stands for one in a request.

use std::fmt;

use grey_api::BlobRequest;
use grey_proof::Digest;
use tar::{Builder, Header};

/// The registry of a name without one.
pub const DEFAULT_REGISTRY: &str = "docker.io";
/// Names with these endings mean a file, also if it is missing.
const FILE_ENDINGS: [&str; 8] = [".tar", ".tgz", ".gz", ".zst", ".xz", ".bz2", ".sif", ".oci"];
const MAX_NAME_BYTES: usize = 512;

/// An image for one platform.
#[derive(Debug, Clone)]
pub struct ResolvedImage {
    /// The digest that the name stands for, with which `NAME@sha256:DIGEST` always means this image.
    pub digest: Digest,
    pub manifest: Vec<u8>,
    pub config: Vec<u8>,
    pub layers: Vec<BlobRequest>,
}

/// The name of an image, as Docker writes it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageName {
    /// Host and port.
    pub registry: String,
    pub repository: String,
    pub tag: String,
    /// With a digest, the tag is ignored.
    pub digest: Option<Digest>,
}

impl fmt::Display for ImageName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.registry, self.repository)?;
        match self.digest {
            Some(digest) => write!(formatter, "@sha256:{digest}"),
            None => write!(formatter, ":{}", self.tag),
        }
    }
}

impl ImageName {
    /// `None` for a text that cannot be the name of an image.
    pub fn parse(text: &str) -> Option<ImageName> {
        let name = text.strip_prefix("docker://").unwrap_or(text);
        if name.len() > MAX_NAME_BYTES
            || (name == text && FILE_ENDINGS.iter().any(|ending| name.ends_with(ending)))
        {
            return None;
        }
        let (name, digest) = match name.split_once('@') {
            Some((name, digest)) => (name, Some(digest.strip_prefix("sha256:")?.parse().ok()?)),
            None => (name, None),
        };
        let is_host = |first: &str| first.contains(['.', ':']) || first == "localhost";
        let (registry, name) =
            name.split_once('/').filter(|(first, _)| is_host(first)).unwrap_or((DEFAULT_REGISTRY, name));
        let (repository, tag) = name.split_once(':').unwrap_or((name, "latest"));
        let is_word = |word: &str, signs: &str| {
            word.starts_with(|first: char| first.is_ascii_alphanumeric() || "_[".contains(first))
                && word.chars().all(|letter| letter.is_ascii_alphanumeric() || signs.contains(letter))
        };
        let is_valid = is_word(registry, ".-:[]")
            && is_word(tag, "._-")
            && repository.split('/').all(|part| is_word(part, "._-") && part == part.to_ascii_lowercase());
        let registry = if registry == "index.docker.io" { DEFAULT_REGISTRY } else { registry };
        let library = if registry == DEFAULT_REGISTRY && !repository.contains('/') { "library/" } else { "" };
        is_valid.then(|| ImageName {
            registry: registry.to_ascii_lowercase(),
            repository: format!("{library}{repository}"),
            tag: tag.to_owned(),
            digest,
        })
    }
}

impl ResolvedImage {
    /// An OCI archive without the layers. It depends on the manifest alone, so its digest pins the image.
    pub fn archive(&self) -> std::io::Result<Vec<u8>> {
        let [manifest, config] = [&self.manifest, &self.config].map(|bytes| Digest::of(bytes));
        let index = format!(
            r#"{{"schemaVersion":2,"manifests":[{{"digest":"sha256:{manifest}","size":{}}}]}}"#,
            self.manifest.len()
        );
        let mut archive = Builder::new(Vec::new());
        for (path, content) in [
            ("oci-layout".to_owned(), br#"{"imageLayoutVersion":"1.0.0"}"#.as_slice()),
            ("index.json".to_owned(), index.as_bytes()),
            (format!("blobs/sha256/{manifest}"), &self.manifest),
            (format!("blobs/sha256/{config}"), &self.config),
        ] {
            let mut header = Header::new_gnu();
            header.set_mode(0o644);
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, path, content)?;
        }
        archive.into_inner()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_completed_as_docker_does_and_paths_are_no_names() {
        let pinned = format!("registry.example/a@sha256:{}", Digest::ZERO);
        for (text, expected) in [
            ("python:3.12-slim", Some("docker.io/library/python:3.12-slim")),
            ("docker://index.docker.io/debian", Some("docker.io/library/debian:latest")),
            ("team/app:V1", Some("docker.io/team/app:V1")),
            ("localhost:5000/a/b/c", Some("localhost:5000/a/b/c:latest")),
            ("[::1]:5000/app:1", Some("[::1]:5000/app:1")),
            (&pinned.replace("/a@", "/a:1@"), Some(&pinned)),
            ("app.tar", None),
            ("./rootfs", None),
            ("../a/b", None),
            ("/opt/root", None),
            ("root/", None),
            ("App", None),
            ("app@sha256:12", None),
            ("s3://bucket/app", None),
            ("", None),
        ] {
            assert_eq!(ImageName::parse(text).map(|name| name.to_string()).as_deref(), expected, "{text}");
        }
    }
}
