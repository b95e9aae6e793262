//! The user's indexes and mirrors, and the rule for their credentials.
//!
//! A project may be somebody else's, and a build runs its code. So a project never chooses which credentials travel:
//! a build gets only those for hosts that the user's own settings name.

mod known;
mod pip;
#[cfg(test)]
mod tests;
mod urls;
mod user;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

pub(crate) use known::PIXI_KEYS;
use known::{
    CONDA_KEYS, FILE_VARIABLES, OTHER_CONDA_KEYS, POETRY_KEYS, UV_KEYS, VARIABLES, may_change_packages,
};
use pip::PipSettings;
use toml::{Table, Value};
pub(crate) use urls::Urls;
pub(crate) use user::User;

use crate::error::EnvironmentError;
use crate::pip_syntax;
use crate::recipe::{Credentials, Kind, Login, ToolSettings};
use crate::text;

const CONNECTION_VARIABLES: [&str; 2] = ["UV_HTTP_RETRIES", "UV_HTTP_TIMEOUT"];
const PROXY_VARIABLES: [&str; 4] = ["ALL_PROXY", "HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY"];

/// The settings of the tools that a build takes over.
#[derive(Clone, Default)]
pub struct Settings {
    tools: ToolSettings,
    pip: PipSettings,
    /// The settings of conda, and those of its variables that describe the workers.
    conda: Table,
    conda_variables: BTreeMap<String, String>,
    /// The settings of Poetry, as its variables.
    poetry: BTreeMap<String, String>,
    urls: Urls,
    /// The hosts of `GREY_INDEX_HOSTS`.
    trusted: BTreeSet<String>,
    /// All logins of the user, of which only some travel.
    stored: BTreeMap<String, Login>,
    /// The logins that uv and Poetry have for an index, by its name in capitals.
    named: BTreeMap<String, Login>,
    proxies: BTreeMap<String, String>,
    /// The settings of uv that may change the packages, and that a build cannot get.
    refused_of_uv: Vec<String>,
    /// The same of conda.
    refused_of_conda: Vec<String>,
}

/// The text of the files that a setting names, separated by spaces. The error describes why a build cannot get them.
fn text_of_files(setting: &str, paths: &str, urls: &mut Urls) -> Result<String, String> {
    let mut all = String::new();
    for path in paths.split_whitespace() {
        let text = text::read(Path::new(path)).map_err(|error| format!("{setting} ({error})"))?;
        for line in pip_syntax::lines(&text) {
            if matches!(pip_syntax::split_option(&line).0, "-r" | "--requirement" | "-c" | "--constraint") {
                return Err(format!("{setting} ({path} includes another file)"));
            }
            all.extend([&urls.strip(&line), "\n"]);
        }
    }
    Ok(all)
}

