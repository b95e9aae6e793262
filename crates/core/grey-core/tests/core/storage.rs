//! Stored content: charges, quotas, retention and deletion.

mod data_sets;
mod uploads;

use grey_core::{
    Answer, BlobReference, Command, Content, DeleteContent, DeleteFields, Entry, Epoch, FlowSubmission,
    JobId, OutputFile, QuotaResource, RaiseFeatureLevel, RecordUpload, Rejection, ReleaseStorage, Resources,
    Retained, SetResourceQuota, SetRetention, Source, StageInput, StageSubmission, State, StoredBytes,
    Submit, TaskId, TaskRange, TaskSpec, TenantId, WorkerId, apply, plan,
};

use crate::support::{
    TENANT, applied, blob, finished, founded, founded_at_newest, register, report, spec, submit,
};

const DAY_MS: u64 = 86_400_000;
const MIB: u64 = 1 << 20;

fn retention(logs_ms: u64, results_ms: u64, inputs_ms: u64) -> Command {
    let times_ms = [
        (Retained::Logs, logs_ms),
        (Retained::Results, results_ms),
        (Retained::Inputs, inputs_ms),
        (Retained::History, 90 * DAY_MS),
        (Retained::Audit, 400 * DAY_MS),
    ];
    Command::SetRetention(SetRetention { times_ms: times_ms.into() })
}

fn release(retained: &[Retained], until_ms: u64) -> Command {
    let until_ms = retained.iter().map(|retained| (*retained, until_ms)).collect();
    Command::ReleaseStorage(ReleaseStorage { until_ms })
}

fn limit(state: &mut State, bytes: Option<u64>) {
    let limits = [(QuotaResource::Storage, bytes)].into();
    let command = Command::SetResourceQuota(SetResourceQuota { tenant: Some(TENANT), limits });
    applied(state, command).answer.unwrap();
}

/// A cluster with a worker and retention times.
fn cluster() -> State {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 64, Vec::new())).answer.unwrap();
    applied(&mut state, retention(30 * DAY_MS, 30 * DAY_MS, 7 * DAY_MS)).answer.unwrap();
    state
}

fn submitted(state: &mut State, groups: Vec<(TaskSpec, u32)>) -> Result<JobId, Rejection> {
    match applied(state, Command::Submit(submit(groups))).answer? {
        Answer::Submitted { job, .. } => Ok(job),
        other => panic!("{other:?}"),
    }
}

fn place(state: &mut State) -> u64 {
    match applied(state, Command::Plan(plan(state, 100))).answer {
        Ok(Answer::Planned { placed, .. }) => placed,
        other => panic!("{other:?}"),
    }
}

/// Reports the end of a task that wrote a log and an output file of these sizes.
fn end(state: &mut State, task: u64, log_bytes: u64, file_bytes: u64) {
    let mut ended = finished(TaskRange::single(TaskId(task)), Epoch(1), grey_core::Outcome::Exited(0));
    ended.result.stdout = Content::Blob(blob(1, log_bytes));
    let content = Content::Blob(blob(2, file_bytes));
    ended.result.files = vec![OutputFile { path: b"out".to_vec(), executable: false, content }];
    let body = report(state, WorkerId(1), Vec::new(), vec![ended]);
    applied(state, Command::Report(body)).answer.unwrap();
}

fn with_input(name: &str, seed: u8, size_bytes: u64) -> TaskSpec {
    TaskSpec { stdin: Some(blob(seed, size_bytes)), ..spec(name) }
}

fn inputs(blobs: &[BlobReference]) -> DeleteFields {
    DeleteFields { inputs: (!blobs.is_empty()).then(|| blobs.to_vec()), files: None }
}

#[test]
fn input_of_many_jobs_counts_once_until_the_last_one_is_deleted() {
    let mut state = cluster();
    limit(&mut state, Some(8 * MIB));
    let mut listing = spec("list");
    listing.options.listed_blobs = Some([blob(7, 5 * MIB), blob(8, 1)].into());
    let specs = [with_input("a", 7, 5 * MIB), listing, with_input("b", 7, 5 * MIB)];
    let jobs = specs.map(|spec| submitted(&mut state, vec![(spec, 1)]).unwrap());
    assert_eq!(state.stored_by(TENANT).inputs, 5 * MIB + 1);
    for (job, left) in jobs.into_iter().zip([5 * MIB + 1, 5 * MIB, 0]) {
        place(&mut state);
        end(&mut state, job.0, 0, 0);
        let named = &[blob(7, 5 * MIB), blob(8, 1)][..if job.0 == 2 { 2 } else { 1 }];
        let stored =
            StoredBytes { inputs: named.iter().map(|blob| blob.size_bytes).sum(), ..StoredBytes::default() };
        let tasks = TaskRange::single(TaskId(job.0));
        let delete =
            DeleteContent { tenant: TENANT, job, tasks, ended_at_ms: 5_007, stored, added: inputs(named) };
        applied(&mut state, Command::DeleteContent(delete)).answer.unwrap();
        assert_eq!(state.stored_by(TENANT).inputs, left);
    }
}

