//! Finds out which limits this machine can enforce, by trying them.

use std::path::Path;
use std::sync::Arc;

use grey_agent::Executor;
use grey_core::{SandboxLevel, TaskLimits};
use grey_exec::{NetworkOptions, ProcessExecutor, ProcessOptions};
use grey_machine::resources::machine_resources;
use grey_node::config::WorkerConfig;
use grey_node::error::NodeError;
use grey_node::random::random;

/// The resources of a machine, and the limits that it can enforce.
#[derive(Debug, Clone)]
pub struct Inspection {
    /// The highest sandbox level that works here.
    pub sandbox: String,
    /// One sentence for each limit: enforced, or not enforced and why.
    pub notes: Vec<String>,
    /// Thousandths of CPU cores.
    pub cpu_millicores: u64,
    pub memory_bytes: u64,
}

impl Inspection {
    /// Tries the sandbox in a temporary directory that is removed afterwards. `launcher` is this binary. With a
    /// `worker`, it tries that one's disk and offer, and fails unless the worker could enforce its least isolation.
    pub fn of_this_machine(launcher: &Path, worker: Option<&WorkerConfig>) -> Result<Inspection, NodeError> {
        let [a, b, c, d, ..] = random()?;
        let name = format!("grey-doctor-{:08x}", u32::from_le_bytes([a, b, c, d]));
        let work_dir = worker.map_or_else(std::env::temp_dir, |worker| worker.data_dir.clone()).join(name);
        let inspection = Inspection::within(&work_dir, launcher, worker);
        // If this fails, an empty temporary directory remains.
        drop(std::fs::remove_dir_all(&work_dir));
        inspection
    }

    fn within(
        work_dir: &Path,
        launcher: &Path,
        worker: Option<&WorkerConfig>,
    ) -> Result<Inspection, NodeError> {
        std::fs::create_dir(work_dir).map_err(NodeError::io("create", work_dir.display()))?;
        let machine = machine_resources(work_dir)?;
        let least_isolation = worker.map_or(SandboxLevel::None, |worker| worker.least_isolation);
        let options = ProcessOptions {
            confines: false,
            work_dir: work_dir.to_path_buf(),
            launcher: launcher.to_path_buf(),
            shim_socket: None,
            max_running: 1,
            descriptors: None,
            resources: worker.map_or(machine, |worker| crate::offered_resources(&worker.resources, machine)),
            default_limits: TaskLimits::default(),
            network: NetworkOptions::default(),
            separation: worker.map(crate::start::separation_options).unwrap_or_default(),
            least_isolation,
            download_cache_bytes: 0,
        };
        let executor = ProcessExecutor::new(options, Arc::new(|_| {})).map_err(NodeError::of_part)?;
        must_enforce(&executor, least_isolation)?;
        let capabilities = executor.capabilities();
        Ok(Inspection {
            sandbox: capabilities.highest().name().to_owned(),
            notes: capabilities.notes,
            cpu_millicores: capabilities.resources.cpu_millicores,
            memory_bytes: capabilities.resources.memory_bytes,
        })
    }
}

/// Refuses a worker whose trials have not reached its least isolation.
pub fn must_enforce(executor: &ProcessExecutor, least: SandboxLevel) -> Result<(), NodeError> {
    if executor.capabilities().highest() >= least {
        return Ok(());
    }
    Err(NodeError::Isolation { least: least.name(), reasons: executor.shortcomings().join(" ") })
}
