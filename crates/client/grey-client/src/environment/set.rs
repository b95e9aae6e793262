//! The environments of a job. Tasks that ask for the same one share its build.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use grey_api::{BlobRequest, Client, JobRequest, TaskRequest, calls};
use grey_environment::{Additions, Audit, Kind, SignedBuild, Source};
use grey_files::Walk;
use grey_proof::Digest;
use grey_taskfile::{EnvironmentChoice, Prepared, WantedEnvironment};

use super::audit::Comparison;
use super::builder::{Builder, Mode, Site};
use super::layers::Layers;
use super::recipe::{Built, Recipe};
use super::{local, placement, source};
use crate::connection::session::Target;
use crate::error::Error;
use crate::files::local_inputs::Reading;
use crate::{NoticeKind, Reporter, harmless};

/// The user's choices for the builds of environments.
pub struct BuildSettings {
    /// Whether environments are built again, with new versions of unpinned requirements.
    pub refresh: bool,
    pub network: Option<String>,
    pub variables: BTreeMap<String, String>,
}

/// An environment, and the tasks that get it.
struct Shared {
    /// `None` for the one on this machine, and for a setup alone.
    source: Option<Source>,
    /// The command of its first task.
    command: Vec<String>,
    walk: Walk,
    /// Positions in the job.
    tasks: Vec<usize>,
}

/// The environments that the tasks of a job ask for, and do not have yet.
pub struct Environments {
    /// By the wish and the file that it leads to, which can depend on the command.
    all: BTreeMap<(WantedEnvironment, Option<(PathBuf, Additions)>), Shared>,
    rehashes: bool,
    is_like_shell: bool,
}

impl Environments {
    /// Checks the sources of the environments that a job asks for.
    pub fn of(prepared: &Prepared, reading: &Reading) -> Result<Environments, Error> {
        Environments::find(prepared, reading.rehashes(), true)
    }

    /// The same for a verdict, which depends only on the files.
    pub fn of_files(prepared: &Prepared) -> Result<Environments, Error> {
        Environments::find(prepared, false, false)
    }

    fn find(prepared: &Prepared, rehashes: bool, follows_shell: bool) -> Result<Environments, Error> {
        let mut all = BTreeMap::new();
        for (position, wanted) in &prepared.environments {
            let command = prepared.request.tasks.get(*position).map_or(&[][..], |task| &task.command);
            let source = source::find(wanted, command, follows_shell)?;
            let is_of_machine = match &wanted.choice {
                EnvironmentChoice::Local => true,
                // The shell's variables lead to it. Only a path in the project needs a layer.
                EnvironmentChoice::InPlace(prefix) => prefix.starts_with(source::root_of(wanted)),
                _ => false,
            };
            if source.is_none() && !is_of_machine && wanted.setup.is_none() {
                continue;
            }
            let found = source.as_ref().map(|source| (source.file.clone(), source.additions.clone()));
            let shared = all.entry((wanted.clone(), found)).or_insert_with(|| Shared {
                source,
                command: command.to_vec(),
                walk: prepared.inputs.walk_of(wanted.project.as_deref().unwrap_or(Path::new(""))),
                tasks: Vec::new(),
            });
            shared.tasks.push(*position);
        }
        Ok(Environments { all, rehashes, is_like_shell: prepared.is_like_shell })
    }

