//! Arrays whose items are the output files of other tasks. The submission reserves ids for the largest array, and 1 task
//! stands for it. Once the files exist, the leader lists them, and the array grows.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::transitions::PENDING;
use crate::model::{
    Answer, BlobReference, Broken, Flow, InputRole, Items, JobId, NoItems, RateRefusal, Rejection, Stage,
    TaskRange, limits,
};
use crate::state::{State, Stop, Transaction, too_many};

/// Gives a stage its items, and with it the stages that follow it item by item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpandStage {
    pub job: JobId,
    /// The number of the stage.
    pub stage: u32,
    /// The list and the number of its lines. Without one, the stage is cancelled.
    pub items: Result<(BlobReference, u32), NoItems>,
    /// Wall clock of the leader, milliseconds since 1970.
    pub wall_ms: u64,
}

impl State {
    /// Whether a stage waits only for the list of the output files that are its items.
    pub fn awaits_expansion(&self, job: JobId, stage: &Stage) -> bool {
        let first = stage.tasks.first;
        stage.items == Some(Items::Outputs(None))
            && self.gates.get(&job).is_some_and(|gate| gate.waiting.contains(first))
            && self.spec(first).is_some_and(|spec| !spec.follows_by_item())
            && !self.waits_for_others(first, job)
    }
}

impl Transaction<'_> {
    pub(crate) fn expand_stage(&mut self, body: ExpandStage) -> Result<Answer, Stop> {
        let job = body.job;
        let flow = self.rows.flows.get(&job).cloned().ok_or(Rejection::UnknownJob(job))?;
        let stage =
            flow.stages.get(body.stage as usize).filter(|stage| self.rows.base.awaits_expansion(job, stage));
        // A cancel or an earlier leader was faster.
        let Some(stage) = stage else { return Ok(Answer::Done) };
        let growing = self.growing_with(job, &flow, stage);
        let items = match body.items {
            Ok((list, count))
                if !(1..=limits::ARRAY_TASKS).contains(&count) || list.size_bytes > limits::ITEMS_BYTES =>
            {
                return Err(Rejection::Malformed.into());
            }
            Ok((_, count)) if !self.queue_more(job, u64::from(count - 1) * growing.len() as u64)? => {
                Err(NoItems::Quota)
            }
            items => items,
        };
        match items {
            Ok(items) => self.grow(job, &flow, &growing, items)?,
            Err(reason) => {
                let cancelled = self.cancel_at_gate(job, stage.tasks)?;
                self.progress_mut(stage)?.broken = Some(Broken::NoItems(reason));
                self.event_cancelled(job, cancelled);
            }
        }
        self.end_job_if_done(job, body.wall_ms)?;
        Ok(Answer::Done)
    }

    /// The task that stands for a stage, and those of the stages that follow it item by item.
    fn growing_with(&self, job: JobId, flow: &Flow, first: &Stage) -> Vec<TaskRange> {
        let is_waiting = |stage: &Stage| {
            let is_at_gate =
                self.rows.gates.get(&job).is_some_and(|gate| gate.waiting.contains(stage.tasks.first));
            is_at_gate && stage.items == Some(Items::Outputs(None))
        };
        let (mut growing, mut next) = (vec![first.tasks], 0);
        while let Some(source) = growing.get(next).copied() {
            for stage in flow.stages.iter().filter(|stage| is_waiting(stage)) {
                let Some(spec) = self.rows.specs.get(&stage.tasks.first) else { continue };
                let follows = stage.inputs_as(spec, InputRole::SameItem).any(|input| input.tasks == [source]);
                if follows && !growing.contains(&stage.tasks) {
                    growing.push(stage.tasks);
                }
            }
            next += 1;
        }
        growing
    }

    fn grow(
        &mut self,
        job: JobId,
        flow: &Flow,
        growing: &[TaskRange],
        (list, count): (BlobReference, u32),
    ) -> Result<(), Stop> {
        let grown =
            |tasks: TaskRange| if growing.contains(&tasks) { TaskRange { count, ..tasks } } else { tasks };
        let mut flow = flow.clone();
        for stage in &mut flow.stages {
            let stage = Arc::make_mut(stage);
            if growing.contains(&stage.tasks) {
                stage.items = Some(Items::Outputs(Some(list)));
                let progress = self.progress_mut(stage)?;
                (progress.tasks.count, progress.unfinished) = (count, count.into());
                stage.tasks.count = count;
                let group = self.rows.groups.get_mut(&stage.tasks.first);
                group.ok_or(Stop::Bug("a stage without its group"))?.tasks = stage.tasks;
                self.gate_mut(job)?.waiting.insert(stage.tasks);
            }
            stage
                .inputs
                .iter_mut()
                .flat_map(|input| &mut input.tasks)
                .for_each(|tasks| *tasks = grown(*tasks));
        }
        self.rows.flows.insert(job, Arc::new(flow));
        growing.first().map_or(Ok(()), |first| self.let_pass(job, grown(*first)))
    }

    /// Adds tasks to a job. Returns false if the quota of its tenant's queue can never have room for them, and refuses
    /// the entry if it has none now.
    fn queue_more(&mut self, job: JobId, more: u64) -> Result<bool, Stop> {
        let row = self.job_mut(job)?;
        let (tenant, own) = (row.info.tenant, row.counts.pending);
        let quota = self.rows.quotas.get(&tenant).copied().unwrap_or_default();
        let limit = quota.quota.queued_tasks.unwrap_or_else(|| self.rows.base.default_queued_tasks());
        let charged = match quota.charged(self.rows.base.default_rate(), more, self.rows.meta.time_ms) {
            Err(Rejection::RateExceeded { refusal: RateRefusal::NeverFits { .. }, .. }) => return Ok(false),
            _ if own.saturating_add(more) > limit => return Ok(false),
            charged => charged?,
        };
        let queued = &mut self.tenant_mut(tenant)?.queued_tasks;
        *queued = queued.saturating_add(more);
        if *queued > limit {
            return Err(too_many("queued tasks", limit));
        }
        if charged != quota {
            self.rows.quotas.insert(tenant, charged);
        }
        *PENDING(&mut self.job_mut(job)?.counts) += more;
        Ok(true)
    }
}
