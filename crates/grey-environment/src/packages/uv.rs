//! Installs a project, a requirements file or a script with uv.

use std::path::Path;
use std::process::Command;

use grey_image_manifest::layer::LayerManifest;
use toml::Value;

use super::{prefix, python, resolution, stubs};
use crate::error::EnvironmentError;
use crate::recipe::{FILES_DIRECTORY, Kind, Recipe};
use crate::step::Report;
use crate::text;
use crate::tools::{BuildTask, write};

/// Makes a virtual environment that has its Python in `python/`.
pub(super) fn install(
    task: &BuildTask,
    recipe: &Recipe,
) -> Result<(LayerManifest, Report), EnvironmentError> {
    let (root, venv) = (task.scratch.join("project"), task.placeholder()?);
    stubs::lay_out(task, recipe, &root)?;
    let directory = root.join(&recipe.directory);
    let python =
        python::carry(task, &python::find(task, &recipe.pythons, &directory)?, &venv.join("python"))?;
    python::create_venv(task, &python.program, &venv)?;

    let mut uv = task.uv()?;
    add_arguments(&mut uv, recipe, &root);
    match resolution::restore(task, &root, &python.version)? {
        pins if pins.is_empty() => {}
        pins if recipe.kind == Kind::Script => resolution::constrain_script(&root.join(&recipe.file), pins)?,
        pins => {
            // Uv splits the value of this flag at spaces, which an absolute path may have.
            write(&directory.join("grey-constraints.txt"), pins.join("\n"))?;
            uv.arg("--constraints=grey-constraints.txt");
        }
    }
    // Given the path of the environment's own Python, uv never replaces the environment.
    uv.arg("--no-compile-bytecode").arg("--python").arg(venv.join("bin/python"));
    uv.current_dir(&directory).env("VIRTUAL_ENV", &venv).env("UV_PROJECT_ENVIRONMENT", &venv);
    task.run(python::without_preference(&mut uv))?;

    let packages = prefix::finish_site(&venv)?;
    let lock = recipe.lock.as_ref().map(|lock| text::table(&task.inputs.join(FILES_DIRECTORY).join(lock)));
    let lock = lock.transpose()?.unwrap_or_default();
    let is_fixed = |name: &String, version: &str| match recipe.lock {
        None => recipe.pinned.contains(name),
        Some(_) => text::items(lock.get("package")).iter().any(|package| {
            let field = |key| package.get(key).and_then(Value::as_str);
            field("name") == Some(name) && field("version").is_none_or(|locked| locked == version)
        }),
    };
    let resolved = packages.iter().filter(|(name, version)| !is_fixed(name, version));
    let report = Report {
        python: Some(python.version),
        packages: packages.len(),
        resolved: resolved.map(|(name, version)| format!("{name}=={version}")).collect(),
        warnings: Vec::new(),
    };
    resolution::record(task, recipe, &root, &report)?;
    let mut manifest = LayerManifest { prefix: venv.display().to_string(), ..LayerManifest::default() };
    manifest.variables.insert("VIRTUAL_ENV".to_owned(), manifest.prefix.clone());
    for (name, directory) in [("PATH", Some(venv.join("bin"))), ("LD_LIBRARY_PATH", python.library_path)] {
        manifest
            .paths
            .extend(directory.map(|directory| (name.to_owned(), vec![directory.display().to_string()])));
    }
    Ok((manifest, report))
}

/// Without `--frozen`, uv treats a stale lock file as `uv run` does.
fn add_arguments(uv: &mut Command, recipe: &Recipe, root: &Path) {
    if recipe.kind == Kind::Requirements {
        uv.args(["pip", "install", "--requirements"]).arg(root.join(&recipe.file));
        // As with pip, the file's index wins over the user's.
        uv.args(recipe.index_url.iter().map(|url| format!("--default-index={url}")));
        return;
    }
    uv.arg("sync");
    if recipe.kind == Kind::Script {
        uv.args(["--active", "--script"]).arg(root.join(&recipe.file));
    }
    for (option, names) in [("extra", &recipe.selection.extras), ("group", &recipe.selection.groups)] {
        if names.iter().any(|name| name == "*") {
            uv.arg(format!("--all-{option}s"));
        } else {
            uv.args(names.iter().map(|name| format!("--{option}={name}")));
        }
    }
}
