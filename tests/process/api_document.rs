//! The OpenAPI description has the words and limits that the cluster enforces.

use std::collections::BTreeSet;

use grey_api::{
    AttemptOutcome, ENDPOINTS, ErrorCode, ExecutorName, HealthName, NodeRoleName, PresenceName,
    PressureLevel, ReplicationName, RequiredTier, SandboxName, StandingName, TierName,
};
use grey_core::{
    ExecutorKind, NodeRole, NodeStanding, Outcome, Presence, SandboxLevel, Tier, WorkerHealth, limits,
};
use grey_health::Level;
use grey_replica::FollowerState;
use serde_json::Value;

#[test]
fn described_words_are_those_of_the_cluster() {
    let health = [
        WorkerHealth::Active,
        WorkerHealth::Suspect { on_probation: false },
        WorkerHealth::Quarantined { until_ms: 0, silent: false },
        WorkerHealth::Probation { successes: 0 },
    ];
    let outcomes = [
        Outcome::Exited(0),
        Outcome::Signaled(9),
        Outcome::TimedOut,
        Outcome::Cancelled,
        Outcome::OutputLimit,
        Outcome::OutOfMemory,
        Outcome::CommandNotFound,
        Outcome::CommandNotExecutable,
        Outcome::OutputRefused,
        Outcome::InputRefused,
        Outcome::Infrastructure,
    ];
    let outcomes: Vec<&str> = outcomes
        .into_iter()
        .map(Outcome::class)
        .chain(["lost"])
        .chain([Outcome::Interrupted.class()])
        .collect();
    let tiers = [Tier::Blocked, Tier::None].into_iter().chain(Tier::ASKED_FOR).map(Tier::name);
    let levels = [Level::Normal, Level::Warning, Level::Critical, Level::Blocked];
    let followers = ["leads"].into_iter().chain(FollowerState::ALL.into_iter().map(FollowerState::name));
    for (described, enforced) in [
        (AttemptOutcome::ALL, outcomes),
        (TierName::ALL, tiers.collect()),
        (RequiredTier::ALL, Tier::ASKED_FOR.into_iter().map(Tier::name).collect()),
        (SandboxName::ALL, SandboxLevel::ALL.into_iter().map(SandboxLevel::name).collect()),
        (ExecutorName::ALL, vec![ExecutorKind::Process.name(), ExecutorKind::Noop.name()]),
        (NodeRoleName::ALL, vec![NodeRole::Server.name(), NodeRole::Worker.name()]),
        (
            StandingName::ALL,
            vec![NodeStanding::Admitted.name(), NodeStanding::Leaving.name(), NodeStanding::Blocked.name()],
        ),
        (PresenceName::ALL, vec![Presence::Present.name(), Presence::Lost.name()]),
        (HealthName::ALL, health.iter().map(WorkerHealth::name).collect()),
        (PressureLevel::ALL, levels.into_iter().map(Level::name).collect()),
        (ReplicationName::ALL, followers.collect()),
    ] {
        assert_eq!(described, enforced);
    }
}

#[test]
fn described_bounds_are_those_of_the_cluster() {
    let document = grey_api::openapi();
    for (schema, field, bound, limit) in [
        ("TaskRequest", "timeout_ms", "maximum", limits::TIMEOUT_MS),
        ("TaskRequest", "stop_grace_ms", "maximum", limits::STOP_GRACE_MS),
        ("TaskRequest", "output_limit_bytes", "maximum", limits::OUTPUT_LIMIT_BYTES),
        ("TaskRequest", "memory_bytes", "maximum", limits::RESOURCE_TOTAL),
        ("TaskRequest", "processes", "maximum", limits::PROCESSES),
        ("TaskRequest", "open_files", "minimum", limits::MIN_OPEN_FILES),
        ("TaskRequest", "open_files", "maximum", limits::OPEN_FILES),
        ("TaskRequest", "count", "maximum", limits::ARRAY_TASKS.into()),
        ("TaskRequest", "command", "maxItems", limits::COMMAND_WORDS as u64),
        ("TaskRequest", "inputs", "maxItems", limits::INPUT_FILES as u64),
        ("TaskRequest", "outputs", "maxItems", limits::OUTPUT_PATTERNS as u64),
        ("TaskRequest", "name", "maxLength", limits::NAME_BYTES as u64),
        ("JobRequest", "tasks", "maxItems", limits::BATCH_TASKS as u64),
        ("TokenRequest", "valid_ms", "maximum", limits::TOKEN_MS),
        ("JoinTokenRequest", "valid_ms", "maximum", limits::JOIN_TOKEN_MS),
        ("TenantRequest", "weight_milli", "maximum", limits::WEIGHT_MILLI.into()),
        ("QuotaRequest", "queued_tasks", "maximum", limits::TENANT_QUEUED_TASKS),
        ("SubmissionRate", "tasks_per_second", "maximum", limits::RATE_TASKS_PER_SECOND),
        ("SubmissionRate", "burst_tasks", "maximum", limits::RATE_BURST_TASKS),
        ("VerifyRequest", "workers", "maximum", limits::REEXECUTIONS as u64),
        ("ServiceHalfLife", "half_life_ms", "minimum", limits::MIN_HALF_LIFE_MS),
        ("ServiceHalfLife", "half_life_ms", "maximum", limits::HALF_LIFE_MS),
    ] {
        let described = &document["components"]["schemas"][schema]["properties"][field][bound];
        assert_eq!(described.as_u64(), Some(limit), "{schema}.{field}.{bound}");
    }
}

#[test]
fn described_functions_have_names_groups_and_typed_answers() {
    let document = grey_api::openapi();
    let groups: BTreeSet<&str> =
        document["tags"].as_array().unwrap().iter().filter_map(|tag| tag["name"].as_str()).collect();
    let mut names = BTreeSet::new();
    for endpoint in ENDPOINTS {
        let place = format!("{} {}", endpoint.method, endpoint.path);
        let operation = &document["paths"][endpoint.path][endpoint.method];
        let name = operation["operationId"].as_str().unwrap();
        assert!(!name.is_empty() && names.insert(name.to_owned()), "{place} needs a name of its own");
        assert!(groups.contains(operation["tags"][0].as_str().unwrap()), "{place}");
        let content = operation["responses"]["200"]["content"].as_object().unwrap();
        assert!(content.values().all(|content| content["schema"].is_object()), "{place}: {content:?}");
    }
    let codes: Vec<&str> = document["components"]["schemas"]["ErrorCode"]["enum"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(Value::as_str)
        .collect();
    let sent: Vec<Value> = ErrorCode::ALL.iter().map(|code| serde_json::to_value(code).unwrap()).collect();
    assert_eq!(codes, sent.iter().filter_map(Value::as_str).collect::<Vec<_>>());
}
