//! The worker's group and those of its attempts as files of the system.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use grey_core::LimitsObstacle;
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{Pid, Signal};

use super::find::{Found, WORKER_GROUP};
use super::ownership::{claim, make};
use super::{Caps, Counters, Unenforceable};

/// The length of a period in which a quota of CPU time applies, in microseconds: the kernel's default.
const PERIOD_US: u64 = 100_000;
/// The weight of an ordinary program, which a reservation of a whole CPU gives, in version 1 and 2.
const ORDINARY_SHARES: u64 = 1_024;
const ORDINARY_WEIGHT: u64 = 100;
/// The most bytes that are read of a file of a group. A list of processes may have more, and is then read in parts.
const FILE_BYTES: u64 = 64 * 1024;

/// The file of a group that lists its processes.
pub(crate) const PROCESSES: &str = "cgroup.procs";

/// The group of a worker, and the groups below it, whose names are numbers.
pub(crate) struct Hierarchy {
    found: Found,
    /// The name of the worker's group.
    name: String,
    /// The directories of that group, which stay while these files are open.
    claims: Vec<File>,
    /// Open files by which version 2 resets the peak of a group. The kernel remembers it for each of them.
    peaks: Mutex<BTreeMap<u64, File>>,
    /// The weights of groups, to write only those that change.
    weights: Mutex<BTreeMap<u64, u64>>,
}

fn read(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    File::open(path)?.take(FILE_BYTES).read_to_string(&mut text)?;
    Ok(text)
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().write(true).truncate(true).open(path)?.write_all(text.as_bytes())
}

fn number(text: &str) -> io::Result<u64> {
    text.trim().parse().map_err(|_| io::Error::from(io::ErrorKind::InvalidData))
}

/// The value of a key in a file with one key a line.
fn value(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' ')?.trim().parse().ok())
}

fn refused(path: &Path, error: &io::Error) -> Unenforceable {
    Unenforceable { obstacle: LimitsObstacle::NotDelegated, detail: format!("{}: {error}", path.display()) }
}

impl Hierarchy {
    /// Creates the worker's group. It weighs as much as an ordinary program on each of the worker's CPUs.
    pub(crate) fn below(found: Found, name: &str, cpu_millicores: u64) -> Result<Hierarchy, Unenforceable> {
        let found = match found {
            Found::Version2 { group } => Found::Version2 { group: divide(group)? },
            found => found,
        };
        let (peaks, weights) = Default::default();
        let mut hierarchy = Hierarchy { found, name: name.to_owned(), claims: Vec::new(), peaks, weights };
        for directory in hierarchy.directories() {
            hierarchy.claims.push(claim(&directory).map_err(|error| refused(&directory, &error))?);
        }
        if let Found::Version2 { group } = &hierarchy.found {
            enable(&group.join(name)).map_err(|error| refused(&group.join(name), &error))?;
        }
        let group = quota_of(&hierarchy.found).join(name);
        hierarchy.write_weight(&group, cpu_millicores).map_err(|error| refused(&group, &error))?;
        Ok(hierarchy)
    }

    pub(crate) fn description(&self) -> String {
        let (version, at) = match &self.found {
            Found::Version1 { memory, .. } => (1, memory),
            Found::Version2 { group } => (2, group),
        };
        format!("cgroups of version {version} below {}", at.display())
    }

    /// The directories of the worker's group, each once.
    pub(crate) fn directories(&self) -> Vec<PathBuf> {
        let mut all = match &self.found {
            Found::Version1 { memory, processes, quota, accounting } => {
                vec![memory, processes, quota, accounting]
            }
            Found::Version2 { group } => vec![group],
        };
        all.sort_unstable();
        all.dedup();
        all.into_iter().map(|directory| directory.join(&self.name)).collect()
    }

    /// A file of a group, in the directory that `of` chooses for version 1.
    fn file(&self, group: u64, of: impl FnOnce(&Found) -> &Path, name: &str) -> PathBuf {
        let mut path = of(&self.found).join(&self.name);
        path.push(group.to_string());
        path.push(name);
        path
    }

    fn is_version_2(&self) -> bool {
        matches!(self.found, Found::Version2 { .. })
    }

    fn memory(&self, group: u64, version_1: &str, version_2: &str) -> PathBuf {
        self.file(group, memory, if self.is_version_2() { version_2 } else { version_1 })
    }