#[test]
fn upload_is_known_for_its_tenant_without_a_charge_and_outlasts_its_time_only_for_a_live_job() {
    let mut state = cluster();
    let blobs = [blob(7, 500), blob(8, 30)];
    for blob in blobs {
        applied(&mut state, Command::RecordUpload(RecordUpload { tenant: TENANT, blob, wall_ms: 10 }))
            .answer
            .unwrap();
    }
    let known = |state: &State, tenant| blobs.map(|blob| state.has_input(tenant, blob.digest));
    assert_eq!([known(&state, TENANT), known(&state, TenantId(1))], [[true; 2], [false; 2]]);
    assert_eq!(state.stored_by(TENANT).total(), 0);
    submitted(&mut state, vec![(with_input("a", 7, 500), 1)]).unwrap();
    applied(&mut state, release(&[Retained::Inputs], 100 * DAY_MS)).answer.unwrap();
    assert_eq!((known(&state, TENANT), state.stored_by(TENANT).inputs), ([true, false], 500));
}

#[test]
fn task_goes_to_the_worker_with_its_large_input_unless_that_has_no_room() {
    let mut state = cluster();
    let worker_of = |state: &mut State, spec: TaskSpec| {
        submitted(state, vec![(spec, 1)]).unwrap();
        let worker = plan(state, 100).placements[0].worker;
        place(state);
        worker.0
    };
    let sized = |cpu_millicores, spec: TaskSpec| TaskSpec {
        resources: Resources { cpu_millicores, ..spec.resources },
        ..spec
    };
    let (large, small) = (with_input("large", 7, 64 * MIB), with_input("small", 8, MIB));
    assert_eq!([&large, &small].map(|spec| worker_of(&mut state, sized(250, spec.clone()))), [1, 1]);
    applied(&mut state, register(2, 1, 64, Vec::new())).answer.unwrap();
    // The second worker becomes the tighter fit.
    assert_eq!(worker_of(&mut state, sized(600, spec("other"))), 2);
    assert_eq!(worker_of(&mut state, sized(100, small)), 2);
    assert_eq!([(); 3].map(|()| worker_of(&mut state, sized(200, large.clone()))), [1, 1, 2]);
}

#[test]
fn task_goes_to_the_worker_with_the_parts_of_its_environment() {
    let (mut state, _) = founded_at_newest();
    let add_worker = |state: &mut State, node| {
        let Command::RegisterWorker(worker) = register(node, 1, 64, Vec::new()) else { panic!() };
        let abilities = grey_core::Abilities::for_all_options();
        let worker = grey_core::RegisterWorker { abilities, ..worker };
        applied(state, Command::RegisterWorker(worker)).answer.unwrap();
    };
    add_worker(&mut state, 1);
    let worker_of = |state: &mut State, cpu_millicores, mut spec: TaskSpec| {
        spec.resources.cpu_millicores = cpu_millicores;
        submitted(state, vec![(spec, 1)]).unwrap();
        let worker = plan(state, 100).placements[0].worker;
        place(state);
        worker.0
    };
    let mut in_parts = spec("in parts");
    in_parts.options.environment_layers = Some(vec![blob(7, 100)]);
    in_parts.options.environment_parts = Some(64 * MIB);
    assert_eq!(worker_of(&mut state, 250, in_parts.clone()), 1);
    add_worker(&mut state, 2);
    assert_eq!(worker_of(&mut state, 800, spec("other")), 2);
    assert_eq!(worker_of(&mut state, 100, in_parts), 1);
}

