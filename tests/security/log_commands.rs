//! The ways by which each command gets into the log. All ways are tried by every role and every kind of node:
//! `route_answers_exactly_roles_with_its_right` takes the endpoints, and
//! `every_call_between_nodes_is_refused_to_nodes_that_may_not_make_it` the calls.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// A client sends a request: the method and path of the endpoint.
    Endpoint(&'static str),
    /// A node makes this call.
    Call(&'static str),
    /// The leader decides by itself, or an operator with the server's data directory does.
    Server,
    /// No part of Grey proposes it.
    Nothing,
}

use Way::{Call, Endpoint, Nothing, Server};

pub const WAYS: &[(&str, &[Way])] = &[
    ("Bootstrap", &[Server]),
    (
        "Submit",
        &[
            Endpoint("post /v1/jobs"),
            Endpoint("post /v1/tasks"),
            Endpoint("post /v1/tasks/stream"),
            Endpoint("post /v1/jobs/{id}/rerun"),
        ],
    ),
    ("RegisterWorker", &[Call("Work")]),
    ("Plan", &[Server]),
    ("Report", &[Call("Work")]),
    ("Cancel", &[Endpoint("post /v1/jobs/{id}/cancel"), Endpoint("post /v1/tasks/{id}/cancel")]),
    ("Revoked", &[Call("Work")]),
    ("ChangeTimeout", &[Endpoint("post /v1/jobs/{id}/timeout"), Endpoint("post /v1/tasks/{id}/timeout")]),
    ("SuspectWorker", &[Server]),
    ("LoseWorker", &[Server]),
    ("QuarantineWorker", &[Server]),
    ("SetQuarantine", &[Endpoint("post /v1/nodes/{id}/quarantine"), Endpoint("post /v1/nodes/{id}/release")]),
    ("EnrolFounder", &[Server]),
    ("Recover", &[Server]),
    ("AdmitNode", &[Call("Join")]),
    ("RenewNode", &[Call("Renew")]),
    (
        "SetNodeStanding",
        &[
            Endpoint("post /v1/nodes/{id}/block"),
            Endpoint("post /v1/nodes/{id}/unblock"),
            Endpoint("post /v1/nodes/{id}/remove"),
        ],
    ),
    ("CordonNode", &[Endpoint("post /v1/nodes/{id}/cordon"), Endpoint("post /v1/nodes/{id}/uncordon")]),
    ("SetNodeAddress", &[Nothing]),
    ("ForgetNode", &[Server]),
    ("CreateJoinToken", &[Endpoint("post /v1/join-tokens")]),
    ("RevokeJoinToken", &[Endpoint("delete /v1/join-tokens/{id}")]),
    ("CreateToken", &[Endpoint("post /v1/tokens"), Endpoint("post /v1/login/root")]),
    ("RevokeToken", &[Endpoint("delete /v1/tokens/{id}")]),
    ("CreateTenant", &[Endpoint("post /v1/tenants")]),
    (
        "SetTenantSuspended",
        &[Endpoint("post /v1/tenants/{name}/suspend"), Endpoint("post /v1/tenants/{name}/resume")],
    ),
    ("SetNodeVersion", &[Server]),
    ("RaiseFeatureLevel", &[Endpoint("post /v1/cluster/upgrade"), Server]),
    ("SetTenantQuota", &[Endpoint("post /v1/tenants/{name}/quota")]),
    ("SetResourceQuota", &[Endpoint("post /v1/tenants/{name}/quota"), Endpoint("post /v1/cluster/quota")]),
    ("SetIssuingAuthority", &[Endpoint("post /v1/cluster/authority")]),
    ("SetServiceHalfLife", &[Endpoint("post /v1/cluster/half-life")]),
    (
        "SetIsolation",
        &[Endpoint("post /v1/cluster/isolation"), Endpoint("post /v1/tenants/{name}/isolation")],
    ),
    ("SetNetwork", &[Endpoint("post /v1/cluster/network"), Endpoint("post /v1/tenants/{name}/network")]),
    ("SetRetention", &[Endpoint("post /v1/cluster/retention"), Server]),
    ("ReleaseStorage", &[Server]),
    ("DeleteContent", &[Endpoint("delete /v1/jobs/{id}/content")]),
    ("VerifyTask", &[Endpoint("post /v1/tasks/{id}/verify")]),
    ("StartVerification", &[Server]),
    ("AbandonVerification", &[Server]),
    ("SetTrustPolicy", &[Endpoint("post /v1/cluster/trust-policy")]),
    ("AppraiseNode", &[Call("Join"), Call("Renew")]),
    ("SetSpare", &[Endpoint("post /v1/nodes/{id}/promote"), Call("Join"), Server]),
    ("SetSecret", &[Endpoint("post /v1/tenants/{name}/secrets/{secret}")]),
    ("RemoveSecret", &[Endpoint("delete /v1/tenants/{name}/secrets/{secret}")]),
    ("LockSecrets", &[Server]),
    ("SetSchedule", &[Endpoint("post /v1/schedules")]),
    ("RemoveSchedule", &[Endpoint("delete /v1/schedules/{schedule}")]),
    (
        "PauseSchedule",
        &[Endpoint("post /v1/schedules/{schedule}/pause"), Endpoint("post /v1/schedules/{schedule}/resume")],
    ),
    ("StartScheduledRun", &[Endpoint("post /v1/schedules/{schedule}/run"), Server]),
    ("SkipRuns", &[Server]),
    ("ReplaceSecretsKey", &[Endpoint("post /v1/cluster/secrets-key")]),
    ("ReencryptSecrets", &[Server]),
    ("FinishSecretsKey", &[Server]),
    ("RecordExec", &[Endpoint("post /v1/tasks/{id}/exec")]),
    ("RecordRefusals", &[Server]),
    ("CreateLoginToken", &[Endpoint("post /v1/login/oidc"), Endpoint("post /v1/login/root")]),
    ("RecordWebhooks", &[Server]),
    (
        "SetDisconnect",
        &[Endpoint("post /v1/cluster/disconnect"), Endpoint("post /v1/tenants/{name}/disconnect")],
    ),
    ("SetPreemption", &[Endpoint("post /v1/cluster/preemption")]),
    ("Preempt", &[Server]),
    ("SaveState", &[Call("Work")]),
    ("DeclareOff", &[Endpoint("post /v1/nodes/{id}/declare-off")]),
    ("ExtendLease", &[Call("Work")]),
    ("CountWait", &[Server]),
    ("RecordSeries", &[Call("Work")]),
    ("RecordUpload", &[Endpoint("post /v1/blobs"), Endpoint("post /v1/blobs/parts")]),
    ("ParkAttempt", &[Call("Work")]),
    ("SetPrices", &[Endpoint("post /v1/prices"), Server]),
    ("MeterStorage", &[Server]),
    ("ExpandStage", &[Server]),
    ("ResolveTasks", &[Server]),
    ("SetQuotaCaps", &[Endpoint("post /v1/cluster/caps")]),
    ("Requested", &[Server]),
    ("Tick", &[Server]),
];