    pub(crate) fn create(&self, group: u64) -> io::Result<()> {
        self.directories().iter().try_for_each(|directory| make(&directory.join(group.to_string())))
    }

    /// The numbers of all groups of attempts.
    pub(crate) fn numbers(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for directory in self.directories() {
            for entry in std::fs::read_dir(directory)? {
                numbers.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u64>().ok()));
            }
        }
        numbers.sort_unstable();
        numbers.dedup();
        Ok(numbers)
    }

    pub(crate) fn limit(&self, group: u64, caps: &Caps) -> io::Result<()> {
        let memory_cap = caps.memory_bytes.to_string();
        write(&self.file(group, processes, "pids.max"), &caps.processes.to_string())?;
        let quota_us = caps.cpu_millicores.map(|millicores| millicores.saturating_mul(PERIOD_US) / 1_000);
        if self.is_version_2() {
            write(&self.memory(group, "", "memory.max"), &memory_cap)?;
            // The cap covers memory and swap together. Systems without swap lack the file.
            optional(write(&self.memory(group, "", "memory.swap.max"), "0"))?;
            // A task that has lost a process cannot succeed, so it ends at once. Linux 4.19 introduced this.
            optional(write(&self.memory(group, "", "memory.oom.group"), "1"))?;
            let quota = quota_us.map_or("max".to_owned(), |quota_us| quota_us.to_string());
            return write(&self.file(group, quota_of, "cpu.max"), &format!("{quota} {PERIOD_US}"));
        }
        // The limit of memory with swap is never below that of memory alone, at any time.
        let with_swap = self.memory(group, "memory.memsw.limit_in_bytes", "");
        optional(write(&with_swap, "-1"))?;
        write(&self.memory(group, "memory.limit_in_bytes", ""), &memory_cap)?;
        optional(write(&with_swap, &memory_cap))?;
        write(&self.file(group, quota_of, "cpu.cfs_period_us"), &PERIOD_US.to_string())?;
        let quota = quota_us.map_or("-1".to_owned(), |quota_us| quota_us.to_string());
        let file = self.file(group, quota_of, "cpu.cfs_quota_us");
        match write(&file, &quota) {
            // Version 1 refuses a quota above that of the worker's container, which then applies instead.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => write(&file, "-1"),
            written => written,
        }
    }

    pub(crate) fn limit_all(&self, memory_bytes: Option<u64>) -> io::Result<()> {
        let (file, none) =
            if self.is_version_2() { ("memory.max", "max") } else { ("memory.limit_in_bytes", "-1") };
        let cap = memory_bytes.map_or(none.to_owned(), |bytes| bytes.to_string());
        write(&memory(&self.found).join(&self.name).join(file), &cap)
    }

    /// Gives a group time on busy CPUs in proportion to what its task has reserved.
    pub(crate) fn weigh(&self, group: u64, reserved_millicores: u64) -> io::Result<()> {
        let mut weights = self.weights.lock();
        if weights.get(&group) != Some(&reserved_millicores) {
            self.write_weight(&self.file(group, quota_of, ""), reserved_millicores)?;
            weights.insert(group, reserved_millicores);
        }
        Ok(())
    }

    /// Writes the weight of a group in this directory. Kernels without groups in their scheduler lack the file.
    fn write_weight(&self, directory: &Path, millicores: u64) -> io::Result<()> {
        let (file, weight) = weight_of(millicores, self.is_version_2());
        optional(write(&directory.join(file), &weight.to_string())).map(|_| ())
    }

    pub(crate) fn counters(&self, group: u64) -> io::Result<Counters> {
        let events = read(&self.memory(group, "memory.oom_control", "memory.events"))?;
        // Linux 4.13 introduced the counter.
        let memory_kills = value(&events, "oom_kill").unwrap_or(0);
        Ok(Counters { cpu_time_us: self.cpu_time_us(group)?, memory_kills })
    }

    pub(crate) fn cpu_time_us(&self, group: u64) -> io::Result<u64> {
        if !self.is_version_2() {
            return Ok(number(&read(&self.file(group, accounting, "cpuacct.usage"))?)? / 1_000);
        }
        let times = read(&self.file(group, accounting, "cpu.stat"))?;
        value(&times, "usage_usec").ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// The memory of a group that the system cannot reclaim: that of its processes, and its files in memory.
    pub(crate) fn needed_bytes(&self, group: u64) -> io::Result<u64> {
        let parts = read(&self.memory(group, "memory.stat", "memory.stat"))?;
        let of_processes = value(&parts, if self.is_version_2() { "anon" } else { "rss" });
        let of_processes = of_processes.ok_or(io::ErrorKind::InvalidData)?;
        Ok(of_processes.saturating_add(value(&parts, "shmem").unwrap_or(0)))
    }

    pub(crate) fn memory_bytes(&self, group: u64) -> io::Result<u64> {
        number(&read(&self.memory(group, "memory.usage_in_bytes", "memory.current"))?)
    }

    /// The highest memory since the last reset; `None` if it is unknown.
    pub(crate) fn peak_memory_bytes(&self, group: u64, is_reused: bool) -> io::Result<Option<u64>> {
        if let Some(file) = self.peaks().get(&group) {
            let mut text = [0; 32];
            let length = rustix::io::pread(file, &mut text, 0)?;
            let text = std::str::from_utf8(text.get(..length).unwrap_or_default()).unwrap_or_default();
            return number(text).map(Some);
        }
        // In version 2 a reset holds only for one open file, and that was closed with the previous worker.
        if is_reused && self.is_version_2() {
            return Ok(None);
        }
        optional(read(&self.memory(group, "memory.max_usage_in_bytes", "memory.peak")))?
            .map(|text| number(&text))
            .transpose()
    }

    fn peaks(&self) -> parking_lot::MutexGuard<'_, BTreeMap<u64, File>> {
        self.peaks.lock()
    }

    /// Forgets the highest memory. Returns false if the kernel cannot, as before Linux 6.12 in version 2.
    pub(crate) fn reset_peak(&self, group: u64) -> io::Result<bool> {
        if !self.is_version_2() {
            return write(&self.memory(group, "memory.max_usage_in_bytes", ""), "0").map(|()| true);
        }
        let path = self.memory(group, "", "memory.peak");
        let mut peaks = self.peaks();
        if let std::collections::btree_map::Entry::Vacant(place) = peaks.entry(group) {
            let Ok(file) = OpenOptions::new().read(true).write(true).open(&path) else { return Ok(false) };
            place.insert(file);
        }
        let is_reset = peaks.get(&group).is_some_and(|file| rustix::io::pwrite(file, b"0", 0).is_ok());
        if !is_reset {
            peaks.remove(&group);
        }
        Ok(is_reset)
    }

    /// Frees cached files that count for the group, as far as the kernel can.
    pub(crate) fn reclaim(&self, group: u64) {
        // The caller checks the result.
        let _ = write(&self.memory(group, "memory.force_empty", "memory.reclaim"), "1G");
    }

    /// The ids of a group's processes, or a part of them if there are many.
    pub(crate) fn processes(&self, group: u64) -> io::Result<Vec<i32>> {
        let Some(text) = optional(read(&self.file(group, processes, PROCESSES)))? else {
            return Ok(Vec::new());
        };
        // A part may end within a number. The number before that is complete.
        let whole = if text.len() as u64 == FILE_BYTES {
            text.rsplit_once('\n').map_or("", |(whole, _)| whole)
        } else {
            &text
        };
        Ok(whole.lines().filter_map(|line| line.parse().ok()).collect())
    }

    /// Kills the processes of a group. New ones may remain in version 1.
    pub(crate) fn kill(&self, group: u64) -> io::Result<()> {
        // Linux 5.14 introduced the file.
        if self.is_version_2() && optional(write(&self.file(group, processes, "cgroup.kill"), "1"))?.is_some()
        {
            return Ok(());
        }
        for pid in self.processes(group)?.into_iter().filter_map(Pid::from_raw) {
            let _ = rustix::process::kill_process(pid, Signal::KILL);
        }
        Ok(())
    }

    pub(crate) fn remove(&self, group: u64) -> io::Result<()> {
        self.peaks().remove(&group);
        self.weights.lock().remove(&group);
        for directory in self.directories() {
            optional(std::fs::remove_dir(directory.join(group.to_string())))?;
        }
        Ok(())
    }

    /// Removes the worker's group, if it has no groups of attempts.
    pub(crate) fn close(&self) {
        for directory in self.directories() {
            let _ = std::fs::remove_dir(directory);
        }
    }

    /// The files by which a process with one thread enters a group.
    pub(crate) fn cgroup_files(&self, group: u64) -> Vec<PathBuf> {
        let (mut directories, file) = match &self.found {
            // By `cgroup.procs`, the kernel moves all threads of a process. It then blocks new processes on the whole
            // machine, and waits for 2 ms and more if no process was moved shortly before.
            Found::Version1 { memory, processes, quota, accounting } => {
                (vec![memory, processes, accounting, quota], "tasks")
            }
            Found::Version2 { group } => (vec![group], PROCESSES),
        };
        directories.sort_unstable();
        directories.dedup();
        let cgroup_file = |directory: &PathBuf| directory.join(&self.name).join(group.to_string()).join(file);
        directories.into_iter().map(cgroup_file).collect()
    }
}

