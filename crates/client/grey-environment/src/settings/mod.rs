//! The user's indexes and mirrors, and the rule for their credentials.
//!
//! A project may be somebody else's, and a build runs its code. So a project never chooses which credentials travel:
//! a build gets only those for hosts that the user's own settings name.

#[cfg(test)]
mod tests;
mod urls;
mod user;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use toml::{Table, Value};
pub(crate) use urls::Urls;
use user::User;

use crate::error::EnvironmentError;
use crate::recipe::{Credentials, Kind, Login, ToolSettings};
use crate::text;

/// Variables that choose packages or their origin. Others describe the user's machine, or are secrets.
const VARIABLES: &[&str] = &[
    "CONDA_OVERRIDE_CUDA",
    "UV_DEFAULT_INDEX",
    "UV_EXCLUDE_NEWER",
    "UV_EXTRA_INDEX_URL",
    "UV_FIND_LINKS",
    "UV_FORK_STRATEGY",
    "UV_FROZEN",
    "UV_INDEX",
    "UV_INDEX_STRATEGY",
    "UV_INDEX_URL",
    "UV_INSECURE_HOST",
    "UV_LOCKED",
    "UV_MANAGED_PYTHON",
    "UV_NO_BINARY",
    "UV_NO_BINARY_PACKAGE",
    "UV_NO_BUILD",
    "UV_NO_BUILD_PACKAGE",
    "UV_NO_DEFAULT_GROUPS",
    "UV_NO_DEV",
    "UV_NO_GROUP",
    "UV_NO_MANAGED_PYTHON",
    "UV_PRERELEASE",
    "UV_PYPY_INSTALL_MIRROR",
    "UV_PYTHON",
    "UV_PYTHON_DOWNLOADS",
    "UV_PYTHON_DOWNLOADS_JSON_URL",
    "UV_PYTHON_INSTALL_MIRROR",
    "UV_PYTHON_PREFERENCE",
    "UV_REQUIRE_HASHES",
    "UV_RESOLUTION",
    "UV_TORCH_BACKEND",
];
/// The same among the keys of `uv.toml` and of its table `pip`.
const UV_KEYS: &[&str] = &[
    "allow-insecure-host",
    "exclude-newer",
    "exclude-newer-package",
    "extra-index-url",
    "find-links",
    "fork-strategy",
    "index",
    "index-strategy",
    "index-url",
    "no-binary",
    "no-binary-package",
    "no-build",
    "no-build-package",
    "no-index",
    "only-binary",
    "prerelease",
    "pypy-install-mirror",
    "python-downloads",
    "python-downloads-json-url",
    "python-install-mirror",
    "python-preference",
    "require-hashes",
    "resolution",
    "torch-backend",
];
/// The same among the keys of pixi's `config.toml`.
pub(crate) const PIXI_KEYS: &[&str] = &["mirrors", "pypi-config", "repodata-config", "run-post-link-scripts"];
/// Variables that change the result of `uv run` or `pip install` by a file of this machine, and what to use instead.
const FILE_VARIABLES: [(&str, &str); 6] = [
    ("PIP_CONSTRAINT", "`-c FILE` in requirements.txt"),
    ("UV_BUILD_CONSTRAINT", "`build-constraint-dependencies` in [tool.uv]"),
    ("UV_CONSTRAINT", "`-c FILE` in requirements.txt"),
    ("UV_ENV_FILE", "--env or --secret-env"),
    ("UV_EXCLUDE", "`exclude-dependencies` in [tool.uv]"),
    ("UV_OVERRIDE", "`override-dependencies` in [tool.uv]"),
];
/// The keys of pip that builds get.
const PIP_KEYS: [&str; 5] = ["extra-index-url", "find-links", "index-url", "no-index", "trusted-host"];
/// A setting with one of these words in its name is about the user's machine, and cannot change the packages.
const MACHINE_WORDS: &str = "audit break bytecode cache cert certs check color compile concurrent config dir disable \
    environment input install installer internal keyring link log modify offline password progress proxy publish quiet \
    recursion retries root size sync system timeout tls token tool user username venv verbose virtualenv warn wrap";
const CONNECTION_VARIABLES: [&str; 2] = ["UV_HTTP_RETRIES", "UV_HTTP_TIMEOUT"];
const PROXY_VARIABLES: [&str; 4] = ["ALL_PROXY", "HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY"];

/// The settings of uv, pip and pixi that a build takes over.
#[derive(Clone, Default)]
pub struct Settings {
    tools: ToolSettings,
    /// The indexes of pip, under the keys of uv.
    pip: Table,
    urls: Urls,
    /// The hosts of `GREY_INDEX_HOSTS`.
    trusted: BTreeSet<String>,
    /// All logins of the user, of which only some travel.
    stored: BTreeMap<String, Login>,
    /// The logins from `UV_INDEX_NAME_USERNAME` and `UV_INDEX_NAME_PASSWORD`, by `NAME`.
    named: BTreeMap<String, Login>,
    proxies: BTreeMap<String, String>,
    hints: Vec<String>,
    /// Settings that stay behind although a build succeeds without them.
    warnings: Vec<String>,
    /// The other settings of uv that stay behind, and may change the packages.
    unknown_of_uv: Vec<String>,
    unknown_of_pip: Vec<String>,
}

