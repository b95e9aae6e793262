//! The model of a task. Each field of the encoding has a case here, which says what a change of it does.

use std::sync::Arc;

use grey_core::{
    AfterJob, ArrayPart, AttemptId, CardPart, Constraints, Definition, Devices, DirectoryReference, Epoch,
    ExecutorKind, GangEnd, InputDirectory, InputFile, InputRole, JobId, JobSettings, JobWebhook,
    Placeholders, Rendezvous, Resources, Retries, SealedVariables, Selection, StageLinks, State, TaskId,
    TaskLimits, TaskMount, TaskMounts, TaskOptions, TaskSecrets, TaskSpec, TaskTree, Tier, TimeoutWarning,
    input_differences, program_differences,
};
use grey_proof::{Digest, DigestBuilder};

use crate::support::{TENANT, blob, founded_at_newest, spec};

/// The answer of the cache to a task that differs from a stored one in only this field.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Cache {
    Hit,
    Miss,
}

/// Whether a rerun has the field.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Rerun {
    Keeps,
    Drops,
}

struct Case {
    field: &'static str,
    changed: TaskSpec,
    cache: Cache,
    rerun: Rerun,
}

/// A cached task at the isolation level `full`, where every option has an effect.
fn stored() -> TaskSpec {
    let (limits, set) = (Some(TaskLimits::default()), Some(()));
    TaskSpec {
        options: TaskOptions { limits, full_isolation: set, cache: set, ..Default::default() }.into(),
        ..spec("a")
    }
}

/// Lists the cases. It does not compile until each field has one.
macro_rules! cases {
    (
        $($field:ident = $value:expr => $cache:ident;)+
        --
        $($option:ident = $option_value:expr => $option_cache:ident, $rerun:ident;)+
    ) => {{
        let TaskSpec { $($field: _,)+ options } = stored();
        let TaskOptions { $($option: _),+ } = &*options;
        vec![
            $(Case {
                field: stringify!($field),
                changed: TaskSpec { $field: $value, ..stored() },
                cache: Cache::$cache,
                rerun: Rerun::Keeps,
            },)+
            $(Case {
                field: stringify!($option),
                changed: TaskSpec {
                    options: TaskOptions { $option: $option_value, ..TaskOptions::clone(&options) }.into(),
                    ..stored()
                },
                cache: Cache::$option_cache,
                rerun: Rerun::$rerun,
            },)+
        ]
    }};
}

const WARNING: TimeoutWarning = TimeoutWarning::DEFAULT;

fn cases() -> Vec<Case> {
    let digest = Digest([7; 32]);
    let directory = DirectoryReference { digest, files: 1, size_bytes: 1, index: blob(1, 1) };
    let mut part = ArrayPart::default();
    part.push(0, 5);
    cases_with(digest, directory, part, Some(()))
}

fn text() -> String {
    "x".to_owned()
}

