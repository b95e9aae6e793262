//! The end of an attempt or a job, in words.

pub use grey_api::outcome::failure;
use grey_api::{JobStatus, NoteKind, TaskResult};

use crate::{NoticeKind, Reporter, harmless, units};

pub const STOPPING: &str = "cancelled tasks are still stopping, for at most their `stop_grace`";

/// Whether a job has only cancelled tasks left, which still run on their workers.
pub fn is_stopping(job: &JobStatus) -> bool {
    !job.ended && job.counts.pending + job.counts.assigned + job.counts.running == 0
}

/// How an attempt ended, in words.
pub fn outcome(result: &TaskResult) -> String {
    match result.outcome.as_str() {
        "exited" => format!("exited with {}", result.exit_code),
        "signaled" => format!("ended by signal {}", result.exit_code.saturating_sub(128)),
        other => other.replace('_', " "),
    }
}

/// Outcome, time, attempt, memory, sandbox. If Grey ended the program or could not start it, `--quiet` keeps the reason.
pub fn summarise(result: &TaskResult, reporter: &dyn Reporter) {
    let is_of_program = ["exited", "signaled"].contains(&result.outcome.as_str());
    let say = |text: &str| {
        if is_of_program {
            reporter.notify(NoticeKind::Summary, text)
        } else {
            reporter.notify(NoticeKind::TaskDisturbed, text)
        }
    };
    let outcome = outcome(result);
    if let Some(task) = &result.cached_from {
        let is_unwatched = result.undeclared_reads.is_none() && result.sandbox != "full";
        let label = if is_unwatched { "; Grey did not watch what it read" } else { "" };
        say(&format!("cache hit: {task} {outcome} in {}{label}", units::shown_time(result.duration_us)));
        if result.has_lost_work() {
            report_message("", result, reporter);
        }
        return;
    }
    let gpu =
        result.gpu.as_ref().map(|gpu| format!(", GPU {}", gpu.brief(units::shown_size))).unwrap_or_default();
    say(&format!(
        "{outcome} in {}, attempt {}, peak memory {}{gpu}, sandbox {}",
        units::shown_time(result.duration_us),
        result.attempt,
        units::shown_size(result.peak_memory_bytes),
        result.sandbox,
    ));
    if result.entered == Some(true) {
        let start = if result.not_cached.is_some() { "not cached: " } else { "" };
        reporter.notify(NoticeKind::WeakEvidence, &format!("{start}{}", TaskResult::ENTERED));
    } else if let Some(reason) = &result.not_cached {
        reporter.notify(
            NoticeKind::NotCached,
            &format!("not cached: {}; --cache=always caches without watching", harmless(reason)),
        );
    }
    match is_of_program {
        _ if result.message.is_empty() => {}
        true => report_message("", result, reporter),
        false => say(&harmless(&result.message)),
    }
}

/// The lines of a result which say that it was entered, and why it is not cached.
pub fn influence_lines(result: &TaskResult) -> String {
    let entered = (result.entered == Some(true))
        .then(|| "entered   yes, so it does not verify against a task file\n".to_owned());
    let not_cached =
        result.not_cached.as_ref().map(|reason| format!("cache     not cached: {}\n", harmless(reason)));
    entered.into_iter().chain(not_cached).collect()
}

/// Reports the message of a result. If the task may have lost work, `--quiet` keeps it.
pub fn report_message(start: &str, result: &TaskResult, reporter: &dyn Reporter) {
    let text = format!("{start}{}", harmless(&result.message));
    if result.has_lost_work() {
        reporter.notify(NoticeKind::ResultIncomplete, &text)
    } else if result.notes.iter().any(|note| note.kind == NoteKind::NewFilesDropped) {
        reporter.notify(NoticeKind::Summary, &text)
    } else {
        reporter.note(&text)
    }
}
