//! The variables that stand for options. After its prefix, a variable has the name behind the colon, or that of its option.

use grey_sbatch::Given;

const OF_JOB: &str = "account bb:BURST_BUFFER clusters constraint container core-spec cpus-per-gpu exclusive gpu-bind \
    gpus gpus-per-node gpus-per-socket gpus-per-task gres hint mem:MEM_PER_NODE mem-per-cpu mem-per-gpu network \
    overcommit partition qos reservation signal threads-per-core time:TIMELIMIT";
const OF_SBATCH: &str = "array:ARRAY_INX batch distribution error export get-user-env input job-name no-requeue \
    open-mode output requeue wait";
const OF_SRUN: &str = "dependency job-name nodes:NNODES nodes:JOB_NUM_NODES ntasks:NPROCS ntasks ntasks-per-gpu ntasks-per-node";
const OF_STEP: &str =
    "label:LABELIO unbuffered:UNBUFFEREDIO input:STDINMODE output:STDOUTMODE error:STDERRMODE";
/// The options that are only on or off.
const SWITCHES: [&str; 8] =
    ["exclusive", "get-user-env", "label", "no-requeue", "overcommit", "requeue", "unbuffered", "wait"];

pub(super) fn of_sbatch() -> Vec<Given> {
    read("SBATCH", &[OF_JOB, OF_SBATCH])
}

pub(super) fn of_salloc() -> Vec<Given> {
    read("SALLOC", &[OF_JOB])
}

/// Inside of a job, the other variables describe that job.
pub(super) fn of_srun(is_step: bool) -> Vec<Given> {
    read("SLURM", if is_step { &[OF_STEP] } else { &[OF_JOB, OF_SRUN, OF_STEP] })
}

fn read(prefix: &str, tables: &[&'static str]) -> Vec<Given> {
    let option = |entry: &'static str| {
        let (name, end) = entry.split_once(':').unwrap_or((entry, entry));
        let variable = format!("{prefix}_{}", end.to_ascii_uppercase().replace('-', "_"));
        let value = std::env::var(&variable).ok()?;
        let written = format!("{variable}={value}");
        match (SWITCHES.contains(&name), value.as_str()) {
            (true, "0" | "no") | (false, "") => None,
            (true, "1" | "yes" | "exclusive") => Some(Given { name, written, value: String::new() }),
            _ => Some(Given { name, written, value }),
        }
    };
    tables.iter().flat_map(|table| table.split_whitespace()).filter_map(option).collect()
}
