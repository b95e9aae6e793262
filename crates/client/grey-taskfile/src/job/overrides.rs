//! The flags of `grey submit` that change the job of a task file.

use grey_inputs::Error;
use grey_request::StageRange;
use serde_json::Value as Json;

use super::task_keys;
use crate::keys::options::{self, Options};

/// The default changes nothing.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    /// They replace the values of each task. Paths are relative to the task file.
    pub(super) options: Options,
    /// The value of `--cache`.
    pub cache: Option<String>,
    pub stages: StageRange,
}

impl Overrides {
    /// Takes options as [`Overrides::spelled`] writes them.
    ///
    /// # Errors
    /// All problems of their values.
    pub(super) fn read(keys: &Options) -> Result<Overrides, Error> {
        let options = task_keys::read(&keys.clone().into())?;
        Ok(Overrides { options, ..Overrides::default() })
    }

    pub fn is_empty(&self) -> bool {
        self.options.is_empty() && self.cache.is_none() && self.stages.is_everything()
    }

    /// Its options as a task file would have them, without the values of secrets.
    pub(super) fn spelled(&self) -> Options {
        let mut keys = options::spelled(self.options.clone());
        hide_secrets(&mut keys);
        keys
    }

    /// For the description of a rerun. Its tasks keep the files and the index that they had, whatever `--cache` says.
    pub fn drop_cache_option(&mut self) {
        self.options.remove("cache");
    }

    /// Replaces the options of a task. `defaults` are those of its file.
    pub(super) fn apply(&self, own: &mut Options, defaults: &Options) {
        if self.options.is_empty() {
            return;
        }
        let before = options::with_defaults(own.clone(), defaults);
        let after = options::on_top_of(self.options.clone(), &before);
        own.extend(after.into_iter().filter(|(key, _)| self.options.contains_key(key)));
        // A file can also ask for its GPUs among its devices.
        if self.options.contains_key("gpu")
            && !self.options.contains_key("devices")
            && let Some(Json::Object(devices)) = before.get("devices")
        {
            let mut others = devices.clone();
            others.remove("gpu");
            own.insert("devices".to_owned(), others.into());
        }
    }
}

/// Empties the values of secret variables, for a text that is stored.
pub(super) fn hide_secrets(options: &mut Options) {
    if let Some(Json::Object(secrets)) = options.get_mut("secret_env") {
        secrets.values_mut().for_each(|value| *value = "".into());
    }
}
