//! The key of a task in the result cache. It covers the task's [`Work`] by its manifest, and its [`Needs`] by a
//! *selection*. Stored results have these keys, so a further need counts only while it is set.

use grey_proof::provenance::ManifestDigests;
use grey_proof::{Digest, DigestBuilder};
use serde::Serialize;

use super::gpu::GpuNeeds;
use super::manifest::Definition;
use super::network::TaskNetwork;
use super::parts::{Needs, Work};
use super::read_check::ReadCheck;
use super::shell::OfferedInput;
use super::spec::{ExecutorKind, TaskSpec};
use crate::model::ids::TenantId;

fn encoded(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).unwrap_or_default()
}

/// One thing that selects a task's result.
#[derive(Debug, PartialEq, Eq)]
struct Factor {
    /// The explanation of a miss that it causes.
    difference: &'static str,
    /// `None` while it is not set.
    value: Option<Vec<u8>>,
}

impl Factor {
    fn new(difference: &'static str, value: Option<impl Serialize>) -> Factor {
        Factor { difference, value: value.as_ref().map(encoded) }
    }
}

/// The parts of a task that select its result, and that its manifest lacks.
#[derive(Debug)]
pub struct Selection {
    /// These count in every key, in this order.
    always: [Factor; 6],
    secret_env: Factor,
    /// Each of these counts under its name.
    if_set: [(&'static str, Factor); 14],
}

/// The parts of a cluster that select the result of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Circumstances {
    pub tenant: TenantId,
    /// The version of each of its secrets, and the time of that version.
    pub secrets: Vec<Option<(u64, u64)>>,
}

impl Selection {
    pub fn of(spec: &TaskSpec) -> Selection {
        let Needs {
            resources,
            sized_pools,
            devices,
            gpu: GpuNeeds { part, model, memory_bytes },
            constraints,
            placement,
            architecture,
            isolation,
            is_separated,
            network_rule,
            gang,
            warning,
            reexecutions,
            avoided_nodes,
        } = spec.needs();
        // The manifest has the rest of the work.
        let Work { executor, secret_env, offered_input, private_inputs, .. } = spec.work();
        let private_inputs = private_inputs.filter(|paths| !paths.is_empty());
        // The secrets of a build are credentials of indexes. They expire within hours, and select no package.
        let is_build = spec.builds_environment() && spec.policy().read_check == Some(ReadCheck::Off);
        let secret_env = secret_env.filter(|_| !is_build);
        // Its secrets and its network let a submitter choose its result, which others would then run.
        let owner = if spec.runs_setup() { spec.options.person.as_deref() } else { None };
        // The warning comes a fixed time before the timeout, so the timeout decides how far the program gets.
        let warning = warning.map(|warning| (warning, spec.policy().timeout_ms));
        // Models match in any case.
        let model = model.map(str::to_ascii_lowercase);
        // At `full`, a task sees the same files whoever has submitted it.
        let separated = (is_separated && !isolation.is_full()).then_some(());
        let network_rule = Some(network_rule).filter(|rule| *rule != TaskNetwork::Host);
        let isolation = (isolation.limits(), isolation.is_full());
        Selection {
            always: [
                Factor::new("it asks for other resources", Some(resources)),
                Factor::new("it asks for other devices", Some(devices)),
                Factor::new("it has other constraints", Some(constraints)),
                Factor::new("it has a different isolation level or different limits", Some(isolation)),
                Factor::new("it asks for other resources", Some(sized_pools)),
                Factor::new("it has another setting of `verify`", Some(reexecutions)),
            ],
            secret_env: Factor::new("it has other secret variables", secret_env),
            if_set: [
                (
                    "noop",
                    Factor::new("it has another executor", (executor == ExecutorKind::Noop).then_some(())),
                ),
                ("gpu_part", Factor::new("it asks for another part of a GPU", part.map(|part| part.milli))),
                ("gpu_model", Factor::new("it asks for another GPU model", model)),
                ("gpu_memory", Factor::new("it asks for another amount of GPU memory", memory_bytes)),
                ("gang", Factor::new("its gang has another size", gang)),
                ("warning", Factor::new("its timeout, or the warning before it, is different", warning)),
                ("placement", Factor::new("it has other constraints", placement)),
                ("avoided_nodes", Factor::new("it avoids other workers", avoided_nodes)),
                ("architecture", Factor::new("it asks for another CPU architecture", architecture)),
                ("separated", Factor::new("only one of them is separated from other tasks", separated)),
                ("network_rule", Factor::new("its tenant has another network rule", network_rule)),
                (
                    "offered_input",
                    Factor::new("only one of them had a file or pipe as standard input", offered_input),
                ),
                ("private_inputs", Factor::new("other inputs are private", private_inputs)),
                ("owner", Factor::new("the setup is that of another person", owner)),
            ],
        }
    }

