//! Saves the output files of all tasks of a job in one directory, as commands in a shell would write them.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::{Client, TaskResult};
use grey_proof::DIRECTORY_MARK;

use super::destination::Destination;
use super::messages::Messages;
use super::task_results::{count_of_files, every_task, relative, save_outputs};
use crate::error::Error;
use crate::{NoticeKind, Progress, Reporter, harmless};

/// Tasks whose files are fetched at the same time.
const CONCURRENT_TASKS: usize = 8;

/// Fetches the files of all tasks into one directory. A task gets a subdirectory if one of its files would replace that of
/// another task, or an original. Returns the tasks that were no cache hits.
pub async fn save_together(
    client: &Client,
    job: &str,
    to: Option<&Destination>,
    reporter: &dyn Reporter,
) -> Result<Vec<String>, Error> {
    let mut ran = Vec::new();
    let mut first_equal = None::<String>;
    let mut taken = BTreeMap::<String, String>::new();
    let mut results = Vec::<(TaskResult, bool)>::new();
    let mut files = 0;
    let mut first_apart = None;
    let messages = Messages::default();
    every_task(client, job, None, async |task| {
        ran.extend(task.result.iter().filter(|result| result.cached_from.is_none()).map(|_| task.id.clone()));
        if let Some(result) = task.result.as_ref().filter(|result| to.is_some() || result.has_lost_work()) {
            messages.add(result, reporter);
        }
        let Some(result) =
            task.result.filter(|result| !result.files.is_empty() || result.directory.is_some())
        else {
            return Ok(());
        };
        files += count_of_files(&result);
        let mut shared = result.files.iter().filter(|file| taken.contains_key(&file.path));
        let clash = shared.clone().find(|file| taken.get(&file.path) != Some(&file.digest));
        let original = result.files.iter().find(|file| {
            to.zip(relative(file)).is_some_and(|(to, path)| to.would_change_original(&path, &file.digest))
        });
        let why = match (clash, original) {
            (Some(file), _) => Some(format!("another task also wrote `{}`", harmless(&file.path))),
            (_, Some(file)) => {
                Some(format!("`grey map` never changes your original `{}`", harmless(&file.path)))
            }
            _ => result.directory.as_ref().map(|_| "its result is stored as a whole directory".to_owned()),
        };
        let is_apart = why.is_some();
        first_apart = first_apart.take().or(why.map(|why| (result.task.clone(), why)));
        let equal = shared.find(|file| !is_apart && !file.path.ends_with(DIRECTORY_MARK));
        first_equal = first_equal.take().or(equal.map(|file| harmless(&file.path)));
        taken.extend(
            result.files.iter().filter(|_| !is_apart).map(|file| (file.path.clone(), file.digest.clone())),
        );
        results.extend(to.map(|_| (result, is_apart)));
        Ok(())
    })
    .await?;
    let Some(to) = to else {
        if files > 0 {
            reporter.note(&format!(
                "the tasks wrote {files} file(s); `grey job result {job} --results DIR` fetches them"
            ));
        }
        return Ok(ran);
    };
    let saving = stream::iter(&results).map(async |(result, is_apart)| match is_apart {
        true => save_outputs(client, result, &to.below(&result.task)).await,
        false => save_outputs(client, result, to).await,
    });
    let saving = saving.buffer_unordered(CONCURRENT_TASKS).try_collect::<()>();
    let saved = reporter.during("fetching the results", saving).await;
    if saved.is_ok() {
        reporter.note(&format!("{files} output file(s) in {to}"));
    }
    if let Some((task, why)) = first_apart {
        let apart = results.iter().filter(|(_, is_apart)| *is_apart).count();
        reporter.notify(
            NoticeKind::FilesMoved,
            &format!("{apart} task(s) have a directory of their own in {to}, such as {task}, because {why}"),
        );
    }
    if let Some(path) = first_equal {
        reporter.notify(NoticeKind::FilesMoved, &format!(
            "several tasks wrote identical files, such as `{path}`, and {to} has only one copy; tasks cannot append to a \
             shared file"
        ));
    }
    to.finish(saved, reporter).map(|()| ran)
}
