//! The files of a project that each stage gets: those of `project_files`, and no old copies of outputs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use glob::Pattern;
use grey_document::problems::shown;
use grey_inputs::{Inputs, ProjectPart, read_bounded};

use super::file_search::alternatives;

const MAX_MANIFEST_BYTES: u64 = 16 << 20;

/// The paths of a project, each with whether it is a directory.
pub(super) type Listing = Rc<BTreeMap<String, bool>>;

/// The projects that were listed. Most task files have one for all tasks.
#[derive(Default)]
pub(super) struct Projects(BTreeMap<PathBuf, Listing>);

impl Projects {
    /// A project that cannot be read is empty here. Sending it reports the error.
    pub(super) fn listing(&mut self, top: &Path, inputs: &Inputs) -> Listing {
        self.0
            .entry(top.to_owned())
            .or_insert_with(|| inputs.list_project(top).unwrap_or_default().into())
            .clone()
    }
}

/// The pattern for the files that an output can name with any item. `None` if it has only wildcards: `*` means
/// whatever the task writes, and not the whole project.
pub(super) fn declared(output: &str) -> Option<Pattern> {
    let output = ["{}", "{.}"].iter().fold(output.replace("{//}", "**"), |text, path| {
        if text.starts_with(path) {
            text.replacen(path, "**/*", 1)
        } else {
            text.replace(&format!("/{path}"), "/**/*")
        }
    });
    let mut pieces = output.split('{');
    let mut pattern = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        pattern +=
            &piece.split_once('}').map_or_else(|| format!("{{{piece}"), |(_, rest)| format!("*{rest}"));
    }
    let single = |mut name: String| {
        while name != "**" && name.contains("**") {
            name = name.replace("**", "*");
        }
        name
    };
    let pattern = Vec::from_iter(pattern.split('/').map(|name| single(name.to_owned()))).join("/");
    let is_specific = pattern.contains(|letter| !"*/.".contains(letter));
    is_specific.then(|| Pattern::new(&pattern).or_else(|_| Pattern::new(&Pattern::escape(&pattern))).ok())?
}

/// The patterns for an entry of `project_files`.
pub(super) fn selected(top: &Path, listing: &Listing, entry: &str) -> Result<Vec<Pattern>, String> {
    let texts = if listing.contains_key(entry) { vec![Pattern::escape(entry)] } else { alternatives(entry) };
    let patterns: Result<Vec<_>, _> = texts.iter().map(|text| Pattern::new(text)).collect();
    let patterns = patterns.map_err(|error| error.to_string())?;
    if listing.keys().any(|path| patterns.iter().any(|pattern| ProjectPart::selects(pattern, path))) {
        return Ok(patterns);
    }
    let entry_shown = shown(entry);
    Err(match top.join(entry).symlink_metadata() {
        Ok(_) => format!(
            "the project leaves out `{entry_shown}`; name it in `inputs`, or add `!/{entry_shown}` to .greyignore"
        ),
        Err(_) => format!(
            "the project has no path `{entry_shown}`; write paths from its top, and take the files of a stage with `from`"
        ),
    })
}

/// The directories that an installation of the project's own packages imports from.
pub(super) fn own_packages(top: &Path, listing: &Listing) -> Vec<Pattern> {
    let is_installed = |directory: &&Path| {
        let manifest = read_bounded(&top.join(directory).join("pyproject.toml"), MAX_MANIFEST_BYTES);
        top.join(directory).join("setup.py").is_file()
            || manifest.is_ok_and(|text| String::from_utf8_lossy(&text).contains("build-system"))
    };
    let is_own = |package: &&str| {
        let parent = Path::new(package).parent();
        let above_src = parent.filter(|parent| parent.ends_with("src")).and_then(Path::parent);
        !Path::new(package).ends_with("tests") && parent.iter().chain(&above_src).any(is_installed)
    };
    let packages = listing.keys().filter_map(|path| path.strip_suffix("/__init__.py")).filter(is_own);
    packages.filter_map(|package| Pattern::new(&Pattern::escape(package)).ok()).collect()
}

/// The files of a part of a project that are among `outputs`.
pub(super) fn old_outputs<'a>(
    listing: &'a Listing,
    part: &ProjectPart,
    outputs: Vec<Pattern>,
) -> BTreeSet<&'a str> {
    let written = ProjectPart { only: None, outputs };
    let files = listing.iter().filter(|(_, is_directory)| !**is_directory).map(|(path, _)| path.as_str());
    files.filter(|path| written.is_output(path, false) && part.has(path, false)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_output_has_wildcards_for_placeholders_and_names_something() {
        for (output, expected) in [
            ("mid", "mid"),
            ("clean/{/.}.txt", "clean/*.txt"),
            ("{.}.out", "**/*.out"),
            ("out/{}", "out/**/*"),
            ("{a}{b}.csv", "*.csv"),
            ("a[", "a[[]"),
            ("**", ""),
            ("{/}", ""),
            ("*.*", ""),
        ] {
            assert_eq!(declared(output).map(|pattern| pattern.to_string()).unwrap_or_default(), expected);
        }
    }
}
