//! Commands of schedules, and jobs that wait for others.

use grey_core::{
    AfterJob, Command, DueRun, Entry, JobId, MissedRuns, Overlap, PauseSchedule, RemoveSchedule,
    ScheduleDefinition, SetSchedule, SkipRuns, StartScheduledRun, State, Submit, TenantId,
};

use crate::bytes::Bytes;

const WALL_MS: u64 = 1_790_000_000_000;

/// Lets the submission wait for jobs that the bytes choose.
pub(crate) fn waiting(state: &State, bytes: &mut Bytes<'_>, mut submission: Submit) -> Submit {
    let live: Vec<JobId> = state.jobs().keys().copied().collect();
    let after = |bytes: &mut Bytes<'_>| AfterJob {
        job: bytes.pick(&live).unwrap_or(JobId(bytes.near(1))),
        any_result: bytes.chance(2),
        ended: bytes.chance(2).then(|| bytes.chance(2)),
    };
    let mut jobs: Vec<AfterJob> = (0..bytes.below(4)).map(|_| after(bytes)).collect();
    jobs.sort_by_key(|after| after.job);
    jobs.dedup_by_key(|after| after.job);
    if let Some(first) = submission.groups.first_mut() {
        first.spec.options.after_jobs = Some(jobs);
    }
    submission
}

/// A schedule of the submission, one of its runs, or a change of it.
pub(crate) fn schedule(state: &State, bytes: &mut Bytes<'_>, submission: Submit) -> Command {
    let (tenant, name) = (TenantId(2), bytes.below(3).to_string());
    let progress = state.schedule(tenant, &name).map(|(_, progress)| progress);
    let expected_ms = progress.map_or(WALL_MS, |progress| progress.next_due_ms);
    match bytes.below(7) {
        0 => {
            let job = Entry { time_ms: 0, command: Command::Submit(submission) }.encode();
            let definition = ScheduleDefinition {
                cron: String::from_utf8_lossy(bytes.slice(8)).into_owned(),
                zone: "UTC".to_owned(),
                overlap: bytes.pick(&Overlap::ALL).unwrap_or(Overlap::Skip),
                missed: MissedRuns::Once,
                job: job.unwrap_or_else(|_| bytes.slice(64).to_vec()),
                changed_by: String::new(),
                changed_wall_ms: WALL_MS,
            };
            let (next_due_ms, replaces) = (bytes.near(expected_ms), bytes.chance(2));
            Command::SetSchedule(Box::new(SetSchedule { tenant, name, definition, next_due_ms, replaces }))
        }
        1 => Command::RemoveSchedule(RemoveSchedule { tenant, name }),
        2 => Command::PauseSchedule(PauseSchedule { tenant, name, paused: bytes.chance(2) }),
        3 => {
            let next_ms = bytes.near(expected_ms);
            let reason = String::from_utf8_lossy(bytes.slice(8)).into_owned();
            Command::SkipRuns(SkipRuns { tenant, name, expected_ms, next_ms, reason, wall_ms: WALL_MS })
        }
        _ => {
            let due_ms = bytes.near(expected_ms);
            let next_ms = bytes.near(due_ms.saturating_add(1));
            let due = DueRun { expected_ms, due_ms, next_ms, waits: bytes.chance(2) };
            let due = (!bytes.chance(4)).then_some(due);
            Command::StartScheduledRun(StartScheduledRun {
                tenant,
                name,
                due,
                submitter: String::new(),
                added: Default::default(),
                wall_ms: bytes.near(WALL_MS),
            })
        }
    }
}
