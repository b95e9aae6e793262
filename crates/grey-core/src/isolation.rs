//! Enforced limits of tasks, and the least isolation that a cluster or a tenant demands.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::attempt::SandboxLevel;
use crate::identity::{IdentityKey, IdentityRow};
use crate::ids::TenantId;
use crate::level::TASK_LIMITS_LEVEL;
use crate::limits;
use crate::options::TaskOptions;
use crate::rejection::Rejection;
use crate::spec::{ExecutorKind, TaskSpec};
use crate::state::State;

/// The caps that a task names. A task with them runs at the isolation level `limits`. The worker's default applies to
/// an amount that is left out. The form is published, so a further cap becomes an option of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskLimits {
    /// Thousandths of a processor core.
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
                let problem = "is below the least that a program needs".to_owned();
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

/// Sets the least isolation of a tenant's tasks, or of all tasks. It applies to jobs that are submitted afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetIsolation {
    /// The tenant; without one, the whole cluster.
    pub tenant: Option<TenantId>,
    /// The least isolation; `None` removes the setting.
    pub least: Option<SandboxLevel>,
}

/// The digest in the key of a setting: it has the tenant's number, or is zero for the cluster.
pub(crate) fn setting_digest(tenant: Option<TenantId>) -> Digest {
    let mut digest = Digest::ZERO;
    if let Some(TenantId(number)) = tenant {
        let bytes = std::iter::once(1).chain(number.to_be_bytes());
        digest.0.iter_mut().zip(bytes).for_each(|(place, byte)| *place = byte);
    }
    digest
}

pub(crate) fn isolation_key(tenant: Option<TenantId>) -> IdentityKey {
    IdentityKey::Isolation(setting_digest(tenant))
}

/// Why a worker cannot enforce limits. A worker announces it beside the tags of its task options, and no task has an
/// option with such a tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitsObstacle {
    /// The system has no control groups, or does not show them.
    NoControlGroups,
    /// A controller is missing: memory, processes or processor time.
    MissingController,
    /// Grey may not create control groups.
    NotDelegated,
    /// Other programs run in the control group in which Grey was started.
    SharedGroup,
    /// Tasks have no pid namespace, so their processes cannot be ended together.
    NoNamespace,
}

impl LimitsObstacle {
    const ALL: [LimitsObstacle; 5] = [
        LimitsObstacle::NoControlGroups,
        LimitsObstacle::MissingController,
        LimitsObstacle::NotDelegated,
        LimitsObstacle::SharedGroup,
        LimitsObstacle::NoNamespace,
    ];

    /// The announced tag. It never changes.
    pub fn tag(self) -> u16 {
        match self {
            LimitsObstacle::NoControlGroups => 0xf001,
            LimitsObstacle::MissingController => 0xf002,
            LimitsObstacle::NotDelegated => 0xf003,
            LimitsObstacle::SharedGroup => 0xf004,
            LimitsObstacle::NoNamespace => 0xf005,
        }
    }

    /// The obstacle among the tags that a worker has announced.
    pub fn among(tags: &[u16]) -> Option<LimitsObstacle> {
        LimitsObstacle::ALL.into_iter().find(|obstacle| tags.contains(&obstacle.tag()))
    }

    /// The obstacle and its remedy, for people.
    pub fn explanation(self) -> &'static str {
        match self {
            LimitsObstacle::NoControlGroups => {
                "the system shows no control groups; mount them at /sys/fs/cgroup"
            }
            LimitsObstacle::MissingController => {
                "the control groups lack a controller for memory, processes or processor time; enable it in the group above Grey's"
            }
            LimitsObstacle::NotDelegated => {
                "Grey may not create control groups; with version 2 of them, start it as a systemd service with Delegate=yes; version 1 needs root"
            }
            LimitsObstacle::SharedGroup => {
                "other programs run in Grey's control group; start Grey as a systemd service, or with `systemd-run --user --scope -p Delegate=yes`"
            }
            LimitsObstacle::NoNamespace => "tasks have no pid namespace here",
        }
    }
}

/// Why a worker cannot enforce the level `full`. A worker announces it as it announces a [`LimitsObstacle`].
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
    /// Grey has no system-call filter for this processor.
    UnknownProcessor,
    /// Grey's data lies in a directory that every task sees.
    DataIsVisible,
}

impl FullObstacle {
    const ALL: [FullObstacle; 7] = [
        FullObstacle::NoLimits,
        FullObstacle::NoNamespaces,
        FullObstacle::NoPrivateRoot,
        FullObstacle::NoOwnUser,
        FullObstacle::NoFilter,
        FullObstacle::UnknownProcessor,
        FullObstacle::DataIsVisible,
    ];

    /// The announced tag. It never changes.
    pub fn tag(self) -> u16 {
        match self {
            FullObstacle::NoLimits => 0xf101,
            FullObstacle::NoNamespaces => 0xf102,
            FullObstacle::NoPrivateRoot => 0xf103,
            FullObstacle::NoOwnUser => 0xf104,
            FullObstacle::NoFilter => 0xf105,
            FullObstacle::UnknownProcessor => 0xf106,
            FullObstacle::DataIsVisible => 0xf107,
        }
    }

    /// The obstacle among the tags that a worker has announced.
    pub fn among(tags: &[u16]) -> Option<FullObstacle> {
        FullObstacle::ALL.into_iter().find(|obstacle| tags.contains(&obstacle.tag()))
    }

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
            FullObstacle::UnknownProcessor => "it works on x86-64 and ARM64 processors",
            FullObstacle::DataIsVisible => {
                "Grey's data directory lies among the programs that every task sees; move it, for example below /var/lib"
            }
        }
    }
}

/// The isolation that a worker can enforce, from its announced level and tags.
pub fn isolation_of(sandbox: SandboxLevel, tags: &[u16]) -> SandboxLevel {
    let has = |tag: u16| tags.contains(&tag);
    match has(TaskOptions::LIMITS_TAG) && sandbox >= SandboxLevel::PidNamespace {
        true if has(TaskOptions::FULL_ISOLATION_TAG) => SandboxLevel::Full,
        true => sandbox.max(SandboxLevel::Limits),
        false => sandbox,
    }
}

impl TaskSpec {
    /// The least isolation that the task accepts.
    pub fn least_isolation(&self) -> SandboxLevel {
        match (self.options.full_isolation, self.options.limits) {
            (Some(()), _) => SandboxLevel::Full,
            (None, Some(_)) => SandboxLevel::Limits,
            (None, None) => self.constraints.sandbox,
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

impl State {
    /// The least isolation that is set for a tenant, or for the cluster.
    pub fn isolation_setting(&self, tenant: Option<TenantId>) -> Option<SandboxLevel> {
        match self.identity.rows.get(&isolation_key(tenant)) {
            Some(IdentityRow::Isolation(least)) => Some(*least),
            _ => None,
        }
    }

    /// The least isolation of the tasks that a tenant submits now.
    pub fn least_isolation(&self, tenant: TenantId) -> SandboxLevel {
        let settings = [self.isolation_setting(None), self.isolation_setting(Some(tenant))];
        settings.into_iter().flatten().max().unwrap_or(SandboxLevel::None)
    }

    pub(crate) fn check_isolation(&self) -> Result<(), String> {
        if self.meta.feature_level < TASK_LIMITS_LEVEL {
            return Err("the state has a least isolation, which came with a later feature level".to_owned());
        }
        Ok(())
    }
}
