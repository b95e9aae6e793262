//! The options of a step that say how its tasks run and end.

use grey_sbatch::JobOptions;

use crate::error::{Result, refuse};
use crate::text::variable;

/// The values of `--mpi`.
pub(crate) const MPI_TYPES: [&str; 2] = ["none", "pmi2"];

/// The value of an option, or else that of its variable, which begins with `SLURM_`.
pub(super) fn setting(options: &JobOptions, option: &str, name: &str) -> Option<String> {
    options.text(option).map(str::to_owned).or_else(|| variable(&format!("SLURM_{name}")))
}

pub(super) fn number(option: &str, text: &str) -> Result<u32> {
    text.parse().or_else(|_| refuse(format!("`--{option}={text}` is invalid: write a whole number")))
}

/// The time for which `--immediate` lets a job or a step wait.
pub(crate) fn patience_seconds(options: &JobOptions) -> Result<Option<u32>> {
    options
        .text("immediate")
        .map(|text| if text.is_empty() { Ok(1) } else { number("immediate", text) })
        .transpose()
}

pub(crate) struct Settings {
    /// `None` leaves it to `srun`.
    pub(super) wants_pmi: Option<bool>,
    pub(super) kills_on_failure: bool,
    /// The time that the other tasks have after the first one has exited.
    pub(super) wait_seconds: Option<u32>,
    /// The name of the distribution, and the ranks that each node gets in turn. `None` for blocks.
    pub(super) turns: Option<(&'static str, usize)>,
}

fn turns(distribution: &str) -> Result<Option<(&'static str, usize)>> {
    // The parts behind a colon only concern sockets and cores.
    let of_nodes = distribution.split([':', ',']).next().unwrap_or_default();
    let size = of_nodes.strip_prefix("plane=").map(str::to_owned).or(variable("SLURM_DIST_PLANESIZE"));
    match (of_nodes, size.and_then(|size| size.parse().ok())) {
        _ if distribution.ends_with(",pack") => {}
        ("" | "*" | "block" | "nopack", _) => return Ok(None),
        ("cyclic", _) => return Ok(Some(("cyclic", 1))),
        (_, Some(size @ 1..)) if of_nodes.starts_with("plane") => return Ok(Some(("plane", size))),
        _ => {}
    }
    refuse(format!("`--distribution={distribution}` is not supported: write block, cyclic or plane=SIZE"))
}

impl Settings {
    pub(crate) fn of(options: &JobOptions) -> Result<Settings> {
        if options.named.is_empty() && variable("SLURM_HOSTFILE").is_some() {
            return refuse(
                "SLURM_HOSTFILE is not supported: unset it, and use --nodelist and --distribution",
            );
        }
        let mpi = setting(options, "mpi", "MPI_TYPE");
        if let Some(other) = mpi.as_deref().filter(|name| !MPI_TYPES.contains(name)) {
            return refuse(format!(
                "`--mpi={other}` is not supported: srun has none and pmi2; use pmi2 for MPICH, and start Open MPI programs with mpirun"
            ));
        }
        let wait_seconds = setting(options, "wait", "WAIT").map(|text| number("wait", &text)).transpose()?;
        Ok(Settings {
            wants_pmi: mpi.map(|name| name != "none"),
            kills_on_failure: setting(options, "kill-on-bad-exit", "KILL_BAD_EXIT")
                .is_some_and(|value| value != "0"),
            wait_seconds: wait_seconds.filter(|seconds| *seconds > 0),
            turns: turns(
                &setting(options, "distribution", "DISTRIBUTION").unwrap_or_default().to_ascii_lowercase(),
            )?,
        })
    }
}
