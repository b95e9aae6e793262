//! The options of `sbatch` and `srun`. Grey honours an option, ignores it with a note if it changes no result, or
//! refuses it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::array::Array;
use crate::error::OptionError;
use crate::getopt::{Given, entries};
use crate::values::{list, mebibytes, seconds, signal};

const COMMON: &str = "J,job-name= A,account= p,partition= C,constraint= N,nodes= n,ntasks= ntasks-per-node= \
    tasks-per-node= c,cpus-per-task= cpus-per-gpu= mincpus= mem= mem-per-cpu= mem-per-gpu= tmp= gres= G,gpus= \
    gpus-per-node= gpus-per-task= exclusive? t,time= signal= d,dependency= nice? D,chdir= export= i,input= o,output= \
    e,error= open-mode= comment= Q,quiet";
const OF_SBATCH: &str = "a,array= wrap= parsable W,wait requeue no-requeue test-only workdir=";
const OF_SRUN: &str = "l,label u,unbuffered K,kill-on-bad-exit? overlap exact r,relative= jobid=";

/// Options that change no result.
const IGNORED: &str = "mail-type= mail-user= q,qos= wckey= time-min= hint= threads-per-core= ntasks-per-core= \
    ntasks-per-socket= cores-per-socket= sockets-per-node= B,extra-node-info= cpu-bind= cpu_bind= mem-bind= gpu-bind= \
    gres-flags= cpu-freq= gpu-freq= switches= contiguous spread-job use-min-nodes prefer= s,oversubscribe profile= \
    acctg-freq= wait-all-nodes= kill-on-invalid-dep= ignore-pbs propagate? get-user-env? v,verbose h,help V,version";

/// Options that Grey cannot honour, unless they name the default.
const REFUSED: &str = "b,begin= H,hold deadline= w,nodelist= x,exclude= F,nodefile= m,distribution= mpi= pty \
    M,clusters= L,licenses= reservation= uid= gid= priority= container= O,overcommit k,no-kill? export-file= \
    ntasks-per-gpu= gpus-per-socket= multi-prog bb= bbf= reboot S,core-spec= network= prolog= epilog= task-prolog= \
    task-epilog= het-group= bcast? x11?";

/// The tables of `sbatch`. The first 2 have the honoured options.
pub const SBATCH_OPTIONS: &[&str] = &[COMMON, OF_SBATCH, IGNORED, REFUSED];
/// The same for `srun`.
pub const SRUN_OPTIONS: &[&str] = &[COMMON, OF_SRUN, IGNORED, REFUSED];

/// Mebibytes of memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Memory {
    PerNode(u64),
    PerCpu(u64),
    PerGpu(u64),
}

/// A number of graphics cards.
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
    pub cpus_per_task: Option<u32>,
    pub cpus_per_gpu: Option<u32>,
    pub min_cpus: u32,
    pub memory: Option<Memory>,
    pub disk_mib: Option<u64>,
    pub gpus: Option<Gpus>,
    pub gpu_model: Option<String>,
    /// Other generic resources of each node.
    pub devices: BTreeMap<String, u32>,
    /// The labels that stand for `--constraint`.
    pub features: BTreeMap<String, String>,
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
}

impl JobOptions {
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
            text.parse().ok().filter(|count| *count > 0).ok_or_else(|| given.invalid("a number from 1 on"))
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
            "ntasks-per-node" | "tasks-per-node" => self.tasks_per_node = Some(number(value)?),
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
            "constraint" => self.features = features(given)?,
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
            "workdir" => return self.apply(&Given { name: "chdir", ..given.clone() }),
            name if entries(REFUSED).any(|option| option.name == name) => refuse(given)?,
            name if entries(IGNORED).any(|option| option.name == name) && !self.has(name) => {
                self.ignored.push(name)
            }
            _ => {}
        }
        self.texts.insert(given.name, given.value.clone());
        Ok(())
    }

    /// Reads `2`, `a100:2` or `a100`.
    fn read_gpus(&mut self, given: &Given, text: &str, unit: fn(u32) -> Gpus) -> Result<(), OptionError> {
        let is_model = !text.starts_with(|first: char| first.is_ascii_digit());
        let (model, count) = text.split_once(':').unwrap_or(if is_model { (text, "1") } else { ("", text) });
        self.gpus =
            Some(unit(count.parse().map_err(|_| given.invalid("cards of 1 model, such as 2 or a100:2"))?));
        self.gpu_model = Some(model.to_owned()).filter(|model| !model.is_empty());
        Ok(())
    }

    fn read_generic_resources(&mut self, given: &Given) -> Result<(), OptionError> {
        self.devices.clear();
        if given.value.matches("gpu:").count() > 1 {
            return Err(given.unsupported("the cards of a job have 1 model"));
        }
        for entry in list(&given.value) {
            match entry.split_once(':').unwrap_or((entry, "1")) {
                ("gpu", rest) => self.read_gpus(given, rest, Gpus::PerNode)?,
                ("none" | "NONE", _) => self.gpus = Some(Gpus::PerNode(0)),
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

fn features(given: &Given) -> Result<BTreeMap<String, String>, OptionError> {
    if given.value.contains(['|', '*', '[', '(']) {
        return Err(given.unsupported("a job needs all of its features, as in avx2&ssd"));
    }
    let features = given.value.split(['&', ',']).filter(|feature| !feature.is_empty());
    let labels = features.map(|feature| feature.split_once('=').unwrap_or((feature, "true")));
    Ok(labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

fn refuse(given: &Given) -> Result<(), OptionError> {
    Err(given.unsupported(match (given.name, given.value.as_str()) {
        ("begin", "now") | ("mpi", "none") | ("exclude", "") => return Ok(()),
        ("distribution", value) if value.starts_with("block") => return Ok(()),
        ("begin" | "hold" | "deadline", _) => "a job starts when it can; use --dependency or `grey schedule`",
        ("nodelist" | "exclude" | "nodefile", _) => "choose workers by --partition or --constraint",
        ("distribution", _) => "tasks are distributed in blocks",
        ("mpi", _) => "Grey has no PMI; use mpirun within 1 node",
        ("pty", _) => "open a shell in a running job with `grey task exec -it`",
        ("clusters", _) => "choose the cluster with GREY_CONTEXT",
        ("licenses", _) => "declare them as devices of workers, and use --gres",
        ("uid" | "gid", _) => "a job runs as other tasks of Grey do",
        ("priority", _) => "use --nice",
        ("container", _) => "use `grey run --image`",
        ("ntasks-per-gpu" | "gpus-per-socket", _) => "use --ntasks and --gpus-per-node",
        ("export-file", _) => "use --export",
        _ => "Grey has nothing like it; remove the option",
    }))
}
