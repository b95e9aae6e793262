//! Writes the packages that a build has resolved into the lock file of their tool.

use std::path::{Path, PathBuf};

use grey_api::{Client, calls};
use grey_environment::Lock;

use super::recipe::{Built, Locking, file_name};
use crate::error::Error;
use crate::files::atomic_file::write_whole;
use crate::harmless;

/// The files that a build may offer. Its output is no more trusted than the packages that it has run.
const LOCK_FILES: [&str; 4] = ["conda-lock.yml", "pixi.lock", "pylock.toml", "uv.lock"];

/// Returns the path of the file. One that exists stays, unless the user `replaces` it.
pub async fn write_lock(built: &Built, replaces: bool, client: &Client) -> Result<PathBuf, Error> {
    let source = file_name(&built.source);
    let (root, task, number) = match &built.locking {
        Locking::Offered { root, task, number } => (root, task, *number),
        Locking::Needless => {
            return Err(Error::usage(format!("the packages of {source} are locked already")).hint(
                "its own tool updates a lock file; for conda and pip, name the file that lists the packages",
            ));
        }
        Locking::Impossible => {
            return Err(Error::failed(format!("no lock file can have the packages of {source}"))
                .hint("it must be a requirements file, pyproject.toml, setup.py, pixi.toml or environment.yml; for a script, run `uv lock --script`"));
        }
    };
    let output = client.call(calls::get_task_output(task, number.into())).await?;
    let damaged = || Error::failed(format!("the lock file of {task} is damaged"));
    let Lock { path, content } = serde_json::from_slice(&output).map_err(|_| damaged())?;
    let file = root.join(&path);
    let is_known = LOCK_FILES.iter().any(|name| Path::new(&path).ends_with(name));
    // It lies beside its source, or above it in the project.
    let is_near = |directory: &Path| built.source.starts_with(directory) && directory.starts_with(root);
    if !is_known || !file.parent().is_some_and(is_near) {
        return Err(damaged());
    }
    if !replaces && file.symlink_metadata().is_ok() {
        return Err(Error::usage(format!("{} exists", harmless(&path))).hint("--force replaces it"));
    }
    write_whole(&file, content.as_bytes())?;
    Ok(file)
}
