//! The standard lock file (PEP 751).

use std::path::Path;

use toml::Value;

use super::outline::Outline;
use crate::error::EnvironmentError;
use crate::text;

pub(super) fn describe(outline: &mut Outline, file: &Path) -> Result<(), EnvironmentError> {
    let directory = file.parent().unwrap_or(file);
    let lock = text::table(file)?;
    outline.recipe.directory = outline.name(directory)?;
    outline.recipe.file = outline.name(file)?;
    outline.add_lock(file)?;
    for package in text::items(lock.get("packages")) {
        for origin in
            ["directory", "archive", "sdist", "wheels"].iter().flat_map(|key| text::items(package.get(key)))
        {
            let Some(path) = origin.get("path").and_then(Value::as_str) else { continue };
            if let Some(local) = outline.add_path(directory, path)? {
                let is_editable = origin.get("editable").and_then(Value::as_bool) == Some(true);
                outline.mark_installed(&outline.name(&local)?, is_editable)?;
            }
        }
    }
    outline.add_uv_settings(directory)?;
    let mut required = outline.required_pythons();
    required.extend(text::strings(lock.get("requires-python")).map(str::to_owned));
    outline.choose_python(directory, &required);
    Ok(())
}
