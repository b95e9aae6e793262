//! CPU time and memory of an attempt without a cgroup, summed over the processes below its guard.

use std::collections::{HashMap, HashSet};
use std::io;

/// Processes with less memory are counted whole. Larger ones may share pages since a fork, which takes longer to find.
const SMALL_BYTES: u64 = 8 << 20;

/// The processes of the machine at one moment.
#[derive(Default)]
pub(super) struct Processes {
    children: HashMap<i32, Vec<i32>>,
    /// The CPU time of each process and of the children that it has reaped, in ticks.
    ticks: HashMap<i32, u64>,
}

impl Processes {
    pub(super) fn read() -> io::Result<Processes> {
        let mut all = Processes::default();
        for entry in std::fs::read_dir("/proc")? {
            let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            // The process may have ended since the listing.
            let Some((parent, ticks)) = read(pid, "stat").as_deref().and_then(parent_and_ticks) else {
                continue;
            };
            all.children.entry(parent).or_default().push(pid);
            all.ticks.insert(pid, ticks);
        }
        Ok(all)
    }

    /// CPU time in microseconds, and memory without cached files in bytes, of everything below a guard.
    pub(super) fn below(&self, guard: i32) -> Option<(u64, u64)> {
        let mut ticks = *self.ticks.get(&guard)?;
        let (mut waiting, mut seen, mut own_bytes) = (vec![guard], HashSet::new(), Vec::new());
        while let Some(parent) = waiting.pop() {
            // The listing is not atomic, so a reused pid could close a circle.
            for pid in self.children.get(&parent).into_iter().flatten().filter(|pid| seen.insert(**pid)) {
                ticks = ticks.saturating_add(self.ticks.get(pid).copied().unwrap_or(0));
                own_bytes.extend(sum(*pid, "status", ["RssAnon:", "RssShmem:"]).map(|bytes| (*pid, bytes)));
                waiting.push(*pid);
            }
        }
        let may_share = own_bytes.iter().filter(|(_, bytes)| *bytes > SMALL_BYTES).count() > 1;
        let shares = own_bytes.into_iter().map(|(pid, bytes)| match may_share && bytes > SMALL_BYTES {
            true => sum(pid, "smaps_rollup", ["Pss_Anon:", "Pss_Shmem:"]).unwrap_or(bytes),
            false => bytes,
        });
        let cpu_time_us =
            ticks.saturating_mul(1_000_000).checked_div(rustix::param::clock_ticks_per_second())?;
        Some((cpu_time_us, shares.fold(0, u64::saturating_add)))
    }
}

/// The start of a file of a process, in one system call: the kernel makes its text anew for each.
fn read(pid: i32, name: &str) -> Option<String> {
    let mut bytes = [0; 2048];
    let length =
        rustix::io::read(std::fs::File::open(format!("/proc/{pid}/{name}")).ok()?, &mut bytes).ok()?;
    Some(String::from_utf8_lossy(bytes.get(..length)?).into_owned())
}

/// Fields 4 and 14 to 17 of `/proc/<pid>/stat`. The second is the program's name, which may hold anything.
fn parent_and_ticks(stat: &str) -> Option<(i32, u64)> {
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
    let parent = fields.nth(1)?.parse().ok()?;
    let times = fields.skip(9).take(4).map(|field| field.parse::<u64>().unwrap_or(0));
    Some((parent, times.fold(0, u64::saturating_add)))
}

/// The sum of two sizes in a file of a process, in bytes.
fn sum(pid: i32, name: &str, keys: [&str; 2]) -> Option<u64> {
    let text = read(pid, name)?;
    let kib = |key| {
        text.lines()
            .find_map(|line| line.strip_prefix(key)?.split_ascii_whitespace().next()?.parse::<u64>().ok())
    };
    let [first, second] = keys.map(kib);
    Some(first?.saturating_add(second?).saturating_mul(1024))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parent_and_times_are_read_after_a_name_with_brackets() {
        let stat = "17 (a) S 9 (b)) S 4 17 17 0 -1 4194560 90 0 0 0 100 20 3 1 20 0 1 0 5";
        assert_eq!(parent_and_ticks(stat), Some((4, 124)));
        assert_eq!(parent_and_ticks("17 (a"), None);
    }
}
