//! Checks a release: its files, their origin, and the content of its image against the bill of materials.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;

use flate2::read::GzDecoder;
use serde_json::{Value, json};

use super::binary::{check_static, crates};
use super::image::sha256;
use super::task::{EXECUTION, check_source, named_grey, parsed, verify};
use super::{BILL, BINARIES, CHECKSUMS, PROVENANCE, SIGNED_PROVENANCE, artifacts, provenance};
use crate::process::{read, read_text};
use crate::sbom::names;

/// The longest layer that is unpacked.
const MAX_LAYER_BYTES: u64 = 4 << 30;
/// Permissions that no file of an image needs: another user, another group, and writing by everybody.
const RISKY_MODES: u32 = 0o6002;

/// Members of a tar archive: regular files with their content.
fn members(bytes: &[u8]) -> Result<BTreeMap<String, Vec<u8>>, String> {
    let failed = |error: std::io::Error| format!("the image is damaged: {error}");
    let mut found = BTreeMap::new();
    for entry in tar::Archive::new(bytes).entries().map_err(failed)? {
        let mut entry = entry.map_err(failed)?;
        if entry.header().entry_type().is_file() {
            let path = entry.path().map_err(failed)?.to_string_lossy().into_owned();
            let mut content = Vec::new();
            entry.read_to_end(&mut content).map_err(failed)?;
            found.insert(path, content);
        }
    }
    Ok(found)
}

/// Everything in a layer that should not be there. `known` has digests of files.
fn findings_in_layer(layer: &[u8], known: &BTreeSet<&str>) -> Result<Vec<String>, String> {
    let failed = |error: std::io::Error| format!("a layer is damaged: {error}");
    let mut findings = Vec::new();
    let mut unpacked = tar::Archive::new(GzDecoder::new(layer).take(MAX_LAYER_BYTES));
    for entry in unpacked.entries().map_err(failed)? {
        let mut entry = entry.map_err(failed)?;
        let path = entry.path().map_err(failed)?.display().to_string();
        let (kind, mode) = (entry.header().entry_type(), entry.header().mode().map_err(failed)?);
        if mode & RISKY_MODES != 0 {
            findings.push(format!("/{path} has the mode {mode:o}"));
        }
        if kind.is_dir() {
            continue;
        }
        if !kind.is_file() {
            findings.push(format!("/{path} is neither a file nor a directory"));
            continue;
        }
        let mut content = Vec::new();
        entry.read_to_end(&mut content).map_err(failed)?;
        if !known.contains(sha256(&content).as_str()) {
            findings.push(format!("/{path} is not in the bill of materials"));
        }
    }
    Ok(findings)
}

/// Everything in an image that should not be there.
fn findings_in_image(archive: &[u8], known: &BTreeSet<&str>) -> Result<Vec<String>, String> {
    let members = members(archive)?;
    let document = |path: &str| {
        let bytes = members.get(path).ok_or_else(|| format!("the image lacks {path}"))?;
        serde_json::from_slice::<Value>(bytes).map_err(|error| format!("{path} in the image: {error}"))
    };
    let mut findings = Vec::new();
    for (path, content) in &members {
        if let Some(digest) = path.strip_prefix("blobs/sha256/")
            && digest != sha256(content)
        {
            findings.push(format!("{path} has another digest"));
        }
    }
    let blob = |described: &Value| {
        format!("blobs/{}", described["digest"].as_str().unwrap_or_default().replace(':', "/"))
    };
    let index = document("index.json")?;
    for listed in index["manifests"].as_array().into_iter().flatten() {
        let manifest = document(&blob(listed))?;
        let settings = document(&blob(&manifest["config"]))?["config"].clone();
        let user = settings["User"].as_str().unwrap_or_default();
        if ["", "0", "root"].contains(&user.split(':').next().unwrap_or_default()) {
            findings.push("its programs run as root".to_owned());
        }
        // A variable of a build may be a secret, and everybody can read it.
        findings.extend(settings["Env"].as_array().into_iter().flatten().filter_map(Value::as_str).map(
            |variable| {
                let name = variable.split('=').next().unwrap_or_default();
                format!("it sets the variable {name}")
            },
        ));
        for layer in manifest["layers"].as_array().into_iter().flatten() {
            let path = blob(layer);
            let layer = members.get(&path).ok_or_else(|| format!("the image lacks {path}"))?;
            findings.extend(findings_in_layer(layer, known)?);
        }
    }
    Ok(findings)
}

