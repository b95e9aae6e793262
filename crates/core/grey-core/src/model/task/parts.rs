//! The model of a task: what it computes, what it needs from a worker, and how it is scheduled.
//!
//! [`TaskSpec`] is only the encoding. It also carries the settings of a job and the facts of an attempt. The types here
//! borrow from it, so they cost no memory. Code that asks about one option may read the encoding. Code that needs a *list*
//! of options takes one of these types apart without `..`, so that it does not compile until it handles a new one.
//! [`Task::encode`] does the same for the encoding, so each option belongs to one of these types.

use std::sync::Arc;

use grey_proof::Digest;

use super::abilities::Architecture;
use super::array_part::ArrayPart;
use super::constraint::{Constraints, Devices};
use super::directories::{DirectoryReference, InputDirectory};
use super::download_cache::DownloadCache;
use super::gang::{GangEnd, Rendezvous};
use super::gpu::GpuNeeds;
use super::job_options::{AfterJob, Cancellation, JobWebhook, PartialRerun, WorkTally};
use super::links::{Placeholders, StageLinks};
use super::mounts::TaskMounts;
use super::network::TaskNetwork;
use super::options::TaskOptions;
use super::placement::PlacementRules;
use super::read_check::ReadCheck;
use super::sandbox::Isolation;
use super::secrets::{SealedVariables, TaskSecrets};
use super::shell::{OfferedInput, TimeOrder};
use super::spec::{BlobReference, ExecutorKind, InputFile, Resources, Retries, TaskSpec};
use super::trees::TaskTree;
use super::warning::TimeoutWarning;
use crate::model::entering::Entered;
use crate::model::ids::{AttemptId, JobId};
use crate::model::unix_user::{RunAs, UnixUser};

/// A task, without anything of its job or of its attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Task<'a> {
    pub name: &'a str,
    pub work: Work<'a>,
    pub needs: Needs<'a>,
    pub policy: Policy,
}

/// The computation of a task. Its proof covers it, and so does its key in the result cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Work<'a> {
    pub executor: ExecutorKind,
    pub command: &'a [String],
    /// Whether the first word of the command stands for the worker's binary.
    pub own_binary: bool,
    pub environment: &'a [(String, String)],
    pub workdir: Option<&'a str>,
    /// The user decides which files of the worker it can read and write.
    pub run_as: Option<&'a RunAs>,
    pub stdin: Option<BlobReference>,
    pub offered_input: Option<OfferedInput>,
    /// Whether its tenant can send it data while it runs.
    pub channel: bool,
    /// Whether it can use the API for its submitter.
    pub api_access: bool,
    pub files: &'a [InputFile],
    pub directories: &'a [InputDirectory],
    /// No proof covers them, so a task whose result is compared has none, and a cached one also has their order.
    pub input_times: Option<BlobReference>,
    pub time_order: Option<&'a TimeOrder>,
    pub private_inputs: Option<&'a Arc<[String]>>,
    pub absent_files: Option<&'a Arc<[String]>>,
    pub trees: &'a [TaskTree],
    pub image_layers: &'a [BlobReference],
    pub environment_layers: &'a [BlobReference],
    /// The size of the parts that the first layer lists.
    pub environment_parts: Option<u64>,
    pub mounts: Option<&'a TaskMounts>,
    pub download_cache: Option<DownloadCache>,
    /// The network that it has at the isolation level `full`.
    pub network: TaskNetwork,
    pub secrets: Option<&'a TaskSecrets>,
    pub secret_env: Option<Digest>,
    pub outputs: &'a [String],
    pub optional_outputs: &'a [String],
    pub output_paths: Option<&'a [String]>,
    pub output_directories: bool,
    pub keep_all: bool,
    pub large_outputs: bool,
    pub inputs_in_place: bool,
    pub array_part: Option<&'a ArrayPart>,
    pub placeholders: Option<&'a Placeholders>,
    pub placeholders_everywhere: bool,
    /// Whether the task goes without `GREY_INDEX`.
    pub no_index: bool,
    pub links: Option<&'a StageLinks>,
}

