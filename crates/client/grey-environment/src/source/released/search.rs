//! The file that 0.5.0 took for `auto`.

use std::path::{Path, PathBuf};

use crate::error::EnvironmentError;
use crate::source::{package, pixi};

const FALLBACKS: [&str; 3] = ["pylock.toml", "environment.yml", "environment.yaml"];

pub(crate) fn nearest(directory: &Path, root: &Path) -> Result<Option<PathBuf>, EnvironmentError> {
    let directories = directory.ancestors().take_while(|directory| directory.starts_with(root));
    for directory in directories.clone() {
        if let Some(name) = file_in(directory, root)? {
            return Ok(Some(directory.join(name)));
        }
    }
    let mut files = directories.flat_map(|directory| FALLBACKS.map(|name| directory.join(name)));
    Ok(files.find(|file| file.is_file()))
}

/// The file of a directory that says most exactly which packages its project has.
fn file_in(directory: &Path, root: &Path) -> Result<Option<&'static str>, EnvironmentError> {
    let first = |names: &[&'static str]| names.iter().copied().find(|name| directory.join(name).is_file());
    if let Some(lock) = first(&["uv.lock", "pixi.lock"]) {
        return Ok(Some(lock));
    }
    if package::workspace_of(directory, root)?.is_some() {
        return Ok(Some("pyproject.toml"));
    }
    let is_below =
        |lock: &str| directory.ancestors().any(|above| above.starts_with(root) && above.join(lock).is_file());
    // `uv run` and `pixi run` also pass over files such as `docs/requirements.txt`.
    if first(&["pyproject.toml", "pixi.toml"]).is_none() && (is_below("uv.lock") || is_below("pixi.lock")) {
        return Ok(None);
    }
    // The lock files of PDM and Pipenv get a refusal, because `pyproject.toml` alone would give other versions.
    if let Some(name) = first(&["requirements.txt", "pixi.toml", "poetry.lock", "pdm.lock", "Pipfile.lock"]) {
        return Ok(Some(name));
    }
    let table = package::pyproject(directory, root)?;
    // Pixi also passes over the packages below its manifest.
    let in_pixi = is_below("pixi.lock");
    Ok((pixi::is_manifest(&table) || (table.contains_key("project") && !in_pixi)).then_some("pyproject.toml"))
}