/// The file and the value of a weight. The kernel accepts no others than these.
fn weight_of(millicores: u64, is_version_2: bool) -> (&'static str, u64) {
    let weight = |ordinary: u64| millicores.saturating_mul(ordinary) / 1_000;
    match is_version_2 {
        false => ("cpu.shares", weight(ORDINARY_SHARES).clamp(2, 262_144)),
        true => ("cpu.weight", weight(ORDINARY_WEIGHT).clamp(1, 10_000)),
    }
}

fn memory(found: &Found) -> &Path {
    match found {
        Found::Version1 { memory, .. } => memory,
        Found::Version2 { group } => group,
    }
}

fn processes(found: &Found) -> &Path {
    match found {
        Found::Version1 { processes, .. } => processes,
        Found::Version2 { group } => group,
    }
}

fn quota_of(found: &Found) -> &Path {
    match found {
        Found::Version1 { quota, .. } => quota,
        Found::Version2 { group } => group,
    }
}

fn accounting(found: &Found) -> &Path {
    match found {
        Found::Version1 { accounting, .. } => accounting,
        Found::Version2 { group } => group,
    }
}

/// `None` if the file does not exist. A file of version 1 fails with another error if the kernel lacks its feature.
fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) => match Errno::from_io_error(&error) {
            Some(Errno::NOENT | Errno::OPNOTSUPP | Errno::NODEV) => Ok(None),
            _ => Err(error),
        },
    }
}

