//! The description of a job that its submission leaves for the runner and for listings.

use std::collections::BTreeMap;

use grey_api::TaskRequest;
use grey_request::limits;
use grey_sbatch::{Array, Shape, Warning};
use serde::{Deserialize, Serialize};

use crate::cluster::DEFAULT_PARTITION;
use crate::error::{Result, refuse};
use crate::limits::Limits;
use crate::names::RUNNER_ARGUMENT;

/// The name of the script among the inputs.
pub(crate) const SCRIPT: &str = "slurm_script";
/// Exported variables travel under this prefix, so that they act on the script and not on the runner.
pub(crate) const EXPORT_PREFIX: &str = "EXPORTED_";
/// The secret variable with the key that the nodes of a job share.
pub(crate) const KEY_VARIABLE: &str = "RUNNER_KEY";
/// The variable with the position of a gang in its array.
pub(crate) const POSITION_VARIABLE: &str = "RUNNER_POSITION";
/// The variable that says that the standard input of a job arrives while it runs.
pub(crate) const LIVE_INPUT_VARIABLE: &str = "RUNNER_LIVE_INPUT";
/// The time between `SIGTERM` and `SIGKILL`: Slurm's `KillWait`.
pub(crate) const KILL_WAIT_SECONDS: u64 = 30;
/// The variables that tell a gang its network interface, each with the text before that name.
pub(crate) const INTERFACE_VARIABLES: [(&str, &str); 2] =
    [("GLOO_SOCKET_IFNAME", ""), ("NCCL_SOCKET_IFNAME", "=")];
/// The text before the plan in the commands of parallel jobs that 0.4.0 and 0.5.0 have submitted.
const GUARD: &str = "\"this job needs a worker that is newer than Grey 0.3.0\"";

/// The work of a job.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Program {
    /// The script's path at its submission, and its arguments.
    Script(String, Vec<String>),
    Wrap(String),
    /// The arguments of an `srun` outside of a job.
    Srun(Vec<String>),
    /// The program of `salloc`, and its arguments.
    Command(Vec<String>),
    /// The same, or `srun` and its arguments, on a terminal.
    Terminal(Vec<String>),
}

impl Program {
    /// Whether it comes from `sbatch`.
    pub(crate) fn is_batch(&self) -> bool {
        matches!(self, Program::Script(..) | Program::Wrap(_))
    }
}

/// The patterns of the files for the standard streams.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Streams {
    pub(crate) input: Option<String>,
    pub(crate) output: Option<String>,
    /// Without it, errors go to the file of `output`.
    pub(crate) error: Option<String>,
}

/// The argument of the runner. Waiting jobs outlast upgrades, so a new field needs a default.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct JobPlan {
    pub(crate) program: Program,
    pub(crate) workdir: String,
    pub(crate) shape: Shape,
    pub(crate) array: Option<Array>,
    /// The time limit; 0 for none.
    pub(crate) minutes: u64,
    pub(crate) warning: Option<Warning>,
    pub(crate) streams: Streams,
    pub(crate) appends: bool,
    pub(crate) umask: u16,
    pub(crate) comment: Option<String>,
    pub(crate) dependency: Option<String>,
    /// The CPUs that a node has however few tasks it gets. Without it, each has all that it reserves.
    pub(crate) least_cpus: Option<u32>,
    /// Whether the script gets the variables of a login.
    #[serde(default)]
    pub(crate) logs_in: bool,
    /// The current group of a submitter as whom the job runs.
    pub(crate) gid: Option<u32>,
    /// Whether the job has GPUs only because it has whole nodes.
    #[serde(default)]
    pub(crate) has_unasked_gpus: bool,
    #[serde(default)]
    pub(crate) limits: Limits,
}

impl JobPlan {
    /// The command of the job's tasks.
    pub(crate) fn command(&self) -> Vec<String> {
        let plan = serde_json::to_string(self).unwrap_or_default();
        vec![TaskRequest::OWN_BINARY.to_owned(), RUNNER_ARGUMENT.to_owned(), plan]
    }

    pub(crate) fn read(text: &str) -> Result<JobPlan> {
        serde_json::from_str(text.strip_prefix(GUARD).unwrap_or(text))
            .or_else(|error| refuse(format!("the job cannot be read: {error}")))
    }

    pub(crate) fn of_command(command: &[String]) -> Option<JobPlan> {
        JobPlan::read(command.get(2)?).ok()
    }

