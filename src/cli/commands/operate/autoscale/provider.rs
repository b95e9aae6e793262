//! The commands that start and stop machines: those of the operator, or those of Slurm.

use std::collections::BTreeSet;
use std::io::{Read, Seek, Write};
use std::process::Command;
use std::time::{Duration, Instant};

use grey_api::{shell_line, shell_word};

use super::config::Pool;
use super::machines::Machine;

/// The time after which a command is killed.
const TIMEOUT: Duration = Duration::from_secs(5 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The most output of a command that is read.
const MAX_OUTPUT_BYTES: u64 = 16 << 20;
/// The characters of a failed command's output that are shown.
const SHOWN_CHARACTERS: usize = 500;

/// The shell script that runs the worker of a machine, and ends with it.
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
    if let Some(left_ms) = pool.shape().time_left_ms {
        add("deadline", format!("{left_ms}ms"));
    }
    // The shell outlasts SIGTERM, so that the worker can return its tasks and the directory is removed.
    format!(
        "#!/bin/sh\n\
         directory=$(mktemp -d \"${{TMPDIR:-/var/tmp}}/grey.XXXXXX\") || exit\n\
         trap 'trap \"\" TERM; chmod -R u+rwx \"$directory\"; rm -rf \"$directory\"' EXIT\n\
         trap : TERM\n\
         GREY_JOIN_TOKEN={} {} --ephemeral --data-dir \"$directory\" </dev/null\n",
        shell_word(token),
        shell_line(&words),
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
        Some(_) => run(&["scancel".to_owned(), format!("--name={name}")], name, "").map(drop),
        None if pool.stop.is_empty() => Ok(()),
        None => run(&pool.stop, name, "").map(drop),
    }
}

/// The names of this user's jobs that Slurm has queued or runs.
pub fn allocations() -> Result<BTreeSet<String>, String> {
    let names = run(&["squeue", "--me", "--all", "--noheader", "--format=%j"].map(str::to_owned), "", "")?;
    Ok(names.lines().map(str::to_owned).collect())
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
    // The operator's token must not reach a machine.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("GREY_")) {
        command.env_remove(name);
    }
    command.args(arguments).env("GREY_MACHINE", machine).stdin(stdin);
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
