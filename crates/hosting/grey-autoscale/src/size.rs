//! The size of a machine, and the part of a node that is requested for some tasks.

use std::collections::BTreeMap;

use grey_api::WorkerShape;
use serde::{Deserialize, Serialize};

pub const GPU: &str = "gpu";
/// The memory of the worker's own processes, which Slurm counts too.
const WORKER_BYTES: u64 = 256 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    pub cpus: u32,
    pub memory_bytes: u64,
    pub devices: BTreeMap<String, u32>,
}

impl Size {
    pub(crate) fn of(shape: &WorkerShape) -> Size {
        Size {
            cpus: u32::try_from(shape.cpu_millicores / 1_000).unwrap_or(u32::MAX),
            memory_bytes: shape.memory_bytes,
            devices: shape.devices.clone(),
        }
    }

    pub fn gpus(&self) -> u32 {
        self.devices.get(GPU).copied().unwrap_or(0)
    }

    #[must_use]
    pub(crate) fn with_gpus(mut self, gpus: u32) -> Size {
        self.devices.insert(GPU.to_owned(), gpus);
        self.devices.retain(|_, count| *count > 0);
        self
    }

    /// The part of a node of this size for tasks that reserve `used`.
    ///
    /// A task that names no memory reserves next to none, and Slurm kills an allocation that uses more than it has asked
    /// for. So the part has at least the share of the memory that goes with its share of the CPUs or the GPUs.
    pub(crate) fn part_for(&self, used: &WorkerShape) -> Size {
        let cpus =
            u32::try_from(used.cpu_millicores.div_ceil(1_000)).unwrap_or(u32::MAX).min(self.cpus).max(1);
        let gpus = Size::of(used).gpus().min(self.gpus());
        let share = |part: u32, all: u32| self.memory_bytes / u64::from(all.max(1)) * u64::from(part);
        let least_bytes = share(cpus, self.cpus).max(share(gpus, self.gpus()));
        let memory_bytes =
            used.memory_bytes.saturating_add(WORKER_BYTES).max(least_bytes).min(self.memory_bytes);
        // Slurm hands out no other devices.
        Size { cpus, memory_bytes, devices: self.devices.clone() }.with_gpus(gpus)
    }

    /// The amounts in which an offer falls short of this size, such as "0 of 1 gpu".
    pub(crate) fn lack(&self, offer: &Size) -> Option<String> {
        let mut lacks = Vec::new();
        if offer.cpus < self.cpus {
            lacks.push(format!("{} of {} CPUs", offer.cpus, self.cpus));
        }
        // The kernel keeps a part of a machine's nominal memory.
        if offer.memory_bytes < self.memory_bytes / 10 * 9 {
            lacks.push(format!("{} of {} MiB of memory", offer.memory_bytes >> 20, self.memory_bytes >> 20));
        }
        for (kind, promised) in &self.devices {
            let count = offer.devices.get(kind).copied().unwrap_or(0);
            if count < *promised {
                lacks.push(format!("{count} of {promised} {kind}"));
            }
        }
        (!lacks.is_empty()).then(|| lacks.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_has_what_its_tasks_reserve_and_the_memory_that_goes_with_it() {
        let size = |cpus, memory_mib: u64, gpus| {
            Size { cpus, memory_bytes: memory_mib << 20, ..Size::default() }.with_gpus(gpus)
        };
        let node = size(32, 65_536, 4);
        for ((cpu_millicores, memory_mib, gpus), expected) in [
            ((1_000, 64, 0), size(1, 2_048, 0)),
            ((100, 64, 0), size(1, 2_048, 0)),
            ((1_000, 64, 1), size(1, 16_384, 1)),
            ((2_500, 10_000, 0), size(3, 10_256, 0)),
            ((32_000, 65_536, 4), node.clone()),
        ] {
            let devices = size(0, 0, gpus).devices;
            let used =
                WorkerShape { cpu_millicores, memory_bytes: memory_mib << 20, devices, ..Default::default() };
            assert_eq!(node.part_for(&used), expected);
        }
    }
}
