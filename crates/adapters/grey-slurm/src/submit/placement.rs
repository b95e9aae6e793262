//! Fits a job to the workers. Slurm chooses the partition and the size of a job at its start; a task has them from its
//! submission on.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{Capacity, ConstraintsRequest, EqualWorkers, PartitionTerms};
use grey_request::{GpuNeeds, limits};
use grey_sbatch::values::host_list;
use grey_sbatch::{Gpus, JobOptions, Shape};

use super::partitions;
use crate::cluster::implicit_partition;
use crate::error::{Result, refuse};

const UNAVAILABLE: &str = "Batch job submission failed: Requested node configuration is not available";

pub(super) struct Placement {
    pub(super) shape: Shape,
    /// The CPUs of a node however few tasks it gets.
    pub(super) least_cpus: u32,
    /// The reservation of each node.
    pub(super) cpu_millicores: u64,
    pub(super) partition: PartitionTerms,
    pub(super) constraints: ConstraintsRequest,
    /// The ways in which the job differs from one of Slurm.
    pub(super) notes: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// The workers of 1 partition that a job may use.
struct Pool<'a> {
    options: &'a JobOptions,
    partition: &'a PartitionTerms,
    features: &'a [BTreeMap<String, String>],
    named: &'a BTreeSet<&'a String>,
    /// Each kind, with the number of its workers that are not excluded, and of those that are named.
    kinds: Vec<(&'a EqualWorkers, usize, usize)>,
    may_share: bool,
}

/// The demands on the workers of a job, from the strictest on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Room {
    /// A worker for each node has the CPUs free now.
    Free,
    Present,
    Known,
    /// The nodes fit a worker, and may share it.
    Shared,
}

fn gpus(workers: &EqualWorkers) -> u32 {
    workers.devices.get("gpu").copied().unwrap_or(0)
}

impl<'a> Pool<'a> {
    fn add(&mut self, workers: &'a EqualWorkers, excluded: &BTreeSet<&String>) {
        let has_all = |set: &BTreeMap<String, String>| {
            set.iter().all(|(key, value)| workers.labels.get(key) == Some(value))
        };
        let gpu = GpuNeeds { model: self.options.gpu_model.as_deref(), ..GpuNeeds::default() };
        let names: BTreeSet<&String> = workers.names.iter().filter(|name| !excluded.contains(name)).collect();
        if workers.partitions.contains(&self.partition.name)
            && (self.features.is_empty() || self.features.iter().any(has_all))
            && (gpu.model.is_none() || gpu.accepts_model(&Vec::from_iter(workers.labels.clone())))
            && self
                .options
                .devices
                .iter()
                .all(|(kind, count)| workers.devices.get(kind).unwrap_or(&0) >= count)
        {
            self.kinds.push((workers, names.len(), names.intersection(self.named).count()));
        }
    }

    /// Whether enough of the workers that `accepts` has room for the nodes.
    fn holds(&self, shape: &Shape, room: Room, accepts: impl Fn(&EqualWorkers) -> bool) -> bool {
        let fitting = self.kinds.iter().filter(|(workers, ..)| {
            let held = if room == Room::Free { workers.held_cpu_millicores } else { 0 };
            (!matches!(room, Room::Free | Room::Present) || (workers.present && workers.open))
                && (held == 0 || !self.options.has("exclusive"))
                && u64::from(shape.cpus) * 1_000 + held <= workers.cpu_millicores
                && shape.memory_mib <= Some(workers.memory_bytes >> 20)
                && shape.gpus <= gpus(workers)
                && accepts(workers)
        });
        let (all, named) = fitting.fold((0, 0), |(all, named), kind| (all + kind.1, named + kind.2));
        let nodes = shape.nodes as usize;
        all >= if room == Room::Shared && self.may_share { 1 } else { nodes }
            && named >= self.named.len().min(nodes)
    }

    /// The shape of the job, and the kind of worker after which it is sized if it takes all of something.
    fn fit(&self, room: Room) -> Option<(Shape, Option<&'a EqualWorkers>)> {
        let sized = |shape: Shape| {
            self.holds(&shape, room, |_| true).then_some(())?;
            let (is_exclusive, takes_memory) = (self.options.has("exclusive"), shape.memory_mib == Some(0));
            if !is_exclusive && !takes_memory {
                return Some((shape, None));
            }
            let size = |workers: &EqualWorkers| {
                (is_exclusive.then(|| (workers.cpu_millicores, gpus(workers))), workers.memory_bytes >> 20)
            };
            let sizes: BTreeMap<_, _> =
                self.kinds.iter().map(|(workers, ..)| (size(workers), *workers)).collect();
            let enough = sizes.into_iter().filter(|((whole, memory_mib), _)| {
                shape.memory_mib <= Some(*memory_mib)
                    && self
                        .holds(&shape, room, |other| size(other).0 == *whole && size(other).1 >= *memory_mib)
            });
            // A job without GPUs leaves the workers that have some to others.
            let best = enough.max_by_key(|(size, workers)| (is_exclusive && gpus(workers) == 0, *size))?;
            Some((shape, Some(best.1)))
        };
        // Of a range of --nodes, Slurm gives as many as do not delay the job.
        if room == Room::Free && self.options.nodes.is_some() {
            Shape::all(self.options).rev().find_map(sized)
        } else if room == Room::Free {
            // The load of the moment must not spread a job that fits fewer nodes.
            sized(self.fit(Room::Present)?.0)
        } else {
            Shape::all(self.options).find_map(sized)
        }
    }

