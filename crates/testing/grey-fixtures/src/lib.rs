//! Values of the core for tests, benchmarks, fuzz targets and the simulator. Callers change the fields that matter to
//! them: `TaskSpec { priority: 1, ..task_spec() }`.

use grey_core::{
    AttemptResult, Constraints, Content, ExecutorKind, FlowSubmission, GroupSubmission, Outcome, Resources,
    Retries, SandboxLevel, Submit, TaskOptions, TaskSpec, TenantId, UsageSource,
};

/// A task that runs `true`, for at most 1 minute and with at most 1 MiB of output. It requests no resources.
pub fn task_spec() -> TaskSpec {
    TaskSpec {
        name: String::new(),
        executor: ExecutorKind::Process,
        command: vec!["true".to_owned()],
        environment: Vec::new(),
        stdin: None,
        inputs: Vec::new(),
        outputs: Vec::new(),
        resources: Resources::default(),
        priority: 100,
        devices: Vec::new(),
        constraints: Constraints::default(),
        retries: Retries::default(),
        timeout_ms: 60_000,
        output_limit_bytes: 1 << 20,
        options: TaskOptions::default().into(),
    }
}

/// A task that runs no process, otherwise as [`task_spec`].
pub fn noop_spec() -> TaskSpec {
    TaskSpec { executor: ExecutorKind::Noop, command: Vec::new(), ..task_spec() }
}

/// A submission of groups of equal tasks by the first tenant.
pub fn submit(groups: impl IntoIterator<Item = (TaskSpec, u32)>) -> Submit {
    Submit {
        tenant: TenantId(1),
        submitter: String::new(),
        name: String::new(),
        labels: Vec::new(),
        key: None,
        groups: groups.into_iter().map(|(spec, count)| GroupSubmission { spec, count }).collect(),
        flow: FlowSubmission::default(),
        wall_ms: 1,
        within_quota: false,
    }
}

/// The result of a process that exited with status 0 and wrote nothing.
pub fn attempt_result() -> AttemptResult {
    AttemptResult {
        outcome: Outcome::Exited(0),
        sandbox: SandboxLevel::PidNamespace,
        usage_source: UsageSource::ResourceUsage,
        stdout: Content::EMPTY,
        stderr: Content::EMPTY,
        files: Vec::new(),
        message: String::new(),
        added: Default::default(),
    }
}
