//! The machines of an autoscaler. Each has a join token of its own, so the cluster tells its phase: it starts while the
//! token exists, and it runs while the node does. It is stopped once both are gone, or when it has vanished.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use grey_api::{JoinTokenStatus, NodeStatus};
use grey_client::error::Error;
use grey_client::files::atomic_file::write_whole;
use grey_client::system::create_private_directory;
use serde::{Deserialize, Serialize};

use crate::config::Pool;
use crate::script::Traces;
use crate::size::Size;
use crate::slurm::Allocation;

const FILE: &str = "machines.json";
/// The time for which a worker without tasks may be lost before its machine is given up.
const LOST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Machine {
    pub name: String,
    pub pool: String,
    /// The identity of its join token.
    pub token: String,
    /// Whether it counts for the pool's `min`, and so has no idle time.
    pub stays: bool,
    /// The part of a node that was requested, unless it is all that the pool has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part: Option<Size>,
    /// The name of the allocation that it shares with the other machines of a gang.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_job: Option<String>,
    /// The last word of Slurm on it.
    #[serde(skip)]
    pub progress: Option<String>,
    /// Since when it has been starting although no task needs it.
    #[serde(skip)]
    pub unneeded_since: Option<Instant>,
    /// Since when its worker has been idle although tasks wait that it should be able to run.
    #[serde(skip)]
    pub passed_over_since: Option<Instant>,
    /// Whether that has lasted too long to be an accident.
    #[serde(skip)]
    pub is_useless: bool,
    #[serde(skip)]
    pub lost_since: Option<Instant>,
    /// Whether its worker was seen in the cluster.
    #[serde(skip)]
    pub has_joined: bool,
    /// Whether the log has said that its worker is lost with tasks.
    #[serde(skip)]
    pub is_missed: bool,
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
    /// This node is lost with tasks. Its machine is to be stopped, and then declared off.
    Vanished(String),
    Gone,
}

/// Whether the cluster waits for the tasks of a worker that no operator has blocked.
pub fn is_lost_with_tasks(node: &NodeStatus) -> bool {
    node.presence.as_deref() == Some("lost") && node.held > Some(0) && node.standing != "blocked"
}

impl Machine {
    /// The name of its allocation.
    pub fn job(&self) -> &str {
        self.shared_job.as_deref().unwrap_or(&self.name)
    }

    pub fn size<'a>(&'a self, pool: &'a Pool) -> &'a Size {
        self.part.as_ref().unwrap_or(&pool.size)
    }

    /// `allocation` is absent unless Slurm was just asked.
    pub fn phase(
        &mut self,
        pool: &Pool,
        token: Option<&JoinTokenStatus>,
        node: Option<&NodeStatus>,
        allocation: Option<Allocation>,
        now: Instant,
    ) -> Phase {
        let has_ended = matches!(allocation, Some(Allocation::Ended | Allocation::Abandoned));
        let Some(node) = node else {
            return match token {
                None => Phase::Gone,
                Some(_) if has_ended => Phase::Failed("its allocation has ended before its worker joined"),
                Some(_) if allocation == Some(Allocation::Stuck) => {
                    Phase::Failed("Slurm will never start it")
                }
                Some(token) if token.expired => {
                    Phase::Failed("its worker has not joined within `start_timeout`")
                }
                Some(_) => Phase::Starting,
            };
        };
        if is_lost_with_tasks(node) {
            let lost_for = now.duration_since(*self.lost_since.get_or_insert(now));
            // Its tasks must not run twice at once. Only a `stop` makes sure of that; `scancel` merely asks.
            let is_overdue = !pool.stop.is_empty() && lost_for >= Duration::from_millis(pool.lost_timeout_ms);
            let has_vanished = is_overdue || allocation == Some(Allocation::Ended);
            return if has_vanished { Phase::Vanished(node.id.clone()) } else { Phase::Taken };
        }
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
    pub fn open(directory: &Path) -> Result<Machines, Error> {
        let failed = |error: std::io::Error| Error::io("use", directory.display(), &error);
        create_private_directory(&Traces::directory(directory)).map_err(failed)?;
        let lock = File::create(directory.join("lock")).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                Error::failed(format!("another autoscaler uses {}", directory.display()))
            }
            TryLockError::Error(error) => failed(error),
        })?;
        Ok(Machines { all: Machines::read(directory)?, file: directory.join(FILE), _lock: lock })
    }

    /// The machines of an autoscaler that may be running.
    pub fn read(directory: &Path) -> Result<Vec<Machine>, Error> {
        let file = directory.join(FILE);
        match std::fs::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| Error::failed(format!("{} is damaged: {error}", file.display()))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(Error::io("read", file.display(), &error)),
        }
    }

    pub fn named(&mut self, name: &str) -> Option<&mut Machine> {
        self.all.iter_mut().find(|machine| machine.name == name)
    }

    pub fn save(&self) -> Result<(), Error> {
        let bytes = serde_json::to_vec_pretty(&self.all).map_err(|error| Error::failed(error.to_string()))?;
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
    fn machine_with_tasks_has_vanished_only_if_it_can_be_known_to_be_off() {
        let (stops, slurm) = ("start = ['x']\nstop = ['y']", "slurm = []\ntime = '1h'");
        for (keys, standing, allocation, lost_s, has_vanished) in [
            (stops, "admitted", None, 299, false),
            (stops, "admitted", None, 300, true),
            (stops, "blocked", None, 300, false),
            ("start = ['x']", "admitted", None, 9_000, false),
            (slurm, "admitted", Some(Allocation::Exists), 9_000, false),
            (slurm, "admitted", Some(Allocation::Abandoned), 9_000, false),
            (slurm, "admitted", Some(Allocation::Ended), 0, true),
        ] {
            let (pool, node, now) = (Pool::with(keys), node("lost", standing, 1), Instant::now());
            let mut machine = Machine::default();
            assert_eq!(machine.phase(&pool, None, Some(&node), None, now), Phase::Taken);
            let later =
                machine.phase(&pool, None, Some(&node), allocation, now + Duration::from_secs(lost_s));
            assert_eq!(matches!(later, Phase::Vanished(_)), has_vanished, "{keys} {standing} {allocation:?}");
        }
    }

    #[test]
    fn only_a_lost_worker_without_tasks_or_block_is_given_up() {
        let (pool, now) = (Pool::with("start = ['x']"), Instant::now());
        for (node, later) in [
            (node("present", "admitted", 0), Phase::Idle),
            (node("present", "admitted", 1), Phase::Taken),
            (node("lost", "admitted", 1), Phase::Taken),
            (node("lost", "blocked", 0), Phase::Taken),
            (node("lost", "admitted", 0), Phase::Lost(String::new())),
        ] {
            let mut machine = Machine::default();
            assert!(matches!(machine.phase(&pool, None, Some(&node), None, now), Phase::Idle | Phase::Taken));
            assert_eq!(machine.phase(&pool, None, Some(&node), None, now + LOST_TIMEOUT), later, "{node:?}");
            assert_eq!(machine.phase(&pool, None, None, None, now), Phase::Gone);
        }
    }
}
