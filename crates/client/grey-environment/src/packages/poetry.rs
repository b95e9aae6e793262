//! Lets Poetry install its lock file.

use std::path::Path;

use super::{python, skeletons};
use crate::error::EnvironmentError;
use crate::recipe::Selection;
use crate::text;
use crate::tools::BuildTask;

const POETRY: &str = "2.5.4";
/// Poetry 2 refuses some settings of the projects that Poetry 1 has locked.
const POETRY_1: &str = "1.8.5";

/// Installs the packages of the project in `directory` into a virtual environment. Local directories belong to the
/// project's layer.
pub(super) fn install(
    task: &BuildTask,
    directory: &Path,
    selection: &Selection,
    environment: &Path,
    is_in_order: bool,
) -> Result<(), EnvironmentError> {
    let lock = text::table(&directory.join("poetry.lock"))?;
    let format = text::strings(text::get(&lock, "metadata.lock-version")).next().unwrap_or_default();
    let usual = if format.starts_with("1.") || format == "2.0" { POETRY_1 } else { POETRY };
    let version = task.settings.versions.get("poetry").map_or(usual, String::as_str);

    let own = task.scratch.join("poetry");
    // The project's own Python may be too old for Poetry.
    let python = python::search(task, &[">=3.10"], &task.scratch)?;
    python::create_venv(task, &python, &own)?;
    eprintln!("Installing poetry.lock with Poetry {version}");
    let mut uv = task.uv()?;
    uv.args(["pip", "install", "--quiet", &format!("poetry=={version}"), "--python"])
        .arg(own.join("bin/python"));
    for variable in task.settings.files.keys().map(String::as_str).chain(["UV_REQUIRE_HASHES"]) {
        uv.env_remove(variable);
    }
    task.run(python::without_preference(&mut uv).current_dir(&task.scratch))?;

    let mut poetry = task.program(&own.join("bin/poetry"));
    poetry.args(["install", "--no-interaction", "--no-root", "--no-directory"]);
    poetry.args(skeletons::were_laid_out(task).then_some("--sync"));
    poetry.args(selection.groups.iter().map(|name| format!("--with={name}")));
    if selection.extras.iter().any(|name| name == "*") {
        poetry.arg("--all-extras");
    } else {
        poetry.args(selection.extras.iter().map(|name| format!("--extras={name}")));
    }
    poetry.current_dir(directory).env("VIRTUAL_ENV", environment).env("POETRY_KEYRING_ENABLED", "false");
    poetry.envs(is_in_order.then_some(("POETRY_INSTALLER_PARALLEL", "false")));
    // Otherwise it would make an environment of its own if the project does not allow this Python.
    poetry.env("POETRY_VIRTUALENVS_CREATE", "false");
    task.run(&mut poetry).map_err(|error| match error {
        EnvironmentError::Tool { command, status } => {
            EnvironmentError::Tool { command, status: format!("{status}, version {version}") }
        }
        other => other,
    })
}
