//! Compares an installed environment of conda with a `conda-lock.yml`, and writes one for it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_proof::Digest;
use serde::Deserialize;
use serde_json::{Value, json};

use super::files;
use super::files::site_packages;
use super::prefix::Package;
use crate::error::EnvironmentError;
use crate::installed::origin;
use crate::settings::Urls;
use crate::source::conda::{CondaLock, LockedPackage};
use crate::text::{self, package_name};
use crate::tools::{conda_platform, read_json, write};

/// The facts that conda keeps about an installed package.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    pub name: String,
    pub version: String,
    pub build: String,
    url: String,
    md5: Option<String>,
    sha256: Option<String>,
    depends: Vec<String>,
}

/// Reads the records of a prefix, and removes the tokens of channels from them. Other people get the same layer.
pub(super) fn take_records(prefix: &Path) -> Result<Vec<Record>, EnvironmentError> {
    let mut records = Vec::new();
    for file in files::list(&prefix.join("conda-meta"))? {
        if files::name(&file) == "history" {
            write(&file, "")?;
        } else if files::name(&file).ends_with(".json") {
            write(&file, Urls::default().strip(&text::read(&file)?))?;
            records.push(read_json(&file)?);
        }
    }
    Ok(records)
}

/// Whether the installer has compared a package with a SHA-256 of the lock file.
pub(super) fn covers(lock: &CondaLock, package: &Package, records: &[Record], prefix: &Path) -> bool {
    let installed = if package.is_conda {
        records.iter().find(|record| record.name == package.name).and_then(|record| record.sha256.clone())
    } else {
        digest_from_pip(package, prefix)
    };
    let Some(installed) = installed else { return false };
    lock.package.iter().any(|locked| locked.hash.get("sha256") == Some(&installed))
}

fn digest_from_pip(package: &Package, prefix: &Path) -> Option<String> {
    let records = files::list(&site_packages(prefix).ok()??).ok()?;
    let is_it = |record: &&PathBuf| {
        let stem = files::name(record).strip_suffix(".dist-info").and_then(|stem| stem.rsplit_once('-'));
        stem.is_some_and(|(name, _)| package_name(name) == package.name)
    };
    Some(origin(records.iter().find(is_it)?).pointer("/archive_info/hashes/sha256")?.as_str()?.to_owned())
}

/// The lock file of an `environment.yml`. `reports` are those of pip. `None` if it has installed a local archive.
pub(super) fn text_of(
    file: &Path,
    records: &[Record],
    reports: &[PathBuf],
) -> Result<Option<String>, EnvironmentError> {
    let platform = conda_platform();
    let entry = |name: &str, version: &str, manager: &str, url: &str| LockedPackage {
        name: name.to_owned(),
        version: version.to_owned(),
        manager: manager.to_owned(),
        platform: platform.clone(),
        dependencies: BTreeMap::new(),
        url: Urls::default().strip(url),
        hash: BTreeMap::new(),
        category: Some("main".to_owned()),
        optional: false,
    };
    let mut packages = Vec::new();
    let mut channels = BTreeSet::new();
    for record in records {
        let mut package = entry(&record.name, &record.version, "conda", &record.url);
        for dependency in &record.depends {
            let (name, versions) = dependency.split_once(' ').unwrap_or((dependency, ""));
            package.dependencies.insert(name.to_owned(), versions.to_owned());
        }
        package.hash.extend(record.md5.clone().map(|digest| ("md5".to_owned(), digest)));
        package.hash.extend(record.sha256.clone().map(|digest| ("sha256".to_owned(), digest)));
        channels.extend(record.url.rsplitn(3, '/').nth(2));
        packages.push(package);
    }
    for report in reports.iter().filter(|report| report.exists()) {
        for installed in read_json::<Value>(report)?["install"].as_array().into_iter().flatten() {
            let field =
                |pointer: &str| installed.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
            let commit = field("/download_info/vcs_info/commit_id");
            let mut url = field("/download_info/url").to_owned();
            if !commit.is_empty() {
                url = format!("git+{url}@{commit}");
            } else if installed.pointer("/download_info/dir_info").is_some() {
                // The project's own packages come from `environment.yml`, also beside a lock file.
                continue;
            } else if url.starts_with("file:") {
                return Ok(None);
            }
            let mut package =
                entry(&package_name(field("/metadata/name")), field("/metadata/version"), "pip", &url);
            let digest =
                if commit.is_empty() { field("/download_info/archive_info/hashes/sha256") } else { commit };
            package.hash.insert("sha256".to_owned(), digest.to_owned());
            packages.push(package);
        }
    }
    let metadata = json!({
        "content_hash": { &platform: Digest::of(text::read(file)?.as_bytes()).to_string() },
        "channels": Vec::from_iter(channels.iter().map(|url| json!({ "url": url, "used_env_vars": [] }))),
        "platforms": [platform],
        "sources": [files::name(file)],
    });
    let written = serde_saphyr::to_string(&CondaLock { version: 1, metadata, package: packages });
    written.map(Some).map_err(|error| EnvironmentError::invalid(file, error))
}
