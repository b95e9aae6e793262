//! Notes about the result cache.

use grey_api::{JobStatus, TaskRequest};
use grey_request::uncovered_input;

use crate::cli::output::{Output, harmless};

/// Says that a task runs although it asks for the cache.
pub fn note_uncached(tasks: &[TaskRequest], output: &Output) {
    let mut asking = tasks.iter().filter(|task| task.cache.as_deref() == Some("on"));
    if let Some((task, input)) = asking.find_map(|task| Some((task, uncovered_input(task)?))) {
        let name =
            task.name.as_ref().map_or_else(|| "the task".to_owned(), |name| format!("`{}`", harmless(name)));
        output.note(&format!(
            "{name} has {input}, through which its result can change, so it is not cached; `cache = \"always\"` or \
             --cache=always caches it anyway"
        ));
    }
}

/// The cache hits of a job, as a sentence.
pub fn hits(job: &JobStatus) -> Option<String> {
    job.cached.map(|cached| format!("{cached} of {} task(s) were cache hits", job.tasks))
}