#[test]
fn tenant_is_charged_for_inputs_once_and_for_output_of_each_attempt() {
    let mut state = cluster();
    let groups =
        vec![(with_input("a", 7, 500), 2), (with_input("b", 7, 500), 1), (with_input("c", 8, 30), 1)];
    submitted(&mut state, groups).unwrap();
    assert_eq!(state.stored_by(TENANT), StoredBytes { inputs: 530, ..StoredBytes::default() });
    assert_eq!(place(&mut state), 4);
    (1..=4).for_each(|task| end(&mut state, task, 10_000, 1_000));
    let all = StoredBytes { inputs: 530, logs: 40_000, results: 4_000 };
    assert_eq!(state.stored_by(TENANT), all, "an ended job is still stored");
    assert_eq!(state.stored_by(TenantId(1)), StoredBytes::default());
    // The charge of each kind ends with its own retention.
    let ended_ms = 5_000;
    applied(&mut state, release(&[Retained::Inputs], ended_ms - 1)).answer.unwrap();
    assert_eq!(state.stored_by(TENANT), all);
    applied(&mut state, release(&[Retained::Inputs], 2 * DAY_MS)).answer.unwrap();
    assert_eq!(state.stored_by(TENANT), StoredBytes { inputs: 0, ..all });
    applied(&mut state, release(&[Retained::Logs, Retained::Results], 2 * DAY_MS)).answer.unwrap();
    assert_eq!(state.stored_by(TENANT), StoredBytes::default());
    // Times never go back.
    applied(&mut state, release(&Retained::ALL, 7)).answer.unwrap();
    assert_eq!(state.retention().unwrap().released_until_ms(Retained::Logs), 2 * DAY_MS);
}

#[test]
fn storage_quota_reserves_output_limit_and_then_counts_real_size() {
    let mut state = cluster();
    submitted(&mut state, vec![(spec("early"), 2)]).unwrap();
    assert_eq!(place(&mut state), 2);
    // Attempts that run already count from the first quota on. Each may write 1 MiB.
    limit(&mut state, Some(4 * MIB));
    submitted(&mut state, vec![(spec("a"), 5)]).unwrap();
    assert_eq!(place(&mut state), 2);
    assert_eq!((place(&mut state), state.limits_of(TENANT)[0].used), (0, 4 * MIB));
    end(&mut state, 1, 5_000, 100);
    assert_eq!(state.limits_of(TENANT)[0].used, 3 * MIB + 5_100);
    assert_eq!(place(&mut state), 0, "the stored log takes the room of a whole output limit");
    end(&mut state, 2, 5_000, 100);
    assert_eq!(place(&mut state), 1);
    // Without the limit everything runs, and with it again the same attempts count.
    limit(&mut state, None);
    let rest = place(&mut state);
    limit(&mut state, Some(9 * MIB));
    assert_eq!((rest, state.limits_of(TENANT)[0].used), (2, 5 * MIB + 10_200));
    let rows = state.all_rows();
    let loaded = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))).unwrap();
    assert_eq!(loaded.limits_of(TENANT)[0].used, 5 * MIB + 10_200, "a restart counts each attempt once");
}

#[test]
fn inputs_beyond_storage_quota_are_refused_with_usage_and_time_of_release() {
    let mut state = cluster();
    limit(&mut state, Some(3 * MIB));
    let refused = submitted(&mut state, vec![(with_input("a", 1, 4 * MIB), 1)]).unwrap_err();
    let text = "`inputs` is 4194304; the tenant's quota `max_storage_bytes` is 3145728";
    assert_eq!(refused.to_string(), text);
    submitted(&mut state, vec![(with_input("a", 1, 2 * MIB), 1)]).unwrap();
    let refused = submitted(&mut state, vec![(with_input("a", 2, 2 * MIB), 1)]).unwrap_err();
    assert!(matches!(refused, Rejection::QuotaInUse { used, .. } if used == 2 * MIB), "{refused}");
    assert_eq!(state.storage_is_free_at_ms(TENANT, MIB), None, "the first job has not ended");
    assert_eq!(place(&mut state), 1);
    end(&mut state, 1, 5_000, 5_000);
    let free_ms = state.storage_is_free_at_ms(TENANT, MIB).unwrap();
    assert!((7 * DAY_MS..8 * DAY_MS).contains(&free_ms), "{free_ms}");
    // A task that may write more than the whole quota would wait for ever.
    let large = TaskSpec { output_limit_bytes: 4 * MIB, ..spec("large") };
    let refused = submitted(&mut state, vec![(large, 1)]).unwrap_err();
    assert!(refused.to_string().starts_with("`tasks[0].output_limit_bytes` is 4194304"), "{refused}");
}

