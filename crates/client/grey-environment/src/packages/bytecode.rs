//! Compiles the modules of an environment, because tasks cannot store bytecode in it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::files::{self, Entry, EntryKind};
use super::parallel::in_parallel;
use crate::error::EnvironmentError;
use crate::tools::{BuildTask, numbers, write};

/// The directory of the build's scratch in which this module works.
pub(super) const DIRECTORY: &str = "bytecode";
/// The bytecode of a module depends on what its process has compiled before. So each batch has a process, and the batches
/// depend neither on the machine nor on other packages.
const BATCH_MODULES: usize = 64;
const MAX_PROCESSES: usize = 8;
/// Tests are more than half of the code of pandas and SciPy. Python compiles these when something imports them.
const SKIPPED: [&str; 5] = ["tests", "idlelib", "lib2to3", "turtledemo", "pydoc_data"];

fn is_compiled(entry: &Entry) -> bool {
    let is_module = entry.path.ends_with(".py") && matches!(entry.kind, EntryKind::File | EntryKind::Symlink);
    is_module && !entry.path.split('/').any(|name| SKIPPED.contains(&name))
}

/// Returns a directory for each group of the prefix's entries. It has their bytecode, under the same relative paths.
pub(super) fn compile(
    task: &BuildTask,
    prefix: &Path,
    groups: &[&[Entry]],
) -> Result<Vec<PathBuf>, EnvironmentError> {
    let directory = task.scratch.join(DIRECTORY);
    let batches = directory.join("batches");
    let mut targets = Vec::new();
    let mut count = 0;
    for (number, entries) in groups.iter().enumerate() {
        let target = directory.join(number.to_string());
        fs::create_dir_all(&target).map_err(EnvironmentError::io(&target))?;
        let modules = entries.iter().filter(|entry| is_compiled(entry)).map(|entry| entry.path.as_str());
        for batch in Vec::from_iter(modules).chunks(BATCH_MODULES) {
            write(&batches.join(count.to_string()), format!("{}\0{}", target.display(), batch.join("\0")))?;
            count += 1;
        }
        targets.push(target);
    }
    // Older versions cannot validate bytecode by anything but times.
    let version = files::site_packages(prefix)?.and_then(|site| Some(numbers(files::name(site.parent()?))));
    if version < Some(vec![3, 7]) || !prefix.join("bin/python").exists() {
        return Ok(targets);
    }
    let processes = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_PROCESSES).min(count);
    let run = |first: usize| {
        let mut python = Command::new(prefix.join("bin/python"));
        // The order of a set of constants follows the seed, which `-I` would ignore.
        python
            .env_remove("PYTHONHOME")
            .env_remove("PYTHONPATH")
            .env_remove("PYTHONOPTIMIZE")
            .env("PYTHONHASHSEED", "0");
        // Without `-S`, the `.pth` files of other packages would run first.
        python.args(["-sSB", "-Wignore", "-c", include_str!("bytecode.py")]).args([prefix, &batches]);
        task.run(python.args([first, count, processes].map(|number| number.to_string())))
    };
    in_parallel(&Vec::from_iter(0..processes), |first| run(*first))?;
    Ok(targets)
}
