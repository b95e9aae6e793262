//! The client's side: the step that installs the project, and its repetitions with more files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_files::{Walk, portable};
use grey_proof::Digest;

use super::order::{Item, NEEDS, ORDER_FILE, Order, Package};
use super::sources::{Sources, suffix};
use super::version::Repository;
use crate::error::EnvironmentError;
use crate::recipe::Kind;
use crate::source::Source;
use crate::step::{CodeStep, Content, REPORT_FILE, Step};

/// A `setup.py` that imports its package finds one module after another. After this many rounds, a build that asks for
/// a file gets all files with the same suffix.
const MAX_EXACT_ROUNDS: usize = 3;
/// After this many, it gets every file.
const MAX_ROUNDS: usize = 6;

/// A step with the files that the build backends of a project read.
#[derive(Debug)]
pub struct ProjectBuild {
    base: Step,
    order: Order,
    sources: Sources,
    /// The files for which builds have asked.
    needs: BTreeSet<String>,
    rounds: usize,
    note: Option<Note>,
    warnings: Vec<String>,
}

impl ProjectBuild {
    /// `walk` finds the files that the project sends. The directory `notes` keeps the needs for later commands.
    ///
    /// # Errors
    /// The project cannot be read, or lacks a package.
    pub fn plan(
        source: &Source,
        CodeStep { step: base, packages }: CodeStep,
        walk: &Walk,
        notes: Option<&Path>,
    ) -> Result<ProjectBuild, EnvironmentError> {
        let root = &source.root;
        let mut sources = Sources::list(root, walk)?;
        let (mut order, mut repository, mut all_scripts) =
            (Order::default(), Repository::of(root), String::new());
        for (path, editable) in &packages {
            if !sources.has(path) {
                let problem = "the environment installs this package, but it is missing or ignored; to send an \
                               ignored directory, list it with a leading `!` in .greyignore";
                return Err(EnvironmentError::invalid(&root.join(path), problem));
            }
            let scripts =
                ["pyproject.toml", "setup.py", "setup.cfg"].map(|name| sources.text(path, name)).join("\n");
            // An editable package of meson-python runs ninja at every import, in the directory where it was built.
            let editable = *editable && !scripts.replace('\'', "\"").contains("\"mesonpy\"");
            order.packages.push(Package {
                path: path.clone(),
                editable,
                version: repository.facts(&scripts),
            });
            all_scripts += &scripts;
        }
        let note = notes.map(|notes| Note {
            file: notes.join(Digest::of(&portable(&source.file.join(&base.name))).to_string()),
            scripts: Digest::of(all_scripts.as_bytes()).to_string(),
        });
        let paths: Vec<&str> = packages.keys().map(String::as_str).collect();
        let needs = note.as_ref().and_then(Note::read).unwrap_or_default();
        sources.guess(&paths);
        sources.show_related(&paths, &needs);
        let directory = source.file.parent().and_then(|directory| directory.strip_prefix(root).ok());
        order.directory = String::from_utf8_lossy(&directory.map(portable).unwrap_or_default()).into_owned();
        if matches!(source.kind, Kind::Pixi) {
            order.arguments = pixi_arguments(&sources, &order.directory);
        }
        order.outputs.clone_from(&base.outputs);
        // Only an installation has to get extensions and version numbers right.
        if base.in_environment {
            order.outputs.extend(sources.has_c_sources().then(|| REPORT_FILE.to_owned()));
        } else {
            repository.warnings.clear();
        }
        order.place = repository.place;
        Ok(ProjectBuild { base, order, sources, needs, rounds: 0, note, warnings: repository.warnings })
    }

    /// The ways in which the installed project differs from the one here.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The next try. It has succeeded only if its output [`NEEDS`] is empty.
    ///
    /// # Errors
    /// A file cannot be read, or the build reads too much.
    pub fn step(&self) -> Result<Step, EnvironmentError> {
        let mut step = self.base.clone();
        let order = Order {
            items: self.sources.items(&self.needs, &mut step.inputs)?,
            ranks: self.sources.ranks(&self.needs),
            ..self.order.clone()
        };
        let text = serde_json::to_vec(&order)
            .map_err(|error| EnvironmentError::invalid(Path::new(ORDER_FILE), error))?;
        step.inputs.insert(ORDER_FILE.to_owned(), Content::Bytes(text));
        step.outputs = order.outputs;
        step.outputs.push(NEEDS.to_owned());
        Ok(step)
    }

    /// The local files whose content the step gets.
    pub fn files(&self) -> Vec<PathBuf> {
        self.sources.read(&self.needs)
    }

    /// Those of them that an author's build got with other line endings.
    pub(crate) fn converted(&self) -> impl Iterator<Item = PathBuf> {
        self.sources.converted()
    }

