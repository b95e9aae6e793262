//! The choice of a server that answers, for requests that any server can handle.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use crate::membership::ServerPlace;

/// A server that has answered within this time is chosen without a probe.
const TRUSTED_FOR: Duration = Duration::from_millis(100);
/// The wait for a probe before the next server is probed as well.
const NEXT_AFTER: Duration = Duration::from_millis(250);
/// The same for a part of a large blob, where an even load matters more than a delay.
const NEXT_AFTER_FOR_STRIPE: Duration = Duration::from_secs(2);
/// The wait for any probe after the last one has begun.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a server comes last after a failure or a late answer.
const AVOIDED_FOR: Duration = Duration::from_secs(30);
/// A server is slow if its last stripe took this long, and another's came so many times faster.
pub(super) const SLOW_AFTER: Duration = Duration::from_secs(2);
const SLOW_FACTOR: f64 = 5.0;

/// The rule for which of the healthy servers comes first.
#[derive(Debug, Clone, Copy)]
pub(super) enum Turn {
    /// Always the same one, which each node draws at random.
    Home,
    /// The next one each second. The transfers of a burst then share a probe.
    Rotating,
    /// The one at this position, counted in a circle.
    Stripe(u64),
}

#[derive(Default)]
struct Record {
    answered_at: Option<Instant>,
    late_at: Option<Instant>,
    failed_at: Option<Instant>,
    /// The end, the duration and the bytes per second of its last stripe.
    stripe: Option<(Instant, Duration, f64)>,
}

fn is_within(at: Option<Instant>, time: Duration) -> bool {
    at.is_some_and(|at| at.elapsed() < time)
}

/// If this node's own link has become slow, the next stripes of the others acquit the server.
fn is_slow(records: &BTreeMap<u64, Record>, number: u64) -> bool {
    let recent = |record: &Record| record.stripe.filter(|(at, ..)| at.elapsed() < AVOIDED_FOR);
    records.get(&number).and_then(recent).is_some_and(|(_, took, rate)| {
        took >= SLOW_AFTER
            && records.values().filter_map(recent).any(|(.., other)| other > SLOW_FACTOR * rate)
    })
}

pub(super) struct Responsive {
    home: u64,
    created_at: Instant,
    /// By the number of the server.
    records: Mutex<BTreeMap<u64, Record>>,
}

impl Responsive {
    pub(super) fn new(home: u64) -> Responsive {
        Responsive { home, created_at: Instant::now(), records: Mutex::default() }
    }

