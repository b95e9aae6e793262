//! The search for the defaults of a project.

use std::fs::Metadata;
use std::path::Path;

use grey_files::is_work_tree;
use grey_taskfile::{DEFAULTS_FILE, ProjectDefaults};

use crate::error::Error;
use crate::files::local_inputs::is_set;
use crate::system::home;
use crate::{NoticeKind, Reporter, harmless};

/// The directory of a task file. For `-`, it is the current one.
pub fn directory_of(task_file: &Path) -> &Path {
    task_file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Whether a directory has the files of many projects, so that no task should get all of them.
pub fn is_shared(real: &Path) -> bool {
    let mut shared =
        [home(), Some(std::env::temp_dir())].into_iter().flatten().flat_map(|path| path.canonicalize());
    real.parent().is_none() || shared.any(|path| path == real)
}

/// The defaults of the nearest Git work tree, unless that is the user's home or somebody else's.
fn of_work_tree(start: &Path, real: &Path) -> Result<Option<ProjectDefaults>, Error> {
    let Some(root) = real.ancestors().find(|root| is_work_tree(root)) else { return Ok(None) };
    let is_own = root.join(".git").symlink_metadata().is_ok_and(|facts| is_trusted(&facts, [root, real]));
    if is_shared(root) || !is_own {
        return Ok(None);
    }
    let defaults = ProjectDefaults::of_work_tree(root, start).map_err(Error::from);
    defaults.map(Some).map_err(|error| error.hint("--no-defaults runs the task without the project"))
}

/// The defaults in a directory or in the nearest one above it, and else those of its Git work tree. They lack the user's own.
pub fn find_defaults(
    start: &Path,
    is_disabled: bool,
    reporter: &dyn Reporter,
) -> Result<Option<ProjectDefaults>, Error> {
    if is_disabled || is_set(grey_variables::NO_DEFAULTS) {
        return Ok(None);
    }
    // A command without files also works in a directory that was removed.
    let Ok(real) = start.canonicalize() else { return Ok(None) };
    let found =
        real.ancestors().find_map(|root| Some((root, root.join(DEFAULTS_FILE).symlink_metadata().ok()?)));
    let Some((root, facts)) = found else { return of_work_tree(start, &real) };
    let file = harmless(&root.join(DEFAULTS_FILE).display().to_string());
    if !is_trusted(&facts, [root, &real]) {
        reporter.notify(
            NoticeKind::SettingIgnored,
            &format!("{file} is ignored, because it belongs to another user"),
        );
        return Ok(None);
    }
    let read = match facts.is_file() {
        true => ProjectDefaults::read(root, start).map_err(Error::from),
        false => Err(Error::usage(format!("{file} must be a regular file, and no symlink"))),
    };
    read.map(Some).map_err(|error| error.hint("--no-defaults ignores this file"))
}

/// Anybody can put a file into `/tmp`, which would send all that lies there. So another user's file counts only within
/// that user's own directories, as in a checkout that a container has mounted.
#[cfg(unix)]
fn is_trusted(file: &Metadata, directories: [&Path; 2]) -> bool {
    use std::os::unix::fs::MetadataExt;
    file.uid() == rustix::process::geteuid().as_raw()
        || directories
            .iter()
            .all(|directory| directory.metadata().is_ok_and(|facts| facts.uid() == file.uid()))
}

/// The standard library tells no owners here, so only the top of a drive, which all users share, is refused.
#[cfg(not(unix))]
fn is_trusted(_file: &Metadata, [root, _]: [&Path; 2]) -> bool {
    root.parent().is_some()
}
