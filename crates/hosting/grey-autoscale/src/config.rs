//! The file of `grey autoscale`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use grey_api::WorkerShape;
use grey_client::error::Error;
use grey_client::files::reading::read_text;
use grey_client::units;
use grey_document::{Section, Settings};

use crate::size::Size;
use crate::slurm;

const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_NAME_BYTES: usize = 32;
const MINUTE_MS: u64 = 60_000;
/// The time between the deadline of a worker and the end of its machine, in which it returns its tasks.
const RETURN_MS: u64 = MINUTE_MS;
/// The time in which the worker of a new machine gets its first task.
const JOIN_MS: u64 = 15_000;
/// The label that names the pool of a worker.
pub const POOL_LABEL: &str = "pool";

#[derive(Debug)]
pub struct Config {
    /// The directory of the autoscaler's own files.
    pub state: PathBuf,
    /// The addresses at which workers join. Empty for those that the servers advertise.
    pub servers: Vec<String>,
    /// Earlier pools get the tasks first.
    pub pools: Vec<Pool>,
}

#[derive(Debug)]
pub struct Pool {
    pub name: String,
    /// Its largest machine.
    pub size: Size,
    /// Whether each machine has that size, however little its tasks need.
    pub is_whole: bool,
    /// Whether only tasks with devices are a reason to start a machine.
    pub is_for_devices: bool,
    /// Slurm's name for the type of its GPUs.
    pub gpu_type: Option<String>,
    /// The most nodes of one allocation, if Slurm has fewer than `max`.
    nodes: Option<u32>,
    /// The directory of a machine below which its worker keeps its files.
    pub work_dir: Option<String>,
    labels: BTreeMap<String, String>,
    tenants: Vec<String>,
    pub owner: Option<String>,
    /// The machines that stay although they are idle.
    pub min: u32,
    pub max: u32,
    pub max_starting: u32,
    idle_ms: Option<u64>,
    /// The time for which a machine exists.
    pub time_ms: Option<u64>,
    start_timeout_ms: Option<u64>,
    /// The time for which a worker with tasks may be lost before its machine is stopped.
    pub lost_timeout_ms: u64,
    /// The command of a worker, without the options that follow from the pool.
    pub worker: Vec<String>,
    /// Further options of `sbatch`, if the machines are allocations of Slurm.
    pub slurm: Option<Vec<String>>,
    pub start: Vec<String>,
    pub stop: Vec<String>,
}

fn count(text: &str) -> Result<u32, String> {
    text.trim().parse().map_err(|_| format!("a whole number from 0 to {} is expected", u32::MAX))
}

impl Pool {
    /// A wrong value is recorded in `table`, and has a stand-in here.
    fn read(mut table: Section<'_>) -> Pool {
        for (key, example) in [("cpus", "8"), ("memory", "\"32GiB\""), ("max", "10")] {
            if !table.has(key) {
                table.wrong(key, format!("it is required, such as {key} = {example}"));
            }
        }
        let mut kinds = table.section("devices");
        let devices =
            kinds.keys().into_iter().filter_map(|kind| Some((kind.to_owned(), kinds.decimal(kind, count)?)));
        let (worker, slurm) = (table.words("worker"), table.words("slurm"));
        let pool = Pool {
            name: table.required("name", "\"small\"", |name| Ok(name.to_owned())).unwrap_or_default(),
            size: Size {
                cpus: table.decimal("cpus", count).unwrap_or(0),
                memory_bytes: table.decimal("memory", units::size_bytes).unwrap_or(0),
                devices: devices.collect(),
            },
            // Only Slurm lends a part of a machine.
            is_whole: table.flag("whole").unwrap_or(false)
                || !table.has("slurm")
                || slurm::fixes_size(&slurm),
            is_for_devices: table.flag("devices_only").unwrap_or(false),
            gpu_type: table.parsed("gpu_type", |name| Ok(name.to_owned())),
            nodes: table.decimal("nodes", count),
            work_dir: table.parsed("work_dir", |path| Ok(path.to_owned())),
            labels: table.spellings("labels"),
            tenants: table.words("tenants"),
            owner: table.parsed("owner", |name| Ok(name.to_owned())),
            min: table.decimal("min", count).unwrap_or(0),
            max: table.decimal("max", count).unwrap_or(0),
            max_starting: table.decimal("max_starting", count).unwrap_or(16),
            idle_ms: table.decimal("idle", units::duration_ms),
            time_ms: table.decimal("time", units::duration_ms),
            start_timeout_ms: table.decimal("start_timeout", units::duration_ms),
            lost_timeout_ms: table.decimal("lost_timeout", units::duration_ms).unwrap_or(5 * MINUTE_MS),
            worker: if table.has("worker") { worker } else { ["grey", "worker"].map(str::to_owned).into() },
            slurm: table.has("slurm").then_some(slurm),
            start: table.words("start"),
            stop: table.words("stop"),
        };
        table.end();
        pool
    }