fn may_change_packages(setting: &str) -> bool {
    let is_of_machine = |word: &str| MACHINE_WORDS.split(' ').any(|known| known.eq_ignore_ascii_case(word));
    // Options such as `no-install-package` leave packages out.
    setting.to_ascii_lowercase().replace('_', "-").contains("no-install")
        || !setting.split(['-', '_']).any(is_of_machine)
}

impl ToolSettings {
    /// Whether uv has an index besides those of a project.
    pub(crate) fn has_index(&self) -> bool {
        self.variables.keys().any(|name| name.contains("INDEX") || name == "UV_FIND_LINKS")
            || self.uv.keys().any(|key| key.contains("index") || key == "find-links")
    }
}

impl Settings {
    /// Reads the settings of this process's user. A local cluster also gets paths and proxies of this machine.
    pub fn of_user(local_cluster: bool) -> Result<Settings, EnvironmentError> {
        Settings::of(&User::of_process(), local_cluster)
    }

    fn of(user: &User, is_local: bool) -> Result<Settings, EnvironmentError> {
        let mut settings = Settings { stored: user.logins(), ..Settings::default() };
        settings.take_variables(user, is_local);
        let all = Value::Table(user.uv_settings()?);
        let mut uv = text::only(Some(&all), UV_KEYS);
        uv.insert("pip".to_owned(), text::only(all.get("pip"), UV_KEYS).into());
        settings.urls.note_indexes(&uv);
        settings.tools.uv = settings.stripped(&uv)?;
        settings.tools.pixi =
            settings.stripped(&text::only(Some(&user.pixi_settings()?.into()), PIXI_KEYS))?;
        let keys =
            text::entries(Some(&all)).chain(text::entries(all.get("pip"))).map(|(key, _)| key.as_str());
        let unknown = keys.filter(|key| !UV_KEYS.contains(key) && !["pip", "required-version"].contains(key));
        settings
            .unknown_of_uv
            .extend(unknown.filter(|key| may_change_packages(key)).map(|key| format!("uv's {key}")));
        settings.take_pip(&user.pip_settings()?, is_local);
        let hosts = user.get(grey_variables::INDEX_HOSTS).unwrap_or_default().split([',', ' ']);
        settings.trusted.extend(hosts.filter(|host| !host.is_empty()).map(urls::host_of));
        settings.urls.hosts.extend(settings.trusted.iter().cloned());
        let directories = user.get(grey_variables::BUILD_PATH).unwrap_or_default().split(':');
        settings.tools.search_path.extend(directories.filter(|path| path.starts_with('/')).map(Into::into));
        if is_local {
            user.add_programs(&mut settings.tools);
            for name in PROXY_VARIABLES {
                let value = user.get(name).or(user.get(&name.to_ascii_lowercase()));
                settings.proxies.extend(value.map(|value| (name.to_owned(), value.to_owned())));
            }
        }
        Ok(settings)
    }

    fn take_variables(&mut self, user: &User, is_local: bool) {
        for (name, instead) in FILE_VARIABLES.iter().filter(|(name, _)| user.get(name).is_some()) {
            self.warnings.push(format!("{name} has no effect on tasks; use {instead}"));
        }
        for (name, value) in &user.variables {
            if VARIABLES.contains(&name.as_str()) || (is_local && name == "SSL_CERT_FILE") {
                self.tools.variables.insert(name.clone(), self.urls.strip(value));
            } else if CONNECTION_VARIABLES.contains(&name.as_str()) {
                self.proxies.insert(name.clone(), value.clone());
            } else if name.starts_with("UV_")
                && may_change_packages(name)
                && FILE_VARIABLES.iter().all(|(known, _)| known != name)
            {
                self.unknown_of_uv.push(name.clone());
            }
            if name == "UV_INDEX" || name == "UV_DEFAULT_INDEX" {
                for (name, url) in value.split_whitespace().filter_map(|index| index.split_once('=')) {
                    self.urls.note_index(name, url);
                }
            }
            if let Some((index, "USERNAME" | "PASSWORD")) =
                name.strip_prefix("UV_INDEX_").and_then(|rest| rest.rsplit_once('_'))
            {
                let [username, password] = ["USERNAME", "PASSWORD"]
                    .map(|part| user.get(&format!("UV_INDEX_{index}_{part}")).unwrap_or_default().to_owned());
                self.named.insert(index.to_owned(), Login::Basic { username, password });
            }
        }
    }

