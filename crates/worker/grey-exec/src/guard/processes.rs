//! The processes of an attempt, as `/proc` shows them to its guard.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::PathBuf;

use rustix::process::{Pid, Signal};

/// The path of an entry of a process in `/proc`.
pub(super) fn entry(pid: Pid, name: &str) -> PathBuf {
    format!("/proc/{}/{name}", pid.as_raw_nonzero()).into()
}

/// The signals that a process treats in a way of its own. One that has exited has none.
pub(super) struct Signals(String);

impl Signals {
    pub(super) fn of(pid: Pid) -> Signals {
        Signals(
            String::from_utf8_lossy(&std::fs::read(entry(pid, "status")).unwrap_or_default()).into_owned(),
        )
    }

    fn has(&self, field: &str, signal: Signal) -> bool {
        let mask =
            self.0.lines().find_map(|line| u64::from_str_radix(line.strip_prefix(field)?.trim(), 16).ok());
        mask.is_some_and(|mask| mask & (1 << (signal.as_raw() - 1)) != 0)
    }

    pub(super) fn ignores(&self, signal: Signal) -> bool {
        self.has("SigIgn:", signal)
    }

    pub(super) fn catches(&self, signal: Signal) -> bool {
        self.has("SigCgt:", signal)
    }

    pub(super) fn blocks(&self, signal: Signal) -> bool {
        self.has("SigBlk:", signal)
    }
}

/// The parent of every process that `/proc` shows.
pub(super) fn parents_by_process() -> io::Result<HashMap<Pid, Pid>> {
    let mut parents = HashMap::new();
    for entry in std::fs::read_dir("/proc")? {
        let name = entry?.file_name();
        let pid = name.to_str().and_then(|name| name.parse().ok()).and_then(Pid::from_raw);
        let Some(pid) = pid else { continue };
        // The process may have ended since the listing.
        let Ok(stat) = std::fs::read(format!("/proc/{}/stat", pid.as_raw_nonzero())) else { continue };
        if let Some(parent) = parent_in_stat(&stat) {
            parents.insert(pid, parent);
        }
    }
    Ok(parents)
}

/// The fourth field of `/proc/<pid>/stat`. The second is the program's name, which may hold anything, brackets too.
fn parent_in_stat(stat: &[u8]) -> Option<Pid> {
    let after_name = stat.iter().rposition(|byte| *byte == b')')?.checked_add(1)?;
    let fields = std::str::from_utf8(stat.get(after_name..)?).ok()?;
    fields.split_ascii_whitespace().nth(1)?.parse().ok().and_then(Pid::from_raw)
}

/// Every process below `ancestor` with its parent.
pub(super) fn descendants(ancestor: Pid, parents: &HashMap<Pid, Pid>) -> Vec<(Pid, Pid)> {
    let mut children: HashMap<Pid, Vec<Pid>> = HashMap::new();
    for (pid, parent) in parents {
        children.entry(*parent).or_default().push(*pid);
    }
    let mut found = Vec::new();
    let mut seen = HashSet::from([ancestor]);
    let mut waiting = vec![ancestor];
    while let Some(parent) = waiting.pop() {
        for pid in children.get(&parent).map_or(&[][..], Vec::as_slice) {
            // The listing is not atomic, so a reused pid could close a circle.
            if seen.insert(*pid) {
                found.push((*pid, parent));
                waiting.push(*pid);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pid(number: i32) -> Pid {
        Pid::from_raw(number).unwrap()
    }

    #[test]
    fn parent_pid_is_parsed_after_name_with_brackets_and_spaces() {
        assert_eq!(parent_in_stat(b"17 (a) S 99 (b)) S 4 17 17 0"), Some(pid(4)));
        for wrong in [&b""[..], b"17 (a", b"17 (a)", b"17 (a) S", b"17 (a) S x"] {
            assert_eq!(parent_in_stat(wrong), None);
        }
    }

    #[test]
    fn descendants_include_all_levels_and_cycles_terminate() {
        let parents = HashMap::from(
            [(2, 1), (3, 2), (4, 3), (5, 1), (6, 5), (7, 8), (8, 7)]
                .map(|(child, parent)| (pid(child), pid(parent))),
        );
        assert_eq!(descendants(pid(2), &parents), vec![(pid(3), pid(2)), (pid(4), pid(3))]);
        assert_eq!(descendants(pid(7), &parents), vec![(pid(8), pid(7))]);
        assert!(descendants(pid(9), &parents).is_empty());
    }
}
