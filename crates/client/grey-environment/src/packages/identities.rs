//! Tells whether the files and settings of two builds say the same about a package, so that both would install the same.

use std::collections::BTreeMap;
use std::path::Path;

use grey_proof::{Digest, DigestBuilder};
use toml::{Table, Value};

use super::files;
use crate::error::EnvironmentError;
use crate::hashes::requirements::{self, Requirement};
use crate::pip_syntax::{is_archive, lines};
use crate::recipe::{FILES_DIRECTORY, Kind, Recipe};
use crate::source::script;
use crate::step::Content;
use crate::text::{self, package_name};
use crate::tools::BuildTask;

/// The keys of a locked package that say why it is needed, and not what it is.
const KEYS_OF_NEED: [&str; 8] = [
    "category",
    "dependencies",
    "groups",
    "marker",
    "markers",
    "optional",
    "optional-dependencies",
    "resolution-markers",
];
/// The keys of `tool.uv` that only choose versions, which the tool compares itself.
const KEYS_OF_CHOICE: [&str; 3] = ["constraint-dependencies", "dev-dependencies", "override-dependencies"];

/// With these, a package that is built from its sources depends on the other installed ones.
const SETTINGS_OF_DEPENDENT_BUILDS: [&str; 2] = ["build-isolation", "match-runtime"];

#[derive(Default)]
pub(super) struct Identities {
    /// The texts that concern all packages.
    common: Vec<String>,
    /// Those that concern one, by its name.
    own: BTreeMap<String, Vec<String>>,
}

impl Identities {
    /// `None` if each build has to install all packages.
    pub(super) fn read(
        task: &BuildTask,
        recipe: &Recipe,
        prefix: &Path,
        python: &str,
    ) -> Result<Option<Identities>, EnvironmentError> {
        // The scripts with which conda installs a package need the files of others.
        if matches!(recipe.kind, Kind::Conda | Kind::Pixi) {
            return Ok(None);
        }
        let root = task.inputs.join(FILES_DIRECTORY);
        let machine = (python, std::env::consts::ARCH, prefix.as_os_str().len());
        let mut found = Identities::default();
        found.common.push(text::json(&(recipe.kind, &recipe.index_url, &task.settings, machine))?);
        for entry in files::entries(&root, |_| true)? {
            let file = root.join(&entry.path);
            match files::name(&file) {
                "pyproject.toml" => found.add_manifest(&text::table(&file)?),
                "uv.toml" | "poetry.toml" => found.common.push(text::read(&file)?),
                name if is_archive(name) => {
                    found.common.push(text::json(&(entry.path, Content::File(file).digest()?))?);
                }
                _ => {}
            }
        }
        if let Some(lock) = &recipe.lock {
            found.add_lock(&text::table(&root.join(lock))?);
        }
        match recipe.kind {
            Kind::Script => found.add_manifest(&script::metadata(&root.join(&recipe.file))?),
            Kind::Requirements => found.add_requirements(recipe, &root)?,
            _ => {}
        }
        let is_independent = |text: &String| {
            let text = text.to_lowercase().replace('_', "-");
            SETTINGS_OF_DEPENDENT_BUILDS.iter().all(|setting| !text.contains(setting))
        };
        Ok(found.common.iter().all(is_independent).then_some(found))
    }

    pub(super) fn of(&self, name: &str) -> Digest {
        let mut hash = DigestBuilder::domain("grey/package/v1");
        for text in self.common.iter().chain(self.own.get(name).into_iter().flatten()) {
            hash.field(text.as_bytes());
        }
        hash.finish()
    }

    fn add(&mut self, name: &str, text: String) {
        self.own.entry(package_name(name)).or_default().push(text);
    }

    fn add_manifest(&mut self, manifest: &Table) {
        for (key, value) in text::entries(text::get(manifest, "tool.uv")) {
            if key == "sources" {
                for (name, source) in text::entries(Some(value)) {
                    self.add(name, source.to_string());
                }
            } else if !KEYS_OF_CHOICE.contains(&key.as_str()) {
                self.common.push(format!("{key} = {value}"));
            }
        }
        self.common.extend(text::get(manifest, "tool.poetry.source").map(Value::to_string));
    }

    fn add_lock(&mut self, lock: &Table) {
        let packages = text::items(lock.get("package").or(lock.get("packages")));
        for package in packages.iter().filter_map(Value::as_table) {
            let mut package = package.clone();
            package.retain(|key, _| !KEYS_OF_NEED.contains(&key));
            self.add(package.get("name").and_then(Value::as_str).unwrap_or_default(), package.to_string());
        }
        // Poetry 1 keeps the hashes there.
        for (name, files) in text::entries(text::get(lock, "metadata.files")) {
            self.add(name, files.to_string());
        }
    }

    fn add_requirements(&mut self, recipe: &Recipe, root: &Path) -> Result<(), EnvironmentError> {
        for file in requirements::of_recipe(recipe, &|path| text::read(&root.join(path)).ok()) {
            for line in lines(&text::read(&root.join(&file.path))?) {
                if !line.starts_with('-') {
                    self.add(&Requirement::parse(&line).name(), line);
                }
            }
            self.common.extend(file.options);
        }
        Ok(())
    }
}
