//! Isolation levels, the caps of a task, and the reasons why a worker cannot enforce a level.

use serde::{Deserialize, Serialize};

use super::spec::{ExecutorKind, TaskSpec};
use crate::model::limits;
use crate::model::rejection::Rejection;

/// The isolation that an executor can enforce for an attempt. A higher level includes the lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SandboxLevel {
    /// No isolation, because no program runs (`noop`).
    None,
    /// A separate process group. The worker kills every descendant that it can find.
    ProcessGroup,
    /// A separate pid namespace. The end of its init ends every descendant.
    PidNamespace,
    /// Also enforced limits of memory, CPU time, processes, disk and open files. Reports of this level need
    /// level 11. Specifications and registrations state it by a tagged option.
    Limits,
    /// Also a private root file system, a user or user namespace of the attempt's own, no capabilities, a system-call
    /// filter, and no network. Reports of this level need level 17. Specifications and
    /// registrations state it by a tagged option.
    Full,
}

impl SandboxLevel {
    /// Every level, lowest first.
    pub const ALL: [SandboxLevel; 5] = [
        SandboxLevel::None,
        SandboxLevel::ProcessGroup,
        SandboxLevel::PidNamespace,
        SandboxLevel::Limits,
        SandboxLevel::Full,
    ];

    /// The name in statements and listings.
    pub fn name(self) -> &'static str {
        match self {
            SandboxLevel::None => "none",
            SandboxLevel::ProcessGroup => "process-group",
            SandboxLevel::PidNamespace => "pid-namespace",
            SandboxLevel::Limits => "limits",
            SandboxLevel::Full => "full",
        }
    }
}

/// The caps that a task names. A task with them runs at the isolation level `limits`. The worker's default applies to
/// an amount that is left out. The form is published, so a further cap becomes an option of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskLimits {
    /// Thousandths of a CPU core.
    pub cpu_millicores: Option<u64>,
    /// Memory of all processes together, in bytes.
    pub memory_bytes: Option<u64>,
    /// Files in the attempt's directory, in bytes.
    pub disk_bytes: Option<u64>,
    /// Processes and threads at the same time.
    pub processes: Option<u32>,
    /// Open files of each process.
    pub open_files: Option<u32>,
}

impl TaskLimits {
    /// Checks the bounds of the caps.
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        let least = [
            ("cpu_millicores", self.cpu_millicores, limits::MIN_CPU_CAP_MILLICORES),
            ("memory_bytes", self.memory_bytes, limits::MIN_MEMORY_CAP_BYTES),
            ("processes", self.processes.map(u64::from), 1),
            ("open_files", self.open_files.map(u64::from), limits::MIN_OPEN_FILES),
        ];
        for (field, amount, limit) in least {
            if amount.is_some_and(|amount| amount < limit) {
                let problem = "is too small for any program to start".to_owned();
                return Err(Rejection::OutOfBounds { field: field.to_owned(), problem, limit });
            }
        }
        let most = [
            ("cpu_millicores", self.cpu_millicores, limits::RESOURCE_TOTAL),
            ("memory_bytes", self.memory_bytes, limits::RESOURCE_TOTAL),
            ("disk_bytes", self.disk_bytes, limits::RESOURCE_TOTAL),
            ("processes", self.processes.map(u64::from), limits::PROCESSES),
            ("open_files", self.open_files.map(u64::from), limits::OPEN_FILES),
        ];
        for (field, amount, limit) in most {
            if amount.is_some_and(|amount| amount > limit) {
                let problem = "is too large".to_owned();
                return Err(Rejection::OutOfBounds { field: field.to_owned(), problem, limit });
            }
        }
        Ok(())
    }
}

/// The isolation that a task needs above the level in its constraints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    Unlimited,
    Limits(TaskLimits),
    Full(TaskLimits),
}

impl Isolation {
    pub fn limits(self) -> Option<TaskLimits> {
        match self {
            Isolation::Unlimited => None,
            Isolation::Limits(limits) | Isolation::Full(limits) => Some(limits),
        }
    }

