//! One task: why it waits, its attempts, resources, output, files and proof.

use std::time::Duration;

use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use grey_api::{JobStatus, TaskExplanation, TaskProvenance, TaskStatus, calls};
use grey_io::shell::shell_line;
use grey_proof::{Evidence, Proof, RootFile};
use serde::Deserialize;

use crate::chart::{self, Chart};
use crate::chrome::{Chrome, page};
use crate::job::may_rerun_part;
use crate::output::Shown;
use crate::query::Query;
use crate::resources::{self, ResourceRow};
use crate::session::{Failure, Session, id};
use crate::tasks::{File, further, state_of, title_of};
use crate::text::{duration, now_ms, size};
use crate::timeline::Timeline;

/// The time to make and check a proof for a page. Other servers may have to sign it.
const PROOF_TIMEOUT: Duration = Duration::from_secs(1);
/// Files that a page lists.
const FILES_SHOWN: usize = 100;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct TaskQuery {
    /// The attempt whose output the page shows; by default the latest.
    attempt: Option<u32>,
}

/// A proof that this server has checked.
pub(crate) struct Checked {
    pub(crate) holds: bool,
    /// The meaning of each check, and why it failed.
    pub(crate) checks: Vec<(String, Option<String>)>,
    /// Facts that a proof does not show.
    pub(crate) not_checked: Vec<String>,
    pub(crate) root: &'static str,
    pub(crate) size: String,
}

