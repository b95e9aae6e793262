//! An environment from a file: finds the file, and builds its layers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use grey_api::{BlobRequest, TaskResult};
use grey_environment::installed::Installed;
use grey_environment::project::{NEEDS, ProjectBuild};
use grey_environment::{
    Audit, Auditor, Choices, Doubt, EarlierPython, GpuDetection, Kind, Plan, REPORT_FILE, RESOLUTION_FILE,
    Report, Selection, Settings, SignedBuild, Source,
};
use grey_files::Walk;
use grey_inputs::Inputs;
use grey_proof::Digest;
use grey_taskfile::{EnvironmentChoice, WantedEnvironment};
use serde::Serialize;

use super::builder::{Builder, Mode, Site};
use super::progress::end_of;
use super::versions::{Record, have_changed};
use crate::error::Error;
use crate::files::upload;
use crate::outcome::outcome;
use crate::system::cache_directory;
use crate::units::{shown_size, shown_time};
use crate::{NoticeKind, Reporter, harmless};

/// An environment that the cluster has.
#[derive(Clone, Serialize)]
pub struct Built {
    pub environment_layers: Vec<BlobRequest>,
    pub architecture: Option<String>,
    /// The directory that tasks must get as their project, if a layer has its packages.
    pub project: Option<PathBuf>,
    pub python: Option<String>,
    /// The lock file, or the directory of the local environment.
    pub source: PathBuf,
    #[serde(skip)]
    pub evidence: Evidence,
}

/// The facts about a build that matter for a bundle.
#[derive(Clone, Default)]
pub struct Evidence {
    /// The tasks that have built it.
    pub builds: Vec<String>,
    /// The local files that they have read.
    pub files: Vec<PathBuf>,
    /// The gaps that a reader will find, each as a phrase.
    pub gaps: Vec<String>,
}

/// A mistake in the user's files or settings.
pub(super) fn wrong(error: impl std::fmt::Display) -> Error {
    Error::usage(Vec::from_iter(error.to_string().lines().map(harmless)).join("\n"))
}

pub fn file_name(path: &Path) -> String {
    harmless(&path.file_name().unwrap_or_default().to_string_lossy())
}

/// A manifest alone locks nothing, but that of a workspace's member has a lock file above it.
/// `environment.yml` and `pylock.toml` count only for tasks that ask for an environment.
fn is_locked(Source { file, root, kind }: &Source) -> bool {
    let mut above = file.ancestors().take_while(|directory| directory.starts_with(root));
    !(file.ends_with("pyproject.toml")
        || file.ends_with("pixi.toml")
        || matches!(kind, Kind::Conda | Kind::Pylock))
        || above.any(|directory| directory.join("uv.lock").is_file())
}

/// The file of a task's environment; `None` if it needs none.
pub(super) fn source(wanted: &WantedEnvironment, command: &[String]) -> Result<Option<Source>, Error> {
    let project = wanted.project.as_deref();
    let found = || Source::find(&wanted.directory, project, command).map_err(wrong);
    match &wanted.choice {
        EnvironmentChoice::Local => Ok(None),
        EnvironmentChoice::IfLocked => {
            let found =
                found().map_err(|error| error.hint("`environment = \"none\"` runs tasks without one"))?;
            Ok(found.filter(is_locked))
        }
        EnvironmentChoice::IfAtTop => {
            let top = project.unwrap_or(&wanted.directory);
            let found = Source::find(top, Some(top), &[]).map_err(wrong);
            found.map_err(|error| error.hint("--environment none runs the task without one"))
        }
        EnvironmentChoice::Auto => found()?.map(Some).ok_or_else(|| {
            let directory = wanted.directory.canonicalize().unwrap_or_default();
            wrong(format!(
                "there is no uv.lock, pixi.lock or requirements.txt, nor another file of packages, for {}",
                directory.display()
            ))
            .hint("`uv lock` writes one; --environment also takes the path of a file, `local` or `none`")
        }),
        EnvironmentChoice::File(file) => {
            let real = file.canonicalize().map_err(|error| {
                wrong(format!("cannot read the environment {}: {error}", file.display())).hint(
                    "an environment is `auto`, `local`, `none` or the path of a file; --env sets a variable",
                )
            })?;
            let around = project
                .filter(|project| project.canonicalize().is_ok_and(|project| real.starts_with(project)));
            Source::at(file, around).map(Some).map_err(wrong)
        }
    }
}

