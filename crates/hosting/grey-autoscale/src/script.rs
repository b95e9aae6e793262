//! The shell script that runs the worker of a machine, and the files that it leaves in the autoscaler's directory.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use grey_client::error::REFUSED;
use grey_io::shell::{shell_line, shell_word};

use crate::config::Pool;
use crate::machines::Machine;
use crate::size::GPU;
use crate::slurm;

/// The end of a log that is searched for the reason of a failure.
const LOG_END_BYTES: u64 = 4 << 10;
/// The lines of it that are shown. An error is followed by its hint.
const SHOWN_LINES: usize = 2;

/// The files of a machine that shares a file system with its autoscaler. Any other machine leaves none.
pub struct Traces {
    log: PathBuf,
    /// It exists once the script has been told to stop, or has stopped.
    end_mark: PathBuf,
}

impl Traces {
    pub fn directory(state: &Path) -> PathBuf {
        state.join("logs")
    }

    pub fn of(state: &Path, machine: &str) -> Traces {
        let log = Traces::directory(state).join(format!("{machine}.log"));
        Traces { end_mark: log.with_extension("ended"), log }
    }

    pub fn has_ended(&self) -> bool {
        self.end_mark.exists()
    }

    pub fn last_lines(&self) -> Option<String> {
        let mut file = File::open(&self.log).ok()?;
        file.seek(SeekFrom::Start(file.metadata().ok()?.len().saturating_sub(LOG_END_BYTES))).ok()?;
        let mut bytes = Vec::new();
        file.take(LOG_END_BYTES).read_to_end(&mut bytes).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let lines = Vec::from_iter(text.lines().map(str::trim).filter(|line| !line.is_empty()));
        let last = lines.get(lines.len().saturating_sub(SHOWN_LINES)..)?;
        (!last.is_empty()).then(|| last.join("; "))
    }

    /// Keeps the log as the last one of its pool, and removes the rest. Most machines have left nothing.
    pub fn put_away(&self, pool: &str) {
        drop(fs::rename(&self.log, self.log.with_file_name(format!("{pool}.last.log"))));
        drop(fs::remove_file(&self.end_mark));
    }
}

fn worker_command(pool: &Pool, machine: &Machine, servers: &[String]) -> String {
    let size = machine.size(pool);
    let mut words = pool.worker.clone();
    let mut add = |option: &str, value: String| words.push(format!("--{option}={value}"));
    add("name", machine.name.clone());
    add("join", servers.join(","));
    add("cpus", size.cpus.to_string());
    add("memory", format!("{}B", size.memory_bytes));
    for (kind, count) in &size.devices {
        add("device", if kind == GPU { "auto".to_owned() } else { format!("{kind}={count}") });
    }
    if !machine.stays {
        add("idle-exit", format!("{}ms", pool.idle_ms()));
    }
    let command = shell_line(&words);
    match pool.lifetime_ms().map(|lifetime_ms| lifetime_ms / 1_000) {
        // A worker of 0.5.0 would refuse the option, and ignores the variable.
        Some(life_s) => {
            format!(
                r#"GREY_LIFETIME={life_s}s {command} --deadline="$((age < {life_s} ? {life_s} - age : 1))s""#
            )
        }
        None => command,
    }
}

/// The script runs the worker until it leaves. After a crash, the next worker in the same directory adopts the running
/// tasks. The script gives up after 5 crashes in a row that came within a minute each.
pub fn script(pool: &Pool, machine: &Machine, servers: &[String], token: &str, traces: &Traces) -> String {
    let token = shell_word(token);
    let worker = worker_command(pool, machine, servers);
    let place = match &pool.work_dir {
        Some(directory) => shell_word(directory).to_string(),
        None => r#""${SLURM_TMPDIR:-${TMPDIR:-/var/tmp}}""#.to_owned(),
    };
    let log = shell_word(&traces.log.to_string_lossy()).to_string();
    let end_mark = shell_word(&traces.end_mark.to_string_lossy()).to_string();
    let has_own_log = pool.slurm.as_deref().is_some_and(slurm::names_output);
    let logging = if has_own_log {
        String::new()
    } else {
        format!("if touch {log} 2>/dev/null; then exec >>{log} 2>&1; fi\n")
    };
    // The shell outlasts SIGTERM, so that the worker can return its tasks and the directory is removed. It runs a trap
    // at once only during `wait`.
    format!(
        r#"#!/bin/sh
{logging}mark_end() {{ touch {end_mark} 2>/dev/null; }}
directory=$(mktemp -d {place}/grey.XXXXXX) || exit
trap 'trap "" TERM; chmod -R u+rwx "$directory"; rm -rf "$directory"' EXIT
trap 'stopping=1; mark_end' TERM
stopping= crashes=0 status=0 born=$(date +%s)
while test -z "$stopping" && test $crashes -lt 5; do
  age=$(($(date +%s) - born))
  GREY_JOIN_TOKEN={token} {worker} --ephemeral --data-dir "$directory" </dev/null &
  worker=$!
  wait $worker; status=$?
  while test -n "$stopping" && kill -0 $worker 2>/dev/null; do wait $worker; status=$?; done
  test $status != 0 && test $status != {REFUSED} && test -e "$directory/node.json" || break
  echo "grey: the worker has exited with status $status" >&2
  crashes=$(($(date +%s) - born - age < 60 ? crashes + 1 : 0))
  sleep $crashes
done
mark_end
exit $status
"#
    )
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::command::run;

    fn runs(pool: &Pool, state: &Path) -> (String, Traces) {
        let traces = Traces::of(state, "m");
        let machine = Machine { name: "m".to_owned(), stays: true, ..Machine::default() };
        let script = script(pool, &machine, &[], "token", &traces);
        (run(&["sh".to_owned()], "m", &script).unwrap_err().to_string(), traces)
    }

    #[test]
    fn script_restarts_a_crashed_worker_in_its_directory_with_the_rest_of_its_time() {
        let worker = r#"shift $(($# - 4)); echo "run $1"; test -e "$4/node.json" && exit 3; : >"$4/node.json"; kill -9 $$"#;
        let pool = Pool::with(&format!("start = ['x']\ntime = '3m'\nworker = ['sh', '-c', '{worker}']"));
        let (said, _) = runs(&pool, Path::new("/nowhere"));
        let runs = said.split("run --deadline=").skip(1);
        let left_s: Vec<u32> = runs.map(|rest| rest.split('s').next().unwrap().parse().unwrap()).collect();
        assert!(matches!(left_s[..], [first @ ..=120, second] if second < first), "{said}");
        assert!(said.contains("exit status: 3"), "{said}");
    }

    #[test]
    fn script_leaves_the_error_of_a_worker_that_cannot_start() {
        let state = tempfile::tempdir().unwrap();
        fs::create_dir(Traces::directory(state.path())).unwrap();
        let (_, traces) = runs(&Pool::with("start = ['x']\nworker = ['no-such-grey']"), state.path());
        assert!(traces.last_lines().unwrap().contains("no-such-grey: "));
        assert!(traces.has_ended());
        traces.put_away("a");
        let left = Vec::from_iter(Traces::directory(state.path()).read_dir().unwrap().flatten());
        assert_eq!(Vec::from_iter(left.iter().map(|entry| entry.file_name())), ["a.last.log"]);
    }
}
