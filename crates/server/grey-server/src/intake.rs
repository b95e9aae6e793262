//! Admission control with the limits that the operator has set.

use grey_core::RateLimit;
use grey_node::config::Intake;
use grey_replica::AdmissionOptions;

pub fn admission_options(intake: Intake) -> AdmissionOptions {
    let mut options = AdmissionOptions::default();
    if let Some(rate) = &mut options.rate {
        rate.tasks_per_second = intake.tasks_per_second.unwrap_or(rate.tasks_per_second);
        rate.burst = intake.burst_tasks.unwrap_or(rate.burst);
    }
    if let Some(proposals) = intake.proposals {
        options.policy.capacity.shared.count = proposals;
    }
    options
}

/// The rate of tenants without a quota, if the operator has set one.
pub(crate) fn configured_rate(intake: Intake) -> Option<RateLimit> {
    if intake.tasks_per_second.is_none() && intake.burst_tasks.is_none() {
        return None;
    }
    admission_options(intake).rate
}
