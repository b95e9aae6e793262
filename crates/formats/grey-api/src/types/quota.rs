//! Quotas of tenants.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A share relative to other tenants, as a number such as 1.5. It is stored in thousandths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PriorityWeight {
    /// The share in thousandths.
    pub milli: u32,
}

impl Default for PriorityWeight {
    fn default() -> PriorityWeight {
        PriorityWeight { milli: 1_000 }
    }
}

impl Serialize for PriorityWeight {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (f64::from(self.milli) / 1_000.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PriorityWeight {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<PriorityWeight, D::Error> {
        let milli = (f64::deserialize(deserializer)? * 1_000.0).round();
        if !(1.0..=f64::from(u32::MAX)).contains(&milli) {
            return Err(serde::de::Error::custom("a weight is a number from 0.001 to 1048.576"));
        }
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
        let milli = milli as u32;
        Ok(PriorityWeight { milli })
    }
}

/// Limits in force. Null means no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuotaLimits {
    /// Memory in bytes of the assigned and running tasks.
    #[serde(default)]
    pub max_memory_bytes: Option<u64>,
    /// CPU reserved by the assigned and running tasks, in thousandths of a core.
    #[serde(default)]
    pub max_cpu_units: Option<u64>,
    /// Submitted tasks per second in the long run.
    #[serde(default)]
    pub max_tasks_per_second: Option<u64>,
    /// Tasks that may be submitted at once; absent without a rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_burst_tasks: Option<u64>,
    /// Assigned and running tasks.
    #[serde(default)]
    pub max_concurrent_tasks: Option<u64>,
    /// Bytes of stored data, and of the output that running tasks may still store.
    #[serde(default)]
    pub max_storage_bytes: Option<u64>,
    /// Waiting tasks.
    #[serde(default)]
    pub max_queued_tasks: Option<u64>,
    /// Devices of the assigned and running tasks, by kind.
    #[serde(default)]
    pub max_devices: BTreeMap<String, u64>,
    /// Assigned and running tasks that are not preemptible. Without this allowance, the guarantee limits them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_non_preemptible_tasks: Option<u64>,
}

/// The resources that a tenant gets back from others by preemption.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Guarantee {
    /// CPU in thousandths of a core.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_millicores: Option<u64>,
    /// Memory in bytes. When absent, the tenant is guaranteed the same fraction of the cluster's memory as of its CPUs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Devices by kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, u64>,
    /// The reason why the cluster cannot keep its guarantees, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A change of a guarantee. Omitted fields keep their value, and null removes one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GuaranteeRequest {
    /// CPU in thousandths of a core.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u64>, maximum = 281_474_976_710_656_i64)]
    pub cpu_millicores: Option<Option<u64>>,
    /// Memory in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u64>, maximum = 281_474_976_710_656_i64)]
    pub memory_bytes: Option<Option<u64>>,
    /// Devices by kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, Option<u64>>,
}

/// Quota of a tenant: the limits in force, which are its own or else the cluster's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantQuota {
    /// The tenant's own limit of waiting tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued_tasks: Option<u64>,
    /// The tenant's own limit on the submission rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<SubmissionRate>,
    /// The tenant's name.
    #[serde(default)]
    pub tenant_id: String,
    /// Share relative to other tenants.
    #[serde(default)]
    #[schema(value_type = f64)]
    pub priority_weight: PriorityWeight,
    /// Its guarantee, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guarantee: Option<Guarantee>,
    /// The limits in force.
    #[serde(flatten)]
    pub limits: QuotaLimits,
}

impl TenantQuota {
    /// The limits in force, also from a server that states only the tenant's own ones.
    pub fn in_force(&self) -> QuotaLimits {
        let limits = self.limits.clone();
        QuotaLimits {
            max_queued_tasks: limits.max_queued_tasks.or(self.queued_tasks),
            max_tasks_per_second: limits.max_tasks_per_second.or(self.rate.map(|rate| rate.tasks_per_second)),
            max_burst_tasks: limits.max_burst_tasks.or(self.rate.map(|rate| rate.burst_tasks)),
            ..limits
        }
    }
}

/// Whether quotas cap tasks. From the isolation level `limits` on, a task is then capped at the memory and the
/// CPUs that it reserves of its tenant's quota. It applies to jobs that are submitted afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaCaps {
    /// The setting.
    pub on: bool,
}

