//! The values of the options of `sbatch`, `srun` and `salloc`.

use std::collections::BTreeMap;
use std::io::Read;

use serde::{Deserialize, Serialize};

use crate::array::Array;
use crate::error::OptionError;
use crate::features::Features;
use crate::getopt::Given;
use crate::tables::{SBATCH_OPTIONS, Treatment, treatment};
use crate::values::{hosts, list, mebibytes, seconds, signal};

/// The most bytes of a file with names of nodes.
const MAX_NODE_FILE_BYTES: u64 = 4 << 20;

/// Mebibytes of memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Memory {
    PerNode(u64),
    PerCpu(u64),
    PerGpu(u64),
}

/// A number of GPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gpus {
    PerJob(u32),
    PerNode(u32),
    PerTask(u32),
}

/// A signal before the time limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warning {
    pub signal: u8,
    pub before_seconds: u32,
    /// Whether the script gets it instead of the tasks of `srun`.
    pub is_for_script: bool,
}

/// The result that a job needs from an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    Ok,
    NotOk,
    Any,
}

/// The options of a job or a step. A later option replaces an earlier one.
#[derive(Debug, Clone, Default)]
pub struct JobOptions {
    /// The least and the most nodes.
    pub nodes: Option<(u32, u32)>,
    pub tasks: Option<u32>,
    pub tasks_per_node: Option<u32>,
    pub tasks_per_gpu: Option<u32>,
    pub cpus_per_task: Option<u32>,
    pub cpus_per_gpu: Option<u32>,
    pub min_cpus: u32,
    pub memory: Option<Memory>,
    pub disk_mib: Option<u64>,
    /// The GPUs of a step: those of each task if they are given, or else the last number.
    pub gpus: Option<Gpus>,
    pub(crate) gpus_per_job: u32,
    pub(crate) gpus_per_node: u32,
    pub(crate) gpus_per_task: u32,
    pub gpu_model: Option<String>,
    /// The shards of `--gres`. Only Slurm's configuration knows their size, so a whole GPU stands in for them.
    pub shards: Option<u32>,
    /// Other generic resources of each node.
    pub devices: BTreeMap<String, u32>,
    pub features: Features,
    /// The nodes of `--nodelist` or `--nodefile`, as they are written.
    pub named: Vec<String>,
    pub excluded: Vec<String>,
    /// The time limit; 0 for none.
    pub seconds: Option<u64>,
    pub warning: Option<Warning>,
    pub array: Option<Array>,
    pub dependencies: Vec<(Condition, u64)>,
    pub is_singleton: bool,
    pub nice: Option<i32>,
    pub appends: Option<bool>,
    pub may_requeue: Option<bool>,
    /// The names of the options that change nothing.
    pub ignored: Vec<&'static str>,
    texts: BTreeMap<&'static str, String>,
    /// The tables of the command; by default those of `sbatch`.
    tables: Option<&'static [&'static str]>,
}