    fn records(&self) -> MutexGuard<'_, BTreeMap<u64, Record>> {
        self.records.lock()
    }

    /// Lets a server come last, although it may answer probes.
    pub(super) fn avoid(&self, number: u64) {
        self.records().insert(number, Record { failed_at: Some(Instant::now()), ..Record::default() });
    }

    /// Notes that a server has done a transfer.
    pub(super) fn served(&self, number: u64) {
        let mut records = self.records();
        let record = records.entry(number).or_default();
        *record = Record { answered_at: Some(Instant::now()), stripe: record.stripe, ..Record::default() };
    }

    /// Notes the speed of a stripe so far. Returns whether the server is slow, which lets it come after the others.
    pub(super) fn measured(&self, number: u64, bytes: u64, took: Duration) -> bool {
        let mut records = self.records();
        records.entry(number).or_default().stripe =
            Some((Instant::now(), took, bytes as f64 / took.as_secs_f64()));
        is_slow(&records, number)
    }

    /// The servers in the order of preference, each with the time of its last answer and its position.
    fn order(&self, places: &[ServerPlace], turn: Turn) -> Vec<(Option<Instant>, usize, ServerPlace)> {
        let (steps, minds_delay) = match turn {
            Turn::Home => (self.home, true),
            Turn::Rotating => (self.home.wrapping_add(self.created_at.elapsed().as_secs()), true),
            Turn::Stripe(position) => (position, false),
        };
        let (mut records, mut ranks) = (self.records(), BTreeMap::<_, Vec<_>>::new());
        for (position, place) in places.iter().enumerate() {
            let Record { answered_at, late_at, failed_at, .. } = *records.entry(place.number).or_default();
            let rank = (
                is_within(failed_at, AVOIDED_FOR),
                is_slow(&records, place.number),
                minds_delay && is_within(late_at, AVOIDED_FOR),
            );
            ranks.entry(rank).or_default().push((answered_at, position, place.clone()));
        }
        for equals in ranks.values_mut() {
            let steps = steps % equals.len() as u64;
            equals.rotate_left(steps as usize);
        }
        ranks.into_values().flatten().collect()
    }

    /// Notes the answer to a probe, and that the servers before this one in `order` gave none.
    fn answered(&self, number: u64, order: &[u64], turn: Turn) {
        let (mut records, now) = (self.records(), Some(Instant::now()));
        records.entry(number).or_default().answered_at = now;
        for passed in order.iter().take_while(|passed| **passed != number) {
            let record = records.entry(*passed).or_default();
            if let Turn::Stripe(_) = turn { record.failed_at = now } else { record.late_at = now }
        }
    }

    /// The position of the first server that answers a probe, or 0 if none does. `None` without servers.
    pub(super) async fn choose<F: Future<Output = bool>>(
        &self,
        places: &[ServerPlace],
        turn: Turn,
        answers: impl Fn(ServerPlace) -> F,
    ) -> Option<usize> {
        let order = self.order(places, turn);
        let (answered, first, _) = order.first()?;
        if places.len() == 1 || is_within(*answered, TRUSTED_FOR) {
            return Some(*first);
        }
        let numbers: Vec<u64> = order.iter().map(|(.., place)| place.number).collect();
        let next_after = if let Turn::Stripe(_) = turn { NEXT_AFTER_FOR_STRIPE } else { NEXT_AFTER };
        let (mut waiting, mut probes) = (order.into_iter(), FuturesUnordered::new());
        loop {
            if let Some((_, position, place)) = waiting.next() {
                let (number, answer) = (place.number, answers(place));
                probes.push(async move { answer.await.then_some((position, number)) });
            }
            let is_last = waiting.len() == 0;
            match timeout(if is_last { PROBE_TIMEOUT } else { next_after }, probes.next()).await {
                Ok(Some(Some((position, number)))) => {
                    self.answered(number, &numbers, turn);
                    return Some(position);
                }
                Ok(None) | Err(_) if is_last => return Some(0),
                Ok(_) | Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stripes_go_evenly_to_the_servers_that_neither_fail_nor_are_slow() {
        let tls_key = grey_proof::Digest::of(b"key");
        let places = [1, 2, 3].map(|number| ServerPlace { number, address: String::new(), tls_key });
        let responsive = Responsive::new(0);
        let firsts =
            || [0, 1, 2, 3].map(|stripe| responsive.order(&places, Turn::Stripe(stripe))[0].2.number);
        responsive.answered(3, &[1, 2, 3], Turn::Rotating);
        assert_eq!(firsts(), [1, 2, 3, 1], "a short delay does not count");
        responsive.avoid(2);
        assert_eq!(firsts(), [1, 3, 1, 3]);
        responsive.served(2);
        assert_eq!(firsts(), [1, 2, 3, 1]);
        assert!(!responsive.measured(1, 1_000, SLOW_AFTER) && responsive.measured(3, 100, SLOW_AFTER));
        assert_eq!(firsts(), [1, 2, 1, 2]);
        responsive.measured(1, 100, SLOW_AFTER);
        assert_eq!(firsts(), [1, 2, 3, 1], "this node's own link is slow");
    }

    #[tokio::test]
    async fn choice_passes_servers_that_hang_or_fail_and_stays_with_one_that_answers() {
        let tls_key = grey_proof::Digest::of(b"key");
        let places = [1, 2, 3].map(|number| ServerPlace { number, address: String::new(), tls_key });
        let (responsive, probed) = (Responsive::new(0), Mutex::new(Vec::new()));
        let answers = |place: ServerPlace| {
            probed.lock().push(place.number);
            async move { if place.number == 1 { core::future::pending().await } else { place.number == 3 } }
        };
        assert_eq!(responsive.choose(&places, Turn::Home, answers).await, Some(2));
        assert_eq!(core::mem::take(&mut *probed.lock()), [1, 2, 3]);
        assert_eq!(responsive.choose(&places, Turn::Home, answers).await, Some(2));
        assert!(probed.lock().iter().all(|number| *number == 3));
        assert_eq!(Responsive::new(0).choose(&places, Turn::Home, |_| async { false }).await, Some(0));
        assert_eq!(responsive.choose(&[], Turn::Home, answers).await, None);
    }
}
