//! The variables that conda's packages set on activation, such as `GDAL_DATA` and `JAVA_HOME`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use grey_image_manifest::layer::LayerManifest;

use super::error::LocalError;
use super::listing::{children, name_of, read_text};
use super::relocation::Relocation;

/// The file that `conda env config vars` writes.
pub(super) const STATE: &str = "conda-meta/state";
const SYSTEM_PATH: [&str; 2] = ["/usr/bin", "/bin"];
const OF_SHELL: [&str; 4] = ["_", "OLDPWD", "PWD", "SHLVL"];

type Variables = BTreeMap<String, String>;

/// Adds the variables of the environment at `root`, in conda's order.
pub(super) fn add(
    manifest: &mut LayerManifest,
    root: &Path,
    relocation: &Relocation,
) -> Result<(), LocalError> {
    let mut files = children(&root.join("etc/conda/env_vars.d"))?;
    files.push(root.join(STATE));
    let mut declared = Variables::new();
    for file in files.iter().filter(|file| file.is_file()) {
        let document: serde_json::Value = serde_json::from_str(&read_text(file)?)
            .map_err(|error| LocalError::Io { path: file.clone(), error: error.into() })?;
        for (name, value) in document.get("env_vars").unwrap_or(&document).as_object().into_iter().flatten() {
            match value.as_str() {
                None | Some("***unset***") => declared.remove(name),
                Some(value) => declared.insert(name.clone(), value.to_owned()),
            };
        }
    }
    for (name, value) in after_scripts(root, declared)? {
        let moved = relocation.text(value.as_bytes());
        let value = moved.map_or(value, |moved| String::from_utf8_lossy(&moved).into_owned());
        if matches!(name.as_str(), "PATH" | "LD_LIBRARY_PATH") {
            let added = value.split(':').filter(|one| !one.is_empty() && !SYSTEM_PATH.contains(one));
            manifest.paths.insert(name, added.map(str::to_owned).collect());
        } else if !OF_SHELL.contains(&name.as_str()) && !name.starts_with("BASH_FUNC_") {
            manifest.variables.insert(name, value);
        }
    }
    Ok(())
}

/// The scripts get none of the user's variables, so that no credential reaches the layer through them.
fn after_scripts(root: &Path, declared: Variables) -> Result<Variables, LocalError> {
    let directory = root.join("etc/conda/activate.d");
    let mut scripts = children(&directory)?;
    scripts.retain(|script| name_of(script).ends_with(".sh"));
    if scripts.is_empty() {
        return Ok(declared);
    }
    let failed = |reason: String| LocalError::Activation { directory: directory.clone(), reason };
    let output = Command::new("bash")
        .args(["--norc", "-c", r#"for script; do . "$script" >&2; done; env -0"#, "activate"])
        .args(scripts)
        .env_clear()
        .env("PATH", format!("{}/bin:{}", root.display(), SYSTEM_PATH.join(":")))
        .env("CONDA_PREFIX", root)
        .envs(declared)
        .current_dir(root)
        .output()
        .map_err(|error| failed(format!("cannot run bash: {error}")))?;
    if !output.status.success() || output.stdout.is_empty() {
        return Err(failed(format!(
            "{}\n{}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim_end()
        )));
    }
    let listed = String::from_utf8_lossy(&output.stdout);
    let pairs = listed.split('\0').filter_map(|pair| pair.split_once('='));
    Ok(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}
