//! The files that a build of 0.5.0 got for an `environment.yml`: one for pixi, and one with the section `pip` for uv.

use std::path::Path;

use serde_json::{Map, Value, json};

use crate::error::EnvironmentError;
use crate::recipe::PIP_SECTION_FILE;
use crate::source::outline::{Outline, joined};
use crate::source::requirements;
use crate::text;

pub(crate) fn describe(outline: &mut Outline, file: &Path) -> Result<(), EnvironmentError> {
    let directory = file.parent().unwrap_or(file);
    // The error would quote the line, which may have a token.
    let mut all: Map<String, Value> = serde_saphyr::from_str(&text::read(file)?).map_err(|error| {
        let line = error.location().map_or(1, |place| place.line());
        EnvironmentError::invalid(
            file,
            format!("line {line}: expected YAML with `channels` and `dependencies`"),
        )
    })?;
    let list = |value: Option<Value>| value.as_ref().and_then(Value::as_array).cloned().unwrap_or_default();
    let mut channels = list(all.remove("channels"));
    channels.retain(|channel| channel != "nodefaults");
    let mut packages = Vec::new();
    let mut pip = Vec::new();
    for mut entry in list(all.remove("dependencies")) {
        match entry.get_mut("pip").map(Value::take) {
            None if entry.is_string() => packages.push(entry),
            None => {
                return Err(EnvironmentError::invalid(
                    file,
                    format!("`dependencies` takes packages and a list `pip`, but not {entry}"),
                ));
            }
            lines => {
                pip.extend(list(lines).iter().filter_map(Value::as_str).flat_map(crate::pip_syntax::lines))
            }
        }
    }
    if packages.is_empty() && pip.is_empty() {
        return Err(EnvironmentError::invalid(file, "expected a list `dependencies`, as in `- python=3.12`"));
    }
    let is_named =
        |name: &str| packages.iter().filter_map(Value::as_str).any(|one| text::package_name(one) == name);
    // Conda adds it too.
    packages.extend(((!pip.is_empty() || is_named("python")) && !is_named("pip")).then(|| "pip".into()));
    let variables = all.remove("variables").as_ref().and_then(Value::as_object).cloned().unwrap_or_default();
    let as_text = |(name, value): (String, Value)| {
        (name, value.as_str().map_or(value.to_string(), str::to_owned).into())
    };
    let variables: Map<String, Value> = variables.into_iter().map(as_text).collect();
    let name = outline.name(file)?;
    // JSON is YAML.
    let sent = json!({ "channels": channels, "dependencies": packages, "variables": variables });
    outline.put(name.clone(), &format!("{sent:#}"));
    outline.recipe.file = name;
    outline.recipe.directory = outline.name(directory)?;
    if !pip.is_empty() {
        requirements::add_lines(
            outline,
            joined(&outline.recipe.directory, PIP_SECTION_FILE),
            pip,
            directory,
        )?;
    }
    Ok(())
}
