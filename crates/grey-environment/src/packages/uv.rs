//! Installs the packages of a source with uv.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use grey_image_manifest::layer::LayerManifest;
use toml::Value;

use super::prefix::Package;
use super::{files, hashes, poetry, prefix, python, resolution, stubs};
use crate::error::EnvironmentError;
use crate::recipe::{FILES_DIRECTORY, Kind, Recipe, Selection};
use crate::source::requirements;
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

    let pins = resolution::restore(task, &root, &python.version)?;
    let uv = |arguments: &[&str]| {
        let mut uv = task.uv()?;
        // Given the path of the environment's own Python, uv never replaces the environment.
        uv.args(arguments).arg("--python").arg(venv.join("bin/python"));
        uv.current_dir(&directory).env("VIRTUAL_ENV", &venv).env("UV_PROJECT_ENVIRONMENT", &venv);
        python::without_preference(&mut uv);
        Ok::<_, EnvironmentError>(uv)
    };
    let lock = recipe.lock.as_ref().map(|lock| text::table(&task.inputs.join(FILES_DIRECTORY).join(lock)));
    let lock = lock.transpose()?.unwrap_or_default();
    let file = root.join(&recipe.file);
    let mut install = match recipe.kind {
        Kind::Uv | Kind::Script => uv(&["sync"])?,
        _ => uv(&["pip", "install"])?,
    };
    match recipe.kind {
        Kind::Uv | Kind::Script => {
            let mut relock = uv(&["lock"])?;
            if recipe.kind == Kind::Script {
                resolution::constrain_script(&file, pins)?;
                relock.arg("--script").arg(&file);
                install.args(["--active", "--script"]).arg(&file);
            }
            let is_frozen = task.settings.variables.get("UV_FROZEN").is_some_and(|value| value == "1");
            if let Some(name) = recipe.lock.as_ref().filter(|_| !is_frozen) {
                // This treats a stale lock file as `uv run` does.
                task.run(relock.env_remove("VIRTUAL_ENV"))?;
                let mut new = text::table(&root.join(name))?;
                if new != lock {
                    hashes::enforce(&lock, &mut new);
                    write(&root.join(name), new.to_string())?;
                }
                install.arg("--frozen").env_remove("UV_LOCKED");
            }
            select(&mut install, &recipe.selection);
        }
        Kind::Poetry => {
            poetry::export(task, &directory, &recipe.selection)?;
            // The hashes decide, so any index may serve a file.
            install.args([
                "--no-deps",
                "--index-strategy=unsafe-best-match",
                "--requirements",
                poetry::EXPORT_FILE,
            ]);
        }
        Kind::Pylock => select(
            install.args(["--preview-features=pylock", "--requirements"]).arg(&file),
            &recipe.selection,
        ),
        _ => add_requirements(&mut install, recipe, &file, &pins)?,
    }
    task.run(install.arg("--no-compile-bytecode"))?;

    let packages = prefix::finish_site(&venv)?;
    let is_fixed = |package: &Package| match recipe.kind {
        Kind::Poetry | Kind::Pylock => true,
        _ if recipe.lock.is_none() => recipe.pinned.contains(&package.name),
        _ => text::items(lock.get("package")).iter().any(|locked| {
            let field = |key| locked.get(key).and_then(Value::as_str);
            field("name") == Some(&package.name)
                && field("version").is_none_or(|locked| locked == package.version)
        }),
    };
    let hashed = if matches!(recipe.kind, Kind::Requirements | Kind::Poetry) {
        hashed_below(&root)?
    } else {
        BTreeSet::new()
    };
    let is_checked = |package: &Package| {
        hashed.contains(&package.name) || hashes::has(&lock, &package.name, &package.version)
    };
    let resolved = Vec::from_iter(packages.iter().filter(|package| !is_fixed(package)));
    resolution::record(task, recipe, &root, &python.version, &resolved)?;
    let report = Report {
        python: Some(python.version),
        packages: packages.len(),
        resolved: resolved.iter().map(ToString::to_string).collect(),
        unchecked: Some(
            packages.iter().filter(|package| !is_checked(package)).map(ToString::to_string).collect(),
        ),
        ..Report::default()
    };
    let mut manifest = LayerManifest { prefix: venv.display().to_string(), ..LayerManifest::default() };
    manifest.variables.insert("VIRTUAL_ENV".to_owned(), manifest.prefix.clone());
    for (name, directory) in [("PATH", Some(venv.join("bin"))), ("LD_LIBRARY_PATH", python.library_path)] {
        manifest
            .paths
            .extend(directory.map(|directory| (name.to_owned(), vec![directory.display().to_string()])));
    }
    Ok((manifest, report))
}

/// Adds a requirements file to `uv pip install`, with the versions of an earlier build.
pub(super) fn add_requirements(
    uv: &mut Command,
    recipe: &Recipe,
    file: &Path,
    pins: &[String],
) -> Result<(), EnvironmentError> {
    uv.arg("--requirements").arg(file);
    // As with pip, the file's index wins over the user's.
    uv.args(recipe.index_url.iter().map(|url| format!("--default-index={url}")));
    if let Some(directory) = uv.get_current_dir().filter(|_| !pins.is_empty()) {
        // Uv splits the value of this flag at spaces, which an absolute path may have.
        write(&directory.join("grey-constraints.txt"), pins.join("\n"))?;
        uv.arg("--constraints=grey-constraints.txt");
    }
    Ok(())
}

fn select(uv: &mut Command, selection: &Selection) {
    uv.args(selection.all_packages.then_some("--all-packages"));
    for (option, names) in [("extra", &selection.extras), ("group", &selection.groups)] {
        if names.iter().any(|name| name == "*") {
            uv.arg(format!("--all-{option}s"));
        } else {
            uv.args(names.iter().map(|name| format!("--{option}={name}")));
        }
    }
}

/// The packages with hashes in the requirements files of a directory, which has only the files that a build needs.
fn hashed_below(directory: &Path) -> Result<BTreeSet<String>, EnvironmentError> {
    let mut names = BTreeSet::new();
    for file in files::texts_below(directory)? {
        names.extend(requirements::hashed(&text::read(&file)?));
    }
    Ok(names)
}
