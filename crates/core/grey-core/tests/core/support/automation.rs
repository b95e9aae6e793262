//! Random schedules, jobs that wait for others, and results of webhooks.

use grey_core::{
    AfterJob, BlobReference, Command, DueRun, Entry, InputFile, JobId, MissedRuns, Overlap, PauseSchedule,
    RecordWebhooks, RemoveSchedule, ScheduleDefinition, SetSchedule, SkipRuns, StartScheduledRun, State,
    Submit, TenantId, WebhookOutcome, WebhookResult,
};
use grey_proof::Digest;

use super::{TENANT, pick, spec, submit};

const WALL_MS: u64 = 1_800_000_000_000;

/// A definition, a run or a change of one of 3 schedules.
pub fn random_schedule(state: &State, kind: u8, name: u8, number: u8) -> Command {
    let (tenant, name) = (TENANT, format!("schedule-{name}"));
    let progress = state.schedule(tenant, &name).map(|(_, progress)| progress);
    let expected_ms = progress.map_or(WALL_MS, |progress| progress.next_due_ms);
    match kind {
        0 | 1 => {
            let mut task = spec("scheduled");
            let blob = BlobReference { digest: Digest([number; 32]), size_bytes: u64::from(number) };
            task.inputs = vec![InputFile { path: "in".to_owned(), blob, executable: false }];
            let job = Command::Submit(submit(vec![(task, 1 + u32::from(number % 3))]));
            let definition = ScheduleDefinition {
                cron: "* * * * *".to_owned(),
                zone: "UTC".to_owned(),
                overlap: Overlap::ALL[usize::from(number % 3)],
                missed: MissedRuns::ALL[usize::from(number % 3)],
                job: Entry { time_ms: 0, command: job }.encode().unwrap(),
                changed_by: String::new(),
                changed_wall_ms: WALL_MS,
            };
            let next_due_ms = expected_ms + u64::from(number);
            Command::SetSchedule(Box::new(SetSchedule {
                tenant,
                name,
                definition,
                next_due_ms,
                replaces: kind == 0,
            }))
        }
        2 => Command::RemoveSchedule(RemoveSchedule { tenant, name }),
        3 => Command::PauseSchedule(PauseSchedule { tenant, name, paused: number.is_multiple_of(3) }),
        4 => Command::SkipRuns(SkipRuns {
            tenant,
            name,
            expected_ms,
            next_ms: expected_ms + u64::from(number % 3),
            reason: "refused".to_owned(),
            wall_ms: WALL_MS,
        }),
        _ => {
            let due_ms = expected_ms + u64::from(number % 2);
            let due = DueRun { expected_ms, due_ms, next_ms: due_ms + 1, waits: number.is_multiple_of(5) };
            let due = (!number.is_multiple_of(7)).then_some(due);
            Command::StartScheduledRun(StartScheduledRun {
                tenant,
                name,
                due,
                submitter: String::new(),
                added: Default::default(),
                wall_ms: WALL_MS,
            })
        }
    }
}

/// Lets about 25 % of the jobs wait for others, most of which are live.
pub fn with_dependencies(state: &State, mut body: Submit) -> Submit {
    let live: Vec<JobId> = state.jobs().keys().copied().collect();
    let Some(first) = body.groups.first_mut().filter(|group| group.count.is_multiple_of(4)) else {
        return body;
    };
    let number = first.count as u8;
    let named = [
        pick(&live, number.wrapping_mul(31)),
        pick(&live, number.wrapping_mul(57)),
        Some(JobId(u64::from(number))),
    ];
    let mut after: Vec<AfterJob> = named
        .into_iter()
        .flatten()
        .map(|job| AfterJob {
            job,
            any_result: job.0.is_multiple_of(2),
            ended: (!state.jobs().contains_key(&job)).then_some(number.is_multiple_of(8)),
        })
        .collect();
    after.sort_by_key(|after| after.job);
    after.dedup_by_key(|after| after.job);
    first.spec.options.after_jobs = Some(after);
    body
}

/// The result of a request for a due webhook, if there is one.
pub fn random_webhook(state: &State, number: u8, kind: u8) -> Command {
    let due: Vec<JobId> = state.due_webhooks(TenantId(0), u64::MAX, 9).map(|(job, _)| job).collect();
    let job = pick(&due, number).unwrap_or(JobId(u64::from(number % 8)));
    let outcome = match kind {
        0 => WebhookOutcome::Delivered,
        _ => WebhookOutcome::Failed {
            error: "no answer".to_owned(),
            next_wall_ms: (kind > 1).then_some(u64::from(number)),
        },
    };
    Command::RecordWebhooks(RecordWebhooks { results: vec![WebhookResult { job, wall_ms: 1, outcome }] })
}
