//! Slurm's commands: requests for allocations, their states, and the pools that suit a site.

mod polls;
pub mod site;

use std::collections::BTreeMap;

pub(crate) use self::polls::Polls;
use crate::command::{CommandError, run};
use crate::size::Size;

/// The reasons of a pending job that no amount of waiting ends.
const PERMANENT_REASONS: [&str; 8] = [
    "BadConstraints",
    "InvalidAccount",
    "InvalidQOS",
    "PartitionConfig",
    "PartitionNodeLimit",
    "PartitionTimeLimit",
    "AssocMaxWallDurationPerJobLimit",
    "QOSMaxWallDurationPerJobLimit",
];

/// The state of a machine in Slurm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Allocation {
    Exists,
    /// It is pending, and will never start.
    Stuck,
    /// Its node has confirmed that its processes are gone.
    Ended,
    /// Slurm has lost its node, or has forgotten it. Its processes may still run.
    Abandoned,
}

/// A job as `squeue` lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Job {
    pub(crate) allocation: Allocation,
    /// Its number, its state and the reason for it, for people.
    pub(crate) progress: String,
}

/// The terms of an allocation, and the size of each of its nodes.
pub(crate) struct Request<'a> {
    pub(crate) size: &'a Size,
    pub(crate) gpu_type: Option<&'a str>,
    pub(crate) time_ms: u64,
    /// The operator's options. They win over Grey's.
    pub(crate) options: &'a [String],
}

fn has_option(options: &[String], starts: &[&str]) -> bool {
    options.iter().any(|option| starts.iter().any(|start| option.starts_with(start)))
}

/// Whether options of `sbatch` override the size that Grey asks for.
pub(crate) fn fixes_size(options: &[String]) -> bool {
    let sizes = ["--exclusive", "--gres=gpu", "--gpus", "-G", "--cpus-per-", "-c", "--mem=", "--mem-per-"];
    has_option(options, &sizes) || options.iter().any(|option| ["--gres", "--mem"].contains(&option.as_str()))
}

pub(crate) fn names_output(options: &[String]) -> bool {
    has_option(options, &["--output", "-o"])
}

impl Request<'_> {
    fn words(&self, nodes: usize) -> Vec<String> {
        let mut words = vec![
            "sbatch".to_owned(),
            format!("--nodes={nodes}"),
            format!("--cpus-per-task={}", self.size.cpus),
            format!("--mem={}M", self.size.memory_bytes.div_ceil(1 << 20)),
            format!("--time={}", self.time_ms.div_ceil(60_000)),
        ];
        words.extend(["--no-requeue", "--export=PATH", "--chdir=/", "--output=/dev/null"].map(str::to_owned));
        if self.size.gpus() > 0 {
            let kind = self.gpu_type.map(|name| format!(":{name}")).unwrap_or_default();
            words.push(format!("--gres=gpu{kind}:{}", self.size.gpus()));
        }
        words.extend_from_slice(self.options);
        words
    }

    /// The job that runs each script on a node of its own. They have tokens, so no command line may show them.
    fn job_script(&self, scripts: &[&str]) -> String {
        if let [only] = scripts {
            return (*only).to_owned();
        }
        let nodes = scripts.len();
        let cpus = self.size.cpus;
        // Slurm kills the workers as soon as this shell has exited.
        let mut job = format!(
            "#!/bin/sh\ntrap '' TERM\nsrun --nodes={nodes} --ntasks={nodes} --ntasks-per-node=1 --cpus-per-task={cpus} \
             --kill-on-bad-exit=0 --wait=0 sh -s <<'GREY_NODES'\ncase $SLURM_NODEID in\n"
        );
        for (number, script) in scripts.iter().enumerate() {
            job.push_str(&format!("{number})\n{script};;\n"));
        }
        job + "esac\nGREY_NODES\n"
    }

    /// Submits a script for each node, under a name that identifies the allocation. Returns the progress so far.
    pub(crate) fn submit(&self, name: &str, scripts: &[&str]) -> Result<Option<String>, CommandError> {
        let mut words = self.words(scripts.len());
        words.extend(["--parsable".to_owned(), format!("--job-name={name}")]);
        let said = run(&words, name, &self.job_script(scripts))?;
        // A site may print notes before it, and the name of a cluster follows it.
        let number = said.lines().rev().find_map(|line| line.split(';').next()?.trim().parse::<u64>().ok());
        Ok(number.map(|number| format!("Slurm's job {number} is submitted")))
    }

    /// Asks whether Slurm would accept it.
    pub(crate) fn test(&self) -> Result<(), CommandError> {
        let mut words = self.words(1);
        words.push("--test-only".to_owned());
        run(&words, "", "#!/bin/sh\n").map(drop)
    }
}

