//! The one sequence by which every command turns its tasks into a job, so that all give the same warnings.

pub mod advice;
pub mod dry_run;
mod earlier_stages;
pub mod env_file;
mod evidence;
pub mod prepare;
pub mod standard_input;
pub mod stream;
mod unsent;
mod variables;

use std::collections::BTreeSet;

use grey_api::{Client, JobCreated, JobRequest, ScheduleRequest, ScheduleStatus, TaskRequest, calls};
use grey_inputs::Inputs;
use grey_proof::Digest;
use grey_request::{BUILDS_LABEL, COMMIT_LABELS, GAPS_LABELS, LAYOUT_LABELS, PROJECT_LABEL};
use grey_taskfile::{DataInput, Description, Prepared, TaskFacts};
use prepare::Ready;

use crate::Reporter;
use crate::connection::session::{Target, connect};
use crate::connection::submit::{Keyed, note_duplicate, submit_job, warn_of};
use crate::data::{self, Resolved};
use crate::environment::{BuildSettings, Built, Environments};
use crate::error::Error;
use crate::files::commit::MAX_OTHER_LABELS;
use crate::files::local_inputs::Reading;
use crate::files::upload;
use crate::results::cache::restrict_cache;
use crate::results::destination::Destination;
use crate::results::{comparison, layout};

/// The command that submits a job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Run,
    /// `grey run --each`.
    Sweep,
    Map,
    Submit,
    Schedule,
    /// A program, which completes the request and submits it itself.
    Call,
}

/// A job whose files have been read, and not sent.
pub struct Submission<'a> {
    /// Without a tenant, it gets that of the target.
    pub request: JobRequest,
    pub inputs: Inputs,
    pub environments: Environments,
    data: Vec<DataInput>,
    /// The place to which the command will fetch the results.
    pub results: Option<&'a Destination>,
    origin: Origin,
    facts: Vec<TaskFacts>,
    /// The key of its task file, by which earlier jobs of that file are found.
    task_file: Option<String>,
    description: Option<Description>,
    shell_variables: BTreeSet<String>,
}

impl<'a> Submission<'a> {
    pub fn new(
        Ready { prepared, shell_variables }: Ready,
        reading: &Reading,
        results: Option<&'a Destination>,
        origin: Origin,
    ) -> Result<Submission<'a>, Error> {
        let environments = Environments::of(&prepared, reading)?;
        let layout_labels = layout::labels(&prepared, &shell_variables, origin == Origin::Map);
        let task_file = prepared.file.as_deref().map(layout::key_of_task_file);
        // The job of `grey map` has items that no document has, and a program adds to its own.
        let is_described = !matches!(origin, Origin::Map | Origin::Call);
        let description =
            if is_described { evidence::description(&prepared, &shell_variables) } else { None };
        let Prepared { mut request, inputs, data, facts, project, .. } = prepared;
        if request.labels.len() + layout_labels.len() <= MAX_OTHER_LABELS {
            request.labels.extend(layout_labels);
        }
        if let Some(project) = project
            && origin != Origin::Call
            && request.labels.len() < MAX_OTHER_LABELS
        {
            request
                .labels
                .entry(PROJECT_LABEL.to_owned())
                .or_insert_with(|| comparison::key_of_project(&project));
        }
        Ok(Submission {
            request,
            inputs,
            environments,
            data,
            results,
            origin,
            facts,
            task_file,
            description,
            shell_variables,
        })
    }

    /// Adds what depends on the cluster and on the place of the results. Cache keys depend on it, so a dry run takes them, too.
    fn complete(&mut self, target: &Target, reporter: &dyn Reporter) {
        let JobRequest { tenant, tasks, .. } = &mut self.request;
        *tenant = tenant.take().or_else(|| target.tenant());
        for task in tasks.iter_mut() {
            // With `verify` or `reproducible`, a second run is compared by these files, so the user has to ask for them.
            if self.results.is_some() && task.has_project() && !task.has_outputs() {
                task.optional_outputs.push(TaskRequest::EVERYTHING.to_owned());
            }
            if self.origin == Origin::Run {
                let project =
                    self.inputs.project_of(task).and_then(|(project, _)| project.canonicalize().ok());
                task.list_changes =
                    project.is_some() && project.as_deref() == self.inputs.results_directory();
            }
        }
        restrict_cache(tasks, &self.inputs, reporter);
    }

    /// Connects, uploads the files, and builds the environments.
    pub async fn send(
        mut self,
        build: &BuildSettings,
        target: &'a Target,
        reporter: &'a dyn Reporter,
    ) -> Result<Sent<'a>, Error> {
        self.complete(target, reporter);
        let Submission {
            mut request,
            inputs,
            environments,
            data,
            results,
            origin,
            facts,
            task_file,
            description,
            shell_variables,
        } = self;
        request.description = description.as_ref().and_then(stored_text);
        if let Some(results) = results {
            results.note_cluster(target);
            // The files of a task file land in a directory for their task or stage.
            let keeps_all = request.tasks.iter().all(TaskRequest::keeps_everything);
            results.note_inputs(&inputs, !matches!(origin, Origin::Submit | Origin::Sweep) && keeps_all);
            results.check().await?;
        }
        let client = connect(target, reporter).await?;
        client.act_for(request.tenant.as_deref());
        earlier_stages::find(&mut request, task_file.as_deref(), &client, reporter).await?;
        let resolved = data::resolve(&data, &mut request, &client, reporter).await?;
        data::own_copy::must_match(&data, &resolved, request.tenant.as_deref(), &client, reporter).await?;
        upload::send(&inputs, &client, reporter).await?;
        let built = environments.provide(&mut request, build, target, &client, reporter).await?;
        let mut gaps = evidence::record(&mut request, &inputs, &built, reporter);
        evidence::tell_commit(&mut request, &facts);
        if !shell_variables.is_empty() {
            gaps.insert("`kind = \"command\"` gives its tasks variables of a shell".to_owned());
        }
        if origin == Origin::Submit {
            evidence::remember(&mut request, gaps);
        }
        // Retries would wait for room in the quota.
        let client = if request.within_quota { client.with_retries(None) } else { client };
        Ok(Sent { client, request, built, data: resolved, shell_variables, inputs, target, reporter })
    }
}

