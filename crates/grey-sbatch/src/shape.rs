//! The size of a job: its nodes, and the resources on each.

use serde::{Deserialize, Serialize};

use crate::job_options::{Gpus, JobOptions, Memory};

/// The most nodes over which a job is spread that names no number.
const MAX_CHOSEN_NODES: u32 = 1_024;

/// All nodes of a job reserve the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    pub nodes: u32,
    /// The tasks of the whole job.
    pub tasks: u32,
    pub cpus_per_task: u32,
    /// The processors of each node.
    pub cpus: u32,
    /// The memory of each node, if the job names it. 0 is all memory of a node.
    pub memory_mib: Option<u64>,
    /// The graphics cards of each node.
    pub gpus: u32,
}

impl Shape {
    /// The shape with the fewest nodes that `fits` a worker, or else with the fewest that the options allow.
    pub fn of(options: &JobOptions, fits: impl Fn(&Shape) -> bool) -> Shape {
        let (least, most) = options.nodes.unwrap_or((1, MAX_CHOSEN_NODES));
        let needed =
            options.tasks.zip(options.tasks_per_node).map_or(1, |(tasks, each)| tasks.div_ceil(each));
        let limit = options.tasks.unwrap_or(least);
        let (least, most) = (least.max(needed).min(most).min(limit), most.min(limit).min(MAX_CHOSEN_NODES));
        (least..=most)
            .map(|nodes| Shape::on(options, nodes))
            .find(fits)
            .unwrap_or_else(|| Shape::on(options, least))
    }

    fn on(options: &JobOptions, nodes: u32) -> Shape {
        let tasks = options.tasks.unwrap_or(nodes.saturating_mul(options.tasks_per_node.unwrap_or(1)));
        let on_node = tasks.div_ceil(nodes);
        let gpus = options.gpus.map_or(0, |gpus| match gpus {
            Gpus::PerNode(count) => count,
            Gpus::PerJob(count) => count.div_ceil(nodes),
            Gpus::PerTask(count) => count.saturating_mul(on_node),
        });
        let cpus_per_task = options.cpus_per_task.unwrap_or(1);
        let for_gpus = options.cpus_per_gpu.unwrap_or(0).saturating_mul(gpus);
        let cpus = on_node.saturating_mul(cpus_per_task).max(for_gpus).max(options.min_cpus);
        let memory_mib = options.memory.map(|memory| match memory {
            Memory::PerNode(size) => size,
            Memory::PerCpu(size) => size.saturating_mul(cpus.into()),
            Memory::PerGpu(size) => size.saturating_mul(gpus.max(1).into()),
        });
        Shape { nodes, tasks, cpus_per_task, cpus, memory_mib, gpus }
    }

    /// The number of tasks on the node at a position.
    pub fn tasks_on(&self, node: u32) -> u32 {
        self.tasks.saturating_sub(node).div_ceil(self.nodes.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directives;

    #[test]
    fn job_gets_the_fewest_nodes_that_fit() {
        for (line, expected) in [
            ("-n2 --mem-per-cpu=4000M", (1, 2, 2, Some(8000), 0)),
            ("-n20", (3, 20, 7, None, 0)),
            ("-N2 --ntasks-per-node=2 -c3 --gpus-per-task=1", (2, 4, 6, None, 2)),
            ("-N4 -n2 -G3", (2, 2, 1, None, 2)),
            ("-n6 --ntasks-per-node=2", (3, 6, 2, None, 0)),
            ("-c9 --gres=gpu:a100:2 --mem-per-gpu=1G", (1, 1, 9, Some(2048), 2)),
        ] {
            let mut options = JobOptions::default();
            let (_, parsed) = directives(&format!("#SBATCH {line}")).next().unwrap();
            parsed.options.iter().for_each(|given| options.apply(given).unwrap());
            let shape = Shape::of(&options, |shape| shape.cpus <= 8);
            assert_eq!(
                (shape.nodes, shape.tasks, shape.cpus, shape.memory_mib, shape.gpus),
                expected,
                "{line}"
            );
            assert_eq!((0..shape.nodes).map(|node| shape.tasks_on(node)).sum::<u32>(), shape.tasks);
        }
    }
}
