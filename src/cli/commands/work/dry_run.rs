//! `--dry-run`: the files that a command would send, those that it leaves out, and the stages that would run.

use grey_api::{DryRunRequest, DryRunStage, JobRequest, MAX_REQUEST_BYTES, TaskRequest, calls};
use grey_client::connection::session::{Target, connect};
use grey_client::environment::Environments;
use grey_client::error::Error;
use grey_client::files::upload::print_remarks;
use grey_client::system::block_on;
use grey_client::units::shown_size;
use grey_client::{NoticeKind, Progress, Reporter, harmless};
use grey_inputs::{Inputs, Previewed, Upload};
use grey_taskfile::Prepared;
use serde::Serialize;

use crate::cli::flags::ProjectArguments;
use crate::cli::output::{Output, table};

/// A line of the output for programs.
#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
enum Line<'a> {
    Stage(&'a DryRunStage),
    #[serde(untagged)]
    Path(&'a Previewed),
}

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
        let (first, all) = (tasks.first()?, tasks.iter().map(count).sum());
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
pub fn stages(
    job: &JobRequest,
    read: impl FnOnce() -> Result<Prepared, Error>,
    (environments, setting): (&Environments, &ProjectArguments),
    target: &Target,
    output: &Output,
) -> Result<Vec<DryRunStage>, Error> {
    if !job.tasks.iter().any(uses_cache) || target.directory().is_ok_and(|directory| !directory.exists()) {
        return Ok(without_lookup(job, true, "the cache is empty"));
    }
    let Prepared { request, inputs, .. } = read()?;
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
        let client = connect(target, output).await?.with_retries(None);
        client.act_for(request.job.tenant.as_deref());
        environments.look_up(&mut request.job, &setting.build(), target, &client, output).await?;
        Ok(output.during("asking the cache", client.call(calls::dry_run_job(&request))).await?.stages)
    });
    Ok(found.unwrap_or_else(|error| {
        output.notify(NoticeKind::Failure, &format!("the cache cannot be asked: {}", error.message));
        without_lookup(job, false, "the cache cannot be asked")
    }))
}

fn stages_table(stages: &[DryRunStage]) -> String {
    let mut rows = Vec::new();
    for stage in stages {
        let mut reasons = stage.reasons.iter().map(|reason| harmless(reason));
        let name = if stage.name.is_empty() { "-".to_owned() } else { harmless(&stage.name) };
        let [cached, run, unknown] = [stage.cached, stage.run, stage.unknown].map(|count| count.to_string());
        rows.push(vec![name, cached, run, unknown, reasons.next().unwrap_or_default()]);
        rows.extend(reasons.map(|reason| [vec![String::new(); 4], vec![reason]].concat()));
    }
    table(&["STAGE", "CACHED", "RUN", "UNKNOWN", "BECAUSE"], &rows)
}

fn row(entry: &Previewed) -> Vec<String> {
    let path = match (entry.kind, &entry.target) {
        (_, Some(target)) => format!("{} -> {target}", entry.path),
        ("directory", _) => format!("{}/", entry.path),
        ("stdin", _) => format!("{} (standard input)", entry.path),
        ("archive", _) => format!("{} (image or tree)", entry.path),
        _ => entry.path.clone(),
    };
    match &entry.left_out {
        Some(reason) => vec!["left out".to_owned(), harmless(&format!("{path}  ({reason})"))],
        None => vec![entry.size_bytes.map(shown_size).unwrap_or_default(), harmless(&path)],
    }
}

/// Prints the list of inputs that were read with [`Inputs::previewing`].
pub fn print(inputs: &Inputs, output: &Output) -> Result<u8, Error> {
    print_with_stages(inputs, &[], output)
}

/// Like [`print()`]. The stages come last, where a long list of files does not hide them.
pub fn print_with_stages(inputs: &Inputs, stages: &[DryRunStage], output: &Output) -> Result<u8, Error> {
    output.must_not_be_names()?;
    let mut entries = inputs.take_preview();
    entries.sort_by_key(|entry| entry.left_out.is_some());
    let lines = Vec::from_iter(entries.iter().map(Line::Path).chain(stages.iter().map(Line::Stage)));
    output.results(&lines, || {
        let files = (!entries.is_empty()).then(|| table(&[], &Vec::from_iter(entries.iter().map(row))));
        Vec::from_iter(files.into_iter().chain((!stages.is_empty()).then(|| stages_table(stages)))).join("\n")
    })?;
    print_remarks(inputs, output);
    let (sent, left_out): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| entry.left_out.is_none());
    output.note(&format!(
        "{} file(s) with {} would be sent, and {} path(s) are left out; nothing was submitted",
        sent.iter().filter(|entry| entry.kind != "directory").count(),
        shown_size(sent.iter().filter_map(|entry| entry.size_bytes).sum()),
        left_out.len()
    ));
    Ok(0)
}
