//! The defaults of a project: those of the file that `grey init` writes, or of a Git work tree without one. The file arrives
//! with other people's repositories, and applies without being named, so it can set only what concerns the project itself.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use grey_document::problems::shown;
use grey_document::syntax::{Format, Problem, Value};
use grey_document::{problems, syntax};
use grey_files::PERSONAL_FILE;
use grey_inputs::{Error, Inputs, read_bounded};
use grey_io::text;
use grey_request::image::ImageName;
use grey_request::{DATA_PREFIX, DataName};
use serde_json::Value as Json;

use super::environment::ENVIRONMENT_KEYS;
use super::personal::Personal;
use crate::keys::options::{self, OPTIONS, Options};
use crate::keys::reader::Reader;
use crate::keys::tables::PROJECT;

/// The name of the file. `grey.toml` is the configuration of a node.
pub const DEFAULTS_FILE: &str = "grey-project.toml";
const MAX_DEFAULTS_BYTES: u64 = 1 << 20;

/// The keys that may have any value. A new option is refused until it is listed here.
const FREE_KEYS: &[&str] = &[
    "all_packages",
    "architecture",
    "cache",
    "constraints",
    "cpu",
    "devices",
    "disconnect",
    "disk",
    "download_cache",
    "enter",
    "env",
    "extras",
    "gpu",
    "gpu_memory",
    "gpu_model",
    "groups",
    "index_strategy",
    "keep_on_cancel",
    "memory",
    "open_files",
    "output_limit",
    "processes",
    "python",
    "reproducible",
    "requeue",
    "resume",
    "retries",
    // It runs only after the user has accepted it.
    "setup",
    "stop_grace",
    "timeout",
    "tools",
    "verify",
    "warn_before",
    "warn_signal",
];

/// The defaults of a project, as seen from a directory in it.
#[derive(Debug, Clone)]
pub struct ProjectDefaults {
    /// The real path of the project.
    root: PathBuf,
    /// The directory from which it is seen.
    start: PathBuf,
    /// The way from there to the project: `.`, `..`, `../..` and so on.
    pub(crate) top: String,
    /// The way back. It is empty, or ends with `/`.
    pub(crate) below: String,
    /// Paths in them are relative to `start`.
    options: Options,
    /// The file; `None` for a work tree without one.
    bytes: Option<Vec<u8>>,
    pub(crate) is_like_shell: bool,
    /// By their paths from the top of the project.
    data: BTreeMap<String, DataName>,
}

impl ProjectDefaults {
    /// The value of the key `environment`. A path is relative to the directory from which the project is seen.
    pub fn environment(&self) -> Option<&str> {
        self.options.get("environment")?.as_str()
    }

    /// The real path of the project.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The data sets that its tasks get, by their paths from its top.
    pub fn data(&self) -> &BTreeMap<String, DataName> {
        &self.data
    }

    /// The local path for a copy of one of its data sets.
    ///
    /// # Errors
    /// The path leads into `.git` or through a symlink. A cloned project must not choose such a place for its user.
    pub fn path_of(&self, place: &str) -> Result<PathBuf, Error> {
        let mut path = if self.top == "." && self.start == Path::new(".") {
            PathBuf::new()
        } else {
            self.start.join(&self.top)
        };
        for name in place.split('/') {
            path.push(name);
            if name.eq_ignore_ascii_case(".git") || path.is_symlink() {
                let error =
                    Error::usage(format!("{DEFAULTS_FILE} puts a data set behind {}", path.display()));
                return Err(
                    error.hint("name the path yourself if you want it there: grey data get NAME PATH")
                );
            }
        }
        Ok(path)
    }

    /// Whether the project has a `grey-project.toml`.
    pub fn has_file(&self) -> bool {
        self.bytes.is_some()
    }

    /// The defaults of the work tree whose real path is `root`, for the directory `start` in it.
    ///
    /// # Errors
    /// No path leads from one to the other.
    pub fn of_work_tree(root: &Path, start: &Path) -> Result<ProjectDefaults, Error> {
        let lost =
            || Error::usage(format!("no path in UTF-8 leads from {} to {}", root.display(), start.display()));
        let real = start.canonicalize().map_err(|error| Error::io("find", start.display(), &error))?;
        let names: Option<Vec<&str>> =
            real.strip_prefix(root).ok().and_then(|below| below.iter().map(|name| name.to_str()).collect());
        let names = names.ok_or_else(lost)?;
        let defaults = ProjectDefaults {
            root: root.to_owned(),
            start: start.to_owned(),
            top: if names.is_empty() { ".".to_owned() } else { vec![".."; names.len()].join("/") },
            below: names.iter().flat_map(|name| [*name, "/"]).collect(),
            options: Options::new(),
            bytes: None,
            is_like_shell: true,
            data: BTreeMap::new(),
        };
        // Windows resolves `..` before it follows symlinks.
        if !defaults.is_root(&start.join(&defaults.top)) {
            return Err(lost());
        }
        Ok(defaults)
    }

