//! Options of a task: the part of its specification that later versions can extend.
//!
//! Options are tagged fields. A task with an option is placed only on workers that have its [`Ability`]. Each option also
//! has a place in the [model](super::parts).

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use grey_proof::Digest;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::abilities::{Abilities, Ability, Architecture};
use super::array_part::ArrayPart;
use super::directories::{DirectoryReference, InputDirectory};
use super::download_cache::DownloadCache;
use super::gang::{GangEnd, Rendezvous};
use super::gpu::CardPart;
use super::job_options::{AfterJob, Cancellation, JobWebhook, PartialRerun, WorkTally};
use super::links::{Placeholders, StageLinks};
use super::mounts::TaskMounts;
use super::placement::PlacementRules;
use super::read_check::ReadCheck;
use super::sandbox::TaskLimits;
use super::secrets::{SealedVariables, TaskSecrets};
use super::shell::{OfferedInput, TimeOrder};
use super::spec::{BlobReference, TaskSpec};
use super::trees::TaskTree;
use super::warning::TimeoutWarning;
use crate::model::entering::Entered;
use crate::model::ids::{AttemptId, JobId};
use crate::model::level::{COMMAND_LEVEL, LAB_LEVEL, SAFETY_LEVEL, SHELL_LEVEL};
use crate::model::tagged::tagged_fields;
use crate::model::tagged::tail::Tail;
use crate::model::unix_user::{RunAs, UnixUser};