    /// Builds them for this minor version of Python. Conda and pixi take theirs from their dependencies.
    pub fn choose_python(&mut self, version: &str) {
        for ((mut wanted, file), shared) in core::mem::take(&mut self.all) {
            let is_free =
                shared.source.as_ref().is_some_and(|source| !matches!(source.kind, Kind::Pixi | Kind::Conda));
            if is_free && !wanted.python.as_ref().is_some_and(|own| is_version_of(own, version)) {
                wanted.python = Some(version.to_owned());
            }
            self.all.insert((wanted, file), shared);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Checks their files and names them, without a cluster.
    pub fn describe(&self, target: &Target, reporter: &dyn Reporter) -> Result<(), Error> {
        for ((wanted, _), Shared { source, walk, .. }) in &self.all {
            let path = match (source, &wanted.choice) {
                (Some(source), _) => {
                    Recipe::read(source, wanted, walk, target.is_local(), false)?;
                    Some(source.file.clone())
                }
                (None, EnvironmentChoice::Local) => Some(local::find(wanted, false)?.prefix),
                (None, EnvironmentChoice::InPlace(prefix)) => Some(prefix.clone()),
                (None, _) => None,
            };
            if let Some(path) = path {
                reporter
                    .note(&format!("the environment comes from {}", harmless(&path.display().to_string())));
            }
            if let Some(setup) = &wanted.setup {
                reporter
                    .note(&format!("tasks get the files of `{}`", harmless(&source::setup_of(setup).line())));
            }
        }
        Ok(())
    }

    /// Gives their tasks a layer that stands for their environment: a verifier cannot know the digests of a build.
    pub fn stand_in(&self, request: &mut JobRequest) {
        for (number, shared) in self.all.values().enumerate() {
            let layer = BlobRequest { digest: stand_in(number).to_string(), size_bytes: 1 };
            for position in &shared.tasks {
                request
                    .tasks
                    .get_mut(*position)
                    .into_iter()
                    .for_each(|task| task.environment_layers = vec![layer.clone()]);
            }
        }
    }

    /// Compares the builds of some layers with the environment that has this stand-in, and returns its file, too. `None`
    /// for the environment of this machine, unless it has a setup.
    pub fn audit(
        &self,
        own: &Digest,
        layers: &[Digest],
        builds: &[SignedBuild],
        documents: &BTreeMap<Digest, Vec<u8>>,
    ) -> Result<Option<(PathBuf, Audit)>, Error> {
        let found = self.all.iter().enumerate().find(|(number, _)| stand_in(*number) == *own);
        let Some((_, ((wanted, _), Shared { source, command, walk, .. }))) = found else { return Ok(None) };
        if source.is_none() && wanted.setup.is_none() {
            return Ok(None);
        }
        Comparison { wanted, command, walk, builds, documents }.run(source.as_ref(), layers).map(Some)
    }

    /// Builds the environments that the cluster lacks, and gives the tasks their layers. Images must have been sent.
    pub async fn provide(
        &self,
        request: &mut JobRequest,
        settings: &BuildSettings,
        target: &Target,
        client: &Client,
        reporter: &dyn Reporter,
    ) -> Result<Vec<Built>, Error> {
        if settings.refresh && self.is_empty() {
            reporter.note("--refresh-environment has no effect, because no task has an environment");
        }
        let mode = if settings.refresh { Mode::Refresh } else { Mode::Build };
        self.fill(request, settings, mode, target, client, reporter).await
    }

    /// Like [`Environments::provide`], but fails instead of building.
    pub async fn look_up(
        &self,
        request: &mut JobRequest,
        settings: &BuildSettings,
        target: &Target,
        client: &Client,
        reporter: &dyn Reporter,
    ) -> Result<(), Error> {
        if settings.refresh && !self.is_empty() {
            return Err(Error::failed("the environment would be built again"));
        }
        self.fill(request, settings, Mode::LookUp, target, client, reporter).await.map(drop)
    }

    async fn fill(
        &self,
        request: &mut JobRequest,
        settings: &BuildSettings,
        mode: Mode,
        target: &Target,
        client: &Client,
        reporter: &dyn Reporter,
    ) -> Result<Vec<Built>, Error> {
        if self.is_empty() {
            return Ok(Vec::new());
        }
        let capacity = client.call(calls::get_capacity().tenant(request.tenant.as_deref())).await?;
        let (tenant, allows_host_network, mut all) = (&capacity.tenant, capacity.host_network, Vec::new());
        let has_command_level = capacity.environment_parts;
        let site = Site { target, client, tenant, allows_host_network, has_command_level, mode, reporter };
        for ((wanted, _), Shared { source, walk, tasks, .. }) in &self.all {
            let is_copy = wanted.choice == EnvironmentChoice::Local;
            if is_copy && !(wanted.extras.is_empty() && wanted.groups.is_empty()) {
                reporter.notify(
                    NoticeKind::SettingIgnored,
                    "the local environment is sent as it is; extras and groups add nothing to it",
                );
            }
            let mut by_placement: Vec<(TaskRequest, Built)> = Vec::new();
            let has_gpus = tasks.iter().filter_map(|position| request.tasks.get(*position)).any(wants_gpu);
            let layers = Layers {
                wanted,
                source: source.as_ref(),
                walk,
                has_gpus,
                has_launchers: self.is_like_shell,
                rehashes: self.rehashes,
            };
            for position in tasks {
                let Some(task) = request.tasks.get_mut(*position) else { continue };
                if is_copy {
                    local::check_architecture(task, &capacity)?;
                }
                let mut placement = TaskRequest::default();
                if source.is_some() || wanted.setup.is_some() {
                    placement = placement::of(task, &capacity, settings.network.as_deref());
                    placement.env.clone_from(&settings.variables);
                }
                let built = match by_placement.iter().position(|(known, _)| *known == placement) {
                    Some(known) => by_placement.swap_remove(known).1,
                    None => layers.get(Builder::new(site, placement.clone(), task.memory_bytes)).await?,
                };
                task.environment_layers.clone_from(&built.environment_layers);
                task.architecture = built.architecture.clone().or(task.architecture.take());
                by_placement.push((placement, built));
            }
            all.extend(by_placement.into_iter().map(|(_, built)| built));
        }
        Ok(all)
    }
}

/// Whether a version such as `3.12.4` belongs to a minor one such as `3.12`.
pub fn is_version_of(version: &str, minor: &str) -> bool {
    version.strip_prefix(minor).is_some_and(|rest| !rest.starts_with(|next: char| next.is_ascii_digit()))
}

fn stand_in(number: usize) -> Digest {
    Digest::of(&number.to_le_bytes())
}

fn wants_gpu(task: &TaskRequest) -> bool {
    grey_request::devices(task).unwrap_or_default().0.iter().any(|kind| kind.name == "gpu")
}
