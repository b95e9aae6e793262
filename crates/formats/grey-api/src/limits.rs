//! The limits of a quota as one list, from which the command line and the web page show them.

use crate::{QuotaLimits, TenantStatus};

/// The largest amount that a quota can name. No cluster has as much, so it stands for no limit.
pub const UNLIMITED: u64 = 1 << 48;

/// The limit of waiting tasks that every tenant has.
const MAX_QUEUED_TASKS: u64 = 2_000_000;

/// The subject of a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limited<'a> {
    /// Assigned and running tasks.
    ConcurrentTasks,
    /// Their CPUs, in thousandths of a core.
    Cpu,
    /// Their memory in bytes.
    Memory,
    /// Stored data in bytes, with the output that running tasks may still store.
    Storage,
    /// Devices of a kind.
    Devices(&'a str),
    /// Assigned and running tasks that are not preemptible.
    NonPreemptibleTasks,
    /// Waiting tasks.
    QueuedTasks,
    /// Submitted tasks per second.
    TasksPerSecond,
    /// Tasks that are submitted at once.
    BurstTasks,
}

impl QuotaLimits {
    /// The limits that have an effect, with their amounts.
    pub fn effective(&self) -> Vec<(Limited<'_>, u64)> {
        // Without `..`, a new limit does not compile until it is shown.
        let QuotaLimits {
            max_memory_bytes,
            max_cpu_units,
            max_tasks_per_second,
            max_burst_tasks,
            max_concurrent_tasks,
            max_storage_bytes,
            max_queued_tasks,
            max_devices,
            max_non_preemptible_tasks,
        } = self;
        let mut all = vec![
            (Limited::ConcurrentTasks, *max_concurrent_tasks),
            (Limited::Cpu, *max_cpu_units),
            (Limited::Memory, *max_memory_bytes),
            (Limited::Storage, *max_storage_bytes),
        ];
        for (kind, count) in max_devices {
            all.push((Limited::Devices(kind), Some(*count)));
        }
        all.extend([
            (Limited::NonPreemptibleTasks, *max_non_preemptible_tasks),
            (Limited::QueuedTasks, *max_queued_tasks),
            (Limited::TasksPerSecond, *max_tasks_per_second),
            (Limited::BurstTasks, *max_burst_tasks),
        ]);
        let mut effective = Vec::new();
        for (limited, amount) in all {
            let Some(amount) = amount else { continue };
            let has_effect = match limited {
                // This one is an allowance: without it, a tenant may run no such task beyond its guarantee.
                Limited::NonPreemptibleTasks => true,
                Limited::QueuedTasks => amount < MAX_QUEUED_TASKS,
                _ => amount < UNLIMITED,
            };
            if has_effect {
                effective.push((limited, amount));
            }
        }
        effective
    }
}

impl TenantStatus {
    /// The amount that counts against a limit of its quota. `None` for rates, and if the server does not say.
    pub fn used(&self, limited: Limited<'_>) -> Option<u64> {
        let counted = |name: &str| self.quota_used.get(name).copied();
        match limited {
            Limited::ConcurrentTasks => Some(self.held_tasks),
            Limited::Cpu => Some(self.used_cpu_millicores),
            Limited::Memory => Some(self.used_memory_bytes),
            Limited::Storage => counted("max_storage_bytes"),
            Limited::Devices(kind) => counted(&format!("max_devices.{kind}")),
            Limited::NonPreemptibleTasks => counted("max_non_preemptible_tasks"),
            Limited::QueuedTasks => Some(self.queued_tasks),
            Limited::TasksPerSecond | Limited::BurstTasks => None,
        }
    }
}
