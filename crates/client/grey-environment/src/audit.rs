//! Compares the builds that a bundle shows with those that a reader's files call for.
//!
//! A build is a task, so its worker has signed the digests of its inputs. The reader has the project's files, and the
//! bundle has the few that only the author's machine could write: the settings, the recipe and the list of sources.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_files::Walk;
use grey_proof::Digest;
use toml::Value;

use crate::choices::Choices;
use crate::error::EnvironmentError;
use crate::hashes::Written;
use crate::project::{ORDER_FILE, ProjectBuild};
use crate::recipe::{FILES_DIRECTORY, Kind, METADATA_FILE, RECIPE_FILE, Recipe, SETTINGS_FILE, ToolSettings};
use crate::settings::Settings;
use crate::setup::{SETUP_ARGUMENT, SETUP_SETTINGS_FILE, Setup};
use crate::source::Source;
use crate::step::{
    CodeStep, Content, EARLIER_PARTS_FILE, LAYER_FILE, LAYER_INDEX, NO_EARLIER_PARTS, PREFERENCES_FILE, Plan,
    REPORT_FILE, RESOLUTION_FILE, Report, Step,
};
use crate::{plan, text};

/// The doubt about a build that has not installed all of its packages itself.
pub const TAKES_EARLIER_PARTS: &str =
    "its build took packages from an earlier one, which --refresh-environment avoids";
/// The inputs of builds that a bundle has to disclose. It also needs their output [`REPORT_FILE`].
pub const DISCLOSED_INPUTS: [&str; 3] = [RECIPE_FILE, SETTINGS_FILE, ORDER_FILE];
/// The most names in one sentence.
const MAX_NAMED: usize = 5;
/// Settings of the tools that say where packages come from. A hash makes that irrelevant.
const INDEX_SETTINGS: &str = "default-index extra-index-url find-links index index-url pypi-config";
/// Settings of conda that choose among channels. A lock file has the URLs of its packages, and without one, no hash covers
/// any package.
const CHANNEL_SETTINGS: &str = "channel_alias channel_priority channels custom_channels custom_multichannels default_channels mirrored_channels";
/// Settings with which a build installs the locked files or fails.
const HARMLESS_SETTINGS: &str = "allow-insecure-host frozen index-strategy insecure-host locked managed-python mirrors \
    no-build no-build-package no-index no-managed-python only-binary pip pypy-install-mirror python-downloads \
    python-install-mirror python-preference repodata-config require-hashes ssl-cert-file trusted-host";

/// A successful task that has run a step, as its worker has signed it.
pub struct SignedBuild {
    pub task: u64,
    /// The arguments after the program.
    pub arguments: Vec<String>,
    pub inputs: BTreeMap<String, Digest>,
    /// The layers that it ran in.
    pub layers: Vec<Digest>,
    pub outputs: BTreeMap<String, Digest>,
}

impl SignedBuild {
    /// Whether it has run the setup of a project.
    pub fn is_setup(&self) -> bool {
        self.arguments.get(1).is_some_and(|step| step == SETUP_ARGUMENT)
    }
}

/// A reason why a reader cannot be sure of an environment.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// The way in which it was built is unknown, or the author may have chosen it.
    Build(String),
    /// No hash covers some of its packages.
    Packages(String),
}

/// The result of a comparison.
#[derive(Default)]
pub struct Audit {
    /// The ways in which the builds contradict the reader's files.
    pub differences: Vec<String>,
    pub doubts: Vec<Doubt>,
    /// The tasks that have built the environment.
    pub builds: Vec<u64>,
    pub report: Option<Report>,
    /// The reader's files that were compared.
    pub files: Vec<PathBuf>,
    /// Those of them that a build got with other line endings.
    pub converted: Vec<PathBuf>,
}

/// An environment of the reader's task file, and the builds of a bundle.
pub struct Auditor<'a> {
    pub source: &'a Source,
    pub choices: &'a Choices,
    pub walk: &'a Walk,
    /// Whether tasks get the project, and with it its own packages.
    pub has_project: bool,
    /// Whether they are commands, whose packages may follow the author's shell.
    pub is_of_command: bool,
    pub builds: &'a [SignedBuild],
    /// The texts that the bundle discloses.
    pub documents: &'a BTreeMap<Digest, Vec<u8>>,
}

fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names = Vec::from_iter(names.into_iter().map(String::as_str));
    let more = if names.len() > MAX_NAMED {
        format!(" and {} more", names.len() - MAX_NAMED)
    } else {
        String::new()
    };
    Vec::from_iter(names.into_iter().take(MAX_NAMED)).join(", ") + &more
}

/// All texts below a value.
fn texts(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => text.split_whitespace().collect(),
        Value::Array(values) => values.iter().flat_map(texts).collect(),
        Value::Table(table) => {
            table.iter().filter(|(key, _)| *key != "name").flat_map(|(_, value)| texts(value)).collect()
        }
        _ => Vec::new(),
    }
}

impl Plan {
    /// The indexes in the settings that no file of the project names, and the other settings that can change packages.
    fn foreign_settings(&self, settings: &ToolSettings) -> (BTreeSet<String>, BTreeSet<String>) {
        let variables = settings
            .variables
            .iter()
            .chain(&settings.pip)
            .chain(&settings.files)
            .map(|(name, value)| (name.clone(), Value::from(value.as_str())));
        let of_pip = text::entries(settings.uv.get("pip"));
        let keys = settings
            .uv
            .iter()
            .chain(of_pip)
            .chain(&settings.pixi)
            .chain(
                settings
                    .conda
                    .iter()
                    .filter(|(key, _)| CHANNEL_SETTINGS.split(' ').all(|known| known != *key)),
            )
            .map(|(key, value)| (key.clone(), value.clone()));
        let files = self.packages.inputs.iter().filter(|(path, _)| path.starts_with(FILES_DIRECTORY));
        let files = Vec::from_iter(files.filter_map(|(_, content)| match content {
            Content::Bytes(bytes) => core::str::from_utf8(bytes).ok(),
            _ => None,
        }));
        let is_foreign = |index: &&str| {
            let is_whole =
                |rest: &str| rest.trim_start_matches('/').starts_with(['"', '\'', '\n', '\r', ' ']);
            let is_in = |text: &&str| text.split(index).skip(1).any(is_whole);
            *index != "https://pypi.org/simple" && !(index.contains("://") && files.iter().any(is_in))
        };
        let mut indexes = BTreeSet::new();
        let mut others = BTreeSet::new();
        for (name, value) in variables.chain(keys) {
            let key = name.strip_prefix("UV_").unwrap_or(&name).to_ascii_lowercase().replace('_', "-");
            if INDEX_SETTINGS.split(' ').any(|known| known == key) {
                // An index can have a name, as in `internal=URL`.
                let urls = texts(&value).into_iter().map(|text| match text.split_once('=') {
                    Some((name, url)) if !name.contains('/') => url,
                    _ => text,
                });
                indexes
                    .extend(urls.map(|url| url.trim_end_matches('/')).filter(is_foreign).map(str::to_owned));
            } else if HARMLESS_SETTINGS.split_whitespace().all(|known| known != key) {
                others.insert(name);
            }
        }
        (indexes, others)
    }

    /// The packages whose hashes a build has not enforced. `None` if its worker has not recorded them.
    fn unchecked(&self, report: &Report) -> Option<BTreeSet<String>> {
        let mut unchecked = BTreeSet::from_iter(report.unchecked.clone()?);
        if report.enforces_hashes {
            return Some(unchecked);
        }
        let inputs = &self.packages.inputs;
        let recipe: Recipe = serde_json::from_str(&inputs.get(RECIPE_FILE)?.text()?).ok()?;
        let written = Written::of(&recipe, &|path| inputs.get(&format!("{FILES_DIRECTORY}/{path}"))?.text());
        for package in written.skipped_by_default(&recipe, report) {
            // The name of a package from Git has its commit, too.
            if !unchecked.iter().any(|known| known.split('@').next() == Some(&package)) {
                unchecked.insert(package);
            }
        }
        Some(unchecked)
    }

