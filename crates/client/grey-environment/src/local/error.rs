//! The reasons why an installed environment cannot be sent.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    #[error(
        "the environment `local` has programs for {0}, and workers run Linux; use `--environment auto`, which builds \
         it on a worker from your lock file"
    )]
    Platform(&'static str),
    #[error(
        "no environment is active, and you own no `.venv` or `.pixi/envs/default` in {} or above it; activate one, \
         or create it with `uv sync` or `pixi install`",
        .0.display()
    )]
    NotFound(PathBuf),
    #[error(
        "{variable} is {}, which has neither `pyvenv.cfg` nor `conda-meta`; activate the environment again, or unset \
         the variable",
        path.display()
    )]
    NoEnvironment { variable: &'static str, path: PathBuf },
    #[error(
        "the virtual environment {} has no CPython for Linux, or its Python was removed; create it again on this \
         machine, or use `--environment auto`",
        .0.display()
    )]
    NoPython(PathBuf),
    #[error(
        "{} rebuilds its package on each import, with the tools of this machine; install that package without \
         `--editable`, or use `--environment auto`",
        .0.display()
    )]
    RebuildsOnImport(PathBuf),
    #[error("the activation scripts in {} failed: {reason}", directory.display())]
    Activation { directory: PathBuf, reason: String },
    #[error("the environment has more than {limit} {what} at {}; move data out of it", path.display())]
    TooLarge { path: PathBuf, limit: usize, what: &'static str },
    #[error("{} changed while it was packed; run the command again when the installation is complete", .0.display())]
    Changed(PathBuf),
    #[error("cannot pack {}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Project(#[from] grey_files::FilesError),
}

pub(super) fn failed(path: &Path) -> impl Fn(io::Error) -> LocalError {
    move |error| LocalError::Io { path: path.to_owned(), error }
}
