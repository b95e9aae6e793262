//! Keeps the process ids of attempts apart. Every pid namespace counts from 1, but programs put their id into the names of
//! shared files, as in `/tmp/data.$$` or the shared memory of Open MPI.

use std::fs;

/// Lets this guard's namespace count on from a number of its own. `/proc` must still be that of the worker. Without a
/// writable `ns_last_pid`, nothing changes.
pub(super) fn spread() -> Option<()> {
    let outer_id = fs::read_link("/proc/self").ok()?.to_str()?.parse().ok()?;
    let pid_max = fs::read_to_string("/proc/sys/kernel/pid_max").ok()?.trim().parse().ok()?;
    fs::write("/proc/sys/kernel/ns_last_pid", start(outer_id, pid_max)?.to_string()).ok()
}

/// Fibonacci hashing: an odd factor gives each guard another start, and the golden ratio puts neighbours far apart.
fn start(outer_id: u32, pid_max: u32) -> Option<u64> {
    let range = 1_u64 << pid_max.checked_ilog2()?;
    Some(u64::from(outer_id) * ((range * 618_033_989 / 1_000_000_000) | 1) % range)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::start;

    #[test]
    fn guards_get_distinct_starts_and_neighbours_distant_ones() {
        assert_eq!(BTreeSet::from_iter((0..32_768).filter_map(|id| start(id, 32_768))).len(), 32_768);
        let mut starts = Vec::from_iter((9_000..9_100).filter_map(|id| start(id, 4_194_304)));
        starts.sort_unstable();
        assert!(starts.windows(2).all(|pair| pair[1] - pair[0] > 10_000));
    }
}
