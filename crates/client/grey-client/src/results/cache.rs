//! Notes about the result cache.

use grey_api::{Client, JobStatus, TaskRequest, calls};
use grey_inputs::Inputs;
use grey_request::uncovered_input;

use crate::{NoticeKind, Reporter, harmless};

const ALWAYS: &str = "`cache = \"always\"` or --cache=always caches it anyway";

/// Keeps the tasks out of the cache that can reach other files through a symlink, which the cluster cannot know. Says that
/// a task runs although it asks for the cache.
pub fn restrict_cache(tasks: &mut [TaskRequest], inputs: &Inputs, reporter: &dyn Reporter) {
    let is_unsafe = |task: &&mut TaskRequest| {
        matches!(task.cache.as_deref(), Some("on" | "strict" | "refresh")) && inputs.lead_outside(task)
    };
    let mut restricted = tasks.iter_mut().filter(is_unsafe).peekable();
    if restricted.peek().is_some() {
        reporter.notify(
            NoticeKind::NotCached,
            &format!("a symlink leads to files that are not sent, so the task is not cached; {ALWAYS}"),
        );
    }
    restricted.for_each(|task| task.cache = None);
    let mut asking = tasks.iter().filter(|task| matches!(task.cache.as_deref(), Some("on" | "strict")));
    if let Some((task, input)) = asking.find_map(|task| Some((task, uncovered_input(task)?))) {
        let name =
            task.name.as_ref().map_or_else(|| "the task".to_owned(), |name| format!("`{}`", harmless(name)));
        reporter.notify(
            NoticeKind::NotCached,
            &format!(
                "{name} has {input}, through which its result can change, so it is not cached; {ALWAYS}"
            ),
        );
    }
}

/// The cache hits of a job, as a sentence.
pub fn hits(job: &JobStatus) -> Option<String> {
    job.cached.map(|cached| format!("{cached} of {} task(s) were cache hits", job.tasks))
}

/// Notes the hits of an ended job. Says, also with `--quiet`, which of its results the next run cannot take.
pub async fn report_cache(client: &Client, job: &JobStatus, reporter: &dyn Reporter) {
    hits(job).inspect(|hits| reporter.note(hits));
    // The job has its results, so a failure here only costs a note.
    let Ok(found) = client.call(calls::get_job_cache(&job.id)).await else { return };
    for (task, reason) in &found.reasons {
        reporter.notify(NoticeKind::NotCached, &format!("{task}: not cached: {}", harmless(reason)));
    }
    if found.not_cached > 0 {
        let least = if found.is_partial { "at least " } else { "" };
        let mut were_entered = true;
        for task in found.reasons.keys() {
            let result = client.call(calls::get_task_result(task)).await;
            were_entered &= result.is_ok_and(|result| result.entered == Some(true));
        }
        let advice = match were_entered {
            true => "`enter = false` or --enter=false keeps everybody out",
            false => "`cache = \"always\"` or --cache=always caches without watching",
        };
        reporter.notify(
            NoticeKind::NotCached,
            &format!("{least}{} task(s) will run again next time; {advice}", found.not_cached),
        );
    }
}
