//! The bounds of a worker's tasks: their resources, their least isolation, and their default caps.

use grey_core::{SandboxLevel, TaskLimits, limits};
use grey_document::{Section, words};
use grey_io::units::size_bytes;

/// The settings that decide which part of its machine a worker offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ResourceConfig {
    pub cpu_millicores: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub disk_bytes: Option<u64>,
    /// The requests of the worker's pod.
    pub requested_cpu_millicores: Option<u64>,
    pub requested_memory_bytes: Option<u64>,
}

/// Reads a whole number from `least` to `most`.
pub(super) fn amount(section: &mut Section<'_>, name: &'static str, least: u64, most: u64) -> Option<u64> {
    let number = section.number(name)?;
    if (least..=most).contains(&number) {
        return Some(number);
    }
    section.wrong(name, format!("it is {number}; it must be from {least} to {most}"));
    None
}

/// Reads `[worker.limits]`.
pub(super) fn default_limits(mut section: Section<'_>) -> TaskLimits {
    let memory = |text: &str| {
        let bytes = size_bytes(text)?;
        let is_in_bounds = (limits::MIN_MEMORY_CAP_BYTES..=limits::RESOURCE_TOTAL).contains(&bytes);
        is_in_bounds.then_some(bytes).ok_or_else(|| "it must be from 4MiB to 256TiB".to_owned())
    };
    let count = |amount: Option<u64>| amount.and_then(|amount| u32::try_from(amount).ok());
    let cpu_millicores = (limits::MIN_CPU_CAP_MILLICORES, limits::RESOURCE_TOTAL);
    let default_limits = TaskLimits {
        cpu_millicores: amount(&mut section, "cpu_millicores", cpu_millicores.0, cpu_millicores.1),
        memory_bytes: section.parsed("memory", memory),
        disk_bytes: section.parsed("disk", size_bytes),
        processes: count(amount(&mut section, "processes", 1, limits::PROCESSES)),
        open_files: count(amount(&mut section, "open_files", limits::MIN_OPEN_FILES, limits::OPEN_FILES)),
    };
    section.end();
    default_limits
}

/// Reads the keys of `[worker]` about its CPUs, memory and disk.
pub(super) fn resources(section: &mut Section<'_>) -> ResourceConfig {
    let cpus = section.number("cpus");
    let cpu_millicores = cpus.and_then(|cpus| cpus.checked_mul(1_000)).filter(|cpu| *cpu > 0);
    if cpus.is_some() && cpu_millicores.is_none() {
        section.wrong("cpus", "it must be a number of cores, at least 1".to_owned());
    }
    ResourceConfig {
        cpu_millicores,
        memory_bytes: section.parsed("memory", size_bytes),
        disk_bytes: section.parsed("disk", size_bytes),
        // Kubernetes passes a missing request as 0.
        requested_cpu_millicores: section.parsed("cpu_request", words::cpu_millicores).filter(|cpu| *cpu > 0),
        requested_memory_bytes: section.parsed("memory_request", size_bytes).filter(|bytes| *bytes > 0),
    }
}

pub(super) fn isolation(text: &str) -> Result<SandboxLevel, String> {
    let level = SandboxLevel::ALL.into_iter().find(|level| level.name() == text);
    level.ok_or_else(|| {
        format!("it is `{text}`; write one of {}", SandboxLevel::ALL.map(SandboxLevel::name).join(", "))
    })
}