    /// The doubts about a step that had the settings in this JSON. Only the step that installs packages has a report.
    fn doubts_of(&self, settings: &[u8], report: Option<&Report>) -> Vec<Doubt> {
        let Ok(settings) = serde_json::from_slice::<ToolSettings>(settings) else {
            return vec![Doubt::Build(
                "its build had settings that this version of Grey does not know".to_owned(),
            )];
        };
        let (indexes, others) = self.foreign_settings(&settings);
        let mut doubts = Vec::new();
        if !others.is_empty() {
            doubts.push(Doubt::Build(format!(
                "its build had settings that can change packages: {}",
                listed(&others)
            )));
        }
        match report.map(|report| self.unchecked(report)) {
            Some(None) => doubts
                .push(Doubt::Packages("its worker was too old to check the hashes of packages".to_owned())),
            Some(Some(unchecked)) if !unchecked.is_empty() => {
                doubts.push(Doubt::Packages(format!("no hash covers {}", listed(&unchecked))));
            }
            _ => {}
        }
        // No lock file has the build backends, nor Poetry or a chosen version of uv.
        let has_only_wheels = report.is_some_and(|report| report.built.as_ref().is_some_and(Vec::is_empty));
        if !indexes.is_empty()
            && (!has_only_wheels || self.kind == Kind::Poetry || !settings.versions.is_empty())
        {
            doubts.push(Doubt::Packages(format!(
                "no hash covers its build tools, which may come from the author's index {}",
                listed(&indexes)
            )));
        }
        doubts
    }

    /// The doubts that a reader will have about a build of this plan.
    pub fn doubts(&self, report: &Report, has_project: bool) -> Vec<Doubt> {
        let Some(Content::Bytes(settings)) = self.packages.inputs.get(SETTINGS_FILE) else {
            return Vec::new();
        };
        let mut doubts = self.doubts_of(settings, Some(report));
        doubts.extend(has_project.then(|| self.doubts_of(settings, None)).into_iter().flatten());
        doubts.sort();
        doubts.dedup();
        doubts
    }
}

impl Recipe {
    /// Whether the author's recipe differs from this one only by the Python of a virtual environment.
    fn equals_apart_from_venv(mut self, mut signed: Recipe) -> bool {
        for pythons in [&mut self.pythons, &mut signed.pythons] {
            let is_preference = |first: &str, required: &str| {
                let minor = first
                    .strip_prefix("==3.")
                    .and_then(|rest| rest.strip_suffix(required)?.strip_suffix(".*,"));
                minor.is_some_and(|minor| minor.parse::<u8>().is_ok())
            };
            if matches!(&pythons[..], [first, required] if is_preference(first, required)) {
                pythons.remove(0);
            }
        }
        // It follows from the files, and a client of 0.5.0 does not set it.
        signed.has_skippable_hashes = self.has_skippable_hashes;
        text::json(&self).ok() == text::json(&signed).ok()
    }
}