/// The requirements of a task for its worker. They can change the result, so the key in the result cache covers all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Needs<'a> {
    pub resources: Resources,
    pub sized_pools: bool,
    pub devices: &'a [Devices],
    pub gpu: GpuNeeds<'a>,
    pub constraints: &'a Constraints,
    pub placement: Option<&'a Arc<PlacementRules>>,
    pub architecture: Option<Architecture>,
    pub isolation: Isolation,
    /// Whether it is kept away from other attempts, from Grey's files and from the worker's account.
    pub is_separated: bool,
    /// The network that the rule of its tenant leaves it below the isolation level `full`.
    pub network_rule: TaskNetwork,
    /// The number of members of its gang.
    pub gang: Option<u32>,
    /// A program may answer this signal by saving what it has so far, and then exit with 0.
    pub warning: Option<TimeoutWarning>,
    /// The number of further workers that have to compute the same result.
    pub reexecutions: Option<u16>,
    /// Only a re-execution has them. The list may be empty.
    pub avoided_nodes: Option<&'a [Digest]>,
}

/// How a task is scheduled, stopped and retried. It decides whether and when there is a result, but not which.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    pub priority: u8,
    pub is_preemptible: bool,
    pub preempts: bool,
    pub timeout_ms: u64,
    pub output_limit_bytes: u64,
    pub stop_grace_ms: Option<u64>,
    pub disconnect_ms: Option<u64>,
    pub expected_ms: Option<u64>,
    pub retries: Retries,
    pub is_at_most_once: bool,
    pub requeues: bool,
    pub resumes: bool,
    pub allows_empty: bool,
    pub keeps_going: bool,
    pub keeps_on_cancel: bool,
    /// A result that lacks files for this reason is not cached.
    pub has_best_effort_outputs: bool,
    pub lists_changes: bool,
    pub allows_entering: bool,
    pub is_reproducible: bool,
    pub cache: CacheUse,
    /// Unset without the cache, and for a task that was submitted before its cluster could watch.
    pub read_check: Option<ReadCheck>,
}

/// The way in which a task uses the result cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheUse {
    Off,
    /// It takes an earlier result, or stores its own.
    On,
    /// It runs, and replaces an earlier result.
    Refresh,
    /// It holds a client's own result as its standard input, and has this key.
    Unproved(Digest),
}

/// The settings of a whole job. Its first group of tasks carries them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JobSettings<'a> {
    pub after_jobs: Option<&'a [AfterJob]>,
    pub after_failure: Option<&'a [JobId]>,
    pub webhook: Option<&'a JobWebhook>,
    pub description: Option<&'a Arc<str>>,
    /// Only in a submission, and there in the first group that uses them.
    pub sealed_env: Option<&'a SealedVariables>,
}

/// The facts that the cluster notes about a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JobFacts<'a> {
    pub listed_bytes: Option<u64>,
    pub listed_blobs: Option<&'a [BlobReference]>,
    pub unmet_job: Option<JobId>,
    pub gang_end: Option<GangEnd>,
    pub output_bytes: Option<(u64, u64)>,
    pub cached_tasks: Option<u64>,
    pub was_empty: bool,
    pub was_retimed: bool,
    pub tally: Option<&'a WorkTally>,
    pub cancellations: Option<&'a [Cancellation]>,
    pub partial_rerun: Option<PartialRerun>,
    pub grantor: Option<Digest>,
    pub person: Option<Digest>,
}

/// The facts that the assignment of one attempt has, and the others of its group do not share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AttemptFacts<'a> {
    pub rendezvous: Option<&'a Rendezvous>,
    pub gang_names: Option<&'a [Arc<str>]>,
    pub worker_name: Option<&'a str>,
    pub saved_state: Option<&'a DirectoryReference>,
    pub shared_card: Option<AttemptId>,
    pub restarts: Option<u32>,
    pub entered: Option<Entered>,
    pub user: Option<UnixUser>,
}

