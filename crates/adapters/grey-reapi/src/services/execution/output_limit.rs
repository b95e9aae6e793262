//! The output limit of an action that names none.
//!
//! A running task reserves its limit in the storage quota, and nearly all actions write little. So under a quota an
//! action starts with a small limit, and runs again with a larger one if it exceeds that.

use grey_api::calls;

use crate::caller::Caller;
use crate::status::Result;

/// The usual limit of tasks is too low for programs with debug information.
const MAX_BYTES: u64 = 2 << 30;
const MIN_BYTES: u64 = 64 << 10;
/// So many actions fit into the free part of a quota. With Bazel's usual `--jobs=200`, uploads still have room.
const CONCURRENT_ACTIONS: u64 = 256;
const GROWTH: u64 = 16;

/// The bytes of a tenant's storage quota that hold no files.
#[derive(Clone, Copy)]
pub(super) struct FreeStorage(u64);

impl FreeStorage {
    pub(super) async fn of(caller: &Caller, tenant: Option<&str>) -> Result<FreeStorage> {
        // The token of a tenant sees only that one, and an operator's submits for `default`.
        let tenants = caller.call(calls::list_tenants()).await?.tenants;
        let own = tenants.iter().find(|one| tenants.len() == 1 || one.is_called(tenant.unwrap_or("default")));
        let free = own.and_then(|own| {
            let (quota, stored) = (own.quota.in_force().max_storage_bytes?, own.stored?);
            Some(
                [stored.logs_bytes, stored.results_bytes, stored.inputs_bytes]
                    .into_iter()
                    .fold(quota, u64::saturating_sub),
            )
        });
        Ok(FreeStorage(free.unwrap_or(u64::MAX)))
    }

    /// The limit of the first run. It is a power of 2, because tasks with equal needs share a queue.
    pub(super) fn first_limit(self) -> u64 {
        1 << (self.0 / CONCURRENT_ACTIONS).clamp(MIN_BYTES, MAX_BYTES).ilog2()
    }

    /// The limit after one that was too low. A task that needed all free room would wait for ever once another one
    /// has stored a byte, so it gets at most half.
    pub(super) fn limit_after(self, exceeded: u64) -> Option<u64> {
        Some(exceeded.saturating_mul(GROWTH).min(self.0 / 2).min(MAX_BYTES)).filter(|next| *next > exceeded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_grows_in_at_most_2_steps_to_half_of_the_free_quota() {
        let limits_mib = |free: FreeStorage| -> Vec<u64> {
            let limits = std::iter::successors(Some(free.first_limit()), |limit| free.limit_after(*limit));
            limits.map(|limit| limit >> 20).collect()
        };
        assert_eq!(limits_mib(FreeStorage(u64::MAX)), [2_048]);
        assert_eq!(limits_mib(FreeStorage(5 << 30)), [16, 256, 2_048]);
        assert_eq!(limits_mib(FreeStorage((1 << 30) - 2)), [2, 32, 511]);
        assert_eq!(limits_mib(FreeStorage(0)), [0]);
    }
}
