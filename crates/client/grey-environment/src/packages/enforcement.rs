//! Installs the packages that have hashes with `--require-hashes`, before all others. The flag refuses a package
//! without one, so uv gets copies of the user's files that have only those. The usual installation then finds them in
//! place.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use toml::{Table, Value};

use super::summary::SKELETON_MARK;
use super::{files, prefix};
use crate::error::EnvironmentError;
use crate::hashes::locks;
use crate::hashes::requirements::{Requirement, RequirementsFile};
use crate::pip_syntax::lines;
use crate::text;
use crate::tools::{BuildTask, write};

/// The time of modification that marks the file `INSTALLER` of such a package. If uv replaces the package, the mark is
/// gone.
const MARK: SystemTime = SystemTime::UNIX_EPOCH;

/// Whether the package of a `.dist-info` directory was installed by this module, and has not been replaced.
pub(super) fn is_enforced(record: &Path) -> bool {
    record.join("INSTALLER").metadata().and_then(|facts| facts.modified()).is_ok_and(|time| time == MARK)
}

/// Runs `uv pip install`, and marks what it has installed. No earlier run may have installed anything.
fn install(task: &BuildTask, uv: &mut Command, prefix: &Path) -> Result<(), EnvironmentError> {
    task.run(uv.args(["--no-deps", "--require-hashes", "--no-compile-bytecode"]))?;
    let Some(site) = files::site_packages(prefix)? else { return Ok(()) };
    for record in files::list(&site)? {
        // The skeleton of a package keeps the mark that its build has given it.
        if prefix::is_from_uv(&record) && !record.join(SKELETON_MARK).exists() {
            mark(&record)?;
        }
    }
    Ok(())
}

pub(super) fn mark(record: &Path) -> Result<(), EnvironmentError> {
    let file = record.join("INSTALLER");
    File::open(&file).and_then(|opened| opened.set_modified(MARK)).map_err(EnvironmentError::io(&file))
}

/// `uv` is `uv pip install` without any file, and `resolve` is `uv pip compile` with the user's.
pub(super) fn requirements(
    task: &BuildTask,
    (root, files): (&Path, &[RequirementsFile]),
    (mut uv, mut resolve): (Command, Command),
    prefix: &Path,
) -> Result<(), EnvironmentError> {
    if files.iter().all(|file| file.hashed().next().is_none()) {
        return Ok(());
    }
    let is_open = |file: &RequirementsFile, one: &Requirement| file.is_constraints || !one.is_exact();
    // A resolution checks no hashes, and may run the build backends of packages. So it happens only if it must.
    let mut resolved = BTreeMap::new();
    if files.iter().any(|file| file.hashed().any(|one| is_open(file, one))) {
        let output = task.output(resolve.args(["--no-header", "--no-annotate", "--no-universal"]))?;
        for line in lines(&output).iter().filter(|line| !line.starts_with('-')) {
            let chosen = Requirement::parse(line);
            resolved.insert(chosen.name(), chosen.text);
        }
    }
    for (number, file) in files.iter().enumerate() {
        let mut copy = file.options.clone();
        for one in file.hashed() {
            let release = if is_open(file, one) { resolved.get(&one.name()) } else { Some(&one.text) };
            // A constraint can be about a package that nothing needs.
            let Some(release) = release else { continue };
            let marker = one.marker.as_ref().map(|marker| format!(" ; {marker}")).unwrap_or_default();
            copy.push(format!("{release}{marker} --hash={}", one.hashes.join(" --hash=")));
        }
        // Paths in options are relative to their file.
        let path = root.join(&file.path).with_file_name(format!("grey-hashed-{number}.txt"));
        if !copy.is_empty() {
            write(&path, copy.join("\n"))?;
            uv.arg("--requirements").arg(path);
        }
    }
    install(task, &mut uv, prefix)
}

/// `uv` is `uv pip install` with the selection, and without the file.
pub(super) fn pylock(
    task: &BuildTask,
    file: &Path,
    mut uv: Command,
    prefix: &Path,
) -> Result<(), EnvironmentError> {
    let mut lock = text::table(file)?;
    let Some(Value::Array(packages)) = lock.get_mut("packages") else { return Ok(()) };
    packages.iter_mut().filter_map(Value::as_table_mut).for_each(remove_md5);
    // Uv refuses a package whose only hashes have an algorithm that it lacks.
    packages.retain(|package| locks::files(package).any(|file| !locks::hashes(file).is_empty()));
    if packages.is_empty() {
        return Ok(());
    }
    let copy = file.with_file_name("pylock.grey-hashed.toml");
    write(&copy, lock.to_string())?;
    install(task, uv.arg("--requirements").arg(copy), prefix).inspect_err(|_| {
        eprintln!("hint: each file of a package with hashes needs a sha256, sha384, sha512 or blake2b");
    })
}

/// Uv is content with any hash that fits, and would let MD5 overrule a better one.
fn remove_md5(package: &mut Table) {
    for (_, value) in package.iter_mut().filter(|(key, _)| locks::FILE_KEYS.contains(&key.as_str())) {
        let files = match value {
            Value::Array(files) => files.as_mut_slice(),
            file => std::slice::from_mut(file),
        };
        for hashes in files.iter_mut().filter_map(|file| file.get_mut("hashes")?.as_table_mut()) {
            hashes.remove("md5");
        }
    }
}
