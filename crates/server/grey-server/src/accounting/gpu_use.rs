//! The use of GPUs by the running and finished attempts of a group of tasks.

use core::cmp::Reverse;

use grey_api::{GroupGpus, IdleGpus};

use super::request_use::amount;
use crate::samples::GpuAttempt;

/// Attempts with idle GPUs that a group names.
const MAX_NAMED: usize = 5;

pub(super) fn group_gpus(name: &str, requested_gpu_milli: u64, attempts: &[GpuAttempt]) -> GroupGpus {
    let mut loads: Vec<u64> = attempts.iter().filter_map(|one| one.series.load_percent()).collect();
    let mut peaks: Vec<u64> = attempts.iter().filter_map(|one| one.series.peak_memory_bytes()).collect();
    let mut idle: Vec<IdleGpus> = attempts.iter().filter_map(GpuAttempt::idle).collect();
    let idle_attempts = idle.len() as u64;
    idle.sort_by_key(|one| Reverse((one.is_running, one.idle_ms.saturating_mul(one.gpus))));
    idle.truncate(MAX_NAMED);
    // The tasks share their request, so it has to be enough for each of them.
    let needed_milli = attempts.iter().filter_map(GpuAttempt::needed_milli).max();
    GroupGpus {
        name: name.to_owned(),
        requested_gpu_milli,
        attempts: attempts.len() as u64,
        load_percent: amount(&mut loads),
        memory_bytes: amount(&mut peaks),
        is_shared: attempts.iter().any(|one| one.series.is_shared),
        idle_attempts,
        idle,
        advised_gpu_milli: needed_milli.filter(|needed| *needed < requested_gpu_milli),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::idle_gpus::tests::{attempt, gpu};

    #[test]
    fn group_names_running_attempts_first_and_advises_what_each_attempt_needs() {
        let mut attempts = vec![
            attempt(false, &[(900, &[gpu(0, 0), gpu(0, 0)])]),
            attempt(true, &[(70, &[gpu(80, 40), gpu(0, 0)])]),
            attempt(true, &[(3, &[gpu(0, 0), gpu(0, 0)])]),
        ];
        let group = group_gpus("train", 2_000, &attempts);
        assert_eq!(Vec::from_iter(group.idle.iter().map(|one| one.is_running)), [true, false]);
        assert_eq!((group.attempts, group.idle_attempts, group.advised_gpu_milli), (3, 2, Some(1_000)));
        assert_eq!(group.load_percent.unwrap().highest, 40);

        attempts.push(attempt(false, &[(900, &[gpu(80, 40), gpu(80, 40)])]));
        assert_eq!(group_gpus("train", 2_000, &attempts).advised_gpu_milli, None);
        assert_eq!(group_gpus("train", 2_000, &[]).load_percent, None);
    }
}
