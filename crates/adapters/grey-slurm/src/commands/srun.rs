//! `srun`: a step inside of a job, and otherwise a job with 1 step whose output comes here.

use std::io::IsTerminal;
use std::os::unix::net::UnixStream;

use grey_sbatch::{Given, JobOptions, Parsed, SRUN_OPTIONS};

use super::attended::{Attended, Terminal};
use crate::cluster::Connect;
use crate::error::{Result, refuse, without};
use crate::inside::Roster;
use crate::inside::step::{MPI_TYPES, Settings, Step};
use crate::plan::Program;
use crate::submit::exported;
use crate::text::{note, print, variable};

/// The options that the step of a new job gets. The others describe the job.
const OF_STEP: [&str; 11] = [
    "input",
    "output",
    "error",
    "label",
    "unbuffered",
    "kill-on-bad-exit",
    "wait",
    "mpi",
    "cpus-per-task",
    "distribution",
    "quiet",
];

/// The options of `srun` or `salloc`, whose tables these are.
pub(super) fn options(
    of_variables: &[Given],
    given: &Parsed,
    tables: &'static [&'static str],
) -> Result<JobOptions> {
    let mut options = JobOptions::of(tables);
    let problems: Vec<_> =
        of_variables.iter().chain(&given.options).filter_map(|option| options.apply(option).err()).collect();
    without(&problems).map(|()| options)
}

/// Whether a task has a variable whatever `--export` says.
fn stays(name: &str) -> bool {
    ["SLURM", "GREY_", "CUDA_DEVICE_ORDER", "TMPDIR"].iter().any(|start| name.starts_with(start))
        || ["_VISIBLE_DEVICES", "_SOCKET_IFNAME"].iter().any(|end| name.ends_with(end))
}

pub(super) fn run(given: &Parsed, connect: Connect, terminal: &dyn Terminal) -> Result<u8> {
    if given.value("mpi") == Some("list") {
        return print(format!("MPI plugin types are...\n\t{}\n", MPI_TYPES.join("\n\t"))).map(|()| 0);
    }
    let Some(program) = given.operands.first() else { return refuse("No command given to execute") };
    if given.operands.iter().any(|word| word == ":") {
        return refuse(
            "`:` is not supported: Grey has no heterogeneous steps; use several srun or one mpirun, or `sh -c` if `:` is an argument",
        );
    }
    let roster = Roster::of_this_job()?;
    if let Some(other) =
        given.get("jobid").filter(|id| roster.as_ref().is_none_or(|job| !job.has_id(&id.value)))
    {
        return Err(other.unsupported("run a program in another job with `grey task exec`").into());
    }
    let options = options(&super::input_variables::of_srun(roster.is_some()), given, SRUN_OPTIONS)?;
    let settings = Settings::of(&options)?;
    let has_terminal = given.has("pty") && std::io::stdin().is_terminal();
    if given.has("pty") && !has_terminal {
        note("srun: error: Not using a pseudo-terminal, disregarding --pty option");
    }
    if let Some(file) =
        ["input", "output", "error"].iter().find_map(|name| given.get(name)).filter(|_| has_terminal)
    {
        return Err(file.unsupported("with --pty, the streams belong to the terminal").into());
    }
    let Some(roster) = &roster else {
        if let Some(option) = given.get("overcommit") {
            return Err(option
                .unsupported("only a step can share CPUs; run srun inside of salloc or sbatch")
                .into());
        }
        let name = program.rsplit('/').next().unwrap_or(program);
        return Attended { tool: "srun", cluster: &connect()?, options, terminal }
            .run(name, only_step(given, has_terminal));
    };
    let inherited = variable("SRUN_EXPORT_ENV").or(variable("SLURM_EXPORT_ENV"));
    let variables = exported(options.text("export").or(inherited.as_deref()), stays);
    let converse: &(dyn Fn(UnixStream) + Sync) =
        &|socket| terminal.follow_step(socket).unwrap_or_else(|error| note(&format!("srun: error: {error}")));
    let terminal = has_terminal.then_some(converse);
    Step { roster, options: &options, settings, command: &given.operands, variables, terminal }.run()
}

/// The program of a job that runs nothing but this step.
fn only_step(given: &Parsed, has_terminal: bool) -> Program {
    let of_step = given.options.iter().filter(|option| OF_STEP.contains(&option.name));
    let word = |Given { name, value, .. }: &Given| {
        if value.is_empty() { format!("--{name}") } else { format!("--{name}={value}") }
    };
    // The job has only the exported variables.
    let words = of_step
        .map(word)
        .chain(["--export=ALL", "--"].map(str::to_owned))
        .chain(given.operands.iter().cloned());
    if has_terminal {
        Program::Terminal(["srun", "--pty"].map(str::to_owned).into_iter().chain(words).collect())
    } else {
        Program::Srun(words.collect())
    }
}
