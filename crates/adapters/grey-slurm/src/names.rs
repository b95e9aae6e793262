//! The names under which the binary acts as Slurm's commands.

use std::path::Path;

use crate::error::{Result, SlurmError, io};

/// The commands. Snakemake needs `sacctmgr` to check an account.
pub const COMMANDS: [&str; 9] =
    ["sbatch", "squeue", "sacct", "scancel", "sinfo", "srun", "salloc", "scontrol", "sacctmgr"];

/// The first argument that turns the binary into the runner of a job.
pub const RUNNER_ARGUMENT: &str = "__slurm-job";

/// Creates the commands in a directory, as links to `binary`.
///
/// # Errors
/// When the directory has other programs of these names, or cannot be written.
pub fn install(binary: &Path, directory: &Path) -> Result<()> {
    let links = COMMANDS.map(|name| directory.join(name));
    let present: Vec<_> = links.iter().filter(|link| link.symlink_metadata().is_ok()).collect();
    let is_own = |link: &Path| link.read_link().is_ok_and(|target| target.file_name() == binary.file_name());
    if let Some(other) = present.iter().find(|link| !is_own(link)) {
        return Err(SlurmError::Refused(format!(
            "{} is another program; remove it, or choose another directory",
            other.display()
        )));
    }
    std::fs::create_dir_all(directory).map_err(io("create", directory.display()))?;
    present.iter().try_for_each(|link| std::fs::remove_file(link).map_err(io("replace", link.display())))?;
    let [first, ..] = &links;
    links.iter().try_for_each(|link| {
        // Each job installs them, and a further name of a symlink costs far less than a new one.
        let named = (cfg!(target_os = "linux") && link != first).then(|| std::fs::hard_link(first, link));
        match named {
            Some(Ok(())) => Ok(()),
            _ => std::os::unix::fs::symlink(binary, link).map_err(io("create", link.display())),
        }
    })
}
