//! The series of attempts. The leader gets each sample of a running attempt, and the whole series before its result.

use std::collections::BTreeMap;

use grey_core::{AttemptId, Finished, FromWorker, Sample, Series, WorkerId, WorkerSeries, limits};

use super::{Agent, Link, Output};

/// The series of attempts that run or have an unreported result.
#[derive(Debug, Default)]
pub(super) struct Sampled {
    /// Each with whether this session's leader has its earlier samples.
    series: BTreeMap<AttemptId, (Series, bool)>,
}

impl Sampled {
    pub(super) fn begin_session(&mut self) {
        self.series.values_mut().for_each(|(_, is_sent)| *is_sent = false);
    }
}

impl Agent {
    /// Adds samples of running attempts, and passes them on.
    pub fn sampled(&mut self, samples: &[(AttemptId, Sample)]) {
        let mut series = core::mem::take(&mut self.sampled.series);
        series.retain(|attempt, _| self.held.contains_key(attempt) || self.has_result(*attempt));
        let worker = match self.link {
            Link::Up(worker) => Some(worker),
            _ => None,
        };
        let mut unsent = Vec::new();
        for (attempt, sample) in samples.iter().filter(|(attempt, _)| self.held.contains_key(attempt)) {
            let (all, is_sent) = series.entry(*attempt).or_default();
            all.push(*sample);
            if worker.is_some() {
                let mut further =
                    if core::mem::replace(is_sent, true) { Series::default() } else { all.clone() };
                further.push(*sample);
                unsent.push((*attempt, further));
            }
        }
        self.sampled.series = series;
        worker.into_iter().for_each(|worker| self.send_all(worker, &unsent, FromWorker::Samples));
    }

    /// Sends the series of attempts whose results follow. A single sample tells less than the result.
    pub(super) fn send_series(&mut self, worker: WorkerId, finished: &[Finished]) {
        if self.sampled.series.is_empty() {
            return;
        }
        let attempts = finished
            .iter()
            .flat_map(|run| run.tasks.tasks().map(|task| AttemptId { task, epoch: run.epoch }));
        let found = attempts.filter_map(|attempt| Some((attempt, &self.sampled.series.get(&attempt)?.0)));
        let long = found.filter(|(_, series)| series.samples().len() > 1);
        let attempts: Vec<(AttemptId, Series)> =
            long.map(|(attempt, series)| (attempt, series.clone())).collect();
        self.send_all(worker, &attempts, FromWorker::Series);
    }

    fn send_all(
        &mut self,
        worker: WorkerId,
        attempts: &[(AttemptId, Series)],
        message: fn(WorkerSeries) -> FromWorker,
    ) {
        for part in attempts.chunks(limits::SERIES_PER_MESSAGE) {
            self.outputs.push_back(Output::Send(message(WorkerSeries { worker, attempts: part.to_vec() })));
        }
    }
}
