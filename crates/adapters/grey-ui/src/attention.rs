//! The health conditions of a cluster, as its page shows them.

use grey_api::HealthStatus;

/// A condition that holds.
pub(crate) struct Attention {
    /// `bad` for a failure, `warn` for a risk, `off` for a hint.
    pub(crate) icon: &'static str,
    pub(crate) condition: String,
    pub(crate) cases: Vec<String>,
    /// The parts of the cause and the remedy. Every second one is code.
    pub(crate) advice: Vec<String>,
}

pub(crate) fn of(health: &HealthStatus) -> Vec<Attention> {
    let lines = health.summary().map(|(first, cases)| Attention {
        icon: match first.severity.as_str() {
            "critical" => "bad",
            "notice" => "off",
            _ => "warn",
        },
        condition: first.condition.clone(),
        cases,
        advice: format!("{} {}", first.cause, first.remedy).split('`').map(str::to_owned).collect(),
    });
    lines.collect()
}
