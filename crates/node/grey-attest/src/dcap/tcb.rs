//! The appraisal of a platform's firmware and microcode.

use dcap_qvl::{QuoteClaims, TcbStatus};
use grey_core::Tier;

use super::collateral::{unix_s, utc};
use crate::policy::{TcbLevel, TcbPolicy};
use crate::refusal::Refusal;

const DAY_S: u64 = 86_400;

pub(super) struct Platform {
    pub(super) tier: Tier,
    pub(super) level: &'static str,
    /// The end of the grace period of a platform that is out of date.
    pub(super) grace_until_s: Option<u64>,
}

pub(super) fn appraise(policy: &TcbPolicy, facts: &QuoteClaims, now_s: u64) -> Result<Platform, Refusal> {
    let (found, minimum) = (facts.tcb.eval_data_number, policy.minimum_evaluation_number);
    if found < minimum {
        return Err(Refusal::CollateralReplaced { found, minimum });
    }
    let level = level(facts.tcb.status).ok_or(Refusal::Revoked)?;
    let refuse = |detail: String| Err(Refusal::TcbLevel { found: name(level).to_owned(), detail });
    let rejected =
        |id: &&&String| policy.rejected_advisories.iter().any(|other| other.eq_ignore_ascii_case(id));
    if let Some(advisory) = advisories(facts).iter().find(rejected) {
        return refuse(format!("it is affected by {advisory}"));
    }
    if level == TcbLevel::UpToDate {
        return Ok(Platform { tier: Tier::Hardware, level: name(level), grace_until_s: None });
    }
    if level > policy.minimum {
        return refuse(format!("the minimum is {}", name(policy.minimum)));
    }
    let mut grace_until_s = None;
    if level == TcbLevel::OutOfDate {
        let end_s = outdated_level_date_s(facts).saturating_add(u64::from(policy.grace_days) * DAY_S);
        if end_s < now_s {
            return refuse(format!("its grace period ended at {}", utc(end_s)));
        }
        grace_until_s = Some(end_s);
    }
    Ok(Platform { tier: Tier::HardwareDegraded, level: name(level), grace_until_s })
}

/// The level in policies; `None` for a revoked platform.
fn level(status: TcbStatus) -> Option<TcbLevel> {
    Some(match status {
        TcbStatus::UpToDate => TcbLevel::UpToDate,
        TcbStatus::SWHardeningNeeded => TcbLevel::HardeningNeeded,
        TcbStatus::ConfigurationNeeded => TcbLevel::ConfigurationNeeded,
        TcbStatus::ConfigurationAndSWHardeningNeeded => TcbLevel::ConfigurationAndHardeningNeeded,
        // The trust domain of a relaunch status started on a module that is out of date, and keeps its secrets.
        TcbStatus::OutOfDate
        | TcbStatus::OutOfDateConfigurationNeeded
        | TcbStatus::TDRelaunchAdvised
        | TcbStatus::TDRelaunchAdvisedConfigurationNeeded => TcbLevel::OutOfDate,
        TcbStatus::Revoked => return None,
    })
}

fn name(level: TcbLevel) -> &'static str {
    match level {
        TcbLevel::UpToDate => "up-to-date",
        TcbLevel::HardeningNeeded => "hardening-needed",
        TcbLevel::ConfigurationNeeded => "configuration-needed",
        TcbLevel::ConfigurationAndHardeningNeeded => "configuration-and-hardening-needed",
        TcbLevel::OutOfDate => "out-of-date",
    }
}

/// The date of the level of the oldest component that is out of date. An unreadable date counts as 1970.
fn outdated_level_date_s(facts: &QuoteClaims) -> u64 {
    let outdated = |status| matches!(status, TcbStatus::OutOfDate | TcbStatus::OutOfDateConfigurationNeeded);
    let (platform, qe) = (&facts.platform, &facts.qe.tcb_level);
    let platform_s = outdated(platform.tcb_level.tcb_status).then_some(platform.tcb_date_tag);
    let qe_s = outdated(qe.tcb_status).then(|| unix_s(&qe.tcb_date).unwrap_or(0));
    platform_s.into_iter().chain(qe_s).min().unwrap_or(0)
}

/// The security advisories that affect the platform now, or affected it when the trust domain started.
pub(super) fn advisories(facts: &QuoteClaims) -> Vec<&String> {
    let current = facts.platform.current_tcb_level.iter().flat_map(|level| &level.advisory_ids);
    let mut ids: Vec<&String> = facts.tcb.advisory_ids.iter().chain(current).collect();
    ids.sort();
    ids.dedup();
    ids
}