    pub fn digest(&self, circumstances: &Circumstances) -> Digest {
        let Circumstances { tenant, secrets } = circumstances;
        // The keys of stored results have an empty list at this place.
        let architectures: &[u16] = &[];
        let mut first = encoded(tenant);
        first.extend(self.always.iter().flat_map(|factor| factor.value.iter().flatten()));
        first.extend(encoded(&(architectures, secrets)));
        let mut hash = DigestBuilder::domain("grey/selection/v1");
        hash.field(&first);
        self.secret_env.value.iter().for_each(|id| hash.field(id));
        for (name, factor) in &self.if_set {
            if let Some(value) = &factor.value {
                hash.field(name.as_bytes());
                hash.field(value);
            }
        }
        hash.finish()
    }

    fn factors(&self) -> impl Iterator<Item = &Factor> {
        self.always.iter().chain([&self.secret_env]).chain(self.if_set.iter().map(|(_, factor)| factor))
    }

    /// The ways in which it differs from another one, for people.
    pub fn differences(&self, other: &Selection) -> Vec<&'static str> {
        let mut found = Vec::new();
        for (own, other) in self.factors().zip(other.factors()) {
            if own != other && !found.contains(&own.difference) {
                found.push(own.difference);
            }
        }
        found
    }
}

impl Definition {
    /// The key of a task of this group. It begins with a digest of the group and with the task's index, so the keys of
    /// an array are neighbours in the index of the cache.
    pub fn cache_key(&self, selection: &Digest, index: u32, manifest: &ManifestDigests) -> Digest {
        let digest = |parts: &[Digest]| {
            let mut hash = DigestBuilder::domain("grey/cache/v1");
            parts.iter().chain([selection]).for_each(|part| hash.field(&part.0));
            hash.finish()
        };
        let (of_group, mut key) = (digest(&self.digests()), digest(&[manifest.program, manifest.inputs]));
        let beginning = of_group.0.into_iter().take(8).chain(index.to_be_bytes());
        key.0.iter_mut().zip(beginning).for_each(|(byte, own)| *byte = own);
        key
    }
}

impl Work<'_> {
    /// An input whose data no key can cover, if the task has one.
    pub fn uncovered_input(&self) -> Option<&'static str> {
        let Work {
            secrets,
            secret_env,
            workdir,
            mounts,
            network,
            channel,
            api_access,
            download_cache,
            input_times,
            time_order,
            offered_input,
            // The key has them.
            private_inputs: _,
            // Like the other programs of the worker.
            own_binary: _,
            // These are text, or have digests.
            executor: _,
            command: _,
            run_as: _,
            environment: _,
            stdin: _,
            files: _,
            directories: _,
            trees: _,
            image_layers: _,
            environment_layers: _,
            environment_parts: _,
            outputs: _,
            optional_outputs: _,
            output_paths: _,
            large_outputs: _,
            output_directories: _,
            keep_all: _,
            absent_files: _,
            array_part: _,
            inputs_in_place: _,
            placeholders: _,
            placeholders_everywhere: _,
            no_index: _,
            links: _,
        } = self;
        if secrets.is_some() || secret_env.is_some() {
            Some("secrets")
        } else if workdir.is_some_and(|path| path.starts_with('/')) {
            Some("a directory of the worker")
        } else if *channel {
            Some("a channel")
        } else if *api_access {
            Some("access to the API")
        } else if download_cache.is_some() {
            Some("a download cache")
        } else if *offered_input == Some(OfferedInput::Streamed) {
            Some("streamed input")
        } else if input_times.is_some() && time_order.is_none() {
            Some("the times of its inputs")
        } else if mounts.is_some() {
            Some("mounts")
        } else {
            (*network != TaskNetwork::None).then_some("a network")
        }
    }
}