#[test]
fn deleted_content_is_neither_charged_nor_used_by_later_jobs() {
    let mut state = cluster();
    let job = submitted(&mut state, vec![(with_input("a", 7, 500), 1)]).unwrap();
    let tasks = TaskRange::single(TaskId(1));
    let stored = StoredBytes { inputs: 500, logs: 9_000, results: 800 };
    let delete = |tenant| {
        Command::DeleteContent(DeleteContent {
            tenant,
            job,
            tasks,
            ended_at_ms: 5_007,
            stored,
            added: inputs(&[blob(7, 500)]),
        })
    };
    let refused = applied(&mut state, delete(TENANT)).answer.unwrap_err();
    assert_eq!(refused.to_string(), "job j1 has not finished");
    place(&mut state);
    end(&mut state, 1, 9_000, 800);
    let uses_output = |state: &mut State| {
        let input = StageInput { sources: vec![Source::Tasks(tasks)], path: "in".to_owned() };
        let stage = StageSubmission { groups: 1, after: Vec::new(), inputs: vec![input], items: None };
        let flow = FlowSubmission { stages: vec![stage], ..FlowSubmission::default() };
        applied(state, Command::Submit(Submit { flow, ..submit(vec![(spec("b"), 1)]) })).answer
    };
    uses_output(&mut state).unwrap();
    let refused = applied(&mut state, delete(TENANT)).answer.unwrap_err();
    assert_eq!(refused.to_string(), "job j2 uses output files of job j1");
    place(&mut state);
    end(&mut state, 2, 5_000, 0);
    let before = state.stored_by(TENANT);
    for _ in 0..2 {
        applied(&mut state, delete(TENANT)).answer.unwrap();
        assert_eq!(state.stored_by(TENANT).total(), before.total() - stored.total());
    }
    assert_eq!(uses_output(&mut state), Err(Rejection::ContentDeleted(job)));
    assert_eq!(state.deleted_content().map(|deleted| deleted.job).collect::<Vec<_>>(), [job]);
    applied(&mut state, release(&[Retained::History], 5_007)).answer.unwrap();
    assert_eq!(state.deleted_content().count(), 0, "its record is gone, too");
}

#[test]
fn range_of_earlier_tasks_cannot_reach_into_deleted_content() {
    let mut state = cluster();
    let jobs = ["a", "b"].map(|name| submitted(&mut state, vec![(spec(name), 1)]).unwrap());
    place(&mut state);
    (1..=2).for_each(|task| end(&mut state, task, 0, 800));
    let (tasks, stored) = (TaskRange::single(TaskId(2)), StoredBytes { inputs: 0, logs: 0, results: 800 });
    let deletion =
        DeleteContent { tenant: TENANT, job: jobs[1], tasks, ended_at_ms: 5_007, stored, added: inputs(&[]) };
    applied(&mut state, Command::DeleteContent(deletion)).answer.unwrap();
    let mut uses_output = |count| {
        let sources = vec![Source::Tasks(TaskRange { first: TaskId(1), count })];
        let inputs = vec![StageInput { sources, path: "in".to_owned() }];
        let stage = StageSubmission { groups: 1, after: Vec::new(), inputs, items: None };
        let flow = FlowSubmission { stages: vec![stage], ..FlowSubmission::default() };
        applied(&mut state, Command::Submit(Submit { flow, ..submit(vec![(spec("c"), 1)]) })).answer
    };
    assert_eq!(uses_output(2), Err(Rejection::ContentDeleted(jobs[1])));
    uses_output(1).unwrap();
}

#[test]
fn deletion_ends_the_charge_after_a_change_of_retention_times() {
    let mut state = cluster();
    let job = submitted(&mut state, vec![(with_input("a", 7, 500), 1)]).unwrap();
    place(&mut state);
    end(&mut state, 1, 9_000, 800);
    applied(&mut state, retention(30 * DAY_MS, 30 * DAY_MS, 3 * DAY_MS)).answer.unwrap();
    let (tasks, stored) = (TaskRange::single(TaskId(1)), state.stored_by(TENANT));
    let delete = DeleteContent {
        tenant: TENANT,
        job,
        tasks,
        ended_at_ms: 5_007,
        stored,
        added: inputs(&[blob(7, 500)]),
    };
    applied(&mut state, Command::DeleteContent(delete)).answer.unwrap();
    assert_eq!((stored.total(), state.stored_by(TENANT).total()), (10_300, 0));
}

