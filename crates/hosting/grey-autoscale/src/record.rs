//! The record of a pool: whether its machines start, and whether they have what the pool promises.

use std::time::{Duration, Instant};

use crate::config::Pool;
use crate::size::Size;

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

#[derive(Default)]
pub struct Record {
    starts: Backoff,
    /// Of machines whose workers have left without the tasks for which they were started.
    wasted: Backoff,
    lacks: Backoff,
    /// The largest machine, if one had less than it was to have.
    limit: Option<Size>,
}

/// The size of a pool, lowered in those amounts in which an offer has fallen short of a request.
fn limit_after(pool: &Size, requested: &Size, offer: &Size) -> Size {
    let mut limit = pool.clone();
    if offer.cpus < requested.cpus {
        limit.cpus = offer.cpus;
    }
    if offer.memory_bytes < requested.memory_bytes {
        limit.memory_bytes = offer.memory_bytes;
    }
    for (kind, count) in &requested.devices {
        let offered = offer.devices.get(kind).copied().unwrap_or(0);
        if offered < *count {
            limit.devices.insert(kind.clone(), offered);
        }
    }
    limit.devices.retain(|_, count| *count > 0);
    limit
}

impl Record {
    /// Notes that a machine has not started, and returns the pause.
    pub fn has_not_started(&mut self, reason: String, now: Instant) -> Duration {
        self.starts.fail(&START_PAUSES_S, reason, now)
    }

    /// Notes that a worker has left although tasks waited for it, and returns the pause.
    pub fn was_wasted(&mut self, reason: String, now: Instant) -> Duration {
        self.wasted.fail(&START_PAUSES_S, reason, now)
    }

    pub fn runs_tasks(&mut self) {
        self.wasted = Backoff::default();
    }

    /// Notes the offer of a new worker. If it lacks something, returns that, and the pause for the tasks that need it.
    pub fn has_joined(
        &mut self,
        pool: &Pool,
        requested: &Size,
        offer: &Size,
        now: Instant,
    ) -> Option<(String, Duration)> {
        self.starts = Backoff::default();
        let limit = limit_after(&pool.size, requested, offer);
        if let Some(lack) = requested.lack(offer) {
            self.limit = Some(limit);
            let pause = self.lacks.fail(&LACK_PAUSES_S, format!("its last machine has only {lack}"), now);
            return Some((lack, pause));
        }
        // A small machine says nothing about the larger one that has failed.
        if *requested == pool.size || self.limit.as_ref().is_some_and(|limit| requested.lack(limit).is_some())
        {
            self.lacks = Backoff::default();
            self.limit = (*requested == pool.size).then_some(limit);
        }
        None
    }

    /// The largest machine that the pool is expected to get. So none starts for a task that it could not run.
    pub fn expected(&self, pool: &Pool, now: Instant) -> Size {
        match &self.limit {
            Some(limit) if !self.lacks.is_on_trial(now) => limit.clone(),
            _ => pool.size.clone(),
        }
    }

    /// The most machines that may be starting. After a pause, a single one tries.
    pub fn most_starting(&self, pool: &Pool, now: Instant) -> u32 {
        if self.starts.is_paused(now) || self.wasted.is_paused(now) {
            0
        } else if [&self.starts, &self.wasted, &self.lacks].iter().any(|backoff| backoff.is_on_trial(now)) {
            1
        } else {
            pool.max_starting
        }
    }

    /// The end of the first pause that is still going on.
    pub fn pause_end(&self, now: Instant) -> Option<Instant> {
        let ends = [&self.starts, &self.wasted, &self.lacks].into_iter().filter_map(|backoff| backoff.until);
        ends.filter(|until| now < *until).min()
    }

    /// The failure that the operator is told of.
    pub fn failure(&self, starting: u32, now: Instant) -> Option<String> {
        let lasts = |until: Instant| starting > 0 || now < until + REPORT_TIME;
        let mut all = [&self.starts, &self.wasted, &self.lacks].into_iter();
        all.find(|backoff| backoff.until.is_some_and(lasts)).map(|backoff| backoff.reason.clone())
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
        let short = Size { cpus: 2, devices: [].into(), ..pool.size.clone() };
        for pause in LACK_PAUSES_S.map(Duration::from_secs) {
            assert_eq!(
                record.has_joined(&pool, &pool.size, &short, now),
                Some(("2 of 4 CPUs, 0 of 1 gpu".to_owned(), pause))
            );
            assert_eq!((record.expected(&pool, now), record.most_starting(&pool, now)), (short.clone(), 16));
            now += pause;
            assert_eq!(
                (record.expected(&pool, now), record.most_starting(&pool, now)),
                (pool.size.clone(), 1)
            );
        }
        let nearly = Size { memory_bytes: 7_800 << 20, ..pool.size.clone() };
        assert_eq!(record.has_joined(&pool, &pool.size, &nearly, now), None);
        assert_eq!((record.expected(&pool, now), record.failure(1, now)), (nearly, None));
    }

    #[test]
    fn part_of_a_node_neither_shrinks_its_pool_nor_clears_a_lack_of_gpus() {
        let pool = Pool::with("slurm = []\ntime = '1h'\ndevices = { gpu = 2 }");
        let (mut record, now) = (Record::default(), Instant::now());
        let small = Size { cpus: 1, memory_bytes: 1 << 30, ..Size::default() };
        let with_gpu = small.clone().with_gpus(1);
        record.has_joined(&pool, &small, &small, now);
        assert_eq!(record.expected(&pool, now), pool.size);
        assert_eq!(record.has_joined(&pool, &with_gpu, &small, now).unwrap().0, "0 of 1 gpu");
        record.has_joined(&pool, &small, &small, now);
        assert_eq!(record.expected(&pool, now), pool.size.clone().with_gpus(0));
        record.has_joined(&pool, &with_gpu, &with_gpu, now);
        assert_eq!(record.expected(&pool, now), pool.size);
    }
}
