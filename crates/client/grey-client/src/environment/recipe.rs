//! An environment from a file: builds its layers.

use std::path::{Path, PathBuf};
use std::time::Instant;

use grey_api::{BlobRequest, TaskResult};
use grey_environment::installed::{Installed, Versions};
use grey_environment::project::{NEEDS, ProjectBuild};
use grey_environment::{
    Choices, Content, Doubt, EarlierPython, GpuDetection, Kind, LOCK_FILE, PREFERENCES_FILE, Plan,
    REPORT_FILE, RESOLUTION_FILE, Report, Settings, Source, TAKES_EARLIER_PARTS,
};
use grey_files::Walk;
use grey_taskfile::WantedEnvironment;
use serde::Serialize;

use super::builder::{Builder, Mode, Site, output_of};
use super::parts::PackageBuild;
use super::source::{choices, is_sent, walk_of, wrong};
use super::versions::{Preferences, Record, have_changed};
use crate::error::Error;
use crate::system::cache_directory;
use crate::units::{shown_size, shown_time};
use crate::{NoticeKind, Reporter, harmless};

/// An environment that the cluster has.
#[derive(Clone, Default, Serialize)]
pub struct Built {
    pub environment_layers: Vec<BlobRequest>,
    pub architecture: Option<String>,
    /// The directory that tasks must get as their project, if a layer has its packages.
    pub project: Option<PathBuf>,
    pub python: Option<String>,
    /// The lock file, the directory of the local environment, or the project of a setup.
    pub source: PathBuf,
    /// Whether its first layer has packages of Python or conda.
    #[serde(skip)]
    pub has_packages: bool,
    /// The size of the parts of its first layer, if that is an index.
    #[serde(skip)]
    pub parts_bytes: Option<u64>,
    #[serde(skip)]
    pub(super) locking: Locking,
    #[serde(skip)]
    pub evidence: Evidence,
}

/// Whether a build has a lock file for its packages.
#[derive(Clone, Default)]
pub(super) enum Locking {
    /// It is this output of a task, and belongs into the project at `root`.
    Offered {
        root: PathBuf,
        task: String,
        number: u32,
    },
    Needless,
    #[default]
    Impossible,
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

pub fn file_name(path: &Path) -> String {
    harmless(&path.file_name().unwrap_or_default().to_string_lossy())
}

/// The steps that make an environment.
pub(super) struct Recipe<'a> {
    source: &'a Source,
    plan: Plan,
    /// Finds the dependencies that only the project's code can tell, as with `setup.py`.
    metadata: Option<ProjectBuild>,
    project: Option<ProjectBuild>,
    /// The versions in the user's environment, if the source leaves any open.
    installed: Option<Versions>,
    is_for_command: bool,
}

/// The result of the step that installs the packages.
struct Packages {
    report: Report,
    locking: Locking,
    takes_earlier_parts: bool,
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
        let active = if source.kind == Kind::Script { None } else { Installed::active(source.home()) };
        // `uv run` ignores an environment that is active elsewhere.
        let is_of_uv_lock = source.kind == Kind::Uv && source.is_locked();
        let installed_python = if is_of_uv_lock { None } else { active.as_ref().and_then(Installed::python) };
        let choices =
            Choices { earlier, installed_python: installed_python.map(str::to_owned), ..choices(wanted) };
        let settings = Settings::of_user(is_local_cluster).map_err(wrong)?;
        let plan = grey_environment::plan(source, &choices, &settings).map_err(wrong)?;
        let is_open = !plan.has_lock && source.kind != Kind::Pixi;
        let installed = if is_open { active.map(|active| active.versions(source.kind)) } else { None };
        let is_sent = is_sent(source, wanted);
        let notes = cache_directory().map(|cache| cache.join("builds"));
        let walk = &walk_of(walk, is_sent);
        let with_code = |step| ProjectBuild::plan(source, step, walk, notes.as_deref()).map_err(wrong);
        let metadata = plan.metadata.clone().map(with_code).transpose()?;
        let project = plan.project.clone().filter(|_| is_sent).map(with_code).transpose()?;
        Ok(Recipe { source, plan, metadata, project, installed, is_for_command: wanted.is_command })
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

