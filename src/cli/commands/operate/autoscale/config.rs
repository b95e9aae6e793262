//! The file of `grey autoscale`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use grey_api::WorkerShape;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::cli::error::CliError;
use crate::cli::files::reading::read_text;
use crate::cli::units;

const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_NAME_BYTES: usize = 32;
const MINUTE_MS: u64 = 60_000;
/// The time between the deadline of a worker and the end of its machine, in which it returns its tasks.
const RETURN_MS: u64 = MINUTE_MS;
/// The label that names the pool of a worker.
const POOL_LABEL: &str = "pool";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The directory of the autoscaler's own files.
    #[serde(default)]
    pub state: PathBuf,
    /// The addresses at which workers join. Empty for those that the servers advertise.
    #[serde(default)]
    pub servers: Vec<String>,
    /// Earlier pools get the tasks first.
    #[serde(rename = "pool")]
    pub pools: Vec<Pool>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pool {
    pub name: String,
    pub cpus: u32,
    #[serde(rename = "memory", deserialize_with = "size")]
    pub memory_bytes: u64,
    #[serde(default)]
    pub devices: BTreeMap<String, u32>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    tenants: Vec<String>,
    /// The machines that stay although they are idle.
    #[serde(default)]
    pub min: u32,
    pub max: u32,
    #[serde(default = "default_max_starting")]
    pub max_starting: u32,
    #[serde(default, rename = "idle", deserialize_with = "time")]
    idle_ms: Option<u64>,
    /// The time for which a machine exists.
    #[serde(default, rename = "time", deserialize_with = "time")]
    pub time_ms: Option<u64>,
    #[serde(default, rename = "start_timeout", deserialize_with = "time")]
    start_timeout_ms: Option<u64>,
    /// The command of a worker, without the options that follow from the pool.
    #[serde(default = "default_worker")]
    pub worker: Vec<String>,
    /// Further options of `sbatch`, if the machines are allocations of Slurm.
    pub slurm: Option<Vec<String>>,
    #[serde(default)]
    pub start: Vec<String>,
    #[serde(default)]
    pub stop: Vec<String>,
}

fn default_max_starting() -> u32 {
    16
}

fn default_worker() -> Vec<String> {
    ["grey", "worker"].map(str::to_owned).into()
}

fn size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    units::size_bytes(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    units::duration_ms(&String::deserialize(deserializer)?).map(Some).map_err(D::Error::custom)
}

impl Pool {
    pub fn idle_ms(&self) -> u64 {
        self.idle_ms.unwrap_or(5 * MINUTE_MS)
    }

    /// The time in which a machine must join. An allocation may wait for days in the queue of Slurm.
    pub fn start_timeout_ms(&self) -> u64 {
        self.start_timeout_ms.unwrap_or(if self.slurm.is_some() { 7 * 24 * 60 } else { 10 } * MINUTE_MS)
    }

    pub fn shape(&self) -> WorkerShape {
        let mut labels = self.labels.clone();
        labels.entry(POOL_LABEL.to_owned()).or_insert_with(|| self.name.clone());
        WorkerShape {
            cpu_millicores: u64::from(self.cpus) * 1_000,
            memory_bytes: self.memory_bytes,
            devices: self.devices.clone(),
            labels,
            tenants: self.tenants.clone(),
            time_left_ms: self.time_ms.map(|time_ms| time_ms.saturating_sub(RETURN_MS)),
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
            (self.cpus > 0 && self.memory_bytes > 0, "`cpus` and `memory` must be above 0"),
            (self.min <= self.max, "`min` must not exceed `max`"),
            ((1..=256).contains(&self.max_starting), "`max_starting` must be from 1 to 256"),
            (
                self.idle_ms() >= 1_000 && self.start_timeout_ms() >= 1_000,
                "`idle` and `start_timeout` must be at least 1s",
            ),
            (self.time_ms.is_none_or(|time_ms| time_ms >= 2 * RETURN_MS), "`time` must be at least 2m"),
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
    pub fn read(path: &Path) -> Result<Config, CliError> {
        let text = read_text(path, MAX_FILE_BYTES)?;
        let mut config = Config::parse(&String::from_utf8_lossy(&text)).map_err(|problem| {
            CliError::usage(format!("{}: {}", path.display(), problem.trim_end()))
                .hint("docs/operate/autoscale.md lists the keys")
        })?;
        config.state = match path.parent() {
            Some(directory) if !config.state.as_os_str().is_empty() => directory.join(&config.state),
            _ => path.with_extension("state"),
        };
        Ok(config)
    }

    pub(super) fn parse(text: &str) -> Result<Config, String> {
        let config: Config = toml::from_str(text).map_err(|error| error.to_string())?;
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

    #[test]
    fn wrong_pool_is_refused_with_its_name_and_the_rule() {
        let pool = "[[pool]]\nname = 'a'\ncpus = 4\nmemory = '8GiB'\nmax = 2\n";
        for (rest, problem) in [
            ("", "pool `a`: it needs `slurm = []`"),
            ("slurm = []", "`slurm` needs the `time`"),
            ("slurm = []\ntime = '1h'\nstart = ['x']", "but not both"),
            ("start = ['x']\nmin = 3", "`min` must not exceed"),
            ("start = ['x']\nidel = '1m'", "unknown field `idel`"),
            ("start = ['x']\nidle = 'soon'", "line 7"),
            (&format!("start = ['x']\n{pool}start = ['x']"), "same name"),
        ] {
            let refused = Config::parse(&format!("{pool}{rest}")).unwrap_err();
            assert!(refused.contains(problem), "{refused}");
        }
    }
}
