//! The nodes and tasks of a step, from its options and the variables of its job.

use grey_sbatch::{Gpus, Memory};

use super::Step;
use super::settings::{number, patience_seconds, setting};
use crate::error::{Result, refuse};
use crate::inside::allocation::{StepSize, Wishes};
use crate::inside::variables::count;
use crate::text::variable;

impl Step<'_> {
    /// The CPUs that the job has on each node.
    pub(super) fn cpus_of_job(&self) -> Vec<u32> {
        let list = variable("SLURM_JOB_CPUS_PER_NODE").unwrap_or_default();
        let runs = list.split(',').filter_map(|run| {
            let (cpus, times) = run.trim_end_matches(')').split_once("(x").unwrap_or((run, "1"));
            Some(std::iter::repeat_n(cpus.parse::<u32>().ok()?, times.parse().ok()?))
        });
        runs.flatten().take(self.roster.nodes.len()).collect()
    }

    /// The CPUs of each task, if the step itself names them.
    pub(super) fn own_cpus(&self) -> Option<u32> {
        self.options.cpus_per_task.or(count("SRUN_CPUS_PER_TASK")).filter(|cpus| *cpus > 0)
    }

    pub(super) fn tasks_per_gpu(&self) -> Option<u32> {
        self.options.tasks_per_gpu.or(count("SLURM_NTASKS_PER_GPU")).filter(|tasks| *tasks > 0)
    }

    /// The nodes that the step may use, and those of `--nodelist`.
    fn nodes(&self) -> Result<(Vec<usize>, Vec<usize>)> {
        let Step { options, roster, .. } = self;
        let relative = options.text("relative").map(|text| number("relative", text)).transpose()?;
        let candidates: Vec<usize> = (0..roster.nodes.len())
            .filter(|node| options.excluded.iter().all(|name| name != roster.name(*node)))
            .skip(relative.unwrap_or(0) as usize)
            .collect();
        let mut required = Vec::new();
        for name in &options.named {
            let by_name = candidates.iter().find(|node| roster.name(**node) == name);
            let has_address = |node: &&usize| {
                roster.nodes.get(**node).is_some_and(|(_, own)| own.ip().to_string() == *name)
            };
            match by_name.or_else(|| candidates.iter().find(has_address)) {
                Some(node) if required.contains(node) => {}
                Some(node) => required.push(*node),
                None => {
                    return refuse(format!(
                        "the node {name} does not belong to the job, or is excluded; SLURM_JOB_NODELIST has its nodes"
                    ));
                }
            }
        }
        Ok((candidates, required))
    }

    /// The number of tasks on as many nodes as `spread`.
    fn tasks(&self, candidates: &[usize], spread: u32) -> u32 {
        let (options, inherited) = (self.options, count("SLURM_NTASKS").filter(|tasks| *tasks > 0));
        if let Some(tasks) = options.tasks {
            return tasks;
        }
        let gpus = match options.gpus {
            Some(Gpus::PerJob(count)) => Some(count),
            Some(Gpus::PerNode(count)) => Some(count.saturating_mul(spread)),
            _ => count("SLURM_GPUS_ON_NODE").map(|count| count.saturating_mul(spread)),
        };
        let per_node = options.tasks_per_node.or(options.nodes.and(count("SLURM_NTASKS_PER_NODE")));
        if let Some((each, times)) = options.tasks_per_gpu.zip(gpus).or(per_node.zip(Some(spread))) {
            let tasks = each.saturating_mul(times).max(1);
            if let Some(all) = inherited.filter(|all| *all != tasks) {
                self.remark(&format!("the step has {tasks} task(s), where Slurm 22.05 asks for all {all} of the job; set the number with -n"));
            }
            return tasks;
        }
        let filling = self.own_cpus().map(|each| {
            let cpus = self.cpus_of_job();
            let of_nodes = candidates.iter().take(spread as usize).filter_map(|node| cpus.get(*node));
            of_nodes.map(|cpus| cpus / each).fold(0, u32::saturating_add).max(spread)
        });
        inherited.or(filling).unwrap_or(spread)
    }

    pub(super) fn size(&self) -> Result<StepSize> {
        let (options, (mut candidates, mut required)) = (self.options, self.nodes()?);
        let available = u32::try_from(candidates.len()).unwrap_or(u32::MAX);
        let (least, most) = options.nodes.unwrap_or((1, available));
        let tasks = self.tasks(&candidates, most.min(available)).max(1);
        if least.min(tasks) > available {
            return refuse(format!("Only allocated {available} nodes asked for {least}"));
        }
        let nodes = most.min(available).min(tasks);
        if options.tasks_per_node.is_some_and(|each| each < tasks.div_ceil(nodes)) {
            self.remark(&format!(
                "--ntasks-per-node is too small for {tasks} tasks on {nodes} node(s), and is ignored"
            ));
        }
        if required.len() > nodes as usize {
            self.remark(&format!("the step uses only the first {nodes} node(s) of --nodelist"));
            required.truncate(nodes as usize);
        }
        if options.has("relative") {
            candidates.truncate(nodes as usize);
        }
        let cpus = self.own_cpus().or(count("SLURM_CPUS_PER_TASK")).unwrap_or(1);
        Ok(StepSize {
            tasks,
            cpus_per_task: if setting(options, "overcommit", "OVERCOMMIT").is_some() { 0 } else { cpus },
            gpus: options.gpus.or(count("SLURM_GPUS_PER_TASK").map(Gpus::PerTask)),
            nodes: (options.nodes.is_some() || options.tasks_per_node.is_some()).then_some(nodes),
            candidates,
            // A step inside of a step would wait for itself.
            overlaps: setting(options, "overlap", "OVERLAP").or(variable("SLURM_STEP_ID")).is_some(),
            wishes: Wishes {
                required,
                plane: self.settings.turns.map(|(_, ranks)| ranks),
                patience_seconds: patience_seconds(options)?,
                memory_mib: if let Some(Memory::PerNode(size)) = options.memory { size } else { 0 },
                is_exclusive: options.has("exclusive") || options.has("exact"),
            },
        })
    }
}