#[test]
fn deletion_ends_the_charge_for_content_that_a_lower_time_has_expired() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 64, Vec::new())).answer.unwrap();
    let job = submitted(&mut state, vec![(spec("a"), 1)]).unwrap();
    place(&mut state);
    end(&mut state, 1, 9_000, 800);
    applied(&mut state, retention(1_000, 1_000, DAY_MS)).answer.unwrap();
    applied(&mut state, release(&[Retained::Logs, Retained::Results], 60_000)).answer.unwrap();
    let (tasks, stored) = (TaskRange::single(TaskId(1)), state.stored_by(TENANT));
    let delete = DeleteContent { tenant: TENANT, job, tasks, ended_at_ms: 5_007, stored, added: inputs(&[]) };
    applied(&mut state, Command::DeleteContent(delete)).answer.unwrap();
    assert_eq!((stored.total(), state.stored_by(TENANT).total()), (9_800, 0));
}

#[test]
fn deletion_of_a_job_without_a_charge_leaves_those_of_later_jobs() {
    let mut state = cluster();
    let job = submitted(&mut state, vec![(spec("early"), 1)]).unwrap();
    place(&mut state);
    end(&mut state, 1, 0, 0);
    let later = submitted(&mut state, vec![(with_input("a", 7, 500), 1)]).unwrap();
    let cancel = grey_core::Cancel { tenant: TENANT, target: grey_core::Target::Job(later), wall_ms: DAY_MS };
    applied(&mut state, Command::Cancel(cancel)).answer.unwrap();
    // The history of a job of an earlier feature level names content for which nobody was charged.
    let (tasks, stored) =
        (TaskRange::single(TaskId(1)), StoredBytes { inputs: 300, ..StoredBytes::default() });
    let delete = DeleteContent { tenant: TENANT, job, tasks, ended_at_ms: 5_007, stored, added: inputs(&[]) };
    applied(&mut state, Command::DeleteContent(delete)).answer.unwrap();
    assert_eq!(state.stored_by(TENANT).inputs, 500);
}

#[test]
fn content_of_job_that_ends_before_first_retention_times_is_released() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 64, Vec::new())).answer.unwrap();
    submitted(&mut state, vec![(spec("a"), 1)]).unwrap();
    place(&mut state);
    end(&mut state, 1, 9_000, 800);
    applied(&mut state, retention(DAY_MS, DAY_MS, DAY_MS)).answer.unwrap();
    assert_eq!(state.stored_by(TENANT).total(), 9_800);
    applied(&mut state, release(&Retained::ALL, 40 * DAY_MS)).answer.unwrap();
    assert_eq!(state.stored_by(TENANT).total(), 0);
}

#[test]
fn retention_times_are_complete_and_in_bounds() {
    let (mut state, _) = founded_at_newest();
    let one =
        |retained, time_ms| Command::SetRetention(SetRetention { times_ms: [(retained, time_ms)].into() });
    let refused = applied(&mut state, one(Retained::Logs, DAY_MS)).answer.unwrap_err();
    assert_eq!(refused.to_string(), "`results_ms` is missing");
    applied(&mut state, retention(DAY_MS, DAY_MS, DAY_MS)).answer.unwrap();
    for (retained, time_ms, text) in [
        (Retained::Logs, 999, "`logs_ms` is too short; the limit is 1000"),
        (Retained::Inputs, DAY_MS - 1, "`inputs_ms` is too short; the limit is 86400000"),
        (Retained::Audit, u64::MAX, "`audit_ms` is too long; the limit is 3155760000000"),
        (
            Retained::Results,
            91 * DAY_MS,
            "`results_ms` is longer than the retention time of history; the limit is 7776000000",
        ),
    ] {
        assert_eq!(applied(&mut state, one(retained, time_ms)).answer.unwrap_err().to_string(), text);
    }
    applied(&mut state, one(Retained::Logs, 2_000)).answer.unwrap();
    let row = state.retention().unwrap();
    assert_eq!((row.time_ms(Retained::Logs), row.time_ms(Retained::Results)), (2_000, DAY_MS));
}

