//! The files from which the autoscaler on a login node starts its workers.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use grey_autoscale::site::{SitePool, pools_for};
use grey_node::config::Configuration;
use rustix::process::{Pid, Signal, kill_process};
use toml::{Table, Value, toml};

use super::Files;
use crate::host::error::HostError;
use crate::host::node::{add_to_list, merged, table};
use crate::host::{account, digest_of};
use crate::protocol::{BUILD_POOL, Planned, PoolsSpec, Role, Site};

const HEADER: &str = "# `grey cluster up` replaces this file.\n";
const BINARY_PREFIX: &str = "grey-";
const NAME_DIGITS: usize = 12;
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn of_autoscaler(error: grey_client::error::Error) -> HostError {
    HostError::Autoscaler(error.message)
}

/// A name of the binary that stays when the next one is installed. On NFS, a program crashes once its file is gone.
fn lasting_binary(site: &Site, files: &Files, is_in_use: bool) -> Result<PathBuf, HostError> {
    let digits: String = digest_of(Path::new(&site.binary))?.to_string().chars().take(NAME_DIGITS).collect();
    let path = files.0.join(format!("{BINARY_PREFIX}{digits}"));
    for entry in files.0.read_dir().map_err(HostError::io("read", &files.0))?.flatten() {
        if !is_in_use
            && entry.path() != path
            && entry.file_name().as_bytes().starts_with(BINARY_PREFIX.as_bytes())
        {
            fs::remove_file(entry.path()).map_err(HostError::io("remove", &entry.path()))?;
        }
    }
    // Some parallel file systems have no links between directories.
    if !path.exists() && fs::hard_link(&site.binary, &path).is_err() {
        let copy = files.0.join("copy");
        fs::copy(&site.binary, &copy)
            .and_then(|_| fs::rename(&copy, &path))
            .map_err(HostError::io("write", &path))?;
    }
    Ok(path)
}

fn worker_config(site: &Site, files: &Files, configs: &[String]) -> Result<String, HostError> {
    let mut all = merged(configs, Role::Worker)?;
    let worker = table(&mut all, Role::Worker.name())?;
    worker.insert("server_file".to_owned(), files.address().display().to_string().into());
    // The script of each allocation names its own.
    worker.insert("data_dir".to_owned(), "/var/tmp/grey".into());
    add_to_list(worker, "hide", &site.directory)?;
    let text = format!("{HEADER}{all}");
    let candidate = files.0.join("worker.next.toml");
    account::write(&candidate, &text, 0o600, None)?;
    let checked = Configuration::read(&candidate).and_then(|configuration| configuration.worker());
    fs::remove_file(&candidate).map_err(HostError::io("remove", &candidate))?;
    checked.map_err(|error| HostError::Config(error.to_string()))?;
    Ok(text)
}

fn allocations(pool: &SitePool, spec: &PoolsSpec) -> Table {
    let mut keys = toml! {
        name = (pool.name.as_str())
        cpus = (pool.size.cpus)
        memory = (format!("{}MiB", pool.size.memory_bytes >> 20))
        max = (spec.max)
        nodes = (pool.nodes.max(1))
        idle = (format!("{}s", spec.idle_ms.div_ceil(1_000)))
        time = (format!("{}m", pool.time_ms / 60_000))
        whole = (pool.is_whole)
        devices_only = (pool.is_for_gpus)
        slurm = (pool.options.clone())
    };
    keys.insert("devices".to_owned(), pool.size.devices.clone().into());
    keys.extend(pool.gpu_type.clone().map(|name| ("gpu_type".to_owned(), name.into())));
    keys.extend(spec.work_dir.clone().map(|path| ("work_dir".to_owned(), path.into())));
    keys
}

/// One build at a time, with a low priority, and only while there is one.
fn builds() -> Table {
    toml! {
        name = BUILD_POOL
        cpus = 1
        memory = "16GiB"
        max = 1
        idle = "20s"
        start = ["setsid", "--fork", "nice", "sh"]
    }
}

/// The pools of the last file.
fn earlier_pools(files: &Files) -> Option<Vec<Table>> {
    let mut all: Table = fs::read_to_string(files.pools()).ok()?.parse().ok()?;
    all.remove("pool")?.try_into().ok()
}

/// Replaces a file unless it has this text, and returns whether it did.
fn update(path: &Path, text: &str) -> Result<bool, HostError> {
    if fs::read_to_string(path).is_ok_and(|earlier| earlier == text) {
        return Ok(false);
    }
    account::write(path, text, 0o600, None).map(|()| true)
}

pub(super) fn write(site: &Site, files: &Files, spec: PoolsSpec) -> Result<Planned, HostError> {
    let pools = spec.known.clone().map_or_else(|| pools_for(&spec.site), Ok)?;
    let config = worker_config(site, files, &spec.configs)?;
    let earlier = earlier_pools(files);
    let in_use = match earlier {
        Some(_) => grey_autoscale::pools_in_use(&files.pools()).map_err(of_autoscaler)?,
        None => [].into(),
    };
    let binary = lasting_binary(site, files, !in_use.is_empty())?;
    let worker = [binary.as_path(), Path::new("worker"), Path::new("--config"), &files.worker_config()]
        .map(|word| word.display().to_string());
    let mut tables = Vec::from_iter(pools.iter().map(|pool| allocations(pool, &spec)));
    tables.extend(spec.builds_here.then(builds));
    for keys in &mut tables {
        keys.insert("worker".to_owned(), worker.to_vec().into());
    }
    // A pool stays until its last machine has stopped.
    for mut keys in earlier.into_iter().flatten() {
        let name = keys.get("name").and_then(Value::as_str).unwrap_or_default();
        if in_use.contains(name) && tables.iter().all(|other| other.get("name") != keys.get("name")) {
            keys.insert("max".to_owned(), 0.into());
            tables.push(keys);
        }
    }
    let text = format!("{HEADER}{}", Table::from_iter([("pool".to_owned(), tables.into())]));
    let has_changed = update(&files.worker_config(), &config)? | update(&files.pools(), &text)?;
    Ok(Planned { pools, has_changed })
}

/// The workers of this cluster on this host, which build environments.
fn own_workers(files: &Files) -> Vec<Pid> {
    let config = files.worker_config();
    let mut found = Vec::new();
    for entry in Path::new("/proc").read_dir().into_iter().flatten().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?)) else {
            continue;
        };
        let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let words = Vec::from_iter(line.split(|byte| *byte == 0).skip(1).take(3));
        // The process of another user cannot be signalled.
        if words == [b"worker", b"--config".as_slice(), config.as_os_str().as_bytes()]
            && rustix::process::test_kill_process(pid).is_ok()
        {
            found.push(pid);
        }
    }
    found
}

pub(super) fn stop_machines(files: &Files) -> Result<(), HostError> {
    if files.pools().exists() {
        grey_autoscale::stop_all(&files.pools()).map_err(of_autoscaler)?;
    }
    for pid in own_workers(files) {
        // It may have exited meanwhile.
        let _ = kill_process(pid, Signal::TERM);
    }
    let begun = Instant::now();
    while !own_workers(files).is_empty() {
        if begun.elapsed() > STOP_TIMEOUT {
            return Err(HostError::DoesNotStop(Role::Worker.name()));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