    fn constraints(&self, nodes: u32) -> ConstraintsRequest {
        let mut constraints = ConstraintsRequest::default();
        match self.features {
            [only] => constraints.labels.clone_from(only),
            several => constraints.any_labels = several.to_vec(),
        }
        if *self.partition != implicit_partition() {
            constraints.partition = Some(self.partition.name.clone());
        }
        let named = self.named.iter().map(|name| (*name).clone()).collect();
        if self.named.len() < nodes as usize {
            constraints.include_workers = named;
        } else {
            constraints.workers = named;
        }
        constraints.avoid_workers.clone_from(&self.options.excluded);
        constraints
    }

    fn placement(&self, shape: Shape, model: Option<&EqualWorkers>, shares: bool) -> Placement {
        let options = self.options;
        let mut placed = Placement {
            shape,
            least_cpus: options.least_cpus(shape.gpus),
            cpu_millicores: u64::from(shape.cpus) * 1_000,
            partition: self.partition.clone(),
            constraints: self.constraints(shape.nodes),
            notes: Vec::new(),
            warnings: Vec::new(),
        };
        if let Some(workers) = model {
            placed.take_all_of(workers, options);
            placed.constraints.whole_worker = options.has("exclusive");
        }
        if let Some((least, _)) = options.nodes.filter(|(least, _)| *least > shape.nodes) {
            placed.warnings.push(format!(
                "can't run {0} processes on {least} nodes, setting nnodes to {0}",
                shape.nodes
            ));
        }
        if shape.nodes > 1 {
            placed.constraints.distinct_workers = !shares;
            if !placed.constraints.distinct_workers && model.is_none() {
                placed.notes.push(format!("the {} nodes of the job may share a worker", shape.nodes));
            }
            let richer = Shape { gpus: shape.gpus.saturating_add(1), nodes: 1, ..shape };
            if let Some(Gpus::PerJob(total)) = options.gpus
                && (!total.is_multiple_of(shape.nodes)
                    || (shape.gpus > 1 && self.holds(&richer, Room::Known, |_| true)))
            {
                let each = placed.shape.gpus;
                placed
                    .notes
                    .push(format!("each node gets {each} GPU(s), where Slurm may divide --gpus unevenly"));
            }
            let fuller = Shape { cpus: shape.cpus.saturating_add(shape.cpus_per_task), nodes: 1, ..shape };
            if options.tasks > Some(shape.nodes + 1)
                && placed.least_cpus < placed.shape.cpus
                && self.holds(&fuller, Room::Known, |_| true)
            {
                placed.notes.push(format!(
                    "Grey spreads the {} tasks evenly over {} nodes, where Slurm may fill the first ones; \
                     --ntasks-per-node sets the number",
                    shape.tasks, shape.nodes
                ));
            }
        }
        placed
    }

    /// The reason why no workers can hold the job.
    fn lack(&self, shape: &Shape) -> String {
        let mut needs = vec![format!("{} CPU(s)", shape.cpus)];
        needs.extend(shape.memory_mib.filter(|size| *size > 0).map(|size| format!("{size} MiB")));
        needs.extend((shape.gpus > 0).then(|| format!("{} GPU(s)", shape.gpus)));
        needs.extend(self.options.gpu_model.as_ref().map(|model| format!("the model {model}")));
        needs.extend(self.options.devices.iter().map(|(kind, count)| format!("{count} {kind}")));
        let filters = ["constraint", "nodelist", "nodefile", "exclude"].into_iter();
        needs.extend(filters.filter_map(|name| Some(format!("--{name}={}", self.options.text(name)?))));
        needs.extend(
            (self.options.has("exclusive") && shape.nodes > 1)
                .then(|| "equal sizes for --exclusive".to_owned()),
        );
        let workers = if shape.nodes > 1 {
            format!("fewer than {} workers", shape.nodes)
        } else {
            "no worker".to_owned()
        };
        format!(
            "the partition {} has {workers} with {}; see `sinfo -Nl`",
            self.partition.name,
            needs.join(", ")
        )
    }
}

impl Placement {
    /// Grows each node to the size of a worker, for `--exclusive` and `--mem=0`.
    fn take_all_of(&mut self, workers: &EqualWorkers, options: &JobOptions) {
        if let Some(scope) = options.text("exclusive") {
            self.cpu_millicores = workers.cpu_millicores;
            if scope.is_empty() {
                self.least_cpus = u32::try_from(workers.cpu_millicores / 1_000).unwrap_or(u32::MAX);
                (self.shape.cpus, self.shape.gpus) = (self.least_cpus, gpus(workers));
            } else {
                self.notes
                    .push(format!("--exclusive={scope} also keeps your own other jobs off the workers"));
            }
        }
        let (all_mib, asked) =
            (workers.memory_bytes >> 20, options.memory_mib(self.shape.cpus, self.shape.gpus));
        self.shape.memory_mib = asked.map(|size| if size == 0 { all_mib } else { size.min(all_mib) });
    }
}

