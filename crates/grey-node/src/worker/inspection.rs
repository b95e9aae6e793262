//! Finds out which limits this machine can enforce, by trying them.

use std::path::Path;
use std::sync::Arc;

use grey_agent::Executor;
use grey_core::TaskLimits;
use grey_exec::{NetworkOptions, ProcessExecutor, ProcessOptions, machine_resources};

use crate::error::NodeError;
use crate::random::random;

/// The resources of a machine, and the limits that it can enforce.
#[derive(Debug, Clone)]
pub struct Inspection {
    /// The highest sandbox level that works here.
    pub sandbox: String,
    /// One sentence for each limit: enforced, or not enforced and why.
    pub notes: Vec<String>,
    /// Thousandths of processor cores.
    pub cpu_millicores: u64,
    pub memory_bytes: u64,
}

impl Inspection {
    /// Tries the sandbox in a temporary directory that is removed afterwards. `launcher` is this binary.
    pub fn of_this_machine(launcher: &Path) -> Result<Inspection, NodeError> {
        let [a, b, c, d, ..] = random()?;
        let name = format!("grey-doctor-{:08x}", u32::from_le_bytes([a, b, c, d]));
        let work_dir = std::env::temp_dir().join(name);
        let inspection = Inspection::within(&work_dir, launcher);
        // If this fails, an empty temporary directory remains.
        drop(std::fs::remove_dir_all(&work_dir));
        inspection
    }

    fn within(work_dir: &Path, launcher: &Path) -> Result<Inspection, NodeError> {
        std::fs::create_dir(work_dir).map_err(NodeError::io("create", work_dir.display()))?;
        let options = ProcessOptions {
            work_dir: work_dir.to_path_buf(),
            launcher: launcher.to_path_buf(),
            shim_socket: None,
            max_running: 1,
            descriptors: None,
            resources: machine_resources(work_dir)?,
            default_limits: TaskLimits::default(),
            network: NetworkOptions::default(),
        };
        let executor = ProcessExecutor::new(options, Arc::new(|_| {}))?;
        let capabilities = executor.capabilities();
        Ok(Inspection {
            sandbox: capabilities.highest().name().to_owned(),
            notes: capabilities.notes,
            cpu_millicores: capabilities.resources.cpu_millicores,
            memory_bytes: capabilities.resources.memory_bytes,
        })
    }
}
