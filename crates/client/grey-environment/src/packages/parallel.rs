//! Uses all CPUs of a build.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::error::EnvironmentError;

/// The result of `work` for each item, in their order.
pub(super) fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R, EnvironmentError> + Sync,
) -> Result<Vec<R>, EnvironmentError> {
    let next = AtomicUsize::new(0);
    let share = || {
        let mut done = Vec::new();
        loop {
            let position = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(position) else { return done };
            done.push((position, work(item)));
        }
    };
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let mut all = Vec::new();
    std::thread::scope(|scope| {
        for thread in Vec::from_iter((0..cpus.min(items.len())).map(|_| scope.spawn(share))) {
            all.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
    });
    all.sort_by_key(|(position, _)| *position);
    all.into_iter().map(|(_, result)| result).collect()
}
