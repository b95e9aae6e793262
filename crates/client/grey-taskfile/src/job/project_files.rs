//! The files of a project that each stage gets: those of `project_files`, and no old copies of outputs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use grey_document::problems::shown;
use grey_inputs::{Inputs, ProjectPart, read_bounded};
use grey_io::pattern::Pattern;

use super::file_search::{pattern, words};
use super::released::Rules;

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

/// The pattern of the files that an entry of `outputs` can name, for any item.
pub fn declared_output(output: &str) -> Option<Pattern> {
    declared(output, Rules::Present)
}

/// The pattern for the files that an output can name with any item. `None` if it has only wildcards: `*` means
/// whatever the task writes, and not the whole project.
pub(super) fn declared(output: &str, rules: Rules) -> Option<Pattern> {
    let words = match rules {
        // The check of the request reports a wrong pattern.
        Rules::Present => words(output, rules).ok()?,
        // Outputs had no alternatives.
        Rules::Released => vec![output.to_owned()],
    };
    let mut words: Vec<String> = words.iter().map(|word| with_wildcards(word)).collect();
    words.retain(|word| word.contains(|letter| !"*/.".contains(letter)));
    if words.is_empty() {
        return None;
    }
    pattern(words, rules).ok()
}

/// An output with wildcards in place of its placeholders.
fn with_wildcards(output: &str) -> String {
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
    Vec::from_iter(pattern.split('/').map(|name| single(name.to_owned()))).join("/")
}

/// The pattern for an entry of `project_files`.
pub(super) fn selected(top: &Path, listing: &Listing, entry: &str, rules: Rules) -> Result<Pattern, String> {
    if listing.contains_key(entry) {
        return Ok(Pattern::of_path(entry));
    }
    let pattern = pattern(words(entry, rules)?, rules)?;
    if listing.keys().any(|path| ProjectPart::selects(&pattern, path)) {
        return Ok(pattern);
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
    packages.map(Pattern::of_path).collect()
}

/// The files of a part of a project that are among `outputs`.
pub(super) fn old_outputs<'a>(
    listing: &'a Listing,
    part: &ProjectPart,
    outputs: Vec<Pattern>,
) -> BTreeSet<&'a str> {
    let written = ProjectPart { outputs, ..ProjectPart::default() };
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
            ("a[", "a["),
            ("{/.}.{csv,json}", "*.csv *.json"),
            ("**", ""),
            ("{/}", ""),
            ("*.*", ""),
        ] {
            let words = declared(output, Rules::Present).map(|pattern| pattern.words().join(" "));
            assert_eq!(words.unwrap_or_default(), expected);
        }
    }
}
