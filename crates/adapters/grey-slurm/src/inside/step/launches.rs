//! The variables and files of each task of a step.

use std::collections::{BTreeMap, BTreeSet};

use grey_sbatch::values::host_list;

use super::Step;
use super::settings::setting;
use crate::error::{Result, io};
use crate::inside::allocation::Slot;
use crate::inside::channel::{Launch, Services};
use crate::inside::rank::is_of_rank;
use crate::inside::task;
use crate::inside::variables::{Variables, count, limit_threads, per_node, set};
use crate::limits::Limits;
use crate::plan::Streams;
use crate::text::variable;

/// The room that a step has got.
pub(super) struct Layout {
    pub(super) step: u32,
    /// By rank.
    pub(super) slots: Vec<Slot>,
    cpus_per_task: u32,
    /// The ranks on each node of the step.
    nodes: Vec<(usize, Vec<usize>)>,
}

impl Layout {
    pub(super) fn new(step: u32, slots: Vec<Slot>, cpus_per_task: u32) -> Layout {
        let mut nodes: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        slots.iter().enumerate().for_each(|(rank, slot)| nodes.entry(slot.node).or_default().push(rank));
        Layout { step, slots, cpus_per_task, nodes: nodes.into_iter().collect() }
    }

    pub(super) fn id(&self) -> String {
        format!("{}.{}", variable("SLURM_JOB_ID").unwrap_or_default(), self.step)
    }

    /// The position of a task's node among those of the step.
    pub(super) fn position(&self, slot: &Slot) -> usize {
        self.nodes.partition_point(|(node, _)| *node < slot.node)
    }
}

