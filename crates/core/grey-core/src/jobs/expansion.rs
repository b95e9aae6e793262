//! Arrays whose items are the output files of other tasks. The submission reserves ids for the largest array, and 1 task
//! stands for it. Once the files exist, the leader lists them, and the array grows.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::transitions::PENDING;
use crate::model::{
    Answer, BlobReference, Broken, Flow, InputRole, Items, JobId, NoItems, OutputsOf, RateRefusal, Rejection,
    Stage, TaskRange, limits,
};
use crate::state::{State, Stop, Transaction, too_many};

/// Gives a stage its items, and with it the stages that follow it item by item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpandStage {
    pub job: JobId,
    /// The number of the stage.
    pub stage: u32,
    /// The list and the number of its lines. Without one, the stage is cancelled, unless it may be empty.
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
        let spec = self
            .rows
            .specs
            .get(&stage.tasks.first)
            .ok_or(Stop::Bug("a stage without a specification"))?
            .shared();
        let lacking = spec
            .options
            .keep_going
            .and_then(|()| self.broken_source(&flow, stage.inputs_as(&spec, InputRole::Items)));
        match items {
            Ok(items) => {
                self.grow(job, &flow, &growing, items)?;
                if let Some(source) = lacking {
                    for stage in flow.stages.iter().filter(|stage| growing.contains(&stage.tasks)) {
                        self.progress_mut(stage)?.broken = Some(Broken::Partial(source));
                    }
                }
            }
            Err(NoItems::Empty) if spec.options.allow_empty.is_some() && lacking.is_none() => {
                self.empty_inputs(job, &flow, &growing);
                self.end_empty(job, stage)?;
            }
            Err(reason) => {
                let cancelled = self.cancel_at_gate(job, stage.tasks)?;
                let cause = lacking.filter(|_| reason == NoItems::Empty);
                self.progress_mut(stage)?.broken = Some(cause.map_or(Broken::NoItems(reason), Broken::After));
                self.event_cancelled(job, cancelled);
            }
        }
        self.end_job_if_done(job, body.wall_ms)?;
        Ok(Answer::Done)
    }

    /// The first stage behind these inputs that cannot be completed.
    fn broken_source<'a>(&self, flow: &Flow, inputs: impl Iterator<Item = &'a OutputsOf>) -> Option<u32> {
        inputs.flat_map(|input| &input.tasks).find_map(|tasks| {
            let (number, source) = flow.stage_of(tasks.first)?;
            self.rows.progress.get(&source.tasks.first)?.broken.map(|_| number)
        })
    }

    /// Takes the tasks that stand for empty arrays out of all inputs, because they never have a result.
    fn empty_inputs(&mut self, job: JobId, flow: &Flow, empty: &[TaskRange]) {
        let mut flow = flow.clone();
        let inputs = flow.stages.iter_mut().flat_map(|stage| &mut Arc::make_mut(stage).inputs);
        for tasks in inputs.flat_map(|input| &mut input.tasks).filter(|tasks| empty.contains(tasks)) {
            tasks.count = 0;
        }
        self.rows.flows.insert(job, Arc::new(flow));
    }

    fn end_empty(&mut self, job: JobId, stage: &Stage) -> Result<(), Stop> {
        self.take_from_gate(job, stage.tasks);
        let spec = self.rows.specs.get_mut(&stage.tasks.first);
        Arc::make_mut(spec.ok_or(Stop::Bug("a stage without a specification"))?).options.was_empty = Some(());
        self.complete_unassigned(job, stage.tasks.first)
    }

    /// Ends the stages that follow an empty array item by item, once they wait for nothing else, so that the stages behind
    /// them keep their order. Returns whether it has ended one.
    pub(crate) fn settle_empty(&mut self, job: JobId, flow: &Flow) -> Result<bool, Stop> {
        let mut has_ended = false;
        for stage in flow.stages.iter().filter(|stage| stage.items == Some(Items::Outputs(None))) {
            let first = stage.tasks.first;
            let is_due = self.rows.gates.get(&job).is_some_and(|gate| gate.waiting.contains(first))
                && self.rows.progress.get(&first).is_some_and(|progress| !progress.waiting);
            let Some(spec) = self.rows.specs.get(&first).filter(|_| is_due).map(|spec| spec.shared()) else {
                continue;
            };
            let followed = || stage.inputs_as(&spec, InputRole::SameItem);
            let sources = || followed().flat_map(|input| &input.tasks);
            if sources().all(|tasks| tasks.count > 0) {
                continue;
            }
            if let Some(source) = self.broken_source(flow, followed()) {
                let cancelled = self.cancel_at_gate(job, stage.tasks)?;
                self.progress_mut(stage)?.broken = Some(Broken::After(source));
                self.event_cancelled(job, cancelled);
                has_ended = true;
            } else if sources().all(|tasks| {
                self.rows.progress.get(&tasks.first).is_some_and(|source| source.unfinished == 0)
            }) {
                self.end_empty(job, stage)?;
                has_ended = true;
            }
        }
        Ok(has_ended)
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
            return Err(too_many(Rejection::QUEUED_TASKS, limit));
        }
        if charged != quota {
            self.rows.quotas.insert(tenant, charged);
        }
        *PENDING(&mut self.job_mut(job)?.counts) += more;
        Ok(true)
    }
}
