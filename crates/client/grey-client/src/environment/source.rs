//! Finds the source and the setup that the keys of a task ask for.

use std::path::PathBuf;

use grey_environment::{Choices, Search, Selection, Setup, Source};
use grey_files::Walk;
use grey_taskfile::{EnvironmentChoice, WantedEnvironment, WantedSetup};

use crate::error::Error;
use crate::harmless;

/// A mistake in the user's files or settings.
pub(super) fn wrong(error: impl std::fmt::Display) -> Error {
    Error::usage(Vec::from_iter(error.to_string().lines().map(harmless)).join("\n"))
}

/// The file of a task's environment; `None` if it needs none. A verdict must not look at the `shell` of its reader.
pub(super) fn find(
    wanted: &WantedEnvironment,
    command: &[String],
    shell: bool,
) -> Result<Option<Source>, Error> {
    let project = wanted.project.as_deref();
    let follows_shell = shell && wanted.is_command;
    let search = Search { follows_shell, ..Search::new(&wanted.directory, project, command) };
    match &wanted.choice {
        EnvironmentChoice::None | EnvironmentChoice::Local | EnvironmentChoice::InPlace(_) => Ok(None),
        EnvironmentChoice::IfLocked => {
            let found = Search { needs_lock: !wanted.is_command, ..search }.run();
            found.map_err(|error| wrong(error).hint("`environment = \"none\"` runs tasks without one"))
        }
        EnvironmentChoice::IfAtTop => {
            let top = project.unwrap_or(&wanted.directory);
            let found = Search { directory: top, root: Some(top), takes_script: false, ..search }.run();
            found.map_err(|error| wrong(error).hint("--environment none runs the task without one"))
        }
        EnvironmentChoice::Auto => search.run().map_err(wrong)?.map(Some).ok_or_else(|| {
            let directory = wanted.directory.canonicalize().unwrap_or_default();
            wrong(format!(
                "there is no uv.lock, pixi.lock or requirements.txt, nor another file of packages, for {}",
                directory.display()
            ))
            .hint("`uv lock` writes one; --environment also takes the path of a file, `local` or `none`")
        }),
        EnvironmentChoice::File(file) => {
            let real = file.canonicalize().map_err(|error| {
                wrong(format!("cannot read the environment {}: {error}", file.display())).hint(
                    "an environment is `auto`, `local`, `none` or the path of a file; --env sets a variable",
                )
            })?;
            let around = project
                .filter(|project| project.canonicalize().is_ok_and(|project| real.starts_with(project)));
            let source = Source::at(file, around).map_err(wrong)?;
            Ok(Some(if follows_shell { source.following_shell() } else { source }))
        }
    }
}

pub(super) fn selection(wanted: &WantedEnvironment) -> Selection {
    Selection {
        extras: wanted.extras.clone(),
        groups: wanted.groups.clone(),
        all_packages: wanted.all_packages,
    }
}

pub(super) fn choices(wanted: &WantedEnvironment) -> Choices {
    let WantedEnvironment { python, index_strategy, tools, .. } = wanted.clone();
    Choices { selection: selection(wanted), python, index_strategy, tools, ..Choices::default() }
}

pub(super) fn setup_of(wanted: &WantedSetup) -> Setup {
    Setup { command: wanted.command.clone(), files: wanted.files.clone() }
}

/// The real path of a task's project, or else of the directory of its document.
pub(super) fn root_of(wanted: &WantedEnvironment) -> PathBuf {
    let root = wanted.project.as_ref().unwrap_or(&wanted.directory);
    root.canonicalize().unwrap_or_else(|_| root.clone())
}

/// The walk that finds the files for the builds of a project.
pub(super) fn walk_of(walk: &Walk, is_sent: bool) -> Walk {
    Walk { is_confined: walk.is_confined || !is_sent, ..walk.clone() }
}

/// Whether tasks get the project of their environment's source.
pub(super) fn is_sent(source: &Source, wanted: &WantedEnvironment) -> bool {
    wanted.project.is_some() && root_of(wanted) == source.root
}
