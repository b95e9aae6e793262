//! Asks the cache which stages of a job would run.

use grey_api::{DryRunRequest, DryRunStage, JobRequest, MAX_REQUEST_BYTES, TaskRequest, calls};
use grey_inputs::Upload;

use super::Submission;
use crate::connection::session::{Target, connect};
use crate::environment::BuildSettings;
use crate::error::Error;
use crate::system::block_on;
use crate::units::shown_size;
use crate::{NoticeKind, Progress, Reporter};

/// The stages of a job without a lookup. Tasks with `cache` get `reason`, and run if the cache `is_empty`.
fn without_lookup(job: &JobRequest, is_empty: bool, reason: &str) -> Vec<DryRunStage> {
    let count = |task: &TaskRequest| {
        let followed = |task: &&TaskRequest| {
            let name = task.items_after.first()?;
            job.tasks.iter().find(|other| other.name.as_ref() == Some(name))
        };
        core::iter::successors(Some(task), followed)
            .take(job.tasks.len())
            .last()
            .map_or(1, |first| u64::from(first.tasks()))
    };
    let stages = job.tasks.chunk_by(|one, next| (&one.name, &one.cache) == (&next.name, &next.cache));
    let stages = stages.filter_map(|tasks| {
        let first = tasks.first()?;
        let all = tasks.iter().map(count).sum();
        let run = if is_empty || !uses_cache(first) { all } else { 0 };
        let reasons = vec![if uses_cache(first) { reason } else { "it does not use the cache" }.to_owned()];
        Some(DryRunStage {
            name: first.name.clone().unwrap_or_default(),
            cached: 0,
            run,
            unknown: all - run,
            reasons,
        })
    });
    stages.collect()
}

fn uses_cache(task: &TaskRequest) -> bool {
    task.cache.as_deref().is_some_and(|policy| policy != "off")
}

/// The stages of a job that was previewed. `read` reads it again with its digests, if there is a cache to ask.
pub fn stages<'a>(
    job: &JobRequest,
    read: impl FnOnce() -> Result<Submission<'a>, Error>,
    build: &BuildSettings,
    target: &Target,
    reporter: &dyn Reporter,
) -> Result<Vec<DryRunStage>, Error> {
    if !job.tasks.iter().any(uses_cache) || target.directory().is_ok_and(|directory| !directory.exists()) {
        return Ok(without_lookup(job, true, "the cache is empty"));
    }
    let mut submission = read()?;
    submission.complete(target, reporter);
    let Submission { request, inputs, environments, data, task_file, .. } = submission;
    let lists = request.tasks.iter().filter_map(|task| {
        let digest = &task.items.as_ref()?.digest;
        let Upload::Bytes(list) = inputs.open(digest).ok()?? else { return None };
        Some((digest.clone(), String::from_utf8(list).ok()?))
    });
    let mut request = DryRunRequest { lists: lists.collect(), job: request };
    if serde_json::to_vec(&request).is_ok_and(|body| body.len() > MAX_REQUEST_BYTES) {
        let reason =
            format!("a dry run takes a job and items of up to {}", shown_size(MAX_REQUEST_BYTES as u64));
        return Ok(without_lookup(job, false, &reason));
    }
    let found = block_on(async {
        let client = connect(target, reporter).await?.with_retries(None);
        client.act_for(request.job.tenant.as_deref());
        super::earlier_stages::find(&mut request.job, task_file.as_deref(), &client, reporter).await?;
        crate::data::resolve(&data, &mut request.job, &client, reporter).await?;
        environments.look_up(&mut request.job, build, target, &client, reporter).await?;
        Ok(reporter.during("asking the cache", client.call(calls::dry_run_job(&request))).await?.stages)
    });
    Ok(found.unwrap_or_else(|error| {
        reporter.notify(NoticeKind::Failure, &format!("the cache cannot be asked: {}", error.message));
        without_lookup(job, false, "the cache cannot be asked")
    }))
}
