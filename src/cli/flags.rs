//! The flags for local files, defaults and environments that are no keys of a task. Several commands share them.

use std::path::{Path, PathBuf};

use grey_client::environment::{BuildSettings, find_defaults};
use grey_client::error::Error;
use grey_client::files::local_inputs::Reading;
use grey_client::submission::env_file::EnvFile;
use grey_taskfile::{ENVIRONMENT_SUBJECT, FlaggedTask, ProjectDefaults};

use super::output::Output;

#[derive(clap::Args)]
pub struct ReadingArguments {
    /// Read every file, even if Grey remembers its digest [env: GREY_REHASH=1]
    #[arg(long, help_heading = grey_taskfile::FILES_SUBJECT)]
    rehash: bool,
    /// Send a symlink to an outside directory as a symlink, instead of copying the directory. The task then reads and
    /// changes whatever the worker has at that path [env: GREY_KEEP_LINKS=1]
    #[arg(long, help_heading = grey_taskfile::FILES_SUBJECT)]
    keep_links: bool,
    /// Pass the variables of a file such as .env as secrets [env: GREY_ENV_FILE, from the top of the project]
    #[arg(long, value_name = "FILE", help_heading = ENVIRONMENT_SUBJECT)]
    env_file: Option<PathBuf>,
}

impl ReadingArguments {
    pub fn settings(&self) -> Reading {
        Reading { rehash: self.rehash, keep_links: self.keep_links }
    }

    pub fn env_file(&self) -> Option<EnvFile> {
        EnvFile::of(self.env_file.as_deref())
    }
}

#[derive(clap::Args)]
pub struct ProjectArguments {
    /// Rebuild the environment, and resolve unpinned requirements again
    #[arg(long, help_heading = ENVIRONMENT_SUBJECT)]
    refresh_environment: bool,
    /// Network for building the environment [default: `internet` at the isolation level `full`, else the worker's]
    #[arg(long, value_name = "NETWORK", value_parser = ["none", "internet", "host"], help_heading = ENVIRONMENT_SUBJECT)]
    environment_network: Option<String>,
    /// Variable for building the environment, such as CFLAGS=-O3; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable, help_heading = ENVIRONMENT_SUBJECT)]
    build_env: Vec<(String, String)>,
    /// Ignore the project's grey-project.toml [env: GREY_NO_DEFAULTS=1]
    #[arg(long, help_heading = ENVIRONMENT_SUBJECT)]
    no_defaults: bool,
}

fn variable(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, as in CFLAGS=-O3")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl ProjectArguments {
    /// The defaults for a directory.
    pub fn defaults(&self, start: &Path, output: &Output) -> Result<Option<ProjectDefaults>, Error> {
        find_defaults(start, self.no_defaults, output)
    }

    /// The flags of a task on top of the defaults for the current directory.
    pub fn flags(&self, own: &FlaggedTask, output: &Output) -> Result<FlaggedTask, Error> {
        Ok(own.clone().with_defaults(self.defaults(Path::new("."), output)?))
    }

    pub fn build(&self) -> BuildSettings {
        BuildSettings {
            refresh: self.refresh_environment,
            network: self.environment_network.clone(),
            variables: self.build_env.iter().cloned().collect(),
        }
    }
}
