//! Limits for long operations, such as uploads and streams: one for all tenants, and one for each, so that no tenant
//! takes all places.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use grey_api::{ErrorCode, Problem};
use grey_core::TenantId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::auth::Scope;

/// The delay after which a refused client may retry.
const CLIENT_RETRY_MS: u64 = 1_000;

/// The number of places, and their purpose.
#[derive(Debug, Clone, Copy)]
pub struct LimitOptions {
    /// The name of the operations in errors, in the plural.
    pub(crate) what: &'static str,
    /// Places of all tenants together.
    pub(crate) at_once: usize,
    /// Places of one tenant. Principals without a tenant run the cluster, and may take all places.
    pub(crate) of_a_tenant: usize,
    /// How long a request waits for a place before it is refused.
    pub(crate) wait: Duration,
}

/// The places for one kind of operation.
pub struct ConcurrencyLimit {
    bounds: LimitOptions,
    all: Arc<Semaphore>,
    /// A tenant's semaphore lives as long as a request holds one of its places or waits for one.
    tenants: Mutex<BTreeMap<TenantId, Weak<Semaphore>>>,
}

/// A place, which is released when it is dropped.
#[derive(Debug)]
pub struct Permit {
    _of_all: OwnedSemaphorePermit,
    _of_the_tenant: Option<OwnedSemaphorePermit>,
}

impl ConcurrencyLimit {
    pub fn new(bounds: LimitOptions) -> ConcurrencyLimit {
        ConcurrencyLimit { bounds, all: Arc::new(Semaphore::new(bounds.at_once)), tenants: Mutex::default() }
    }

    /// Takes a place for a principal of this scope: one of the tenant's, and one of all.
    pub async fn take(&self, scope: Scope) -> Result<Permit, Problem> {
        let LimitOptions { what, at_once, of_a_tenant, wait } = self.bounds;
        let part = match scope {
            Scope::Only(tenant) => Some(self.part_of(tenant)),
            Scope::All | Scope::Nothing => None,
        };
        let of_the_tenant = match part {
            None => None,
            Some(part) => Some(taken(part, wait).await.ok_or_else(|| {
                let detail = format!("{of_a_tenant} {what} of the tenant are in flight");
                full(ErrorCode::QueueFull, detail, of_a_tenant).hint("wait until some of them have finished")
            })?),
        };
        let of_all = taken(self.all.clone(), wait)
            .await
            .ok_or_else(|| full(ErrorCode::Overloaded, format!("{at_once} {what} are in flight"), at_once))?;
        Ok(Permit { _of_all: of_all, _of_the_tenant: of_the_tenant })
    }

    fn part_of(&self, tenant: TenantId) -> Arc<Semaphore> {
        let mut tenants = self.tenants.lock();
        if let Some(part) = tenants.get(&tenant).and_then(Weak::upgrade) {
            return part;
        }
        // Remove the tenants that hold no place.
        tenants.retain(|_, part| part.strong_count() > 0);
        let part = Arc::new(Semaphore::new(self.bounds.of_a_tenant));
        tenants.insert(tenant, Arc::downgrade(&part));
        part
    }
}

/// Waits up to `wait` for a permit.
async fn taken(semaphore: Arc<Semaphore>, wait: Duration) -> Option<OwnedSemaphorePermit> {
    tokio::time::timeout(wait, semaphore.acquire_owned()).await.ok()?.ok()
}

fn full(code: ErrorCode, detail: String, limit: usize) -> Problem {
    Problem::new(code, detail).limit(limit as u64).usage(limit as u64).retry_after_ms(CLIENT_RETRY_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RED: Scope = Scope::Only(TenantId(2));
    const BLUE: Scope = Scope::Only(TenantId(3));

    fn places() -> ConcurrencyLimit {
        ConcurrencyLimit::new(LimitOptions {
            what: "things",
            at_once: 3,
            of_a_tenant: 2,
            wait: Duration::ZERO,
        })
    }

    #[tokio::test]
    async fn tenant_limit_leaves_places_to_other_tenants() {
        let places = places();
        let _one = places.take(RED).await.unwrap();
        let two = places.take(RED).await.unwrap();
        let refused = places.take(RED).await.unwrap_err();
        assert_eq!((refused.status, refused.limit, refused.usage), (429, Some(2), Some(2)));
        assert_eq!(refused.detail, "2 things of the tenant are in flight");
        let blue = places.take(BLUE).await.unwrap();
        let refused = places.take(Scope::All).await.unwrap_err();
        assert_eq!((refused.status, refused.detail.as_str()), (503, "3 things are in flight"));
        // A released place is free for the next request.
        drop(two);
        let all = places.take(Scope::All).await.unwrap();
        drop((all, blue));
        assert!(places.take(RED).await.is_ok());
    }

    #[tokio::test]
    async fn global_refusal_takes_no_tenant_place_and_idle_tenants_are_forgotten() {
        let places = places();
        let mut held = Vec::new();
        for _ in 0..3 {
            held.push(places.take(Scope::All).await.unwrap());
        }
        for _ in 0..5 {
            assert_eq!(places.take(RED).await.unwrap_err().status, 503);
        }
        held.clear();
        let _red = (places.take(RED).await.unwrap(), places.take(RED).await.unwrap());
        for tenant in 10..20 {
            assert!(places.take(Scope::Only(TenantId(tenant))).await.is_ok());
        }
        assert!(places.tenants.lock().len() <= 2);
    }

    #[tokio::test]
    async fn request_waits_for_free_place() {
        let wait = Duration::from_secs(30);
        let places = Arc::new(ConcurrencyLimit::new(LimitOptions {
            what: "things",
            at_once: 1,
            of_a_tenant: 1,
            wait,
        }));
        let held = places.take(RED).await.unwrap();
        let (waiting, patient) =
            (places.clone(), tokio::spawn(async move { places.take(RED).await.map(drop) }));
        while waiting.tenants.lock().values().all(|part| part.strong_count() < 2) {
            tokio::task::yield_now().await;
        }
        drop(held);
        assert!(patient.await.unwrap().is_ok());
    }
}
