//! The stubs that stand for the project's own packages while their dependencies are installed.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use toml::Value;

use super::{files, python};
use crate::error::EnvironmentError;
use crate::recipe::{FILES_DIRECTORY, METADATA_FILE, RECIPE_FILE, Recipe, UNKNOWN_VERSION};
use crate::text;
use crate::tools::{BuildTask, read_json, write};

/// The file in a `.dist-info` directory by which `grey_stub.py` marks its wheels.
pub(super) const STUB_MARK: &str = grey_variables::STUB;

/// Copies the inputs to `root`, and completes the stubs there.
pub(super) fn lay_out(task: &BuildTask, recipe: &Recipe, root: &Path) -> Result<(), EnvironmentError> {
    files::copy(&task.inputs.join(FILES_DIRECTORY), root, &|_| true)?;
    let file = task.inputs.join(METADATA_FILE);
    let dynamic: BTreeMap<String, String> = if file.exists() { read_json(&file)? } else { BTreeMap::new() };
    for (path, known) in &recipe.stubs {
        let Some(metadata) = known.as_ref().or(dynamic.get(path)) else {
            return Err(EnvironmentError::invalid(&file, format!("the package in ./{path} is missing")));
        };
        write(&root.join(path).join("grey_stub.txt"), metadata)?;
        write(&root.join(path).join("grey_stub.py"), include_str!("grey_stub.py"))?;
    }
    Ok(())
}

/// The step `metadata`: asks the build backends of packages for their dependencies (PEP 517).
pub(crate) fn read_metadata(task: &BuildTask, root: &Path) -> Result<(), EnvironmentError> {
    let recipe: Recipe = read_json(&task.inputs.join(RECIPE_FILE))?;
    let base = python::find(task, &recipe.pythons, root)?;
    let mut all = BTreeMap::new();
    for (number, path) in recipe.stubs.keys().enumerate() {
        let (directory, venv) = (root.join(path), task.scratch.join(format!("backend-{number}")));
        python::create_venv(task, &base, &venv)?;
        let (python, answer) = (venv.join("bin/python"), venv.join("answer"));
        let table = text::optional_table(&directory.join("pyproject.toml"))?;
        let backend = text::get(&table, "build-system.build-backend").and_then(Value::as_str);
        let install = |requirements: Vec<&str>| {
            if requirements.is_empty() {
                return Ok(());
            }
            let mut uv = task.uv()?;
            uv.current_dir(&directory).args(["pip", "install", "--python"]).arg(&python);
            task.run(uv.arg("--").args(requirements))
        };
        let ask = |question: &str| {
            let mut command = Command::new(&python);
            command
                .current_dir(&directory)
                .env("SETUPTOOLS_SCM_PRETEND_VERSION", UNKNOWN_VERSION)
                .args(["-I", "-c", include_str!("ask_backend.py"), question])
                .arg(&answer)
                .arg(backend.unwrap_or("setuptools.build_meta:__legacy__"))
                .args(text::strings(text::get(&table, "build-system.backend-path")));
            task.run(&mut command).and_then(|()| text::read(&answer))
        };
        let required = text::strings(text::get(&table, "build-system.requires"));
        install(required.chain(backend.is_none().then_some("setuptools>=40.8")).collect())?;
        install(ask("requirements")?.lines().collect())?;
        all.insert(path, ask("metadata")?);
    }
    write(&task.out.join(METADATA_FILE), text::json(&all)?)
}
