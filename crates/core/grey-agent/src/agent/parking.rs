//! The end of an attempt's claim on the resources of its worker.

use grey_core::{AttemptId, FromWorker, ParkAttempt};

use super::{Agent, Held, HeldPhase, Link, Output};

impl Agent {
    /// Frees the resources of an attempt, if it has any.
    pub(super) fn free(&mut self, held: &mut Held) {
        if held.phase != HeldPhase::Waiting && !core::mem::replace(&mut held.is_parked, true) {
            self.running = self.running.checked_sub(&held.context.spec.resources).unwrap_or_default();
            self.running_count = self.running_count.saturating_sub(1);
            self.free_devices.give_back(&held.context.spec, &held.devices);
        }
    }

    /// Whether other attempts have its resources, so that it must not start.
    pub fn is_parked(&self, attempt: &AttemptId) -> bool {
        self.held.get(attempt).is_some_and(|held| held.is_parked)
    }

    /// Reports that the inputs or the output of an attempt wait. Call this again while they do, because the message can get
    /// lost. An attempt that [is parked](Agent::is_parked) before its start has to be returned.
    pub fn park(&mut self, attempt: AttemptId) {
        let Link::Up(worker) = self.link else { return };
        if let Some(mut held) = self.held.remove(&attempt) {
            self.free(&mut held);
            self.held.insert(attempt, held);
            self.outputs.push_back(Output::Send(FromWorker::Park(ParkAttempt { worker, attempt })));
        }
    }
}
