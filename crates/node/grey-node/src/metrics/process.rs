//! Resources that the node's process uses.

use std::path::Path;

use super::exposition::Exposition;

/// The most open files that are counted, which bounds the time of a scrape.
const MAX_FILES: usize = 65_536;

/// CPU time of all threads so far, in seconds: fields 14 and 15 of `/proc/self/stat`.
fn cpu_seconds(stat: &str) -> Option<f64> {
    // The name of the program stands in brackets, and may have brackets and spaces in it.
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
    let (user, system): (u64, u64) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    let ticks_per_second = rustix::param::clock_ticks_per_second().max(1);
    Some(user.saturating_add(system) as f64 / ticks_per_second as f64)
}

/// Resident memory in bytes: field 2 of `/proc/self/statm`, which counts pages.
fn resident_bytes(statm: &str) -> Option<u64> {
    let pages: u64 = statm.split_ascii_whitespace().nth(1)?.parse().ok()?;
    pages.checked_mul(rustix::param::page_size() as u64)
}

/// Exposes the resources that the process uses. Values that the system does not provide are left out.
pub fn expose(exposition: &mut Exposition, data_dir: &Path) {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    if let Some(bytes) = resident_bytes(&read("/proc/self/statm")) {
        exposition.bytes("process_resident", "Resident memory of the process", bytes);
    }
    if let Some(seconds) = cpu_seconds(&read("/proc/self/stat")) {
        exposition.total_seconds("process_cpu", "CPU time of the process", seconds);
    }
    if let Ok(files) = std::fs::read_dir("/proc/self/fd") {
        exposition.gauge("process_open_files", "Open file descriptors", files.take(MAX_FILES).count() as u64);
    }
    let soft = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    exposition.gauge(
        "process_open_files_limit",
        "Maximum number of open file descriptors",
        soft.unwrap_or(u64::MAX),
    );
    if let Ok(bytes) = grey_disk::free_bytes(data_dir) {
        exposition.bytes("disk_free", "Free space on the disk of the data directory", bytes);
    }
    if let Ok(bytes) = grey_disk::total_bytes(data_dir) {
        exposition.bytes("disk_size", "Size of the disk of the data directory", bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_parsed_after_program_name_with_brackets() {
        let ticks = rustix::param::clock_ticks_per_second();
        let stat = format!("7 (a) b)) S 1 7 7 0 -1 0 0 0 0 0 {} {} 0 0 20 0 9", 2 * ticks, ticks);
        assert_eq!(cpu_seconds(&stat), Some(3.0));
        assert_eq!(cpu_seconds(""), None);
    }

    #[test]
    fn own_process_reports_memory_and_cpu_time() {
        let read = |path: &str| std::fs::read_to_string(path).unwrap();
        assert!(resident_bytes(&read("/proc/self/statm")).unwrap() > 100_000);
        assert!(cpu_seconds(&read("/proc/self/stat")).is_some());
    }
}
