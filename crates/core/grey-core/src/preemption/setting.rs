//! The operator's setting for preemption.

use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::model::{Answer, CLUSTER, amount, limits};
use crate::state::{State, Stop, Transaction, refuse};

/// The times that govern preemption, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreemptionSetting {
    /// The time for which a task waits before it preempts.
    pub wait_ms: u64,
    /// The time for which a new attempt is safe.
    pub min_run_ms: u64,
    /// An attempt with more unsaved work than this is safe.
    pub max_age_ms: u64,
    /// The cap of a victim's stop grace.
    pub max_grace_ms: Option<u64>,
}

impl Default for PreemptionSetting {
    fn default() -> PreemptionSetting {
        PreemptionSetting { wait_ms: 60_000, min_run_ms: 60_000, max_age_ms: 3_600_000, max_grace_ms: None }
    }
}

/// Turns preemption on with these times, or off. Attempts that were preempted before still stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPreemption {
    pub setting: Option<PreemptionSetting>,
}

impl Audited for SetPreemption {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        let described = Description::of_cluster("cluster.preemption").with("on", self.setting.is_some());
        let Some(setting) = self.setting else { return described };
        described
            .with("wait_ms", setting.wait_ms)
            .with("min_run_ms", setting.min_run_ms)
            .with("max_age_ms", setting.max_age_ms)
            .with_setting("max_grace_ms", setting.max_grace_ms)
    }
}

impl State {
    /// `None` while preemption is off.
    pub fn preemption(&self) -> Option<PreemptionSetting> {
        self.preemption.get(&CLUSTER).copied()
    }
}

impl Transaction<'_> {
    pub(crate) fn set_preemption(&mut self, body: SetPreemption) -> Result<Answer, Stop> {
        let Some(setting) = body.setting else {
            self.rows.preemption.remove(&CLUSTER);
            return Ok(Answer::Identity);
        };
        for (field, time_ms, limit_ms) in [
            ("wait_ms", setting.wait_ms, limits::TIMEOUT_MS),
            ("min_run_ms", setting.min_run_ms, limits::TIMEOUT_MS),
            ("max_age_ms", setting.max_age_ms, limits::TIMEOUT_MS),
            ("max_grace_ms", setting.max_grace_ms.unwrap_or(0), limits::STOP_GRACE_MS),
        ] {
            if time_ms > limit_ms {
                return refuse(field, "is too long", limit_ms);
            }
        }
        if setting.min_run_ms >= setting.max_age_ms {
            let max_age = amount::time(setting.max_age_ms);
            return refuse(
                "min_run_ms",
                &format!("is not below the maximum age of {max_age}"),
                setting.max_age_ms,
            );
        }
        self.rows.preemption.insert(CLUSTER, setting);
        Ok(Answer::Identity)
    }
}
