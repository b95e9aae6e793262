//! The use of GPUs by attempts. The leader gets an attempt's whole series after each reading, and before its result.

use std::collections::BTreeMap;

use grey_core::{
    AttemptId, Finished, FromWorker, GPU, GpuReading, GpuSeries, WorkerGpuSeries, WorkerId, limits,
};

use super::{Agent, Held, Link, Output};

/// The series of attempts that hold GPUs or have an unreported result.
#[derive(Debug, Default)]
pub(super) struct SampledGpus {
    series: BTreeMap<AttemptId, GpuSeries>,
    /// Whether this session's leader takes them. A server of 0.5.0 would close the connection.
    pub(super) is_offered: bool,
}

/// The GPUs that an attempt holds now. Those of a parked one may belong to another attempt already.
fn gpus_of(held: &Held) -> &[u32] {
    match held.devices.iter().find(|(kind, _)| kind == GPU) {
        Some((_, numbers)) if !held.is_parked => numbers,
        _ => &[],
    }
}

impl Agent {
    /// The numbers of the GPUs that an attempt holds.
    pub fn gpus(&self, attempt: &AttemptId) -> &[u32] {
        self.held.get(attempt).map_or(&[], gpus_of)
    }

    /// The use of its GPUs by an attempt so far.
    pub fn gpu_series(&self, attempt: &AttemptId) -> Option<&GpuSeries> {
        self.sampled_gpus.series.get(attempt)
    }

    /// Adds readings of GPUs, by their numbers, to the series of attempts that had these ages when the readings began.
    /// An attempt that has lost its GPUs since then gets none, because they may show the work of the next one.
    pub fn sampled_gpus(&mut self, ages_ms: &[(AttemptId, u64)], readings: &BTreeMap<u32, GpuReading>) {
        let mut all = core::mem::take(&mut self.sampled_gpus.series);
        all.retain(|attempt, _| self.held.contains_key(attempt) || self.has_result(*attempt));
        let mut holders = BTreeMap::<u32, usize>::new();
        for number in self.held.values().flat_map(gpus_of) {
            *holders.entry(*number).or_default() += 1;
        }
        let mut changed = Vec::new();
        for (attempt, age_ms) in ages_ms {
            let numbers = self.gpus(attempt);
            if numbers.is_empty() {
                continue;
            }
            let own: Vec<GpuReading> =
                numbers.iter().map(|number| readings.get(number).copied().unwrap_or_default()).collect();
            let series = all.entry(*attempt).or_default();
            series.add(*age_ms, &own);
            series.is_shared |= numbers.iter().any(|number| holders.get(number) > Some(&1));
            changed.push((*attempt, series.clone()));
        }
        self.sampled_gpus.series = all;
        if let Link::Up(worker) = self.link {
            self.send_gpus(worker, &changed, FromWorker::GpuSamples);
        }
    }

    /// Sends the series of attempts whose results follow.
    pub(super) fn send_gpu_series(&mut self, worker: WorkerId, finished: &[Finished]) {
        if self.sampled_gpus.series.is_empty() {
            return;
        }
        let mut attempts = Vec::new();
        for run in finished {
            for task in run.tasks.tasks() {
                let attempt = AttemptId { task, epoch: run.epoch };
                if let Some(series) = self.gpu_series(&attempt) {
                    attempts.push((attempt, series.clone()));
                }
            }
        }
        self.send_gpus(worker, &attempts, FromWorker::GpuSeries);
    }

    fn send_gpus(
        &mut self,
        worker: WorkerId,
        attempts: &[(AttemptId, GpuSeries)],
        message: fn(WorkerGpuSeries) -> FromWorker,
    ) {
        if !self.sampled_gpus.is_offered {
            return;
        }
        for part in attempts.chunks(limits::SERIES_PER_MESSAGE) {
            let body = WorkerGpuSeries { worker, attempts: part.to_vec() };
            self.outputs.push_back(Output::Send(message(body)));
        }
    }
}
