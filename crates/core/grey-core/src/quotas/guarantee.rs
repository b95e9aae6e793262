//! Guarantees: the resources that a tenant gets back from others by preemption. They are stored among its limits.

use super::resources::QuotaResource;
use crate::model::{Rejection, TaskSpec, TenantId};
use crate::state::State;

impl State {
    /// The thousandths of CPU cores and the bytes of memory that a tenant is guaranteed. Without an amount of its
    /// own, its memory is the same part of the cluster as its CPUs.
    pub(crate) fn guaranteed_room(&self, tenant: TenantId) -> [u64; 2] {
        let cpu = self.limit_of(tenant, &QuotaResource::GuaranteedCpu).unwrap_or(0);
        let [all_cpu, all_memory, _] = self.totals.divisors().map(u128::from);
        let in_proportion =
            || u64::try_from((u128::from(cpu) * all_memory).div_ceil(all_cpu)).unwrap_or(u64::MAX);
        [cpu, self.limit_of(tenant, &QuotaResource::GuaranteedMemory).unwrap_or_else(in_proportion)]
    }

    /// Refuses a task that is not preemptible, unless its tenant has an allowance, or a guarantee of the task's devices.
    /// A task without devices needs a guarantee of CPUs.
    pub(crate) fn check_non_preemptible(
        &self,
        tenant: TenantId,
        number: usize,
        spec: &TaskSpec,
    ) -> Result<(), Rejection> {
        let has = |limited: QuotaResource| self.limit_of(tenant, &limited).is_some();
        if spec.options.non_preemptible.is_none() || has(QuotaResource::NonPreemptibleTasks) {
            return Ok(());
        }
        let lacking = match spec.devices.as_slice() {
            [] => (!has(QuotaResource::GuaranteedCpu)).then_some("cpu"),
            kinds => {
                let mut names = kinds.iter().map(|kind| kind.name.as_str());
                names.find(|name| !has(QuotaResource::GuaranteedDevices((*name).to_owned())))
            }
        };
        let Some(lacking) = lacking else { return Ok(()) };
        let name = self.tenants.get(&tenant).map_or("", |row| &row.name);
        let problem = format!(
            "is false, and the tenant has neither a guarantee of {lacking} nor an allowance; an operator can give one: \
             `grey tenant quota {name} --guarantee {lacking}=N` or `--max-non-preemptible N`"
        );
        Err(Rejection::OutOfBounds { field: format!("tasks[{number}].preemptible"), problem, limit: 0 })
    }
}