impl TaskSpec {
    pub fn task(&self) -> Task<'_> {
        Task { name: &self.name, work: self.work(), needs: self.needs(), policy: self.policy() }
    }

    #[inline]
    pub fn work(&self) -> Work<'_> {
        let options = &*self.options;
        Work {
            executor: self.executor,
            command: &self.command,
            own_binary: options.own_binary.is_some(),
            environment: &self.environment,
            workdir: options.workdir.as_deref(),
            run_as: options.run_as.as_ref(),
            stdin: self.stdin,
            offered_input: options.offered_input,
            channel: options.channel.is_some(),
            api_access: options.api_access.is_some(),
            files: &self.inputs,
            directories: options.directories.as_deref().unwrap_or_default(),
            input_times: options.input_times.as_deref().copied(),
            time_order: options.time_order.as_deref(),
            private_inputs: options.private_inputs.as_ref(),
            absent_files: options.absent_files.as_ref(),
            output_directories: options.output_directories.is_some(),
            keep_all: options.keep_all.is_some(),
            download_cache: options.download_cache.as_deref().copied(),
            trees: options.trees.as_deref().unwrap_or_default(),
            image_layers: options.image_layers.as_deref().unwrap_or_default(),
            environment_layers: options.environment_layers.as_deref().unwrap_or_default(),
            environment_parts: options.environment_parts,
            mounts: options.mounts.as_ref(),
            network: self.network(),
            secrets: options.secrets.as_ref(),
            secret_env: options.secret_env,
            outputs: &self.outputs,
            optional_outputs: options.optional_outputs.as_deref().unwrap_or_default(),
            output_paths: options.output_paths.as_deref(),
            large_outputs: options.large_outputs.is_some(),
            inputs_in_place: options.inputs_in_place.is_some(),
            array_part: options.array_part.as_ref(),
            placeholders: options.placeholders.as_ref(),
            placeholders_everywhere: options.placeholders_everywhere.is_some(),
            no_index: options.no_index.is_some(),
            links: options.links.as_ref(),
        }
    }

    #[inline]
    pub fn needs(&self) -> Needs<'_> {
        let options = &*self.options;
        Needs {
            resources: self.resources,
            sized_pools: options.sized_pools.is_some(),
            devices: &self.devices,
            gpu: GpuNeeds {
                part: options.card_part,
                model: options.gpu_model.as_deref(),
                memory_bytes: options.gpu_memory_bytes,
            },
            constraints: &self.constraints,
            placement: options.placement.as_ref(),
            architecture: options.architecture,
            isolation: match (options.full_isolation, options.limits) {
                (Some(()), limits) => Isolation::Full(limits.unwrap_or_default()),
                (None, Some(limits)) => Isolation::Limits(limits),
                (None, None) => Isolation::Unlimited,
            },
            is_separated: options.separated.is_some(),
            network_rule: match (options.closed_network, options.gateway_network) {
                (Some(()), _) => TaskNetwork::None,
                (None, Some(())) => TaskNetwork::Internet,
                (None, None) => TaskNetwork::Host,
            },
            gang: options.gang,
            warning: options.warning,
            reexecutions: options.reexecutions,
            avoided_nodes: options.avoided_nodes.as_deref(),
        }
    }

    #[inline]
    pub fn policy(&self) -> Policy {
        let options = &*self.options;
        Policy {
            priority: self.priority,
            is_preemptible: options.non_preemptible.is_none(),
            preempts: options.preempts.is_some(),
            timeout_ms: self.timeout_ms,
            output_limit_bytes: self.output_limit_bytes,
            stop_grace_ms: options.stop_grace_ms,
            disconnect_ms: options.disconnect_ms,
            expected_ms: options.expected_ms,
            retries: self.retries,
            is_at_most_once: options.at_most_once.is_some(),
            requeues: options.requeue.is_some(),
            resumes: options.resume.is_some(),
            allows_empty: options.allow_empty.is_some(),
            keeps_going: options.keep_going.is_some(),
            keeps_on_cancel: options.keep_on_cancel.is_some(),
            has_best_effort_outputs: options.best_effort_outputs.is_some(),
            lists_changes: options.list_changes.is_some(),
            allows_entering: options.no_entering.is_none(),
            is_reproducible: options.reproducible.is_some(),
            read_check: options.read_check,
            cache: match (options.cache, options.unproved_key, options.refresh) {
                (None, ..) => CacheUse::Off,
                (Some(()), Some(key), _) => CacheUse::Unproved(key),
                (Some(()), None, Some(())) => CacheUse::Refresh,
                (Some(()), None, None) => CacheUse::On,
            },
        }
    }

    pub fn job_settings(&self) -> JobSettings<'_> {
        let options = &*self.options;
        JobSettings {
            after_jobs: options.after_jobs.as_deref(),
            after_failure: options.after_failure.as_deref(),
            webhook: options.webhook.as_ref(),
            description: options.description.as_ref(),
            sealed_env: options.sealed_env.as_deref(),
        }
    }

    pub fn job_facts(&self) -> JobFacts<'_> {
        let options = &*self.options;
        JobFacts {
            listed_bytes: options.listed_bytes,
            listed_blobs: options.listed_blobs.as_deref(),
            unmet_job: options.unmet_job,
            gang_end: options.gang_end,
            output_bytes: options.output_bytes,
            cached_tasks: options.cached_tasks,
            was_empty: options.was_empty.is_some(),
            was_retimed: options.retimed.is_some(),
            tally: options.tally.as_deref(),
            cancellations: options.cancellations.as_deref(),
            partial_rerun: options.partial_rerun,
            grantor: options.grantor.as_deref().copied(),
            person: options.person.as_deref().copied(),
        }
    }

    #[inline]
    pub fn attempt_facts(&self) -> AttemptFacts<'_> {
        let options = &*self.options;
        AttemptFacts {
            rendezvous: options.rendezvous.as_ref(),
            gang_names: options.gang_names.as_deref(),
            worker_name: options.worker_name.as_deref(),
            saved_state: options.saved_state.as_ref(),
            shared_card: options.shared_card,
            restarts: options.restarts,
            entered: options.entered,
            user: options.user,
        }
    }

    /// Whether this is the specification of one attempt, which the others of its group do not share.
    pub fn is_of_one_attempt(&self) -> bool {
        let facts = self.attempt_facts();
        // Nearly all attempts begin as not entered, and have the user of their tenant.
        facts
            != AttemptFacts {
                entered: facts.entered.and(Some(Entered::No)),
                user: facts.user,
                worker_name: facts.worker_name,
                ..AttemptFacts::default()
            }
    }

    /// The same task for a new job. It may run on any node, also if it was a re-execution. Its download cache is empty
    /// until the job has a submitter.
    pub fn for_rerun(&self, settings: &JobSettings<'_>) -> TaskSpec {
        let mut task = self.task();
        task.needs.avoided_nodes = None;
        // No client streams to a rerun.
        task.work.offered_input = task.work.offered_input.and(Some(OfferedInput::Withheld));
        task.work.download_cache.iter_mut().for_each(|cache| cache.owner = None);
        task.encode(settings, &JobFacts::default(), &AttemptFacts::default())
    }
}

