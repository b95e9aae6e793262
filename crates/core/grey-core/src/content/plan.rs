//! Shorter retention times that wait before they take effect, so that an operator can undo a mistake.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::charges::SetRetention;
use super::rows::{Retained, RetentionRow, StoredBytes};
use crate::audit::{Audited, Description};
use crate::model::Answer;
use crate::state::{ClusterKey, ClusterRow, State, Stop, Transaction};

/// Changes retention times: longer ones at once, and shorter ones after [`PlanRetention::DELAY_MS`]. A time that it
/// names replaces a planned one. It is also the row of the plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanRetention {
    pub times_ms: BTreeMap<Retained, u64>,
    /// Wall clock of the receiving server, milliseconds since 1970.
    pub wall_ms: u64,
}

impl PlanRetention {
    pub const DELAY_MS: u64 = 3_600_000;

    fn change(&self) -> SetRetention {
        SetRetention { times_ms: self.times_ms.clone() }
    }
}

impl Audited for PlanRetention {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        self.change().describe(transaction)
    }
}

/// Puts the planned times in force, unless the plan has changed since the proposer saw it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplyRetentionPlan {
    pub planned_at_ms: u64,
}

impl State {
    pub fn retention_plan(&self) -> Option<&PlanRetention> {
        match self.cluster.get(&ClusterKey::RetentionPlan) {
            Some(ClusterRow::RetentionPlan(plan)) => Some(plan),
            _ => None,
        }
    }

    /// An upper bound of the logs and output files that the plan deletes at `wall_ms`, in bytes.
    pub fn planned_deletion_bytes(&self, wall_ms: u64) -> u64 {
        let (Some(plan), Some(row)) = (self.retention_plan(), self.retention()) else { return 0 };
        let width_ms = row.width_s().saturating_mul(1_000);
        let expired = self.expiring.iter().map(|(key, stored)| {
            let longest_age_ms = wall_ms.saturating_sub(key.ended_until_ms().saturating_sub(width_ms));
            let expires =
                |retained| plan.times_ms.get(&retained).is_some_and(|kept_ms| *kept_ms <= longest_age_ms);
            stored.only(expires)
        });
        expired.fold(StoredBytes::default(), StoredBytes::plus).total()
    }
}

impl Transaction<'_> {
    fn retention_plan(&self) -> PlanRetention {
        match self.rows.cluster.get(&ClusterKey::RetentionPlan) {
            Some(ClusterRow::RetentionPlan(plan)) => plan.clone(),
            _ => PlanRetention::default(),
        }
    }

    fn set_retention_plan(&mut self, plan: PlanRetention) {
        if !plan.times_ms.is_empty() {
            self.rows.cluster.insert(ClusterKey::RetentionPlan, ClusterRow::RetentionPlan(plan));
        } else if self.rows.cluster.contains(&ClusterKey::RetentionPlan) {
            self.rows.cluster.remove(&ClusterKey::RetentionPlan);
        }
    }

    /// Removes the times that a change sets from the plan. Drops the whole plan if its other times conflict with `row`.
    pub(super) fn overrule_retention_plan(&mut self, change: &SetRetention, row: &RetentionRow) {
        let mut plan = self.retention_plan();
        plan.times_ms.retain(|retained, _| !change.times_ms.contains_key(retained));
        let fits = row.clone().changed(&plan.change()).is_ok();
        self.set_retention_plan(if fits { plan } else { PlanRetention::default() });
    }

    pub(crate) fn plan_retention(&mut self, body: PlanRetention) -> Result<Answer, Stop> {
        let Some(mut row) = self.retention().cloned() else { return self.set_retention(body.change()) };
        let before = self.retention_plan();
        let mut plan = before.clone();
        plan.times_ms.extend(&body.times_ms);
        row.clone().changed(&plan.change())?;
        for (retained, time_ms) in &body.times_ms {
            row.times_ms.insert(*retained, row.time_ms(*retained).max(*time_ms));
        }
        plan.times_ms.retain(|retained, time_ms| *time_ms < row.time_ms(*retained));
        if plan.times_ms.iter().any(|(retained, time_ms)| before.times_ms.get(retained) != Some(time_ms)) {
            plan.wall_ms = body.wall_ms;
        }
        self.rows.cluster.insert(ClusterKey::Retention, ClusterRow::Retention(row));
        self.set_retention_plan(plan);
        Ok(Answer::Identity)
    }

    pub(crate) fn apply_retention_plan(&mut self, body: ApplyRetentionPlan) -> Result<Answer, Stop> {
        let plan = self.retention_plan();
        if plan.times_ms.is_empty() || plan.wall_ms != body.planned_at_ms {
            return Ok(Answer::Identity);
        }
        self.set_retention(plan.change())
    }
}
