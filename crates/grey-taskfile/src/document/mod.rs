//! Files in TOML, YAML or JSON as people write them: their values with places, and their problems.

pub(crate) mod distinct_keys;
pub(crate) mod problems;
mod section;
mod settings;
pub(crate) mod spelling;
pub(crate) mod syntax;
pub mod typography;

pub use section::Section;
pub use settings::{Setting, SettingProblem, Settings, SettingsError, typed_toml};
pub use syntax::Format;
