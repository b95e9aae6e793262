//! Builds the first layer inside of a task: the packages and their Python, without the project's own code.

mod activation;
mod bytecode;
mod conda;
mod conda_lock;
mod enforcement;
mod files;
mod groups;
mod identities;
mod parallel;
mod parts;
mod pixi;
mod poetry;
mod preferences;
mod prefix;
mod python;
mod relock;
mod resolution;
mod skeletons;
mod stubs;
mod summary;
mod uv;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

pub(crate) use files::list;
pub(crate) use stubs::read_metadata;

use self::summary::{Pass, SKELETON_MARK, Summary};
use crate::error::EnvironmentError;
use crate::installed::Installed;
use crate::recipe::{Kind, RECIPE_FILE, Recipe};
use crate::step::{EARLIER_PARTS_FILE, REPORT_FILE, Report};
use crate::text;
use crate::tools::{BuildTask, read_json, write};

pub(crate) fn build(task: &BuildTask) -> Result<(), EnvironmentError> {
    let recipe: Recipe = read_json(&task.inputs.join(RECIPE_FILE))?;
    let file = task.inputs.join(EARLIER_PARTS_FILE);
    let earlier = if file.exists() { Some(read_json(&file)?) } else { None };
    let mut pass = Pass { earlier, is_in_order: matches!(recipe.kind, Kind::Conda | Kind::Pixi) };
    loop {
        match install(task, &recipe, &pass) {
            // The tool may have missed the files of a package that stays.
            Err(error) if skeletons::were_laid_out(task) => {
                eprintln!("{error}; installing all packages anew");
                pass.earlier = pass.earlier.map(Summary::without_skeletons);
            }
            // With all packages in its cache, the tool takes them in the same order each time.
            Err(error @ EnvironmentError::Overlap(_)) if !pass.is_in_order => {
                eprintln!("{error}; installing them one after another");
                pass.is_in_order = true;
            }
            done => return done,
        }
        let used =
            ["project", "poetry", bytecode::DIRECTORY, SKELETON_MARK].map(|name| task.scratch.join(name));
        for path in files::list(&task.out)?.into_iter().chain(used).filter(|path| path.exists()) {
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.map_err(EnvironmentError::io(&path))?;
        }
    }
}

fn install(task: &BuildTask, recipe: &Recipe, pass: &Pass) -> Result<(), EnvironmentError> {
    let (tool, (manifest, mut report)) = match recipe.kind {
        Kind::Pixi => ("pixi", pixi::install(task, recipe)?),
        Kind::Conda => ("conda", conda::install(task, recipe)?),
        Kind::Uv | Kind::Requirements | Kind::Script | Kind::Poetry | Kind::Pylock => {
            ("uv", uv::install(task, recipe, pass)?)
        }
    };
    if !report.resolved.is_empty()
        && let Some(lock) = &recipe.lock
    {
        report.warnings.push(format!(
            "{lock} is out of date, so the build chose versions as `{tool} run` does; run `{tool} lock` to record them"
        ));
    }
    report.enforces_hashes = true;
    report.tool_warnings = task.warnings();
    report.installed =
        Installed::at(Path::new(&manifest.prefix)).map(|built| built.packages()).unwrap_or_default();
    report.built = Some(built(task, &report)?);
    eprintln!("Compiling and packing the environment");
    match &pass.earlier {
        Some(earlier) => parts::pack(task, recipe, manifest, (earlier, pass.is_in_order), &mut report)?,
        None => prefix::pack(task, manifest)?,
    }
    write(&task.out.join(REPORT_FILE), text::json(&report)?)
}

/// The installed packages for which uv or pip has run a build backend. Their caches have the wheels.
fn built(task: &BuildTask, report: &Report) -> Result<Vec<String>, EnvironmentError> {
    let mut open = files::list(&task.scratch.join("cache"))?;
    open.extend(files::list(&task.scratch.join("pixi-cache/uv-cache"))?);
    open.retain(|path| files::name(path).starts_with("sdists"));
    open.push(task.scratch.join("home/.cache/pip/wheels"));
    let mut names = BTreeSet::new();
    while let Some(path) = open.pop() {
        match files::name(&path).strip_suffix(".whl").and_then(|stem| stem.split('-').next()) {
            Some(name) => drop(names.insert(text::package_name(name))),
            None if path.is_symlink() => {}
            None => open.extend(files::list(&path)?),
        }
    }
    Ok(names.into_iter().filter(|name| report.installed.contains_key(name)).collect())
}
