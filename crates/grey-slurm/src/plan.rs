//! The description of a job that its submission leaves for the runner and for listings.

use std::collections::BTreeMap;

use grey_api::TaskRequest;
use grey_request::limits;
use grey_sbatch::{Array, Shape, Warning};
use serde::{Deserialize, Serialize};

use crate::cluster::DEFAULT_PARTITION;
use crate::names::RUNNER_ARGUMENT;

/// The name of the script among the inputs.
pub(crate) const SCRIPT: &str = "slurm_script";
/// Exported variables travel under this prefix, so that they act on the script and not on the runner.
pub(crate) const EXPORT_PREFIX: &str = "EXPORTED_";
/// The secret variable with the key that the nodes of a job share.
pub(crate) const KEY_VARIABLE: &str = "RUNNER_KEY";
/// The variable with the position of a gang in its array.
pub(crate) const POSITION_VARIABLE: &str = "RUNNER_POSITION";
/// The time between `SIGTERM` and `SIGKILL`: Slurm's `KillWait`.
pub(crate) const KILL_WAIT_SECONDS: u64 = 30;

/// The work of a job.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Program {
    /// The script's path at its submission, and its arguments.
    Script(String, Vec<String>),
    Wrap(String),
    /// The arguments of an `srun` outside of a job.
    Srun(Vec<String>),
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
}

impl JobPlan {
    pub(crate) fn command(&self) -> Vec<String> {
        let plan = serde_json::to_string(self).unwrap_or_default();
        vec![TaskRequest::OWN_BINARY.to_owned(), RUNNER_ARGUMENT.to_owned(), plan]
    }

    pub(crate) fn of_command(command: &[String]) -> Option<JobPlan> {
        serde_json::from_str(command.get(2)?).ok()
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
    /// Nodes, processors and mebibytes of each, and minutes.
    #[serde(rename = "slurm.size")]
    size: String,
    /// An array that is too long for a label is only in the plan.
    #[serde(rename = "slurm.array", skip_serializing_if = "Option::is_none")]
    pub(crate) array: Option<String>,
}

impl Labels {
    pub(crate) const USER: &str = "slurm.user";

    pub(crate) fn of(plan: &JobPlan, user: &str, partition: &str) -> BTreeMap<String, String> {
        let Shape { nodes, cpus, memory_mib, .. } = plan.shape;
        let short = |text: String| if text.len() <= limits::NAME_BYTES { text } else { "long".to_owned() };
        let labels = Labels {
            user: user.to_owned(),
            partition: (partition != DEFAULT_PARTITION).then(|| partition.to_owned()),
            size: format!("{nodes}/{cpus}/{}/{}", memory_mib.unwrap_or(0), plan.minutes),
            array: plan.array.as_ref().map(|array| short(array.to_string())),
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