impl Auditor<'_> {
    /// Compares the builds of a task's layers with the reader's files.
    ///
    /// # Errors
    /// The reader's files describe no environment.
    pub fn audit(&self, layers: &[Digest]) -> Result<Audit, EnvironmentError> {
        let plan = plan(self.source, self.choices, &Settings::default())?;
        let mut audit = Audit { files: plan.files.clone(), ..Audit::default() };
        let Some(build) = layers
            .first()
            .and_then(|layer| self.find(&plan.packages, &[LAYER_FILE, LAYER_INDEX], layer, &mut audit))
        else {
            return Ok(audit);
        };
        if self.is_of_command && self.follows_shell(build) {
            audit.doubts.push(Doubt::Build(
                "the environment of the author's shell has chosen its packages".to_owned(),
            ));
            return Ok(audit);
        }
        let report = build.outputs.get(REPORT_FILE).and_then(|digest| self.document(digest, &mut audit));
        audit.report = report.and_then(|report| serde_json::from_slice(report).ok());
        if let Some(report) = audit.report.clone() {
            self.check_settings(&plan, build, Some(&report), &mut audit);
        } else {
            audit.doubts.push(Doubt::Build("the bundle lacks the report of its build".to_owned()));
        }
        self.check_inputs(&plan.packages.inputs, build, &[], &mut audit)?;
        if let Some((step, digest)) = plan.metadata.clone().zip(build.inputs.get(METADATA_FILE))
            && let Some(build) = self.find(&step.step, &[METADATA_FILE], digest, &mut audit)
        {
            self.check_code(&plan, step, build, &[], &mut audit)?;
        }
        let project = plan.project.clone().filter(|_| self.has_project);
        let expected = 1 + usize::from(project.is_some());
        match (project, layers.get(1)) {
            (Some(_), None) => audit.differences.push("it lacks the project's own packages".to_owned()),
            (Some(step), Some(layer)) => {
                if let Some(build) = self.find(&step.step, &[LAYER_FILE], layer, &mut audit) {
                    self.check_code(&plan, step, build, &layers[..1], &mut audit)?;
                }
            }
            (None, _) => {}
        }
        audit.doubts.extend(
            (layers.len() > expected).then(|| Doubt::Build("it has a layer without a build".to_owned())),
        );
        Ok(audit)
    }

    fn follows_shell(&self, build: &SignedBuild) -> bool {
        let recipe = build.inputs.get(RECIPE_FILE).and_then(|digest| self.documents.get(digest));
        let recipe = recipe.and_then(|recipe| serde_json::from_slice::<Recipe>(recipe).ok());
        recipe.is_some_and(|recipe| recipe.follows_shell)
    }

    /// The build of a step that has written one of these outputs.
    fn find(
        &self,
        step: &Step,
        outputs: &[&str],
        digest: &Digest,
        audit: &mut Audit,
    ) -> Option<&SignedBuild> {
        let is_it = |build: &&SignedBuild| {
            build.arguments == step.arguments
                && outputs.iter().any(|output| build.outputs.get(*output) == Some(digest))
        };
        // Two lock files can give the same layer.
        let equal_inputs = |build: &&SignedBuild| {
            let is_equal = |(path, content): &(&String, &Content)| {
                content.digest().ok().flatten().as_ref() == build.inputs.get(*path)
            };
            step.inputs.iter().filter(is_equal).count()
        };
        let found = self.builds.iter().filter(is_it).max_by_key(equal_inputs);
        match found {
            Some(build) => audit.builds.push(build.task),
            None => {
                audit.doubts.push(Doubt::Build(format!("the bundle shows no build of its layer {digest}")))
            }
        }
        found
    }

    fn document(&self, digest: &Digest, audit: &mut Audit) -> Option<&[u8]> {
        let found = self.documents.get(digest).map(Vec::as_slice);
        audit.doubts.extend(
            found.is_none().then(|| Doubt::Build("the bundle lacks the settings of its build".to_owned())),
        );
        found
    }

    fn check_settings(&self, plan: &Plan, build: &SignedBuild, report: Option<&Report>, audit: &mut Audit) {
        let Some(settings) = build.inputs.get(SETTINGS_FILE).and_then(|digest| self.document(digest, audit))
        else {
            return;
        };
        audit.doubts.extend(plan.doubts_of(settings, report));
        if serde_json::from_slice::<ToolSettings>(settings)
            .is_ok_and(|signed| signed.versions != self.choices.tools)
        {
            audit.differences.push("its build had other `tools`".to_owned());
        }
    }

    /// Checks a step that runs the build backends of the project.
    fn check_code(
        &self,
        plan: &Plan,
        step: CodeStep,
        build: &SignedBuild,
        layers: &[Digest],
        audit: &mut Audit,
    ) -> Result<(), EnvironmentError> {
        self.check_settings(plan, build, None, audit);
        let Some(order) = build.inputs.get(ORDER_FILE) else {
            audit.differences.push("its build got none of the project's files".to_owned());
            return Ok(());
        };
        let Some(order) = self.document(order, audit) else { return Ok(()) };
        let mut project = ProjectBuild::plan(self.source, step, self.walk, None)?;
        let (inputs, difference) = project.repeat(order, &build.inputs)?;
        audit.converted.extend(project.converted());
        audit.files.extend(project.files());
        match difference {
            Some(difference) => audit.differences.push(difference),
            None => self.check_inputs(&inputs, build, layers, audit)?,
        }
        Ok(())
    }

    fn check_inputs(
        &self,
        expected: &BTreeMap<String, Content>,
        build: &SignedBuild,
        layers: &[Digest],
        audit: &mut Audit,
    ) -> Result<(), EnvironmentError> {
        if build.layers != layers {
            audit.differences.push(format!("its build t{} ran in another environment", build.task));
        }
        for path in BTreeSet::from_iter(expected.keys().chain(build.inputs.keys())) {
            let shown = match path.strip_prefix(&format!("{FILES_DIRECTORY}/")) {
                Some(file) => format!("`{file}`"),
                None if path.starts_with("source") => "a file for the project's own packages".to_owned(),
                None => format!("the input `{path}`"),
            };
            let difference = match (expected.get(path), build.inputs.get(path)) {
                (None, _) if path == RESOLUTION_FILE => {
                    audit
                        .doubts
                        .push(Doubt::Build("its build took versions from the author's machine".to_owned()));
                    continue;
                }
                (None, Some(signed)) if path == EARLIER_PARTS_FILE => {
                    if *signed != Digest::of(NO_EARLIER_PARTS) {
                        audit.doubts.push(Doubt::Build(TAKES_EARLIER_PARTS.to_owned()));
                    }
                    continue;
                }
                // It chooses only among the versions that the reader's files allow, and the report has each without a hash.
                (None, _) if path == PREFERENCES_FILE && expected.contains_key(RECIPE_FILE) => continue,
                (None, _) => format!("{shown} is missing, which its build got"),
                (_, None) => format!("{shown} is not among the files that its build got"),
                (Some(_), Some(_)) if path == SETTINGS_FILE => continue,
                (Some(own), Some(signed)) if own.digest()?.is_none_or(|own| own == *signed) => continue,
                (Some(Content::Bytes(own)), Some(signed)) if path == RECIPE_FILE => {
                    let Some(signed) = self.document(signed, audit) else { continue };
                    let recipes =
                        serde_json::from_slice::<Recipe>(own).ok().zip(serde_json::from_slice(signed).ok());
                    if recipes.is_some_and(|(own, signed)| own.equals_apart_from_venv(signed)) {
                        continue;
                    }
                    "its build had another Python, other extras or groups, or another `pyproject.toml`"
                        .to_owned()
                }
                (Some(_), Some(_)) => format!("{shown} differs from the file that its build got"),
            };
            audit.differences.push(difference);
        }
        Ok(())
    }
}

