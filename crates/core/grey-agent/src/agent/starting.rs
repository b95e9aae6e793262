//! Selection of the held attempts that start now.

use grey_core::{
    AttemptId, AttemptResult, Content, Outcome, Resources, SandboxLevel, Usage, UsageSource, limits,
};
use grey_proof::provenance::{Input, Item, inputs_digest};

use super::{Agent, Held, HeldPhase, Output, Start, adoption};
use crate::executor::StopReason;

/// The maximum of waiting attempts that may be overtaken. It limits the work of each pass.
pub(super) const OVERTAKEN: usize = 256;

/// Whether an attempt fits beside what is taken, in every dimension in which it needs anything.
fn fits_beside(needs: &Resources, taken: &Resources, capacity: &Resources) -> bool {
    let fits =
        |needed: u64, taken: u64, capacity: u64| needed == 0 || taken.saturating_add(needed) <= capacity;
    fits(needs.cpu_millicores, taken.cpu_millicores, capacity.cpu_millicores)
        && fits(needs.memory_bytes, taken.memory_bytes, capacity.memory_bytes)
        && fits(needs.disk_bytes, taken.disk_bytes, capacity.disk_bytes)
}

impl Held {
    fn note_inputs(&mut self, attempt: AttemptId, item: Option<&Item>, gathered: &[Input]) {
        let Some(definition) = &self.context.definition else { return };
        let index = self.context.spec.index_of(self.context.group, attempt.task);
        self.manifest = Some(Box::new(definition.manifest(index, item, &inputs_digest(gathered))));
    }

    /// Its record for the next worker. Without a lease, no attempt outlives the worker.
    fn record(&self, has_lease: bool) -> Vec<u8> {
        match has_lease {
            true => adoption::record(&self.context, self.assigned, &self.devices, self.manifest.as_deref()),
            false => Vec::new(),
        }
    }
}

impl Agent {
    /// Reports the item of an attempt of a stage, and the files that it got from other tasks. Returns the record that
    /// replaces that of its [`Start`].
    pub fn received(
        &mut self,
        attempt: AttemptId,
        item: Option<&Item>,
        gathered: &[Input],
    ) -> Option<Vec<u8>> {
        let held = self.held.get_mut(&attempt).filter(|held| held.context.stage.is_some())?;
        held.note_inputs(attempt, item, gathered);
        let mut record = held.record(self.lease.is_some());
        if let Some(item) =
            item.filter(|_| held.context.spec.options.placeholders_everywhere.is_some() && !record.is_empty())
        {
            adoption::add_item(&mut record, &item.text);
        }
        Some(record)
    }

    /// Starts attempts in the order of their assignment. An attempt that waits for resources can only be overtaken by
    /// those that take none of them, or it might wait for ever. An attempt that waits for a device can be overtaken by
    /// any other.
    pub(super) fn start_what_fits(&mut self) {
        if !self.has_lease() {
            return;
        }
        // The resources of running attempts, and of overtaken ones, which need them next.
        let mut taken = self.running;
        let mut position = 0;
        while let Some(attempt) = self.waiting.get(position).copied() {
            // An attempt that was returned and then assigned again is in the queue twice, but starts once.
            let held = self.held.get(&attempt).filter(|held| held.phase == HeldPhase::Waiting);
            let Some(held) = held else {
                self.waiting.remove(position);
                continue;
            };
            let spec = &held.context.spec;
            let waits_for_device = !self.free_devices.has(spec);
            let is_alone = self.running_count == 0 && position == 0;
            if !waits_for_device && (is_alone || fits_beside(&spec.resources, &taken, &self.options.capacity))
            {
                if self.running_count >= self.options.parallel {
                    break;
                }
                let (Some(running), Some(with_it)) =
                    (self.running.checked_add(&spec.resources), taken.checked_add(&spec.resources))
                else {
                    break;
                };
                (self.running, taken) = (running, with_it);
                self.waiting.remove(position);
                self.start(attempt);
                continue;
            }
            if !waits_for_device {
                let Some(with_it) = taken.checked_add(&spec.resources) else { break };
                taken = with_it;
            }
            position += 1;
            if position >= OVERTAKEN {
                break;
            }
        }
    }

    /// Whether the worker runs as many attempts as it may, and has more waiting ones than it wants.
    pub(super) fn has_surplus(&self) -> bool {
        let unfinished = self.waiting.len().saturating_add(self.running_count as usize);
        self.running_count >= self.options.parallel && unfinished > self.slots() as usize
    }

    fn start(&mut self, attempt: AttemptId) {
        let Some(held) = self.held.get_mut(&attempt) else { return };
        held.phase = HeldPhase::Running;
        held.devices = self.free_devices.take(&held.context.spec);
        if held.context.stage.is_none() {
            held.note_inputs(attempt, None, &[]);
        }
        let record = held.record(self.lease.is_some());
        let spec = &held.context.spec;
        self.outputs.push_back(Output::Execute(Start {
            attempt,
            tenant: held.context.tenant.clone(),
            job: held.context.job.to_string(),
            index: spec.index_of(held.context.group, attempt.task),
            spec: spec.clone(),
            stage: held.context.stage.clone(),
            timeout_ms: held.timeout_ms,
            devices: held.devices.clone(),
            assigned_index: held.assigned.1,
            record,
        }));
        self.running_count += 1;
    }
}

/// The result of an attempt that was stopped before it started.
pub fn stopped_before_start(reason: StopReason, wall_ms: u64) -> (AttemptResult, Usage) {
    let message = match reason {
        StopReason::Cancelled | StopReason::KeyboardInterrupt => "cancelled before it started",
        StopReason::LeaseEnded => AttemptResult::LEASE_EXPIRED,
        StopReason::Infrastructure | StopReason::Drained | StopReason::Interrupted { .. } => {
            "stopped before it started"
        }
    };
    let (mut result, usage) = unstarted(reason.outcome(), message, wall_ms);
    result.added.add_notes(reason.note());
    (result, usage)
}

/// The result of an attempt that never ran.
pub fn unstarted(outcome: Outcome, message: &str, wall_ms: u64) -> (AttemptResult, Usage) {
    let message = message.get(..message.floor_char_boundary(limits::MESSAGE_BYTES)).unwrap_or_default();
    let result = AttemptResult {
        outcome,
        sandbox: SandboxLevel::None,
        usage_source: UsageSource::None,
        stdout: Content::EMPTY,
        stderr: Content::EMPTY,
        files: Vec::new(),
        message: message.to_owned(),
        added: Default::default(),
    };
    (result, Usage { started_at_ms: wall_ms, duration_us: 0, cpu_time_us: 0, peak_memory_bytes: 0 })
}
