//! Hints for a task that lacks a package, a program or a network.

use std::path::Path;

use grey_api::{Client, StreamName, TaskRequest, TaskResult, calls};
use grey_environment::{Kind, Source};

use super::defaults::find_defaults;
use super::progress::end_of;
use super::recipe::file_name;
use crate::Reporter;

/// A shell's exit status for a missing program.
const NOT_FOUND: u8 = 127;
/// Python prints this for a failed `import`, and for `python -m`.
const NO_MODULE: &str = "No module named";

/// Says how a failed task gets the packages of the project in the current directory.
pub async fn advise(client: &Client, asked: &TaskRequest, result: &TaskResult, reporter: &dyn Reporter) {
    advise_in(Path::new("."), client, asked, result, reporter).await;
}

/// Like [`advise`], for the first failed task of a job that was submitted from `directory`.
pub async fn advise_job(
    client: &Client,
    job: &str,
    asked: &[TaskRequest],
    directory: &Path,
    reporter: &dyn Reporter,
) {
    let Ok(failed) = client.call(calls::list_job_tasks(job).limit(1_u64).state("failed")).await else {
        return;
    };
    if let Some(task) = failed.tasks.first()
        && let Some(result) = &task.result
        && let Some(asked) = asked.iter().find(|asked| asked.name.as_deref().unwrap_or_default() == task.name)
    {
        advise_in(directory, client, asked, result, reporter).await;
    }
}

async fn advise_in(
    directory: &Path,
    client: &Client,
    asked: &TaskRequest,
    result: &TaskResult,
    reporter: &dyn Reporter,
) {
    if result.exit_code == 0 {
        return;
    }
    if result.sandbox == "full" && result.outcome == "exited" && asked.network.is_none() {
        reporter.note(
            "the task had no network; --network internet gives it one, and --network none hides this hint",
        );
    }
    let defaults = find_defaults(directory, asked.environment_layers.is_empty(), reporter).ok().flatten();
    let chosen =
        defaults.and_then(|defaults| Source::at(&directory.join(defaults.environment()?), None).ok());
    let Some(source) = chosen.or_else(|| Source::find(directory, None, &asked.command).ok()?) else { return };
    // Pytest reports on its standard output.
    let says_so = async |stream| end_of(client, result, stream).await.contains(NO_MODULE);
    if result.exit_code != NOT_FOUND
        && !says_so(StreamName::Stderr).await
        && !says_so(StreamName::Stdout).await
    {
        return;
    }
    let program = asked.command.first().map_or("", String::as_str);
    let is_launcher = ["uv", "pixi", "poetry", "conda"].contains(&program) || program.contains("venv/bin/");
    // A shell's line in one word has another cause, and other advice.
    if program.contains(' ') {
        return;
    }
    reporter.note(&if asked.environment_layers.is_empty() {
        format!(
            "the task ran without the packages of {}; --project . --environment auto brings them and your files, and \
             `grey init` makes that the default",
            file_name(&source.file)
        )
    } else if is_launcher {
        "the environment is already active in the task, so name the program alone, as in `python train.py`".to_owned()
    } else if program.ends_with(".py") && result.exit_code == NOT_FOUND {
        "start a script with Python, as in `python train.py`".to_owned()
    } else if asked.directories.is_empty() {
        "the project's own packages need --project, and optional ones --extra NAME or --group NAME".to_owned()
    } else if matches!(source.kind, Kind::Requirements | Kind::Conda) {
        format!("add the missing package to {}; `-e .` for pip installs the project itself", file_name(&source.file))
    } else {
        "if the missing package is optional in this project, --extra NAME or --group NAME installs it".to_owned()
    });
}