    /// The same for a project with a file.
    ///
    /// # Errors
    /// All problems of the file.
    pub fn read(root: &Path, start: &Path) -> Result<ProjectDefaults, Error> {
        let mut defaults = ProjectDefaults::of_work_tree(root, start)?;
        let path = root.join(DEFAULTS_FILE);
        let bytes = read_bounded(&path, MAX_DEFAULTS_BYTES)?;
        let text =
            text::decode(&bytes).map_err(|error| Error::usage(format!("{}: {error}", path.display())))?;
        defaults.read_keys(&path, &text.replace("\r\n", "\n"))?;
        defaults.bytes = Some(bytes);
        Ok(defaults)
    }

    /// Puts the user's own defaults on top.
    ///
    /// # Errors
    /// Their file has problems.
    pub fn with_personal(mut self) -> Result<ProjectDefaults, Error> {
        let mut own = Personal::read(&self.root)?.defaults;
        for key in ["environment", "image"] {
            if let Some(Json::String(value)) = own.get_mut(key)
                && Path::new(value).is_relative()
                && self.root.join(&*value).is_file()
            {
                *value = format!("{}/{value}", self.top);
            }
        }
        self.options = self.apply(own);
        Ok(self)
    }

    /// The defaults as they apply to a task with these options. A work tree is the project only of a command that names
    /// no files or directory of its own.
    pub(crate) fn for_task(
        &self,
        may_take_work_tree: bool,
        own: &Options,
    ) -> Option<Cow<'_, ProjectDefaults>> {
        if self.has_file() {
            return Some(Cow::Borrowed(self));
        }
        let has_own_place = own.contains_key("project") || own.contains_key("workdir");
        let runs_nothing = own.get("executor").is_some_and(|executor| executor == "noop");
        if !may_take_work_tree || has_own_place || runs_nothing {
            return (!self.options.is_empty()).then_some(Cow::Borrowed(self));
        }
        let mut defaults = self.clone();
        defaults.options.insert("project".to_owned(), self.top.clone().into());
        defaults.options.entry("download_cache").or_insert(true.into());
        Some(Cow::Owned(defaults))
    }

    /// Whether a task with these options of its own gets the project of the defaults.
    pub(crate) fn gives_project(&self, own: &Options) -> bool {
        match own.get("project").and_then(Json::as_str) {
            Some(named) => self.is_root(&self.start.join(named)),
            None => self.sends_project(),
        }
    }

    fn read_keys(&mut self, path: &Path, text: &str) -> Result<(), Error> {
        let mut document =
            syntax::parse(Format::Toml, text).map_err(|found| problems::error(path, text, found, 0))?;
        let mut found = Vec::new();
        if let Value::Table(entries) = &mut document.value {
            for (key, _) in entries.extract_if(.., |(key, _)| PROJECT.field(&key.name).is_none()) {
                let message = format!(
                    "this file has only `version`, `like_shell`, `data` and `[defaults]`, so `{}` belongs below `[defaults]`, or needs a flag \
                     or a task file",
                    shown(&key.name)
                );
                found.push(Problem::at(key.at, message));
            }
        }
        if document.get(&["version"]).is_none() {
            found.push(Problem::at(0, "`version` is missing; write version = 2"));
        }
        let mut reader = Reader::new(Format::Toml, &document);
        let read = reader.table(&document, &PROJECT).unwrap_or_default();
        let mut options = read.get("defaults").and_then(Json::as_object).cloned().unwrap_or_default();
        for (key, value) in options.iter_mut().filter(|(key, _)| !FREE_KEYS.contains(&key.as_str())) {
            match self.allowed(key, value.as_str().unwrap_or_default()) {
                Ok(allowed) => *value = allowed.into(),
                Err(what) => {
                    let flag =
                        OPTIONS.iter().find(|option| option.name == key).and_then(|option| option.flag);
                    let flag = flag.map(|flag| format!("--{} or ", flag.long)).unwrap_or_default();
                    let message = format!(
                        "the defaults of a project {what}; use {flag}a task file instead, or your own {PERSONAL_FILE}"
                    );
                    reader.problems.note(&["defaults".into(), key.as_str().into()], message);
                }
            }
        }
        for (place, name) in read.get("data").and_then(Json::as_object).into_iter().flatten() {
            let name = name.as_str().unwrap_or_default();
            match name.strip_prefix(DATA_PREFIX).unwrap_or(name).parse::<DataName>() {
                Ok(name) => drop(self.data.insert(place.clone(), name)),
                Err(error) => {
                    reader.problems.note(&["data".into(), place.as_str().into()], error.to_string())
                }
            }
        }
        let (others, more) = reader.problems.take();
        found.extend(others);
        self.is_like_shell = read.get("like_shell").and_then(Json::as_bool).unwrap_or(true);
        self.options = options;
        if found.is_empty() { Ok(()) } else { Err(problems::error(path, text, found, more).into()) }
    }

    /// The value of a key that is not free, or the rest of a sentence that refuses it.
    fn allowed(&self, key: &str, value: &str) -> Result<String, &'static str> {
        let is_no_file = |directory: &Path| directory.join(value).symlink_metadata().is_err();
        match (key, value) {
            ("project", ".") => Ok(self.top.clone()),
            ("project", _) => Err("can name only their own directory, which is \".\""),
            ("network", "none" | "internet") | ("environment", "auto" | "none") => Ok(value.to_owned()),
            ("network", _) => Err("cannot ask for the host's network"),
            ("environment", "local") => {
                Err("cannot send this machine's Python, which lies outside of the project")
            }
            ("image", _)
                if ImageName::parse(value).is_some() && is_no_file(&self.root) && is_no_file(&self.start) =>
            {
                Ok(value.to_owned())
            }
            ("environment" | "image", _) => {
                let path = format!("{}/{value}", self.top);
                let real = self.start.join(&path).canonicalize();
                let is_inside = real.is_ok_and(|real| real.starts_with(&self.root) && real.is_file());
                (is_inside && !Path::new(value).has_root())
                    .then_some(path)
                    .ok_or("can name only files inside the project")
            }
            _ => Err("cannot have this key, because they may come from somebody else"),
        }
    }

    /// Whether a path names the project.
    pub(crate) fn is_root(&self, path: &Path) -> bool {
        path.canonicalize().is_ok_and(|real| real == self.root)
    }

    /// The value of a key of `defaults`.
    pub fn get(&self, key: &str) -> Option<&Json> {
        self.options.get(key)
    }

    pub(crate) fn sends_project(&self) -> bool {
        self.options.contains_key("project")
    }

    /// Lets the comparison with a commit cover the file.
    pub(crate) fn note_use(&self, inputs: &Inputs) {
        if let Some(bytes) = &self.bytes {
            inputs.note_list(self.root.join(DEFAULTS_FILE), bytes);
        }
    }

    /// Adds the defaults to the options of a task.
    pub(crate) fn apply(&self, own: Options) -> Options {
        let mut defaults = self.options.clone();
        let project = own.get("project").and_then(Json::as_str);
        if project.is_some_and(|project| !self.is_root(&self.start.join(project))) {
            defaults.retain(|key, _| !ENVIRONMENT_KEYS.contains(&key.as_str()));
        }
        options::on_top_of(own, &defaults)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn free_keys_are_options() {
        for key in FREE_KEYS {
            assert!(OPTIONS.iter().any(|option| option.name == *key), "{key}");
        }
    }

    #[test]
    fn own_options_win_key_by_key_and_paths_follow_the_directory() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let text = "version = 2\n[defaults]\nproject = '.'\nenvironment = 'r.txt'\ncpu = 2\n\
                    constraints = { sandbox = 'full', tier = 'software' }";
        std::fs::create_dir_all(root.join("a/b")).unwrap();
        std::fs::write(root.join("r.txt"), "").unwrap();
        std::fs::write(root.join(DEFAULTS_FILE), text).unwrap();
        let defaults = ProjectDefaults::read(&root, &root.join("a/b")).unwrap();
        let applied = |own: Json| json!(defaults.apply(own.as_object().unwrap().clone()));
        assert_eq!(
            applied(json!({ "cpu": 500, "constraints": { "tier": "hardware" } })),
            json!({
                "project": "../..", "environment": "../../r.txt", "cpu": 500,
                "constraints": { "sandbox": "full", "tier": "hardware" },
            })
        );
        assert_eq!(applied(json!({ "project": "." })).get("environment"), None);
    }
}
