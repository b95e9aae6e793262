//! Installs the packages of a source with uv.

use std::path::Path;
use std::process::Command;

use grey_image_manifest::layer::LayerManifest;
use toml::{Table, Value};

use super::prefix::Package;
use super::summary::Pass;
use super::{enforcement, poetry, preferences, prefix, python, relock, resolution, skeletons, stubs};
use crate::error::EnvironmentError;
use crate::hashes::{locks, requirements};
use crate::pip_syntax::lines;
use crate::recipe::{FILES_DIRECTORY, Kind, Recipe, Selection};
use crate::source::{outline, script};
use crate::step::Report;
use crate::text;
use crate::tools::{BuildTask, write};

/// Gives uv with these arguments, set up for the environment that is being built.
type Uv<'a> = &'a dyn Fn(&[&str]) -> Result<Command, EnvironmentError>;

/// Makes a virtual environment that has its Python in `python/`.
pub(super) fn install(
    task: &BuildTask,
    recipe: &Recipe,
    pass: &Pass,
) -> Result<(LayerManifest, Report), EnvironmentError> {
    let (root, venv) = (task.scratch.join("project"), task.placeholder()?);
    stubs::lay_out(task, recipe, &root)?;
    let directory = root.join(&recipe.directory);
    let python =
        python::carry(task, &python::find(task, &recipe.pythons, &directory)?, &venv.join("python"))?;
    python::create_venv(task, &python.program, &venv)?;
    if let Some(earlier) = &pass.earlier {
        skeletons::lay_out(task, recipe, earlier, &venv, &python.version)?;
    }

    let pins = resolution::restore(task, &root, &python.version)?.python;
    let uv = |arguments: &[&str]| {
        let mut uv = task.uv()?;
        // Given the path of the environment's own Python, uv never replaces the environment.
        uv.args(arguments).arg("--python").arg(venv.join("bin/python"));
        uv.current_dir(&directory).env("VIRTUAL_ENV", &venv).env("UV_PROJECT_ENVIRONMENT", &venv);
        uv.envs(pass.is_in_order.then_some(("UV_CONCURRENT_INSTALLS", "1")));
        python::without_preference(&mut uv);
        Ok::<_, EnvironmentError>(uv)
    };
    let lock = recipe.lock.as_ref().map(|lock| text::table(&task.inputs.join(FILES_DIRECTORY).join(lock)));
    let lock = lock.transpose()?.unwrap_or_default();
    let file = root.join(&recipe.file);
    // `uv sync` and Poetry have no `--require-hashes`. They check each file for which their lock has a hash.
    let mut synced = Table::new();
    match recipe.kind {
        Kind::Uv | Kind::Script => synced = sync(task, recipe, &uv, (&root, &lock), pins)?,
        Kind::Poetry => {
            task.restore_logins(&root)?;
            poetry::install(task, &directory, &recipe.selection, &venv, pass.is_in_order)?;
            synced.clone_from(&lock);
        }
        Kind::Pylock => {
            let install = || {
                let mut install = uv(&["pip", "install", "--preview-features=pylock"])?;
                select(&mut install, &of_pylock(&lock, &recipe.selection));
                Ok::<_, EnvironmentError>(install)
            };
            enforcement::pylock(task, &file, install()?, &venv)?;
            task.run(install()?.args(["--exact", "--no-compile-bytecode", "--requirements"]).arg(&file))?;
        }
        _ => install_requirements(task, recipe, &uv, (&root, &venv), pins)?,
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
    resolution::record(task, recipe, &root, &python.version, &resolved, Vec::new())?;
    if recipe.kind == Kind::Requirements {
        offer_pylock(task, recipe, &uv, &root, &python.version, &packages)?;
    }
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
        if !pins.is_empty() {
            let mut metadata = script::metadata(&file)?;
            resolution::constrain(&mut metadata, pins);
            write(&file, script::with_only(&metadata))?;
        }
        lock_again.arg("--script").arg(&file);
        install.args(["--active", "--script"]).arg(&file);
    } else if recipe.lock.is_none() {
        lock_first(task, &root.join(&recipe.directory), uv)?;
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

/// Writes the lock file of a project that has none, with the user's versions and constraints.
fn lock_first(task: &BuildTask, directory: &Path, uv: Uv<'_>) -> Result<(), EnvironmentError> {
    let lock = directory.join("uv.lock");
    let preferred = preferences::read(task)?.python;
    // An earlier resolution has written one.
    if !lock.exists() && !preferred.is_empty() {
        preferences::seed_uv_lock(&lock, &preferred)?;
    }
    let Some(constraints) = task.settings.files.get("UV_CONSTRAINT") else { return Ok(()) };
    let file = directory.join("pyproject.toml");
    let original = text::table(&file)?;
    let mut constrained = original.clone();
    resolution::constrain(&mut constrained, lines(constraints));
    write(&file, constrained.to_string())?;
    task.run(uv(&["lock"])?.env_remove("VIRTUAL_ENV"))?;
    // The next resolution keeps these versions, and gives a lock file that fits the user's own project.
    write(&file, original.to_string())
}

fn pip(recipe: &Recipe, uv: Uv<'_>, command: &str) -> Result<Command, EnvironmentError> {
    let mut pip = uv(&["pip", command])?;
    // As with pip, the file's index wins over the user's.
    pip.args(recipe.index_url.iter().map(|url| format!("--default-index={url}")));
    Ok(pip)
}

/// Gives `uv pip` further constraints. `directory` is the one in which it runs.
fn constrain(
    task: &BuildTask,
    pip: &mut Command,
    directory: &Path,
    pins: &[String],
) -> Result<(), EnvironmentError> {
    // The flag replaces the variable.
    let own = task.settings.files.get("UV_CONSTRAINT").map_or("", String::as_str);
    // Uv splits the value of this flag at spaces, which an absolute path may have.
    write(&directory.join("grey-constraints.txt"), format!("{own}{}", pins.join("\n")))?;
    pip.arg("--constraints=grey-constraints.txt");
    Ok(())
}

/// Installs a requirements file, with the versions of an earlier build, or else with those of the user.
fn install_requirements(
    task: &BuildTask,
    recipe: &Recipe,
    uv: Uv<'_>,
    (root, prefix): (&Path, &Path),
    mut pins: Vec<String>,
) -> Result<(), EnvironmentError> {
    let directory = root.join(&recipe.directory);
    let file = root.join(&recipe.file);
    let compile = || {
        let mut compile = pip(recipe, uv, "compile")?;
        compile.arg(&file);
        Ok::<_, EnvironmentError>(compile)
    };
    if pins.is_empty() {
        pins = preferences::kept_by_uv(task, &preferences::read(task)?.python, compile()?)?;
    }
    let mut install = pip(recipe, uv, "install")?;
    install.args(["--exact", "--no-compile-bytecode", "--requirements"]).arg(&file);
    let mut resolve = compile()?;
    if !pins.is_empty() {
        constrain(task, &mut install, &directory, &pins)?;
        constrain(task, &mut resolve, &directory, &pins)?;
    }
    let files = requirements::of_recipe(recipe, &|path| text::read(&root.join(path)).ok());
    enforcement::requirements(task, (root, &files), (pip(recipe, uv, "install")?, resolve), prefix)?;
    task.run(&mut install)
}

/// Writes the installed packages of a requirements file as a standard lock file. A build does not depend on that.
fn offer_pylock(
    task: &BuildTask,
    recipe: &Recipe,
    uv: Uv<'_>,
    root: &Path,
    python: &str,
    packages: &[Package],
) -> Result<(), EnvironmentError> {
    const NAME: &str = "pylock.toml";
    let directory = root.join(&recipe.directory);
    let pins =
        Vec::from_iter(packages.iter().map(|package| format!("{}=={}", package.name, package.version)));
    let mut compile = pip(recipe, uv, "compile")?;
    compile.args(["--no-header", "--no-universal", "--output-file", NAME]).arg(root.join(&recipe.file));
    constrain(task, &mut compile, &directory, &pins)?;
    if !task.succeeds(&mut compile)? {
        return Ok(());
    }
    // The file has the wheels of this minor version, but uv allows all later ones, and no earlier patch.
    let minor = Vec::from_iter(python.split('.').take(2)).join(".");
    let content = text::read(&directory.join(NAME))?.replacen(
        &format!("requires-python = \">={python}\""),
        &format!("requires-python = \"=={minor}.*\""),
        1,
    );
    resolution::offer_lock(task, &outline::joined(&recipe.directory, NAME), content)
}

/// For a standard lock file, uv has no `--all-groups`, and `--group` replaces the default groups.
fn of_pylock(lock: &Table, selection: &Selection) -> Selection {
    let listed = |key: &str| text::strings(lock.get(key)).map(str::to_owned);
    let mut groups = selection.groups.clone();
    if groups.iter().any(|name| name == "*") {
        groups = listed("dependency-groups").collect();
    }
    if !groups.is_empty() {
        groups.extend(listed("default-groups"));
    }
    Selection { groups, ..selection.clone() }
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