impl JobOptions {
    /// No options yet, for the command with these tables.
    pub fn of(tables: &'static [&'static str]) -> JobOptions {
        JobOptions { tables: Some(tables), ..JobOptions::default() }
    }

    /// The value of an option as it is written.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(String::as_str)
    }

    pub fn has(&self, name: &str) -> bool {
        self.texts.contains_key(name)
    }

    /// Adds an option.
    ///
    /// # Errors
    /// When its value is invalid, or Grey cannot honour it.
    pub fn apply(&mut self, given: &Given) -> Result<(), OptionError> {
        let value = given.value.as_str();
        let number = |text: &str| {
            text.parse()
                .ok()
                .filter(|count| *count > 0)
                .ok_or_else(|| given.invalid("a number of at least 1"))
        };
        let size =
            || mebibytes(value).ok_or_else(|| given.invalid("a whole number with K, M, G or T, such as 4G"));
        match given.name {
            "nodes" => {
                let (least, most) = value.split_once('-').unwrap_or((value, value));
                let nodes = Some((number(least)?, number(most)?)).filter(|(least, most)| least <= most);
                self.nodes = Some(nodes.ok_or_else(|| given.invalid("the lower number first"))?);
            }
            "ntasks" => self.tasks = Some(number(value)?),
            "ntasks-per-node" => self.tasks_per_node = Some(number(value)?),
            "ntasks-per-gpu" => self.tasks_per_gpu = Some(number(value)?),
            "cpus-per-task" => self.cpus_per_task = Some(number(value)?),
            "cpus-per-gpu" => self.cpus_per_gpu = Some(number(value)?),
            "mincpus" => self.min_cpus = number(value)?,
            "mem" => self.memory = Some(Memory::PerNode(size()?)),
            "mem-per-cpu" => self.memory = Some(Memory::PerCpu(size()?)),
            "mem-per-gpu" => self.memory = Some(Memory::PerGpu(size()?)),
            "tmp" => self.disk_mib = Some(size()?),
            "gres" => self.read_generic_resources(given)?,
            "gpus" => self.read_gpus(given, value, Gpus::PerJob)?,
            "gpus-per-node" => self.read_gpus(given, value, Gpus::PerNode)?,
            "gpus-per-task" => self.read_gpus(given, value, Gpus::PerTask)?,
            "constraint" => self.features = Features::of(given)?,
            "nodelist" | "nodefile" => self.named = nodes(given)?,
            "exclude" => self.excluded = nodes(given)?,
            "distribution" if !is_known_distribution(value) => {
                return Err(given.unsupported("Grey has block, cyclic and plane=SIZE"));
            }
            "time" => {
                self.seconds =
                    Some(seconds(value).ok_or_else(|| given.invalid("minutes, HH:MM:SS or DAYS-HH:MM:SS"))?)
            }
            "signal" => {
                self.warning = Some(
                    warning(value).ok_or_else(|| given.invalid("[B:]SIGNAL[@SECONDS], such as B:USR1@90"))?,
                )
            }
            "array" => self.array = Some(Array::parse(value).ok_or_else(|| given.invalid(Array::EXPECTED))?),
            "dependency" => self.read_dependencies(given)?,
            "nice" if value.is_empty() => self.nice = Some(100),
            "nice" => self.nice = Some(value.parse().map_err(|_| given.invalid("a whole number"))?),
            "open-mode" if value.starts_with(['a', 'A', 't', 'T']) => {
                self.appends = Some(value.starts_with(['a', 'A']))
            }
            "open-mode" => return Err(given.invalid("append or truncate")),
            "requeue" | "no-requeue" => self.may_requeue = Some(given.name == "requeue"),
            "workdir" => self.apply(&Given { name: "chdir", ..given.clone() })?,
            name => match treatment(self.tables.unwrap_or(SBATCH_OPTIONS), name) {
                Treatment::Refused => refuse(given)?,
                Treatment::Ignored if !self.has(name) => self.ignored.push(name),
                Treatment::Ignored | Treatment::Honoured => {}
            },
        }
        self.texts.insert(given.name, given.value.clone());
        Ok(())
    }

    /// Reads `2`, `a100:2` or `a100`.
    fn read_gpus(&mut self, given: &Given, text: &str, unit: fn(u32) -> Gpus) -> Result<(), OptionError> {
        let is_model = text.contains(char::is_alphabetic);
        let (model, count) = text.split_once(':').unwrap_or(if is_model { (text, "1") } else { ("", text) });
        let count = count.parse().map_err(|_| given.invalid("GPUs of 1 model, such as 2 or a100:2"))?;
        let gpus = unit(count);
        match gpus {
            Gpus::PerJob(count) => self.gpus_per_job = count,
            Gpus::PerNode(count) => self.gpus_per_node = count,
            Gpus::PerTask(count) => self.gpus_per_task = count,
        }
        self.gpus = Some(if self.gpus_per_task > 0 { Gpus::PerTask(self.gpus_per_task) } else { gpus });
        // A number in another unit does not take the model back.
        if !model.is_empty() || self.has(given.name) {
            self.gpu_model = Some(model.to_owned()).filter(|model| !model.is_empty() && count > 0);
        }
        Ok(())
    }

    fn read_generic_resources(&mut self, given: &Given) -> Result<(), OptionError> {
        self.devices.clear();
        self.shards = None;
        if given.value.matches("gpu:").count() > 1 {
            return Err(given.unsupported("all GPUs of a job must be of the same model"));
        }
        for entry in list(&given.value) {
            let entry =
                ["gres:", "gres/"].iter().find_map(|start| entry.strip_prefix(start)).unwrap_or(entry);
            match entry.split_once(':').unwrap_or((entry, "1")) {
                ("gpu", rest) => self.read_gpus(given, rest, Gpus::PerNode)?,
                ("shard", rest) => {
                    self.shards = Some(rest.parse().map_err(|_| given.invalid("a number, as in shard:2"))?);
                    self.read_gpus(given, "1", Gpus::PerNode)?;
                }
                ("mps", _) => return Err(given.unsupported("Grey starts no MPS server; use --gres=gpu")),
                ("none" | "NONE", _) => self.read_gpus(given, "0", Gpus::PerNode)?,
                (kind, count) => {
                    let advice =
                        "generic resources are numbers of devices, as in fpga:2; --tmp reserves disk space";
                    self.devices
                        .insert(kind.to_owned(), count.parse().map_err(|_| given.unsupported(advice))?);
                }
            }
        }
        Ok(())
    }

    fn read_dependencies(&mut self, given: &Given) -> Result<(), OptionError> {
        let advice =
            "Grey has afterok, afternotok, afterany and singleton, for whole jobs and joined by commas";
        if given.value.contains(['?', '_', '+']) {
            return Err(given.unsupported(advice));
        }
        (self.dependencies, self.is_singleton) = (Vec::new(), false);
        // An id without a type has that of the entry before it.
        let mut condition = Condition::Any;
        for entry in list(&given.value.to_ascii_lowercase()) {
            let (kind, jobs) = entry.split_once(':').unwrap_or(("", entry));
            condition = match kind {
                "" if jobs == "singleton" => {
                    self.is_singleton = true;
                    continue;
                }
                "" => condition,
                "afterok" => Condition::Ok,
                "afternotok" => Condition::NotOk,
                "afterany" => Condition::Any,
                _ => return Err(given.unsupported(advice)),
            };
            for job in jobs.split(':') {
                self.dependencies
                    .push((condition, job.parse().map_err(|_| given.invalid("ids, as in afterok:12:13"))?));
            }
        }
        Ok(())
    }
}

