//! The machines of an autoscaler. Each has a join token of its own, so the cluster tells its phase: it starts while the
//! token exists, and it runs while the node does. It is stopped only once both are gone, when it cannot have a task.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use grey_api::{JoinTokenStatus, NodeStatus};
use serde::{Deserialize, Serialize};

use crate::cli::error::CliError;
use crate::cli::files::atomic_file::write_whole;
use crate::cli::system::create_private_directory;

/// The time for which a worker without tasks may be lost before its machine is given up.
const LOST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Machine {
    pub name: String,
    pub pool: String,
    /// The identity of its join token.
    pub token: String,
    /// Whether it counts for the pool's `min`, and so has no idle time.
    pub stays: bool,
    #[serde(skip)]
    pub lost_since: Option<Instant>,
    /// Whether its worker was seen in the cluster.
    #[serde(skip)]
    pub has_joined: bool,
    /// The time of the next try, after its stop has failed.
    #[serde(skip)]
    pub stop_again_at: Option<Instant>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    Starting,
    /// It will not join, for this reason. Its token is to be revoked.
    Failed(&'static str),
    /// Its worker takes tasks, and has none.
    Idle,
    /// Its worker has tasks, or takes none.
    Taken,
    /// This node is lost without tasks, and is to be removed.
    Lost(String),
    Gone,
}

impl Machine {
    pub fn new(name: String, pool: String, token: String, stays: bool) -> Machine {
        Machine { name, pool, token, stays, lost_since: None, has_joined: false, stop_again_at: None }
    }

    /// `has_ended` if Slurm says so.
    pub fn phase(
        &mut self,
        token: Option<&JoinTokenStatus>,
        node: Option<&NodeStatus>,
        has_ended: bool,
        now: Instant,
    ) -> Phase {
        let Some(node) = node else {
            return match token {
                None => Phase::Gone,
                Some(_) if has_ended => Phase::Failed("its allocation has ended before its worker joined"),
                Some(token) if token.expired => {
                    Phase::Failed("its worker has not joined within `start_timeout`")
                }
                Some(_) => Phase::Starting,
            };
        };
        // An operator decides about a blocked worker.
        let is_free = node.standing == "admitted" && node.held.unwrap_or(0) == 0;
        if node.presence.as_deref() == Some("present") || !is_free {
            self.lost_since = None;
            let takes_tasks =
                !node.cordoned && node.slots != Some(0) && node.health.as_deref() != Some("quarantined");
            return if is_free && takes_tasks { Phase::Idle } else { Phase::Taken };
        }
        match now.duration_since(*self.lost_since.get_or_insert(now)) {
            lost_for if has_ended || lost_for >= LOST_TIMEOUT => Phase::Lost(node.id.clone()),
            _ if node.presence.is_none() => Phase::Starting,
            _ => Phase::Taken,
        }
    }
}

/// The machines that may exist. A machine is on the disk before its start, and until after its stop.
pub struct Machines {
    pub all: Vec<Machine>,
    file: PathBuf,
    _lock: File,
}

impl Machines {
    pub fn open(directory: &Path) -> Result<Machines, CliError> {
        let failed = |error: std::io::Error| CliError::io("use", directory.display(), &error);
        create_private_directory(directory).map_err(failed)?;
        let lock = File::create(directory.join("lock")).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                CliError::failed(format!("another autoscaler uses {}", directory.display()))
            }
            TryLockError::Error(error) => failed(error),
        })?;
        let file = directory.join("machines.json");
        let all = match std::fs::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| CliError::failed(format!("{} is damaged: {error}", file.display())))?,
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(failed(error)),
        };
        Ok(Machines { all, file, _lock: lock })
    }

    pub fn save(&self) -> Result<(), CliError> {
        let bytes =
            serde_json::to_vec_pretty(&self.all).map_err(|error| CliError::failed(error.to_string()))?;
        write_whole(&self.file, &bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(presence: &str, standing: &str, held: u32) -> NodeStatus {
        NodeStatus {
            presence: Some(presence.to_owned()),
            standing: standing.to_owned(),
            held: Some(held),
            ..NodeStatus::default()
        }
    }

    #[test]
    fn only_a_lost_worker_without_tasks_or_block_is_given_up() {
        let now = Instant::now();
        for (node, later) in [
            (node("present", "admitted", 0), Phase::Idle),
            (node("present", "admitted", 1), Phase::Taken),
            (node("lost", "admitted", 1), Phase::Taken),
            (node("lost", "blocked", 0), Phase::Taken),
            (node("lost", "admitted", 0), Phase::Lost(String::new())),
        ] {
            let mut machine = Machine::new(String::new(), String::new(), String::new(), false);
            assert!(matches!(machine.phase(None, Some(&node), false, now), Phase::Idle | Phase::Taken));
            assert_eq!(machine.phase(None, Some(&node), false, now + LOST_TIMEOUT), later, "{node:?}");
            assert_eq!(machine.phase(None, None, false, now), Phase::Gone);
        }
    }
}
