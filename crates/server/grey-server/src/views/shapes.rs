//! The shapes of workers in the API.

use grey_api::{ErrorCode, Problem, WorkerShape};
use grey_core::{Devices, Restriction, Shape, State, TenantId, Worker, WorkerId, validate};
use grey_node::membership::MembershipView;

pub fn tenant_names(state: &State, tenants: &[TenantId]) -> Vec<String> {
    tenants.iter().filter_map(|tenant| Some(state.tenants().get(tenant)?.name.to_string())).collect()
}

/// The tenants of these names, ascending.
pub fn tenant_ids(membership: &MembershipView, names: &[String]) -> Result<Vec<TenantId>, Problem> {
    let id = |name: &String| {
        membership.tenant_called(name).map(|tenant| tenant.id).ok_or_else(|| {
            let detail = format!("there is no tenant `{}`", name.chars().take(64).collect::<String>());
            Problem::new(ErrorCode::NotFound, detail)
                .field("tenants")
                .hint("`grey tenant list` shows the tenants")
        })
    };
    let mut ids = names.iter().map(id).collect::<Result<Vec<_>, _>>()?;
    ids.sort_unstable();
    ids.dedup();
    Ok(ids)
}

pub fn shape_of_worker(state: &State, id: WorkerId, worker: &Worker) -> WorkerShape {
    let Restriction { tenants, deadline_ms } = state.restriction(id).cloned().unwrap_or_default();
    WorkerShape {
        cpu_millicores: worker.capacity.cpu_millicores,
        memory_bytes: worker.capacity.memory_bytes,
        devices: worker.devices.iter().map(|kind| (kind.name.clone(), kind.count)).collect(),
        labels: worker.listed_labels().cloned().collect(),
        tenants: tenant_names(state, &tenants),
        time_left_ms: deadline_ms.map(|deadline_ms| deadline_ms.saturating_sub(state.meta().time_ms)),
    }
}

pub fn shape_of_request(
    membership: &MembershipView,
    shape: &WorkerShape,
    owner: Option<String>,
) -> Result<Shape, Problem> {
    let labels: Vec<(String, String)> = shape.labels.clone().into_iter().collect();
    let devices: Vec<Devices> =
        shape.devices.iter().map(|(name, count)| Devices { name: name.clone(), count: *count }).collect();
    validate::worker(&labels, &devices)
        .map_err(|rejection| Problem::new(ErrorCode::InvalidRequest, rejection.to_string()).field("shape"))?;
    Ok(Shape {
        cpu_millicores: shape.cpu_millicores,
        memory_bytes: shape.memory_bytes,
        devices: shape.devices.clone(),
        labels,
        owner,
        restriction: Restriction {
            tenants: tenant_ids(membership, &shape.tenants)?,
            deadline_ms: shape.time_left_ms,
        },
        ..Shape::default()
    })
}
