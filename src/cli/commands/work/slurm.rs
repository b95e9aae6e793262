//! `grey slurm`, and this binary under the names of Slurm's commands.

use std::path::PathBuf;

use grey_client::Reporter;
use grey_client::error::Error;

use crate::cli::output::Output;

pub const EXAMPLES: &str = "\
Examples:
  grey slurm install ~/.local/bin
  sbatch --wait --wrap 'echo hello'

The commands find their cluster as `grey` does: by GREY_ADDR, GREY_CONTEXT or the default context, or else the local one.";

/// Commands about Slurm.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum SlurmCommand {
    /// Create sbatch, squeue, sacct, scancel, sinfo, srun, salloc, scontrol and sacctmgr in a directory
    #[command(after_help = EXAMPLES)]
    Install {
        /// The directory, which should be on your PATH
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
}

#[cfg(not(unix))]
pub fn slurm(_: &SlurmCommand, _: &Output) -> Result<u8, Error> {
    Err(Error::usage("Slurm's commands need Linux or macOS"))
}

#[cfg(unix)]
pub fn slurm(SlurmCommand::Install { directory }: &SlurmCommand, output: &Output) -> Result<u8, Error> {
    let binary = std::env::current_exe().map_err(|error| Error::io("find", "this program", &error))?;
    let directory =
        std::path::absolute(directory).map_err(|error| Error::io("use", directory.display(), &error))?;
    grey_slurm::install(&binary, &directory).map_err(|error| Error::failed(error.to_string()))?;
    output.note(&format!("created {} in {}", grey_slurm::COMMANDS.join(", "), directory.display()));
    let search = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&search).find(|entry| entry.join("sbatch").exists()).as_ref() != Some(&directory)
    {
        output.note(&format!(
            "to use them: export PATH={}:$PATH",
            grey_io::shell::shell_word(&directory.to_string_lossy())
        ));
    }
    Ok(0)
}

/// Acts as a command of Slurm or as the runner of a job, if the command line says so. Returns the exit status.
#[cfg(unix)]
pub fn run_if_named(words: &[std::ffi::OsString]) -> Option<u8> {
    use super::inside::slurm_terminal::{SlurmTerminal, for_slurm};

    let (program, arguments) = words.split_first()?;
    let name = std::path::Path::new(program).file_name()?.to_str()?;
    match arguments {
        [first, rest @ ..] if first == grey_slurm::LIMITS_ARGUMENT => Some(grey_slurm::run_limited(rest)),
        _ if grey_slurm::COMMANDS.contains(&name) => {
            Some(grey_slurm::run(name, arguments, &|| cluster().map_err(for_slurm), &SlurmTerminal))
        }
        [first, plan] if first == grey_slurm::RUNNER_ARGUMENT => Some(grey_slurm::run_job(plan.to_str()?)),
        _ => None,
    }
}

#[cfg(unix)]
fn cluster() -> Result<grey_slurm::Cluster, Error> {
    use crate::cli::global::Global;
    use crate::cli::output::Format;

    let global =
        Global { data_dir: None, addr: None, context: None, output: Format::Table, json: false, quiet: true };
    grey_client::connection::tunnels::reconnect_with(grey_deploy::reconnect);
    let target = global.target()?;
    let output = Output::new(global.output, global.quiet);
    let runtime = grey_client::system::runtime()?;
    // A local cluster that a job starts would end with that job.
    let client = if grey_slurm::is_inside_job() {
        target.client(&output)
    } else {
        runtime.block_on(grey_client::connection::session::connect_for_slurm(&target, &output))?
    };
    Ok(grey_slurm::Cluster {
        runtime,
        client,
        tenant: target.tenant(),
        token: target.token().map(str::to_owned),
    })
}