#[expect(
    clippy::too_many_lines,
    reason = "only a single list makes the compiler demand a case for each option"
)]
fn cases_with(digest: Digest, directory: DirectoryReference, part: ArrayPart, set: Option<()>) -> Vec<Case> {
    cases! {
        name = text() => Hit;
        executor = ExecutorKind::Noop => Miss;
        command = vec![text()] => Miss;
        environment = vec![(text(), text())] => Miss;
        stdin = Some(blob(1, 1)) => Miss;
        inputs = vec![InputFile { path: text(), blob: blob(1, 1), executable: false }] => Miss;
        outputs = vec![text()] => Miss;
        resources = Resources::default() => Miss;
        devices = vec![Devices { name: text(), count: 1 }] => Miss;
        constraints = Constraints { tier: Tier::Hardware, ..Constraints::default() } => Miss;
        priority = 1 => Hit;
        retries = Retries { failure: 9, infrastructure: 9 } => Hit;
        timeout_ms = 1 => Hit;
        output_limit_bytes = 1 => Hit;
        --
        // Work.
        workdir = Some(text()) => Miss, Keeps;
        // Servers then replace it by the user who has asked for the rerun.
        run_as = Some(grey_core::RunAs { name: text(), uid: 1_000 }) => Miss, Keeps;
        download_cache = Some(Box::default()) => Miss, Keeps;
        // The lookup compares the order with the stored result, where that has depended on it.
        input_times = Some(Box::new(blob(1, 1))) => Hit, Keeps;
        time_order = Some(Box::new(grey_core::TimeOrder { digest, may_matter: true })) => Hit, Keeps;
        private_inputs = Some([text()].into()) => Miss, Keeps;
        offered_input = Some(grey_core::OfferedInput::Withheld) => Miss, Keeps;
        absent_files = Some([text()].into()) => Hit, Keeps;
        output_directories = set => Hit, Keeps;
        keep_all = set => Hit, Keeps;
        environment_parts = Some(1) => Hit, Keeps;
        directories = Some(vec![InputDirectory { path: text(), content: directory }]) => Miss, Keeps;
        trees = Some(vec![TaskTree { place: "/".to_owned(), blob: blob(1, 1) }]) => Miss, Keeps;
        environment_layers = Some(vec![blob(1, 1)]) => Miss, Keeps;
        mounts = Some(TaskMounts { tenant: text(), mounts: vec![TaskMount { name: text(), place: None, writable: false }] }) => Miss, Keeps;
        internet = set => Miss, Keeps;
        host_network = set => Miss, Keeps;
        secrets = Some(TaskSecrets { variables: vec![text()], files: Vec::new() }) => Miss, Keeps;
        secret_env = Some(digest) => Miss, Keeps;
        optional_outputs = Some(vec![text()]) => Miss, Keeps;
        output_paths = Some(vec![text()]) => Miss, Keeps;
        array_part = Some(part) => Miss, Keeps;
        placeholders = Some(Placeholders { columns: Vec::new(), paths: true }) => Miss, Keeps;
        placeholders_everywhere = set => Miss, Keeps;
        no_index = set => Miss, Keeps;
        // These change only together with the command, the image, the outputs, or the files from other tasks.
        own_binary = set => Hit, Keeps;
        image_layers = Some(vec![blob(1, 1)]) => Hit, Keeps;
        large_outputs = set => Hit, Keeps;
        inputs_in_place = set => Hit, Keeps;
        links = Some(StageLinks { roles: vec![InputRole::SameItem], ..StageLinks::default() }) => Hit, Keeps;
        // Such a task has no key.
        channel = set => Hit, Keeps;
        api_access = set => Hit, Keeps;
        // Needs.
        sized_pools = set => Miss, Keeps;
        architecture = Some(grey_core::Architecture::named("aarch64")) => Miss, Keeps;
        placement = Some(grey_core::PlacementRules { max_cpu_millicores: Some(1), ..Default::default() }.into()) => Miss, Keeps;
        card_part = Some(CardPart { tenant: TENANT, milli: 250 }) => Miss, Keeps;
        gpu_model = Some("a100".to_owned()) => Miss, Keeps;
        gpu_memory_bytes = Some(80 << 30) => Miss, Keeps;
        limits = Some(TaskLimits { processes: Some(9), ..TaskLimits::default() }) => Miss, Keeps;
        full_isolation = None => Miss, Keeps;
        gang = Some(2) => Miss, Keeps;
        warning = Some(WARNING) => Miss, Keeps;
        reexecutions = Some(1) => Miss, Keeps;
        avoided_nodes = Some(vec![digest]) => Miss, Drops;
        // It changes what a task sees only below `full`.
        separated = set => Hit, Keeps;
        // The state then replaces them by the present rule of the tenant.
        closed_network = set => Miss, Keeps;
        gateway_network = set => Miss, Keeps;
        // Policy. The last 3 decide whether the key is looked up.
        non_preemptible = set => Hit, Keeps;
        preempts = set => Hit, Keeps;
        stop_grace_ms = Some(1) => Hit, Keeps;
        disconnect_ms = Some(1) => Hit, Keeps;
        expected_ms = Some(1) => Hit, Keeps;
        requeue = set => Hit, Keeps;
        at_most_once = set => Hit, Keeps;
        resume = set => Hit, Keeps;
        allow_empty = set => Hit, Keeps;
        keep_going = set => Hit, Keeps;
        no_entering = set => Hit, Keeps;
        reproducible = set => Hit, Keeps;
        keep_on_cancel = set => Hit, Keeps;
        list_changes = set => Hit, Keeps;
        best_effort_outputs = set => Hit, Keeps;
        read_check = Some(grey_core::ReadCheck::Strict) => Hit, Keeps;
        cache = None => Hit, Keeps;
        refresh = set => Hit, Keeps;
        unproved_key = Some(digest) => Hit, Keeps;
        // The job.
        webhook = Some(JobWebhook { url: text(), secret: text() }) => Hit, Keeps;
        description = Some("{}".into()) => Hit, Keeps;
        after_jobs = Some(vec![AfterJob { job: JobId(1), any_result: true, ended: None }]) => Hit, Drops;
        after_failure = Some(vec![JobId(1)]) => Hit, Drops;
        sealed_env = Some(Box::new(SealedVariables { key: digest, nonce: [0; 12], sealed: vec![1] })) => Hit, Drops;
        grantor = Some(Box::new(digest)) => Hit, Drops;
        person = Some(Box::new(digest)) => Hit, Drops;
        listed_bytes = Some(1) => Hit, Drops;
        listed_blobs = Some(Arc::from([blob(1, 1)])) => Hit, Drops;
        unmet_job = Some(JobId(1)) => Hit, Drops;
        gang_end = Some(GangEnd::Completed) => Hit, Drops;
        output_bytes = Some((1, 2)) => Hit, Drops;
        cached_tasks = Some(1) => Hit, Drops;
        was_empty = set => Hit, Drops;
        retimed = set => Hit, Drops;
        cancellations = Some([].into()) => Hit, Drops;
        tally = Some(Box::default()) => Hit, Drops;
        partial_rerun = Some(grey_core::PartialRerun { of: JobId(1), lacks_tasks: true }) => Hit, Drops;
        // An attempt. One that began with a checkpoint had another input.
        saved_state = Some(directory) => Miss, Drops;
        rendezvous = Some(Rendezvous { hosts: vec![text()], port: 1 }) => Hit, Drops;
        worker_name = Some(text().into()) => Hit, Drops;
        gang_names = Some([text().into()].into()) => Hit, Drops;
        shared_card = Some(AttemptId { task: TaskId(1), epoch: Epoch(1) }) => Hit, Drops;
        restarts = Some(1) => Hit, Drops;
        entered = Some(grey_core::Entered::Yes) => Hit, Drops;
        user = Some(grey_core::UnixUser::with_own_group(1_000)) => Hit, Drops;
    }
}

