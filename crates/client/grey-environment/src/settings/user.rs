//! The variables of a user, and the files in which the tools keep settings and logins.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use toml::{Table, Value};

use crate::error::EnvironmentError;
use crate::recipe::{Login, ToolSettings};
use crate::text;

pub(crate) struct User {
    pub variables: BTreeMap<String, String>,
    pub home: PathBuf,
    /// The directory with the settings of the machine.
    pub system: PathBuf,
}

impl User {
    pub fn of_process() -> User {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .filter(|(_, value)| !value.is_empty());
        // A relative home would let a project's files pass for the user's.
        let home = std::env::home_dir().filter(|home| home.is_absolute()).unwrap_or_else(|| "/".into());
        let system = std::env::var_os("PROGRAMDATA").map_or_else(|| "/etc".into(), PathBuf::from);
        User { variables: variables.collect(), home, system }
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    fn path(&self, variable: &str, below_home: impl AsRef<Path>) -> PathBuf {
        self.get(variable).map_or_else(|| self.home.join(below_home), PathBuf::from)
    }

    /// The usual places of a file of settings, in rising precedence.
    fn places(&self, name: &str) -> Vec<PathBuf> {
        let own = self.path(if cfg!(windows) { "APPDATA" } else { "XDG_CONFIG_HOME" }, ".config");
        [&self.system, &self.home.join("Library/Application Support"), &own]
            .map(|place| place.join(name))
            .into()
    }

    pub fn uv_settings(&self) -> Result<Table, EnvironmentError> {
        match self.get("UV_CONFIG_FILE") {
            Some(file) => text::table(Path::new(file)),
            None if matches!(self.get("UV_NO_CONFIG"), Some("1" | "true")) => Ok(Table::new()),
            None => merged(&self.places("uv/uv.toml"), text::optional_table),
        }
    }

    pub fn pixi_settings(&self) -> Result<Table, EnvironmentError> {
        let mut files = self.places("pixi/config.toml");
        files.push(self.path("PIXI_HOME", ".pixi").join("config.toml"));
        merged(&files, text::optional_table)
    }

    /// The settings of conda and mamba. Miniforge names its channel in the directory of its installation.
    pub fn conda_settings(&self) -> Result<Table, EnvironmentError> {
        let mut directories = vec![self.system.join("conda")];
        directories.extend(
            self.get("CONDA_EXE")
                .and_then(|program| Path::new(program).ancestors().nth(2))
                .map(PathBuf::from),
        );
        directories.extend(self.get("MAMBA_ROOT_PREFIX").map(PathBuf::from));
        directories.extend([self.path("XDG_CONFIG_HOME", ".config").join("conda"), self.home.join(".conda")]);
        directories.push(self.home.clone());
        directories.extend(self.get("CONDA_PREFIX").map(PathBuf::from));
        let mut files = Vec::new();
        for directory in directories {
            files.extend([".condarc", "condarc", ".mambarc"].map(|name| directory.join(name)));
        }
        files.extend(["CONDARC", "MAMBARC"].iter().filter_map(|name| self.get(name)).map(PathBuf::from));
        files.retain(|file| file.is_file());
        // A file can have several of these names, and counts at the last one.
        let mut seen = BTreeSet::new();
        files.reverse();
        files.retain(|file| seen.insert(file.canonicalize().ok()));
        files.reverse();
        merged(&files, yaml_table)
    }

    fn poetry_directory(&self) -> PathBuf {
        match self.get("POETRY_CONFIG_DIR") {
            Some(directory) => directory.into(),
            None => self.places("pypoetry").into_iter().rfind(|place| place.is_dir()).unwrap_or_default(),
        }
    }

    /// The content of Poetry's `config.toml` or `auth.toml`.
    pub fn poetry_file(&self, name: &str) -> Result<Table, EnvironmentError> {
        let directory = self.poetry_directory();
        // An empty path would stand for the project.
        if directory.is_absolute() { text::optional_table(&directory.join(name)) } else { Ok(Table::new()) }
    }

    /// The directory in which Poetry keeps its virtual environments.
    pub fn poetry_environments(&self) -> PathBuf {
        let settings = self.poetry_file("config.toml").unwrap_or_default();
        let setting = |variable: &str, key: &str| {
            self.get(variable).or_else(|| text::get(&settings, key)?.as_str()).map(PathBuf::from)
        };
        let usual = if cfg!(target_os = "macos") {
            self.home.join("Library/Caches/pypoetry")
        } else if cfg!(windows) {
            self.path("LOCALAPPDATA", "AppData/Local").join("pypoetry/Cache")
        } else {
            self.path("XDG_CACHE_HOME", ".cache").join("pypoetry")
        };
        let cache = setting("POETRY_CACHE_DIR", "cache-dir").unwrap_or(usual);
        setting("POETRY_VIRTUALENVS_PATH", "virtualenvs.path").unwrap_or_else(|| cache.join("virtualenvs"))
    }

    /// The settings of `pip install`, by the names of its options.
    pub fn pip_settings(&self) -> Result<BTreeMap<String, String>, EnvironmentError> {
        let mut files = vec![self.system.join("pip.conf"), self.home.join(".pip/pip.conf")];
        files.extend(self.places(if cfg!(windows) { "pip/pip.ini" } else { "pip/pip.conf" }));
        match self.get("PIP_CONFIG_FILE") {
            Some("/dev/null") => files.clear(),
            file => files.extend(file.map(PathBuf::from)),
        }
        let texts: Vec<_> = files
            .iter()
            .filter(|file| file.is_file())
            .map(|file| text::read(file))
            .collect::<Result<_, _>>()?;
        let mut settings = BTreeMap::new();
        for section in ["[global]", "[install]"] {
            settings.extend(texts.iter().flat_map(|text| ini_section(text, section)));
        }
        for (name, value) in &self.variables {
            settings.extend(name.strip_prefix("PIP_").map(|name| (option_name(name), value.clone())));
        }
        Ok(settings)
    }

    /// The logins of netrc and of `pixi auth login`, by host. The tools also go on without a file that they cannot read.
    pub fn logins(&self) -> BTreeMap<String, Login> {
        let read = |variable, name| text::read_for_search(&self.path(variable, name)).unwrap_or_default();
        let mut logins = netrc(&read("NETRC", ".netrc"));
        let stored: BTreeMap<String, serde_json::Value> =
            serde_json::from_str(&read("RATTLER_AUTH_FILE", ".rattler/credentials.json")).unwrap_or_default();
        logins.extend(
            stored.into_iter().filter_map(|(host, login)| Some((host, serde_json::from_value(login).ok()?))),
        );
        logins
    }

    /// Tells a worker on this machine where the user's programs are. The whole `PATH` would differ from shell to
    /// shell, and with it the cache key.
    pub fn add_programs(&self, tools: &mut ToolSettings) {
        let pyenv = self.path("PYENV_ROOT", ".pyenv");
        let global = text::read(&pyenv.join("version")).unwrap_or_default();
        let behind_shims = pyenv.join("versions").join(global.lines().next().unwrap_or_default()).join("bin");
        let directories: Vec<PathBuf> = std::env::split_paths(self.get("PATH").unwrap_or_default())
            .map(|directory| if directory == pyenv.join("shims") { behind_shims.clone() } else { directory })
            .chain([".local/bin", ".pixi/bin", ".cargo/bin"].map(|name| self.home.join(name)))
            .filter(|directory| directory.is_absolute() && !directory.ends_with("shims"))
            .filter(|directory| {
                !["../pyvenv.cfg", "../conda-meta/pixi"].iter().any(|mark| directory.join(mark).exists())
            })
            .collect();
        for program in ["python3", "uv", "pixi"] {
            tools
                .search_path
                .extend(directories.iter().find(|directory| directory.join(program).is_file()).cloned());
        }
        let managed = self.path("XDG_DATA_HOME", ".local/share").join("uv/python");
        tools.uv_pythons = Some(self.path("UV_PYTHON_INSTALL_DIR", managed));
        tools.pyenv_pythons = Some(pyenv.join("versions"));
    }
}

/// Later files win, and their arrays go in front.
fn merged(
    files: &[PathBuf],
    read: fn(&Path) -> Result<Table, EnvironmentError>,
) -> Result<Table, EnvironmentError> {
    let mut all = Table::new();
    for file in files {
        for (key, mut value) in read(file)? {
            match (&mut value, all.remove(&key)) {
                (Value::Array(later), Some(Value::Array(earlier))) => later.extend(earlier),
                (Value::Table(later), Some(Value::Table(earlier))) => {
                    *later = earlier.into_iter().chain(std::mem::take(later)).collect();
                }
                _ => {}
            }
            all.insert(key, value);
        }
    }
    Ok(all)
}

/// Reads YAML without its empty keys, which TOML cannot have.
fn yaml_table(file: &Path) -> Result<Table, EnvironmentError> {
    // The error would quote the line, which may have a token.
    let read: Option<BTreeMap<String, serde_json::Value>> = serde_saphyr::from_str(&text::read(file)?)
        .map_err(|error| {
            let line = error.location().map_or(1, |place| place.line());
            EnvironmentError::invalid(file, format!("line {line}: expected YAML with settings of conda"))
        })?;
    let entries = read.into_iter().flatten();
    Ok(entries.filter_map(|(key, value)| Some((key, Value::try_from(value).ok()?))).collect())
}

fn option_name(name: &str) -> String {
    name.trim().to_ascii_lowercase().replace('_', "-")
}

fn ini_section(text: &str, section: &str) -> Vec<(String, String)> {
    let lines = text.lines().skip_while(|line| line.trim() != section).skip(1);
    let (mut settings, mut key_indent) = (Vec::<(String, String)>::new(), 0);
    for line in lines.take_while(|line| !line.trim().starts_with('[')) {
        let indent = line.len() - line.trim_start().len();
        if line.trim().starts_with(['#', ';']) {
            continue;
        }
        if let Some((_, value)) = settings.last_mut().filter(|_| indent > key_indent) {
            value.push_str(line);
        } else if let Some((key, value)) = line.split_once(['=', ':']) {
            settings.push((option_name(key), value.to_owned()));
            key_indent = indent;
        }
    }
    settings
}

/// The entry `default` is left out, because it names no host.
fn netrc(text: &str) -> BTreeMap<String, Login> {
    let mut words = text.lines().filter(|line| !line.trim().starts_with('#')).flat_map(netrc_words);
    let (mut machines, mut machine) = (BTreeMap::<String, [Option<String>; 2]>::new(), None);
    while let Some(word) = words.next() {
        match word.as_str() {
            "machine" => machine = words.next().map(|host| host.to_ascii_lowercase()),
            "default" | "macdef" => machine = None,
            "login" | "password" => {
                if let Some((value, host)) = words.next().zip(machine.clone()) {
                    machines.entry(host).or_default()[usize::from(word == "password")].get_or_insert(value);
                }
            }
            _ => {}
        }
    }
    let login = |[username, password]: [String; 2]| Login::Basic { username, password };
    machines.into_iter().map(|(host, parts)| (host, login(parts.map(Option::unwrap_or_default)))).collect()
}

fn netrc_words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut is_quoted) = (Vec::new(), None::<String>, false);
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' if is_quoted || word.is_none() => {
                is_quoted = !is_quoted;
                word.get_or_insert_default();
            }
            '\\' => word.get_or_insert_default().extend(characters.next()),
            ' ' | '\t' if !is_quoted => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    words
}
