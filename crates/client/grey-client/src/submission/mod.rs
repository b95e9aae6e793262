//! The one sequence by which every command turns its tasks into a job, so that all give the same warnings.

pub mod advice;
pub mod dry_run;
pub mod env_file;
mod evidence;
mod file_times;
pub mod not_sent;
pub mod outputs;
pub mod standard_input;
pub mod stream;

use std::path::PathBuf;

use env_file::EnvFile;
use file_times::warn_of_file_times;
use grey_api::{Client, JobCreated, JobRequest, ScheduleRequest, ScheduleStatus, TaskRequest, calls};
use grey_inputs::Inputs;
use grey_request::must_be_repeatable;
use grey_taskfile::Prepared;
use not_sent::NotSent;
use outputs::{has_project, keep_changes, keep_unasked_changes, keeps_changes, raise_output_limit};

use crate::Reporter;
use crate::connection::session::{Target, connect};
use crate::connection::submit::{note_duplicate, submit_job, warn_of};
use crate::environment::{BuildSettings, Environments};
use crate::error::Error;
use crate::files::local_inputs::Reading;
use crate::files::upload;
use crate::results::cache::restrict_cache;
use crate::results::destination::Destination;

/// The command that submits a job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Run,
    /// The same in a project with the key `like_shell`.
    RunLikeShell,
    Map,
    Submit,
    Schedule,
}

/// A job whose files have been read, and not sent.
pub struct Submission<'a> {
    /// Without a tenant, it gets that of the target.
    pub request: JobRequest,
    pub inputs: Inputs,
    pub environments: Environments,
    /// The place to which the command will fetch the results.
    pub results: Option<&'a Destination>,
    pub env_file: Option<EnvFile>,
    pub origin: Origin,
}

impl<'a> Submission<'a> {
    pub fn of_file(
        prepared: Prepared,
        reading: &Reading,
        results: Option<&'a Destination>,
        env_file: Option<EnvFile>,
    ) -> Result<Submission<'a>, Error> {
        let environments = Environments::of_file(&prepared, reading)?;
        let Prepared { request, inputs, .. } = prepared;
        Ok(Submission { request, inputs, environments, results, env_file, origin: Origin::Submit })
    }

    /// Completes the request. Cache keys depend on these steps, so a dry run takes them, too. Returns the real path of
    /// the file with variables.
    fn complete(&mut self, target: &Target, reporter: &dyn Reporter) -> Result<Option<PathBuf>, Error> {
        let JobRequest { tenant, tasks, .. } = &mut self.request;
        *tenant = tenant.take().or_else(|| target.tenant());
        let project =
            tasks.iter().find_map(|task| Some(self.inputs.project_of(task)?.0)).unwrap_or_else(|| ".".into());
        let env_file =
            self.env_file.as_ref().map(|file| file.apply(tasks, &project, reporter)).transpose()?;
        match self.results {
            Some(_) => tasks.iter_mut().filter(|task| has_project(task)).for_each(keep_changes),
            None => keep_unasked_changes(tasks),
        }
        if self.origin == Origin::RunLikeShell {
            let is_into_project = self
                .inputs
                .results_directory()
                .is_some_and(|results| project.canonicalize().is_ok_and(|project| project == results));
            for task in tasks.iter_mut() {
                task.list_changes = is_into_project;
                task.input_times = if must_be_repeatable(task) { None } else { self.inputs.add_times(task) };
            }
        }
        restrict_cache(tasks, &self.inputs, reporter);
        Ok(env_file.flatten())
    }

    /// Warns where the tasks will see other files than a shell, connects, uploads the files, and builds the environments.
    pub async fn send(
        mut self,
        build: &BuildSettings,
        target: &'a Target,
        reporter: &'a dyn Reporter,
    ) -> Result<Sent<'a>, Error> {
        let env_file = self.complete(target, reporter)?;
        let Submission { mut request, inputs, environments, results, origin, .. } = self;
        if let Some(results) = results {
            // The files of a task file land in a directory for their task or stage.
            results.note_inputs(&inputs, origin != Origin::Submit && request.tasks.iter().all(keeps_changes));
        }
        if let Some(Destination::Directory(landing, _)) = results
            && request.tasks.iter().any(|task| task.input_times.is_none())
        {
            landing.warn_of_old_targets(reporter);
        }
        let not_sent = NotSent::of(&request.tasks, &inputs, env_file.as_deref());
        not_sent.report(reporter);
        warn_of_file_times(&request.tasks, reporter);
        if let Some(results) = results {
            results.check().await?;
        }
        let client = connect(target, reporter).await?;
        client.act_for(request.tenant.as_deref());
        upload::send(&inputs, &client, reporter).await?;
        let built = environments.provide(&mut request, build, target, &client, reporter).await?;
        let gaps = evidence::record(&mut request, &inputs, &built, reporter);
        if origin == Origin::Submit {
            evidence::report(&request, gaps, reporter);
        }
        // The tenant of a schedule can get a storage quota at any time.
        let is_chosen =
            |task: &TaskRequest| origin == Origin::Map || (has_project(task) && origin != Origin::Schedule);
        raise_output_limit(&mut request, is_chosen, &client).await;
        // Retries would wait for room in the quota.
        let client = if request.within_quota { client.with_retries(None) } else { client };
        Ok(Sent { client, request, not_sent, inputs, target, reporter })
    }
}

/// A job whose files and environments the cluster has.
pub struct Sent<'a> {
    pub client: Client,
    pub request: JobRequest,
    pub not_sent: NotSent,
    inputs: Inputs,
    target: &'a Target,
    reporter: &'a dyn Reporter,
}

impl Sent<'_> {
    /// Submits the job under an idempotency key, or a random one. If the caller `waits`, a task that can never start is
    /// refused.
    pub async fn submit(&self, key: Option<&str>, waits: bool) -> Result<JobCreated, Error> {
        let Sent { client, request, inputs, target, reporter, .. } = self;
        let submit = async || submit_job(target, client, request, key, waits, *reporter).await;
        let created = upload::resending(inputs, client, *reporter, submit).await?;
        note_duplicate(&created, *reporter);
        Ok(created)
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
