//! Messages about the usage of tenants, and about their fair shares.

use std::collections::BTreeMap;

use grey_proof::{Priced, UsageSum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::cluster::preemption::Preemption;
use super::prices::PriceList;

/// The usage of tenants in a period. An attempt counts in the period in which it finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UsageReport {
    /// Start of the period, in milliseconds since 1970.
    pub from_ms: u64,
    /// End of the period, in milliseconds since 1970. Attempts that finished at this time are not in it.
    pub until_ms: u64,
    /// The currency of the costs, if the period has prices, all in the same currency.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
    /// The price lists of the period.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prices: Vec<PriceList>,
    /// Usage before this time may be missing, because its records were removed. Absent if nothing was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete_before_ms: Option<u64>,
    /// A row for each tenant and group, in the order of their names.
    pub rows: Vec<UsageRow>,
}

/// The usage of a tenant, or of one of its days, labels or submitters.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct UsageRow {
    /// The tenant.
    pub tenant: String,
    /// The day in UTC, the value of the label, or the submitter. Absent without `by`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Tasks that succeeded.
    pub completed: u64,
    /// Attempts that failed.
    pub failed: u64,
    /// Attempts that were cancelled after their start.
    pub cancelled: u64,
    /// CPU time that the attempts used, in milliseconds. Workers sign it.
    pub cpu_ms: u64,
    /// Peak memory of the attempts times their duration, in MiB seconds. Workers sign both.
    pub memory_mib_s: u64,
    /// CPUs that the attempts reserved times their duration, in milliseconds.
    pub reserved_cpu_ms: u64,
    /// Memory that the attempts reserved times their duration, in MiB seconds.
    pub reserved_memory_mib_s: u64,
    /// Size of their standard output and their output files, in bytes. Workers sign it.
    pub output_bytes: u64,
    /// Devices that the attempts held times their duration, in milliseconds, by kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub device_ms: BTreeMap<String, u64>,
    /// Size of the stored data times how long it was kept, in MiB seconds. It is measured only while storage has a
    /// price.
    #[serde(default)]
    pub stored_mib_s: u64,
    /// The number of completed and failed tasks that started for the first time.
    pub started: u64,
    /// The time from the submission to the first start, summed over these tasks, in milliseconds.
    pub waiting_ms: u64,
    /// The cost in millionths of the currency, if the cluster has prices.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost_micros: Option<u64>,
}

impl UsageRow {
    /// The row of a tenant's sums, without a group and without waiting times.
    pub fn of(tenant: String, sum: &UsageSum, prices: &[grey_proof::PriceList]) -> UsageRow {
        const MIB: u128 = 1 << 20;
        let (completed, failed, cancelled) = (sum.completed, sum.failed, sum.cancelled);
        let cost_micros = sum.amounts.cost_micros(prices);
        let mut row = UsageRow { tenant, completed, failed, cancelled, cost_micros, ..UsageRow::default() };
        for (priced, amount) in sum.amounts.totals() {
            let (field, unit) = match priced {
                Priced::Cpu => (&mut row.cpu_ms, 1_000),
                Priced::Memory => (&mut row.memory_mib_s, MIB * 1_000_000),
                Priced::Output => (&mut row.output_bytes, 1),
                Priced::ReservedCpu => (&mut row.reserved_cpu_ms, 1_000_000),
                Priced::ReservedMemory => (&mut row.reserved_memory_mib_s, MIB * 1_000_000),
                Priced::Storage => (&mut row.stored_mib_s, MIB * 1_000),
                Priced::Device(kind) => (row.device_ms.entry(kind.clone()).or_default(), 1_000),
            };
            *field = u64::try_from(amount / unit).unwrap_or(u64::MAX);
        }
        row
    }
}

/// The fair shares of tenants in a period that ends now: owed and received.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FairnessReport {
    /// Start of the period, in milliseconds since 1970.
    pub from_ms: u64,
    /// End of the period, in milliseconds since 1970.
    pub until_ms: u64,
    /// CPUs of all available workers, in thousandths.
    pub cpu_millicores: u64,
    /// Memory of all available workers, in bytes.
    pub memory_bytes: u64,
    /// Jain's fairness index over the fraction of its share that each tenant received. 1 is fair, and 1 / n means that
    /// one of n tenants got everything. Absent if nothing was owed, and for the token of a tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fairness_index: Option<f64>,
    /// Attempts before this time may be missing, because their records were removed. Absent if nothing was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incomplete_before_ms: Option<u64>,
    /// The tenants that had work in the period, in the order of their names.
    pub tenants: Vec<TenantFairness>,
}

/// The fair share of a tenant: owed and received.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantFairness {
    /// The tenant.
    pub name: String,
    /// Its weight, in thousandths.
    pub weight_milli: u32,
    /// Whether it has waiting or running tasks now.
    pub is_active: bool,
    /// Its present fair share of the CPUs, in thousandths: its weight over the weights of all active tenants.
    pub share_cpu_millicores: u64,
    /// Its present fair share of the memory, in bytes.
    pub share_memory_bytes: u64,
    /// CPU time that it was owed: at each moment its fair share, or less if its tasks asked for less. Other
    /// tenants were owed the rest. In milliseconds.
    pub owed_cpu_ms: u64,
    /// CPUs that its running tasks reserved times their duration, in milliseconds.
    pub got_cpu_ms: u64,
    /// Memory that it was owed times the duration, in MiB seconds.
    pub owed_memory_mib_s: u64,
    /// Memory that its running tasks reserved times their duration, in MiB seconds.
    pub got_memory_mib_s: u64,
}

/// Changes to try on a copy of the present state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WhatIfRequest {
    /// Other weights by tenant, in thousandths.
    #[serde(default)]
    pub weights: BTreeMap<String, u32>,
    /// How many workers to add, by the name of an existing worker to copy.
    #[serde(default)]
    pub more_workers: BTreeMap<String, u32>,
    /// Workers that get no more tasks.
    #[serde(default)]
    pub without_workers: Vec<String>,
    /// Another setting of preemption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preemption: Option<Preemption>,
    /// The time to simulate, in milliseconds; at most 7 days. 1 hour by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub over_ms: Option<u64>,
}

/// The next attempts with and without the changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WhatIf {
    /// The simulated time, in milliseconds.
    pub over_ms: u64,
    /// Whether there were too many attempts to simulate the whole time.
    pub is_cut: bool,
    /// Tenants with waiting or running tasks, in the order of their names.
    pub tenants: Vec<TenantWhatIf>,
}

/// The next attempts of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantWhatIf {
    /// The tenant.
    pub name: String,
    /// Without the changes.
    pub now: Outlook,
    /// With the changes.
    pub then: Outlook,
}

/// The attempts of a tenant that start within the simulated time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Outlook {
    /// How many start.
    pub started: u64,
    /// How many tasks still wait at the end.
    pub waiting: u64,
    /// The mean time until they start, in milliseconds. Absent if none starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mean_wait_ms: Option<u64>,
    /// The time until the last one starts, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_start_ms: Option<u64>,
    /// How many of its attempts are preempted, if any are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preempted: Option<u64>,
}
