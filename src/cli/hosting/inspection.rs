//! The part of `grey doctor` that looks at this machine.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::{Args, FromArgMatches};
use grey_client::system::is_locked;
use grey_client::units;
use grey_disk::lacks_inodes;
use grey_node::config::WorkerConfig;
use grey_node::format::is_node_directory;
use grey_server::threads::disk_floor_bytes;
use grey_worker::inspection::Inspection;

use super::node_config::{LAUNCHER, WorkerArguments};
use crate::cli::output::finding::{Finding, finding};
use crate::cli::start::check_directory;

/// The state of a local cluster that does not answer.
pub const OFF: &str = "the local cluster does not run; the first command starts it";

/// Returns whether the directory is one for a local cluster.
pub fn look_at_directory(directory: &Path, findings: &mut Vec<Finding>) -> bool {
    let is_local = !is_node_directory(directory);
    // The first start creates the directory, so check its nearest existing ancestor.
    let existing: Option<PathBuf> =
        directory.ancestors().find(|ancestor| ancestor.is_dir()).map(Path::to_path_buf);
    let writable = existing.as_deref().is_some_and(|existing| {
        rustix::fs::access(existing, rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK).is_ok()
    });
    let free = existing.as_deref().and_then(|existing| rustix::fs::statvfs(existing).ok());
    let sizes = free
        .map(|facts| [facts.f_bavail, facts.f_blocks].map(|blocks| blocks.saturating_mul(facts.f_frsize)));
    let [free_bytes, total_bytes] = sizes.unwrap_or_default();
    let floor_bytes = disk_floor_bytes(total_bytes);
    let problem = if !writable {
        "; the directory is not writable".to_owned()
    } else if is_local && let Err(error) = check_directory(directory) {
        format!("; {}", error.message)
    } else if existing.as_deref().is_some_and(lacks_inodes) {
        "; the disk has no free inodes".to_owned()
    } else if free_bytes < floor_bytes {
        format!("; new work needs {} free", units::shown_size(floor_bytes))
    } else {
        String::new()
    };
    let says = format!("{}, {} free{problem}", directory.display(), units::shown_size(free_bytes));
    findings.push(finding("data", problem.is_empty(), says));
    if !is_local {
        let runs = is_locked(directory);
        let state = if runs { "runs" } else { "does not run" };
        let says =
            format!("the server or worker of this directory {state}; --addr or --context checks its cluster");
        findings.push(finding("node", runs, says));
    }
    is_local
}

/// The worker that `grey worker` would be with the variables of this process, as in its pod.
fn worker_in(directory: &Path) -> Option<WorkerConfig> {
    let matches = WorkerArguments::augment_args(clap::Command::default()).try_get_matches_from(["worker"]);
    WorkerArguments::from_arg_matches(&matches.ok()?).ok()?.config(Some(directory)).ok()
}

pub fn look_at_sandbox(directory: Option<&Path>, findings: &mut Vec<Finding>) {
    let worker = directory.filter(|directory| is_node_directory(directory)).and_then(worker_in);
    match Inspection::of_this_machine(Path::new(LAUNCHER), worker.as_ref()) {
        Ok(inspection) => {
            findings.push(finding("sandbox", true, inspection.sandbox));
            findings.extend(inspection.notes.into_iter().map(|note| finding("sandbox", true, note)));
            let resources = format!(
                "{}m of CPU, {} of memory",
                inspection.cpu_millicores,
                units::shown_size(inspection.memory_bytes)
            );
            findings.push(finding("resources", true, resources));
        }
        Err(error) => findings.push(finding("sandbox", false, error.to_string())),
    }
    // A machine that runs no worker needs no working driver.
    match grey_worker::devices::gpus::find_gpus().as_deref() {
        Ok([]) => {}
        Ok(gpus) => {
            let models =
                Vec::from_iter(BTreeSet::from_iter(gpus.iter().map(|gpu| gpu.model.as_str()))).join(", ");
            let says = format!("{} GPU(s): {models}; a worker offers them with `--device auto`", gpus.len());
            findings.push(finding("gpu", true, says));
        }
        Err(error) => findings.push(finding("gpu", true, error.to_string())),
    }
}
