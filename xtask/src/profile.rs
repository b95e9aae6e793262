//! The profile of Cargo for artifacts and benchmarks.

use crate::process::{read_text, root};

pub const DIST: &str = "dist";

/// The arguments of Cargo that define today's `dist` for another revision, which may have another one or none.
pub fn dist_arguments() -> Result<Vec<String>, String> {
    let manifest: toml::Table = read_text(&root().join("Cargo.toml"))?
        .parse()
        .map_err(|error| format!("Cargo.toml cannot be parsed: {error}"))?;
    let settings = manifest.get("profile").and_then(|profiles| profiles.get(DIST));
    let settings = settings.ok_or("Cargo.toml has no section [profile.dist]")?;
    Ok(arguments(&format!("profile.{DIST}"), settings))
}

/// `--config` does not accept tables, so each value gets its own dotted key.
fn arguments(key: &str, value: &toml::Value) -> Vec<String> {
    match value.as_table() {
        Some(table) => {
            table.iter().flat_map(|(name, value)| arguments(&format!("{key}.{name}"), value)).collect()
        }
        None => vec![format!("--config={key}={value}")],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dist_arguments_define_the_profile_and_replace_the_release_settings_of_earlier_revisions() {
        let arguments = dist_arguments().unwrap();
        for setting in ["inherits=\"release\"", "lto=\"thin\"", "debug=false", "package.grey.opt-level=3"] {
            assert!(arguments.contains(&format!("--config=profile.dist.{setting}")), "{arguments:?}");
        }
    }
}
