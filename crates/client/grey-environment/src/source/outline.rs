//! The parts of a project that decide its packages.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};

use toml::{Table, Value};

use crate::error::EnvironmentError;
use crate::pip_syntax::is_archive;
use crate::recipe::{Kind, Recipe};
use crate::settings::Urls;
use crate::step::Content;
use crate::text;

const MAX_FILES: usize = 5_000;

/// A directory of the project that is installed as a package. The first layer has only its dependencies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalPackage {
    /// Its path from the project's root, with `/`. The root itself is empty.
    pub path: String,
    /// Whether Python imports its files from the project.
    pub editable: bool,
}

pub(crate) struct Outline {
    pub root: PathBuf,
    pub recipe: Recipe,
    /// The files that the tool sees, by their path from the root.
    pub files: BTreeMap<String, Content>,
    pub installed: Vec<LocalPackage>,
    pub urls: Urls,
    /// The `pyproject.toml` of each local package that the tool may look at, by its path.
    pub packages: BTreeMap<String, Table>,
    pub warnings: Vec<String>,
    /// The version of Python that the user has chosen.
    pub python: Option<String>,
    /// The minor version of Python in the user's environment.
    pub installed_python: Option<String>,
    /// The files that a tool needs with their logins.
    pub with_logins: BTreeMap<String, String>,
    /// The backend of PyTorch in the project's settings of uv.
    pub torch_backend: Option<String>,
}

/// The path of an existing file from the root. Neither `..` nor a symlink may lead out of the project.
pub(super) fn inside(root: &Path, path: &Path) -> Result<String, EnvironmentError> {
    let mut plain = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => drop(plain.pop()),
            other => plain.push(other),
        }
    }
    let real = plain.canonicalize().map_err(EnvironmentError::io(&plain))?;
    match plain.strip_prefix(root) {
        // After a symlink, `..` leads elsewhere than in `plain`.
        Ok(rest) if real.starts_with(root) && path.canonicalize().is_ok_and(|other| other == real) => {
            Ok(String::from_utf8_lossy(&grey_files::portable(rest)).into_owned())
        }
        _ => Err(EnvironmentError::invalid(
            path,
            format!(
                "the environment needs this path, but it is outside of the project {}; move it there, or choose a \
                 project that has both with --project",
                root.display()
            ),
        )),
    }
}

pub(crate) fn joined(directory: &str, name: &str) -> String {
    if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") }
}

pub(super) fn is_python_version(text: &str) -> bool {
    let version =
        ["cpython", "python", "pypy"].iter().find_map(|name| text.strip_prefix(name)).unwrap_or(text);
    version.trim_start_matches(['-', '@', '>', '<', '=', '~']).starts_with(['2', '3'])
}

/// Whether a text begins as a version, and goes on as a name, as `3.11-dev` and `311-ml` do.
fn is_name_of_pyenv(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit()) && text.contains(['-', '_', ' '])
}

impl Outline {
    pub(super) fn new(root: &Path, kind: Kind) -> Outline {
        Outline {
            warnings: Vec::new(),
            python: None,
            installed_python: None,
            with_logins: BTreeMap::new(),
            torch_backend: None,
            root: root.to_owned(),
            recipe: Recipe { kind, ..Recipe::default() },
            files: BTreeMap::new(),
            installed: Vec::new(),
            urls: Urls::default(),
            packages: BTreeMap::new(),
        }
    }

    pub(crate) fn name(&self, path: &Path) -> Result<String, EnvironmentError> {
        if self.files.len() > MAX_FILES {
            let problem =
                format!("an environment can name at most {MAX_FILES} local files; use a package index");
            return Err(EnvironmentError::invalid(path, problem));
        }
        inside(&self.root, path)
    }

    /// Adds a text without the credentials in its URLs.
    pub(crate) fn put(&mut self, name: String, text: &str) {
        self.files.insert(name, Content::Bytes(self.urls.strip(text).into()));
    }

    /// Whether the package in a directory is installed.
    pub(super) fn installs(&self, directory: &Path) -> bool {
        self.installed.iter().any(|package| self.root.join(&package.path) == directory)
    }

    /// Adds a file as it is.
    pub(super) fn add_file(&mut self, path: &Path) -> Result<(), EnvironmentError> {
        self.files.insert(self.name(path)?, Content::File(path.to_owned()));
        Ok(())
    }

    /// Adds the lock file, if there is one.
    pub(super) fn add_lock(&mut self, path: &Path) -> Result<(), EnvironmentError> {
        if path.is_file() {
            let name = self.name(path)?;
            self.put(name.clone(), &text::read(path)?);
            self.recipe.lock = Some(name);
        }
        Ok(())
    }

