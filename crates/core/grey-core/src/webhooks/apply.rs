//! Deliveries of webhooks: they become due at the end of their job, and end with an outcome.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::rows::{WebhookRow, WebhookState};
use crate::jobs::Submit;
use crate::model::{Answer, JobId, JobWebhook, Rejection, TaskRange, TaskSpec, TenantId, limits};
use crate::state::{Stop, Transaction};

/// Records results of requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordWebhooks {
    pub results: Vec<WebhookResult>,
}

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookResult {
    pub job: JobId,
    /// Wall clock of the leader at the request, milliseconds since 1970.
    pub wall_ms: u64,
    pub outcome: WebhookOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookOutcome {
    Delivered,
    Failed {
        error: String,
        /// Wall clock of the next request, milliseconds since 1970. Without it, the leader gives up.
        next_wall_ms: Option<u64>,
    },
}

impl Transaction<'_> {
    /// A retry that a wrong clock has planned would wait until that date.
    pub(crate) fn retry_webhooks_tried_after(&mut self, future_ms: u64) {
        let base = self.rows.base;
        for (job, _) in base.webhooks.iter().filter(|(_, row)| row.tried_wall_ms > future_ms) {
            if let Some(WebhookState::Due { next_wall_ms, .. }) =
                self.rows.webhooks.get_mut(job).map(|row| &mut row.state)
            {
                *next_wall_ms = 0;
            }
        }
    }

    /// Refuses a webhook whose secret the tenant does not have, unless it is the default one.
    pub(crate) fn check_webhook(&self, body: &Submit) -> Result<(), Stop> {
        let webhook = body.groups.first().and_then(|group| group.spec.job_settings().webhook);
        let may_be_unsigned = !self.old_rules().signs_every_webhook();
        let webhook =
            webhook.filter(|webhook| !may_be_unsigned || webhook.secret != JobWebhook::DEFAULT_SECRET);
        match webhook.filter(|webhook| self.rows.base.secret(body.tenant, &webhook.secret).is_none()) {
            None => Ok(()),
            Some(webhook) => {
                let (field, name) = ("notify_secret".to_owned(), webhook.secret.clone());
                Err(Rejection::UnknownSecret { field, name }.into())
            }
        }
    }

    /// Makes the webhook of an ended job due. Without room, the delivery is dropped: a dead receiver must neither fill the
    /// state nor keep jobs from ending. An entry that ends several jobs can exceed the limit by their number.
    pub(crate) fn begin_webhook(&mut self, job: JobId, tenant: TenantId, groups: &[(TaskRange, TaskSpec)]) {
        let webhook = groups.first().and_then(|(_, spec)| spec.job_settings().webhook.cloned());
        let Some(webhook) = webhook else { return };
        let host = webhook.host();
        if !self.rows.base.webhooks.has_room(tenant, &host) {
            return;
        }
        let row = WebhookRow {
            tenant,
            host: host.into(),
            failures: 0,
            tried_wall_ms: 0,
            error: String::new(),
            state: WebhookState::Due { webhook, next_wall_ms: 0 },
        };
        self.rows.webhooks.insert(job, row);
    }

    pub(crate) fn record_webhooks(&mut self, body: RecordWebhooks) -> Result<Answer, Stop> {
        let refuse = |field: &str, problem: &str, limit: usize| {
            Err(Rejection::OutOfBounds {
                field: field.to_owned(),
                problem: problem.to_owned(),
                limit: limit as u64,
            }
            .into())
        };
        if body.results.len() > limits::WEBHOOK_RESULTS {
            return refuse("results", "are too many", limits::WEBHOOK_RESULTS);
        }
        let is_long = |outcome: &WebhookOutcome| match outcome {
            WebhookOutcome::Delivered => false,
            WebhookOutcome::Failed { error, .. } => error.len() > limits::WEBHOOK_ERROR_BYTES,
        };
        if body.results.iter().any(|result| is_long(&result.outcome)) {
            return refuse("error", "is too long", limits::WEBHOOK_ERROR_BYTES);
        }
        let mut ended: BTreeMap<TenantId, usize> = BTreeMap::new();
        for result in body.results {
            // Two leaders can have sent the same request, and the first result counts.
            let Some(row) = self.rows.webhooks.get_mut(&result.job) else { continue };
            let WebhookState::Due { next_wall_ms, .. } = &mut row.state else { continue };
            row.tried_wall_ms = result.wall_ms;
            match result.outcome {
                WebhookOutcome::Delivered => row.state = WebhookState::Delivered,
                WebhookOutcome::Failed { error, next_wall_ms: next } => {
                    row.failures = row.failures.saturating_add(1);
                    row.error = error;
                    match next {
                        Some(next) => *next_wall_ms = next,
                        None => row.state = WebhookState::GivenUp,
                    }
                }
            }
            if !matches!(row.state, WebhookState::Due { .. }) {
                *ended.entry(row.tenant).or_default() += 1;
            }
        }
        let by_outcome = !self.old_rules().drops_outcomes_by_job();
        for (tenant, more) in ended {
            for job in self.rows.base.webhooks.surplus(tenant, more, by_outcome) {
                self.rows.webhooks.remove(&job);
            }
        }
        Ok(Answer::Done)
    }
}
