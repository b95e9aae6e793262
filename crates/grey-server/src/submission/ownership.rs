//! The owner of a job, in a tenant whose people may not change each other's jobs.

use grey_api::{Endpoint, ErrorCode, Problem, Right, Role, Subject};
use grey_core::Canceller;

use crate::auth::Principal;
use crate::node::Node;
use crate::views;

/// The endpoints of a job or a task that need the right to change work, but only make a job of the caller's own.
const MAKE_OWN_JOB: [&str; 2] = ["/v1/jobs/{id}/rerun", "/v1/tasks/{id}/verify"];

/// The name under which tasks record that this principal has cancelled them.
pub fn canceller(node: &Node, principal: &Principal) -> Canceller {
    let user = principal.token().and_then(|token| node.membership().run_as_of(&token));
    Canceller { name: principal.recorded_name(), uid: user.map(|user| user.uid) }
}

/// Refuses a change of a colleague's job or task, whose id is `id`. The principal acts for its tenant.
pub async fn may_change(
    node: &Node,
    principal: &Principal,
    endpoint: &Endpoint,
    id: &str,
) -> Result<(), Problem> {
    let Principal::Bearer { role, tenant: Some(tenant), token, .. } = principal else { return Ok(()) };
    let is_change = endpoint.needs == Right::ChangeWork
        && endpoint.method != "get"
        && !MAKE_OWN_JOB.contains(&endpoint.path);
    if !is_change || *role == Role::TenantAdmin || !node.membership().enforces_ownership(*tenant) {
        return Ok(());
    }
    let job = match endpoint.subject() {
        Subject::Job => grey_request::value("id", id)?,
        Subject::Task => views::facts(node, grey_request::value("id", id)?).await?.job,
        Subject::Nothing => return Ok(()),
    };
    let status = views::job(node, job).await?;
    // A person's tokens come and go, but the Unix user or the name stays.
    let (owner, is_caller) = match status.user {
        Some(user) => (user.name, node.membership().run_as_of(token).is_some_and(|own| own.uid == user.uid)),
        None => (status.submitter.clone(), status.submitter == principal.recorded_name()),
    };
    if is_caller {
        return Ok(());
    }
    let problem =
        Problem::new(ErrorCode::Forbidden, format!("job {job} belongs to {owner}, so you may not change it"));
    Err(problem.hint(format!("ask {owner}, or an administrator of the tenant")))
}
