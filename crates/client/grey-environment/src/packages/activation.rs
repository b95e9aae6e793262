//! Turns the variables that the activation of an environment sets into the manifest of its layer.

use std::collections::BTreeMap;
use std::path::Path;

use grey_image_manifest::layer::{LayerManifest, PROJECT_VARIABLE};

use crate::step::Report;
use crate::tools::BuildTask;

/// Variables that describe the build's own shell.
const OF_THE_SHELL: &str =
    "CONDA_PROMPT_MODIFIER MAMBA_EXE OLDPWD PIXI_EXE PIXI_IN_SHELL PIXI_PROMPT PS1 PWD SHLVL _";

/// `root` stands for the project.
pub(super) fn manifest(
    task: &BuildTask,
    variables: BTreeMap<String, String>,
    (root, prefix): (&Path, &Path),
    report: &mut Report,
) -> LayerManifest {
    let mut manifest = LayerManifest { prefix: prefix.display().to_string(), ..LayerManifest::default() };
    let inherited = std::env::var("PATH").unwrap_or_default();
    let project = format!("${PROJECT_VARIABLE}");
    let scratch = task.scratch.to_string_lossy();
    let with_project = |value: &str| {
        let parts =
            value.split(&manifest.prefix).map(|part| part.replace(&*root.to_string_lossy(), &project));
        Vec::from_iter(parts).join(&manifest.prefix)
    };
    let is_of_build = |value: &str| value.split(&manifest.prefix).any(|part| part.contains(&*scratch));
    for (name, value) in variables {
        if OF_THE_SHELL.split(' ').any(|known| known == name) || name.starts_with("BASH_FUNC_") {
            continue;
        }
        let value = with_project(&value);
        if name == "PATH" {
            let is_added =
                |entry: &&str| !is_of_build(entry) && inherited.split(':').all(|other| other != *entry);
            manifest.paths.insert(name, value.split(':').filter(is_added).map(str::to_owned).collect());
        } else if is_of_build(&value) {
            report.warnings.push(format!(
                "the environment's activation derives {name} from $HOME, so tasks do not get it; set it with --env"
            ));
        } else {
            manifest.variables.insert(name, value);
        }
    }
    manifest
}
