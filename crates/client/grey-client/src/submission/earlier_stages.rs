//! Finds the jobs that have the files of the stages before `grey submit --from`.

use std::collections::BTreeMap;

use grey_api::{Client, JobRequest, JobStatus, StageStatus, calls};
use grey_taskfile::EARLIER_JOB;

use crate::error::Error;
use crate::results::layout::Remembered;
use crate::{Reporter, harmless};

/// The most pages of jobs that are searched. A server checks up to 5,000 ended jobs for each.
const MAX_PAGES: usize = 20;
const PAGE_JOBS: u64 = 100;

fn sources(request: &mut JobRequest) -> impl Iterator<Item = &mut String> {
    request
        .tasks
        .iter_mut()
        .flat_map(|task| task.inputs_from.iter_mut().map(|input| &mut input.task).chain(&mut task.items_from))
}

fn tasks_with_name(stages: &[StageStatus], name: &str) -> u64 {
    stages.iter().filter(|stage| stage.name == name).map(|stage| stage.tasks).sum()
}

/// The names among `wanted` of which all tasks have succeeded in a job.
async fn complete_stages(client: &Client, job: &JobStatus, wanted: &[String]) -> Result<Vec<String>, Error> {
    let stages = client.call(calls::list_job_stages(&job.id)).await?.stages;
    // A job without dependencies lists no stages.
    if stages.is_empty() {
        if job.state != "completed" || job.partial_rerun_of.is_some() {
            return Ok(Vec::new());
        }
        let tasks = client.call(calls::list_job_tasks(&job.id)).await?.tasks;
        return Ok(wanted
            .iter()
            .filter(|name| tasks.iter().any(|task| task.name == **name))
            .cloned()
            .collect());
    }
    let mut whole = None;
    if let Some(original) = &job.partial_rerun_of {
        whole = Some(client.call(calls::list_job_stages(original)).await?.stages);
    }
    let mut complete = Vec::new();
    for name in wanted {
        let own = Vec::from_iter(stages.iter().filter(|stage| stage.name == *name));
        let has_all =
            whole.as_ref().is_none_or(|whole| tasks_with_name(whole, name) <= tasks_with_name(&stages, name));
        if has_all && !own.is_empty() && own.iter().all(|stage| stage.state == "completed") {
            complete.push(name.clone());
        }
    }
    Ok(complete)
}

/// Gives each stage that does not run the latest job of the same task file in which it has succeeded.
pub(super) async fn find(
    request: &mut JobRequest,
    task_file: Option<&str>,
    client: &Client,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    let mut wanted = Vec::from_iter(
        sources(request).filter_map(|source| Some(source.strip_prefix(EARLIER_JOB)?.to_owned())),
    );
    wanted.sort();
    wanted.dedup();
    if wanted.is_empty() {
        return Ok(());
    }
    let Some(task_file) = task_file else {
        return Err(Error::usage(
            "--from needs a task file with a name, by which its earlier jobs are found",
        ));
    };
    let search = calls::list_jobs().limit(PAGE_JOBS).tenant(request.tenant.as_deref()).search(task_file);
    let mut found = BTreeMap::new();
    let mut before = None::<String>;
    'pages: for _ in 0..MAX_PAGES {
        let list = client.call(search.clone().before(before.as_deref())).await?;
        for job in list.jobs.iter().filter(|job| job.ended && !job.content_deleted) {
            let is_of_file = Remembered::of(&job.labels).task_file.as_deref() == Some(task_file);
            if !is_of_file || job.labels.contains_key(grey_api::VERIFIES_LABEL) {
                continue;
            }
            for name in complete_stages(client, job, &wanted).await? {
                reporter.note(&format!("the files of `{}` are those of {}", harmless(&name), job.id));
                wanted.retain(|other| *other != name);
                found.insert(name, job.id.clone());
            }
            if wanted.is_empty() {
                break 'pages;
            }
        }
        before = list.next;
        if before.is_none() {
            break;
        }
    }
    if let Some(name) = wanted.first() {
        let error =
            Error::failed(format!("no recent job of this task file has completed `{}`", harmless(name)));
        return Err(error.hint("leave out --from, so that it runs"));
    }
    for source in sources(request) {
        if let Some((name, job)) = source.strip_prefix(EARLIER_JOB).and_then(|name| found.get_key_value(name))
        {
            *source = format!("{job}/{name}");
        }
    }
    Ok(())
}