    /// The most machines of one allocation.
    pub fn most_together(&self) -> Option<u32> {
        self.slurm.is_some().then(|| self.nodes.unwrap_or(u32::MAX).min(self.max).max(1))
    }

    pub fn idle_ms(&self) -> u64 {
        self.idle_ms.unwrap_or(5 * MINUTE_MS)
    }

    /// The time in which a machine must join. An allocation may wait for days in the queue of Slurm.
    pub fn start_timeout_ms(&self) -> u64 {
        self.start_timeout_ms.unwrap_or(if self.slurm.is_some() { 7 * 24 * 60 } else { 10 } * MINUTE_MS)
    }

    /// The time from the start of a machine to the deadline of its worker.
    pub fn lifetime_ms(&self) -> Option<u64> {
        self.time_ms.map(|time_ms| time_ms.saturating_sub(RETURN_MS))
    }

    /// The worker of a new machine of this size.
    pub fn shape(&self, size: &Size) -> WorkerShape {
        let mut labels = self.labels.clone();
        labels.entry(POOL_LABEL.to_owned()).or_insert_with(|| self.name.clone());
        WorkerShape {
            cpu_millicores: u64::from(size.cpus) * 1_000,
            memory_bytes: size.memory_bytes,
            devices: size.devices.clone(),
            labels,
            tenants: self.tenants.clone(),
            time_left_ms: self.lifetime_ms().map(|lifetime_ms| lifetime_ms.saturating_sub(JOIN_MS)),
        }
    }

    fn problem(&self) -> Option<&'static str> {
        let is_plain = |letter: u8| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == b'-';
        let is_name = self.name.starts_with(|first: char| first.is_ascii_lowercase())
            && self.name.bytes().all(is_plain);
        let has_commands = !self.start.is_empty() || !self.stop.is_empty();
        let rules = [
            (
                is_name && self.name.len() <= MAX_NAME_BYTES,
                "`name` must be a letter and up to 31 more of a-z, 0-9 and `-`",
            ),
            (self.size.cpus > 0 && self.size.memory_bytes > 0, "`cpus` and `memory` must be above 0"),
            (self.min <= self.max, "`min` must not exceed `max`"),
            ((1..=256).contains(&self.max_starting), "`max_starting` must be from 1 to 256"),
            (
                self.idle_ms() >= 1_000 && self.start_timeout_ms() >= 1_000 && self.lost_timeout_ms >= 1_000,
                "`idle`, `start_timeout` and `lost_timeout` must be at least 1s",
            ),
            (self.time_ms.is_none_or(|time_ms| time_ms >= 2 * RETURN_MS), "`time` must be at least 2m"),
            (!self.is_for_devices || !self.size.devices.is_empty(), "`devices_only` needs `devices`"),
            (
                self.work_dir.as_ref().is_none_or(|path| path.starts_with('/')),
                "`work_dir` must be an absolute path on the machines",
            ),
            (
                self.slurm.is_some() || (self.gpu_type.is_none() && self.nodes.is_none()),
                "`gpu_type` and `nodes` need `slurm`",
            ),
            (self.nodes != Some(0), "`nodes` must be above 0"),
            (!self.worker.is_empty(), "`worker` must be a command, such as [\"grey\", \"worker\"]"),
            (
                self.slurm.is_some() || !self.start.is_empty(),
                "it needs `slurm = []`, or a command in `start`",
            ),
            (
                self.slurm.is_none() || !has_commands,
                "it can have `slurm`, or `start` and `stop`, but not both",
            ),
            (
                self.slurm.is_none() || self.time_ms.is_some(),
                "`slurm` needs the `time` of an allocation, such as \"4h\"",
            ),
        ];
        rules.into_iter().find(|(holds, _)| !holds).map(|(_, problem)| problem)
    }
}