impl Step<'_> {
    fn common_variables(&self, layout: &Layout) -> Variables {
        let Step { options, roster, .. } = self;
        let names: Vec<&str> = layout.nodes.iter().map(|(node, _)| roster.name(*node)).collect();
        let (tasks, nodes) = (layout.slots.len(), names.len());
        let spread = per_node(layout.nodes.iter().map(|(_, ranks)| ranks.len().try_into().unwrap_or(0)));
        let distribution = setting(options, "distribution", "DISTRIBUTION");
        let distribution = distribution.as_deref().and_then(|text| text.split('=').next());
        let usual = if tasks > nodes { "block" } else { "cyclic" };
        let mut common = self.variables.clone();
        common.retain(|name, _| !is_of_rank(name) && name != "SLURM_MPI_TYPE");
        set(
            &mut common,
            [
                ("STEP_ID STEPID", &layout.step),
                ("STEP_NUM_TASKS", &tasks),
                ("STEP_NUM_NODES", &nodes),
                ("STEP_NODELIST", &host_list(&names)),
                ("STEP_TASKS_PER_NODE", &spread),
                ("DISTRIBUTION", &distribution.unwrap_or(usual)),
            ],
        );
        if !options.has("preserve-env") {
            set(&mut common, [("NTASKS NPROCS", &tasks), ("NNODES", &nodes), ("TASKS_PER_NODE", &spread)]);
        }
        let here = variable("SLURMD_NODENAME");
        let here = roster.nodes.iter().find(|(name, _)| Some(name) == here.as_ref()).or(roster.nodes.first());
        let plane = self.settings.turns.filter(|(name, _)| *name == "plane");
        let hinted_threads = (options.text("hint") == Some("nomultithread")).then_some("1");
        for (names, value) in [
            ("CPUS_PER_TASK", self.own_cpus().map(|cpus| cpus.to_string())),
            ("NTASKS_PER_NODE", options.tasks_per_node.map(|tasks| tasks.to_string())),
            ("DIST_PLANESIZE", plane.map(|(_, size)| size.to_string())),
            ("JOB_NAME", options.text("job-name").map(str::to_owned)),
            ("THREADS_PER_CORE", options.text("threads-per-core").or(hinted_threads).map(str::to_owned)),
            ("LABELIO", options.has("label").then(|| "1".to_owned())),
            ("OVERCOMMIT", options.has("overcommit").then(|| "1".to_owned())),
            ("LAUNCH_NODE_IPADDR SRUN_COMM_HOST", here.map(|(_, address)| address.ip().to_string())),
        ] {
            value.iter().for_each(|value| set(&mut common, [(names, value)]));
        }
        common
    }

    /// The variables that the tasks on a node share. The job has `cpus` there.
    fn add_node(&self, variables: &mut Variables, layout: &Layout, ranks: &[usize], cpus: Option<u32>) {
        let options = self.options;
        let listed: Vec<String> = ranks.iter().map(usize::to_string).collect();
        set(variables, [("GTIDS", &listed.join(","))]);
        let is_exact = self.own_cpus().is_some()
            || options.has("exclusive")
            || setting(options, "exact", "EXACT").is_some();
        // The tasks of a step that names no number of CPUs share those of their node.
        let share =
            cpus.filter(|_| !is_exact).map(|cpus| cpus / u32::try_from(ranks.len().max(1)).unwrap_or(1));
        limit_threads(variables, share.unwrap_or(layout.cpus_per_task).max(1));
        match ranks.len() * layout.cpus_per_task as usize {
            own @ 1.. if is_exact && !options.has("whole") => set(variables, [("CPUS_ON_NODE", &own)]),
            _ => cpus.iter().for_each(|cpus| set(variables, [("CPUS_ON_NODE", cpus)])),
        }
        let cards: Option<Vec<&Vec<u32>>> =
            ranks.iter().map(|rank| layout.slots.get(*rank)?.cards.as_ref()).collect();
        if let Some(cards) = cards {
            set(variables, [("GPUS_ON_NODE", &cards.into_iter().flatten().collect::<BTreeSet<_>>().len())]);
        }
    }

    /// The GPUs of the task at the position `local` on its node.
    fn cards(&self, slot: &Slot, local: usize) -> Option<Vec<u32>> {
        let Some(each) = self.tasks_per_gpu() else { return slot.cards.clone() };
        let turn = local / each as usize;
        Some(match &slot.cards {
            Some(cards) => cards.iter().copied().cycle().skip(turn).take(1).collect(),
            None => (0..count("SLURM_GPUS_ON_NODE")?).cycle().skip(turn).take(1).collect(),
        })
    }

    /// The patterns of a task's files. A stream without one passes through `srun`.
    fn patterns(&self, rank: usize, tasks: usize) -> Streams {
        let pattern = |value: Option<&str>| {
            let value = if self.terminal.is_some() { "0" } else { value? };
            match value.parse::<usize>() {
                Ok(only) if only < tasks => (only != rank).then(|| "none".to_owned()),
                _ => (value != "-" && !value.eq_ignore_ascii_case("all")).then(|| value.to_owned()),
            }
        };
        let [input, output, error] = ["input", "output", "error"].map(|name| self.options.text(name));
        Streams { input: pattern(input), output: pattern(output), error: pattern(error.or(output)) }
    }

    /// The tasks in the order of their ranks.
    pub(super) fn launches(&self, layout: &Layout, has_pmi: bool) -> Result<Vec<Launch>> {
        let current = std::env::current_dir().map_err(io("find", "the current directory"))?;
        let directory = self
            .options
            .text("chdir")
            .map_or(current.clone(), |path| current.join(path))
            .display()
            .to_string();
        let (common, cpus, limits) =
            (self.common_variables(layout), self.cpus_of_job(), Limits::of(self.options)?);
        let has_relay =
            variable("SLURM_TASK_PID") == Some(rustix::process::getpgrp().as_raw_nonzero().to_string());
        let launch = |(rank, slot): (usize, &Slot)| {
            let (mut variables, position, tasks) =
                (common.clone(), layout.position(slot), layout.slots.len());
            let ranks = layout.nodes.get(position).map(|(_, ranks)| ranks.as_slice()).unwrap_or_default();
            let local = ranks.partition_point(|other| *other < rank);
            self.add_node(&mut variables, layout, ranks, cpus.get(slot.node).copied());
            set(&mut variables, [("PROCID", &rank), ("LOCALID", &local), ("NODEID", &position)]);
            variables.insert("SLURMD_NODENAME".to_owned(), self.roster.name(slot.node).to_owned());
            if has_pmi {
                set(&mut variables, [("MPI_TYPE", &"pmi2")]);
                let of_pmi =
                    [("RANK", rank.to_string()), ("SIZE", tasks.to_string()), ("JOBID", layout.id())];
                variables.extend(of_pmi.map(|(name, value)| (format!("PMI_{name}"), value)));
            }
            let patterns = self.patterns(rank, tasks);
            let files = task::files(&patterns, &directory, &variables);
            Launch {
                step: layout.step,
                command: self.command.to_vec(),
                directory: directory.clone(),
                variables,
                files: Streams { error: patterns.error.and(files.error), ..files },
                cards: self.cards(slot, local),
                services: Services {
                    rank: has_pmi.then_some(rank),
                    has_terminal: self.terminal.is_some() && rank == 0,
                    limits: limits.clone(),
                    has_relay,
                },
            }
        };
        Ok(layout.slots.iter().enumerate().map(launch).collect())
    }
}
