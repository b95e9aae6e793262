//! Audit records: changes of tenants, tokens, nodes and the cluster, and refused requests.

use askama::Template;
use axum::response::Response;
use grey_api::{AuditEntry, calls};
use serde::Deserialize;

use crate::chrome::{Chrome, page};
use crate::query::Query;
use crate::session::{Failure, Session, filled};
use crate::text::{cut, encoded, grey, number};

const RECORDS_SHOWN: usize = 50;
/// Letters of a change that a row shows.
const CHANGE_LETTERS: usize = 300;

const OUTCOMES: [(&str, &str); 3] = [("", "All"), ("applied", "Changes"), ("refused", "Refusals")];

/// A record in a list.
pub(crate) struct AuditRow {
    pub(crate) number: u64,
    /// Such as `2026-12-01 09:30:00`.
    pub(crate) time: String,
    pub(crate) exact: String,
    pub(crate) icon: &'static str,
    pub(crate) outcome: String,
    /// The action and its target.
    pub(crate) action: String,
    pub(crate) target: String,
    pub(crate) change: String,
    /// The actor and the address.
    pub(crate) by: String,
    pub(crate) count: String,
}

impl AuditRow {
    pub(crate) fn new(entry: &AuditEntry) -> AuditRow {
        let is_refused = entry.outcome == "refused";
        let actor = if entry.actor.is_empty() { "somebody without a token" } else { &entry.actor };
        let origin = if entry.origin.is_empty() { String::new() } else { format!(" from {}", entry.origin) };
        AuditRow {
            number: entry.number,
            time: entry.time.get(..19).unwrap_or(&entry.time).replace('T', " "),
            exact: entry.time.clone(),
            icon: if is_refused { "off" } else { "ok" },
            outcome: entry.outcome.clone(),
            action: entry.action.clone(),
            target: entry.target.clone(),
            change: cut(&entry.change, CHANGE_LETTERS),
            by: format!("{actor}{origin}"),
            count: if entry.count > 1 { format!("{} times", number(entry.count)) } else { String::new() },
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AuditQuery {
    outcome: String,
    before: String,
}

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditPage {
    chrome: Chrome,
    rows: Vec<AuditRow>,
    outcomes: Vec<(String, &'static str, bool)>,
    next: Option<String>,
    command: String,
}

fn address(outcome: &str) -> String {
    if outcome.is_empty() { "/ui/audit".to_owned() } else { format!("/ui/audit?outcome={outcome}") }
}

/// `GET /ui/audit`.
pub(crate) async fn list(session: Session, Query(query): Query<AuditQuery>) -> Result<Response, Failure> {
    let records = calls::list_audit_records()
        .limit(RECORDS_SHOWN as u64)
        .outcome(filled(&query.outcome))
        .before(filled(&query.before));
    let (user, list) = tokio::try_join!(session.user(), session.call(records))?;
    let next = list.next.map(|before| {
        let outcome = if query.outcome.is_empty() {
            String::new()
        } else {
            format!("&outcome={}", encoded(&query.outcome))
        };
        format!("/ui/audit?before={before}{outcome}")
    });
    let command = match query.outcome.as_str() {
        "" => grey(&["audit", "list"]),
        outcome => grey(&["audit", "list", "--outcome", outcome]),
    };
    Ok(page(&AuditPage {
        chrome: Chrome::new("Audit", "audit", user),
        rows: list.records.iter().map(AuditRow::new).collect(),
        outcomes: OUTCOMES.map(|(outcome, name)| (address(outcome), name, outcome == query.outcome)).to_vec(),
        next,
        command,
    }))
}
