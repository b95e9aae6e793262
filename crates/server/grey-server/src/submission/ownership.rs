//! The rights that the owner of a job or a schedule keeps from colleagues.

use grey_api::{Endpoint, ErrorCode, JobStatus, Problem, Right, Role, Subject};
use grey_core::{Canceller, DataContent, ScheduleDefinition, TaskId, TaskSpec, TenantId};
use grey_request::DataName;

use super::run_as::must_be;
use crate::auth::Principal;
use crate::auth::person::Caller;
use crate::node::{LiveState, Node};
use crate::views;

/// The endpoints of a job or a task that need the right to change work, but only make a job of the caller's own.
const MAKE_OWN_JOB: [&str; 3] = ["/v1/jobs/{id}/rerun", "/v1/jobs/{id}/rerun-with", "/v1/tasks/{id}/verify"];

/// The name under which tasks record that this principal has cancelled them.
pub fn canceller(live: &LiveState, principal: &Principal) -> Canceller {
    let user = principal.token().and_then(|token| live.membership().run_as_of(&token));
    Canceller { name: principal.recorded_name(), uid: user.map(|user| user.uid) }
}

/// Whether a principal may change only its own work in a tenant.
pub fn is_limited_to_own(live: &LiveState, principal: &Principal, tenant: TenantId) -> bool {
    // The administrator of one tenant is only a submitter in others.
    match principal.clone().acting_for(Some(tenant)) {
        Principal::Owner | Principal::Bearer { role: Role::TenantAdmin | Role::Operator, .. } => false,
        Principal::Nobody | Principal::Bearer { .. } => live.membership().enforces_ownership(tenant),
    }
}

/// Whether a job is that of a principal.
pub fn owns_job(live: &LiveState, principal: &Principal, job: &JobStatus) -> bool {
    let owner = job.person.as_ref().and_then(|person| person.parse().ok());
    owner.is_some_and(|owner| Caller::of(&live.membership(), principal).owners.contains(&owner))
}

/// The refusal to change `what`, which belongs to the token or the Unix user with the name `owner`.
fn not_own(principal: &Principal, what: &str, owner: &str) -> Problem {
    if owner != principal.recorded_name() {
        let detail = format!("{what} belongs to {owner}, so you may not change it");
        return Problem::new(ErrorCode::Forbidden, detail)
            .hint(format!("ask {owner}, or an administrator of the tenant"));
    }
    let detail = format!("{what} belongs to another person with the name {owner}, so you may not change it");
    Problem::new(ErrorCode::Forbidden, detail).hint(
        "if that was you, ask an administrator of the tenant for a token from `grey token create --same-as`",
    )
}

/// Refuses a change of a colleague's job or task, whose id is `id`. The principal acts for its tenant.
pub async fn may_change(
    node: &Node,
    principal: &Principal,
    endpoint: &Endpoint,
    id: &str,
) -> Result<(), Problem> {
    let Some(tenant) = principal.tenant() else { return Ok(()) };
    let is_change = endpoint.needs == Right::ChangeWork
        && endpoint.method != "get"
        && !MAKE_OWN_JOB.contains(&endpoint.path);
    if !is_change || !is_limited_to_own(&node.live, principal, tenant) {
        return Ok(());
    }
    let job = match endpoint.subject() {
        Subject::Job => grey_request::value("id", id)?,
        Subject::Task => views::facts(&node.stored, grey_request::value("id", id)?).await?.job,
        Subject::Nothing => return Ok(()),
    };
    let status = views::job(&node.stored, job).await?;
    if owns_job(&node.live, principal, &status) {
        return Ok(());
    }
    let owner = status.user.map_or(status.submitter, |user| user.name);
    Err(not_own(principal, &format!("job {job}"), &owner))
}

/// Refuses a change of a colleague's schedule.
pub fn may_change_schedule(
    live: &LiveState,
    principal: &Principal,
    tenant: TenantId,
    schedule: &ScheduleDefinition,
) -> Result<(), Problem> {
    if !is_limited_to_own(live, principal, tenant) {
        return Ok(());
    }
    let first = schedule.submission().and_then(|job| job.groups.into_iter().next());
    let caller = Caller::of(&live.membership(), principal);
    if first.as_ref().is_some_and(|first| caller.owns(&schedule.changed_by, &first.spec)) {
        return Ok(());
    }
    let owner = schedule.run_as().map_or_else(|| schedule.changed_by.clone(), |user| user.name);
    Err(not_own(principal, "the schedule", &owner))
}

/// Refuses the deletion of a version of a data set that a colleague has added.
pub(crate) fn may_delete_data(
    live: &LiveState,
    principal: &Principal,
    tenant: TenantId,
    version: &DataName,
    content: &DataContent,
) -> Result<(), Problem> {
    if !is_limited_to_own(live, principal, tenant)
        || Caller::of(&live.membership(), principal).owners.contains(&content.owner)
    {
        return Ok(());
    }
    Err(not_own(principal, &format!("the data set {version}"), &content.added_by))
}

/// Refuses a way into a task that has more rights than the caller, whatever the tenant says about ownership.
/// `submitter` is the name that its job records.
pub fn may_enter(caller: &Caller, task: TaskId, submitter: &str, spec: &TaskSpec) -> Result<(), Problem> {
    let options = &spec.options;
    must_be(
        caller.run_as.as_ref(),
        options.run_as.as_ref(),
        &format!("task {task}"),
        "enter it or connect to it",
    )?;
    if caller.owns(submitter, spec) {
        return Ok(());
    }
    let has_rights_of_worker = options.separated.is_none() && options.full_isolation.is_none();
    let private = if options.secret_env.is_some() {
        "the secret variables"
    } else if options.api_access.is_some() {
        "the access to the API"
    } else if has_rights_of_worker && caller.is_separated {
        "the rights"
    } else {
        return Ok(());
    };
    let detail =
        format!("task {task} has {private} of {submitter}, so nobody else may enter it or connect to it");
    Err(Problem::new(ErrorCode::Forbidden, detail).hint(format!("`grey task logs {task}` shows its output")))
}
