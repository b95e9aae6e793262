//! A container image of one static binary and root certificates, as an archive of OCI. No engine takes part.

use std::io::Write;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::{Compression, GzBuilder};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::source::Source;
use crate::process::{read, write};

/// The place of the binary in the image.
pub const IMAGE_BINARY: &str = "usr/local/bin/grey";
/// The place at which Grey finds the roots for identity providers, webhooks and buckets.
pub const IMAGE_ROOTS: &str = "etc/ssl/certs/ca-certificates.crt";
/// User and group of its process, which no system has.
pub const IMAGE_USER: &str = "65532:65532";

pub fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The name of this architecture in images and Debian packages.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// A tar archive whose bytes depend on nothing but its content and a time.
struct Archive {
    builder: tar::Builder<Vec<u8>>,
    time_s: u64,
}

impl Archive {
    fn new(time_s: u64) -> Archive {
        Archive { builder: tar::Builder::new(Vec::new()), time_s }
    }

    fn add(&mut self, path: &str, kind: tar::EntryType, mode: u32, content: &[u8]) -> Result<(), String> {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_mtime(self.time_s);
        header.set_size(content.len() as u64);
        self.builder
            .append_data(&mut header, path, content)
            .map_err(|error| format!("{path} does not fit into an archive: {error}"))
    }

    fn add_directory(&mut self, path: &str) -> Result<(), String> {
        self.add(path, tar::EntryType::Directory, 0o755, &[])
    }

    fn finish(self) -> Result<Vec<u8>, String> {
        self.builder.into_inner().map_err(|error| format!("an archive cannot be finished: {error}"))
    }
}

/// Mozilla's root certificates as PEM. They come from a locked crate, so that a release stays reproducible.
pub fn roots() -> Vec<u8> {
    let mut text = b"# Mozilla's root certificates, under https://cdla.dev/permissive-2-0/\n".to_vec();
    for certificate in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
        text.extend(b"-----BEGIN CERTIFICATE-----\n");
        // 48 bytes make a line of 64 characters.
        certificate.chunks(48).for_each(|line| text.extend(STANDARD.encode(line).bytes().chain(*b"\n")));
        text.extend(b"-----END CERTIFICATE-----\n");
    }
    text
}

/// The entry of [`roots`] in a bill of materials.
pub fn roots_component() -> Value {
    json!({
        "type": "file",
        "name": format!("/{IMAGE_ROOTS}"),
        "hashes": [{"alg": "SHA-256", "content": sha256(&roots())}],
        "licenses": [{"expression": "CDLA-Permissive-2.0"}],
    })
}

/// The only layer, without compression.
fn layer(binary: &[u8], time_s: u64) -> Result<Vec<u8>, String> {
    let mut layer = Archive::new(time_s);
    for (path, mode, content) in [(IMAGE_ROOTS, 0o644, roots().as_slice()), (IMAGE_BINARY, 0o755, binary)] {
        for directory in path.match_indices('/').filter_map(|(at, _)| path.get(..=at)) {
            layer.add_directory(directory)?;
        }
        layer.add(path, tar::EntryType::Regular, mode, content)?;
    }
    layer.finish()
}

fn compressed(bytes: &[u8]) -> Result<Vec<u8>, String> {
    let mut encoder = GzBuilder::new().write(Vec::new(), Compression::default());
    let written = encoder.write_all(bytes).and_then(|()| encoder.finish());
    written.map_err(|error| format!("a layer cannot be compressed: {error}"))
}

fn configuration(layer: &[u8], name: &str, version: &str, source: &Source) -> Value {
    json!({
        "created": source.time,
        "architecture": architecture(),
        "os": "linux",
        "config": {
            "User": IMAGE_USER,
            "Entrypoint": [format!("/{IMAGE_BINARY}")],
            "Labels": {
                "org.opencontainers.image.licenses": "Apache-2.0",
                "org.opencontainers.image.revision": source.commit,
                "org.opencontainers.image.title": name,
                "org.opencontainers.image.version": version,
            },
        },
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", sha256(layer))]},
        "history": [{"created": source.time, "created_by": "cargo xtask release"}],
    })
}

/// Writes the image `NAME:VERSION` of a binary. `docker load` before version 25 reads `manifest.json`, and other
/// programs read `index.json`.
pub fn write_image(
    file: &Path,
    binary: &Path,
    name: &str,
    version: &str,
    source: &Source,
) -> Result<(), String> {
    let layer = layer(&read(binary)?, source.time_s)?;
    let configuration = configuration(&layer, name, version, source).to_string().into_bytes();
    let layer = compressed(&layer)?;
    let described = |media_type: &str, content: &[u8]| {
        let digest = format!("sha256:{}", sha256(content));
        json!({"mediaType": media_type, "digest": digest, "size": content.len()})
    };
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": described("application/vnd.oci.image.config.v1+json", &configuration),
        "layers": [described("application/vnd.oci.image.layer.v1.tar+gzip", &layer)],
    })
    .to_string()
    .into_bytes();
    let mut listed = described("application/vnd.oci.image.manifest.v1+json", &manifest);
    listed["platform"] = json!({"architecture": architecture(), "os": "linux"});
    listed["annotations"] = json!({
        "io.containerd.image.name": format!("docker.io/library/{name}:{version}"),
        "org.opencontainers.image.ref.name": version,
    });
    let index = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": [listed],
    });
    let blob = |content: &[u8]| format!("blobs/sha256/{}", sha256(content));
    let saved = json!([{
        "Config": blob(&configuration),
        "RepoTags": [format!("{name}:{version}")],
        "Layers": [blob(&layer)],
    }]);
    let mut archive = Archive::new(source.time_s);
    archive.add_directory("blobs/")?;
    archive.add_directory("blobs/sha256/")?;
    let documents = [
        ("index.json".to_owned(), index.to_string().into_bytes()),
        ("manifest.json".to_owned(), saved.to_string().into_bytes()),
        ("oci-layout".to_owned(), br#"{"imageLayoutVersion":"1.0.0"}"#.to_vec()),
    ];
    let blobs = [layer, configuration, manifest].map(|content| (blob(&content), content));
    for (path, content) in blobs.into_iter().chain(documents) {
        archive.add(&path, tar::EntryType::Regular, 0o644, &content)?;
    }
    write(file, &archive.finish()?)
}
