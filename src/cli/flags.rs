//! The flags for local files, defaults and environments that are no keys of a task. Several commands share them.

use std::path::{Path, PathBuf};

use grey_client::connection::session::Target;
use grey_client::environment::{BuildSettings, find_defaults};
use grey_client::error::Error;
use grey_client::files::local_inputs::Reading;
use grey_client::files::local_inputs::is_set;
use grey_client::submission::env_file::EnvFile;
use grey_client::submission::prepare::{Mode, Preparation, answer_to_all};
use grey_request::StageRange;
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
    #[command(flatten)]
    ignored: IgnoredArgument,
}

#[derive(clap::Args)]
pub struct IgnoredArgument {
    /// Decide about all that Grey would ask about, such as ignored files, for this command alone [env: GREY_IGNORED]
    #[arg(long, value_name = "ANSWER", value_parser = ["send", "leave"], help_heading = ENVIRONMENT_SUBJECT)]
    ignored: Option<String>,
}

impl IgnoredArgument {
    /// The preparation of a job by a command that has no other flags about it.
    pub fn preparation<'a>(&self, target: &'a Target) -> Result<Preparation<'a>, Error> {
        let answer = answer_to_all(self.ignored.as_deref())?;
        Ok(Preparation {
            reading: Reading::default(),
            results: None,
            env_file: None,
            answer,
            mode: Mode::Submit,
            target,
        })
    }
}

impl ReadingArguments {
    pub fn settings(&self) -> Reading {
        Reading { rehash: self.rehash, keep_links: self.keep_links }
    }

    pub fn env_file(&self) -> Option<EnvFile> {
        EnvFile::of(self.env_file.as_deref())
    }

    /// The preparation of a job whose results go to this directory.
    pub fn preparation<'a>(
        &self,
        results: Option<&'a Path>,
        mode: Mode,
        target: &'a Target,
    ) -> Result<Preparation<'a>, Error> {
        let plain = self.ignored.preparation(target)?;
        Ok(Preparation { reading: self.settings(), results, env_file: self.env_file(), mode, ..plain })
    }
}

/// The stages of a pipeline that run.
#[derive(clap::Args)]
pub struct StageArguments {
    /// Run only this stage and those that depend on it; may be repeated. Earlier stages give the files of their last run
    #[arg(long, value_name = "STAGE", help_heading = grey_taskfile::JOB_SUBJECT)]
    from: Vec<String>,
    /// Run only this stage and those on which it depends; may be repeated
    #[arg(long, value_name = "STAGE", help_heading = grey_taskfile::JOB_SUBJECT)]
    until: Vec<String>,
}

impl StageArguments {
    pub fn range(&self) -> StageRange {
        StageRange { from: self.from.clone(), until: self.until.clone() }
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
    /// Ignore the project: its grey-project.toml, your own defaults, and the Git work tree [env: GREY_NO_DEFAULTS=1]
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
        let shared = find_defaults(start, self.no_defaults, output)?;
        Ok(shared.map(ProjectDefaults::with_personal).transpose()?)
    }

    /// Whether a command may act on files that no option names.
    pub fn has_defaults(&self) -> bool {
        !self.no_defaults && !is_set(grey_variables::NO_DEFAULTS)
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