fn selection(wanted: &WantedEnvironment) -> Selection {
    Selection {
        extras: wanted.extras.clone(),
        groups: wanted.groups.clone(),
        all_packages: wanted.all_packages,
    }
}

fn choices(wanted: &WantedEnvironment) -> Choices {
    let WantedEnvironment { python, index_strategy, tools, .. } = wanted.clone();
    Choices { selection: selection(wanted), python, index_strategy, tools, earlier: None }
}

/// The walk that finds the files for the builds of a project.
fn walk_of(walk: &Walk, is_sent: bool) -> Walk {
    Walk { is_confined: walk.is_confined || !is_sent, ..walk.clone() }
}

/// Compares the builds of some layers with the files of a source. No setting of this machine counts.
pub(super) fn audit(
    source: &Source,
    wanted: &WantedEnvironment,
    walk: &Walk,
    layers: &[Digest],
    builds: &[SignedBuild],
    documents: &BTreeMap<Digest, Vec<u8>>,
) -> Result<Audit, Error> {
    let has_project = is_sent(source, wanted);
    let walk = &walk_of(walk, has_project);
    // No build makes the layer of launchers. Its bytes follow from the source, so they must never change.
    let launchers = grey_environment::launchers(source, &selection(wanted), has_project).ok();
    let launchers = Vec::from_iter(launchers.map(|archive| Digest::of(&archive)));
    let layers = layers.strip_suffix(launchers.as_slice()).unwrap_or(layers);
    Auditor { source, choices: &choices(wanted), walk, has_project, builds, documents }
        .audit(layers)
        .map_err(wrong)
}

/// Whether tasks get the project of their environment's source.
fn is_sent(source: &Source, wanted: &WantedEnvironment) -> bool {
    wanted
        .project
        .as_ref()
        .is_some_and(|project| project.canonicalize().is_ok_and(|real| real == source.root))
}

/// Uploads the layer for scripts that start their own environment.
pub(super) async fn send_launchers(
    source: &Source,
    wanted: &WantedEnvironment,
    site: Site<'_>,
) -> Result<BlobRequest, Error> {
    let archive =
        grey_environment::launchers(source, &selection(wanted), is_sent(source, wanted)).map_err(wrong)?;
    let mut inputs = Inputs::default();
    let layer = inputs.add_bytes(archive);
    if site.mode != Mode::LookUp {
        upload::send(&inputs, site.client, site.reporter).await?;
    }
    Ok(layer)
}

/// The steps that make an environment.
pub(super) struct Recipe<'a> {
    source: &'a Source,
    plan: Plan,
    /// Finds the dependencies that only the project's code can tell, as with `setup.py`.
    metadata: Option<ProjectBuild>,
    project: Option<ProjectBuild>,
}

