//! Installs the packages of a source with uv.

use std::path::Path;
use std::process::Command;

use grey_image_manifest::layer::LayerManifest;
use toml::{Table, Value};

use super::prefix::Package;
use super::{enforcement, poetry, prefix, python, relock, resolution, stubs};
use crate::error::EnvironmentError;
use crate::hashes::{locks, requirements};
use crate::recipe::{FILES_DIRECTORY, Kind, PIP_SECTION_FILE, Recipe, Selection};
use crate::step::Report;
use crate::text;
use crate::tools::{BuildTask, write};

/// Gives uv with these arguments, set up for the environment that is being built.
type Uv<'a> = &'a dyn Fn(&[&str]) -> Result<Command, EnvironmentError>;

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
    // Only `uv sync` has no `--require-hashes`. It checks each file for which its lock has a hash.
    let mut synced = Table::new();
    match recipe.kind {
        Kind::Uv | Kind::Script => synced = sync(task, recipe, &uv, (&root, &lock), pins)?,
        Kind::Poetry => {
            poetry::export(task, &directory, &recipe.selection)?;
            // The hashes decide, so any index may serve a file.
            let pip = |command| uv(&["pip", command, "--index-strategy=unsafe-best-match"]);
            let export = recipe.path_of(poetry::EXPORT_FILE);
            let files = requirements::with_includes(export, &|path| text::read(&root.join(path)).ok());
            let mut resolve = pip("compile")?;
            resolve.args(["--no-deps", poetry::EXPORT_FILE]);
            enforcement::requirements(task, (&root, &files), (pip("install")?, resolve), &venv)?;
            task.run(pip("install")?.args([
                "--no-compile-bytecode",
                "--no-deps",
                "--requirements",
                poetry::EXPORT_FILE,
            ]))?;
        }
        Kind::Pylock => {
            let install = || {
                let mut install = uv(&["pip", "install", "--preview-features=pylock"])?;
                select(&mut install, &recipe.selection);
                Ok::<_, EnvironmentError>(install)
            };
            enforcement::pylock(task, &file, install()?, &venv)?;
            task.run(install()?.args(["--no-compile-bytecode", "--requirements"]).arg(&file))?;
        }
        _ => install_requirements(task, recipe, &uv, (&root, &venv), &pins)?,
    }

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
    let is_checked = |package: &Package| {
        package.is_enforced || locks::covers(&lock, &synced, &package.name, &package.version)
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

/// Installs a project or a script with `uv sync`. Returns the lock that it has followed, unless the user has none.
fn sync(
    task: &BuildTask,
    recipe: &Recipe,
    uv: Uv<'_>,
    (root, lock): (&Path, &Table),
    pins: Vec<String>,
) -> Result<Table, EnvironmentError> {
    let mut install = uv(&["sync"])?;
    let mut lock_again = uv(&["lock"])?;
    if recipe.kind == Kind::Script {
        let file = root.join(&recipe.file);
        resolution::constrain_script(&file, pins)?;
        lock_again.arg("--script").arg(&file);
        install.args(["--active", "--script"]).arg(&file);
    }
    let mut followed = lock.clone();
    let is_frozen = task.settings.variables.get("UV_FROZEN").is_some_and(|value| value == "1");
    if let Some(name) = recipe.lock.as_ref().filter(|_| !is_frozen) {
        // This treats a stale lock file as `uv run` does.
        task.run(lock_again.env_remove("VIRTUAL_ENV"))?;
        followed = text::table(&root.join(name))?;
        if followed != *lock {
            relock::enforce(lock, &mut followed);
            write(&root.join(name), followed.to_string())?;
        }
        install.arg("--frozen").env_remove("UV_LOCKED");
    }
    select(&mut install, &recipe.selection);
    task.run(install.arg("--no-compile-bytecode"))?;
    Ok(followed)
}

/// Installs a requirements file, or the section `pip` of an `environment.yml`, with the versions of an earlier build.
pub(super) fn install_requirements(
    task: &BuildTask,
    recipe: &Recipe,
    uv: Uv<'_>,
    (root, prefix): (&Path, &Path),
    pins: &[String],
) -> Result<(), EnvironmentError> {
    let directory = root.join(&recipe.directory);
    let file =
        if recipe.kind == Kind::Conda { directory.join(PIP_SECTION_FILE) } else { root.join(&recipe.file) };
    let pip = |command: &str| {
        let mut pip = uv(&["pip", command])?;
        // As with pip, the file's index wins over the user's.
        pip.args(recipe.index_url.iter().map(|url| format!("--default-index={url}")));
        Ok::<_, EnvironmentError>(pip)
    };
    let mut install = pip("install")?;
    install.args(["--no-compile-bytecode", "--requirements"]).arg(&file);
    let mut resolve = pip("compile")?;
    resolve.arg(&file);
    if !pins.is_empty() {
        // Uv splits the value of this flag at spaces, which an absolute path may have.
        write(&directory.join("grey-constraints.txt"), pins.join("\n"))?;
        install.arg("--constraints=grey-constraints.txt");
        resolve.arg("--constraints=grey-constraints.txt");
    }
    let files = requirements::of_recipe(recipe, &|path| text::read(&root.join(path)).ok());
    enforcement::requirements(task, (root, &files), (pip("install")?, resolve), prefix)?;
    task.run(&mut install)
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