/// Cancels the allocation of a machine. It may have ended already, or never have been submitted.
pub(crate) fn cancel(options: &[String], name: &str) -> Result<(), CommandError> {
    let mut words = vec!["scancel".to_owned(), format!("--name={name}")];
    words.extend(cluster_option(options));
    run(&words, name, "").map(drop)
}

/// The option that sends other commands of Slurm to the clusters to which `sbatch` submits with these options.
pub(crate) fn cluster_option(options: &[String]) -> Option<String> {
    let mut words = options.iter().map(String::as_str);
    let mut named = None;
    while let Some(word) = words.next() {
        named = match word {
            "-M" | "--cluster" | "--clusters" => words.next(),
            _ => ["-M", "--cluster=", "--clusters="]
                .iter()
                .find_map(|start| word.strip_prefix(start))
                .or(named),
        };
    }
    // `sbatch` prefers the first variable, and the other commands do not read the second one.
    let set = || ["SLURM_CLUSTERS", "SBATCH_CLUSTERS"].iter().find_map(|name| std::env::var(name).ok());
    let clusters = named.map(str::to_owned).or_else(set).filter(|clusters| !clusters.is_empty())?;
    Some(format!("--clusters={clusters}"))
}

/// This user's jobs by their names, with those that have ended lately.
pub(crate) fn jobs(cluster_option: Option<String>) -> Result<BTreeMap<String, Job>, CommandError> {
    let words = ["squeue", "--me", "--all", "--noheader", "--states=all", "--format=%j|%i|%T|%S|%r"];
    let words = Vec::from_iter(words.map(str::to_owned).into_iter().chain(cluster_option));
    Ok(run(&words, "", "")?.lines().filter_map(job_in).collect())
}

fn job_in(line: &str) -> Option<(String, Job)> {
    let [name, number, state, start, reason] = Vec::from_iter(line.trim().splitn(5, '|'))[..] else {
        return None;
    };
    let allocation = match state {
        "CANCELLED" | "COMPLETED" | "DEADLINE" | "FAILED" | "OUT_OF_MEMORY" | "PREEMPTED" | "TIMEOUT" => {
            Allocation::Ended
        }
        "BOOT_FAIL" | "NODE_FAIL" => Allocation::Abandoned,
        "PENDING" if PERMANENT_REASONS.contains(&reason) => Allocation::Stuck,
        _ => Allocation::Exists,
    };
    let mut progress = format!("Slurm's job {number} is {state}");
    if !["", "None"].contains(&reason) {
        progress.push_str(&format!(" ({reason})"));
    }
    let start = start.parse::<u64>().ok().and_then(|seconds| grey_proof::utc(seconds.checked_mul(1_000)?));
    if let (Some(minute), "PENDING") = (start.as_ref().and_then(|time| time.get(..16)), state) {
        progress.push_str(&format!(", and is expected to start at {} UTC", minute.replace('T', " ")));
    }
    Some((name.to_owned(), Job { allocation, progress }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn cluster_of_sbatch_is_found_in_each_spelling() {
        for options in ["--clusters=gpu", "--cluster gpu", "-Mgpu --cluster-constraint=x", "-Ma -M gpu"] {
            assert_eq!(cluster_option(&words(options)).as_deref(), Some("--clusters=gpu"), "{options}");
        }
    }

    #[test]
    fn only_options_about_the_size_fix_it() {
        for options in
            ["--exclusive", "--gres=gpu:a100:4", "--gres gpu:1", "-c 8", "--mem=0", "--gpus-per-node=2"]
        {
            assert!(fixes_size(&words(options)), "{options}");
        }
        assert!(!fixes_size(&words(
            "--partition=gpu -C a100 --constraint=x --mem-bind=local --gres-flags=x"
        )));
    }

    #[test]
    fn line_of_squeue_gives_the_state_the_reason_and_the_estimated_start() {
        for (line, allocation, progress) in [
            (
                "m|7|PENDING|1799430000|Resources",
                Allocation::Exists,
                "7 is PENDING (Resources), and is expected to start at 2027-01-08 17:40 UTC",
            ),
            ("m|7|PENDING|N/A|PartitionTimeLimit", Allocation::Stuck, "7 is PENDING (PartitionTimeLimit)"),
            ("m|7|RUNNING|1799430000|None", Allocation::Exists, "7 is RUNNING"),
            ("m|7|PREEMPTED|1799430000|None", Allocation::Ended, "7 is PREEMPTED"),
            ("m|7|NODE_FAIL|1799430000|NodeDown", Allocation::Abandoned, "7 is NODE_FAIL (NodeDown)"),
        ] {
            let job = Job { allocation, progress: format!("Slurm's job {progress}") };
            assert_eq!(job_in(line), Some(("m".to_owned(), job)));
        }
        assert_eq!(job_in("CLUSTER: gpu"), None);
    }
}
