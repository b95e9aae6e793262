//! Installs an environment of pixi, and records its activation.

use std::collections::BTreeMap;
use std::path::Path;

use grey_image_manifest::layer::LayerManifest;
use serde::Deserialize;

use super::prefix::Package;
use super::{activation, files, prefix, resolution, stubs};
use crate::error::EnvironmentError;
use crate::hashes;
use crate::launchers::PIXI_PROGRAM;
use crate::recipe::{FILES_DIRECTORY, Recipe};
use crate::step::Report;
use crate::text;
use crate::tools::{BuildTask, numbers};

/// Earlier versions do not check the hashes of packages from PyPI.
const CHECKING_PIXI: [u32; 2] = [0, 71];

#[derive(Deserialize)]
struct Activation {
    environment_variables: BTreeMap<String, String>,
}

pub(super) fn install(
    task: &BuildTask,
    recipe: &Recipe,
) -> Result<(LayerManifest, Report), EnvironmentError> {
    let name = recipe.selection.groups.first().map_or("default", String::as_str);
    // Pixi chooses the prefix below its workspace, so the workspace gets the padding.
    let workspace = &recipe.directory;
    let below = Path::new(workspace).join(".pixi/envs").join(name);
    let root = task.padded_directory("/project/".len() + below.as_os_str().len())?.join("project");
    let prefix = root.join(below);
    stubs::lay_out(task, recipe, &root)?;
    let manifest_file = root.join(&recipe.file);
    resolution::restore(task, &root, "")?;
    let pixi = |arguments: &[&str]| {
        let mut pixi = task.pixi()?;
        pixi.args(arguments).arg(format!("--environment={name}")).arg("--manifest-path").arg(&manifest_file);
        pixi.current_dir(root.join(workspace));
        // The build has no GPU, though its tasks may.
        if !task.settings.variables.contains_key("CONDA_OVERRIDE_CUDA") {
            pixi.env("CONDA_OVERRIDE_CUDA", "99");
        }
        Ok::<_, EnvironmentError>(pixi)
    };
    let mut install = pixi(&["install"])?;
    eprintln!("Installing pixi's environment {name}");
    task.run(&mut install)?;
    let json = task.output(&mut pixi(&["shell-hook", "--as-is", "--json", "--quiet"])?)?;
    let activation: Activation = serde_json::from_str(&json).map_err(|error| {
        EnvironmentError::Unsupported(format!("cannot read the output of `pixi shell-hook`: {error}"))
    })?;

    if recipe.has_tasks {
        files::copy(Path::new(install.get_program()), &prefix.join(PIXI_PROGRAM), &|_| true)?;
    }
    let mut report = report(task, recipe, &root, &prefix)?;
    let manifest =
        activation::manifest(task, activation.environment_variables, (&root, &prefix), &mut report);
    Ok((manifest, report))
}

/// Also records the resolution.
fn report(task: &BuildTask, recipe: &Recipe, root: &Path, prefix: &Path) -> Result<Report, EnvironmentError> {
    let mut packages = prefix::finish_site(prefix)?;
    packages.extend(prefix::conda_packages(prefix));
    let lock_in = |root: &Path| recipe.lock.as_ref().map(|lock| text::read(&root.join(lock))).transpose();
    let before = lock_in(&task.inputs.join(FILES_DIRECTORY))?;
    let after = lock_in(root)?;
    let is_current = before.is_some() && before == after;
    let own_files = hashes::pixi::files(before.as_deref().unwrap_or_default());
    let used_files = hashes::pixi::files(after.as_deref().unwrap_or_default());
    // Every version of the format has the URLs of packages, whose file names start with name and version.
    let plain = |text: &str| text.to_ascii_lowercase().replace(['_', '.'], "-");
    let before = plain(&before.unwrap_or_default());
    let is_locked = |package: &Package| {
        is_current || before.contains(&plain(&format!("/{}-{}-", package.name, package.version)))
    };
    let resolved = Vec::from_iter(packages.iter().filter(|package| !is_locked(package)));
    resolution::record(task, recipe, root, "", &resolved, Vec::new())?;
    let checks_all = numbers(task.pixi_version())[..] >= CHECKING_PIXI[..];
    let is_checked = |package: &Package| {
        let is_covered = hashes::pixi::covers(&own_files, &used_files, &package.name, &package.version);
        package.is_enforced || (is_covered && package.commit.is_none() && (package.is_conda || checks_all))
    };
    Ok(Report {
        python: packages.iter().find(|package| package.name == "python").map(|python| python.version.clone()),
        packages: packages.len(),
        resolved: resolved.iter().map(ToString::to_string).collect(),
        unchecked: Some(
            packages.iter().filter(|package| !is_checked(package)).map(ToString::to_string).collect(),
        ),
        ..Report::default()
    })
}