fn index(spec: &TaskSpec) -> u32 {
    spec.index_of(TaskId(1), TaskId(1))
}

fn cache_key(state: &State, spec: &TaskSpec) -> Digest {
    let definition = Definition::of(spec, false);
    let manifest = definition.manifest(index(spec), None, &Digest::ZERO);
    definition.cache_key(&state.selection_digest(TENANT, spec), index(spec), &manifest)
}

#[test]
fn cache_key_changes_with_each_field_of_work_and_needs_and_with_no_other() {
    let (state, _) = founded_at_newest();
    let mut keys = vec![cache_key(&state, &stored())];
    for Case { field, changed, cache, .. } in cases() {
        assert_ne!(changed, stored(), "{field}");
        let key = cache_key(&state, &changed);
        match cache {
            Cache::Hit => assert_eq!(key, keys[0], "{field}"),
            Cache::Miss => assert!(!keys.contains(&key), "{field}"),
        }
        keys.push(key);
    }
}

#[test]
fn cache_key_has_the_value_of_a_need_and_the_timeout_of_a_warned_task() {
    let (state, _) = founded_at_newest();
    let changes: [fn(&mut TaskSpec, u16); 6] = [
        |spec, number| spec.options.gpu_model = Some(format!("a{number}")),
        |spec, number| spec.options.gpu_memory_bytes = Some(number.into()),
        |spec, milli| spec.options.card_part = Some(CardPart { tenant: TENANT, milli }),
        |spec, number| spec.options.secret_env = Some(Digest::of(&number.to_le_bytes())),
        |spec, number| spec.options.warning = Some(TimeoutWarning { before_ms: number.into(), ..WARNING }),
        |spec, number| (spec.options.warning, spec.timeout_ms) = (Some(WARNING), number.into()),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let (mut one, mut other) = (stored(), stored());
        change(&mut one, 10);
        change(&mut other, 100);
        assert_ne!(cache_key(&state, &one), cache_key(&state, &other), "change {number}");
        assert_eq!(Selection::of(&one).differences(&Selection::of(&other)).len(), 1, "change {number}");
    }
}

