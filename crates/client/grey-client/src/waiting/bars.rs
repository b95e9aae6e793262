//! The progress of a job on a terminal: a bar for each stage.

use std::time::{Duration, Instant};

use grey_api::{Client, JobStatus, StageStatus, calls};

use crate::{Bar, Reporter};

/// The time between 2 updates beside a job's output.
const SILENT_INTERVAL: Duration = Duration::from_secs(1);

fn stage_bar(stage: &StageStatus) -> Bar {
    let done = stage.completed.unwrap_or(0);
    let total = stage.tasks;
    let unsuccessful =
        Vec::from_iter(stage.unsuccessful().iter().map(|(tasks, state)| format!("{tasks} {state}")));
    let text = match stage.state.as_str() {
        _ if !unsuccessful.is_empty() => format!("{done}/{total}, {}", unsuccessful.join(", ")),
        // An array over output files does not know its size yet.
        "waiting" => "waiting".to_owned(),
        "failed" => format!("{done}/{total}, some failed"),
        "cancelled" => format!("{done}/{total}, cancelled"),
        _ => format!("{done}/{total}"),
    };
    let label = if stage.name.is_empty() { &stage.first_task } else { &stage.name };
    Bar { label: label.clone(), done, total, text }
}

/// The rate and the remaining time, after `done` tasks in `passed_ms`.
fn forecast(done: u64, passed_ms: u64, left: u64) -> Option<String> {
    let left_s = left.saturating_mul(passed_ms).checked_div(done)?.div_ceil(1_000);
    let rate = Some(done * 1_000 / passed_ms.max(1)).filter(|rate| *rate > 0);
    let rate = rate.map(|rate| format!(", {rate}/s")).unwrap_or_default();
    Some(match left_s {
        0..120 => format!("{rate}, about {left_s} s left"),
        120..7_200 => format!("{rate}, about {} min left", left_s / 60),
        _ => format!("{rate}, about {} h left", left_s / 3_600),
    })
}

/// The bars of one job.
#[derive(Default)]
pub struct JobBars {
    /// The first time at which tasks had finished, and their number.
    first: Option<(Instant, u64)>,
    /// `None` before the first answer.
    stages: Option<Vec<StageStatus>>,
}

impl JobBars {
    /// Fetches the stages if they are shown. Progress is no reason to fail, so an error keeps the earlier ones.
    pub async fn refresh(&mut self, client: &Client, job: &JobStatus, reporter: &dyn Reporter) {
        let may_have_stages = job.tasks > 1 && self.stages.as_ref().is_none_or(|stages| stages.len() > 1);
        if reporter.shows_progress()
            && !job.ended
            && may_have_stages
            && let Ok(found) = client.call(calls::list_job_stages(&job.id)).await
        {
            self.stages = Some(found.stages);
        }
    }

    /// `reason` says why nothing runs.
    pub fn draw(&mut self, job: &JobStatus, reason: Option<&str>, reporter: &dyn Reporter) {
        let counts = &job.counts;
        let total = u64::from(job.tasks);
        let done = counts.completed + counts.failed + counts.cancelled;
        let mut text = format!("{done} of {total}, {} running", counts.running);
        text.extend((counts.failed > 0).then(|| format!(", {} failed", counts.failed)));
        let reason = reason.map(|reason| format!("waits: {reason}"));
        if let Some(stages) = self.stages.as_ref().filter(|stages| stages.len() > 1) {
            // The rate of one stage says nothing about the next, so a pipeline has no forecast.
            text.extend(reason.map(|reason| format!("; {reason}")));
            return reporter
                .bars(&Vec::from_iter(stages.iter().map(stage_bar)), &format!("{}: {text}", job.id));
        }
        if done > 0 && reason.is_none() {
            let (since, first) = *self.first.get_or_insert((Instant::now(), done));
            let passed_ms = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
            text.extend(forecast(done.saturating_sub(first), passed_ms, total.saturating_sub(done)));
        }
        reporter.bars(&[Bar { label: job.id.clone(), done, total, text }], &reason.unwrap_or_default());
    }
}

/// Shows the bars of a job during `work`, which prints the job's output, until the first output appears.
pub async fn while_silent<T>(
    client: &Client,
    job: &str,
    reporter: &dyn Reporter,
    work: impl Future<Output = T>,
) -> T {
    if !reporter.shows_progress() {
        return work.await;
    }
    let drawing = async {
        let mut bars = JobBars::default();
        while !reporter.has_output() {
            tokio::time::sleep(SILENT_INTERVAL).await;
            if let Ok(status) = client.call(calls::get_job(job)).await
                && !reporter.has_output()
            {
                bars.draw(&status, None, reporter);
            }
        }
        std::future::pending().await
    };
    let done = tokio::select! { done = work => done, never = drawing => never };
    reporter.clear_progress();
    done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forecast_needs_a_finished_task_and_also_covers_slow_ones() {
        assert_eq!(forecast(0, 5_000, 10), None);
        assert_eq!(forecast(50, 5_000, 100).unwrap(), ", 10/s, about 10 s left");
        assert_eq!(forecast(2, 60_000, 100).unwrap(), ", about 50 min left");
    }
}
