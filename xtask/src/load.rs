//! A local cluster under constant load: its memory, and the CPU time of its threads.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::process::{run, temporary_directory, text_of};

/// Tasks that each second of load submits: different `noop` tasks, and processes.
const NOOP_TASKS: u64 = 500;
const PROCESSES: u64 = 5;
/// Ticks of the CPU time in `/proc`, per second.
const TICKS_PER_S: f64 = 100.0;

/// A local cluster with its own data directory, which ends with this value.
struct Local {
    binary: PathBuf,
    home: TempDir,
}

impl Local {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        for variable in ["GREY_ADDR", "GREY_CONTEXT", "GREY_TOKEN", "GREY_CA", "GREY_TENANT"] {
            command.env_remove(variable);
        }
        command.args(arguments).env("GREY_DATA", self.home.path().join("data")).stdin(Stdio::null());
        command
    }

    fn start(binary: &Path) -> Result<Local, String> {
        // The path of a socket has a limit of about 100 bytes.
        let home = temporary_directory("load")?;
        let local = Local { binary: binary.to_owned(), home };
        text_of(&mut local.command(&["cluster", "status"]))?;
        Ok(local)
    }

    fn process_id(&self) -> Result<String, String> {
        let lock = fs::read_to_string(self.home.path().join("data/lock"));
        lock.map(|text| text.trim().to_owned()).map_err(|error| format!("the cluster does not run: {error}"))
    }

    fn submit(&self, second: u64) -> Result<(), String> {
        let mut body = String::new();
        for number in second * NOOP_TASKS..(second + 1) * NOOP_TASKS {
            body.push_str(&format!("{{\"executor\":\"noop\",\"name\":\"n{number}\"}}\n"));
        }
        for number in 0..PROCESSES {
            body.push_str(&format!("{{\"command\":[\"true\"],\"name\":\"p{number}\"}}\n"));
        }
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail", "--max-time", "30", "--output", "/dev/null"]);
        curl.args(["--header", "content-type: application/x-ndjson", "--data-binary", "@-", "--unix-socket"]);
        curl.arg(self.home.path().join("data/grey.sock"))
            .arg("http://localhost/v1/tasks")
            .stdin(Stdio::piped());
        let mut child = curl.spawn().map_err(|error| format!("curl does not run: {error}"))?;
        if let Some(mut input) = child.stdin.take() {
            input.write_all(body.as_bytes()).map_err(|error| format!("curl reads no input: {error}"))?;
        }
        match child.wait() {
            Ok(status) if status.success() => Ok(()),
            other => Err(format!("the load was refused: {other:?}")),
        }
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        // A cluster that has ended already has nothing to stop.
        let _ = run(&mut self.command(&["down", "--quiet"]));
    }
}

/// Measurements of one run.
pub struct Measured {
    /// Seconds since the start, and allocated memory in KiB.
    memory: Vec<(f64, f64)>,
    /// CPU seconds of each kind of thread.
    pub threads: BTreeMap<String, f64>,
    pub tasks: u64,
}

/// The memory that a process has allocated, from its status in `/proc`. Pages of files do not count: the system drops
/// them when they are idle, which would hide a leak.
fn allocated_kib(status: &str) -> Result<f64, String> {
    let field = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        kib.ok_or_else(|| format!("the status of the cluster's process has no {name}"))
    };
    ["RssAnon", "RssShmem", "VmSwap"].into_iter().map(field).sum()
}

fn processor_seconds(process: &str) -> BTreeMap<String, f64> {
    let mut threads = BTreeMap::new();
    for entry in fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten() {
        let stat = fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        let Some((name, fields)) = stat.rsplit_once(") ") else { continue };
        let name = name.split_once('(').map_or(name, |(_, name)| name);
        let ticks = fields.split(' ').skip(11).take(2).filter_map(|field| field.parse::<f64>().ok());
        *threads.entry(name.to_owned()).or_default() += ticks.sum::<f64>() / TICKS_PER_S;
    }
    threads
}

/// Loads a new cluster of this binary for a time.
pub fn load(binary: &Path, lasts: Duration) -> Result<Measured, String> {
    let local = Local::start(binary)?;
    let process = local.process_id()?;
    let (begun, mut memory) = (Instant::now(), Vec::new());
    for second in 0..lasts.as_secs() {
        local.submit(second)?;
        let status = fs::read_to_string(format!("/proc/{process}/status"));
        let status = status.map_err(|error| format!("the cluster has ended: {error}"))?;
        memory.push((begun.elapsed().as_secs_f64(), allocated_kib(&status)?));
        std::thread::sleep(Duration::from_secs(second + 1).saturating_sub(begun.elapsed()));
    }
    let tasks = lasts.as_secs() * (NOOP_TASKS + PROCESSES);
    Ok(Measured { memory, threads: processor_seconds(&process), tasks })
}

/// The slope of a line through points, by least squares.
fn slope(points: &[(f64, f64)]) -> f64 {
    let count = points.len() as f64;
    let mean = |of: fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>() / count;
    let (x, y) = (mean(|point| point.0), mean(|point| point.1));
    let sum = |of: &dyn Fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>();
    sum(&|point| (point.0 - x) * (point.1 - y)) / sum(&|point| (point.0 - x).powi(2))
}

impl Measured {
    /// Growth of memory after a warm-up, in MB (10⁶ bytes) per hour.
    pub fn growth_mb_per_hour(&self, warm_up: Duration) -> f64 {
        let warm: Vec<(f64, f64)> =
            self.memory.iter().copied().filter(|(second, _)| *second >= warm_up.as_secs_f64()).collect();
        slope(&warm) * 3_600.0 * 1_024.0 / 1e6
    }

    pub fn last_allocated_mib(&self) -> f64 {
        self.memory.last().map_or(0.0, |(_, kib)| kib / 1_024.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocated_memory_has_swapped_pages_and_no_pages_of_files() {
        let status =
            "VmRSS:\t 930 kB\nRssAnon:\t 20 kB\nRssFile:\t 900 kB\nRssShmem:\t 10 kB\nVmSwap:\t 4 kB\n";
        assert_eq!(allocated_kib(status), Ok(34.0));
        assert!(allocated_kib("VmRSS:\t 930 kB\n").unwrap_err().contains("RssAnon"));
    }

    #[test]
    fn growth_ignores_warm_up() {
        let memory =
            (0..200).map(|second| (f64::from(second), if second < 100 { 0.0 } else { f64::from(second) }));
        let measured = Measured { memory: memory.collect(), threads: BTreeMap::new(), tasks: 0 };
        let growth = measured.growth_mb_per_hour(Duration::from_secs(100));
        assert!((growth - 3.6864).abs() < 1e-6, "{growth}");
    }
}