/// Refuses options that contradict each other or the cluster, whichever workers join.
fn check(options: &JobOptions, capacity: &Capacity, least: &Shape) -> Result<()> {
    if least.nodes > limits::GANG_MEMBERS {
        return refuse(format!(
            "Node count specification invalid: a job has at most {} nodes",
            limits::GANG_MEMBERS
        ));
    }
    if let Some(each) = options.tasks_per_node.filter(|each| least.tasks_on(0) > *each) {
        return refuse(format!(
            "{UNAVAILABLE}: {} tasks do not fit {} node(s) with --ntasks-per-node={each}",
            least.tasks, least.nodes
        ));
    }
    let mut unknown: BTreeSet<&String> = options.named.iter().chain(&options.excluded).collect();
    for name in capacity.workers.iter().flat_map(|workers| &workers.names) {
        unknown.remove(name);
    }
    if unknown.is_empty() {
        return Ok(());
    }
    refuse(format!(
        "Batch job submission failed: Invalid node name specified: {} in --nodelist or --exclude; `sinfo` lists the nodes",
        host_list(&Vec::from_iter(unknown))
    ))
}

/// The placement in the first pool that has room now, or else in the first that ever has.
fn best(pools: &[Pool]) -> Option<Placement> {
    [Room::Free, Room::Present, Room::Shared].into_iter().find_map(|room| {
        pools.iter().find_map(|pool| {
            let (shape, model) = pool.fit(room)?;
            Some(pool.placement(shape, model, room == Room::Shared && pool.may_share))
        })
    })
}

pub(super) fn place(options: &JobOptions, capacity: &Capacity) -> Result<Placement> {
    let partitions = partitions::allowed(options, capacity)?;
    let least = Shape::of(options, |_| true);
    check(options, capacity, &least)?;
    let named = BTreeSet::from_iter(&options.named);
    let excluded = BTreeSet::from_iter(&options.excluded);
    let is_whole = options.has("exclusive") || least.memory_mib == Some(0);
    let all = options.features.alternatives.as_slice();
    let choices =
        if options.features.must_match && all.len() > 1 { all.chunks(1).collect() } else { vec![all] };
    let mut pools = Vec::new();
    for partition in &partitions {
        let may_share = !is_whole && (capacity.fixed || partition.shared_nodes);
        for features in &choices {
            let mut pool = Pool { options, partition, features, named: &named, kinds: Vec::new(), may_share };
            for workers in &capacity.workers {
                pool.add(workers, &excluded);
            }
            pools.push(pool);
        }
    }
    match (best(&pools), pools.first()) {
        (Some(placed), _) => Ok(placed),
        // An autoscaler may start workers, but of unknown sizes and names.
        (None, Some(pool)) if !capacity.fixed && !is_whole && named.is_empty() => {
            let shape =
                Shape::of(options, |shape| pool.holds(&Shape { nodes: 1, ..*shape }, Room::Known, |_| true));
            let mut placed = pool.placement(shape, None, pool.may_share);
            placed.warnings.push(format!("the job waits for a new worker: {}", pool.lack(&shape)));
            Ok(placed)
        }
        (None, pool) => {
            refuse(format!("{UNAVAILABLE}: {}", pool.map(|pool| pool.lack(&least)).unwrap_or_default()))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::with_partitions;

    /// Places a job on the large worker `big`, and on `n1` and `n2`.
    fn placed(line: &str) -> Result<Placement> {
        let kind = |names: &[&str], cpus: u64| {
            json!({
                "names": names, "present": true, "open": true, "cpu_millicores": cpus * 1_000, "held_cpu_millicores": 0,
                "memory_bytes": cpus << 30, "devices": {}, "labels": { names[0]: "true" },
            })
        };
        let workers = [kind(&["big"], 16), kind(&["n1", "n2"], 4)];
        let capacity = json!({ "tenant": "a", "host_network": true, "fixed": false, "placement": true, "workers": workers });
        let mut options = JobOptions::default();
        let (_, parsed) = grey_sbatch::directives(&format!("#SBATCH {line}")).next().unwrap();
        parsed.options.iter().for_each(|given| options.apply(given).unwrap());
        place(&options, &with_partitions(serde_json::from_value(capacity).unwrap()))
    }

    #[test]
    fn whole_nodes_have_a_size_of_which_there_are_enough() {
        let cpus = |line| placed(line).ok().map(|placed| placed.shape.cpus);
        assert_eq!(
            ["--exclusive", "--exclusive -N2", "--exclusive -N3"].map(cpus),
            [Some(16), Some(4), None]
        );
        assert_eq!(placed("-N3 --mem=0").unwrap().shape.memory_mib, Some(4_096));
        assert!(placed("-N2 -C [big|n1]").unwrap().constraints.labels.contains_key("n1"));
    }
}
