//! One check for many requests that need the same answer at once.

use std::time::Instant;

use grey_api::Problem;
use tokio::sync::Mutex;

/// The latest check: when it began, and its result.
#[derive(Default)]
pub(crate) struct SharedCheck(Mutex<Option<(Instant, Result<(), Problem>)>>);

impl SharedCheck {
    /// The result of a check that began after this call. All calls during a check share the next one.
    pub(crate) async fn run(&self, check: impl Future<Output = Result<(), Problem>>) -> Result<(), Problem> {
        let called = Instant::now();
        let mut latest = self.0.lock().await;
        if let Some((_, result)) = latest.as_ref().filter(|(begun, _)| *begun > called) {
            return result.clone();
        }
        let begun = Instant::now();
        let result = check.await;
        *latest = Some((begun, result.clone()));
        result
    }
}

#[cfg(test)]
mod tests {
    use core::cell::Cell;
    use std::time::Duration;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn simultaneous_calls_share_a_check_that_began_after_them() {
        let (shared, checks) = (SharedCheck::default(), Cell::new(0));
        let check = || {
            shared.run(async {
                checks.set(checks.get() + 1);
                tokio::time::sleep(Duration::from_millis(1)).await;
                Ok(())
            })
        };
        join_all((0..100).map(|_| check())).await;
        assert_eq!(checks.get(), 2, "the first call, and all that came during its check");
        check().await.unwrap();
        assert_eq!(checks.get(), 3, "a later call needs a later check");
    }
}