impl<'a> Recipe<'a> {
    /// Reads the files of an environment. `walk` finds those of its project.
    pub(super) fn read(
        source: &'a Source,
        wanted: &WantedEnvironment,
        walk: &Walk,
        is_local_cluster: bool,
        refreshes: bool,
    ) -> Result<Recipe<'a>, Error> {
        let earlier = Record::of_python(&source.file).read().filter(|_| !refreshes);
        let earlier = earlier.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let choices = Choices { earlier, ..choices(wanted) };
        let settings = Settings::of_user(is_local_cluster).map_err(wrong)?;
        let mut plan = grey_environment::plan(source, &choices, &settings).map_err(wrong)?;
        let is_of_uv_lock = source.kind == Kind::Uv && is_locked(source);
        if !is_of_uv_lock && !matches!(wanted.choice, EnvironmentChoice::File(_)) {
            plan.warnings.extend(source.better_files().first().map(|other| {
                format!(
                    "the environment comes from {}, not from {other}; name either in --environment or in the project's defaults",
                    file_name(&source.file)
                )
            }));
        }
        let is_sent = is_sent(source, wanted);
        let notes = cache_directory().map(|cache| cache.join("builds"));
        let walk = &walk_of(walk, is_sent);
        let with_code = |step| ProjectBuild::plan(source, step, walk, notes.as_deref()).map_err(wrong);
        let metadata = plan.metadata.clone().map(with_code).transpose()?;
        let project = plan.project.clone().filter(|_| is_sent).map(with_code).transpose()?;
        Ok(Recipe { source, plan, metadata, project })
    }

    /// Builds have no GPU, so a tool that looks for one would choose packages for CPUs.
    pub(super) fn check_for_gpus(&self, reporter: &dyn Reporter) -> Result<(), Error> {
        match self.plan.gpu_detection {
            Some(GpuDetection::TorchBackend) => {
                return Err(Error::usage(
                    "uv's torch-backend `auto` would give this GPU task a PyTorch for CPUs",
                )
                .hint("name the backend of your workers, as in UV_TORCH_BACKEND=cu128"));
            }
            Some(GpuDetection::Cuda) => reporter.notify(
                NoticeKind::InputsDiffer,
                "conda's packages for CUDA need your workers' version of it, as in CONDA_OVERRIDE_CUDA=12.8",
            ),
            None => {}
        }
        Ok(())
    }

    pub(super) async fn build(mut self, mut builder: Builder<'_>) -> Result<Built, Error> {
        let reporter = builder.site.reporter;
        let begun = Instant::now();
        self.plan
            .warnings
            .iter()
            .for_each(|warning| reporter.notify(NoticeKind::InputsDiffer, &harmless(warning)));
        let mut files = self.plan.files.clone();
        let runs_backends = self.metadata.is_some() || self.project.is_some();
        if let Some(metadata) = self.metadata.take() {
            files.extend(self.build_project(metadata, &mut builder).await?);
        }
        let report = self.build_packages(&mut builder).await?;
        let project = self.project.take();
        let root = project.as_ref().map(|_| self.source.root.clone());
        if let Some(project) = project {
            files.extend(self.build_project(project, &mut builder).await?);
        }
        let doubts = self.plan.doubts(&report, runs_backends).into_iter();
        let mut gaps = Vec::from_iter(doubts.map(|(Doubt::Build(text) | Doubt::Packages(text))| text));
        gaps.extend(
            (!self.plan.packages.secrets.is_empty())
                .then(|| "its build has credentials or a proxy".to_owned()),
        );
        gaps.extend((!builder.placement.env.is_empty()).then(|| "its build has --build-env".to_owned()));
        if builder.builds > 0 {
            let python = report.python.as_ref().map(|version| format!("Python {}, ", harmless(version)));
            reporter.note(&format!(
                "built the environment in {}: {}{} package(s), {}",
                shown_time(u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX)),
                python.unwrap_or_default(),
                report.packages,
                shown_size(builder.layers.iter().map(|layer| layer.size_bytes).fold(0, u64::saturating_add))
            ));
        }
        Ok(Built {
            environment_layers: builder.layers,
            architecture: builder.placement.architecture,
            project: root,
            python: report.python,
            source: self.source.file.clone(),
            evidence: Evidence { builds: builder.accepted, files, gaps },
        })
    }

    async fn build_packages(&self, builder: &mut Builder<'_>) -> Result<Report, Error> {
        let (step, Site { mode, reporter, .. }) = (&self.plan.packages, builder.site);
        let earlier_builds = builder.builds;
        let record = Record::of_resolution(&self.source.root, builder.digest_of(&self.plan.requirements)?);
        let kept = record.read().filter(|_| mode != Mode::Refresh);
        let result = match &kept {
            Some(resolution) => builder.run_resolved(step, resolution.clone()).await?,
            None => builder.run(step).await?,
        };
        if result.exit_code != 0 {
            let error = self.failure(builder, &result).await;
            if kept.is_some() {
                reporter.notify(
                    NoticeKind::InputsDiffer,
                    "the build used your earlier versions; --refresh-environment resolves them again",
                );
            }
            return Err(error);
        }
        builder.accept(&result).await?;
        if kept.is_none() {
            builder.read(&result, RESOLUTION_FILE).await?.inspect(|resolution| record.write(resolution));
        }
        let report: Report = serde_json::from_slice(
            &builder.read(&result, REPORT_FILE).await?.unwrap_or_default(),
        )
        .map_err(|error| Error::failed(format!("the report of {} is damaged: {error}", result.task)))?;
        report_versions(
            &report,
            have_changed(&self.source.file, &report.resolved) || kept.is_none(),
            reporter,
        );
        self.report_doubts(&report, builder.builds > earlier_builds, reporter);
        let python =
            report.python.clone().map(|version| EarlierPython { asked: self.plan.pythons.clone(), version });
        let record = Record::of_python(&self.source.file);
        let bytes = serde_json::to_vec(&python).unwrap_or_default();
        if record.read().as_ref() != Some(&bytes) {
            record.write(&bytes);
        }
        Ok(report)
    }

    /// Says why the packages may not be those that the user expects.
    fn report_doubts(&self, report: &Report, is_new: bool, reporter: &dyn Reporter) {
        let warn = |text: &str| reporter.notify(NoticeKind::InputsDiffer, &harmless(text));
        report
            .tool_warnings
            .iter()
            .filter(|_| is_new)
            .for_each(|warning| warn(&format!("the build warns: {warning}")));
        match &report.unchecked {
            None if self.plan.has_mirror => warn(
                "this build did not check your index against the lock file; upgrade the workers, and pass --refresh-environment",
            ),
            // Without any hashes, nobody expects a check.
            Some(unchecked) if is_new && (1..report.packages).contains(&unchecked.len()) => {
                reporter.note(&harmless(&format!("not checked against a hash: {}", unchecked.join(" "))));
            }
            _ => {}
        }
        let is_comparable = self.source.kind != Kind::Script && report.unchecked.is_some();
        let active = is_comparable.then(|| Installed::active(self.source.home())).flatten();
        if let Some((active, difference)) =
            active.as_ref().and_then(|one| Some((one, one.difference(report)?)))
        {
            warn(&format!("{} has other packages than the task: {difference}", file_name(&active.prefix)));
        }
    }

    /// The build gets few of the project's files at first, so that edits do not repeat it. It bounds its own rounds.
    /// Returns the files that it got.
    async fn build_project(
        &self,
        mut project: ProjectBuild,
        builder: &mut Builder<'_>,
    ) -> Result<Vec<PathBuf>, Error> {
        project
            .warnings()
            .iter()
            .for_each(|warning| builder.site.reporter.notify(NoticeKind::InputsDiffer, &harmless(warning)));
        loop {
            let result = builder.run(&project.step().map_err(wrong)?).await?;
            if result.exit_code != 0 {
                if result.outcome == "exited" && project.widen_after_failure() {
                    continue;
                }
                return Err(self.failure(builder, &result).await);
            }
            match builder.read(&result, NEEDS).await? {
                Some(needs) => project.add_needs(&needs).map_err(wrong)?,
                None => {
                    let report = builder.read(&result, REPORT_FILE).await?;
                    if let Some(report) = report.and_then(|bytes| serde_json::from_slice(&bytes).ok()) {
                        report_versions(&report, false, builder.site.reporter);
                    }
                    return builder.accept(&result).await.map(|()| project.files());
                }
            }
        }
    }

    /// Reports the tool's own error, and returns Grey's.
    async fn failure(&self, builder: &Builder<'_>, result: &TaskResult) -> Error {
        let said = end_of(builder.site.client, result, grey_api::StreamName::Stderr).await;
        let reporter = builder.site.reporter;
        reporter.build_log(&said);
        self.plan.hints.iter().for_each(|hint| reporter.notify(NoticeKind::Failure, &harmless(hint)));
        let is_offline =
            ["connect", "dns", "cannot download"].iter().any(|word| said.to_lowercase().contains(word));
        let remedy = match (result.outcome.as_str(), builder.placement.network.as_deref()) {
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
        let (file, task) = (file_name(&self.source.file), &result.task);
        let message = Some(harmless(&result.message))
            .filter(|message| !message.is_empty() && result.outcome != "exited");
        let end = message.map_or_else(|| format!(" {}", outcome(result)), |message| format!(": {message}"));
        Error::failed(format!("the environment of {file} was not built: {task}{end}"))
            .hint(format!("{remedy}`grey logs {task}` has all output"))
    }
}

/// New versions can change a result, so `--quiet` keeps them.
fn report_versions(report: &Report, is_new: bool, reporter: &dyn Reporter) {
    if is_new && !report.resolved.is_empty() {
        let versions = harmless(&report.resolved.join(" "));
        reporter.notify(
            NoticeKind::InputsDiffer,
            &format!("resolved {versions}; these versions stay until --refresh-environment"),
        );
    }
    report.warnings.iter().for_each(|warning| reporter.notify(NoticeKind::InputsDiffer, &harmless(warning)));
}
