//! Limits for submissions.

use grey_core::RateLimit;
use grey_document::Section;
use grey_replica::AdmissionOptions;

use crate::error::NodeError;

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

impl Intake {
    /// The rate of tenants without a quota, if the operator has set one.
    pub fn configured_rate(self) -> Option<RateLimit> {
        self.tasks_per_second.or(self.burst_tasks)?;
        self.admission().ok()?.rate
    }

    pub fn admission(self) -> Result<AdmissionOptions, NodeError> {
        let mut admission = AdmissionOptions::default();
        if let Some(rate) = &mut admission.rate {
            rate.tasks_per_second = self.tasks_per_second.unwrap_or(rate.tasks_per_second);
            rate.burst = self.burst_tasks.unwrap_or(rate.burst);
            rate.validate().map_err(|problems| {
                NodeError::Intake(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
            })?;
        }
        let most = admission.policy.capacity.shared.count;
        if let Some(proposals) = self.proposals {
            if !(1..=most).contains(&proposals) {
                return Err(NodeError::Intake(format!(
                    "{proposals} submissions may be in flight; it must be from 1 to {most}"
                )));
            }
            admission.policy.capacity.shared.count = proposals;
        }
        Ok(admission)
    }
}

pub(super) fn intake(mut section: Section<'_>) -> Intake {
    let in_flight = match (section.has("max_in_flight"), section.has("under_way")) {
        (false, true) => "under_way",
        (true, true) => {
            section.number("under_way");
            section.wrong("under_way", "it is another name of `max_in_flight`; remove this key");
            "max_in_flight"
        }
        (_, false) => "max_in_flight",
    };
    let intake = Intake {
        tasks_per_second: section.number("tasks_per_second"),
        burst_tasks: section.number("burst_tasks"),
        proposals: section.number(in_flight),
    };
    let (unset, Intake { tasks_per_second, burst_tasks, proposals }) = (Intake::default(), intake);
    for (key, alone) in [
        ("tasks_per_second", Intake { tasks_per_second, ..unset }),
        ("burst_tasks", Intake { burst_tasks, ..unset }),
        (in_flight, Intake { proposals, ..unset }),
    ] {
        if let Err(error) = alone.admission() {
            section.wrong(key, error.to_string());
        }
    }
    section.end();
    intake
}