    pub fn is_full(self) -> bool {
        matches!(self, Isolation::Full(_))
    }
}

/// Why a worker cannot enforce limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitsObstacle {
    /// The system has no cgroups, or does not show them.
    NoControlGroups,
    /// A controller is missing: memory, processes or CPU time.
    MissingController,
    /// Grey may not create cgroups.
    NotDelegated,
    /// Other programs run in the cgroup in which Grey was started.
    SharedGroup,
    /// Tasks have no pid namespace, so their processes cannot be ended together.
    NoNamespace,
}

impl LimitsObstacle {
    /// The obstacle and its remedy, for people.
    pub fn explanation(self) -> &'static str {
        match self {
            LimitsObstacle::NoControlGroups => "the system shows no cgroups; mount them at /sys/fs/cgroup",
            LimitsObstacle::MissingController => {
                "the cgroup controller for memory, processes or CPU is missing; enable it in the parent of Grey's cgroup"
            }
            LimitsObstacle::NotDelegated => {
                "Grey may not create cgroups; with cgroup v2, start it as a systemd service with Delegate=yes; cgroup v1 needs root"
            }
            LimitsObstacle::SharedGroup => {
                "other programs run in Grey's cgroup; start Grey as a systemd service, or with `systemd-run --user --scope -p Delegate=yes`"
            }
            LimitsObstacle::NoNamespace => "tasks have no pid namespace here",
        }
    }
}

/// Why a worker cannot enforce the level `full`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FullObstacle {
    /// The level `limits`, which `full` includes, cannot be enforced.
    NoLimits,
    /// The system refuses namespaces to Grey.
    NoNamespaces,
    /// The system refuses the mounts of a private root file system.
    NoPrivateRoot,
    /// The system refuses to give up Grey's user or privileges.
    NoOwnUser,
    /// The system has no system-call filters.
    NoFilter,
    /// Grey has no system-call filter for this CPU.
    UnknownProcessor,
    /// Grey's data lies in a directory that every task sees.
    DataIsVisible,
}

impl FullObstacle {
    /// The obstacle and its remedy, for people.
    pub fn explanation(self) -> &'static str {
        match self {
            FullObstacle::NoLimits => "it includes the level `limits`, which cannot be enforced either",
            FullObstacle::NoNamespaces => {
                "the system refuses namespaces to Grey; run Grey as root, or allow it user namespaces (on Ubuntu by an AppArmor profile)"
            }
            FullObstacle::NoPrivateRoot => {
                "the system refuses the mounts of a private root file system, which need Linux 5.12; run Grey outside of a container"
            }
            FullObstacle::NoOwnUser => {
                "Grey runs as root and may not change to another user; run it with all privileges of root, or as an ordinary user"
            }
            FullObstacle::NoFilter => "the system has no system-call filters; it needs CONFIG_SECCOMP_FILTER",
            FullObstacle::UnknownProcessor => "it works only on x86-64 and ARM64 CPUs",
            FullObstacle::DataIsVisible => {
                "Grey's data directory lies among the programs that every task sees; move it, for example below /var/lib"
            }
        }
    }
}

impl TaskSpec {
    /// The least isolation that the task accepts.
    pub fn least_isolation(&self) -> SandboxLevel {
        match self.needs().isolation {
            Isolation::Full(_) => SandboxLevel::Full,
            Isolation::Limits(_) => SandboxLevel::Limits,
            Isolation::Unlimited => self.constraints.sandbox,
        }
    }

    /// Raises the least isolation of a task that runs processes. `limits` and `full` are options, because the
    /// constraints are also sent to workers that do not know these levels.
    pub fn demand(&mut self, least: SandboxLevel) {
        if self.executor != ExecutorKind::Process {
            return;
        }
        self.constraints.sandbox = self.constraints.sandbox.max(least).min(SandboxLevel::PidNamespace);
        if least >= SandboxLevel::Limits {
            self.options.limits.get_or_insert_default();
        }
        if least >= SandboxLevel::Full {
            self.options.full_isolation = Some(());
        }
    }
}