    /// Adds the packages in a directory for `--find-links`. URLs and absolute paths are left to the worker.
    pub(super) fn add_links(&mut self, base: &Path, location: &str) -> Result<(), EnvironmentError> {
        let directory = base.join(location);
        if Path::new(location).is_relative() && directory.is_dir() {
            self.put(joined(&self.name(&directory)?, ".keep"), "");
            for entry in fs::read_dir(&directory).map_err(EnvironmentError::io(&directory))? {
                let path = entry.map_err(EnvironmentError::io(&directory))?.path();
                if is_archive(&path.to_string_lossy()) {
                    self.add_file(&path)?;
                }
            }
        }
        Ok(())
    }

    /// Notes the indexes in settings of uv, and adds those that are directories of the project.
    pub(super) fn add_indexes(
        &mut self,
        base: &Path,
        settings: Option<&Value>,
    ) -> Result<(), EnvironmentError> {
        let Some(settings) = settings.and_then(Value::as_table) else { return Ok(()) };
        self.urls.note_indexes(settings);
        self.torch_backend = text::torch_backend(settings).or(self.torch_backend.take());
        let indexes =
            text::items(settings.get("index")).iter().filter_map(|index| index.get("url")?.as_str());
        indexes
            .chain(text::strings(settings.get("find-links")))
            .try_for_each(|location| self.add_links(base, location))
    }

    /// Adds the nearest settings of uv, from `directory` upwards.
    pub(super) fn add_uv_settings(&mut self, directory: &Path) -> Result<(), EnvironmentError> {
        for directory in self.upwards(directory) {
            for name in
                ["uv.toml", "pyproject.toml"].into_iter().filter(|name| directory.join(name).is_file())
            {
                let path = directory.join(name);
                let key = self.name(&path)?;
                let table = text::table(&path)?;
                let found = if name == "uv.toml" {
                    Some(&table)
                } else {
                    text::get(&table, "tool.uv").and_then(Value::as_table)
                };
                let Some(mut settings) = found.cloned() else { continue };
                // It is about the user's own uv.
                settings.remove("required-version");
                let nested = |key: &str, table: Table| Table::from_iter([(key.to_owned(), table.into())]);
                let sent = if name == "uv.toml" {
                    settings.clone()
                } else {
                    nested("tool", nested("uv", settings.clone()))
                };
                if !self.files.contains_key(&key) {
                    self.put(key, &sent.to_string());
                }
                return self.add_indexes(directory, Some(&settings.into()));
            }
        }
        Ok(())
    }

    /// The directory and those above it, up to the root.
    pub(super) fn upwards<'a>(&self, directory: &'a Path) -> Vec<&'a Path> {
        directory.ancestors().take_while(|above| above.starts_with(&self.root)).collect()
    }

    /// Chooses Python as uv does: by the user's choice or `.python-version`, else like the user's environment, else
    /// by `requires-python`.
    pub(super) fn choose_python(&mut self, directory: &Path, required: &[String]) {
        let nearest = |name: &str| {
            let path =
                self.upwards(directory).iter().map(|above| above.join(name)).find(|path| path.is_file())?;
            self.name(&path).and_then(|_| text::read(&path)).ok()
        };
        let file = nearest(".python-version");
        let venv = nearest(".venv/pyvenv.cfg").unwrap_or_default();
        if let Some(chosen) =
            self.python.as_ref().filter(|chosen| file.as_ref().is_some_and(|file| !file.contains(*chosen)))
        {
            self.warnings.push(format!(
                "the task gets Python {chosen} because of `python`, and not that of .python-version"
            ));
        }
        let pin = self.python.clone().or(file).unwrap_or_default();
        let pin = pin.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'));
        // Pyenv also writes the names of virtual environments into this file, which uv ignores.
        let mut pin = pin.and_then(|pin| pin.split('/').next()).filter(|pin| is_python_version(pin));
        if !crate::released::apply() {
            pin = pin.filter(|pin| !is_name_of_pyenv(pin));
        }
        // Poetry passes over a `.python-version` that the project does not allow.
        let is_of_poetry = self.recipe.kind == Kind::Poetry && !crate::released::apply();
        let preferred = match pin {
            _ if self.recipe.kind == Kind::Script => pin,
            Some(pin) if is_of_poetry && self.python.is_none() => {
                self.installed_python.as_deref().or(Some(pin))
            }
            Some(pin) => return self.recipe.pythons.push(pin.to_owned()),
            None => self
                .installed_python
                .as_deref()
                .or_else(|| venv.lines().find(|line| line.starts_with("version"))?.rsplit([' ', '=']).next()),
        };
        let required =
            if required.is_empty() { ">=3.8".to_owned() } else { required.join(",").replace(' ', "") };
        let minor =
            preferred.and_then(|version| version.strip_prefix("3.")?.split('.').next()?.parse::<u8>().ok());
        self.recipe.pythons.extend(minor.map(|minor| format!("==3.{minor}.*,{required}")));
        self.recipe.pythons.push(required);
    }
}
