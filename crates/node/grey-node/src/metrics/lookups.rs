//! The hits and misses of build tools. A hit creates no job, so the state knows nothing of it.

use std::collections::BTreeMap;

use grey_api::CacheLookups;
use grey_core::TenantId;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

use super::exposition::Exposition;
use crate::clock::wall_ms;

#[derive(Debug, Default)]
pub struct Lookups {
    hits: Counter,
    misses: Counter,
    tenants: Mutex<BTreeMap<TenantId, CacheLookups>>,
}

impl Lookups {
    pub fn count(&self, tenant: TenantId, is_hit: bool) {
        let mut tenants = self.tenants.lock();
        let own = tenants.entry(tenant).or_default();
        own.since_ms.get_or_insert_with(wall_ms);
        let (of_all, of_tenant) =
            if is_hit { (&self.hits, &mut own.hits) } else { (&self.misses, &mut own.misses) };
        of_all.inc();
        *of_tenant += 1;
    }

    pub fn of(&self, tenant: TenantId) -> CacheLookups {
        self.tenants.lock().get(&tenant).copied().unwrap_or_default()
    }

    pub(super) fn expose(&self, exposition: &mut Exposition) {
        exposition.metric(
            "action_cache_hits",
            "Cache lookups by build tools that found a result",
            self.hits.clone(),
        );
        exposition.metric(
            "action_cache_misses",
            "Cache lookups by build tools that found no result",
            self.misses.clone(),
        );
    }
}
