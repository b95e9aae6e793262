//! The variables of a user, and the files in which uv, pip and pixi keep settings and logins.

use std::collections::BTreeMap;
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
            None => merged(&self.places("uv/uv.toml")),
        }
    }

    pub fn pixi_settings(&self) -> Result<Table, EnvironmentError> {
        let mut files = self.places("pixi/config.toml");
        files.push(self.path("PIXI_HOME", ".pixi").join("config.toml"));
        merged(&files)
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
fn merged(files: &[PathBuf]) -> Result<Table, EnvironmentError> {
    let mut all = Table::new();
    for file in files {
        for (key, mut value) in text::optional_table(file)? {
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