    /// The inputs of the step if it follows an author's order, and a way in which that order contradicts these files.
    pub(crate) fn repeat(
        &mut self,
        text: &[u8],
        digests: &BTreeMap<String, Digest>,
    ) -> Result<(BTreeMap<String, Content>, Option<String>), EnvironmentError> {
        let signed: Order = serde_json::from_slice(text).unwrap_or_default();
        let items = BTreeMap::from_iter(signed.items.iter().map(|(path, item)| (path, item)));
        let paths: Vec<&str> = self.order.packages.iter().map(|package| package.path.as_str()).collect();
        self.needs = self.sources.follow_author(&paths, &items);
        self.sources.follow_line_endings(&items, digests);
        let mut inputs = self.base.inputs.clone();
        let own = self.sources.items(&self.needs, &mut inputs)?;
        inputs.insert(ORDER_FILE.to_owned(), Content::Bytes(text.to_vec()));
        // A stand-in is empty, and a build that opens one has no result.
        let is_empty = |item: &Item| matches!(item, Item::Directory | Item::StandIn { .. });
        let unseen =
            own.iter().find(|(path, item)| *item != Item::Directory && items.get(path) != Some(&item));
        let [own, got] = [&own, &signed.items]
            .map(|items| Vec::from_iter(items.iter().filter(|(_, item)| !is_empty(item))));
        let other =
            got.iter().enumerate().find(|(at, item)| own.get(*at) != Some(item)).map(|(_, item)| *item);
        let difference = match unseen.or(other) {
            Some((path, _)) => {
                Some(format!("the project's own packages were built with another `{path}`, or without it"))
            }
            None => (items.len() != signed.items.len() || !self.order.is_like(&signed))
                .then(|| "the project's own packages were built with other options".to_owned()),
        };
        Ok((inputs, difference))
    }

    /// Takes the output [`NEEDS`] of the last step. A worker can thus get only files that the project sends anyway.
    ///
    /// # Errors
    /// The list has no new file, so that another try would end in the same way.
    pub fn add_needs(&mut self, list: &[u8]) -> Result<(), EnvironmentError> {
        self.rounds += 1;
        let list = String::from_utf8_lossy(list);
        let asked: BTreeSet<&str> = list.split('\0').collect();
        let suffixes: BTreeSet<&str> = asked.iter().map(|path| suffix(path)).collect();
        let (rounds, known) = (self.rounds, self.needs.len());
        let is_needed = |path: &&String| {
            asked.contains(path.as_str())
                || (rounds > MAX_EXACT_ROUNDS && suffixes.contains(suffix(path)))
                || rounds > MAX_ROUNDS
        };
        self.needs.extend(self.sources.shown().filter(is_needed).cloned());
        if self.needs.len() == known {
            return Err(EnvironmentError::Unsupported(
                "the build of the project asks for files that it already has or that do not exist; check that the workers run \
                 the same version of Grey"
                    .to_owned(),
            ));
        }
        let paths: Vec<&str> = self.order.packages.iter().map(|package| package.path.as_str()).collect();
        self.sources.show_related(&paths, &self.needs);
        // Without the note, the next command takes the same rounds from the cache.
        self.note.iter().for_each(|note| drop(note.write(&self.needs)));
        Ok(())
    }

    /// Whether a failed step is worth another try, which also sees the files that look like results.
    pub fn widen_after_failure(&mut self) -> bool {
        self.sources.show_all()
    }
}

/// uv reads its own settings from the project, but not those of pixi.
fn pixi_arguments(sources: &Sources, directory: &str) -> Vec<String> {
    let table = |name| toml::from_str::<toml::Table>(&sources.text(directory, name)).unwrap_or_default();
    let (own, shared) = (table("pixi.toml"), table("pyproject.toml"));
    let options = own.get("pypi-options").or_else(|| shared.get("tool")?.get("pixi")?.get("pypi-options"));
    match options.and_then(|options| options.get("no-build-isolation")) {
        Some(toml::Value::Boolean(true)) => vec!["--no-build-isolation".to_owned()],
        Some(toml::Value::Array(names)) => names
            .iter()
            .filter_map(toml::Value::as_str)
            .map(|name| format!("--no-build-isolation-package={name}"))
            .collect(),
        _ => Vec::new(),
    }
}

/// The needs of earlier builds. A wrong note does no harm, since every build checks its stand-ins.
#[derive(Debug)]
struct Note {
    file: PathBuf,
    /// The digest of the build's settings. Other settings may need fewer files.
    scripts: String,
}

impl Note {
    fn read(&self) -> Option<BTreeSet<String>> {
        let (scripts, needs): (String, _) =
            serde_json::from_str(&crate::text::read(&self.file).ok()?).ok()?;
        (scripts == self.scripts).then_some(needs)
    }

    fn write(&self, needs: &BTreeSet<String>) -> std::io::Result<()> {
        let directory = self.file.parent().unwrap_or(&self.file);
        std::fs::create_dir_all(directory)?;
        grey_io::atomic_file::write_cached(&self.file, &serde_json::to_vec(&(&self.scripts, needs))?)
    }
}