/// Differences between the files of a release and a list of names and digests.
fn differences(listed: &[(String, String)], present: &[(String, String)]) -> Vec<String> {
    let present: BTreeMap<&String, &String> = present.iter().map(|(name, digest)| (name, digest)).collect();
    let wrong = listed.iter().filter_map(|(name, digest)| match present.get(name) {
        None => Some(format!("{name} is missing")),
        Some(found) if *found != digest => Some(format!("{name} was changed")),
        Some(_) => None,
    });
    wrong.collect()
}

/// Files that the provenance does not name. Anybody can add them to the checksums, which have no signature.
fn without_origin(
    subjects: &[(String, String)],
    present: &[(String, String)],
    is_signed: bool,
) -> Vec<String> {
    let own = [CHECKSUMS, if is_signed { SIGNED_PROVENANCE } else { PROVENANCE }];
    let known: BTreeSet<&str> = subjects.iter().map(|(name, _)| name.as_str()).chain(own).collect();
    let added = present.iter().filter(|(name, _)| !known.contains(name.as_str()));
    added.map(|(name, _)| format!("{name} is not in the provenance")).collect()
}

fn subjects(statement: &Value) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let all = statement["subject"].as_array().into_iter().flatten();
    all.map(|one| (text(&one["name"]), text(&one["digest"]["sha256"]))).collect()
}

/// The provenance of a release, if it has one.
fn origin(release: &Path, key: Option<&Path>) -> Result<Option<Value>, String> {
    let signed = release.join(SIGNED_PROVENANCE);
    if signed.exists() {
        return provenance::open(&parsed(&signed)?, key).map(Some);
    }
    if key.is_some() {
        return Err(format!("{} has no signed provenance", release.display()));
    }
    let plain = release.join(PROVENANCE);
    if plain.exists() { parsed(&plain).map(Some) } else { Ok(None) }
}

fn refuse(release: &Path, findings: &[String]) -> Result<(), String> {
    if findings.is_empty() {
        return Ok(());
    }
    Err(format!("{} is not sound:\n  {}", release.display(), findings.join("\n  ")))
}