/// A description as the cluster stores it. A job with a longer one runs, and cannot be published.
pub fn stored_text(description: &Description) -> Option<String> {
    serde_json::to_string(description)
        .ok()
        .filter(|text| text.len() <= grey_request::limits::DESCRIPTION_BYTES)
}

/// The description that the cluster has of a job, if this version can read it.
pub async fn description_of(client: &Client, job: &str) -> Result<Option<Description>, Error> {
    let stored = client.call(calls::get_job_description(job)).await?.description;
    Ok(stored.and_then(|text| serde_json::from_str(&text).ok()))
}

/// A job whose files and environments the cluster has.
pub struct Sent<'a> {
    pub client: Client,
    pub request: JobRequest,
    pub built: Vec<Built>,
    pub data: Resolved,
    pub inputs: Inputs,
    shell_variables: BTreeSet<String>,
    target: &'a Target,
    reporter: &'a dyn Reporter,
}

impl Sent<'_> {
    /// Submits the job under an idempotency key, or a random one. If the caller `waits`, a task that can never start is
    /// refused.
    pub async fn submit(&self, key: Option<&str>, waits: bool) -> Result<JobCreated, Error> {
        let Sent { client, request, inputs, target, reporter, .. } = self;
        let keyed = key.map(|key| Keyed { key, fingerprint: Some(self.fingerprint()) });
        let submit = async || submit_job(target, client, request, keyed.as_ref(), waits, *reporter).await;
        let created = upload::resending(inputs, client, *reporter, submit).await?;
        note_duplicate(&created, *reporter);
        Ok(created)
    }

    /// A digest of the job without the parts that differ between two runs of one script, as in a fresh clone.
    fn fingerprint(&self) -> String {
        let mut request = self.request.clone();
        for label in COMMIT_LABELS
            .into_iter()
            .chain(LAYOUT_LABELS)
            .chain(GAPS_LABELS)
            .chain([BUILDS_LABEL, PROJECT_LABEL])
        {
            request.labels.remove(label);
        }
        request.description = None;
        for task in &mut request.tasks {
            task.input_times = None;
            task.time_order = None;
            task.offered_input = None;
            task.drop_hints();
            task.env.retain(|name, _| !self.shell_variables.contains(name));
            task.secret_env.retain(|name, _| !self.shell_variables.contains(name));
        }
        Digest::of(&serde_json::to_vec(&request).unwrap_or_default()).to_string()
    }

    /// Makes the job that of a schedule.
    pub async fn schedule(&self, settings: ScheduleRequest) -> Result<ScheduleStatus, Error> {
        let Sent { client, request, inputs, reporter, .. } = self;
        let schedule = ScheduleRequest { job: request.clone(), ..settings };
        let submit = async || Ok(client.call(calls::set_schedule(&schedule)).await?);
        let created = upload::resending(inputs, client, *reporter, submit).await?;
        warn_of(&created.notes, *reporter);
        Ok(created)
    }
}