/// The effect of a tenant's memory or CPU quota on its tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuotaParts {
    /// The CPU cap of a task that does not ask for an amount, in thousandths of a core; absent without such a cap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_millicores: Option<u64>,
    /// The memory cap of a task that does not ask for an amount, in bytes; absent without such a cap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The reason why tasks can use more than the quota, and the remedy; absent if they cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A limit on the submission rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SubmissionRate {
    /// Sustained tasks per second, 1 to 10000000.
    #[schema(minimum = 1, maximum = 10_000_000)]
    pub tasks_per_second: u64,
    /// Tasks at once after a pause, 1 to 100000000. Larger submissions are refused.
    #[schema(minimum = 1, maximum = 100_000_000)]
    pub burst_tasks: u64,
}

/// A change of a quota (RFC 7396). Omitted fields keep their value; null restores the cluster's default, or removes a
/// limit of that default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaRequest {
    /// Share relative to others, in thousandths, 1 to 1048576. Null restores 1000.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "weight_milli")]
    #[schema(minimum = 1, maximum = 1_048_576)]
    pub weight_milli: Option<u32>,
    /// The most waiting tasks, at most 2000000.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u64>, maximum = 2_000_000)]
    pub queued_tasks: Option<Option<u64>>,
    /// Limit on the submission rate.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<SubmissionRate>)]
    pub rate: Option<Option<SubmissionRate>>,
    /// Share relative to others, such as 1.5; the same as `weight_milli`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "priority_weight")]
    #[schema(value_type = Option<f64>)]
    pub priority_weight: Option<PriorityWeight>,
    /// Memory in bytes of the assigned and running tasks.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u64>, maximum = 281_474_976_710_656_i64)]
    pub max_memory_bytes: Option<Option<u64>>,
    /// CPU reserved by the assigned and running tasks, in thousandths of a core.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u64>, maximum = 281_474_976_710_656_i64)]
    pub max_cpu_units: Option<Option<u64>>,
    /// Submitted tasks per second, and at once; the same as `rate` with equal values.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u64>, minimum = 1, maximum = 10_000_000)]
    pub max_tasks_per_second: Option<Option<u64>>,
    /// Assigned and running tasks.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u64>, maximum = 281_474_976_710_656_i64)]
    pub max_concurrent_tasks: Option<Option<u64>>,
    /// Bytes of stored data, and of the output that running tasks may still store.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u64>, maximum = 281_474_976_710_656_i64)]
    pub max_storage_bytes: Option<Option<u64>>,
    /// Waiting tasks; the same as `queued_tasks`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u64>, maximum = 2_000_000)]
    pub max_queued_tasks: Option<Option<u64>>,
    /// Devices of the assigned and running tasks, by kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub max_devices: BTreeMap<String, Option<u64>>,
    /// Assigned and running tasks that are not preemptible.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<u64>, maximum = 281_474_976_710_656_i64)]
    pub max_non_preemptible_tasks: Option<Option<u64>>,
    /// The resources that the tenant gets back by preemption. Null removes all of them.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[schema(value_type = Option<GuaranteeRequest>)]
    pub guarantee: Option<Option<GuaranteeRequest>>,
}

impl QuotaRequest {
    /// Whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        *self == QuotaRequest::default()
    }
}

/// Reads a field that is present, even if it is null.
fn given<'de, D, T>(deserializer: D) -> Result<Option<Option<T>>, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Deserialize<'de>,
{
    Option::deserialize(deserializer).map(Some)
}

fn weight_milli<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    let given = Option::deserialize(deserializer)?;
    Ok(Some(given.unwrap_or(PriorityWeight::default().milli)))
}

fn priority_weight<'de, D>(deserializer: D) -> Result<Option<PriorityWeight>, D::Error>
where
    D: serde::Deserializer<'de>,
{
    Option::deserialize(deserializer).map(|given| Some(given.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_restores_weight_and_omitted_one_stays() {
        let read = |text: &str| serde_json::from_str::<QuotaRequest>(text).unwrap();
        assert_eq!(read("{\"weight_milli\":null}").weight_milli, Some(1_000));
        assert_eq!(read("{\"priority_weight\":null}").priority_weight, Some(PriorityWeight { milli: 1_000 }));
        assert!(read("{}").is_empty());
    }

    #[test]
    fn priority_weight_is_number_in_json_and_thousandths_inside() {
        let read = |text: &str| serde_json::from_str::<PriorityWeight>(text).map(|weight| weight.milli);
        assert_eq!((read("2").unwrap(), read("1.5").unwrap(), read("0.001").unwrap()), (2_000, 1_500, 1));
        for wrong in ["0", "-1", "1e300", "\"2\""] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
        assert_eq!(serde_json::to_string(&PriorityWeight { milli: 2_500 }).unwrap(), "2.5");
    }
}
