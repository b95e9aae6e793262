//! Files in TOML, YAML or JSON as people write them: their values with places, and their problems. Task files and the
//! configurations of nodes are such documents.

pub mod distinct_keys;
pub mod location;
pub mod problems;
mod section;
mod settings;
pub mod spelling;
pub mod syntax;
pub mod typography;
pub mod words;

pub use location::Location;
pub use section::Section;
pub use settings::{Setting, SettingProblem, Settings, SettingsError, typed_toml};
pub use syntax::Format;
