//! A finding of `grey doctor`.

use grey_api::HealthStatus;
use grey_client::harmless;

/// Result of one check.
#[derive(serde::Serialize)]
pub struct Finding {
    pub subject: String,
    pub well: bool,
    pub says: String,
    /// The health condition of which it is a case.
    #[serde(skip_serializing_if = "Option::is_none")]
    condition: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    remedy: Option<String>,
}

pub fn finding(subject: &str, well: bool, says: impl Into<String>) -> Finding {
    Finding { subject: subject.to_owned(), well, says: says.into(), condition: None, remedy: None }
}

/// The first cases of each condition that holds.
pub fn of_health(health: &HealthStatus) -> Vec<Finding> {
    let cases = health.summary().flat_map(|(first, lines)| {
        lines.into_iter().map(|says| Finding {
            condition: Some(first.condition.clone()),
            remedy: Some(first.remedy.clone()),
            ..finding(&first.subject, !first.needs_attention(), says)
        })
    });
    cases.collect()
}

/// A line for each finding, and the remedy below the last case of each condition.
pub fn in_lines(findings: &[Finding]) -> String {
    let mut lines = Vec::new();
    for cases in findings.chunk_by(|one, next| one.condition == next.condition) {
        for Finding { subject, well, says, condition, .. } in cases {
            let mark = match (well, condition) {
                (false, _) => "BAD",
                (true, Some(_)) => "note",
                (true, None) => "ok",
            };
            let name = condition.as_ref().map(|name| format!(" [{name}]")).unwrap_or_default();
            lines.push(format!("{mark:4} {subject:9} {says}{name}"));
        }
        lines.extend(
            cases.last().and_then(|last| last.remedy.as_ref()).map(|remedy| format!("{:15}{remedy}", "")),
        );
    }
    lines.iter().map(|line| harmless(line) + "\n").collect()
}