    pub(super) async fn build(mut self, builder: &mut Builder<'_>) -> Result<Built, Error> {
        let reporter = builder.site.reporter;
        let begun = Instant::now();
        self.plan
            .warnings
            .iter()
            .for_each(|warning| reporter.notify(NoticeKind::InputsDiffer, &harmless(warning)));
        let mut files = self.plan.files.clone();
        let runs_backends = self.metadata.is_some() || self.project.is_some();
        if let Some(metadata) = self.metadata.take() {
            files.extend(self.build_project(metadata, builder).await?);
        }
        let Packages { report, locking, takes_earlier_parts } = self.build_packages(builder).await?;
        let project = self.project.take();
        let root = project.as_ref().map(|_| self.source.root.clone());
        if let Some(project) = project {
            files.extend(self.build_project(project, builder).await?);
        }
        let doubts = self.plan.doubts(&report, runs_backends).into_iter();
        let mut gaps = Vec::from_iter(doubts.map(|(Doubt::Build(text) | Doubt::Packages(text))| text));
        gaps.extend(
            (!self.plan.packages.secrets.is_empty())
                .then(|| "its build has credentials or a proxy".to_owned()),
        );
        gaps.extend((!builder.placement.env.is_empty()).then(|| "its build has --build-env".to_owned()));
        gaps.extend(takes_earlier_parts.then(|| TAKES_EARLIER_PARTS.to_owned()));
        if builder.builds > 0 {
            let sizes = builder.layers.iter().map(|layer| layer.size_bytes).chain(report.parts_bytes);
            let python = report.python.as_ref().map(|version| format!("Python {}, ", harmless(version)));
            reporter.note(&format!(
                "built the environment in {}: {}{} package(s), {}",
                shown_time(u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX)),
                python.unwrap_or_default(),
                report.packages,
                shown_size(sizes.fold(0, u64::saturating_add))
            ));
        }
        Ok(Built {
            project: root,
            python: report.python,
            source: self.source.file.clone(),
            has_packages: true,
            parts_bytes: report.parts_bytes,
            locking,
            evidence: Evidence { builds: Vec::new(), files, gaps },
            ..Built::default()
        })
    }

    async fn build_packages(&self, builder: &mut Builder<'_>) -> Result<Packages, Error> {
        let Site { mode, reporter, .. } = builder.site;
        let earlier_builds = builder.builds;
        let mut step = self.plan.packages.clone();
        let mut requirements = self.plan.requirements.clone();
        let subject = builder.digest_of(&requirements)?;
        let preferences = Preferences::choose(&self.source.root, subject, self.installed.as_ref(), mode);
        if let Some(versions) = &preferences.versions {
            let input = Content::Bytes(serde_json::to_vec(versions).unwrap_or_default());
            step.inputs.insert(PREFERENCES_FILE.to_owned(), input.clone());
            requirements.insert(PREFERENCES_FILE.to_owned(), input);
        }
        let step = &step;
        let requirements = builder.digest_of(&requirements)?;
        let record = Record::of_resolution(&self.source.root, requirements);
        let kept = record.read().filter(|_| mode != Mode::Refresh);
        let mut build = PackageBuild::new(
            builder,
            &self.source.file,
            (step, requirements),
            kept.as_deref(),
            self.is_for_command,
        );
        let result = build.run(builder).await?;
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
        build.remember(builder, &result).await?;
        if kept.is_none() {
            builder.read(&result, RESOLUTION_FILE).await?.inspect(|resolution| record.write(resolution));
        }
        let mut report: Report = serde_json::from_slice(
            &builder.read(&result, REPORT_FILE).await?.unwrap_or_default(),
        )
        .map_err(|error| Error::failed(format!("the report of {} is damaged: {error}", result.task)))?;
        preferences.remember(&report);
        // The user knows the versions that are installed here.
        report.resolved.retain(|package| !preferences.has(package));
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
        let locking = match output_of(&result, LOCK_FILE) {
            Some(file) => Locking::Offered {
                root: self.source.root.clone(),
                task: result.task.clone(),
                number: file.number,
            },
            None if self.plan.has_lock => Locking::Needless,
            None => Locking::Impossible,
        };
        Ok(Packages { report, locking, takes_earlier_parts: build.takes_earlier_parts() })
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

    async fn failure(&self, builder: &Builder<'_>, result: &TaskResult) -> Error {
        let subject = format!("the environment of {}", file_name(&self.source.file));
        builder.failure(&subject, result, &self.plan.hints).await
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
