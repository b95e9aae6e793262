//! The one sequence by which every command turns its tasks into a job, so that all give the same warnings.

pub mod advice;
pub mod dry_run;
mod file_times;
mod ignored;
pub mod standard_input;
pub mod stream;

use file_times::warn_of_file_times;
use grey_api::{Client, JobCreated, JobRequest, ScheduleRequest, ScheduleStatus, calls};
use grey_inputs::Inputs;
use grey_taskfile::Prepared;
use ignored::warn_of_ignored_path;

use crate::Reporter;
use crate::connection::session::{Target, connect};
use crate::connection::submit::{note_duplicate, submit_job, warn_of, without_keep_on_cancel};
use crate::environment::{BuildSettings, Environments};
use crate::error::Error;
use crate::files::commit::record_commit;
use crate::files::local_inputs::Reading;
use crate::files::upload;
use crate::results::cache::restrict_cache;
use crate::results::destination::Destination;
use crate::results::task_results::{keep_changes_of_project, keeps_changes};

/// A job whose files have been read, and not sent.
pub struct Submission<'a> {
    /// Without a tenant, it gets that of the target.
    pub request: JobRequest,
    pub inputs: Inputs,
    pub environments: Environments,
    /// The place to which the command will fetch the results.
    pub results: Option<&'a Destination>,
    /// Whether output files arrive there under their own paths, and not in a directory for their task or stage.
    pub lands_in_place: bool,
}

impl<'a> Submission<'a> {
    pub fn of_file(
        prepared: Prepared,
        reading: &Reading,
        results: Option<&'a Destination>,
    ) -> Result<Submission<'a>, Error> {
        let environments = Environments::of_file(&prepared, reading)?;
        let Prepared { request, inputs, .. } = prepared;
        Ok(Submission { request, inputs, environments, results, lands_in_place: false })
    }

    /// Completes the request. Cache keys depend on these steps, so a dry run takes them, too.
    fn complete(&mut self, target: &Target, reporter: &dyn Reporter) {
        let JobRequest { tenant, tasks, .. } = &mut self.request;
        *tenant = tenant.take().or_else(|| target.tenant());
        if self.results.is_some() {
            tasks.iter_mut().for_each(keep_changes_of_project);
        }
        restrict_cache(tasks, &self.inputs, reporter);
    }

    /// Warns where the tasks will see other files than a shell, connects, uploads the files, and builds the environments.
    pub async fn send(
        mut self,
        build: &BuildSettings,
        target: &'a Target,
        reporter: &'a dyn Reporter,
    ) -> Result<Sent<'a>, Error> {
        self.complete(target, reporter);
        let Submission { mut request, inputs, environments, results, lands_in_place } = self;
        if let Some(results) = results {
            results.note_inputs(&inputs, lands_in_place && request.tasks.iter().all(keeps_changes));
        }
        if let Some(Destination::Directory(landing, _)) = results {
            landing.warn_of_old_targets(reporter);
        }
        warn_of_ignored_path(&request.tasks, &inputs, reporter);
        warn_of_file_times(&request.tasks, reporter);
        record_commit(&mut request, &inputs, reporter);
        if let Some(results) = results {
            results.check().await?;
        }
        let client = connect(target, reporter).await?;
        client.act_for(request.tenant.as_deref());
        upload::send(&inputs, &client, reporter).await?;
        environments.provide(&mut request, build, target, &client, reporter).await?;
        // Retries would wait for room in the quota.
        let client = if request.within_quota { client.with_retries(None) } else { client };
        Ok(Sent { client, request, inputs, target, reporter })
    }
}

/// A job whose files and environments the cluster has.
pub struct Sent<'a> {
    pub client: Client,
    pub request: JobRequest,
    inputs: Inputs,
    target: &'a Target,
    reporter: &'a dyn Reporter,
}

impl Sent<'_> {
    /// Submits the job under an idempotency key, or a random one. If the caller `waits`, a task that can never start is
    /// refused.
    pub async fn submit(&self, key: Option<&str>, waits: bool) -> Result<JobCreated, Error> {
        let Sent { client, request, inputs, target, reporter } = self;
        let submit = async || submit_job(target, client, request, key, waits, *reporter).await;
        let created = upload::resending(inputs, client, *reporter, submit).await?;
        note_duplicate(&created, *reporter);
        Ok(created)
    }

    /// Makes the job that of a schedule.
    pub async fn schedule(&self, settings: ScheduleRequest) -> Result<ScheduleStatus, Error> {
        let Sent { client, request, inputs, reporter, .. } = self;
        let set =
            async |job| client.call(calls::set_schedule(&ScheduleRequest { job, ..settings.clone() })).await;
        let submit = async || {
            let answer = set(request.clone()).await;
            match answer.as_ref().err().and_then(|error| without_keep_on_cancel(request, error, *reporter)) {
                Some(plain) => Ok(set(plain).await?),
                None => Ok(answer?),
            }
        };
        let created = upload::resending(inputs, client, *reporter, submit).await?;
        warn_of(&created.notes, *reporter);
        Ok(created)
    }
}