/// Lets the groups below `group` use the controllers.
fn enable(group: &Path) -> io::Result<()> {
    write(&group.join("cgroup.subtree_control"), "+memory +pids +cpu")
}

/// Whether the groups below `group` can use the controllers already.
fn is_divided(group: &Path) -> bool {
    let enabled = read(&group.join("cgroup.subtree_control")).unwrap_or_default();
    let has = |needed: &str| enabled.split_ascii_whitespace().any(|controller| controller == needed);
    has("memory") && has("pids") && has("cpu")
}

/// Finds a group of version 2 for groups below it: that of this process, or the one above. Apart from the root, a
/// divided group has no processes of its own, so this process may move into a group below.
fn divide(group: PathBuf) -> Result<PathBuf, Unenforceable> {
    match enable(&group) {
        Ok(()) => return Ok(group),
        Err(error) if Errno::from_io_error(&error) == Some(Errno::BUSY) => {}
        Err(error) => return Err(refused(&group, &error)),
    }
    let members = read(&group.join(PROCESSES)).map_err(|error| refused(&group, &error))?;
    let own = std::process::id().to_string();
    let other = members.lines().find(|member| *member != own);
    // systemd cannot start a service again in a divided group, unless it starts the service in a group below.
    let is_service = group.extension().is_some_and(|extension| extension == "service");
    if other.is_none() && !is_service {
        let leaf = group.join(WORKER_GROUP);
        let entered = make(&leaf).and_then(|()| write(&leaf.join(PROCESSES), "0"));
        return match entered.and_then(|()| enable(&group)) {
            Ok(()) => Ok(group),
            Err(error) => Err(refused(&leaf, &error)),
        };
    }
    // A shell shares its group with the programs that it starts. The group above is divided.
    if let Some(above) = group.parent().filter(|above| !is_service && is_divided(above)) {
        return Ok(above.to_path_buf());
    }
    let detail = match other {
        Some(other) => format!("{} also has process {other}", group.display()),
        None => {
            format!("{} needs DelegateSubgroup={WORKER_GROUP}, which systemd 254 introduced", group.display())
        }
    };
    Err(Unenforceable { obstacle: LimitsObstacle::SharedGroup, detail })
}
