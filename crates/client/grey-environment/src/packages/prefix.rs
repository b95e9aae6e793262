//! Turns an installed prefix into a layer.

use std::fmt;
use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};

use grey_image_manifest::layer::LayerManifest;

use super::files::site_packages;
use super::resolution::Commit;
use super::stubs::STUB_MARK;
use super::{bytecode, enforcement, files};
use crate::error::EnvironmentError;
use crate::installed::{Installed, origin};
use crate::layer::{Packer, SITE_HOOK, SITE_HOOK_FILE};
use crate::step::LAYER_FILE;
use crate::text::{self, package_name};
use crate::tools::{BuildTask, write};

const MAX_SCRIPT_BYTES: u64 = 1 << 20;

/// A package that a build has installed.
pub(super) struct Package {
    pub name: String,
    pub version: String,
    /// Its commit, if it comes from a repository.
    pub commit: Option<Commit>,
    pub is_conda: bool,
    /// Whether uv has installed it with `--require-hashes`.
    pub is_enforced: bool,
}

impl fmt::Display for Package {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}=={}", self.name, self.version)?;
        self.commit.iter().try_for_each(|commit| write!(formatter, "@{:.12}", commit.id))
    }
}

/// Whether uv has installed the package of a `.dist-info` directory.
pub(super) fn is_from_uv(record: &Path) -> bool {
    fs::read(record.join("INSTALLER")).is_ok_and(|installer| installer.starts_with(b"uv"))
}

/// Whether an installer of Python's packages has installed it. Some of conda's packages name none.
pub(super) fn is_from_index(record: &Path) -> bool {
    let installer = fs::read_to_string(record.join("INSTALLER")).unwrap_or_default();
    ["uv", "pip", "Poetry"].iter().any(|name| installer.starts_with(name))
}

/// The packages that conda or pixi has taken from a channel.
pub(super) fn conda_packages(prefix: &Path) -> Vec<Package> {
    let versions = Installed::at(prefix).map(|installed| installed.conda_packages()).unwrap_or_default();
    let package =
        |(name, version)| Package { name, version, commit: None, is_conda: true, is_enforced: false };
    versions.into_iter().map(package).collect()
}

/// Replaces the stubs by the hook for the project's layer. Returns the packages that are not conda's.
pub(super) fn finish_site(prefix: &Path) -> Result<Vec<Package>, EnvironmentError> {
    let Some(site) = site_packages(prefix)? else { return Ok(Vec::new()) };
    write(&site.join(SITE_HOOK_FILE), SITE_HOOK)?;
    files::list(&prefix.join("bin"))?.iter().try_for_each(|script| spell_out_python(script))?;
    let mut packages = Vec::new();
    for path in files::list(&site)? {
        let Some((name, version)) =
            files::name(&path).strip_suffix(".dist-info").and_then(|stem| stem.rsplit_once('-'))
        else {
            continue;
        };
        if path.join(STUB_MARK).exists() {
            fs::remove_dir_all(&path).map_err(EnvironmentError::io(&path))?;
        } else if is_from_index(&path) {
            let commit = Commit::of(&origin(&path));
            packages.push(Package {
                name: package_name(name),
                version: version.to_owned(),
                commit,
                is_conda: false,
                is_enforced: enforcement::is_enforced(&path),
            });
            forget_the_build(&path)?;
        }
    }
    Ok(packages)
}

/// For a script that declares its encoding, uv writes the path of Python in octal escapes, where no worker finds the prefix.
fn spell_out_python(script: &Path) -> Result<(), EnvironmentError> {
    const START: &[u8] = b"\"$(printf %b ";
    let is_small =
        script.symlink_metadata().is_ok_and(|facts| facts.is_file() && facts.len() < MAX_SCRIPT_BYTES);
    let bytes = if is_small { fs::read(script).map_err(EnvironmentError::io(script))? } else { Vec::new() };
    let spelled_out = || {
        let start = bytes
            .strip_prefix(b"#!/bin/sh\n# coding")
            .and(bytes.windows(START.len()).position(|part| part == START))?;
        let (before, rest) = bytes.split_at(start);
        let (escapes, after) = rest.split_at(rest.iter().position(|byte| *byte == b')')?);
        let escapes = core::str::from_utf8(escapes.get(START.len()..)?).ok()?.split(' ');
        let path = escapes.map(|escape| u8::from_str_radix(escape.strip_prefix("'\\'")?, 8).ok());
        Some([before, b"'", &path.collect::<Option<Vec<u8>>>()?, b"'", after.strip_prefix(b")\"")?].concat())
    };
    spelled_out().map_or(Ok(()), |bytes| write(script, bytes))
}

/// Removes the paths and times of this build from a `.dist-info` directory.
fn forget_the_build(directory: &Path) -> Result<(), EnvironmentError> {
    let is_local = origin(directory)["url"].as_str().is_some_and(|url| url.starts_with("file:"));
    let removed = Vec::from_iter(["uv_cache.json"].into_iter().chain(is_local.then_some("direct_url.json")));
    for file in removed.iter().map(|name| directory.join(name)).filter(|file| file.exists()) {
        fs::remove_file(&file).map_err(EnvironmentError::io(&file))?;
    }
    let record = directory.join("RECORD");
    let old = text::read(&record)?;
    let mut lines = Vec::new();
    for line in old.lines() {
        match line.rsplitn(3, ',').last().unwrap_or(line) {
            path if removed.iter().any(|name| path.ends_with(&format!(".dist-info/{name}"))) => {}
            // Scripts have the prefix. Their digests are optional.
            path if path.starts_with("../") => lines.push(format!("{path},,\n")),
            _ => lines.push(format!("{line}\n")),
        }
    }
    write(&record, lines.concat())
}

/// Writes the layer as one archive.
pub(super) fn pack(task: &BuildTask, mut manifest: LayerManifest) -> Result<(), EnvironmentError> {
    let prefix = PathBuf::from(&manifest.prefix);
    let path = task.out.join(LAYER_FILE);
    let file = File::create(&path).map_err(EnvironmentError::io(&path))?;
    let mut packer = Packer::relocating(BufWriter::with_capacity(1 << 20, file), &manifest.prefix);
    packer.tree("", &prefix, &|name| !name.ends_with("/__pycache__"))?;
    for directory in bytecode::compile(task, &prefix, &[&files::entries(&prefix, files::is_no_cache)?])? {
        packer.tree("", &directory, &|_| true)?;
    }
    manifest.architecture = Some(std::env::consts::ARCH.to_owned());
    packer.finish(manifest).map(drop)
}