#[test]
fn differences_explain_each_miss_and_no_hit() {
    let then = Definition::of(&stored(), false);
    for Case { field, changed, cache, .. } in cases() {
        let now = Definition::of(&changed, false);
        let count = program_differences(&now.program, &then.program).len()
            + input_differences(&now.given, &then.given, &|_, _| None).len()
            + Selection::of(&changed).differences(&Selection::of(&stored())).len();
        // Only tasks with the same index are compared.
        assert_eq!(count > 0 || index(&changed) != 0, cache == Cache::Miss, "{field}");
    }
}

/// The selection as 0.3.0 computes it in a cluster without workers and secrets.
fn released_selection(spec: &TaskSpec) -> Digest {
    let options = &*spec.options;
    let secrets: Vec<Option<(u64, u64)>> =
        options.secrets.iter().flat_map(TaskSecrets::names).map(|_| None).collect();
    let selection = (
        (TENANT, spec.resources, &spec.devices, &spec.constraints),
        (options.limits, options.full_isolation, options.sized_pools, options.reexecutions),
        (Vec::<u16>::new(), secrets),
    );
    let mut hash = DigestBuilder::domain("grey/selection/v1");
    hash.field(&postcard::to_vec(&selection).unwrap());
    options.secret_env.iter().for_each(|id| hash.field(&id.0));
    hash.finish()
}

#[test]
fn selection_differs_from_the_released_one_only_where_that_lacked_a_field() {
    let (state, _) = founded_at_newest();
    let differs =
        |case: &Case| state.selection_digest(TENANT, &case.changed) != released_selection(&case.changed);
    let fields: Vec<&str> = cases().into_iter().filter(differs).map(|case| case.field).collect();
    // No cached task is `noop`, is in a gang or avoids nodes.
    let corrected = [
        "executor",
        "private_inputs",
        "offered_input",
        "architecture",
        "placement",
        "card_part",
        "gpu_model",
        "gpu_memory_bytes",
        "gang",
        "warning",
        "avoided_nodes",
        "closed_network",
        "gateway_network",
    ];
    assert_eq!(fields, corrected);
}

#[test]
fn model_encodes_to_the_specification_that_it_was_read_from() {
    for Case { field, changed: spec, .. } in cases() {
        let encoded = spec.task().encode(&spec.job_settings(), &spec.job_facts(), &spec.attempt_facts());
        assert_eq!(encoded, spec, "{field}");
    }
}

#[test]
fn rerun_has_the_task_and_the_webhook_and_nothing_else() {
    for Case { field, changed, rerun, .. } in cases() {
        let expected = if rerun == Rerun::Keeps { changed.clone() } else { stored() };
        assert_eq!(changed.for_rerun(&changed.job_settings().for_rerun()), expected, "{field}");
        assert_eq!(
            changed.for_rerun(&JobSettings::default()).job_settings(),
            JobSettings::default(),
            "{field}"
        );
    }
}

#[test]
fn selection_has_the_person_only_for_a_setup() {
    let of_person = |step: &str, person: u8| {
        let options = TaskOptions {
            own_binary: Some(()),
            person: Some(Box::new(Digest([person; 32]))),
            ..Default::default()
        };
        let command = ["@grey", "build-environment", step].map(str::to_owned).into();
        Selection::of(&TaskSpec { command, options: options.into(), ..stored() })
    };
    assert_eq!(
        of_person("setup", 1).differences(&of_person("setup", 2)),
        ["the setup is that of another person"]
    );
    assert!(of_person("packages", 1).differences(&of_person("packages", 2)).is_empty());
}