/// A name as it stands in a variable.
fn variable_name(name: &str) -> String {
    name.to_ascii_uppercase().replace(['-', '.'], "_")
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
            .refused_of_uv
            .extend(unknown.filter(|key| may_change_packages(key)).map(|key| format!("uv's {key}")));
        settings.pip = PipSettings::of(user.pip_settings()?, is_local, &mut settings.urls);
        // A broken file of one tool must not stop the projects of the others.
        if let Err(error) = settings.take_conda(user) {
            settings.refused_of_conda.push(error.to_string());
        }
        settings.take_poetry(user)?;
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
        for (name, value) in &user.variables {
            if VARIABLES.contains(&name.as_str()) || (is_local && name == "SSL_CERT_FILE") {
                self.tools.variables.insert(name.clone(), self.urls.strip(value));
            } else if CONNECTION_VARIABLES.contains(&name.as_str()) {
                self.proxies.insert(name.clone(), value.clone());
            } else if FILE_VARIABLES.contains(&name.as_str()) {
                match text_of_files(name, value, &mut self.urls) {
                    Ok(text) => drop(self.tools.files.insert(name.clone(), text)),
                    Err(problem) => self.refused_of_uv.push(problem),
                }
            } else if name.starts_with("UV_") && may_change_packages(name) {
                self.refused_of_uv.push(name.clone());
            }
            if name == "UV_INDEX" || name == "UV_DEFAULT_INDEX" {
                for (name, url) in value.split_whitespace().filter_map(|index| index.split_once('=')) {
                    self.urls.note_index(name, url);
                }
            }
            for start in ["UV_INDEX_", "POETRY_HTTP_BASIC_"] {
                if let Some((index, "USERNAME" | "PASSWORD")) =
                    name.strip_prefix(start).and_then(|rest| rest.rsplit_once('_'))
                {
                    let [username, password] = ["USERNAME", "PASSWORD"].map(|part| {
                        user.get(&format!("{start}{index}_{part}")).unwrap_or_default().to_owned()
                    });
                    self.named.insert(index.to_owned(), Login::Basic { username, password });
                }
            }
        }
    }

    fn take_conda(&mut self, user: &User) -> Result<(), EnvironmentError> {
        let all = Value::Table(user.conda_settings()?);
        self.conda = self.stripped(&text::only(Some(&all), CONDA_KEYS))?;
        let variable = |key: &str| user.get(&format!("CONDA_{}", key.to_ascii_uppercase()));
        for key in CONDA_KEYS {
            let Some(value) = variable(key) else { continue };
            let value = self.urls.strip(value);
            if key.ends_with("channels") || key.ends_with("packages") {
                let mut list = Vec::from_iter(value.split([',', '&']).map(|item| Value::from(item.trim())));
                list.extend(text::items(self.conda.get(*key)).iter().cloned());
                self.conda.insert((*key).to_owned(), list.into());
            } else {
                self.conda.insert((*key).to_owned(), value.into());
            }
        }
        for key in OTHER_CONDA_KEYS {
            if variable(key).is_some() || !text::items(all.get(key)).is_empty() {
                self.refused_of_conda.push(format!("conda's {key}"));
            }
        }
        let overrides = user.variables.iter().filter(|(name, _)| name.starts_with("CONDA_OVERRIDE_"));
        self.conda_variables.extend(overrides.map(|(name, value)| (name.clone(), value.clone())));
        Ok(())
    }

    fn take_poetry(&mut self, user: &User) -> Result<(), EnvironmentError> {
        let settings = user.poetry_file("config.toml")?;
        for key in POETRY_KEYS {
            let name = format!("POETRY_{}", variable_name(key));
            let words = text::items(text::get(&settings, key)).iter();
            let words =
                Vec::from_iter(words.map(|word| word.as_str().map_or(word.to_string(), str::to_owned)));
            let value = user.get(&name).map_or(words.join(","), str::to_owned);
            if !value.is_empty() {
                self.poetry.insert(name, value);
            }
        }
        for (name, login) in text::entries(user.poetry_file("auth.toml")?.get("http-basic")) {
            let [username, password] =
                ["username", "password"].map(|key| text::strings(login.get(key)).collect::<String>());
            // Poetry keeps the password in a keyring if there is one.
            if !password.is_empty() {
                self.named.entry(variable_name(name)).or_insert(Login::Basic { username, password });
            }
        }
        Ok(())
    }

    fn stripped(&mut self, table: &Table) -> Result<Table, EnvironmentError> {
        text::parse(&self.urls.strip(&table.to_string()), Path::new("the settings of uv and pixi"))
    }

    /// The settings of a step that installs no packages itself: where programs are, and whom they trust.
    pub(crate) fn of_machine(&self) -> ToolSettings {
        let mut variables = self.tools.variables.clone();
        variables.retain(|name, _| name == "SSL_CERT_FILE");
        ToolSettings { variables, ..ToolSettings::default() }
    }

    /// The settings for a kind of source, without credentials.
    ///
    /// # Errors
    /// A setting would count for the user's own tool, and a build cannot get it, or would disclose it.
    pub(crate) fn tools(&self, kind: Kind, has_lock: bool) -> Result<ToolSettings, EnvironmentError> {
        let mut tools = self.tools.clone();
        let mut refused = Vec::new();
        match kind {
            Kind::Pixi => {}
            Kind::Poetry => tools.variables.extend(self.poetry.clone()),
            Kind::Conda => {
                tools.conda.clone_from(&self.conda);
                tools.variables.extend(self.conda_variables.clone());
                refused.extend(&self.refused_of_conda);
                refused.extend(self.pip.add_for_pip(&mut tools));
            }
            Kind::Uv | Kind::Script | Kind::Pylock | Kind::Requirements => {
                refused.extend(&self.refused_of_uv)
            }
        }
        // A project without a lock file is one that its user installs with pip.
        let is_of_pip = kind == Kind::Requirements || (kind == Kind::Uv && !has_lock);
        if is_of_pip {
            refused.extend(self.pip.add_rules_for_uv(&mut tools));
        }
        self.pip.add_indexes_for_uv(&mut tools, has_lock);
        // The settings are inputs of the build, which colleagues and the readers of a study can see.
        let locations = text::json(&(&tools.variables, &tools.uv, &tools.pixi, &tools.conda, &tools.pip))?;
        if let Some(host) = urls::host_with_token(&locations) {
            return Err(EnvironmentError::Unsupported(format!(
                "your settings have a URL of {host} that seems to contain a token, which the build's record would \
                 disclose; write it as https://USER:TOKEN@{host}/PATH, or name the index in the project's files if \
                 the URL is no secret"
            )));
        }
        if refused.is_empty() {
            return Ok(tools);
        }
        let refused = Vec::from_iter(refused.into_iter().map(String::as_str)).join(", ");
        Err(EnvironmentError::Unsupported(format!(
            "these settings can change the packages, and a build cannot get them: {refused}; unset them for this \
             command, or send your installed packages with --environment local"
        )))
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
        let mut hosts = project.logins.clone();
        let mut hints = Vec::new();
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
        (Credentials { hosts, proxies: self.proxies.clone(), files: BTreeMap::new() }, hints)
    }
}
