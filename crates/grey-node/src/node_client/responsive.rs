//! The choice of a server that answers, for requests that any server can handle.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout};

use crate::membership::ServerPlace;

/// A server that has answered within this time is chosen without a probe.
const TRUSTED_FOR: Duration = Duration::from_millis(100);
/// The wait for a probe before the next server is probed as well.
const NEXT_AFTER: Duration = Duration::from_millis(250);
/// The wait for any probe after the last one has begun.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The time of each server's last answer, by its number.
#[derive(Default)]
pub(super) struct Responsive(Mutex<BTreeMap<u64, Instant>>);

impl Responsive {
    /// The position of the first server that answers a probe, or 0 if none does. `None` without servers.
    pub(super) async fn choose<F: Future<Output = bool>>(
        &self,
        places: &[ServerPlace],
        answers: impl Fn(ServerPlace) -> F,
    ) -> Option<usize> {
        let mut order: Vec<_> = {
            let answered = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let last = |place: &ServerPlace| answered.get(&place.number).copied();
            places
                .iter()
                .enumerate()
                .map(|(position, place)| (last(place), position, place.clone()))
                .collect()
        };
        order.sort_by_key(|(answered, ..)| Reverse(*answered));
        let (answered, first, _) = order.first()?;
        if places.len() == 1 || answered.is_some_and(|at| at.elapsed() < TRUSTED_FOR) {
            return Some(*first);
        }
        let (mut waiting, mut probes) = (order.into_iter(), FuturesUnordered::new());
        loop {
            if let Some((_, position, place)) = waiting.next() {
                let (number, answer) = (place.number, answers(place));
                probes.push(async move { answer.await.then_some((position, number)) });
            }
            let is_last = waiting.len() == 0;
            match timeout(if is_last { PROBE_TIMEOUT } else { NEXT_AFTER }, probes.next()).await {
                Ok(Some(Some((position, number)))) => {
                    self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(number, Instant::now());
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

    #[tokio::test]
    async fn choice_passes_servers_that_hang_or_fail_and_stays_with_one_that_answers() {
        let tls_key = grey_proof::Digest::of(b"key");
        let places = [1, 2, 3].map(|number| ServerPlace { number, address: String::new(), tls_key });
        let (responsive, probed) = (Responsive::default(), Mutex::new(Vec::new()));
        let answers = |place: ServerPlace| {
            probed.lock().unwrap().push(place.number);
            async move { if place.number == 1 { core::future::pending().await } else { place.number == 3 } }
        };
        assert_eq!(responsive.choose(&places, answers).await, Some(2));
        assert_eq!(core::mem::take(&mut *probed.lock().unwrap()), [1, 2, 3]);
        assert_eq!(responsive.choose(&places, answers).await, Some(2));
        assert!(probed.lock().unwrap().iter().all(|number| *number == 3));
        assert_eq!(Responsive::default().choose(&places, |_| async { false }).await, Some(0));
        assert_eq!(responsive.choose(&[], answers).await, None);
    }
}