    pub(crate) fn is_batch(&self) -> bool {
        self.program.is_batch()
    }

    /// A remark for the log if this process lacks the group that `newgrp` or `sg` had given the submitter.
    pub(crate) fn lost_group(&self) -> Option<String> {
        let own = rustix::process::getgid().as_raw();
        let theirs = self.gid.filter(|gid| *gid != own)?;
        Some(format!(
            "the job has your primary group {own}, not the group {theirs} of its submission; \
             `chmod g+s` gives new files the group of their directory"
        ))
    }

    /// The CPUs of the job on the node at a position, as Slurm counts them.
    pub(crate) fn cpus_on(&self, node: u32) -> u32 {
        let for_tasks = self.shape.tasks_on(node).saturating_mul(self.shape.cpus_per_task);
        self.least_cpus.map_or(self.shape.cpus, |least| least.max(for_tasks))
    }
}

/// The labels of a job. They let `squeue` show a waiting job without a request for its task.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Labels {
    #[serde(rename = "slurm.user")]
    pub(crate) user: String,
    #[serde(rename = "slurm.partition", skip_serializing_if = "Option::is_none")]
    partition: Option<String>,
    /// Nodes, CPUs and mebibytes of each, and minutes.
    #[serde(rename = "slurm.size")]
    size: String,
    /// An array that is too long for a label is only in the plan.
    #[serde(rename = "slurm.array", skip_serializing_if = "Option::is_none")]
    pub(crate) array: Option<String>,
    /// The alias by which the submitter has named the tenant.
    #[serde(rename = "slurm.account", skip_serializing_if = "Option::is_none")]
    pub(crate) account: Option<String>,
    /// The CPUs of the whole job, if its nodes differ in them.
    #[serde(rename = "slurm.cpus", skip_serializing_if = "Option::is_none")]
    pub(crate) cpus: Option<String>,
}

impl Labels {
    pub(crate) const USER: &str = "slurm.user";

    pub(crate) fn of(
        plan: &JobPlan,
        user: &str,
        partition: &str,
        alias: Option<String>,
    ) -> BTreeMap<String, String> {
        let Shape { nodes, cpus, memory_mib, .. } = plan.shape;
        let short = |text: String| if text.len() <= limits::NAME_BYTES { text } else { "long".to_owned() };
        let total: u64 = (0..nodes).map(|node| u64::from(plan.cpus_on(node))).sum();
        let labels = Labels {
            user: user.to_owned(),
            partition: (partition != DEFAULT_PARTITION).then(|| partition.to_owned()),
            size: format!("{nodes}/{cpus}/{}/{}", memory_mib.unwrap_or(0), plan.minutes),
            array: plan.array.as_ref().map(|array| short(array.to_string())),
            account: alias,
            cpus: (total != u64::from(nodes) * u64::from(cpus)).then(|| total.to_string()),
        };
        serde_json::to_value(labels).and_then(serde_json::from_value).unwrap_or_default()
    }

    pub(crate) fn partition(&self) -> &str {
        self.partition.as_deref().unwrap_or(DEFAULT_PARTITION)
    }

    /// The 4 numbers of `size`; `None` for a job that did not come from these commands.
    pub(crate) fn size(&self) -> Option<[u64; 4]> {
        let mut numbers = self.size.split('/').map(|number| number.parse::<u32>().ok().map(u64::from));
        Some([
            numbers.next()?.filter(|nodes| *nodes > 0)?,
            numbers.next()??,
            numbers.next()??,
            numbers.next()??,
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_plan_is_read_without_later_fields_and_behind_its_guard() {
        let released = r#"{"program":{"wrap":"true"},"workdir":"/a","array":null,"minutes":0,"warning":null,
            "shape":{"nodes":2,"tasks":3,"cpus_per_task":1,"cpus":2,"memory_mib":null,"gpus":0},"appends":false,
            "streams":{"input":null,"output":"log","error":null},"umask":18,"comment":null,"dependency":null}"#;
        let plan = JobPlan::read(released).unwrap();
        assert_eq!((plan.cpus_on(1), plan.logs_in), (2, false));
        let guarded = format!(r#""this job needs a worker that is newer than Grey 0.3.0"{released}"#);
        assert_eq!(JobPlan::read(&guarded).unwrap().command(), plan.command());
    }
}