    fn take_pip(&mut self, pip: &BTreeMap<String, String>, is_local: bool) {
        let unknown = pip.keys().filter(|key| !PIP_KEYS.contains(&key.as_str()));
        self.unknown_of_pip
            .extend(unknown.filter(|key| may_change_packages(key)).map(|key| format!("pip's {key}")));
        let words = |key: &str| pip.get(key).into_iter().flat_map(|value| value.split_whitespace());
        for key in ["index-url", "extra-index-url", "find-links"] {
            let mut values = Vec::new();
            for word in words(key) {
                let path = Path::new(word.trim_start_matches("file://"));
                if word.starts_with("http") || (is_local && path.is_absolute() && path.exists()) {
                    values.push(Value::from(self.urls.strip(word)));
                } else {
                    self.hints.push(format!(
                        "pip's {key} {word} is a path on this machine, so the build did not use it"
                    ));
                }
            }
            if let Some(first) = values.first().cloned() {
                self.pip.insert(key.to_owned(), if key == "index-url" { first } else { values.into() });
            }
        }
        if words("no-index")
            .any(|word| ["1", "true", "yes", "on"].contains(&word.to_ascii_lowercase().as_str()))
        {
            self.pip.insert("no-index".to_owned(), true.into());
        }
        if pip.contains_key("trusted-host") {
            self.tools
                .uv
                .entry("allow-insecure-host")
                .or_insert(words("trusted-host").collect::<Vec<_>>().into());
        }
    }

    /// Names the settings that would count for the user's own tool, but not for a build.
    pub(crate) fn warnings(&self, kind: Kind) -> Vec<String> {
        let unknown = match kind {
            Kind::Pixi | Kind::Poetry => Vec::new(),
            Kind::Uv | Kind::Script | Kind::Pylock => self.unknown_of_uv.clone(),
            Kind::Requirements | Kind::Conda => [&self.unknown_of_uv[..], &self.unknown_of_pip].concat(),
        };
        let line = format!("the build does not get these settings: {}", unknown.join(", "));
        self.warnings.iter().cloned().chain((!unknown.is_empty()).then_some(line)).collect()
    }

    fn stripped(&mut self, table: &Table) -> Result<Table, EnvironmentError> {
        text::parse(&self.urls.strip(&table.to_string()), Path::new("the settings of uv and pixi"))
    }

    /// The settings without credentials. Pip's indexes count if uv has none, but never make a lock file stale.
    pub(crate) fn tools(&self, has_lock: bool) -> ToolSettings {
        let mut tools = self.tools.clone();
        let has_own = ["index", "index-url", "pip.index-url"]
            .iter()
            .any(|key| text::get(&tools.uv, key).is_some())
            || ["UV_DEFAULT_INDEX", "UV_INDEX_URL"].iter().any(|name| tools.variables.contains_key(*name));
        let target = if has_lock {
            tools.uv.get_mut("pip").and_then(Value::as_table_mut)
        } else {
            Some(&mut tools.uv)
        };
        if let Some(target) = target.filter(|_| !has_own) {
            for (key, value) in &self.pip {
                target.entry(key).or_insert(value.clone());
            }
        }
        tools
    }

    /// The credentials for a project with these URLs, and hints about those that stay behind.
    pub(crate) fn credentials(&self, project: &Urls) -> (Credentials, Vec<String>) {
        let mut offered = BTreeMap::new();
        for host in self.urls.hosts.union(&project.hosts) {
            // Pixi stores the login of a domain as `*.DOMAIN`.
            let parent = host.split_once('.').map_or("", |(_, parent)| parent);
            let keys = [host.clone(), format!("*.{host}"), format!("*.{parent}")];
            offered.extend(keys.iter().find_map(|key| self.stored.get(key)).map(|login| (host, login)));
        }
        let mut withheld: BTreeSet<_> = offered
            .extract_if(.., |host, _| !self.urls.hosts.contains(*host))
            .map(|(host, _)| host)
            .collect();
        for (name, login) in &self.named {
            match (self.urls.named.get(name), project.named.get(name)) {
                // A project could otherwise get any of these variables, by giving their name to the user's mirror.
                (None, Some(host)) if !self.trusted.contains(host) => drop(withheld.insert(host)),
                (own, other) => offered.extend(own.or(other).map(|host| (host, login))),
            }
        }
        // The project knows the credentials in its own files anyway.
        let (mut hosts, mut hints) = (project.logins.clone(), self.hints.clone());
        hosts.extend(offered.into_iter().map(|(host, login)| (host.clone(), login.clone())));
        hints.extend(withheld.iter().map(|host| {
            format!(
                "the build did not get your credentials for {host}, because only the project names that index; if \
                 you trust the project, set GREY_INDEX_HOSTS={host}"
            )
        }));
        for (host, login) in &self.urls.logins {
            // A name alone selects a stored password.
            if !(hosts.contains_key(host)
                && matches!(login, Login::Basic { password, .. } if password.is_empty()))
            {
                hosts.insert(host.clone(), login.clone());
            }
        }
        hints.extend(project.unexpanded.iter().filter(|host| !hosts.contains_key(*host)).map(|host| {
            format!(
                "a project's files cannot read your variables; put the login for {host} into ~/.netrc, and set \
                 GREY_INDEX_HOSTS={host}"
            )
        }));
        (Credentials { hosts, proxies: self.proxies.clone() }, hints)
    }
}
