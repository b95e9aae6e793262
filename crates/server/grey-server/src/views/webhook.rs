//! The delivery of a job's webhook, as the API shows it.

use grey_api::{JobStatus, Problem, WebhookStatus};
use grey_core::{JobId, WebhookRow, WebhookState};

use super::jobs;
use crate::node::StoredWork;

/// The delivery of a job's webhook, if it has one.
pub async fn of_job(
    stored: &StoredWork,
    id: JobId,
    job: &JobStatus,
) -> Result<Option<WebhookStatus>, Problem> {
    let read = move |replica: &grey_replica::Replica| replica.state().webhook(id).cloned();
    if let Some(row) = stored.live.control.read_linearizable(read).await? {
        return Ok(Some(shown(&row)));
    }
    let (_, groups) = jobs::groups(stored, id).await?;
    let webhook = groups.first().and_then(|(_, spec)| spec.job_settings().webhook);
    Ok(webhook.map(|webhook| WebhookStatus {
        host: webhook.host(),
        state: if job.ended { "unknown" } else { "waiting" }.to_owned(),
        failures: 0,
        error: None,
        sent_at_ms: None,
        next_at_ms: None,
    }))
}

fn shown(row: &WebhookRow) -> WebhookStatus {
    let (state, next_at_ms) = match &row.state {
        WebhookState::Due { next_wall_ms, .. } => {
            ("pending", Some(*next_wall_ms).filter(|next_ms| *next_ms > 0))
        }
        WebhookState::Delivered => ("delivered", None),
        WebhookState::GivenUp => ("failed", None),
    };
    WebhookStatus {
        host: row.host.to_string(),
        state: state.to_owned(),
        failures: row.failures.into(),
        error: Some(row.error.clone()).filter(|error| !error.is_empty()),
        sent_at_ms: Some(row.tried_wall_ms).filter(|sent_ms| *sent_ms > 0),
        next_at_ms,
    }
}
