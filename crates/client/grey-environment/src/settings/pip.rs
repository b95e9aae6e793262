//! The settings of pip. The pip that conda runs gets them as they are, and uv under its own names.

use std::collections::BTreeMap;
use std::path::Path;

use toml::{Table, Value};

use super::known::{PIP_FILES, PIP_KEYS, may_change_packages};
use super::{Urls, text_of_files};
use crate::recipe::ToolSettings;
use crate::text;

const LOCATIONS: [&str; 3] = ["index-url", "extra-index-url", "find-links"];

#[derive(Clone, Default)]
pub(super) struct PipSettings {
    /// The options that can change packages, without credentials.
    options: BTreeMap<String, String>,
    /// The texts of the files that options name.
    files: BTreeMap<String, String>,
    /// The options that no build can get.
    refused: Vec<String>,
    /// Those that only pip itself knows.
    unknown_to_uv: Vec<String>,
}

impl PipSettings {
    pub(super) fn of(all: BTreeMap<String, String>, is_local: bool, urls: &mut Urls) -> PipSettings {
        let mut pip = PipSettings::default();
        for (key, value) in all {
            let setting = format!("pip's {key}");
            if PIP_FILES.iter().any(|(known, ..)| *known == key) {
                match text_of_files(&setting, &value, urls) {
                    Ok(text) => drop(pip.files.insert(key, text)),
                    Err(problem) => pip.refused.push(problem),
                }
            } else if LOCATIONS.contains(&key.as_str()) {
                pip.take_locations(key, &value, is_local, urls);
            } else if PIP_KEYS.contains(&key.as_str()) {
                pip.options.insert(key, value.trim().to_owned());
            } else if may_change_packages(&key) {
                pip.options.insert(key, urls.strip(value.trim()));
                pip.unknown_to_uv.push(setting);
            }
        }
        pip
    }

    fn take_locations(&mut self, key: String, value: &str, is_local: bool, urls: &mut Urls) {
        let mut locations = Vec::new();
        for word in value.split_whitespace() {
            let path = Path::new(word.trim_start_matches("file://"));
            if word.starts_with("http") || (is_local && path.is_absolute() && path.exists()) {
                locations.push(urls.strip(word));
            } else if path.is_file() || path.read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
                self.refused.push(format!("pip's {key} ({word} is a path on this machine)"));
            }
        }
        if !locations.is_empty() {
            self.options.insert(key, locations.join(" "));
        }
    }

    fn words(&self, key: &str) -> Vec<&str> {
        let words = self.options.get(key).into_iter().flat_map(|value| value.split_whitespace());
        words.collect()
    }

    fn is_on(&self, key: &str) -> bool {
        self.words(key)
            .iter()
            .any(|word| ["1", "true", "yes", "on"].contains(&word.to_ascii_lowercase().as_str()))
    }

    /// Returns the options that stay behind.
    pub(super) fn add_for_pip(&self, tools: &mut ToolSettings) -> &[String] {
        tools.pip.clone_from(&self.options);
        for (key, variable, _) in PIP_FILES {
            tools.files.extend(self.files.get(key).map(|text| (variable.to_owned(), text.clone())));
        }
        &self.refused
    }

    /// Adds the options that choose among versions and files. Returns those that stay behind.
    pub(super) fn add_rules_for_uv(
        &self,
        tools: &mut ToolSettings,
    ) -> impl Iterator<Item = &String> + use<'_> {
        for (key, _, variable) in PIP_FILES {
            if let Some(text) = self.files.get(key) {
                tools.files.entry(variable.to_owned()).or_default().push_str(text);
            }
        }
        if self.is_on("pre") {
            tools.uv.entry("prerelease").or_insert("allow".into());
        }
        if let Some(Value::Table(of_pip)) = tools.uv.get_mut("pip") {
            if self.is_on("require-hashes") {
                of_pip.entry("require-hashes").or_insert(true.into());
            }
            for key in ["no-binary", "only-binary"].into_iter().filter(|key| self.options.contains_key(*key))
            {
                let names = Vec::from_iter(self.words(key).into_iter().flat_map(|word| word.split(',')));
                of_pip.entry(key).or_insert(names.into());
            }
        }
        self.refused.iter().chain(&self.unknown_to_uv)
    }

    /// Pip's indexes count if uv has none, but never make a lock file stale.
    pub(super) fn add_indexes_for_uv(&self, tools: &mut ToolSettings, has_lock: bool) {
        if self.options.contains_key("trusted-host") {
            tools.uv.entry("allow-insecure-host").or_insert(self.words("trusted-host").into());
        }
        let has_own = ["index", "index-url", "pip.index-url"]
            .iter()
            .any(|key| text::get(&tools.uv, key).is_some())
            || ["UV_DEFAULT_INDEX", "UV_INDEX_URL"].iter().any(|name| tools.variables.contains_key(*name));
        let target: Option<&mut Table> = if has_lock {
            tools.uv.get_mut("pip").and_then(Value::as_table_mut)
        } else {
            Some(&mut tools.uv)
        };
        if has_own {
            return;
        }
        let Some(target) = target else { return };
        for key in LOCATIONS {
            match self.words(key)[..] {
                [] => {}
                [first, ..] if key == "index-url" => drop(target.entry(key).or_insert(first.into())),
                _ => drop(target.entry(key).or_insert(self.words(key).into())),
            }
        }
        if self.is_on("no-index") {
            target.entry("no-index").or_insert(true.into());
        }
    }
}
