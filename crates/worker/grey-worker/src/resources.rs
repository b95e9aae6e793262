//! The part of its machine that a worker offers to tasks.

use grey_core::Resources;
use grey_machine::resources::Allotment;
use grey_node::config::ResourceConfig;

/// The resources of `machine` within the settings and the cgroups of this process.
pub fn offered_resources(config: &ResourceConfig, machine: Resources) -> Resources {
    let allotment = Allotment {
        cpu_millicores: config.cpu_millicores,
        memory_bytes: config.memory_bytes,
        disk_bytes: config.disk_bytes,
        requested_cpu_millicores: config.requested_cpu_millicores,
        requested_memory_bytes: config.requested_memory_bytes,
    };
    allotment.of(machine)
}
