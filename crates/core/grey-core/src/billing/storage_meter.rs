//! The stored content of each tenant over time. It is measured only while storage has a price.

use grey_proof::{Priced, StorageDay};
use serde::{Deserialize, Serialize};

use crate::content::Retained;
use crate::model::{Answer, TenantId};
use crate::state::{ClusterKey, ClusterRow, State, Stop, Transaction};
use crate::table::numbered_keys;

const DAY_MS: u64 = 24 * 3_600 * 1_000;
/// The longest time that one measurement charges for, which is 3 times their interval.
const MAX_METERED_MS: u64 = 15 * 60_000;

/// The number of a day in UTC, and that of a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TenantDay(u64);

numbered_keys!(TenantDay(u64));

impl TenantDay {
    fn new(wall_ms: u64, tenant: TenantId) -> TenantDay {
        TenantDay((wall_ms / DAY_MS).min(u32::MAX.into()) << 32 | u64::from(tenant.0))
    }

    fn tenant(self) -> TenantId {
        TenantId((self.0 & u64::from(u32::MAX)) as u32)
    }
}

/// The measurements of a tenant's stored content on one day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct MeteredDay {
    /// The last one, in milliseconds since 1970.
    until_ms: u64,
    /// The sum of each measured size times the time since the measurement before.
    byte_ms: u128,
}

/// Charges each tenant its present stored content for the time since the last measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeterStorage {
    /// Wall clock of the leader, milliseconds since 1970.
    pub wall_ms: u64,
}

impl State {
    /// Whether storage has a price at a time of the wall clock.
    pub fn meters_storage(&self, wall_ms: u64) -> bool {
        self.prices_at(wall_ms).is_some_and(|list| list.of(&Priced::Storage) > 0)
    }

    /// The time of the last measurement, in milliseconds since 1970.
    pub fn storage_metered_ms(&self) -> Option<u64> {
        match self.cluster.get(&ClusterKey::StorageMeter) {
            Some(ClusterRow::StorageMeter(wall_ms)) => Some(*wall_ms),
            _ => None,
        }
    }

    /// The days whose last measurement lies in a period, of one tenant or of all.
    pub fn storage_days(&self, from_ms: u64, until_ms: u64, only: Option<&str>) -> Vec<StorageDay> {
        let rows = self.metered_days.range(TenantDay::new(from_ms, TenantId(0))..);
        let rows = rows.take_while(|(key, _)| **key <= TenantDay::new(until_ms, TenantId(u32::MAX)));
        let rows = rows.filter(|(_, day)| (from_ms..until_ms).contains(&day.until_ms));
        let days = rows.filter_map(|(key, day)| {
            let tenant = self.tenants.get(&key.tenant())?.name.as_ref();
            let mib_s = u64::try_from(day.byte_ms / (1_000 << 20)).unwrap_or(u64::MAX);
            only.is_none_or(|only| only == tenant).then(|| StorageDay {
                tenant: tenant.to_owned(),
                until_ms: day.until_ms,
                mib_s,
            })
        });
        days.collect()
    }
}

impl Transaction<'_> {
    pub(crate) fn meter_storage(&mut self, body: MeterStorage) -> Result<Answer, Stop> {
        self.measure_storage(body.wall_ms);
        Ok(Answer::Done)
    }

    pub(super) fn measure_storage(&mut self, wall_ms: u64) {
        let base = self.rows.base;
        let last_ms = base.storage_metered_ms();
        self.rows.cluster.insert(ClusterKey::StorageMeter, ClusterRow::StorageMeter(wall_ms));
        // The bound keeps a clock that is wrong for a moment from charging for time that never passed.
        let longest_ms = if base.read_time().is_some() { MAX_METERED_MS } else { DAY_MS };
        let since_ms = last_ms.filter(|last_ms| base.meters_storage(*last_ms));
        let elapsed_ms = since_ms.map_or(0, |since_ms| wall_ms.saturating_sub(since_ms).min(longest_ms));
        for tenant in base.tenants.keys() {
            let byte_ms = u128::from(base.stored_by(*tenant).total()) * u128::from(elapsed_ms);
            if byte_ms > 0 {
                let key = TenantDay::new(wall_ms, *tenant);
                let before = base.metered_days.get(&key).copied().unwrap_or_default();
                let day = MeteredDay { until_ms: wall_ms, byte_ms: before.byte_ms.saturating_add(byte_ms) };
                self.rows.metered_days.insert(key, day);
            }
        }
        let released_ms = base.retention().map_or(0, |row| row.released_until_ms(Retained::History));
        for (key, _) in base.metered_days.range(..TenantDay::new(released_ms, TenantId(0))) {
            self.rows.metered_days.remove(key);
        }
    }
}