/// Checks everything in a release. With a public key, the key must have signed the provenance.
pub fn check(release: &Path, key: Option<&Path>) -> Result<(), String> {
    let present = artifacts(release)?;
    let sums = read_text(&release.join(CHECKSUMS))?;
    let sums: Vec<(String, String)> = sums
        .lines()
        .filter_map(|line| line.split_once("  "))
        .map(|(digest, name)| (name.to_owned(), digest.to_owned()))
        .collect();
    let mut findings = differences(&sums, &present);
    let listed: BTreeSet<&String> = sums.iter().map(|(name, _)| name).collect();
    let added = present.iter().filter(|(name, _)| name != CHECKSUMS && !listed.contains(name));
    findings.extend(added.map(|(name, _)| format!("{name} is not in {CHECKSUMS}")));
    let origin = origin(release, key)?;
    if let Some(subjects) = origin.as_ref().map(subjects) {
        findings.extend(differences(&subjects, &present));
        findings.extend(without_origin(&subjects, &present, release.join(SIGNED_PROVENANCE).exists()));
    }
    // The content of changed files tells nothing more.
    refuse(release, &findings)?;

    let (binary, bill) = (release.join(BINARIES).join("grey"), parsed(&release.join(BILL))?);
    check_static(&binary)?;
    let application = &bill["metadata"]["component"];
    let mut components = names(&bill["components"]);
    components.extend(names(&json!([application])));
    let linked = names(&json!(crates(&binary)?));
    let unknown = linked.difference(&components);
    findings.extend(
        unknown.map(|(name, version)| format!("the bill of materials lacks the crate {name} {version}")),
    );
    let files = bill["components"].as_array().into_iter().flatten().filter(|one| one["type"] == "file");
    let known: BTreeSet<&str> =
        files.chain([application]).filter_map(|one| one["hashes"][0]["content"].as_str()).collect();
    for (name, _) in present.iter().filter(|(name, _)| name.ends_with(".oci.tar")) {
        let found = findings_in_image(&read(&release.join(name))?, &known)?;
        findings.extend(found.into_iter().map(|finding| format!("{name}: {finding}")));
    }
    if release.join(EXECUTION).exists() {
        findings.extend(check_source(release).err());
        match named_grey()? {
            Some(grey) => verify(&grey, release, BINARIES)?,
            None => println!("the proof was not verified: GREY_BIN names no `grey`"),
        }
    }
    refuse(release, &findings)?;
    let origin = match (origin, key) {
        (None, _) => "no provenance",
        (Some(_), None) => "provenance without a checked signature",
        (Some(_), Some(_)) => "signed provenance",
    };
    println!("{} files, {} crates, {origin}: nothing is missing, changed or added", sums.len(), linked.len());
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::release::image::{IMAGE_BINARY, roots, write_image};
    use crate::release::source::Source;

    /// The image of a file with this content.
    fn image(content: &[u8]) -> Vec<u8> {
        let directory =
            std::env::temp_dir().join(format!("grey-image-{}-{}", std::process::id(), content.len()));
        std::fs::create_dir_all(&directory).unwrap();
        let (binary, archive) = (directory.join("binary"), directory.join("image"));
        std::fs::write(&binary, content).unwrap();
        let source = Source { time: "2026-02-03T04:05:06Z".to_owned(), ..Source::default() };
        write_image(&archive, &binary, "grey", "1", &source).unwrap();
        let bytes = std::fs::read(archive).unwrap();
        std::fs::remove_dir_all(directory).unwrap();
        bytes
    }

    #[test]
    fn image_has_the_binary_and_the_roots_of_the_bill_and_nothing_else() {
        assert!(String::from_utf8(roots()).unwrap().matches("-----BEGIN CERTIFICATE-----\n").count() > 100);
        let roots = sha256(&roots());
        let (content, other) = (b"binary".as_slice(), sha256(b"other"));
        let digest = sha256(content);
        let archive = image(content);
        assert_eq!(archive, image(content), "the same binary makes the same image");
        assert_eq!(findings_in_image(&archive, &BTreeSet::from([digest.as_str(), &roots])).unwrap(), [""; 0]);
        let findings = findings_in_image(&archive, &BTreeSet::from([other.as_str(), &roots])).unwrap();
        assert_eq!(findings, [format!("/{IMAGE_BINARY} is not in the bill of materials")]);
        let mut damaged = archive;
        let at = damaged.windows(8).position(|window| window == b"\"layers\"").unwrap();
        damaged[at + 1] = b'L';
        assert!(findings_in_image(&damaged, &BTreeSet::new()).unwrap()[0].contains("has another digest"));
    }

    #[test]
    fn layers_with_links_devices_and_risky_modes_are_found() {
        let mut layer = tar::Builder::new(Vec::new());
        for (path, kind, mode) in [
            ("etc/", tar::EntryType::Directory, 0o755),
            ("bin/su", tar::EntryType::Regular, 0o4755),
            ("lib", tar::EntryType::Symlink, 0o777),
            ("dev/kmem", tar::EntryType::Char, 0o600),
        ] {
            let mut header = tar::Header::new_ustar();
            header.set_entry_type(kind);
            header.set_mode(mode);
            header.set_size(0);
            layer.append_data(&mut header, path, [].as_slice()).unwrap();
        }
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(&layer.into_inner().unwrap()).unwrap();
        let empty = sha256(b"");
        let findings =
            findings_in_layer(&packed.finish().unwrap(), &BTreeSet::from([empty.as_str()])).unwrap();
        assert_eq!(
            findings,
            [
                "/bin/su has the mode 4755",
                "/lib has the mode 777",
                "/lib is neither a file nor a directory",
                "/dev/kmem is neither a file nor a directory",
            ]
        );
    }

    #[test]
    fn file_that_the_provenance_lacks_is_named() {
        let present =
            ["grey", "added", CHECKSUMS, SIGNED_PROVENANCE].map(|name| (name.to_owned(), String::new()));
        assert_eq!(without_origin(&present[..1], &present, true), ["added is not in the provenance"]);
    }

    #[test]
    fn missing_and_changed_files_are_named() {
        let file = |name: &str, digest: &str| (name.to_owned(), digest.to_owned());
        let listed = [file("a", "1"), file("b", "2"), file("c", "3")];
        assert_eq!(
            differences(&listed, &[file("a", "1"), file("b", "9")]),
            ["b was changed", "c is missing"]
        );
    }
}
