//! The tenant for which the request of a member of several tenants acts.

use axum::extract::{Query, Request};
use grey_api::{Problem, TENANT_HEADER, percent_decoded};
use grey_core::TenantId;
use grey_server::auth::{Principal, unknown_tenant};
use grey_server::node::LiveState;

use crate::query::Parameters;

/// The tenant in the path, else in the query, else in the header. It is chosen before the role is checked, because the
/// administrator of one tenant is only a submitter in the others.
pub(super) fn of(
    live: &LiveState,
    principal: &Principal,
    request: &Request,
) -> Result<Option<TenantId>, Problem> {
    if principal.tenants().is_empty() {
        return Ok(None);
    }
    let in_path = request.uri().path().strip_prefix("/v1/tenants/").and_then(|rest| rest.split('/').next());
    let in_query = || Query::<Parameters>::try_from_uri(request.uri()).ok()?.0.remove("tenant");
    let in_header = || {
        request
            .headers()
            .get(TENANT_HEADER)
            .map(|name| percent_decoded(&String::from_utf8_lossy(name.as_bytes())))
    };
    let Some(name) = in_path.map(percent_decoded).or_else(in_query).or_else(in_header) else {
        return Ok(None);
    };
    let membership = live.membership();
    match membership.tenant_called(&name).filter(|entry| principal.tenants().contains(&entry.id)) {
        Some(entry) => Ok(Some(entry.id)),
        None => Err(unknown_tenant(&membership, principal, Some(&name))),
    }
}