impl<'a> JobSettings<'a> {
    /// The settings of a job that repeats this one. It starts at once.
    #[must_use]
    pub fn for_rerun(self) -> JobSettings<'a> {
        let JobSettings { webhook, description, after_jobs: _, after_failure: _, sealed_env: _ } = self;
        JobSettings { webhook, description, ..JobSettings::default() }
    }

    /// Whether the job runs only if `job` does not succeed.
    pub fn awaits_failure_of(&self, job: JobId) -> bool {
        self.after_failure.is_some_and(|jobs| jobs.contains(&job))
    }
}

fn flag(is_set: bool) -> Option<()> {
    is_set.then_some(())
}

fn list<T: Clone>(items: &[T]) -> Option<Vec<T>> {
    (!items.is_empty()).then(|| items.to_vec())
}

impl Task<'_> {
    /// The encoding of the task, with its job and its attempt.
    pub fn encode(
        &self,
        job: &JobSettings<'_>,
        facts: &JobFacts<'_>,
        attempt: &AttemptFacts<'_>,
    ) -> TaskSpec {
        let Task { name, work, needs, policy } = self;
        TaskSpec {
            name: (*name).to_owned(),
            executor: work.executor,
            command: work.command.to_vec(),
            environment: work.environment.to_vec(),
            stdin: work.stdin,
            inputs: work.files.to_vec(),
            outputs: work.outputs.to_vec(),
            resources: needs.resources,
            devices: needs.devices.to_vec(),
            constraints: needs.constraints.clone(),
            priority: policy.priority,
            retries: policy.retries,
            timeout_ms: policy.timeout_ms,
            output_limit_bytes: policy.output_limit_bytes,
            options: self.options(job, facts, attempt).into(),
        }
    }

    fn options(
        &self,
        job: &JobSettings<'_>,
        facts: &JobFacts<'_>,
        attempt: &AttemptFacts<'_>,
    ) -> TaskOptions {
        let Task { name: _, work, needs, policy } = self;
        TaskOptions {
            own_binary: flag(work.own_binary),
            channel: flag(work.channel),
            api_access: flag(work.api_access),
            workdir: work.workdir.map(str::to_owned),
            run_as: work.run_as.cloned(),
            directories: list(work.directories),
            input_times: work.input_times.map(Box::new),
            offered_input: work.offered_input,
            time_order: work.time_order.copied().map(Box::new),
            private_inputs: work.private_inputs.cloned(),
            absent_files: work.absent_files.cloned(),
            output_directories: flag(work.output_directories),
            keep_all: flag(work.keep_all),
            download_cache: work.download_cache.map(Box::new),
            trees: list(work.trees),
            image_layers: list(work.image_layers),
            environment_layers: list(work.environment_layers),
            environment_parts: work.environment_parts,
            mounts: work.mounts.cloned(),
            internet: flag(work.network == TaskNetwork::Internet),
            host_network: flag(work.network == TaskNetwork::Host),
            secrets: work.secrets.cloned(),
            secret_env: work.secret_env,
            optional_outputs: list(work.optional_outputs),
            output_paths: work.output_paths.map(<[_]>::to_vec),
            large_outputs: flag(work.large_outputs),
            inputs_in_place: flag(work.inputs_in_place),
            array_part: work.array_part.cloned(),
            placeholders: work.placeholders.cloned(),
            placeholders_everywhere: flag(work.placeholders_everywhere),
            no_index: flag(work.no_index),
            links: work.links.cloned(),

            sized_pools: flag(needs.sized_pools),
            architecture: needs.architecture,
            card_part: needs.gpu.part,
            gpu_model: needs.gpu.model.map(str::to_owned),
            gpu_memory_bytes: needs.gpu.memory_bytes,
            limits: needs.isolation.limits(),
            full_isolation: flag(needs.isolation.is_full()),
            separated: flag(needs.is_separated),
            closed_network: flag(needs.network_rule == TaskNetwork::None),
            gateway_network: flag(needs.network_rule == TaskNetwork::Internet),
            gang: needs.gang,
            placement: needs.placement.cloned(),
            warning: needs.warning,
            reexecutions: needs.reexecutions,
            avoided_nodes: needs.avoided_nodes.map(<[_]>::to_vec),

            non_preemptible: flag(!policy.is_preemptible),
            preempts: flag(policy.preempts),
            stop_grace_ms: policy.stop_grace_ms,
            disconnect_ms: policy.disconnect_ms,
            expected_ms: policy.expected_ms,
            at_most_once: flag(policy.is_at_most_once),
            requeue: flag(policy.requeues),
            resume: flag(policy.resumes),
            allow_empty: flag(policy.allows_empty),
            keep_going: flag(policy.keeps_going),
            no_entering: flag(!policy.allows_entering),
            reproducible: flag(policy.is_reproducible),
            keep_on_cancel: flag(policy.keeps_on_cancel),
            best_effort_outputs: flag(policy.has_best_effort_outputs),
            list_changes: flag(policy.lists_changes),
            cache: flag(policy.cache != CacheUse::Off),
            read_check: policy.read_check,
            refresh: flag(policy.cache == CacheUse::Refresh),
            unproved_key: if let CacheUse::Unproved(key) = policy.cache { Some(key) } else { None },

            after_jobs: job.after_jobs.map(<[_]>::to_vec),
            after_failure: job.after_failure.map(<[_]>::to_vec),
            webhook: job.webhook.cloned(),
            description: job.description.cloned(),
            sealed_env: job.sealed_env.cloned().map(Box::new),

            listed_bytes: facts.listed_bytes,
            listed_blobs: facts.listed_blobs.map(Arc::from),
            unmet_job: facts.unmet_job,
            gang_end: facts.gang_end,
            output_bytes: facts.output_bytes,
            cached_tasks: facts.cached_tasks,
            was_empty: flag(facts.was_empty),
            retimed: flag(facts.was_retimed),
            tally: facts.tally.cloned().map(Box::new),
            cancellations: facts.cancellations.map(Arc::from),
            partial_rerun: facts.partial_rerun,
            grantor: facts.grantor.map(Box::new),
            person: facts.person.map(Box::new),

            rendezvous: attempt.rendezvous.cloned(),
            gang_names: attempt.gang_names.map(Arc::from),
            worker_name: attempt.worker_name.map(Arc::from),
            saved_state: attempt.saved_state.copied(),
            shared_card: attempt.shared_card,
            restarts: attempt.restarts,
            entered: attempt.entered,
            user: attempt.user,
        }
    }
}
