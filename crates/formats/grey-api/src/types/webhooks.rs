//! Webhooks of jobs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::words::WebhookStateName;

/// The delivery of a job's webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WebhookStatus {
    /// The host that gets the request. The rest of the URL can be a credential, and is not shown.
    pub host: String,
    /// `waiting` until the job has finished, then `pending`, and at last `delivered` or `failed`. It is `unknown` if
    /// the cluster does not store the outcome.
    #[schema(value_type = WebhookStateName)]
    pub state: String,
    /// Number of requests that failed.
    pub failures: u32,
    /// Why the last request failed, if it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Time of the last request, milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_at_ms: Option<u64>,
    /// Time of the next request, milliseconds since 1970; absent when there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_at_ms: Option<u64>,
}
