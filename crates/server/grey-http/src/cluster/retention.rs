//! The cluster's retention times.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{ErrorCode, PlannedRetention, Problem, RetentionTimes};
use grey_core::{Command, PlanRetention, Retained, SetRetention};
use grey_node::clock::wall_ms;
use grey_server::node::Node;

use crate::reply::{Refusal, json, parse, whole};

/// `GET /v1/cluster/retention`.
pub(crate) async fn show(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    let times = node.stored.retention.policy();
    json(&RetentionTimes {
        logs_ms: Some(times.logs_ms),
        results_ms: Some(times.results_ms),
        inputs_ms: Some(times.inputs_ms),
        history_ms: Some(times.history_ms),
        audit_ms: Some(times.audit_ms),
        now: false,
    })
}

pub(super) fn planned(state: &grey_core::State) -> Option<PlannedRetention> {
    let plan = state.retention_plan()?;
    let time_ms = |retained| plan.times_ms.get(&retained).copied();
    let times = RetentionTimes {
        logs_ms: time_ms(Retained::Logs),
        results_ms: time_ms(Retained::Results),
        inputs_ms: time_ms(Retained::Inputs),
        history_ms: time_ms(Retained::History),
        audit_ms: time_ms(Retained::Audit),
        now: false,
    };
    let due_ms = plan.wall_ms.saturating_add(PlanRetention::DELAY_MS);
    Some(PlannedRetention { times, due_ms, deleted_bytes: state.planned_deletion_bytes(due_ms) })
}

/// `POST /v1/cluster/retention`.
pub(crate) async fn change(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let wanted: RetentionTimes = parse(&whole(body)?, "the retention times")?;
    let given = [
        (Retained::Logs, wanted.logs_ms),
        (Retained::Results, wanted.results_ms),
        (Retained::Inputs, wanted.inputs_ms),
        (Retained::History, wanted.history_ms),
        (Retained::Audit, wanted.audit_ms),
    ];
    let times_ms: std::collections::BTreeMap<_, _> =
        given.into_iter().filter_map(|(retained, time_ms)| Some((retained, time_ms?))).collect();
    if times_ms.is_empty() {
        let problem = Problem::new(ErrorCode::InvalidRequest, "the request has no retention time");
        return Err(Refusal(
            problem.hint("give at least one of logs_ms, results_ms, inputs_ms, history_ms, audit_ms"),
        ));
    }
    let command = if wanted.now || node.monitoring.health.lacks_disk_space() {
        Command::SetRetention(SetRetention { times_ms })
    } else {
        Command::PlanRetention(PlanRetention { times_ms, wall_ms: wall_ms() })
    };
    node.live.control.propose(command).await?;
    show(State(node)).await
}