/// Declares the options. A tag never changes its meaning or its type. Workers carry out the first list, whose tags are the
/// numbers of their abilities, ascending. Hints exclude no worker, and reach those that have their ability. The last list
/// is for the cluster alone, and is not sent to workers.
macro_rules! task_options {
    (
        workers: { $($(#[$doc:meta])* $name:ident: $kind:ty = $ability:ident, since $level:expr;)+ }
        hints: {
            $($(#[$hint_doc:meta])* $hint:ident: $hint_kind:ty = $hint_ability:ident, since $hint_level:expr;)+
        }
        cluster: {
            $($(#[$own_doc:meta])* $own_name:ident: $own_kind:ty = $own_tag:literal, since $own_level:expr;)+
        }
    ) => {
        tagged_fields! {
            pub struct TaskOptions ends TaskSpec.options {
                $($(#[$doc])* $name: $kind = const { Ability::$ability.number() }, since $level;)+
                $($(#[$hint_doc])* $hint: $hint_kind = const { Ability::$hint_ability.number() }, since $hint_level;)+
                $($(#[$own_doc])* $own_name: $own_kind = $own_tag, since $own_level;)+
            }
        }

        static NO_OPTIONS: TaskOptions = TaskOptions { $($name: None,)+ $($hint: None,)+ $($own_name: None,)+ };

        /// The options that workers have to carry out, each with its ability.
        const FOR_WORKERS: &[(&str, Ability)] = &[$((stringify!($name), Ability::$ability)),+];

        impl Abilities {
            /// The abilities of a worker that carries out all task options of this version.
            pub fn for_all_options() -> Abilities {
                [$(Ability::$ability,)+ $(Ability::$hint_ability),+].into_iter().collect()
            }
        }

        impl TaskOptions {
            /// The options that are set, and that a worker has to carry out.
            pub fn required(&self) -> RequiredOptions {
                let (mut bits, mut next) = (0, 1);
                $(
                    bits |= if self.$name.is_some() { next } else { 0 };
                    next <<= 1;
                )+
                debug_assert_eq!(next, 1 << FOR_WORKERS.len());
                RequiredOptions(bits)
            }

            /// The options for a worker with these abilities; `None` if it gets all.
            fn for_worker(&self, abilities: &Abilities) -> Option<TaskOptions> {
                let has_more = false
                    $(|| self.$own_name.is_some())+
                    $(|| (self.$hint.is_some() && !abilities.has(Ability::$hint_ability)))+;
                has_more.then(|| TaskOptions {
                    $($own_name: None,)+
                    $($hint: self.$hint.clone().filter(|_| abilities.has(Ability::$hint_ability)),)+
                    ..self.clone()
                })
            }
        }
    };
}

task_options! {
    workers: {
        /// The time between `SIGTERM` and `SIGKILL` when an attempt is stopped, in milliseconds.
        stop_grace_ms: u64 = StopGrace, since 9;
        /// Runs the task at the isolation level `limits`, with these caps.
        limits: TaskLimits = Limits, since 11;
        /// Runs the task at the isolation level `full`. Such a task also has the option `limits`.
        full_isolation: () = FullIsolation, since 17;
        /// Gives the task secrets of its tenant.
        secrets: TaskSecrets = Secrets, since 18;
        /// Shows the task these directories of its worker. Such a task also has the option `full_isolation`.
        mounts: TaskMounts = Mounts, since 18;
        /// Shows the task the content of these archives, sorted by place. Such a task also has the option
        /// `full_isolation`.
        trees: Vec<TaskTree> = Trees, since 18;
        /// Gives a task at the isolation level `full` a gateway to public addresses.
        internet: () = Internet, since 18;
        /// Gives a task at the isolation level `full` the network of its worker. Below that level it has it anyway.
        host_network: () = HostNetwork, since 18;
        /// Makes the group a part of an array: its tasks have these indexes, and the items at these positions.
        array_part: ArrayPart = ArrayPart, since 34;
        /// Directories for the working directory.
        directories: Vec<InputDirectory> = Directories, since 35;
        /// Patterns of output files that need no match.
        optional_outputs: Vec<String> = OptionalOutputs, since 35;
        /// The layers that the archive of its image names and does not contain.
        image_layers: Vec<BlobReference> = ImageLayers, since 35;
        /// Further dependencies of its stage.
        links: StageLinks = Links, since 35;
        /// Gives the task its item in variables and in words of its command.
        placeholders: Placeholders = Placeholders, since 35;
        /// Makes the group a gang of this many members.
        gang: u32 = Gang, since 35;
        /// Gives the task a directory whose last complete state its next attempt finds.
        resume: () = Resume, since 35;
        /// The task needs only a part of its 1 GPU.
        card_part: CardPart = CardPart, since 35;
        /// The addresses of the gang's members. Only assignments have it.
        rendezvous: Rendezvous = Rendezvous, since 35;
        /// The state with which the attempt begins. Only assignments have it.
        saved_state: DirectoryReference = SavedState, since 35;
        /// The GPU of which the attempt has a part, named by the first attempt on it. Only assignments have it.
        shared_card: AttemptId = SharedCard, since 35;
        /// The directory in which the program starts: one of the worker, or one below the attempt's own.
        workdir: String = Workdir, since 35;
        /// Sends the program a signal before its timeout.
        warning: TimeoutWarning = Warning, since 35;
        /// Lets an attempt return its task to the queue.
        requeue: () = Requeue, since 35;
        /// The number of earlier attempts that have run, for a task with `requeue`. Only assignments have it.
        restarts: u32 = Restarts, since 35;
        /// Gives the task the secret variables with this id.
        secret_env: Digest = SecretEnv, since 35;
        /// The program is the worker's own binary.
        own_binary: () = OwnBinary, since 35;
        /// The exact paths of the outputs in the working directory, ascending, instead of patterns. `.` is all of it.
        output_paths: Vec<String> = OutputPaths, since 35;
        /// The task does not see its position in its array, so its manifest and its cache key follow its item.
        no_index: () = NoIndex, since 36;
        /// The item also replaces placeholders in variables and in outputs.
        placeholders_everywhere: () = PlaceholdersEverywhere, since 36;
        /// The archives of its environment, the lowest first.
        environment_layers: Vec<BlobReference> = EnvironmentLayers, since 36;
        /// Runs the task as the Unix user of its submitter, at every isolation level. Only servers set it.
        run_as: RunAs = RunAs, since 36;
        /// Gives the task the `~/.cache` that earlier tasks of its submitter have left on the worker.
        download_cache: Box<DownloadCache> = DownloadCache, since SHELL_LEVEL;
        /// Keeps the task away from other attempts, from Grey's files and from the worker's account, at every isolation
        /// level. Only servers set it.
        separated: () = Separated, since SAFETY_LEVEL;
        /// Leaves a task below the isolation level `full` only its own loopback interface. The state sets it.
        closed_network: () = ClosedNetwork, since SAFETY_LEVEL;
        /// Leaves a task below the isolation level `full` only a gateway to public addresses. The state sets it.
        gateway_network: () = GatewayNetwork, since SAFETY_LEVEL;
        /// Its client has data on standard input.
        offered_input: OfferedInput = OfferedInput, since COMMAND_LEVEL;
        /// The first of its `environment_layers` is an index of archives with this size together. Only servers set it.
        environment_parts: u64 = EnvironmentParts, since COMMAND_LEVEL;
    }
    hints: {
        /// The task names its CPUs, so the thread pools of its programs get that size.
        sized_pools: () = SizedPools, since 35;
        /// The cluster takes a directory in place of more output files than a result lists.
        large_outputs: () = LargeOutputs, since 35;
        /// The result of a cached task says what it has read, and on which architecture.
        read_check: ReadCheck = ReadCheck, since 36;
        /// The task's standard input is a socket that brings the connections of its tenant.
        channel: () = Channel, since 36;
        /// The Unix user of a task that is separated, or at the isolation level `full`. Only assignments have it.
        user: UnixUser = User, since 36;
        /// The report of a cancelled attempt has its output files. The cluster refuses it as a result all the same.
        keep_on_cancel: () = KeepOnCancel, since 36;
        /// The worker gives each attempt a token of the API.
        api_access: () = ApiAccess, since 36;
        /// The name that the cluster has for the attempt's worker. Only assignments have it.
        worker_name: Arc<str> = WorkerName, since 36;
        /// The names of the workers of the gang's members, by rank. Only assignments have it.
        gang_names: Arc<[Arc<str>]> = GangNames, since 36;
        /// The modification times of its input files and of the entries of its directories.
        input_times: Box<BlobReference> = InputTimes, since SHELL_LEVEL;
        /// Its result lists the paths that it has removed from its project, and the times of its output files.
        list_changes: () = ListChanges, since SHELL_LEVEL;
        /// Output files that cannot be kept are dropped with a note, and do not fail the attempt.
        best_effort_outputs: () = BestEffortOutputs, since SHELL_LEVEL;
        /// An input of its stage has the path [`IN_PLACE`](crate::IN_PLACE).
        inputs_in_place: () = InputsInPlace, since SHELL_LEVEL;
        /// An attempt that may have started is not repeated, unless it was preempted or its user has requeued it.
        at_most_once: () = AtMostOnce, since LAB_LEVEL;
        /// The submitter within the tenant. Only servers set it. An assignment lacks it if the task must get new files.
        person: Box<Digest> = Person, since SAFETY_LEVEL;
        /// The inputs that only their owner may use. With it, even if it is empty, a result names its private outputs.
        private_inputs: Arc<[String]> = PrivateInputs, since COMMAND_LEVEL;
        /// The order of `input_times`. Only a cached task has it, and must have it to get these times.
        time_order: Box<TimeOrder> = TimeOrder, since COMMAND_LEVEL;
        /// Paths that its submitter has and the task lacks. A watched attempt that looks for one of them fails.
        absent_files: Arc<[String]> = AbsentFiles, since COMMAND_LEVEL;
        /// The directories above its output patterns exist before it starts.
        output_directories: () = OutputDirectories, since COMMAND_LEVEL;
        /// It names no outputs, so it keeps all that it writes, and fails if that is impossible.
        keep_all: () = KeepAll, since COMMAND_LEVEL;
    }
    cluster: {
        /// Nodes and owners on which the task must not run, as ascending digests of parties. The re-executions of one
        /// task also avoid one another: an assignment adds its party to the others, and its loss removes it.
        avoided_nodes: Vec<Digest> = 3, since 14;
        /// The number of re-executions that verify the task's result at its end.
        reexecutions: u16 = 4, since 14;
        /// The jobs that the whole job waits for, ascending. The first group of a job has them.
        after_jobs: Vec<AfterJob> = 15, since 19;
        /// The job whose result cancelled the whole job. The state sets it in the first group.
        unmet_job: JobId = 16, since 19;
        /// The webhook of the job. Only the first group of tasks has it.
        webhook: JobWebhook = 18, since 19;
        /// The size of the files that only the job's lists of items name. The proposer sets it in the first group,
        /// because the state cannot read lists.
        listed_bytes: u64 = 19, since 28;
        /// A fixed tolerance of each attempt for lost contact, in milliseconds.
        disconnect_ms: u64 = 21, since 35;
        /// The largest blobs that only the job's lists and directories name. `listed_bytes` then has the others.
        listed_blobs: Arc<[BlobReference]> = 25, since 35;
        /// The size of the job's logs and that of its output files. The state sets them in the first group of its record.
        output_bytes: (u64, u64) = 26, since 35;
        /// The task is looked up in the result cache before it is placed.
        cache: () = 29, since 35;
        /// The number of the job's cache hits. The state sets it in the first group of its record.
        cached_tasks: u64 = 30, since 35;
        /// No other task preempts its attempts.
        non_preemptible: () = 37, since 35;
        /// The task may preempt attempts of its own tenant that have a lower priority.
        preempts: () = 38, since 35;
        /// Words that the model of its GPUs must have.
        gpu_model: String = 39, since 35;
        /// The least memory of each of its GPUs, in bytes.
        gpu_memory_bytes: u64 = 40, since 35;
        /// The result of its gang. The state sets it.
        gang_end: GangEnd = 41, since 35;
        /// The variables of `secret_env`. Only submissions have it, in the first group with that id.
        sealed_env: Box<SealedVariables> = 48, since 35;
        /// Those of `after_jobs` that must not succeed, ascending.
        after_failure: Vec<JobId> = 49, since 35;
        /// The lookup of a task with `cache` misses, so that its result replaces an earlier one.
        refresh: () = 51, since 35;
        /// The task holds a client's own result as its standard input, and has this key in the cache.
        unproved_key: Digest = 52, since 35;
        /// An array over output files succeeds if there are none.
        allow_empty: () = 55, since 36;
        /// An array over output files does not count as complete if a task before it did not succeed. Its links let it
        /// run on the files of the others.
        keep_going: () = 56, since 36;
        /// The array had no items, so the task that stands for it has succeeded without an attempt. The state sets it.
        was_empty: () = 57, since 36;
        /// The job repeats only a part of another one. The proposer sets it.
        partial_rerun: PartialRerun = 58, since 36;
        /// Nobody may enter its attempts.
        no_entering: () = 59, since 36;
        /// The timeout of a cached task with `warning` was changed, in this group. The state sets it.
        retimed: () = 60, since 36;
        /// Asks for the flags of the statement, and says whether the attempt begins as entered. No group has it: the
        /// state adds it to the assignments of workers with [`Ability::TrackEntering`].
        entered: Entered = 61, since 36;
        /// The task has the same result on every worker, so samples may check it.
        reproducible: () = 62, since 36;
        /// The submitter's count of the job's work. The state sets it in the first group.
        tally: Box<WorkTally> = 72, since 36;
        /// The token from which a task with `api_access` has its right. Only submissions have it.
        grantor: Box<Digest> = 79, since 36;
        /// The CPU that its worker must have.
        architecture: Architecture = 69, since 36;
        /// Further rules for its worker, and for those of its gang.
        placement: Arc<PlacementRules> = 81, since 36;
        /// The people who have cancelled tasks of this group, earliest first. The state sets it.
        cancellations: Arc<[Cancellation]> = 91, since LAB_LEVEL;
        /// The way in which a client has made the job. The cluster does not read it. Only the first group has it.
        description: Arc<str> = 120, since COMMAND_LEVEL;
        /// The time that the task is expected to need, in place of its timeout, in milliseconds. 0 if it is unknown.
        expected_ms: u64 = 121, since COMMAND_LEVEL;
    }
}

/// A set of the options that workers carry out, with a bit for each. The planner compares these sets often.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequiredOptions(u64);

const _: () = assert!(FOR_WORKERS.len() < u64::BITS as usize);

impl RequiredOptions {
    /// The name and the ability of each option, ascending by tag.
    pub fn iter(self) -> impl Iterator<Item = (&'static str, Ability)> {
        let mut bits = self.0;
        core::iter::from_fn(move || {
            let lowest = FOR_WORKERS.get(bits.trailing_zeros() as usize)?;
            bits &= bits - 1;
            Some(*lowest)
        })
    }
}

/// The options of a specification. They take more memory than all of its other fields, so they are absent while none is
/// set, and specifications share them until one writes.
#[derive(Debug, Clone, Default)]
pub struct SpecOptions(Option<Arc<TaskOptions>>);

impl SpecOptions {
    /// Drops this copy for the first equal one among `known`.
    pub fn share<'a>(&mut self, known: impl IntoIterator<Item = &'a SpecOptions>) {
        if self.0.is_some()
            && let Some(equal) = known.into_iter().find(|known| **known == *self)
        {
            self.clone_from(equal);
        }
    }
}

impl From<TaskOptions> for SpecOptions {
    fn from(options: TaskOptions) -> SpecOptions {
        SpecOptions((!options.is_empty()).then(|| Arc::new(options)))
    }
}

impl Deref for SpecOptions {
    type Target = TaskOptions;

    fn deref(&self) -> &TaskOptions {
        self.0.as_deref().unwrap_or(&NO_OPTIONS)
    }
}

impl DerefMut for SpecOptions {
    fn deref_mut(&mut self) -> &mut TaskOptions {
        Arc::make_mut(self.0.get_or_insert_default())
    }
}

impl PartialEq for SpecOptions {
    fn eq(&self, other: &SpecOptions) -> bool {
        core::ptr::eq::<TaskOptions>(&**self, &**other) || **self == **other
    }
}

impl Eq for SpecOptions {}

impl Serialize for SpecOptions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (**self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SpecOptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SpecOptions, D::Error> {
        TaskOptions::deserialize(deserializer).map(SpecOptions::from)
    }
}

impl TaskOptions {
    /// Whether an attempt needs the key of the secrets.
    pub fn has_secrets(&self) -> bool {
        self.secrets.is_some() || self.secret_env.is_some()
    }

    /// Whether no option is set.
    pub fn is_empty(&self) -> bool {
        Tail::is_empty(self)
    }
}

impl TaskSpec {
    /// The specification as a worker with these abilities gets it.
    pub(crate) fn for_worker(self: Arc<TaskSpec>, abilities: &Abilities) -> Arc<TaskSpec> {
        match self.options.for_worker(abilities) {
            Some(options) => Arc::new(TaskSpec { options: options.into(), ..self.as_ref().clone() }),
            None => self,
        }
    }
}

/// The options of a list of specifications. They are stored behind the list, each with the index of its specification.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(transparent)]
pub struct ListedOptions(Vec<(u32, SpecOptions)>);

/// Shares equal neighbours while it reads. An allocator keeps the memory of a large batch's copies after they are freed.
impl<'de> Deserialize<'de> for ListedOptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ListedOptions, D::Error> {
        deserializer.deserialize_seq(ListedOptions::default())
    }
}

impl<'de> Visitor<'de> for ListedOptions {
    type Value = ListedOptions;

    fn expecting(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        formatter.write_str("a list of options")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<ListedOptions, A::Error> {
        while let Some((place, mut options)) = list.next_element::<(u32, SpecOptions)>()? {
            options.share(self.0.last().map(|(_, previous)| previous));
            self.0.push((place, options));
        }
        Ok(self)
    }
}

impl ListedOptions {
    pub fn of<'a>(specs: impl Iterator<Item = &'a TaskSpec>) -> ListedOptions {
        let listed = (0..).zip(specs).filter(|(_, spec)| !spec.options.is_empty());
        ListedOptions(listed.map(|(place, spec)| (place, spec.options.clone())).collect())
    }

    /// Whether no specification has an option.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Restores the options of each specification. Returns `None` if the options are empty, or are not exactly those
    /// that [`ListedOptions::of`] would return for the result.
    pub fn put_into<'a>(self, specs: impl Iterator<Item = &'a mut TaskSpec>) -> Option<()> {
        if self.is_empty() {
            return None;
        }
        let mut specs = (0..).zip(specs);
        for (place, options) in self.0 {
            let (_, spec) = specs.find(|(number, _)| *number == place)?;
            if options.is_empty() {
                return None;
            }
            spec.options = options;
        }
        Some(())
    }
}
