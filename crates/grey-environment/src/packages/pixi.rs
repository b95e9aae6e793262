//! Installs an environment of pixi, and records its activation.

use std::collections::BTreeMap;
use std::path::Path;

use grey_image_manifest::layer::{LayerManifest, PROJECT_VARIABLE};
use serde::Deserialize;

use super::{files, prefix, resolution, stubs};
use crate::error::EnvironmentError;
use crate::recipe::{FILES_DIRECTORY, Recipe};
use crate::step::Report;
use crate::text;
use crate::tools::BuildTask;

/// Variables of the activation that describe the build's own shell.
const OF_THE_SHELL: [&str; 7] = ["PIXI_EXE", "PIXI_IN_SHELL", "PIXI_PROMPT", "PWD", "OLDPWD", "SHLVL", "_"];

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
    let below = Path::new(&recipe.directory).join(".pixi/envs").join(name);
    let root = task.padded_directory("/project/".len() + below.as_os_str().len())?.join("project");
    let prefix = root.join(below);
    stubs::lay_out(task, recipe, &root)?;
    resolution::restore(task, &root, "")?;
    let pixi = |arguments: &[&str]| {
        let mut pixi = task.pixi()?;
        pixi.args(arguments)
            .arg(format!("--environment={name}"))
            .arg("--manifest-path")
            .arg(root.join(&recipe.file));
        pixi.current_dir(root.join(&recipe.directory));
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

    let mut report = report(task, recipe, &root, &prefix)?;
    resolution::record(task, recipe, &root, &report)?;
    let mut manifest = LayerManifest { prefix: prefix.display().to_string(), ..LayerManifest::default() };
    let inherited = std::env::var("PATH").unwrap_or_default();
    for (name, value) in activation.environment_variables {
        if OF_THE_SHELL.contains(&name.as_str()) {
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

fn report(task: &BuildTask, recipe: &Recipe, root: &Path, prefix: &Path) -> Result<Report, EnvironmentError> {
    let mut packages = prefix::finish_site(prefix)?;
    for record in files::list(&prefix.join("conda-meta"))? {
        let without_build = files::name(&record).strip_suffix(".json").and_then(|stem| stem.rsplit_once('-'));
        let package = without_build.and_then(|(rest, _)| rest.rsplit_once('-'));
        packages.extend(package.map(|(name, version)| (name.to_owned(), version.to_owned())));
    }
    let python = packages.iter().find(|(name, _)| name == "python").map(|(_, version)| version.clone());
    let mut report = Report { python, packages: packages.len(), ..Report::default() };
    let lock_in = |root: &Path| recipe.lock.as_ref().map(|lock| text::read(&root.join(lock))).transpose();
    let before = lock_in(&task.inputs.join(FILES_DIRECTORY))?;
    if before.is_none() || before != lock_in(root)? {
        // Every version of the format has the URLs of packages, whose file names start with name and version.
        let plain = |text: &str| text.to_ascii_lowercase().replace(['_', '.'], "-");
        let before = plain(&before.unwrap_or_default());
        packages.retain(|(name, version)| !before.contains(&plain(&format!("/{name}-{version}-"))));
        report.resolved = packages.iter().map(|(name, version)| format!("{name}=={version}")).collect();
    }
    Ok(report)
}