#[derive(Template)]
#[template(path = "task.html")]
struct TaskPage {
    chrome: Chrome,
    task: TaskStatus,
    job: JobStatus,
    title: String,
    icon: &'static str,
    state: &'static str,
    command: String,
    /// Why it waits, and how long.
    waits: Vec<String>,
    timeline: Timeline,
    /// The rest of the wait for a disconnected attempt.
    given_up_in: Option<String>,
    charts: Vec<Chart>,
    /// The number and the size of output files that are too many to list.
    directory: Option<String>,
    resources: Vec<ResourceRow>,
    facts: Vec<(&'static str, String)>,
    shown: Option<Shown>,
    files: Vec<File>,
    more_files: Option<String>,
    proof: Option<Checked>,
    provenance: Option<TaskProvenance>,
    /// Why it was a hit or a miss.
    cache: Vec<String>,
    /// The workers that disagree about its result.
    contradiction: Option<String>,
    has_result: bool,
    may_cancel: bool,
    may_rerun: bool,
    key: String,
}

/// Checks the proof of a task's latest attempt, as `grey verify` does; `None` if it is not there in time.
async fn proof(session: &Session, task: &TaskStatus) -> Option<Checked> {
    let attempt = task.result.as_ref().filter(|_| task.ended())?.attempt;
    let proof = session.call(calls::get_task_proof(&task.id).attempt(attempt));
    let fetched = async { tokio::try_join!(proof, session.call(calls::get_cluster_root())) };
    let (proof, root) = tokio::time::timeout(PROOF_TIMEOUT, fetched).await.ok()?.ok()?;
    let (read, root) = (Proof::decode(&proof).ok()?, RootFile::decode(&root).ok()?);
    let verification = read.verify(&root, &Evidence::default());
    Some(Checked {
        holds: verification.holds(),
        checks: verification.checks.into_iter().map(|check| (check.meaning, check.refusal)).collect(),
        not_checked: verification.not_checked,
        root: root.class.name(),
        size: size(proof.len() as u64),
    })
}

async fn contradiction(session: &Session, task: &TaskStatus) -> Result<Option<String>, Failure> {
    if task.result.is_none() {
        return Ok(None);
    }
    let list = calls::list_contradictions(&task.job).from(task.id.as_str()).last(task.id.as_str());
    Ok(session.call(list).await?.contradictions.pop().map(|found| found.detail))
}

/// Why a task waits, in sentences.
fn waits(found: &TaskExplanation) -> Vec<String> {
    let mut sentences = Vec::new();
    sentences.extend(found.reason.clone());
    if found.feasible == Some(false) {
        sentences.push("No worker of the cluster could run it, even when idle.".to_owned());
    }
    sentences.extend(found.ahead.map(|tasks| resources::ahead(tasks, found.ahead_is_lower_bound)));
    sentences.extend(
        found
            .estimated_wait_ms
            .map(|wait_ms| format!("It is expected to start in about {}.", duration(wait_ms))),
    );
    sentences
}

/// The output of the chosen attempt. A task that never began has none.
async fn shown(session: &Session, task: &TaskStatus, attempt: Option<u32>) -> Option<Shown> {
    if let Some(attempt) = attempt
        && (1..task.attempt).contains(&attempt)
    {
        let result = session.call(calls::get_task_result(&task.id).attempt(attempt)).await.ok();
        return Some(Shown::of_earlier(task, attempt, result.as_ref()));
    }
    (task.attempt > 0 || !task.ended()).then(|| Shown::new(task))
}

/// `GET /ui/tasks/{id}`.
pub(crate) async fn show(
    session: Session,
    Path(task): Path<String>,
    Query(query): Query<TaskQuery>,
) -> Result<Response, Failure> {
    let id_of_task = id(&task, 't', "task")?;
    let (user, task) = tokio::try_join!(session.user(), session.call(calls::get_task(id_of_task)))?;
    let explained = async {
        let found = session.call(calls::explain_task(id_of_task)).await;
        match task.ended() || task.state == "running" {
            true => Ok((Vec::new(), found.map(|found| found.cache).unwrap_or_default())),
            false => found.map(|found| (waits(&found), found.cache)),
        }
    };
    let checked = async { Ok(proof(&session, &task).await) };
    let (job, (waits, cache), proof) =
        tokio::try_join!(session.call(calls::get_job(&task.job)), explained, checked)?;
    let timeline = Timeline::of(&session, &task, &job).await?;
    let usage = session.call(calls::get_task_usage(id_of_task)).await?;
    let may_rerun = job.ended
        || (task.ended() && may_rerun_part(&job, &session.call(calls::list_job_stages(&task.job)).await?));
    // A task that ran no program has none, and neither has one whose content is deleted.
    let provenance = match task.ended() && task.result.is_some() {
        true => session.call(calls::get_task_provenance(id_of_task)).await.ok(),
        false => None,
    };
    let provenance = provenance.map(|mut found| {
        found.more_inputs += found.inputs.drain(FILES_SHOWN.min(found.inputs.len())..).len() as u64;
        found
    });
    let (icon, state) = state_of(&task.state);
    let title = title_of(&task);
    let may_cancel = session.may_cancel(&user, &job).await?;
    let mut chrome = Chrome::new(format!("{title} {}", state.to_lowercase()), "jobs", user);
    if !task.ended() || task.stopping {
        chrome = chrome.live(format!("/ui/jobs/{}/live", job.id));
    }
    let result = task.result.as_ref().filter(|_| task.ended());
    let with_files = task.kept.as_deref().or(result);
    let mut files: Vec<File> =
        with_files.into_iter().filter(|_| !job.content_deleted).flat_map(File::all_of).collect();
    let more_files = files.len().saturating_sub(FILES_SHOWN);
    files.truncate(FILES_SHOWN);
    let (asked, item) = (task.resources.as_ref(), task.item.clone().map(|item| ("Item", item)));
    Ok(page(&TaskPage {
        title,
        icon,
        state,
        command: shell_line(task.filled_command.as_deref().unwrap_or(&task.command)),
        waits,
        timeline,
        given_up_in: task.disconnected.map(|wait| duration(wait.given_up_at_ms.saturating_sub(now_ms()))),
        directory: with_files.or(task.result.as_ref()).and_then(|result| result.directory.as_ref()).map(
            |all| format!("{} files, {}", crate::text::number(all.files), crate::text::size(all.size_bytes)),
        ),
        charts: asked.map(|asked| chart::of_task(&usage, asked, task.usage.is_some())).unwrap_or_default(),
        resources: asked.map(|asked| resources::rows(asked, result, task.gpu.as_deref())).unwrap_or_default(),
        facts: item.into_iter().chain(asked.into_iter().flat_map(resources::facts)).collect(),
        shown: shown(&session, &task, query.attempt).await,
        files,
        more_files: further(more_files),
        proof,
        provenance,
        cache,
        contradiction: contradiction(&session, &task).await?,
        has_result: result.is_some(),
        may_cancel,
        may_rerun,
        key: format!("page-{}-{}", task.id, now_ms()),
        chrome,
        job,
        task,
    }))
}
