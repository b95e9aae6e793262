//! Lets Poetry export its lock file as a requirements file.

use std::path::Path;

use crate::error::EnvironmentError;
use crate::recipe::Selection;
use crate::text;
use crate::tools::{BuildTask, write};

const POETRY: &str = "poetry==2.5.4";
const PLUGIN: &str = "poetry-plugin-export==1.10.1";
/// The name of the export in the project's directory.
pub(super) const EXPORT_FILE: &str = "grey-poetry-export.txt";

pub(super) fn export(
    task: &BuildTask,
    directory: &Path,
    selection: &Selection,
) -> Result<(), EnvironmentError> {
    let venv = task.scratch.join("poetry");
    // The project's own Python may be too old for Poetry.
    let python = super::python::search(task, &[">=3.10"], &task.scratch)?;
    super::python::create_venv(task, &python, &venv)?;
    eprintln!("Exporting poetry.lock with {POETRY}");
    let mut uv = task.uv()?;
    uv.args(["pip", "install", "--quiet", POETRY, PLUGIN, "--python"]).arg(venv.join("bin/python"));
    task.run(
        super::python::without_preference(&mut uv).current_dir(&task.scratch).env_remove("UV_REQUIRE_HASHES"),
    )?;

    let mut poetry = std::process::Command::new(venv.join("bin/python"));
    poetry.args(["-Im", "poetry", "export", "--no-interaction", "--output", EXPORT_FILE]);
    poetry.args(selection.groups.iter().map(|name| format!("--with={name}")));
    if selection.extras.iter().any(|name| name == "*") {
        poetry.arg("--all-extras");
    } else {
        poetry.args(selection.extras.iter().map(|name| format!("--extras={name}")));
    }
    let ran = task.run(poetry.current_dir(directory).env("HOME", task.scratch.join("home")));
    ran.map_err(|error| match error {
        EnvironmentError::Tool { status, .. } => {
            EnvironmentError::Tool { command: format!("{POETRY} export"), status }
        }
        other => other,
    })?;
    // Local directories belong to the project's layer.
    let is_directory = |line: &str| {
        let location = line.split_whitespace().find(|word| word.starts_with("file://"));
        location.is_some_and(|location| !crate::source::is_archive(location))
    };
    let file = directory.join(EXPORT_FILE);
    let exported = text::read(&file)?;
    write(
        &file,
        Vec::from_iter(
            exported.lines().filter(|line| !is_directory(line) && !line.starts_with("--trusted-host")),
        )
        .join("\n"),
    )
}
