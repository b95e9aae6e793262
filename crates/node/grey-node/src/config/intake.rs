//! Limits for submissions.

use grey_core::limits;
use grey_document::Section;
use grey_health::AdmissionPolicyOptions;

use super::limits::amount;

/// Limits for submissions. Unset fields have their defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Intake {
    /// Tasks a second that each tenant may submit in the long run; 1 to 10,000,000.
    pub tasks_per_second: Option<u64>,
    /// Tasks that a tenant may submit at once after a pause, and so the most of one submission; 1 to 100,000,000.
    pub burst_tasks: Option<u64>,
    /// Proposals that may be in flight at once, beside those that end work; 1 to 4,096.
    pub proposals: Option<u64>,
}

pub(super) fn intake(mut section: Section<'_>) -> Intake {
    // Saved files have `max_in_flight` as `under_way`.
    let in_flight = match (section.has("max_in_flight"), section.has("under_way")) {
        (false, true) => "under_way",
        (true, true) => {
            section.number("under_way");
            section.wrong("under_way", "it is another name of `max_in_flight`; remove this key");
            "max_in_flight"
        }
        (_, false) => "max_in_flight",
    };
    // With more than the default, the consensus engine would refuse before admission control does.
    let most_in_flight = AdmissionPolicyOptions::default().capacity.shared.count;
    let intake = Intake {
        tasks_per_second: amount(&mut section, "tasks_per_second", 1, limits::RATE_TASKS_PER_SECOND),
        burst_tasks: amount(&mut section, "burst_tasks", 1, limits::RATE_BURST_TASKS),
        proposals: amount(&mut section, in_flight, 1, most_in_flight),
    };
    section.end();
    intake
}
