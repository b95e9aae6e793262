//! The executor that runs nothing: it measures the control plane.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use grey_agent::{
    Capabilities, Captured, EventSink, Executed, Execution, Executor, ExecutorEvent, OutputStream,
    StopReason, Tail,
};
use grey_core::{Abilities, AttemptId, Outcome, Resources, SandboxLevel, Tolerance, Usage, UsageSource};

/// Ends every attempt at once with status 0, on the caller's thread and before `start` returns.
pub struct NoopExecutor {
    resources: Resources,
    sink: EventSink,
}

impl NoopExecutor {
    /// An executor that reports `resources` and sends every end to `sink`.
    pub fn new(resources: Resources, sink: EventSink) -> NoopExecutor {
        NoopExecutor { resources, sink }
    }
}

static CLOCK: std::sync::OnceLock<fn() -> u64> = std::sync::OnceLock::new();

/// Dates all later attempts of this process by this clock, which gives milliseconds since 1970.
pub fn date_attempts_by(clock: fn() -> u64) {
    CLOCK.get_or_init(|| clock);
}

/// Milliseconds since 1970 by the wall clock; zero before that.
pub(crate) fn wall_clock_ms() -> u64 {
    if let Some(clock) = CLOCK.get() {
        return clock();
    }
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |elapsed| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}

impl Executor for NoopExecutor {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            sandbox: SandboxLevel::None,
            resources: self.resources,
            abilities: Abilities::for_all_options(),
            notes: vec!["The noop executor runs nothing, so it enforces nothing.".to_owned()],
        }
    }

    fn start(&self, execution: Execution) {
        (self.sink)(ExecutorEvent::Finished(Box::new(Executed {
            attempt: execution.attempt,
            outcome: Outcome::Exited(0),
            sandbox: SandboxLevel::None,
            usage_source: UsageSource::None,
            usage: Usage { started_at_ms: wall_clock_ms(), ..Usage::default() },
            stdout: Captured::Inline(Vec::new()),
            stderr: Captured::Inline(Vec::new()),
            files: Vec::new(),
            message: String::new(),
            added: Default::default(),
        })));
    }

    /// No attempt outlives its worker, so adopting one runs it again.
    fn adopt(&self, execution: Execution) {
        self.start(execution);
    }

    fn hold_until(&self, _lease_end_ns: u64) {}

    fn tolerate(&self, _: AttemptId, _: Tolerance) {}

    fn stop(&self, _attempt: AttemptId, _reason: StopReason) {}

    fn change_timeout(&self, _attempt: AttemptId, _timeout_ms: u64) {}

    fn tail(&self, _attempt: AttemptId, _stream: OutputStream) -> Option<Arc<dyn Tail>> {
        None
    }

    fn release(&self, _attempt: AttemptId) {}
}
