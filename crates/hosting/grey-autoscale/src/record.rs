//! The record of a pool: whether its machines start, and whether they have what the pool promises.

use std::time::{Duration, Instant};

use grey_api::WorkerShape;

use super::config::Pool;

/// The pauses after machines have not started, in seconds. The last one repeats.
const START_PAUSES_S: [u64; 7] = [10, 20, 40, 80, 160, 320, 600];
/// The pauses after machines have lacked something. They grow faster, because each try is paid for.
const LACK_PAUSES_S: [u64; 6] = [60, 300, 1_800, 2 * 3_600, 8 * 3_600, 24 * 3_600];
/// The time after its pause for which a failure is reported, if no machine tries again.
const REPORT_TIME: Duration = Duration::from_secs(60);

/// Failures in a row.
#[derive(Default)]
struct Backoff {
    failures: usize,
    until: Option<Instant>,
    reason: String,
}

impl Backoff {
    fn is_paused(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    fn is_on_trial(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// Machines that fail during a pause do not prolong it.
    fn fail(&mut self, pauses_s: &[u64], reason: String, now: Instant) -> Duration {
        if !self.is_paused(now) {
            let pause_s = pauses_s.get(self.failures).or(pauses_s.last());
            self.until = pause_s.map(|pause_s| now + Duration::from_secs(*pause_s));
            self.failures += 1;
        }
        self.reason = reason;
        self.until.map_or(Duration::ZERO, |until| until - now)
    }
}

/// The amounts in which an offer falls short of a promise, such as "0 of 1 gpu".
pub fn lack(promise: &WorkerShape, offer: &WorkerShape) -> Option<String> {
    let mut lacks = Vec::new();
    if offer.cpu_millicores < promise.cpu_millicores {
        lacks.push(format!("{} of {} CPUs", offer.cpu_millicores / 1_000, promise.cpu_millicores / 1_000));
    }
    // The kernel keeps a part of a machine's nominal memory.
    if offer.memory_bytes < promise.memory_bytes / 10 * 9 {
        lacks.push(format!("{} of {} MiB of memory", offer.memory_bytes >> 20, promise.memory_bytes >> 20));
    }
    for (kind, promised) in &promise.devices {
        let count = offer.devices.get(kind).copied().unwrap_or(0);
        lacks.extend((count < *promised).then(|| format!("{count} of {promised} {kind}")));
    }
    (!lacks.is_empty()).then(|| lacks.join(", "))
}

#[derive(Default)]
pub struct Record {
    starts: Backoff,
    lacks: Backoff,
    /// The offer of the worker that has joined last.
    offer: Option<WorkerShape>,
}

impl Record {
    /// Notes that a machine has not started, and returns the pause.
    pub fn has_not_started(&mut self, reason: String, now: Instant) -> Duration {
        self.starts.fail(&START_PAUSES_S, reason, now)
    }

    /// Notes the offer of a new worker. If it lacks something, returns that, and the pause for the tasks that need it.
    pub fn has_joined(
        &mut self,
        pool: &Pool,
        offer: &WorkerShape,
        now: Instant,
    ) -> Option<(String, Duration)> {
        (self.starts, self.offer) = (Backoff::default(), Some(offer.clone()));
        let Some(lack) = lack(&pool.shape(), offer) else {
            self.lacks = Backoff::default();
            return None;
        };
        let pause = self.lacks.fail(&LACK_PAUSES_S, format!("its last machine has only {lack}"), now);
        Some((lack, pause))
    }

    /// The worker that the next machine is expected to have. So no machine starts for a task that it could not run.
    pub fn expected(&self, pool: &Pool, now: Instant) -> WorkerShape {
        let mut shape = pool.shape();
        if let Some(offer) = self.offer.as_ref().filter(|_| !self.lacks.is_on_trial(now)) {
            shape.cpu_millicores = shape.cpu_millicores.min(offer.cpu_millicores);
            shape.memory_bytes = shape.memory_bytes.min(offer.memory_bytes);
            shape.devices.retain(|kind, count| {
                *count = offer.devices.get(kind).copied().unwrap_or(0).min(*count);
                *count > 0
            });
        }
        shape
    }

    /// The most machines that may be starting. After a pause, a single one tries.
    pub fn most_starting(&self, pool: &Pool, now: Instant) -> u32 {
        if self.starts.is_paused(now) {
            0
        } else if self.starts.is_on_trial(now) || self.lacks.is_on_trial(now) {
            1
        } else {
            pool.max_starting
        }
    }

    /// The failure that the operator is told of.
    pub fn failure(&self, starting: u32, now: Instant) -> Option<String> {
        let lasts = |until: Instant| starting > 0 || now < until + REPORT_TIME;
        let failed = [&self.starts, &self.lacks].into_iter().find(|backoff| backoff.until.is_some_and(lasts));
        failed.map(|backoff| backoff.reason.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_up_to_its_limit_and_then_a_single_machine_tries() {
        let (pool, mut record, mut now) = (Pool::with("start = ['x']"), Record::default(), Instant::now());
        for seconds in [10, 20, 40, 80, 160, 320, 600, 600] {
            assert_eq!(
                [(); 2].map(|()| record.has_not_started("no".to_owned(), now).as_secs()),
                [seconds; 2]
            );
            assert_eq!(record.most_starting(&pool, now), 0);
            now += Duration::from_secs(seconds);
            assert_eq!(record.most_starting(&pool, now), 1);
        }
        assert_eq!(
            [0, 1].map(|starting| record.failure(starting, now + REPORT_TIME).is_some()),
            [false, true]
        );
    }

    #[test]
    fn pool_offers_only_what_its_machines_have_until_a_single_one_tries_again() {
        let pool = Pool::with("start = ['x']\ndevices = { gpu = 1 }");
        let (mut record, mut now) = (Record::default(), Instant::now());
        let short = WorkerShape { cpu_millicores: 2_000, devices: [].into(), ..pool.shape() };
        for pause in LACK_PAUSES_S.map(Duration::from_secs) {
            assert_eq!(
                record.has_joined(&pool, &short, now),
                Some(("2 of 4 CPUs, 0 of 1 gpu".to_owned(), pause))
            );
            assert_eq!((record.expected(&pool, now), record.most_starting(&pool, now)), (short.clone(), 16));
            now += pause;
            assert_eq!((record.expected(&pool, now), record.most_starting(&pool, now)), (pool.shape(), 1));
        }
        let nearly = WorkerShape { memory_bytes: 7_800 << 20, ..pool.shape() };
        assert_eq!(record.has_joined(&pool, &nearly, now), None);
        assert_eq!((record.expected(&pool, now), record.failure(1, now)), (nearly, None));
    }
}
