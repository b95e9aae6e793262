//! The commands that start and stop machines: those of the operator, or those of Slurm.

use std::collections::BTreeMap;
use std::io::{Read, Seek, Write};
use std::process::Command;
use std::time::{Duration, Instant};

use grey_client::error::REFUSED;
use grey_io::shell::{shell_line, shell_word};

use super::config::Pool;
use super::machines::{Allocation, Machine};

/// The time after which a command is killed.
const TIMEOUT: Duration = Duration::from_secs(5 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The most output of a command that is read.
const MAX_OUTPUT_BYTES: u64 = 16 << 20;
/// The characters of a failed command's output that are shown.
const SHOWN_CHARACTERS: usize = 500;
/// Variables that no command gets. The operator's token must not reach a machine, and filters would hide allocations.
const REMOVED_PREFIXES: [&str; 3] = ["GREY_", "SQUEUE_", "SCANCEL_"];

/// The shell script that runs the worker of a machine until it leaves. After a crash, the next worker in the same
/// directory adopts the running tasks. The script gives up after 5 crashes in a row that came within a minute each.
pub fn script(pool: &Pool, machine: &Machine, servers: &[String], token: &str) -> String {
    let mut words = pool.worker.clone();
    let mut add = |option: &str, value: String| words.push(format!("--{option}={value}"));
    add("name", machine.name.clone());
    add("join", servers.join(","));
    add("cpus", pool.cpus.to_string());
    add("memory", format!("{}B", pool.memory_bytes));
    for (kind, count) in &pool.devices {
        add("device", if kind == "gpu" { "auto".to_owned() } else { format!("{kind}={count}") });
    }
    if !machine.stays {
        add("idle-exit", format!("{}ms", pool.idle_ms()));
    }
    let life_s = pool.shape().time_left_ms.map(|left_ms| left_ms / 1_000);
    let deadline = life_s.map(|life_s| format!(r#" --deadline="$((age < {life_s} ? {life_s} - age : 1))s""#));
    let (token, worker, deadline) = (shell_word(token), shell_line(&words), deadline.unwrap_or_default());
    // The shell outlasts SIGTERM, so that the worker can return its tasks and the directory is removed.
    format!(
        r#"#!/bin/sh
directory=$(mktemp -d "${{TMPDIR:-/var/tmp}}/grey.XXXXXX") || exit
trap 'trap "" TERM; chmod -R u+rwx "$directory"; rm -rf "$directory"' EXIT
trap 'stopping=1' TERM
stopping= crashes=0 status=0 born=$(date +%s)
while test -z "$stopping" && test $crashes -lt 5; do
  age=$(($(date +%s) - born))
  GREY_JOIN_TOKEN={token} {worker}{deadline} --ephemeral --data-dir "$directory" </dev/null
  status=$?
  test $status != 0 && test $status != {REFUSED} && test -e "$directory/node.json" || break
  echo "grey: the worker has exited with status $status" >&2
  crashes=$(($(date +%s) - born - age < 60 ? crashes + 1 : 0))
  sleep $crashes
done
exit $status
"#
    )
}

/// Starts a machine. The command gets the script as its standard input.
pub fn start(pool: &Pool, name: &str, script: &str) -> Result<(), String> {
    let Some(options) = &pool.slurm else { return run(&pool.start, name, script).map(drop) };
    let mut words = vec![
        "sbatch".to_owned(),
        "--nodes=1".to_owned(),
        format!("--cpus-per-task={}", pool.cpus),
        format!("--mem={}M", pool.memory_bytes.div_ceil(1 << 20)),
        format!("--time={}", pool.time_ms.unwrap_or(0).div_ceil(60_000)),
    ];
    words.extend(["--no-requeue", "--export=PATH", "--chdir=/", "--output=/dev/null"].map(str::to_owned));
    words.extend(pool.devices.get("gpu").map(|count| format!("--gres=gpu:{count}")));
    // Later options win, and the name identifies the allocation.
    words.extend(options.iter().cloned().chain([format!("--job-name={name}")]));
    run(&words, name, script).map(drop)
}

/// Stops a machine. It may have ended already, or never have started.
pub fn stop(pool: &Pool, name: &str) -> Result<(), String> {
    match pool.slurm {
        Some(_) => {
            let mut words = vec!["scancel".to_owned(), format!("--name={name}")];
            words.extend(cluster_option(pool));
            run(&words, name, "").map(drop)
        }
        None if pool.stop.is_empty() => Ok(()),
        None => run(&pool.stop, name, "").map(drop),
    }
}

/// The option that sends other commands of Slurm to the clusters to which `sbatch` submits for a pool.
pub fn cluster_option(pool: &Pool) -> Option<String> {
    let (mut words, mut named) = (pool.slurm.iter().flatten().map(String::as_str), None);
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

/// This user's jobs in Slurm by their names, with those that have ended lately.
pub fn allocations(cluster_option: Option<String>) -> Result<BTreeMap<String, Allocation>, String> {
    let words =
        ["squeue", "--me", "--all", "--noheader", "--states=all", "--format=%j %T"].map(str::to_owned);
    let listed = run(&Vec::from_iter(words.into_iter().chain(cluster_option)), "", "")?;
    let allocation = |state| match state {
        "CANCELLED" | "COMPLETED" | "DEADLINE" | "FAILED" | "OUT_OF_MEMORY" | "PREEMPTED" | "TIMEOUT" => {
            Allocation::Ended
        }
        "BOOT_FAIL" | "NODE_FAIL" => Allocation::Abandoned,
        _ => Allocation::Exists,
    };
    let jobs = listed.lines().map(|line| line.rsplit_once(' ').unwrap_or((line, "")));
    Ok(jobs.map(|(name, state)| (name.to_owned(), allocation(state))).collect())
}

/// Runs a command, and returns its output.
fn run(words: &[String], machine: &str, input: &str) -> Result<String, String> {
    let (program, arguments) = words.split_first().ok_or("the command is empty")?;
    let failed = |error: std::io::Error| format!("`{program}` cannot run: {error}");
    // A pipe would stay open for as long as a process lives that the command has left behind.
    let (mut stdin, mut output) =
        (tempfile::tempfile().map_err(failed)?, tempfile::tempfile().map_err(failed)?);
    stdin.write_all(input.as_bytes()).and_then(|()| stdin.rewind()).map_err(failed)?;
    let mut command = Command::new(program);
    let is_removed = |name: &str| REMOVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_removed(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command.args(arguments).env(grey_variables::MACHINE, machine).stdin(stdin);
    command.stdout(output.try_clone().map_err(failed)?).stderr(output.try_clone().map_err(failed)?);
    let (mut child, begun) = (command.spawn().map_err(failed)?, Instant::now());
    let status = loop {
        match child.try_wait().map_err(failed)? {
            Some(status) => break status,
            None if begun.elapsed() >= TIMEOUT => child.kill().map_err(failed)?,
            None => {}
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    let mut bytes = Vec::new();
    output.rewind().and_then(|()| output.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes)).map_err(failed)?;
    let text = String::from_utf8_lossy(&bytes);
    if status.success() {
        return Ok(text.into_owned());
    }
    let end: String =
        text.trim().chars().skip(text.trim().chars().count().saturating_sub(SHOWN_CHARACTERS)).collect();
    Err(format!("`{program}` has failed ({status}): {end}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_of_sbatch_is_found_in_each_spelling() {
        for options in [
            "'--clusters=gpu'",
            "'--cluster', 'gpu'",
            "'-Mgpu', '--cluster-constraint=x'",
            "'-Ma', '-M', 'gpu'",
        ] {
            let pool = Pool::with(&format!("time = '1h'\nslurm = [{options}]"));
            assert_eq!(cluster_option(&pool).as_deref(), Some("--clusters=gpu"), "{options}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn script_restarts_a_crashed_worker_in_its_directory_with_the_rest_of_its_time() {
        let worker = r#"shift $(($# - 4)); echo "run $1"; test -e "$4/node.json" && exit 3; : >"$4/node.json"; kill -9 $$"#;
        let pool = Pool::with(&format!("start = ['x']\ntime = '3m'\nworker = ['sh', '-c', '{worker}']"));
        let script =
            script(&pool, &Machine::new("m".to_owned(), "a".to_owned(), String::new(), true), &[], "token");
        let said = run(&["sh".to_owned()], "m", &script).unwrap_err();
        let runs = said.split("run --deadline=").skip(1);
        let left_s: Vec<u32> = runs.map(|rest| rest.split('s').next().unwrap().parse().unwrap()).collect();
        assert!(matches!(left_s[..], [first @ ..=120, second] if second < first), "{said}");
        assert!(said.contains("exit status: 3"), "{said}");
    }
}
