//! Installs an environment of pixi or conda, and records its activation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use grey_image_manifest::layer::{LayerManifest, PROJECT_VARIABLE};
use serde::Deserialize;

use super::prefix::Package;
use super::{files, prefix, resolution, stubs};
use crate::error::EnvironmentError;
use crate::hashes;
use crate::recipe::{FILES_DIRECTORY, Kind, PIP_SECTION_FILE, Recipe};
use crate::step::Report;
use crate::text;
use crate::tools::{BuildTask, numbers, write};

/// Variables of the activation that describe the build's own shell.
const OF_THE_SHELL: [&str; 7] = ["PIXI_EXE", "PIXI_IN_SHELL", "PIXI_PROMPT", "PWD", "OLDPWD", "SHLVL", "_"];

/// The directory of the workspace that stands for an `environment.yml`.
pub(super) const CONDA_WORKSPACE: &str = "grey-conda";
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
    let is_conda = recipe.kind == Kind::Conda;
    let workspace = if is_conda { CONDA_WORKSPACE } else { &recipe.directory };
    let below = Path::new(workspace).join(".pixi/envs").join(name);
    let root = task.padded_directory("/project/".len() + below.as_os_str().len())?.join("project");
    let prefix = root.join(below);
    stubs::lay_out(task, recipe, &root)?;
    let manifest_file = if is_conda {
        import(task, &root.join(&recipe.file), &root.join(workspace))?
    } else {
        root.join(&recipe.file)
    };
    let pins = resolution::restore(task, &root, "")?;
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

    let pip_section = root.join(&recipe.directory).join(PIP_SECTION_FILE);
    if is_conda && pip_section.exists() {
        let uv = |arguments: &[&str]| {
            let mut uv = task.uv()?;
            // Packages may need the environment's compilers and libraries.
            uv.envs(&activation.environment_variables).current_dir(root.join(&recipe.directory));
            uv.args(arguments).arg("--python").arg(prefix.join("bin/python"));
            super::python::without_preference(&mut uv);
            Ok::<_, EnvironmentError>(uv)
        };
        super::uv::install_requirements(task, recipe, &uv, (&root, &prefix), &pins)?;
    }

    let mut report = report(task, recipe, &root, &prefix)?;
    let mut manifest = LayerManifest { prefix: prefix.display().to_string(), ..LayerManifest::default() };
    let inherited = std::env::var("PATH").unwrap_or_default();
    for (name, value) in activation.environment_variables {
        if OF_THE_SHELL.contains(&name.as_str()) || (is_conda && name.starts_with("PIXI_")) {
            continue;
        }
        let project = format!("${PROJECT_VARIABLE}");
        let parts: Vec<_> = value
            .split(&manifest.prefix)
            .map(|part| part.replace(&*root.to_string_lossy(), &project))
            .collect();
        let (value, scratch) = (parts.join(&manifest.prefix), task.scratch.to_string_lossy());
        if name == "PATH" {
            let added = value.split(':').filter(|entry| !inherited.split(':').any(|other| other == *entry));
            manifest.paths.insert(name, added.map(str::to_owned).collect());
        } else if parts.iter().any(|part| part.contains(&*scratch)) {
            report.warnings.push(format!(
                "pixi's activation derives {name} from $HOME, so tasks do not get it; set it with --env"
            ));
        } else {
            manifest.variables.insert(name, value);
        }
    }
    Ok((manifest, report))
}

/// Turns an `environment.yml` into a workspace, and returns its manifest.
fn import(task: &BuildTask, file: &Path, workspace: &Path) -> Result<PathBuf, EnvironmentError> {
    task.run(task.pixi()?.args(["init", "--import"]).arg(file).arg(workspace))?;
    let manifest = workspace.join("pixi.toml");
    // Conda would ask the machine's driver.
    if let Some(version) = task.settings.variables.get("CONDA_OVERRIDE_CUDA") {
        let mut table = text::table(&manifest)?;
        let cuda = toml::Table::from_iter([("cuda".to_owned(), version.as_str().into())]);
        table.insert("system-requirements".to_owned(), cuda.into());
        write(&manifest, table.to_string())?;
    }
    Ok(manifest)
}

/// Also records the resolution.
fn report(task: &BuildTask, recipe: &Recipe, root: &Path, prefix: &Path) -> Result<Report, EnvironmentError> {
    let mut packages = prefix::finish_site(prefix)?;
    for record in files::list(&prefix.join("conda-meta"))? {
        let without_build = files::name(&record).strip_suffix(".json").and_then(|stem| stem.rsplit_once('-'));
        let package = without_build.and_then(|(rest, _)| rest.rsplit_once('-'));
        packages.extend(package.map(|(name, version)| Package {
            name: name.to_owned(),
            version: version.to_owned(),
            commit: None,
            is_conda: true,
            is_enforced: false,
        }));
    }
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
    resolution::record(task, recipe, root, "", &resolved)?;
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
