//! Notes about the result cache.

use grey_api::{JobStatus, TaskRequest};
use grey_request::uncovered_input;
use grey_taskfile::inputs::Inputs;

use crate::cli::output::{Output, harmless};

const ALWAYS: &str = "`cache = \"always\"` or --cache=always caches it anyway";

/// Keeps the tasks out of the cache that can reach other files through a symlink, which the cluster cannot know. Says that
/// a task runs although it asks for the cache.
pub fn restrict_cache(tasks: &mut [TaskRequest], inputs: &Inputs, output: &Output) {
    let is_unsafe = |task: &&mut TaskRequest| {
        matches!(task.cache.as_deref(), Some("on" | "strict" | "refresh")) && inputs.lead_outside(task)
    };
    let mut restricted = tasks.iter_mut().filter(is_unsafe).peekable();
    if restricted.peek().is_some() {
        output.note(&format!(
            "a symlink leads to files that are not sent, so the task is not cached; {ALWAYS}"
        ));
    }
    restricted.for_each(|task| task.cache = None);
    let mut asking = tasks.iter().filter(|task| matches!(task.cache.as_deref(), Some("on" | "strict")));
    if let Some((task, input)) = asking.find_map(|task| Some((task, uncovered_input(task)?))) {
        let name =
            task.name.as_ref().map_or_else(|| "the task".to_owned(), |name| format!("`{}`", harmless(name)));
        output.note(&format!(
            "{name} has {input}, through which its result can change, so it is not cached; {ALWAYS}"
        ));
    }
}

/// The cache hits of a job, as a sentence.
pub fn hits(job: &JobStatus) -> Option<String> {
    job.cached.map(|cached| format!("{cached} of {} task(s) were cache hits", job.tasks))
}
