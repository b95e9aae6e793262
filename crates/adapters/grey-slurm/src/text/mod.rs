//! Text as Slurm's commands write it, and the facts of this process that it shows.

pub(crate) mod pattern;
pub(crate) mod table;
pub(crate) mod time;

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};

use crate::error::{Result, io};

/// Writes results. A reader such as `head` may leave early.
pub(crate) fn print(text: impl AsRef<[u8]>) -> Result<()> {
    let mut stdout = std::io::stdout().lock();
    match stdout.write_all(text.as_ref()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(io("write", "standard output")),
    }
}

/// Writes a line to standard error.
pub(crate) fn note(line: &str) {
    // No other stream could tell of a failure.
    drop(std::io::stderr().write_all(format!("{line}\n").as_bytes()));
}

/// A size in the largest unit that divides it.
pub(crate) fn memory(size_mib: u64) -> String {
    match size_mib {
        0 => "0".to_owned(),
        _ if size_mib.is_multiple_of(1 << 10) => format!("{}G", size_mib >> 10),
        _ => format!("{size_mib}M"),
    }
}

pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The names of nodes on these workers. The second node on `n1` is `n1-share2`: Open MPI takes only valid names of hosts.
pub(crate) fn distinct_names(workers: Vec<String>) -> Vec<String> {
    let mut seen = BTreeMap::new();
    let name = |worker: String| match seen.entry(worker.clone()).and_modify(|times| *times += 1).or_insert(1)
    {
        1 => worker,
        times => format!("{}-share{times}", worker.split('.').next().unwrap_or_default()),
    };
    workers.into_iter().map(name).collect()
}

/// The name of this process's user. It is only a label of jobs, and gives no rights.
pub(crate) fn user_name() -> String {
    let id = rustix::process::getuid().as_raw().to_string();
    let listed = || {
        let accounts = std::fs::read_to_string("/etc/passwd").ok()?;
        let line = accounts.lines().find(|line| line.split(':').nth(2) == Some(&id))?;
        line.split(':').next().map(str::to_owned)
    };
    variable("USER").or_else(|| variable("LOGNAME")).or_else(listed).unwrap_or(id)
}
