//! The paths in `inputs`: with wildcards, and with placeholders for the item of each task.

use std::path::{Path, PathBuf};

use grey_api::{InputRequest, MAX_REQUEST_BYTES};
use grey_document::Location;
use grey_document::location::{SCHEME, is_object};
use grey_document::problems::shown;
use grey_inputs::{Error, Inputs};
use grey_request::{PathTemplate, amount};

use super::file_search::{Search, start_of, words};
use super::released::Rules;

/// The size of an input in a request, beside its path.
const INPUT_BYTES: usize = 128;

/// An error's message with its hint.
pub(super) fn said(error: &Error) -> String {
    match &error.hint {
        Some(hint) => format!("{}; {hint}", error.message),
        None => error.message.clone(),
    }
}

/// A relative path without empty and `.` parts.
pub(super) fn plain(path: &str) -> String {
    path.split('/').filter(|part| !["", "."].contains(part)).collect::<Vec<&str>>().join("/")
}

fn is_outside(path: &str) -> bool {
    path.starts_with('/') || path.starts_with("~/") || path.split('/').any(|part| part == "..")
}

fn has_wildcards(path: &str, rules: Rules) -> bool {
    path.contains(['*', '?', '[', '\\']) || !words(path, rules).is_ok_and(|words| words == [path])
}

/// A value of `inputs` that names local files or objects.
pub(super) struct LocalInput<'a> {
    /// The directory of the task file.
    pub(super) directory: &'a Path,
    pub(super) path: &'a str,
    pub(super) to: Option<&'a str>,
    pub(super) rules: Rules,
}

/// A path of a task file: relative to its directory, unless it names an object or begins with `~/`.
pub(super) fn resolved(directory: &Path, path: &str) -> PathBuf {
    let local = directory.join(path);
    let at_home = || Some(std::env::home_dir()?.join(path.strip_prefix("~/")?));
    match at_home() {
        _ if local.exists() => local,
        _ if is_object(path) => PathBuf::from(path),
        at_home => at_home.unwrap_or(local),
    }
}

impl LocalInput<'_> {
    /// Whether it names other files for each item. A path that exists is taken literally.
    pub(super) fn is_by_item(&self, template: &PathTemplate) -> bool {
        template.has_placeholder(self.path) && !self.directory.join(self.path).exists()
    }

    pub(super) fn add(&self, inputs: &mut Inputs) -> Result<(), Error> {
        self.add_or_match(self.path, inputs)
    }

    /// Adds the path if it exists, and otherwise the matches of `pattern`.
    fn add_or_match(&self, pattern: &str, inputs: &mut Inputs) -> Result<(), Error> {
        let local = resolved(self.directory, self.path);
        if local.symlink_metadata().is_ok() || is_object(self.path) || !has_wildcards(pattern, self.rules) {
            return inputs.add(&local, Path::new(&self.place(&local).map_err(Error::usage)?));
        }
        let start = start_of(pattern);
        let below = pattern.strip_prefix(start).unwrap_or(pattern).trim_start_matches('/');
        let top = resolved(self.directory, &pattern[..pattern.len() - below.len()]);
        let names =
            Search { directory: &top, rules: self.rules, inputs }.matches(below).map_err(Error::usage)?;
        if names.is_empty() {
            return Err(Error::usage(format!("no file matches `{}`", shown(self.path))));
        }
        let place = self.to.unwrap_or(if is_outside(pattern) { "" } else { start });
        let add = |name: &String| inputs.add(&top.join(name), Path::new(&plain(&format!("{place}/{name}"))));
        names.iter().try_for_each(add)
    }

    /// Its path in the working directory. One from outside of the task file's directory gets its own name there.
    fn place(&self, local: &Path) -> Result<String, String> {
        let path = self.path;
        Ok(match self.to {
            // As with `cp`, a file keeps its name in a directory.
            Some(to) if (to.ends_with('/') || to == ".") && !path.ends_with('/') && !local.is_dir() => {
                plain(&format!("{to}/{}", path.rsplit('/').next().unwrap_or(path)))
            }
            Some(to) => plain(to),
            None if path.starts_with(SCHEME) => {
                let location = Location::of(Path::new(path)).map_err(|error| said(&error.into()))?;
                location.map_or_else(|| plain(path), |location| location.name().to_owned())
            }
            None if is_outside(path) => {
                let name = path.rsplit('/').find(|part| !part.is_empty() && *part != ".");
                let name = name.filter(|name| *name != "..");
                name.ok_or("its place in the working directory is missing; add the key `to`")?.to_owned()
            }
            None => plain(path),
        })
    }
}

/// The files that each item adds to the inputs of its task.
pub(super) fn of_items(
    given: &[LocalInput<'_>],
    template: &PathTemplate,
    items: &[String],
    inputs: &mut Inputs,
    notes: &mut Vec<String>,
) -> Result<Vec<Vec<InputRequest>>, String> {
    let mut all = Vec::new();
    let mut size_bytes = 0;
    let mut outside = None;
    for (number, item) in (1..).zip(items) {
        let of_item = |problem: String| format!("item {number}: {problem}");
        let mut own = inputs.another();
        for input in given {
            let fill = |text| template.path(text, item).map_err(|error| of_item(error.to_string()));
            let path = fill(input.path)?;
            // A sheet leaves a cell empty if a sample lacks that file.
            if path.is_empty() {
                continue;
            }
            let to = input.to.map(fill).transpose()?;
            let pattern = template.pattern(input.path, item).map_err(|error| of_item(error.to_string()))?;
            let filled = LocalInput { path: &path, to: to.as_deref(), ..*input };
            filled.add_or_match(&pattern, &mut own).map_err(|error| of_item(said(&error)))?;
            outside = outside.or((to.is_none() && is_outside(&path)).then_some(path));
        }
        if let Some(directory) = own.directories.first() {
            let problem =
                "is too large for the input of one item, or has a symlink; send it to all tasks, or pack it";
            return Err(of_item(format!("the directory `{}` {problem}", shown(&directory.path))));
        }
        own.files.sort_by(|one, other| one.path.cmp(&other.path));
        own.files.dedup();
        size_bytes += own.files.iter().map(|file| INPUT_BYTES + file.path.len()).sum::<usize>();
        if size_bytes > MAX_REQUEST_BYTES {
            let limit = amount::size(MAX_REQUEST_BYTES as u64);
            return Err(of_item(format!("the names of the inputs exceed {limit}; use several task files")));
        }
        all.push(core::mem::take(&mut own.files));
        inputs.absorb(&mut own);
    }
    notes.extend(outside.map(|path| {
        format!(
            "`{}` lies outside, so its task has it under its last name; choose its path with `to`, and use that in the command",
            shown(&path)
        )
    }));
    Ok(all)
}