/// Compares the build of the last of these layers with the setup of the reader's project.
///
/// # Errors
/// The reader lacks its files.
pub fn audit_setup(
    setup: &Setup,
    (root, walk): (&Path, &Walk),
    layers: &[Digest],
    builds: &[SignedBuild],
    audit: &mut Audit,
) -> Result<(), EnvironmentError> {
    let line = setup.line();
    audit.doubts.push(Doubt::Packages(format!("no hash covers the packages of its setup `{line}`")));
    let step = setup.step(root, walk, &Settings::default(), None)?;
    let Some((layer, earlier)) = layers.split_last() else { return Ok(()) };
    let mut writers =
        builds.iter().filter(|build| build.is_setup() && build.outputs.get(LAYER_FILE) == Some(layer));
    let Some(build) = writers.clone().find(|build| build.arguments == step.arguments) else {
        match writers.next() {
            Some(_) => audit.differences.push(format!("its setup had another command than `{line}`")),
            None => {
                audit.doubts.push(Doubt::Build(format!("the bundle shows no build of its layer {layer}")))
            }
        }
        return Ok(());
    };
    audit.builds.push(build.task);
    if build.layers != earlier {
        audit.differences.push(format!("its setup t{} ran in another environment", build.task));
    }
    for path in BTreeSet::from_iter(step.inputs.keys().chain(build.inputs.keys())) {
        let own = step.inputs.get(path).map(Content::digest).transpose()?.flatten();
        if path != SETUP_SETTINGS_FILE && own.as_ref() != build.inputs.get(path) {
            audit.differences.push(format!("`{path}` differs from the file that its setup got"));
        }
    }
    audit.files.extend(step.files());
    Ok(())
}

