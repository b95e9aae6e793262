//! The size of a job: its nodes, and the resources on each.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::job_options::{JobOptions, Memory};

/// The most nodes over which a job is spread that names no number.
const MAX_CHOSEN_NODES: u32 = 1_024;

/// All nodes of a job reserve the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    pub nodes: u32,
    /// The tasks of the whole job.
    pub tasks: u32,
    pub cpus_per_task: u32,
    /// The CPUs of each node.
    pub cpus: u32,
    /// The memory of each node, if the job names it. 0 is all memory of a node.
    pub memory_mib: Option<u64>,
    /// The GPUs of each node.
    pub gpus: u32,
}

/// A number that is given.
fn positive(number: u32) -> Option<u32> {
    (number > 0).then_some(number)
}

impl JobOptions {
    /// The tasks that follow from a number of GPUs.
    fn tasks_for(&self, gpus: u32) -> Option<u32> {
        positive(
            self.tasks_per_gpu
                .map(|each| each.saturating_mul(gpus))
                .or(gpus.checked_div(self.gpus_per_task))?,
        )
    }

    fn tasks_of_job(&self) -> Option<u32> {
        self.tasks.or(self.tasks_for(self.gpus_per_job))
    }

    /// With `--nodes`, Slurm starts a task for each socket, core and thread that the options count.
    fn tasks_of_topology(&self) -> Option<u32> {
        let parts = ["sockets-per-node", "cores-per-socket", "threads-per-core", "extra-node-info"];
        let numbers = parts.into_iter().filter_map(|name| self.text(name)).flat_map(|text| text.split(':'));
        let single_thread = self.text("hint").filter(|hint| *hint != "multithread").map(|_| 1);
        let numbers = numbers.filter_map(|number| positive(number.parse().ok()?)).chain(single_thread);
        numbers.reduce(u32::saturating_mul).filter(|_| self.nodes.is_some())
    }

    /// The tasks of the job on a number of nodes, if the options say how many there are.
    pub fn stated_tasks(&self, nodes: u32) -> Option<u32> {
        let each =
            self.tasks_per_node.or(self.tasks_for(self.gpus_per_node)).or_else(|| self.tasks_of_topology());
        self.tasks_of_job().or(each.map(|each| each.saturating_mul(nodes)))
    }

    /// The CPUs of a node with a number of GPUs, however few tasks it gets.
    pub fn least_cpus(&self, gpus: u32) -> u32 {
        // With `--nodes`, Slurm reserves CPUs for all of `--ntasks-per-node`, unless the job has a single task.
        let most_tasks = self.tasks.filter(|tasks| self.nodes.is_none() || *tasks == 1).unwrap_or(u32::MAX);
        let for_tasks =
            self.tasks_per_node.unwrap_or(1).min(most_tasks).saturating_mul(self.cpus_per_task.unwrap_or(1));
        for_tasks.max(self.cpus_per_gpu.unwrap_or(0).saturating_mul(gpus)).max(self.min_cpus)
    }

    /// The mebibytes of a node with these CPUs and GPUs.
    pub fn memory_mib(&self, cpus: u32, gpus: u32) -> Option<u64> {
        self.memory.map(|memory| match memory {
            Memory::PerNode(size) => size,
            Memory::PerCpu(size) => size.saturating_mul(cpus.into()),
            Memory::PerGpu(size) => size.saturating_mul(gpus.max(1).into()),
        })
    }

    /// The least and the most nodes over which the job can be spread.
    fn node_counts(&self) -> (u32, u32) {
        let named = u32::try_from(BTreeSet::from_iter(&self.named).len()).unwrap_or(u32::MAX);
        let (least, most) = self.nodes.unwrap_or((named.max(1), MAX_CHOSEN_NODES.max(named)));
        let (tasks, gpus) = (self.tasks_of_job(), positive(self.gpus_per_job));
        let totals = [tasks.zip(self.tasks_per_node), gpus.zip(positive(self.gpus_per_node))];
        let needed = totals.into_iter().flatten().map(|(all, each)| all.div_ceil(each)).fold(least, u32::max);
        let useful = gpus.or(self.nodes.map(|_| most)).unwrap_or(1).max(needed);
        let most = most.min(tasks.unwrap_or(useful));
        (needed.min(most), most.min(MAX_CHOSEN_NODES))
    }
}

impl Shape {
    /// The shapes that the options allow, from the fewest nodes on.
    pub fn all(options: &JobOptions) -> impl DoubleEndedIterator<Item = Shape> {
        let (least, most) = options.node_counts();
        (least..=most).map(|nodes| Shape::on(options, nodes))
    }

    /// The shape with the fewest nodes that `fits` a worker, or else with the fewest that the options allow.
    pub fn of(options: &JobOptions, fits: impl Fn(&Shape) -> bool) -> Shape {
        Shape::all(options).find(fits).unwrap_or_else(|| Shape::on(options, options.node_counts().0))
    }

    fn on(options: &JobOptions, nodes: u32) -> Shape {
        let tasks = options.stated_tasks(nodes).unwrap_or(nodes);
        let on_node = tasks.div_ceil(nodes);
        let gpus = options
            .gpus_per_node
            .max(options.gpus_per_job.div_ceil(nodes))
            .max(options.gpus_per_task.saturating_mul(on_node))
            .max(options.tasks_per_gpu.map_or(0, |each| on_node.div_ceil(each)));
        let cpus_per_task = options.cpus_per_task.unwrap_or(1);
        let cpus = on_node.saturating_mul(cpus_per_task).max(options.least_cpus(gpus));
        Shape { nodes, tasks, cpus_per_task, cpus, memory_mib: options.memory_mib(cpus, gpus), gpus }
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
            ("-N1 -n2 --ntasks-per-node=4", (1, 2, 4, None, 0)),
            ("-N1 -n1 --ntasks-per-node=48", (1, 1, 1, None, 0)),
            ("-n2 --ntasks-per-node=4 --gres=shard:30", (1, 2, 2, None, 1)),
            ("-w n[1-3],n1", (3, 3, 1, None, 0)),
            ("-G2 --gpus-per-task=1", (1, 2, 2, None, 2)),
            ("-G8 --gres=gpu:4 --ntasks-per-gpu=2", (2, 16, 8, None, 4)),
            ("-N2 --sockets-per-node=2 --cores-per-socket=3", (2, 12, 6, None, 0)),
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