impl Config {
    pub fn read(path: &Path) -> Result<Config, Error> {
        let text = read_text(path, MAX_FILE_BYTES)?;
        let mut config = Config::parse(&String::from_utf8_lossy(&text)).map_err(|problem| {
            Error::usage(format!("{}: {}", path.display(), problem.trim_end()))
                .hint("docs/operate/autoscale.md lists the keys")
        })?;
        config.state = match path.parent() {
            Some(directory) if !config.state.as_os_str().is_empty() => directory.join(&config.state),
            _ => path.with_extension("state"),
        };
        // The machines write their logs there.
        config.state = std::path::absolute(&config.state)
            .map_err(|error| Error::io("find", config.state.display(), &error))?;
        Ok(config)
    }

    pub fn pool(&self, name: &str) -> Option<&Pool> {
        self.pools.iter().find(|pool| pool.name == name)
    }

    pub(super) fn parse(text: &str) -> Result<Config, String> {
        let read = |mut file: Section<'_>| {
            if !file.has("pool") {
                file.wrong("pool", "it is required; begin each pool with [[pool]]");
            }
            let config = Config {
                state: file.parsed("state", |path| Ok(PathBuf::from(path))).unwrap_or_default(),
                servers: file.words("servers"),
                pools: file.one_or_more_tables("pool").into_iter().map(Pool::read).collect(),
            };
            file.end();
            Some(config)
        };
        let config =
            text.parse::<Settings>().and_then(|file| file.read(read)).map_err(|error| error.to_string())?;
        for (place, pool) in config.pools.iter().enumerate() {
            let is_repeated = config.pools.iter().take(place).any(|earlier| earlier.name == pool.name);
            if let Some(problem) =
                pool.problem().or(is_repeated.then_some("an earlier pool has the same name"))
            {
                return Err(format!("pool `{}`: {problem}", pool.name));
            }
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Pool {
        /// A pool with these further keys.
        pub fn with(keys: &str) -> Pool {
            let text = format!("[[pool]]\nname = 'a'\ncpus = 4\nmemory = '8GiB'\nmax = 10\n{keys}");
            Config::parse(&text).unwrap().pools.remove(0)
        }
    }

    #[test]
    fn file_is_as_lenient_as_a_task_file() {
        let text = "[pool]\nname = 'a'\ncpus = '4'\nmemory = '8GiB'\nmax = 2\nlabels = { gen = 3.10 }\nstart = ['up', 1]";
        let pool = Config::parse(text).unwrap().pools.remove(0);
        assert_eq!((pool.size.cpus, pool.labels["gen"].as_str(), pool.start[1].as_str()), (4, "3.10", "1"));
    }

    #[test]
    fn wrong_pool_is_refused_with_its_name_and_the_rule() {
        let pool = "[[pool]]\nname = 'a'\ncpus = 4\nmemory = '8GiB'\nmax = 2\n";
        for (rest, problem) in [
            ("", "pool `a`: it needs `slurm = []`"),
            ("slurm = []", "`slurm` needs the `time`"),
            ("slurm = []\ntime = '1h'\nstart = ['x']", "but not both"),
            ("start = ['x']\nmin = 3", "`min` must not exceed"),
            ("start = ['x']\nidel = '1m'", "did you mean `idle`?"),
            ("idle = 300", "a time needs a number and a unit"),
            ("start = 'up -n 1'", "[\"up\", \"-n\", \"1\"]"),
            ("min =\u{a0}1", "no-break space"),
            ("```", "fence"),
            ("start = ['x']\nidle = 'soon'", "line 7"),
            (&format!("start = ['x']\n{pool}start = ['x']"), "same name"),
        ] {
            let refused = Config::parse(&format!("{pool}{rest}")).unwrap_err();
            assert!(refused.contains(problem), "{refused}");
        }
    }
}
