//! Counts refused requests by tenant and error code.

use std::collections::BTreeMap;

use grey_api::ErrorCode;
use grey_core::{Refusals, Requester, TenantId, limits};
use parking_lot::Mutex;

/// Groups with a tenant or a name. The rest has room for one group of each code.
const TENANT_GROUPS: usize = limits::REFUSALS / 2;

/// Whether a refusal with this code is a security decision, or enforces a limit of a tenant.
fn is_recorded(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::Unauthorized
            | ErrorCode::Forbidden
            | ErrorCode::TenantSuspended
            | ErrorCode::QueueFull
            | ErrorCode::RateExceeded
            | ErrorCode::BurstExceeded
            | ErrorCode::QuotaExceeded
            | ErrorCode::QuotaInUse
    )
}

/// The tenant, the name of a requester without a tenant, and the code.
type GroupKey = (Option<TenantId>, String, String);

/// Refused requests since the last record, by tenant and code.
#[derive(Debug, Default)]
pub struct RefusalTally {
    groups: Mutex<BTreeMap<GroupKey, Refusals>>,
}

impl RefusalTally {
    /// Counts a refused request, if refusals with its code are recorded.
    pub fn count(&self, requester: Requester, action: &str, code: ErrorCode) {
        if is_recorded(code) {
            self.count_as(requester, action, code.name());
        }
    }

    /// Counts a refused request. All requests without a valid token are one group.
    pub fn count_as(&self, mut requester: Requester, action: &str, code: &str) {
        let mut groups = self.groups.lock();
        let name = if requester.tenant.is_none() { requester.name.clone() } else { String::new() };
        let mut key = (requester.tenant, name, code.to_owned());
        if groups.len() >= TENANT_GROUPS && !groups.contains_key(&key) {
            // The count of several tenants must not look like that of the last one.
            (key.0, key.1, requester.tenant) = (None, String::new(), None);
        }
        let group = groups.entry(key).or_insert_with(|| Refusals {
            requester: requester.clone(),
            action: String::new(),
            code: code.to_owned(),
            count: 0,
        });
        group.requester = requester;
        action.clone_into(&mut group.action);
        group.count = group.count.saturating_add(1);
    }

    /// The counts since the last call.
    pub fn take(&self) -> Vec<Refusals> {
        let groups = core::mem::take(&mut *self.groups.lock());
        groups.into_values().take(limits::REFUSALS).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requester(name: &str, tenant: Option<u32>) -> Requester {
        Requester {
            name: name.to_owned(),
            role: String::new(),
            tenant: tenant.map(TenantId),
            origin: "192.0.2.1".to_owned(),
            request: String::new(),
            wall_ms: 1,
        }
    }

    #[test]
    fn refusals_are_counted_by_tenant_and_code() {
        let tally = RefusalTally::default();
        for _ in 0..3 {
            tally.count(requester("a", Some(1)), "POST /v1/jobs", ErrorCode::RateExceeded);
        }
        tally.count(requester("a", Some(1)), "GET /v1/nodes", ErrorCode::Forbidden);
        tally.count(requester("b", Some(2)), "GET /v1/nodes", ErrorCode::Forbidden);
        tally.count(requester("b", Some(2)), "GET /v1/jobs/j9", ErrorCode::NotFound);
        tally.count(requester("", None), "GET /v1/nodes", ErrorCode::Unauthorized);
        tally.count(requester("", None), "GET /v1/jobs", ErrorCode::Unauthorized);
        let counts: Vec<(Option<u32>, String, u64)> = tally
            .take()
            .into_iter()
            .map(|group| (group.requester.tenant.map(|tenant| tenant.0), group.code, group.count))
            .collect();
        let expected = [
            (None, "unauthorized", 2),
            (Some(1), "forbidden", 1),
            (Some(1), "rate_exceeded", 3),
            (Some(2), "forbidden", 1),
        ];
        assert_eq!(counts, expected.map(|(tenant, code, count)| (tenant, code.to_owned(), count)));
        assert!(tally.take().is_empty());
    }

    #[test]
    fn refusals_of_tokens_without_a_tenant_are_counted_by_name() {
        let tally = RefusalTally::default();
        for name in ["auditor", "auditor", "viewer"] {
            tally.count(requester(name, None), "POST /v1/tokens", ErrorCode::Forbidden);
        }
        let counts: Vec<_> =
            tally.take().into_iter().map(|group| (group.requester.name, group.count)).collect();
        assert_eq!(counts, [("auditor".to_owned(), 2), ("viewer".to_owned(), 1)]);
    }

    #[test]
    fn refusals_of_many_tenants_fit_into_one_record() {
        let tally = RefusalTally::default();
        for tenant in 0..10_000 {
            tally.count(requester("a", Some(tenant)), "POST /v1/jobs", ErrorCode::RateExceeded);
        }
        let groups = tally.take();
        assert_eq!(groups.len(), TENANT_GROUPS + 1);
        assert_eq!(groups.iter().map(|group| group.count).sum::<u64>(), 10_000);
        let of_several = groups.iter().find(|group| group.count > 1).unwrap();
        assert_eq!((of_several.requester.tenant, of_several.count), (None, 10_000 - TENANT_GROUPS as u64));
    }
}
