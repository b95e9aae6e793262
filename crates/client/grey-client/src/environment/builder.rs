//! Runs the steps of an environment as cached tasks. A step that the cache has costs a lookup, and leaves no job.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::try_join_all;
use grey_api::{
    BlobRequest, Client, DirectoryRequest, ErrorCode, FileStatus, InputRequest, JobRequest,
    StoredEnvironment, TaskRequest, TaskResult, calls,
};
use grey_environment::{Content, LAYER_FILE, LAYER_INDEX, RESOLUTION_FILE, Step, no_credentials};
use grey_inputs::{Inputs, ProjectPart};
use grey_proof::Digest;

use super::placement::COMMON_ARCHITECTURES;
use super::progress;
use crate::clock::wall_ms;
use crate::connection::session::Target;
use crate::connection::stop_signals::StopSignals;
use crate::connection::submit::submit_job;
use crate::error::Error;
use crate::files::local_inputs::Reading;
use crate::files::upload;
use crate::outcome::outcome;
use crate::{NoticeKind, Reporter, harmless};

/// A tenant's default may be meant for tasks of seconds, and packages can take hours to compile.
const BUILD_TIMEOUT_MS: u64 = 6 * 3_600_000;
const MAX_LAYER_BYTES: u64 = 64 << 30;
/// The largest output of a step that the client reads.
pub(super) const MAX_READ_BYTES: u64 = 16 << 20;
/// Only a job renews the retention of a result. Without one, an environment in daily use would expire.
const RENEWAL_INTERVAL_MS: u64 = 3 * 24 * 3_600_000;
/// Gives a step a second key in the cache. A refresh uses the key that the latest build does not have, so that this build
/// survives if the refresh fails.
pub const SPARE_KEY_VARIABLE: &str = "ENVIRONMENT_SPARE_KEY";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Nothing is submitted or uploaded.
    LookUp,
    Build,
    /// Every step runs again.
    Refresh,
}

/// The cluster and the tenant for which environments are built.
#[derive(Clone, Copy)]
pub(super) struct Site<'a> {
    pub(super) target: &'a Target,
    pub(super) client: &'a Client,
    pub(super) tenant: &'a str,
    pub(super) allows_host_network: bool,
    /// Whether the cluster has the feature level 38, and so takes a layer in parts.
    pub(super) has_command_level: bool,
    pub(super) mode: Mode,
    pub(super) reporter: &'a dyn Reporter,
}

/// The steps of one environment.
pub(super) struct Builder<'a> {
    pub(super) site: Site<'a>,
    /// The settings of all steps.
    pub(super) placement: TaskRequest,
    /// The memory for a step that exceeds the default cap.
    more_memory_bytes: Option<u64>,
    pub(super) layers: Vec<BlobRequest>,
    /// The tasks of the accepted steps.
    pub(super) accepted: Vec<String>,
    /// The outputs of the accepted steps, by name.
    outputs: BTreeMap<String, BlobRequest>,
    /// The number of tasks that have run for this command.
    pub(super) builds: usize,
    /// Watching replaces the default action of the signals for good, so it begins with the first job.
    stops: Option<StopSignals>,
}

pub(super) fn not_built() -> Error {
    Error::failed("the environment is not built yet")
}

pub(super) fn output_of<'a>(result: &'a TaskResult, name: &str) -> Option<&'a FileStatus> {
    result.files.iter().find(|file| file.path == name)
}

