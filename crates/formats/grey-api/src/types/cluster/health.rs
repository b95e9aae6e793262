//! The health conditions that hold in a cluster.

use core::fmt::Display;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::health::{Condition, Severity};
use crate::types::words::SeverityName;

/// The findings of one condition that a status lists. One outage can affect every worker and task.
const MAX_FINDINGS: u64 = 20;
/// The findings of one condition in a summary.
const FINDINGS_SHOWN: usize = 5;

/// One case of a health condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HealthFinding {
    /// The name of the condition, such as `worker_lost`. Later versions may add names.
    pub condition: String,
    /// How urgent it is.
    #[schema(value_type = SeverityName)]
    pub severity: String,
    /// The part of the cluster that it concerns, such as `workers`.
    pub subject: String,
    /// The name of the affected node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The affected task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// This case in one line. It may quote a worker.
    pub detail: String,
    /// The cause and the consequence of the condition.
    pub cause: String,
    /// The operator's next step.
    pub remedy: String,
}

impl HealthFinding {
    /// Whether it makes `grey doctor` fail.
    pub fn needs_attention(&self) -> bool {
        self.severity != Severity::Notice.name()
    }
}

/// The health of a cluster. A server that does not lead knows only its own part.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HealthStatus {
    /// At most 20 findings of each condition, the most urgent first.
    pub findings: Vec<HealthFinding>,
    /// The number of all findings of each condition that holds.
    pub counts: BTreeMap<String, u64>,
    /// Milliseconds by which the clock of each server is ahead of the cluster's time, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clock_offsets_ms: BTreeMap<String, i64>,
}

impl HealthStatus {
    /// Counts a finding about a node or the cluster. Returns it if the list has room for it.
    pub fn add(
        &mut self,
        condition: Condition,
        node: Option<&str>,
        detail: impl Display,
    ) -> Option<&mut HealthFinding> {
        let row = condition.definition();
        let count = self.counts.entry(row.name.to_owned()).or_default();
        *count = count.saturating_add(1);
        if *count > MAX_FINDINGS {
            return None;
        }
        let rank = |condition: Condition| (condition.definition().severity, condition);
        let is_later =
            |other: &HealthFinding| Condition::named(&other.condition).map(rank) > Some(rank(condition));
        let place = self.findings.iter().position(is_later).unwrap_or(self.findings.len());
        let finding = HealthFinding {
            condition: row.name.to_owned(),
            severity: row.severity.name().to_owned(),
            subject: row.subject.to_owned(),
            node: node.map(str::to_owned),
            task: None,
            detail: detail.to_string(),
            cause: row.cause.to_owned(),
            remedy: row.remedy.to_owned(),
        };
        self.findings.insert(place, finding);
        self.findings.get_mut(place)
    }

    /// The number of findings of a condition.
    pub fn count(&self, condition: Condition) -> u64 {
        self.counts.get(condition.name()).copied().unwrap_or(0)
    }

    /// For each condition that holds: its first finding, and a few lines that describe its cases.
    pub fn summary(&self) -> impl Iterator<Item = (&HealthFinding, Vec<String>)> {
        self.findings.chunk_by(|one, next| one.condition == next.condition).filter_map(|all| {
            let first = all.first()?;
            let mut lines: Vec<String> =
                all.iter().take(FINDINGS_SHOWN).map(|one| one.detail.clone()).collect();
            let more =
                self.counts.get(&first.condition).map_or(0, |all| all.saturating_sub(lines.len() as u64));
            lines.extend((more > 0).then(|| format!("and {more} more")));
            Some((first, lines))
        })
    }
}