fn warning(text: &str) -> Option<Warning> {
    let (flags, rest) = text.rsplit_once(':').unwrap_or(("", text));
    let (name, before) = rest.split_once('@').unwrap_or((rest, "60"));
    flags.chars().all(|flag| "BbRr:".contains(flag)).then_some(())?;
    Some(Warning {
        signal: signal(name)?,
        before_seconds: before.parse().ok()?,
        is_for_script: flags.contains(['B', 'b']),
    })
}

/// The names of a list of hosts, or of a file with such lists. A value with a slash is a path.
fn nodes(given: &Given) -> Result<Vec<String>, OptionError> {
    let invalid = || given.invalid("at most 65,536 names of nodes, as in n[1-4],gpu1");
    if given.name != "nodefile" && !given.value.contains('/') {
        return hosts(&given.value).ok_or_else(invalid);
    }
    let text = std::fs::File::open(&given.value)
        .and_then(|file| std::io::read_to_string(file.take(MAX_NODE_FILE_BYTES + 1)))
        .map_err(|error| OptionError::Unreadable {
            written: given.written.clone(),
            reason: error.to_string(),
        })?;
    let lines: Vec<&str> = text.lines().filter_map(|line| line.split('#').next()).collect();
    let is_whole = text.len() as u64 <= MAX_NODE_FILE_BYTES;
    hosts(&lines.join(",")).filter(|names| is_whole && !names.is_empty()).ok_or_else(invalid)
}

/// The parts after a colon distribute tasks over sockets and cores, to which Grey binds nothing.
fn is_known_distribution(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    let over_nodes = value.split([':', ',']).next().unwrap_or_default();
    let plane = over_nodes.strip_prefix("plane=").and_then(|size| size.parse::<u32>().ok());
    (["block", "cyclic", "*"].contains(&over_nodes) || plane > Some(0)) && !value.ends_with(",pack")
}

fn refuse(given: &Given) -> Result<(), OptionError> {
    Err(given.unsupported(match (given.name, given.value.as_str()) {
        ("begin", "now") | ("mpi", "none") | ("clusters", "grey" | "all") | ("core-spec", "0") => {
            return Ok(());
        }
        ("begin" | "hold" | "deadline", _) => "a job starts when it can; use --dependency or `grey schedule`",
        ("mpi", _) => "it is an option of srun",
        ("clusters", _) => "choose the cluster with GREY_CONTEXT",
        ("licenses", _) => "declare them as devices of workers, and use --gres",
        ("reservation", _) => "choose workers with --partition or --nodelist",
        ("uid" | "gid", _) => "an operator chooses the user of your jobs, with `grey user map`",
        ("container", _) => "use `grey run --image`",
        ("gpus-per-socket", _) => "use --gpus-per-node",
        ("tres-per-task", _) => "use --cpus-per-task and --gpus-per-task",
        ("overcommit", _) => "a job reserves a CPU for each task; use it with srun inside of the job",
        ("export-file", _) => "use --export",
        _ => "Grey has no equivalent; remove the option",
    }))
}