#[test]
fn deletions_beyond_the_number_of_rows_succeed_and_stay() {
    let mut state = founded_at_newest().0;
    applied(&mut state, retention(9_000, 9_000, 86_400_000)).answer.unwrap();
    // `applied` checks the whole state after each command, which is too slow for this many commands.
    let mut accept = |command| {
        let entry = grey_core::Entry { time_ms: 0, command }.encode().unwrap();
        let index = state.applied_index() + 1;
        grey_core::apply(&mut state, 1, index, &entry).unwrap().answer.unwrap();
    };
    let last = grey_core::limits::DELETED_JOBS as u64 + 300;
    for number in 1..=last {
        let job = JobId(number);
        accept(Command::Submit(submit(vec![(spec("a"), 1)])));
        accept(Command::Cancel(grey_core::Cancel {
            tenant: TENANT,
            target: grey_core::Target::Job(job),
            wall_ms: 0,
        }));
    }
    for number in (1..=last).chain([1]) {
        let job = JobId(number);
        let tasks = TaskRange::single(TaskId(number));
        let stored = StoredBytes::default();
        let added = DeleteFields::default();
        accept(Command::DeleteContent(DeleteContent {
            tenant: TENANT,
            job,
            tasks,
            ended_at_ms: 7,
            stored,
            added,
        }));
    }
    assert!(state.deleted_jobs().eq((1..=last).map(JobId)));
    applied(&mut state, release(&[Retained::History], 7)).answer.unwrap();
    assert_eq!(state.deleted_jobs().count(), 0);
}

#[test]
fn shorter_retention_waits_for_its_plan_and_can_be_undone() {
    let mut state = founded_at_newest().0;
    applied(&mut state, retention(9_000, 9_000, 86_400_000)).answer.unwrap();
    let mut change = |command: Command| {
        applied(&mut state, command).answer.unwrap();
        let times = [Retained::Logs, Retained::Results].map(|kind| state.retention().unwrap().time_ms(kind));
        (
            times,
            state
                .retention_plan()
                .map(|plan| (Vec::from_iter(plan.times_ms.values().copied()), plan.wall_ms)),
        )
    };
    let plan = |times: &[(Retained, u64)], wall_ms| {
        Command::PlanRetention(grey_core::PlanRetention {
            times_ms: times.iter().copied().collect(),
            wall_ms,
        })
    };
    let apply = |planned_at_ms| Command::ApplyRetentionPlan(grey_core::ApplyRetentionPlan { planned_at_ms });
    let mixed = [(Retained::Logs, 2_000), (Retained::Results, 10_000)];
    assert_eq!(change(plan(&mixed, 5)), ([9_000, 10_000], Some((vec![2_000], 5))));
    assert_eq!(change(plan(&mixed, 6)), ([9_000, 10_000], Some((vec![2_000], 5))), "a repetition");
    assert_eq!(change(plan(&[(Retained::Logs, 9_000)], 7)), ([9_000, 10_000], None));
    assert_eq!(change(plan(&mixed, 8)).1, Some((vec![2_000], 8)));
    assert_eq!(change(apply(5)).0, [9_000, 10_000], "the plan that was undone");
    assert_eq!(change(apply(8)), ([2_000, 10_000], None));
    change(plan(&[(Retained::Results, 3_000)], 9));
    assert_eq!(change(retention(2_000, 8_000, 86_400_000)), ([2_000, 8_000], None));
}

#[test]
fn content_is_charged_from_its_feature_level_on() {
    let (mut state, _) = founded();
    for level in state.feature_level() + 1..13 {
        applied(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).answer.unwrap();
    }
    applied(&mut state, register(1, 1, 64, Vec::new())).answer.unwrap();
    submitted(&mut state, vec![(with_input("a", 7, 500), 2)]).unwrap();
    let early = Entry { time_ms: 0, command: retention(DAY_MS, DAY_MS, DAY_MS) };
    let index = state.applied_index() + 1;
    let refused = apply(&mut state, 1, index, &early.encode().unwrap()).unwrap().answer;
    assert!(matches!(refused, Err(Rejection::FeatureLevel { needed: 13, .. })), "{refused:?}");
    place(&mut state);
    end(&mut state, 1, 9_000, 800);
    assert_eq!(state.stored_by(TENANT).total(), 0);
    applied(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(13))).answer.unwrap();
    end(&mut state, 2, 9_000, 800);
    assert_eq!(state.stored_by(TENANT), StoredBytes { logs: 9_000, results: 800, inputs: 0 });
}