impl Content {
    /// `None` for the output of another step.
    pub(crate) fn digest(&self) -> Result<Option<Digest>, EnvironmentError> {
        Ok(match self {
            Content::Bytes(bytes) => Some(Digest::of(bytes)),
            Content::File(path) => {
                Some(grey_inputs::digest_of_file(path).map_err(EnvironmentError::io(path))?)
            }
            Content::Stored(digest, _) => Some(*digest),
            Content::Output(_) => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn index_is_a_doubt_only_if_the_project_lacks_it_and_something_was_built() {
        let mut plan = Plan::default();
        let lock = Content::Bytes(b"registry = \"https://own.example/simple/\"\n".to_vec());
        plan.packages.inputs.insert(format!("{FILES_DIRECTORY}/uv.lock"), lock);
        let doubts = |settings: serde_json::Value, built: &[&str]| {
            let built = Some(built.iter().map(|name| (*name).to_owned()).collect());
            let report =
                Report { unchecked: Some(Vec::new()), enforces_hashes: true, built, ..Report::default() };
            plan.doubts_of(settings.to_string().as_bytes(), Some(&report)).len()
        };
        let index = |url: &str| json!({ "variables": { "UV_INDEX": url } });
        assert_eq!(doubts(index("https://mirror.example"), &[]), 0);
        assert_eq!(doubts(index("own=https://own.example/simple"), &["a"]), 0);
        for url in ["https://mirror.example", "https://own.example/sim", "/simple"] {
            assert_eq!(doubts(index(url), &["a"]), 1, "{url}");
        }
        assert_eq!(doubts(json!({ "uv": { "index": [{ "name": "a", "url": "https://b" }] } }), &["a"]), 1);
        for settings in [
            json!({ "variables": { "UV_NO_DEV": "1" } }),
            json!({ "uv": { "pip": { "no-binary": [] } } }),
            json!({ "later": 1 }),
        ] {
            assert_eq!(doubts(settings, &[]), 1);
        }
    }

    #[test]
    fn report_of_0_5_0_counts_no_hash_of_a_constraint() {
        let recipe = Recipe { kind: Kind::Requirements, file: "r.txt".to_owned(), ..Recipe::default() };
        let mut plan = Plan::default();
        for (path, content) in [
            (RECIPE_FILE, text::json(&recipe).unwrap().as_str()),
            ("files/r.txt", "exact==1 --hash=sha256:1\nloose\n-c c.txt"),
            ("files/c.txt", "loose==1 --hash=sha256:2"),
        ] {
            plan.packages.inputs.insert(path.to_owned(), Content::Bytes(content.into()));
        }
        let released = r#"{ "unchecked": [], "installed": { "exact": "1", "loose": "1" } }"#;
        let mut report: Report = serde_json::from_str(released).unwrap();
        assert_eq!(plan.unchecked(&report), Some(["loose==1".to_owned()].into()));
        report.enforces_hashes = true;
        assert_eq!(plan.unchecked(&report), Some(BTreeSet::new()));
    }

    #[test]
    fn recipes_may_differ_only_by_a_preferred_minor_version() {
        let with = |pythons: &[&str]| Recipe {
            pythons: pythons.iter().map(|one| (*one).to_owned()).collect(),
            ..Recipe::default()
        };
        assert!(with(&[">=3.9"]).equals_apart_from_venv(with(&["==3.12.*,>=3.9", ">=3.9"])));
        for other in [&["/opt/python", ">=3.9"][..], &[">=3.8"], &["==3.12.*,>=3.8", ">=3.9"]] {
            assert!(!with(&[">=3.9"]).equals_apart_from_venv(with(other)), "{other:?}");
        }
    }
}