impl<'a> Builder<'a> {
    pub(super) fn new(site: Site<'a>, placement: TaskRequest, more_memory_bytes: Option<u64>) -> Builder<'a> {
        let (layers, accepted, outputs) = Default::default();
        Builder { site, placement, more_memory_bytes, layers, accepted, outputs, builds: 0, stops: None }
    }

    /// The result of a step, which may be a failure.
    pub(super) async fn run(&mut self, step: &Step) -> Result<TaskResult, Error> {
        let mut inputs = Reading::default().inputs(None, self.site.reporter);
        let mut task = self.task(step, &mut inputs)?;
        match (self.site.mode, self.latest_build(&task, &|_| true).await?) {
            (Mode::Refresh, latest) => {
                task.cache = Some("refresh".to_owned());
                if latest.is_some_and(|(built, _)| !built.env.contains_key(SPARE_KEY_VARIABLE)) {
                    task = with_spare_key(&task);
                }
            }
            (_, Some(latest)) => return self.renewed(latest, &inputs).await,
            (Mode::LookUp, None) => return Err(not_built()),
            (Mode::Build, None) => {}
        }
        let result = self.submit(&task, &inputs, "building").await?;
        match self.with_more_memory(&task).filter(|_| result.outcome == "out_of_memory") {
            Some(larger) => self.submit(&larger, &inputs, "using the task's memory for").await,
            None => Ok(result),
        }
    }

    /// The result of a step that the cache has. `resolution` has the versions that it must have chosen.
    pub(super) async fn find(
        &mut self,
        step: &Step,
        resolution: Option<&[u8]>,
    ) -> Result<Option<TaskResult>, Error> {
        let mut inputs = Reading::default().inputs(None, self.site.reporter);
        let digest = resolution.map(|resolution| Digest::of(resolution).to_string());
        let has_them = |result: &TaskResult| {
            let chosen = output_of(result, RESOLUTION_FILE).map(|file| &file.digest);
            digest.is_none() || chosen == digest.as_ref()
        };
        let mut build = self.latest_build(&self.task(step, &mut inputs)?, &has_them).await?;
        if build.is_none() && resolution.is_some() {
            let task = self.task(&with_resolution(step, resolution), &mut inputs)?;
            build = self.latest_build(&task, &|_| true).await?;
        }
        match build {
            Some(build) => self.renewed(build, &inputs).await.map(Some),
            None => Ok(None),
        }
    }

    /// Identifies files by their paths and content, together with the user's variables for builds.
    pub(super) fn digest_of(&self, files: &BTreeMap<String, Content>) -> Result<Digest, Error> {
        let step = Step { inputs: files.clone(), ..Step::default() };
        let task = self.task(&step, &mut Reading::default().inputs(None, self.site.reporter))?;
        Ok(Digest::of(serde_json::json!([task.inputs, task.env]).to_string().as_bytes()))
    }

    /// Lets later steps and tasks use the outputs of a step.
    pub(super) async fn accept(&mut self, result: &TaskResult) -> Result<(), Error> {
        self.site.client.call(calls::keep_outputs_as_blobs(&result.task)).await?;
        let blob =
            |file: &FileStatus| BlobRequest { digest: file.digest.clone(), size_bytes: file.size_bytes };
        self.outputs.extend(result.files.iter().map(|file| (file.path.clone(), blob(file))));
        self.accepted.push(result.task.clone());
        self.layers.extend(output_of(result, LAYER_FILE).or(output_of(result, LAYER_INDEX)).map(blob));
        if self.placement.architecture.is_none() {
            self.placement.architecture.clone_from(&result.architecture);
        }
        Ok(())
    }

    /// Reports the tool's own error and these hints, and returns Grey's error.
    pub(super) async fn failure(&self, subject: &str, result: &TaskResult, hints: &[String]) -> Error {
        let said = progress::end_of(self.site.client, result, grey_api::StreamName::Stderr).await;
        let reporter = self.site.reporter;
        reporter.build_log(&said);
        hints.iter().for_each(|hint| reporter.notify(NoticeKind::Failure, &harmless(hint)));
        let is_offline =
            ["connect", "dns", "cannot download"].iter().any(|word| said.to_lowercase().contains(word));
        let remedy = match (result.outcome.as_str(), self.placement.network.as_deref()) {
            ("out_of_memory", _) => "a larger --memory also counts for the build; ",
            ("output_limit", _) => {
                "it must fit on the worker's disk, and into half of your free storage quota; "
            }
            (_, Some("internet")) if is_offline => {
                "--environment-network host reaches a private index, and --environment local needs no network; "
            }
            _ if is_offline => "for workers without a network, use --environment local; ",
            _ => "",
        };
        let task = &result.task;
        let message = Some(harmless(&result.message))
            .filter(|message| !message.is_empty() && result.outcome != "exited");
        let end = message.map_or_else(|| format!(" {}", outcome(result)), |message| format!(": {message}"));
        Error::failed(format!("{subject} was not built: {task}{end}"))
            .hint(format!("{remedy}`grey logs {task}` has all output"))
    }

    /// A small output of a step, unless it is missing or empty.
    pub(super) async fn read(&self, result: &TaskResult, name: &str) -> Result<Option<Bytes>, Error> {
        let Some(file) = output_of(result, name).filter(|file| file.size_bytes > 0) else { return Ok(None) };
        if file.size_bytes > MAX_READ_BYTES {
            return Err(Error::failed(format!(
                "`{name}` of {} has more than {MAX_READ_BYTES} bytes",
                result.task
            )));
        }
        Ok(Some(self.site.client.call(calls::get_task_output(&result.task, file.number.into())).await?))
    }

    fn task(&self, step: &Step, inputs: &mut Inputs) -> Result<TaskRequest, Error> {
        let input = |(path, content): (&String, &Content)| -> Result<InputRequest, Error> {
            let BlobRequest { digest, size_bytes } = match content {
                Content::File(file) => return Ok(inputs.add_item(file, path)?),
                Content::Bytes(bytes) => inputs.add_bytes(bytes.clone()),
                Content::Stored(digest, size_bytes) => {
                    BlobRequest { digest: digest.to_string(), size_bytes: *size_bytes }
                }
                Content::Output(name) => {
                    let missing =
                        || Error::failed(format!("no step of the environment has written `{name}`"));
                    self.outputs.get(name).cloned().ok_or_else(missing)?
                }
            };
            Ok(InputRequest { path: path.clone(), digest, size_bytes, executable: false })
        };
        let mut name = format!("{}{}", StoredEnvironment::BUILD_PREFIX, harmless(&step.name));
        name.truncate(name.floor_char_boundary(grey_request::limits::NAME_BYTES));
        Ok(TaskRequest {
            name: Some(name),
            command: [TaskRequest::OWN_BINARY.to_owned()].into_iter().chain(step.arguments.clone()).collect(),
            secret_env: step.secrets.iter().map(|(name, secret)| (name.clone(), secret.0.clone())).collect(),
            inputs: step.inputs.iter().map(input).collect::<Result<_, _>>()?,
            directories: if step.is_in_project { empty_project(inputs)? } else { Vec::new() },
            outputs: step.outputs.clone(),
            optional_outputs: step.optional_outputs.clone(),
            environment_layers: if step.in_environment { self.layers.clone() } else { Vec::new() },
            cache: Some("always".to_owned()),
            timeout_ms: Some(self.placement.timeout_ms.unwrap_or(u64::MAX).min(BUILD_TIMEOUT_MS)),
            expected_ms: self.site.has_command_level.then_some(0),
            // A visitor could read the credentials, and the result would not be cached.
            enter: Some(false),
            ..self.placement.clone()
        })
    }

    fn with_more_memory(&self, task: &TaskRequest) -> Option<TaskRequest> {
        self.more_memory_bytes.map(|bytes| TaskRequest { memory_bytes: Some(bytes), ..task.clone() })
    }

    /// The latest suitable result under any of a step's keys, and the task that has this key.
    async fn latest_build(
        &self,
        task: &TaskRequest,
        is_suitable: &(dyn Fn(&TaskResult) -> bool + Sync),
    ) -> Result<Option<(TaskRequest, TaskResult)>, Error> {
        if let Some(build) = self.latest_with_any_secrets(task, is_suitable).await? {
            return Ok(Some(build));
        }
        // A build names no architecture if the cluster has no worker at that time, as with an autoscaler.
        let others = match task.architecture {
            Some(_) => vec![None],
            None => COMMON_ARCHITECTURES.map(|name| Some(name.to_owned())).into(),
        };
        let has_architecture = |result: &TaskResult| {
            (task.architecture.is_none() || result.architecture == task.architecture) && is_suitable(result)
        };
        for architecture in others {
            let other = TaskRequest { architecture, ..task.clone() };
            if let Some(build) = self.latest_with_any_secrets(&other, &has_architecture).await? {
                return Ok(Some(build));
            }
        }
        Ok(None)
    }

    async fn latest_with_any_secrets(
        &self,
        task: &TaskRequest,
        is_suitable: &(dyn Fn(&TaskResult) -> bool + Sync),
    ) -> Result<Option<(TaskRequest, TaskResult)>, Error> {
        if let Some(build) = self.latest_variant(task, is_suitable).await? {
            return Ok(Some(build));
        }
        // A key says whether there are secrets, although credentials, proxies and timeouts choose no package.
        let secret_env = task.secret_env.is_empty().then(no_credentials).into_iter().collect();
        self.latest_variant(&TaskRequest { secret_env, ..task.clone() }, is_suitable).await
    }

    async fn latest_variant(
        &self,
        task: &TaskRequest,
        is_suitable: &(dyn Fn(&TaskResult) -> bool + Sync),
    ) -> Result<Option<(TaskRequest, TaskResult)>, Error> {
        let mut variants = vec![task.clone()];
        // So `--environment-network host` is needed only for the command that builds.
        if task.network.as_deref() == Some("internet") && self.site.allows_host_network {
            variants.push(TaskRequest { network: Some("host".to_owned()), ..task.clone() });
        }
        variants.extend(Vec::from_iter(variants.iter().filter_map(|task| self.with_more_memory(task))));
        variants.extend(Vec::from_iter(variants.iter().map(with_spare_key)));
        let found = try_join_all(variants.iter().map(|task| self.look_up(task))).await?;
        let builds =
            variants.into_iter().zip(found).filter_map(|(task, hit)| Some((task, hit.filter(is_suitable)?)));
        Ok(builds.max_by_key(|(_, hit)| hit.started_at_ms))
    }

    async fn renewed(
        &mut self,
        (task, hit): (TaskRequest, TaskResult),
        inputs: &Inputs,
    ) -> Result<TaskResult, Error> {
        if self.needs_renewal(&hit).await { self.submit(&task, inputs, "renewing").await } else { Ok(hit) }
    }

    async fn look_up(&self, task: &TaskRequest) -> Result<Option<TaskResult>, Error> {
        match self.site.client.call(calls::look_up_task(task).tenant(self.site.tenant)).await {
            Err(error) if error.problem().is_some_and(|problem| problem.code == ErrorCode::NotFound) => {
                Ok(None)
            }
            found => found.map(Some).map_err(|error| refused(error.into())),
        }
    }

    async fn needs_renewal(&self, hit: &TaskResult) -> bool {
        let (client, is_old) =
            (self.site.client, |at_ms: u64| wall_ms().saturating_sub(at_ms) > RENEWAL_INTERVAL_MS);
        if self.site.mode != Mode::Build || !is_old(hit.started_at_ms) {
            return false;
        }
        // The result names the job that has computed it, and its task is that of the latest renewal.
        let Ok(holder) = client.call(calls::get_task(&hit.task)).await else { return false };
        client.call(calls::get_job(&holder.job)).await.is_ok_and(|job| is_old(job.created_at_ms))
    }

    /// A running task reserves its output limit in the storage quota. Half of the free part leaves room for other tasks.
    async fn output_limit_bytes(&self) -> u64 {
        let free = self.site.client.call(calls::get_tenant(self.site.tenant)).await.ok().and_then(|tenant| {
            let stored = tenant
                .stored
                .iter()
                .flat_map(|kept| [kept.logs_bytes, kept.results_bytes, kept.inputs_bytes]);
            Some(stored.fold(tenant.quota.limits.max_storage_bytes?, u64::saturating_sub))
        });
        free.map_or(MAX_LAYER_BYTES, |free| (free / 2).clamp(1, MAX_LAYER_BYTES))
    }

    /// Runs a task as a job. A signal cancels it.
    async fn submit(
        &mut self,
        task: &TaskRequest,
        inputs: &Inputs,
        action: &str,
    ) -> Result<TaskResult, Error> {
        let Site { target, client, tenant, reporter, .. } = self.site;
        let request = JobRequest {
            name: task.name.clone().unwrap_or_default(),
            tenant: Some(tenant.to_owned()),
            tasks: vec![TaskRequest {
                output_limit_bytes: Some(self.output_limit_bytes().await),
                ..task.clone()
            }],
            ..JobRequest::default()
        };
        let stops = self.stops.take().map_or_else(StopSignals::watch, Ok)?;
        let stops = self.stops.insert(stops);
        tokio::select! {
            sent = upload::send(inputs, client, reporter) => sent?,
            () = stops.recv() => return Err(interrupted(stops)),
        }
        let submit = async || submit_job(target, client, &request, None, true, reporter).await;
        let created = stops.during(upload::resending(inputs, client, reporter, submit), reporter).await;
        let task = created.ok_or_else(|| interrupted(stops))?.map_err(refused)?.first_task;
        reporter.notify(NoticeKind::Delay, &format!("{action} the {} ({task})", request.name));
        let status = tokio::select! {
            status = progress::wait(client, &task, reporter) => status?,
            () = stops.recv() => {
                tokio::select! {
                    cancelled = client.call(calls::cancel_task(&task)) => cancelled.map(drop)?,
                    () = stops.recv() => reporter.note(&format!("the build may continue; `grey cancel {task}` stops it")),
                }
                return Err(interrupted(stops));
            }
        };
        let is_final =
            |result: &&TaskResult| status.state == if result.exit_code == 0 { "completed" } else { "failed" };
        let result = status.last_result().filter(is_final).cloned().ok_or_else(|| {
            let why =
                status.reason.as_ref().map(|reason| format!(": {}", harmless(reason))).unwrap_or_default();
            Error::failed(format!("the environment was not built: {task} {}{why}", status.state))
        })?;
        self.builds += usize::from(result.cached_from.is_none());
        if let Some(reason) = result.not_cached.as_ref().filter(|_| result.exit_code == 0) {
            reporter.notify(
                NoticeKind::NotCached,
                &format!("later commands cannot use this build: {}", harmless(reason)),
            );
        }
        Ok(result)
    }
}

/// The same step with the versions of an earlier resolution, if there is one.
pub(super) fn with_resolution(step: &Step, resolution: Option<&[u8]>) -> Step {
    let mut step = step.clone();
    if let Some(resolution) = resolution {
        step.inputs.insert(RESOLUTION_FILE.to_owned(), Content::Bytes(resolution.to_vec()));
    }
    step
}

/// A worker shows a task at the path of projects only if it has one.
fn empty_project(inputs: &mut Inputs) -> Result<Vec<DirectoryRequest>, Error> {
    let empty = tempfile::tempdir().map_err(|error| Error::io("create", "a temporary directory", &error))?;
    inputs.add_project(empty.path(), ProjectPart::default())?;
    Ok(core::mem::take(&mut inputs.directories))
}

fn with_spare_key(task: &TaskRequest) -> TaskRequest {
    let mut task = task.clone();
    task.env.insert(SPARE_KEY_VARIABLE.to_owned(), "1".to_owned());
    task
}

fn interrupted(stops: &StopSignals) -> Error {
    let error = Error::failed("the build of the environment was interrupted, so no task was submitted");
    Error { exit_status: stops.exit_status, ..error }
}

/// The user has not written the task that the cluster refuses.
fn refused(error: Error) -> Error {
    let message = format!("the environment cannot be built: {}", error.message.replace("tasks[0].", ""));
    let field = error.refusal.as_ref().and_then(|problem| problem.field.as_deref());
    let local = (field == Some("tasks[0].network"))
        .then(|| "--environment local sends the one on this machine".to_owned());
    Error { message, hint: local.or(error.hint), ..error }
}
