//! The clocks of the servers, and the operator's word on the date.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{AcceptClockRequest, ClockStatus, ErrorCode, Problem, ServerClock};
use grey_core::{AcceptTime, Command, ConfirmTime};
use grey_node::clock::{offsets_ms, reading, roughly};
use grey_server::node::Node;

use crate::reply::{Refusal, json, parse, whole};

/// The largest difference between the operator's time and the leader's.
const MAX_DIFFERENCE_MS: u64 = 5 * 60_000;

/// `GET /v1/cluster/clock`.
pub(crate) async fn show(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    let (reading, offsets_ms, membership) = (reading(), offsets_ms(), node.live.membership());
    let clocks = membership.nodes().filter_map(|row| {
        Some(ServerClock { offset_ms: *offsets_ms.get(&row.server?)?, name: row.name.clone() })
    });
    let mut servers: Vec<ServerClock> = clocks.collect();
    servers.sort_by(|left, right| left.name.cmp(&right.name));
    let applied = &node.stored.retention.applied;
    let delay = applied.delay(Duration::from_millis(node.stored.retention.policy().results_ms));
    json(&ClockStatus {
        time_ms: reading.wall_ms,
        agreed: reading.is_agreed,
        confirmed_ms: applied.view().time.as_ref().map(|time| time.after(&reading).confirmed_ms()),
        retention_delay_ms: delay.as_secs().saturating_mul(1_000),
        servers,
    })
}

/// `POST /v1/cluster/clock`.
pub(crate) async fn accept(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: AcceptClockRequest = parse(&whole(body)?, "the time")?;
    let ConfirmTime { wall_ms, uptime, .. } = reading();
    let difference_ms = request.time_ms.abs_diff(wall_ms);
    if difference_ms > MAX_DIFFERENCE_MS {
        let detail = format!(
            "your clock and the leader's differ by {}, and the limit is 5 minutes",
            roughly(difference_ms)
        );
        let problem =
            Problem::new(ErrorCode::InvalidRequest, detail).field("time_ms").limit(MAX_DIFFERENCE_MS);
        return Err(Refusal(
            problem.hint("correct the wrong clock; `grey cluster clock` shows the leader's"),
        ));
    }
    node.live.control.propose(Command::AcceptTime(AcceptTime { wall_ms, uptime })).await?;
    show(State(node)).await
}
