//! The holder of an ID token: a person, a CI job, or another program.
//!
//! GitLab has one issuer and one set of keys for logins and for jobs. The author of a job chooses the audience of its
//! token, and the token has the groups of the person who started the pipeline. So only the other claims tell a job from
//! that person.

use grey_node::config::OidcProvider;
use serde_json::{Map, Value};

/// Claims that identify a run of a CI system. A job cannot remove them from its token.
const RUN_CLAIMS: &[&str] = &[
    // GitLab
    "pipeline_id",
    // GitHub and Forgejo
    "run_id",
    "workflow_ref",
    "job_workflow_ref",
    // Bitbucket, Buildkite, CircleCI and HCP Terraform
    "pipelineUuid",
    "pipeline_slug",
    "oidc.circleci.com/project-id",
    "terraform_run_id",
];

/// Further claims that the tokens of CI jobs have and those of logins lack. A final `*` stands for any ending.
const JOB_CLAIMS: &[&str] = &[
    // GitLab
    "ci_config_*",
    "deployment_tier",
    "environment*",
    "job_*",
    "namespace_*",
    "pipeline_*",
    "project_*",
    "ref",
    "ref_*",
    "runner_*",
    "sha",
    "user_access_level",
    "user_email",
    "user_id",
    "user_login",
    // GitHub and Forgejo
    "actor",
    "actor_id",
    "base_ref",
    "enterprise",
    "enterprise_id",
    "event_name",
    "head_ref",
    "repo_property_*",
    "repository*",
    "run_*",
    "workflow*",
    // Bitbucket, Buildkite, CircleCI and HCP Terraform
    "branchName",
    "workspaceUuid",
    "build_*",
    "organization_slug",
    "oidc.circleci.com/*",
    "terraform_*",
];

/// The kind of identity to which a provider has given an ID token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    Person,
    /// A CI job. Some of its claims can describe the person who started it.
    Job,
    /// Another program, such as a service account. Its claims describe the program itself.
    Service,
}

impl Holder {
    /// The holder of a token whose signature and audience are right.
    pub(super) fn of(claims: &Map<String, Value>, provider: &OidcProvider) -> Holder {
        let has = |name: &str| claims.get(name).is_some_and(|value| !value.is_null());
        let is = |name: &str, text: &str| claims.get(name).and_then(Value::as_str) == Some(text);
        // A directory of employees can have a `job_id`, too. Only a login has the time of an authentication.
        if RUN_CLAIMS.iter().any(|name| has(name)) || (has("job_id") && !has("auth_time")) {
            return Holder::Job;
        }
        // The audience of a login is always the client that began it.
        let is_for_a_client = provider.clients().any(|client| has_audience(claims, client));
        // The marks of Entra ID, Auth0 and Kubernetes.
        let is_marked = is("idtyp", "app") || is("gty", "client-credentials") || has("kubernetes.io");
        if is_for_a_client && !is_marked { Holder::Person } else { Holder::Service }
    }
}

/// Whether a token names this audience, alone or among others.
pub(super) fn has_audience(claims: &Map<String, Value>, audience: &str) -> bool {
    match claims.get("aud") {
        Some(Value::Array(audiences)) => audiences.iter().any(|one| one == audience),
        one => one.is_some_and(|one| one == audience),
    }
}

/// The patterns of the names of claims that only CI jobs have.
pub(super) fn job_claims() -> impl Iterator<Item = &'static str> {
    RUN_CLAIMS.iter().chain(JOB_CLAIMS).copied()
}
