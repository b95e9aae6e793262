//! Default caps of tasks at the isolation level `limits`.

use grey_core::{TaskLimits, limits};
use grey_request::units::size_bytes;
use grey_taskfile::document::Section;

fn amount(section: &mut Section<'_>, name: &'static str, least: u64, most: u64) -> Option<u64> {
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
